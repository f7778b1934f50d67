"""A trace: every message that nodes and clients of a simulated run sent and were given.

The system is wrapped, its cores are not changed: what goes in and what comes out is written down on
the way. `Sent` is at the time of the input that made it; a message that is sent may be lost.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.state_machine import ClientCore, Core, Effect, Send
from weaklink.harness.contracts.system import (
    DelegatingSystem,
    Invariants,
    StateMachineSystem,
)
from weaklink.harness.history.node_state import Dump, NodeId
from weaklink.harness.history.op import Op


class Passed(Struct, frozen=True, gc=False):
    """A message that was sent (`was_sent`), or given to its target. `by_itself`: nobody's message
    nor operation made its source send it, but a timer."""

    time: Nanos
    was_sent: bool
    source: NodeId
    target: NodeId
    message: Any
    by_itself: bool = False

    @property
    def kind(self) -> str:
        """The name of the message's type."""
        return type(self.message).__name__


class Trace:
    """All messages of a run, in order of time."""

    def __init__(self) -> None:
        self.passed: list[Passed] = []

    def sent(self, since: Nanos = 0, until: Nanos | None = None) -> Iterator[Passed]:
        """The messages that were sent from `since` until `until`."""
        return self._between(True, since, until)

    def given(self, since: Nanos = 0, until: Nanos | None = None) -> Iterator[Passed]:
        """The messages that were delivered from `since` until `until`."""
        return self._between(False, since, until)

    def _between(self, was_sent: bool, since: Nanos, until: Nanos | None) -> Iterator[Passed]:
        for event in self.passed:
            inside = since <= event.time and (until is None or event.time < until)
            if inside and event.was_sent == was_sent:
                yield event


Watcher = Callable[[Passed], None]


class Traced(DelegatingSystem):
    """A system whose nodes and clients are watched; all else is as it is."""

    def __init__(self, inner: StateMachineSystem, watcher: Watcher) -> None:
        super().__init__(inner)
        self._watcher = watcher

    def node(self, me: NodeId, rng: Random) -> Core:
        """A node of the system whose messages are traced."""
        return _Node(me, self.inner.node(me, rng), self._watcher)

    def client(self, me: NodeId, home: NodeId, rng: Random) -> ClientCore:
        """A client of the system whose messages are traced."""
        return _Client(me, self.inner.client(me, home, rng), self._watcher)

    def invariants(self) -> Invariants:
        """The system's invariants, which see its own cores."""
        return _Inside(self.inner.invariants())


class _Watched:
    """What traced nodes and clients share."""

    def __init__(self, me: NodeId, core: Any, watcher: Watcher) -> None:
        self.me = me
        self.core = core
        self.watcher = watcher

    def _out(
        self, effects: Iterable[Effect], now: Nanos, by_itself: bool = False
    ) -> Sequence[Effect]:
        """Report each message among the effects to the watcher, and return the effects
        unchanged."""
        listed = list(effects)
        for effect in listed:
            if type(effect) is Send:
                self.watcher(Passed(now, True, self.me, effect.to, effect.message, by_itself))
        return listed

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Sequence[Effect]:
        """Report a message that arrived, and hand it to the core."""
        self.watcher(Passed(now, False, source, self.me, message))
        return self._out(self.core.receive(source, message, now), now)

    def timer(self, name: str, now: Nanos) -> Sequence[Effect]:
        """Fire a timer of the core."""
        return self._out(self.core.timer(name, now), now, by_itself=True)


class _Node(_Watched):
    def start(self, stored: Sequence[Any], now: Nanos) -> Sequence[Effect]:
        """Start the core."""
        return self._out(self.core.start(stored, now), now)

    def dump(self) -> Dump | None:
        """The core's dump."""
        dump: Dump | None = self.core.dump()
        return dump


class _Client(_Watched):
    def invoke(self, op: Op, now: Nanos) -> Sequence[Effect]:
        """Begin an operation."""
        return self._out(self.core.invoke(op, now), now)


class _Inside:
    """The system's invariants, checked on the cores inside the traced ones."""

    def __init__(self, inner: Invariants) -> None:
        self._inner = inner

    def check(self, cores: Mapping[NodeId, Any]) -> None:
        """Check the cores inside."""
        self._inner.check({name: core.core for name, core in cores.items()})
