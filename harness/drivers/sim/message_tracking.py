"""A simulator that notes what happens to each message. Only replays pay for this."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable
from random import Random
from typing import Any, Protocol

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.drivers.sim.state import SimEndpoint, SimLink, SimNode
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Message
from weaklink.harness.recording.recorded_steps import RecordedMessage
from weaklink.harness.recording.recording import MessageOutcome


class MessageObserver(Protocol):
    """The receiver of a `TrackingSimulator`'s notifications."""

    def time(self) -> Nanos:
        """Return the time on the history's clock."""

    def on_message(self, message: RecordedMessage) -> None:
        """Take a message that has left its sender, or never will. Its outcome may be set later."""

    def on_node_stopped(self, node: NodeId) -> None:
        """Note that a node was killed or has exited."""


class MessageQueues:
    """The records of the messages that wait at each node or client, oldest first.

    Attributes:
        outgoing: The Send effects that a state machine has returned, and that are not yet applied.
        incoming: The messages that have arrived, and that the state machine has not yet handled.
    """

    def __init__(self) -> None:
        self.outgoing: defaultdict[NodeId, deque[RecordedMessage]] = defaultdict(deque)
        self.incoming: defaultdict[NodeId, deque[RecordedMessage]] = defaultdict(deque)


class _TrackedMessage(Struct):
    """What travels through the event queue in place of a message."""

    record: RecordedMessage
    message: Message


class TrackingSimulator(StateMachineSimulator):
    """A simulator that moves each message's record from its sender's queue to its receiver's.

    If the message does not get there, the record says why. The observer must fill `queues.outgoing`
    and empty `queues.incoming` as the state machines run.
    """

    def __init__(
        self, observer: MessageObserver, queues: MessageQueues, *args: Any, **kwargs: Any
    ) -> None:
        super().__init__(*args, **kwargs)
        self._observer = observer
        self._queues = queues
        self.sends_inline = False

    def _send(self, endpoint: SimEndpoint, to: NodeId, message: Message) -> None:
        record = self._queues.outgoing[endpoint.name].popleft()
        record.sent = self._observer.time()
        super()._send(endpoint, to, _TrackedMessage(record, message))
        if to not in endpoint.links:
            self._drop_at_sender(record, f"{to} was disconnected")

    def _propagate(self, link: SimLink, message: _TrackedMessage) -> None:
        last_seq = self.seq
        super()._propagate(link, message)
        if self.seq == last_seq:
            reason = "partition" if link.rules.drop_faults else "packet loss"
            self._drop_at_sender(message.record, reason)

    def _measure(self, message: _TrackedMessage) -> int:
        return super()._measure(message.message)

    def _lose_unsent(self, message: _TrackedMessage, reason: str) -> None:
        self._drop_at_sender(message.record, reason)

    def schedule(
        self,
        time: Nanos,
        callback: Callable[[Any, Any], None],
        subject: Any = None,
        payload: Any = None,
    ) -> None:
        """Schedule an event. Each copy of a duplicated message gets its own record."""
        if callback is self.bound_deliver:
            payload = _TrackedMessage(replace(payload.record), payload.message)
            self._observer.on_message(payload.record)
        super().schedule(time, callback, subject, payload)

    def deliver(self, link: SimLink, message: _TrackedMessage) -> None:
        """Deliver a message, or note why it is dropped on arrival."""
        target = link.target
        if link.rules.drop_faults:
            _mark_dropped(message.record, "partition")
        elif target.state_machine is None:
            condition = "down" if target.is_node else "disconnected"
            _mark_dropped(message.record, f"{target.name} was {condition}")
        else:
            self._queues.incoming[target.name].append(message.record)
        super().deliver(link, message.message)

    def drop_last_sends(self, node: SimNode, rng: Random) -> int:
        """Drop the newest messages of a node that is being killed, and those that wait at it."""
        in_flight = {
            seq: message
            for _, seq, callback, _, message in self.queue
            if callback is self.bound_deliver
        }
        count = super().drop_last_sends(node, rng)
        still_queued = {seq for _, seq, _, _, _ in self.queue}
        for seq in in_flight.keys() - still_queued:
            _mark_dropped(in_flight[seq].record, f"{node.name} stopped while sending it")
        self._drop_waiting_messages(node)
        return count

    def _exit_if_disk_full(self, node: SimNode) -> bool:
        has_exited = super()._exit_if_disk_full(node)
        if has_exited:
            self._drop_waiting_messages(node)
        return has_exited

    def _drop_waiting_messages(self, node: SimNode) -> None:
        moment = "its disk write finished" if node.syncing else "sending it"
        for record in self._queues.outgoing.pop(node.name, ()):
            self._drop_at_sender(record, f"{node.name} stopped before {moment}")
        for record in self._queues.incoming.pop(node.name, ()):
            _mark_dropped(record, f"{node.name} stopped before handling it")
        self._observer.on_node_stopped(node.name)

    def _drop_at_sender(self, record: RecordedMessage, reason: str) -> None:
        _mark_dropped(record, reason)
        self._observer.on_message(record)


def _mark_dropped(record: RecordedMessage, reason: str) -> None:
    record.outcome = MessageOutcome.DROPPED
    record.reason = reason
