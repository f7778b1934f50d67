"""The state of a simulated cluster: nodes, clients, timers, links, disks and clocks."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.sim.message_costs import NodeServiceTimes
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, ProcessId
from weaklink.harness.interfaces.state_machine import (
    ClientStateMachine,
    CompactWal,
    Effect,
    Message,
    NodeStateMachine,
    Persist,
    PersistSnapshot,
    WalRecord,
)
from weaklink.harness.interfaces.system import StepMonitor
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.runtime.bandwidth import BandwidthScheduler
from weaklink.nemesis.runtime.link_rules import LinkFaults, LinkRules, apply_link_faults

DiskWrite = Persist | PersistSnapshot | CompactWal


class SimTimer:
    """A named timer that is rescheduled lazily.

    Postponing or canceling the timer leaves its event in the queue. When the event fires early, it
    is queued again. This makes a timeout that is set and canceled for each operation nearly free.

    Attributes:
        deadline: When the timer expires, or -1 if it is not set.
        queued_at: The time of the timer's event in the queue, or -1 if there is none.
    """

    __slots__ = ("deadline", "name", "queued_at")

    def __init__(self, name: str) -> None:
        self.name = name
        self.deadline: Nanos = -1
        self.queued_at: Nanos = -1


class SimEndpoint:
    """A node or a client: anything that sends and receives messages.

    Attributes:
        inbox: Deferred inputs, as `(source, message)` or `(None, timer)`.
        blocked: Whether inputs go to `inbox`, because the node is paused, is waiting for its disk,
            or has service times.
        idle: Whether a node with service times is free. It is still `blocked`, so that each input
            goes through `inbox` and is charged its service time.
        monitor: Checks each step of `state_machine`, if the system has rules for its steps.
    """

    __slots__ = (
        "blocked",
        "clock",
        "idle",
        "inbox",
        "index",
        "last_input_seq",
        "links",
        "monitor",
        "name",
        "sent_count",
        "state_machine",
        "timers",
    )

    is_node = False

    def __init__(self, name: NodeId, index: int) -> None:
        self.name = name
        self.index = index
        self.state_machine: Any = None
        self.monitor: StepMonitor | None = None
        self.clock: SimClock | None = None
        self.links: dict[NodeId, SimLink] = {}
        self.timers: dict[str, SimTimer] = {}
        self.inbox: deque[tuple[NodeId | None, Any]] = deque()
        self.blocked = self.idle = False
        self.last_input_seq = 0  # The event sequence number when the last input was handled.
        self.sent_count = 0

    def cancel_timers(self) -> None:
        for timer in self.timers.values():
            timer.deadline = -1
        self.timers = {}


class ServiceState:
    """The state of a node that handles messages one at a time, each with a service time.

    Attributes:
        ends_at: When the current message is finished, or -1 if there is none.
        remaining: The current message's remaining service time while the node is paused.
        generation: Identifies the latest completion event. Earlier ones are ignored.
        busy_time: The total service time so far.
        max_queue_length: The largest number of queued inputs, including the one in service.
    """

    __slots__ = (
        "busy_time",
        "ends_at",
        "generation",
        "max_queue_length",
        "remaining",
        "service_time",
    )

    def __init__(self, service_time: NodeServiceTimes) -> None:
        self.service_time = service_time
        self.ends_at: Nanos = -1
        self.remaining: Nanos = 0
        self.generation = 0
        self.busy_time: Nanos = 0
        self.max_queue_length = 0

    def abort(self) -> None:
        """Abandon the message that the node is processing, because the node has stopped."""
        self.ends_at = -1


class SimNode(SimEndpoint):
    """A simulated node or manager.

    Attributes:
        state_machine: None while the node is down.
        pending_effects: Effects that wait for a disk sync, or for the end of the current input's
            service time.
        incarnation: The number of times that the node has started.
        exited: Whether the node exited because its disk was full.
        service: None if the node has no service times.
    """

    __slots__ = ("disk", "exited", "incarnation", "paused", "pending_effects", "service", "syncing")

    is_node = True
    state_machine: NodeStateMachine | None

    def __init__(self, name: NodeId, index: int) -> None:
        super().__init__(name, index)
        self.disk = SimDisk()
        self.incarnation = 0
        self.paused = self.exited = False
        self.syncing = False
        self.pending_effects: Iterator[Effect] | None = None
        self.service: ServiceState | None = None

    def stop(self) -> None:
        """Stop the node, and discard its queued inputs, timers and pending effects."""
        self.state_machine = None
        self.pending_effects = None
        self.paused = self.syncing = self.blocked = self.idle = False
        if self.service is not None:
            self.service.abort()
        self.inbox.clear()
        self.cancel_timers()


class SimClient(SimEndpoint):
    """A simulated client, used by one process or shared by several.

    `pending_ops` maps each process to its open operation and the simulated time of the invocation.
    """

    __slots__ = ("pending_ops",)

    state_machine: ClientStateMachine | None

    def __init__(self, name: NodeId, index: int) -> None:
        super().__init__(name, index)
        self.pending_ops: dict[ProcessId, tuple[Op, Nanos]] = {}


class SimLink:
    """A directed connection between two endpoints.

    Attributes:
        last_arrival: The latest arrival time so far. It keeps delivery in order, as in TCP.
        trace_id: Identifies the target in the trace hash.
    """

    __slots__ = ("last_arrival", "rules", "source", "target", "trace_id")

    def __init__(self, source: NodeId, target: SimEndpoint, rules: LinkRules) -> None:
        self.source = source
        self.target = target
        self.rules = rules
        self.last_arrival: Nanos = 0
        self.trace_id = target.index


class SimNetwork(LinkFaults):
    """A network with a base latency, uniform jitter and injectable link faults.

    `bandwidth` holds the messages that are being transmitted, or is None if that takes no time.
    """

    def __init__(
        self,
        rng: Random,
        latency: Nanos,
        jitter: Nanos,
        bandwidth: BandwidthScheduler[tuple[SimLink, Message]] | None = None,
    ) -> None:
        super().__init__(has_limited_bandwidth=bandwidth is not None)
        self.bandwidth = bandwidth
        self.latency = latency
        self.jitter = jitter
        self.random = rng.random

    def connect(self, source: SimEndpoint, target: SimEndpoint) -> SimLink:
        """Create a link from `source` to `target`."""
        endpoints = (
            source.name if source.is_node else CLIENTS,
            target.name if target.is_node else CLIENTS,
        )
        return SimLink(source.name, target, self.rules_for(*endpoints))

    def arrival_times(self, link: SimLink, now: Nanos) -> list[Nanos]:
        """Return the arrival time of each copy of a message sent now, applying link faults.

        The list is empty if the message is dropped.
        """
        rules = link.rules
        if rules.drop_faults:
            rules.count_dropped()
            return []
        arrival = now + self.latency + int(self.random() * self.jitter)
        arrival, copy_delays, may_reorder = apply_link_faults(
            rules.shaping_faults, arrival, self.random
        )
        if copy_delays and not may_reorder:
            link.last_arrival = arrival = max(arrival, link.last_arrival)
        return [arrival + delay for delay in copy_delays]


class SimDisk:
    """A node's simulated write-ahead log.

    A crash keeps a prefix of the unsynced writes, because recovery stops at the first record with a
    bad checksum. A torn record is therefore equivalent to a lost one, and is only reported
    differently. A snapshot is atomic, as if it were written to a new file that is then renamed.

    Attributes:
        records: The durable records.
        unsynced: The writes since the last sync.
        sync_delay: Extra time that each sync takes.
        slowed_syncs: The number of syncs that were delayed.
        full: Whether writes fail.
        rejected_writes: The number of writes that failed because the disk was full.
        damaged_index: The index of a corrupt record, if there is one.
    """

    __slots__ = (
        "damaged_index",
        "full",
        "records",
        "rejected_writes",
        "slowed_syncs",
        "sync_delay",
        "unsynced",
    )

    def __init__(self) -> None:
        self.records: list[WalRecord] = []
        self.unsynced: list[DiskWrite] = []
        self.sync_delay: Nanos = 0
        self.full = False
        self.damaged_index: int | None = None
        self.slowed_syncs = self.rejected_writes = 0

    def write(self, effect: DiskWrite) -> None:
        """Write a record without syncing it."""
        self.unsynced.append(effect)

    def load(self) -> tuple[WalRecord, ...]:
        """Return the durable records. A corrupt last record is treated as torn and dropped.

        Raises:
            InfrastructureError: If any other record is corrupt.
        """
        damaged = self.damaged_index
        last = len(self.records) - 1
        if damaged is not None and damaged < last:
            raise InfrastructureError(
                f"record {damaged + 1} is damaged, and is not the last record in the log "
                f"({last - damaged} more after it)",
                code=ErrorCode.WAL_DAMAGED,
            )
        if damaged is not None:
            del self.records[damaged:]
            self.damaged_index = None
        return tuple(self.records)

    def clear(self) -> int:
        """Erase all records, and return how many there were."""
        count = len(self.records)
        self.records.clear()
        self.damaged_index = None
        return count

    def sync(self) -> None:
        """Make all writes durable."""
        for effect in self.unsynced:
            self._apply(effect)
        self.unsynced.clear()

    def crash(self, rng: Random) -> dict[str, int]:
        """Keep a random prefix of the unsynced writes, and discard the rest.

        Returns:
            The counts of "kept", "torn" and "lost" writes. Empty if all writes were synced.
        """
        written = self.unsynced
        if not written:
            return {}
        kept = rng.randint(0, len(written))
        lost = len(written) - kept
        torn = int(lost > 0 and isinstance(written[kept], Persist) and rng.random() < 0.5)
        for effect in written[:kept]:
            self._apply(effect)
        self.unsynced.clear()
        return {"kept": kept, "torn": torn, "lost": lost - torn}

    def lose_unsynced(self, rng: Random, *, torn: bool) -> dict[str, int]:
        """Discard the unsynced writes. If `torn`, keep a random prefix that ends inside a record.

        Returns:
            The count of "lost" records, and "torn": 1 if a record was torn. Compactions do not
                count as lost, because they contain no new data.
        """
        written = self.unsynced
        kept = rng.randrange(len(written)) if torn and written else 0
        is_torn = torn and kept < len(written) and isinstance(written[kept], Persist)
        for effect in written[:kept]:
            self._apply(effect)
        lost = sum(not isinstance(effect, CompactWal) for effect in written[kept:])
        self.unsynced.clear()
        if is_torn:
            return {"lost": lost, "torn": 1}
        return {"lost": lost}

    def _apply(self, effect: DiskWrite) -> None:
        """Make one write durable. A snapshot or compaction replaces all earlier records."""
        if type(effect) is not Persist:
            self.records.clear()
        self.records.append(effect.record)


class SimClock(Struct, frozen=True):
    """A node's clock, which reads `t + offset + (t - since) * drift` at true time `t`.

    `drift` is a fraction: 1e-4 means that the clock gains 100 parts per million. If `period` is not
    0, the clock strobes: it is ahead by a further `delta` in every other period.
    """

    offset: Nanos = 0
    drift: float = 0.0
    since: Nanos = 0
    delta: Nanos = 0
    period: Nanos = 0

    def read(self, true_time: Nanos) -> Nanos:
        """Return the clock's reading at `true_time`."""
        ahead = self.delta if self.period and (true_time // self.period) % 2 else 0
        return true_time + self.offset + ahead + round((true_time - self.since) * self.drift)

    def to_true_duration(self, delay: Nanos) -> Nanos:
        """Return the true time, in nanoseconds, that this clock needs to advance by `delay`."""
        return round(delay / (1.0 + self.drift))
