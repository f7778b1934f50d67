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
from weaklink.harness.contracts.state_machine import (
    ClientStateMachine,
    Effect,
    NodeStateMachine,
    Send,
)
from weaklink.harness.contracts.system import (
    DelegatingSystem,
    InvariantChecker,
    StateMachineSystem,
)
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op


class MessageEvent(Struct, frozen=True, gc=False):
    """A message that was sent (`was_sent`), or given to its target. `from_timer`: nobody's message
    nor operation made its source send it, but a timer."""

    time: Nanos
    was_sent: bool
    source: NodeId
    target: NodeId
    message: Any
    from_timer: bool = False

    @property
    def kind(self) -> str:
        """The name of the message's type."""
        return type(self.message).__name__


class MessageTrace:
    """All messages of a run, in order of time."""

    def __init__(self) -> None:
        self.events: list[MessageEvent] = []

    def iter_sent(self, since: Nanos = 0, until: Nanos | None = None) -> Iterator[MessageEvent]:
        """The messages that were sent from `since` until `until`."""
        return self._iter_events(True, since, until)

    def iter_delivered(
        self, since: Nanos = 0, until: Nanos | None = None
    ) -> Iterator[MessageEvent]:
        """The messages that were delivered from `since` until `until`."""
        return self._iter_events(False, since, until)

    def _iter_events(
        self, was_sent: bool, since: Nanos, until: Nanos | None
    ) -> Iterator[MessageEvent]:
        for event in self.events:
            is_in_window = since <= event.time and (until is None or event.time < until)
            if is_in_window and event.was_sent == was_sent:
                yield event


MessageObserver = Callable[[MessageEvent], None]


class TracedSystem(DelegatingSystem):
    """A system whose nodes and clients are watched; all else is as it is."""

    def __init__(self, inner: StateMachineSystem, observer: MessageObserver) -> None:
        super().__init__(inner)
        self._observer = observer

    def node(self, node_id: NodeId, rng: Random) -> NodeStateMachine:
        """A node of the system whose messages are traced."""
        return _TracedNode(node_id, self.inner.node(node_id, rng), self._observer)

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """A client of the system whose messages are traced."""
        return _TracedClient(client_id, self.inner.client(client_id, home, rng), self._observer)

    def invariants(self) -> InvariantChecker:
        """The system's invariants, which see its own cores."""
        return _UnwrappingInvariants(self.inner.invariants())


class _TracedStateMachine:
    """What traced nodes and clients share."""

    def __init__(self, node_id: NodeId, inner: Any, observer: MessageObserver) -> None:
        self.node_id = node_id
        self.inner = inner
        self.observer = observer

    def _record_sends(
        self, effects: Iterable[Effect], now: Nanos, from_timer: bool = False
    ) -> Sequence[Effect]:
        """Report each message among the effects to the watcher, and return the effects
        unchanged."""
        effect_list = list(effects)
        for effect in effect_list:
            if type(effect) is Send:
                self.observer(
                    MessageEvent(now, True, self.node_id, effect.to, effect.message, from_timer)
                )
        return effect_list

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Sequence[Effect]:
        """Report a message that arrived, and hand it to the core."""
        self.observer(MessageEvent(now, False, source, self.node_id, message))
        return self._record_sends(self.inner.receive(source, message, now), now)

    def on_timer(self, name: str, now: Nanos) -> Sequence[Effect]:
        """Fire a timer of the core."""
        return self._record_sends(self.inner.on_timer(name, now), now, from_timer=True)


class _TracedNode(_TracedStateMachine):
    def start(self, records: Sequence[Any], now: Nanos) -> Sequence[Effect]:
        """Start the core."""
        return self._record_sends(self.inner.start(records, now), now)

    def dump(self) -> NodeState | None:
        """The core's dump."""
        state: NodeState | None = self.inner.dump()
        return state


class _TracedClient(_TracedStateMachine):
    def invoke(self, op: Op, now: Nanos) -> Sequence[Effect]:
        """Begin an operation."""
        return self._record_sends(self.inner.invoke(op, now), now)


class _UnwrappingInvariants:
    """The system's invariants, checked on the cores inside the traced ones."""

    def __init__(self, inner: InvariantChecker) -> None:
        self._inner = inner

    def check(self, state_machines: Mapping[NodeId, Any]) -> None:
        """Check the cores inside."""
        self._inner.check({name: traced.inner for name, traced in state_machines.items()})
