"""A discrete-event simulator that executes the effects of pure state machines.

An event is a tuple `(time, seq, callback, subject, payload)`, and is handled by calling
`callback(subject, payload)`. Ties are broken by sequence number, so a run depends only on its seed.

A node that persists a record blocks until its disk has synced. Its remaining effects run before any
queued input, and a crash can fall between any two effects. A node with service times handles one
message at a time: its state machine runs when the service starts, and the effects are applied when
it ends.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Iterator
from hashlib import blake2b
from heapq import heapify, heappop, heappush
from itertools import chain
from random import Random
from typing import Any

from msgspec import msgpack

from weaklink.harness.base.durations import Nanos
from weaklink.harness.drivers.sim.options import ResumeOrder
from weaklink.harness.drivers.sim.serialization import EffectRoundTrip
from weaklink.harness.drivers.sim.state import (
    DiskWrite,
    ServiceState,
    SimEndpoint,
    SimLink,
    SimNetwork,
    SimNode,
    SimTimer,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompactWal,
    CompleteOp,
    Effect,
    Message,
    Persist,
    PersistSnapshot,
    RecordObservation,
    ReportState,
    Send,
    SetTimer,
)
from weaklink.nemesis.runtime.busy_periods import BusyPeriods
from weaklink.nemesis.runtime.triggers import RECEIVES, TriggerSet

# The run's hash covers one integer for each input: its time, shifted left by 16 bits, and an ID of
# its link or recipient. This bit of the ID marks a timer.
_TIMER_TRACE_BIT = 0x8000
_MAX_BUFFERED_TRACE_ENTRIES = 4096

SimEvent = tuple[Nanos, int, Callable[[Any, Any], None], Any, Any]


class StateMachineSimulator:
    """The simulated time, the event queue, and the endpoints that events are delivered to.

    Attributes:
        on_complete: Called for each CompleteOp effect.
        on_report: Called for each ReportState effect.
        on_observe: Called for each RecordObservation effect.
        on_disk_full: Called when a node writes to a full disk. It must stop the node.
        round_trip: Validates and copies effects; see serialization.py.
        sends_inline: Whether a message over a healthy link may bypass `_send`.
        triggers: Notified of what nodes receive, send and persist. None if no fault waits for such
            an event.
    """

    __slots__ = (
        "_hash",
        "_transmission_due",
        "bound_deliver",
        "busy_nodes",
        "disk_rng",
        "endpoints",
        "event_count",
        "fsync_time",
        "message_count",
        "network",
        "now",
        "on_complete",
        "on_disk_full",
        "on_observe",
        "on_report",
        "queue",
        "round_trip",
        "sends_inline",
        "seq",
        "trace",
        "triggers",
    )

    def __init__(
        self,
        network: SimNetwork,
        disk_rng: Random,
        fsync_time: Nanos,
        on_complete: Callable[[Any, Op], None] = lambda who, op: None,
        on_report: Callable[[SimEndpoint, ReportState], None] = lambda who, note: None,
        on_observe: Callable[[Any, Op], None] = lambda who, op: None,
        on_disk_full: Callable[[Any], None] = lambda who: None,
        round_trip: EffectRoundTrip | None = None,
        triggers: TriggerSet | None = None,
    ) -> None:
        self.network = network
        self.disk_rng = disk_rng
        self.fsync_time = fsync_time
        self.bound_deliver = self.deliver  # Bound once, for speed and for `is` comparisons.
        self.on_complete = on_complete
        self.on_report = on_report
        self.on_observe = on_observe
        self.on_disk_full = on_disk_full
        self.round_trip = round_trip
        self.sends_inline = True
        self.triggers = triggers
        self.now: Nanos = 0
        self.seq = 0
        self.queue: list[SimEvent] = []
        self.endpoints: dict[NodeId, SimEndpoint] = {}
        self.event_count = 0
        self.message_count = 0
        self.busy_nodes = BusyPeriods[NodeId]()  # Only nodes with service times are ever busy.
        self.trace: list[int] = []
        self._hash = blake2b(digest_size=8)
        self._transmission_due: Nanos | None = None  # The time of `_update_transmissions`.

    # The queue

    def schedule(
        self,
        time: Nanos,
        callback: Callable[[Any, Any], None],
        subject: Any = None,
        payload: Any = None,
    ) -> None:
        """Schedule `callback(subject, payload)` for the given simulated time."""
        self.seq += 1
        heappush(self.queue, (time, self.seq, callback, subject, payload))

    def run(self, max_events: int, pending_commands: list[Any]) -> None:
        """Handle up to `max_events` events, stopping early if `pending_commands` is not empty."""
        queue = self.queue
        pop = heappop
        remaining = max_events
        while queue and remaining:
            self.now, _, callback, subject, payload = pop(queue)
            callback(subject, payload)
            remaining -= 1
            if pending_commands:
                break
        self.event_count += max_events - remaining
        if len(self.trace) > _MAX_BUFFERED_TRACE_ENTRIES:
            self._flush_trace()

    def describe_next_event(self) -> str:
        """Describe the next event for an error message."""
        _, _, callback, subject, payload = self.queue[0]
        if callback == self.fire_timer:
            return f"the timer {payload.name!r} of {subject.name}"
        if callback == self.bound_deliver:
            return f"a message to {subject.target.name}"
        return "an event"

    def trace_hash(self) -> str:
        """Return a hash of the time and recipient of each message and timer handled so far."""
        self._flush_trace()
        return self._hash.hexdigest()

    def _flush_trace(self) -> None:
        """Add the buffered message and timer events to the run's hash, and clear the buffer."""
        self._hash.update(array("q", self.trace).tobytes())
        self.trace.clear()

    # Inputs

    def deliver(self, link: SimLink, message: Message) -> None:
        """Deliver a message to the link's target, unless the link is cut or the target is down."""
        if link.rules.drop_faults:
            link.rules.count_dropped()
            return
        target = link.target
        machine = target.state_machine
        if machine is None:
            return
        if target.blocked:
            target.inbox.append((link.source, message))
            if target.idle:
                self.unblock(target)  # type: ignore[arg-type]
            return
        now = self.now
        self.trace.append(now << 16 | link.trace_id)
        if self.triggers and target.is_node:
            self.triggers.on_typed_event(target.name, RECEIVES, type(message).__name__, link.source)
        clock = target.clock
        local_now = now if clock is None else clock.read(now)
        effects = machine.receive(link.source, message, local_now)
        if target.monitor:
            effects = list(effects)
            target.monitor.check_step(link.source, message, effects, local_now)
        if effects or self.round_trip:  # `round_trip` rejects a return value of None.
            self.apply_effects(target, effects)

    def fire_timer(self, target: SimEndpoint, timer: SimTimer) -> None:
        """Run a timer whose queued event is due, unless it was postponed or canceled since."""
        if timer.queued_at != self.now:
            return  # Superseded by an earlier event.
        timer.queued_at = -1
        deadline = timer.deadline
        if deadline > self.now:
            self._queue_timer(target, timer, deadline)
        elif deadline >= 0 and target.state_machine is not None:
            if target.blocked:
                target.inbox.append((None, timer))
                if target.idle:
                    self.unblock(target)  # type: ignore[arg-type]
            else:
                self._run_timer(target, timer)
        else:
            self._discard_idle_timer(target, timer)

    def _run_timer(self, target: SimEndpoint, timer: SimTimer) -> None:
        """Call the `on_timer` method of a node or client, and apply the effects that it returns."""
        timer.deadline = -1
        now = self.now
        self.trace.append(now << 16 | target.index | _TIMER_TRACE_BIT)
        clock = target.clock
        effects = target.state_machine.on_timer(
            timer.name, now if clock is None else clock.read(now)
        )
        self.apply_effects(target, self.check_step(target, effects))
        self._discard_idle_timer(target, timer)

    def _discard_idle_timer(self, target: SimEndpoint, timer: SimTimer) -> None:
        """Remove `timer` from its node or client, if the timer is no longer in use.

        A timer is in use while it has a deadline, or while an event for it is in the simulator's
        queue.
        """
        if timer.deadline < 0 and timer.queued_at < 0 and target.timers.get(timer.name) is timer:
            del target.timers[timer.name]

    def unblock(self, node: SimNode) -> None:
        """Resume a node that was blocked by a pause, a disk sync or message processing.

        The node first applies its deferred effects, and then handles its queued messages and
        timers. Nothing happens if the node is down, or is still blocked for another of these
        reasons.
        """
        service = node.service
        if (
            node.paused
            or node.syncing
            or node.state_machine is None
            or (service and service.ends_at >= 0)
        ):
            return

        node.blocked = node.idle = False
        if node.pending_effects is not None:
            effects = node.pending_effects
            node.pending_effects = None
            self.apply_effects(node, effects)

        # The inbox holds `(sender, message)` for a message, and `(None, timer)` for a timer.
        inbox = node.inbox
        while inbox and not node.blocked:
            source, item = inbox.popleft()
            if source is not None:
                self._receive(node, source, item)
            elif 0 <= item.deadline <= self.now:
                self._run_timer(node, item)

        # A node with service times stays blocked, so that all its input goes through the inbox.
        if service and not node.blocked and node.state_machine is not None:
            node.blocked = node.idle = True
            self.busy_nodes.end(node.name, self.now)

    def _receive(self, node: SimNode, source: NodeId, message: Message) -> None:
        """Pass a message from a node's inbox to the node's state machine.

        The resulting effects, such as sending replies, are applied at once. If the node simulates
        processing time, the effects are deferred until that time has passed.
        """
        assert node.state_machine is not None
        now = self.now
        self.trace.append(now << 16 | node.index)
        if self.triggers:
            self.triggers.on_typed_event(node.name, RECEIVES, type(message).__name__, source)
        clock = node.clock
        local_now = now if clock is None else clock.read(now)
        effects = node.state_machine.receive(source, message, local_now)
        if node.monitor:
            effects = list(effects)
            node.monitor.check_step(source, message, effects, local_now)
        if node.service is None:
            self.apply_effects(node, effects)
        else:
            self._start_service(node, node.service, message, list(effects))

    # Service times

    def _start_service(
        self, node: SimNode, service: ServiceState, message: Message, effects: list[Effect]
    ) -> None:
        """Simulate a node's processing time for `message` by deferring the resulting `effects`.

        The delay is the time to receive the message plus the time to send the replies.
        """
        sent = (effect.message for effect in effects if type(effect) is Send)
        duration = service.service_time.receive_time(message) + service.service_time.send_time(sent)
        service.max_queue_length = max(service.max_queue_length, len(node.inbox) + 1)
        if not duration:
            self.apply_effects(node, effects)
            return
        service.busy_time += duration
        node.pending_effects = iter(effects)
        node.blocked = True
        self._schedule_service_end(node, service, self.now + duration)

    def _schedule_service_end(self, node: SimNode, service: ServiceState, ends_at: Nanos) -> None:
        """Schedule the moment at which a node finishes processing its current message."""
        self.busy_nodes.begin(node.name, self.now)
        service.ends_at = ends_at
        service.generation += 1
        self.schedule(ends_at, self._on_service_end, node, service.generation)

    def _on_service_end(self, node: SimNode, generation: int) -> None:
        """Unblock a node whose simulated processing time for a message has ended.

        The event is ignored if the node was killed or paused after the event was scheduled.
        `generation` detects a pause: it is the value, at scheduling time, of a counter that each
        pause changes.
        """
        service = node.service
        if service is None or service.generation != generation or service.ends_at < 0:
            return  # The node was killed or paused in the meantime.
        service.ends_at = -1
        self.unblock(node)

    def pause(self, node: SimNode) -> None:
        """Suspend a node. Its input is queued, and its work on the current message is frozen."""
        node.paused = node.blocked = True
        node.idle = False
        self.busy_nodes.end(node.name, self.now)
        service = node.service
        if service and service.ends_at >= 0:
            service.remaining = service.ends_at - self.now
            service.generation += 1

    def resume(self, node: SimNode, order: ResumeOrder = "arrival") -> None:
        """Resume a paused node, which handles its queued messages and timers in this `order`."""
        if order != "arrival":
            messages = [(source, item) for source, item in node.inbox if source is not None]
            timers = [(source, item) for source, item in node.inbox if source is None]
            node.inbox.clear()
            node.inbox.extend(messages + timers if order == "messages-first" else timers + messages)
        node.paused = False
        service = node.service
        if service and service.ends_at >= 0:
            self._schedule_service_end(node, service, self.now + service.remaining)
        self.unblock(node)

    def start_node(self, node: SimNode, effects: Iterable[Effect]) -> None:
        """Apply the effects that a node's state machine returned on startup, and let it run."""
        self.apply_effects(node, self.check_step(node, effects))
        self.unblock(node)

    def check_step(self, endpoint: SimEndpoint, effects: Iterable[Effect]) -> Iterable[Effect]:
        """Show the effects of a step without a message to its monitor, and return them."""
        if endpoint.monitor:
            effects = list(effects)
            endpoint.monitor.check_step("", None, effects, self.local_time(endpoint))
        return effects

    def local_time(self, target: SimEndpoint) -> Nanos:
        """Return the current reading of an endpoint's clock."""
        return self.now if target.clock is None else target.clock.read(self.now)

    # Effects

    def apply_effects(self, endpoint: SimEndpoint, effects: Iterable[Effect]) -> None:
        """Apply effects in order, and defer those that must wait for a disk sync.

        This is the simulator's hottest loop, so it handles the most frequent effects inline.
        """
        if self.round_trip:
            effects = self.round_trip(endpoint.name, effects)
        if self.triggers and endpoint.is_node:
            effects = list(effects)
            _notify_triggers(self.triggers, endpoint.name, effects)

        endpoint.last_input_seq = self.seq
        links = endpoint.links if self.sends_inline else {}
        remaining: Iterator[Any] = iter(effects)
        for effect in remaining:
            kind = type(effect)
            if kind is Send:
                link = links.get(effect.to)
                if link is None or not link.rules.is_healthy:
                    self._send(endpoint, effect.to, effect.message)
                    continue
                network = self.network  # Inlined from `_send`, because this is the hot path.
                arrival = self.now + network.latency + int(network.random() * network.jitter)
                if arrival < link.last_arrival:
                    arrival = link.last_arrival
                else:
                    link.last_arrival = arrival
                self.message_count += 1
                endpoint.sent_count += 1
                self.seq = seq = self.seq + 1
                heappush(self.queue, (arrival, seq, self.bound_deliver, link, effect.message))
            elif kind is SetTimer:
                self._set_timer(endpoint, effect.name, effect.delay)
            elif kind is CancelTimer:
                timer = endpoint.timers.get(effect.name)
                if timer is not None:
                    timer.deadline = -1
            elif kind is CompleteOp:
                self.on_complete(endpoint, effect.op)
            elif not self._record_or_write(endpoint, effect, remaining):
                return

    def _record_or_write(
        self, endpoint: SimEndpoint, effect: Any, remaining: Iterator[Effect]
    ) -> bool:
        """Apply an observation, a state report or a disk write.

        Returns:
            Whether the caller may apply the `remaining` effects. The result is False if the node
            now waits for a disk sync, or has exited because its disk is full.
        """
        kind = type(effect)
        if kind is RecordObservation:
            self.on_observe(endpoint, effect.op)
        elif kind is ReportState:
            self.on_report(endpoint, effect)
        elif kind is CompactWal:
            assert isinstance(endpoint, SimNode), (
                f"{endpoint.name} is a client, and has no disk: {effect!r}"
            )
            if self._exit_if_disk_full(endpoint):
                return False
            endpoint.disk.write(effect)  # Becomes durable with the next sync.
        else:
            self._persist(endpoint, effect, remaining)
            return not endpoint.blocked and endpoint.state_machine is not None
        return True

    def _send(self, endpoint: SimEndpoint, to: NodeId, message: Message) -> None:
        """Schedule the delivery of a message, applying any active network faults.

        The link to `to` is created on first use. This is the slow path: `apply_effects` itself
        sends messages over existing healthy links.
        """
        link = endpoint.links.get(to)
        if link is None:
            target = self.endpoints.get(to)
            if target is None:
                return  # The client has retired.
            link = endpoint.links[to] = self.network.connect(endpoint, target)
        self.message_count += 1
        endpoint.sent_count += 1
        bandwidth = self.network.bandwidth
        if bandwidth is None or link.rules.drop_faults:
            self._propagate(link, message)
        elif link.target.state_machine is None:
            self._lose_unsent(message, f"{to} was down")
        else:
            bandwidth.send(endpoint.name, to, self._measure(message), (link, message), self.now)
            self._update_transmissions_at(self.now)  # Once for all messages of this moment.

    def _propagate(self, link: SimLink, message: Message) -> None:
        """Schedule the arrival of a message that has left its sender, unless a fault drops it."""
        for arrival in self.network.arrival_times(link, self.now):
            self.schedule(arrival, self.bound_deliver, link, message)

    def _measure(self, message: Message) -> int:
        """Return the size of a message, in bytes."""
        return len(msgpack.encode(message))

    def _lose_unsent(self, message: Message, reason: str) -> None:
        """Note that a message will not be transmitted. Only a replay records this."""

    def _update_transmissions_at(self, due: Nanos | None) -> None:
        """Schedule `_update_transmissions` in place of any earlier such event. None cancels it."""
        if due is not None and due != self._transmission_due:
            self.schedule(due, self._update_transmissions, due)
        self._transmission_due = due

    def _update_transmissions(self, due: Nanos, _b: None) -> None:
        """Send the transmitted messages on their way, unless this event has been superseded."""
        if due != self._transmission_due:
            return
        assert self.network.bandwidth is not None
        self._transmission_due = None
        for link, message in self.network.bandwidth.pop_transmitted(self.now):
            self._propagate(link, message)
        self._update_transmissions_at(self.network.bandwidth.find_next_completion())

    def abort_work(self, node: SimNode) -> None:
        """End a stopped node's busy period, and drop the unfinished messages from and to it."""
        self.busy_nodes.end(node.name, self.now)
        if self.network.bandwidth is None:
            return
        for _, message in self.network.bandwidth.disconnect(node.name, self.now):
            self._lose_unsent(message, f"{node.name} stopped before it was transmitted")
        self._update_transmissions_at(self.now)

    def _set_timer(self, endpoint: SimEndpoint, name: str, delay: Nanos) -> None:
        """Set or reset the timer `name` of a node or client, measuring `delay` on its own clock."""
        timer = endpoint.timers.get(name)
        if timer is None:
            timer = endpoint.timers[name] = SimTimer(name)
        clock = endpoint.clock
        deadline = self.now + (delay if clock is None else clock.to_true_duration(delay))
        timer.deadline = deadline
        if timer.queued_at < 0 or timer.queued_at > deadline:
            self._queue_timer(endpoint, timer, deadline)

    def _queue_timer(self, endpoint: SimEndpoint, timer: SimTimer, deadline: Nanos) -> None:
        """Add an event to the queue that fires `timer` at the simulated time `deadline`."""
        timer.queued_at = deadline
        self.seq = seq = self.seq + 1
        heappush(self.queue, (deadline, seq, self.fire_timer, endpoint, timer))

    def _persist(
        self, endpoint: SimEndpoint, first: DiskWrite, remaining: Iterator[Effect]
    ) -> None:
        """Write a record to a node's disk, and block the node until the disk has synced.

        Disk writes at the start of `remaining` share the sync. The other effects are deferred.
        """
        assert isinstance(endpoint, SimNode), (
            f"{endpoint.name} is a client, and has no disk: {first!r}"
        )
        if self._exit_if_disk_full(endpoint):
            return
        endpoint.disk.write(first)
        for effect in remaining:
            if isinstance(effect, DiskWrite):
                endpoint.disk.write(effect)
            else:
                remaining = chain((effect,), remaining)
                break
        endpoint.pending_effects = remaining
        endpoint.blocked = endpoint.syncing = True
        duration = (
            self.fsync_time // 2
            + int(self.disk_rng.random() * self.fsync_time)
            + endpoint.disk.sync_delay
        )
        if endpoint.disk.sync_delay:
            endpoint.disk.slowed_syncs += 1
        self.schedule(self.now + duration, self._on_synced, endpoint, endpoint.incarnation)

    def _exit_if_disk_full(self, node: SimNode) -> bool:
        """Stop the node if its disk is full, and return whether it was stopped."""
        if not node.disk.full:
            return False
        node.disk.rejected_writes += 1
        self.on_disk_full(node)
        return True

    def _on_synced(self, node: SimNode, incarnation: int) -> None:
        """Make the writes durable, unless the node has crashed since the sync began."""
        if node.incarnation != incarnation or node.state_machine is None:
            return
        node.disk.sync()
        node.syncing = False
        self.unblock(node)

    def drop_last_sends(self, node: SimNode, rng: Random) -> int:
        """Drop some of a node's newest messages, as if the node had crashed while sending.

        The candidates are the in-flight messages that the node sent in response to its last input.
        All candidates after a randomly chosen point are dropped. Returns the number of dropped
        messages.
        """
        in_flight = sorted(
            (arrival, seq)
            for arrival, seq, callback, link, _ in self.queue
            if seq > node.last_input_seq
            and callback is self.bound_deliver
            and link.source == node.name
        )
        if not in_flight:
            return 0

        kept_count = rng.randint(0, len(in_flight))
        lost = set(in_flight[kept_count:])
        self.queue[:] = [event for event in self.queue if event[:2] not in lost]
        heapify(self.queue)
        return len(lost)


def _notify_triggers(triggers: TriggerSet, node: NodeId, effects: Iterable[Effect]) -> None:
    """Report the effects that a node applies before it first waits for a disk sync."""
    needs_sync = False
    for effect in effects:
        if needs_sync and not isinstance(effect, DiskWrite):
            return
        needs_sync = needs_sync or isinstance(effect, Persist | PersistSnapshot)
        triggers.on_effect(node, effect)
