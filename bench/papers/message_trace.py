"""Tracing of all messages that nodes and clients send and receive in a simulated run.

Wrappers record the inputs and outputs of the unmodified state machines. A send has the timestamp of
the input that caused it. A message that is sent may never be delivered.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.state_machine import (
    ClientStateMachine,
    Effect,
    NodeStateMachine,
    Send,
)
from weaklink.harness.interfaces.system import DelegatingSystem, StateMachineSystem


class MessageEvent(Struct, frozen=True, gc=False):
    """The sending (`was_sent`) or delivery of a message.

    `from_timer` is true if a timer caused the send, rather than a message or an operation.
    """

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
    """All message events of a run, in chronological order."""

    def __init__(self) -> None:
        self.events: list[MessageEvent] = []

    def iter_sent(self, since: Nanos = 0, until: Nanos | None = None) -> Iterator[MessageEvent]:
        """Yield the send events in [`since`, `until`)."""
        return self._iter_events(True, since, until)

    def iter_delivered(
        self, since: Nanos = 0, until: Nanos | None = None
    ) -> Iterator[MessageEvent]:
        """Yield the delivery events in [`since`, `until`)."""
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
    """A wrapper that reports every message of a system's nodes and clients to an observer."""

    def __init__(self, inner: StateMachineSystem, observer: MessageObserver) -> None:
        super().__init__(inner)
        self._observer = observer

    def node(self, node_id: NodeId, rng: Random) -> NodeStateMachine:
        return _TracedNode(node_id, self.inner.node(node_id, rng), self._observer)

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        return _TracedClient(client_id, self.inner.client(client_id, home, rng), self._observer)

    def unwrap_node(self, state_machine: _TracedNode) -> NodeStateMachine:
        return self.inner.unwrap_node(state_machine.inner)


class _TracedStateMachine:
    """The base class of the tracing wrappers for nodes and clients."""

    def __init__(self, node_id: NodeId, inner: Any, observer: MessageObserver) -> None:
        self.node_id = node_id
        self.inner = inner
        self.observer = observer

    def _record_sends(
        self, effects: Iterable[Effect], now: Nanos, from_timer: bool = False
    ) -> Sequence[Effect]:
        """Report each `Send` effect to the observer, and return the effects unchanged."""
        effect_list = list(effects)
        for effect in effect_list:
            if type(effect) is Send:
                self.observer(
                    MessageEvent(now, True, self.node_id, effect.to, effect.message, from_timer)
                )
        return effect_list

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Sequence[Effect]:
        self.observer(MessageEvent(now, False, source, self.node_id, message))
        return self._record_sends(self.inner.receive(source, message, now), now)

    def on_timer(self, name: str, now: Nanos) -> Sequence[Effect]:
        return self._record_sends(self.inner.on_timer(name, now), now, from_timer=True)


class _TracedNode(_TracedStateMachine, NodeStateMachine):
    def start(self, records: Sequence[Any], now: Nanos) -> Sequence[Effect]:
        return self._record_sends(self.inner.start(records, now), now)

    def dump(self) -> NodeState | None:
        state: NodeState | None = self.inner.dump()
        return state


class _TracedClient(_TracedStateMachine):
    def invoke(self, op: Op, now: Nanos) -> Sequence[Effect]:
        return self._record_sends(self.inner.invoke(op, now), now)
