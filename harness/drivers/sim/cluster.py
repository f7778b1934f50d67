"""The simulated cluster: nodes that can be started, killed, paused and resumed, clients, and the
network between them: directed links, and what disturbs them."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.nemesis import CLIENTS
from weaklink.harness.contracts.service_time import NodeServiceTimes
from weaklink.harness.contracts.state_machine import (
    ClientStateMachine,
    CompactWal,
    Effect,
    NodeStateMachine,
    Persist,
    PersistSnapshot,
    WalRecord,
)
from weaklink.harness.faults.link_rules import LinkFaults, LinkRules, apply_link_faults
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, ProcessId

DiskWrite = Persist | PersistSnapshot | CompactWal


class SimTimer:
    """A named timer. `deadline` is -1 when it is not set, `queued_at` the time of its event in the
    queue, or -1. Putting the deadline off leaves the event where it is: when that comes, it is
    queued again. So a time limit set and cancelled for each operation costs almost nothing."""

    __slots__ = ("deadline", "name", "queued_at")

    def __init__(self, name: str) -> None:
        self.name = name
        self.deadline: Nanos = -1
        self.queued_at: Nanos = -1


class SimEndpoint:
    """Who can send and be sent to: a node or a client.

    `blocked` is true while inputs wait in `inbox`: the node is paused, at work (see Node) or waits
    for its disk. One that is `idle` has nothing to do, but takes its inputs from there all the
    same, since they take time.
    """

    __slots__ = (
        "blocked",
        "clock",
        "idle",
        "inbox",
        "index",
        "last_input_seq",
        "links",
        "name",
        "state_machine",
        "timers",
    )

    is_node = False

    def __init__(self, name: NodeId, index: int) -> None:
        self.name = name
        self.index = index
        self.state_machine: Any = None
        self.clock: SimClock | None = None
        self.links: dict[NodeId, SimLink] = {}
        self.timers: dict[str, SimTimer] = {}
        self.inbox: deque[tuple[NodeId | None, Any]] = deque()
        self.blocked = self.idle = False
        self.last_input_seq = 0  # the queue's sequence number when the last input was handled

    def cancel_timers(self) -> None:
        """None of the timers set so far will fire."""
        for timer in self.timers.values():
            timer.deadline = -1
        self.timers = {}


class ServiceState:
    """A node at work: its messages cost time, one after another.

    `ends_at` is when the present one will be done, -1 for none; `remaining` what remains of it while the
    node is paused; `generation` counts the ends that were set, since only the last one counts. `busy_time` is
    the time spent so far, `max_queue_length` the longest queue that was met.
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
        """What was being done is lost."""
        self.ends_at = -1


class SimNode(SimEndpoint):
    """A node or manager. `state_machine` is None while it is down; `pending_effects` are the effects that wait for the
    disk, or for the end of the work on the input that asked for them; `incarnation` counts its
    starts; it has `exited` where it could not write. `service` is the part that its messages' costs
    have in it; None where they have none."""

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
        """The process is gone, and with it its inputs, timers and unfinished effects."""
        self.state_machine = None
        self.pending_effects = None
        self.paused = self.syncing = self.blocked = self.idle = False
        if self.service is not None:
            self.service.abort()
        self.inbox.clear()
        self.cancel_timers()


class SimClient(SimEndpoint):
    """The client of one process, or of several that share it; `pending_ops` are their operations, and
    when (simulated ns) each was invoked."""

    __slots__ = ("pending_ops",)

    state_machine: ClientStateMachine | None

    def __init__(self, name: NodeId, index: int) -> None:
        super().__init__(name, index)
        self.pending_ops: dict[ProcessId, tuple[Op, Nanos]] = {}


class SimLink:
    """One directed connection. `last_arrival` is the latest arrival so far: no message overtakes another,
    as in TCP. `trace_id` stands for it in the trace."""

    __slots__ = ("last_arrival", "rules", "source", "target", "trace_id")

    def __init__(self, source: NodeId, target: SimEndpoint, rules: LinkRules) -> None:
        self.source = source
        self.target = target
        self.rules = rules
        self.last_arrival: Nanos = 0
        self.trace_id = target.index


class SimNetwork(LinkFaults):
    """All links: a base delay plus jitter (uniform), and what disturbs them."""

    def __init__(self, rng: Random, latency: Nanos, jitter: Nanos) -> None:
        super().__init__()
        self.latency = latency
        self.jitter = jitter
        self.random = rng.random

    def connect(self, source: SimEndpoint, target: SimEndpoint) -> SimLink:
        """A new connection."""
        endpoints = (
            source.name if source.is_node else CLIENTS,
            target.name if target.is_node else CLIENTS,
        )
        return SimLink(source.name, target, self.rules_for(*endpoints))

    def arrival_times(self, link: SimLink, now: Nanos) -> list[Nanos]:
        """When a message sent now over a link that is not plain arrives: once, twice or never."""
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
    """A write-ahead file. `records` are durable; what was written since waits for a sync.

    A crash keeps a prefix of what was not synced, since a reader stops at the first record whose
    checksum is wrong: the next one may be torn, which is only told apart in the node's log. A
    snapshot goes to a new file that is renamed, so that it is there whole or not at all.

    Each sync takes `sync_delay` longer (`slowed_syncs` counts them); while it is `full` nothing can be written
    (`rejected_writes` counts what was to be). `damaged_index` is the place of a record that cannot be read.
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
        """The records. A damaged one that is the last is taken for torn, and dropped; raises
        InfrastructureError where others follow it."""
        damaged, last = self.damaged_index, len(self.records) - 1
        if damaged is not None and damaged < last:
            raise InfrastructureError(
                f"record {damaged + 1} is damaged, and {last - damaged} follow it",
                code=ErrorCode.WAL_DAMAGED,
            )
        if damaged is not None:
            del self.records[damaged:]
            self.damaged_index = None
        return tuple(self.records)

    def clear(self) -> int:
        """Take all that there is; how many records that were."""
        count = len(self.records)
        self.records.clear()
        self.damaged_index = None
        return count

    def sync(self) -> None:
        """Make durable all that was written."""
        for effect in self.unsynced:
            self._apply(effect)
        self.unsynced.clear()

    def crash(self, rng: Random) -> dict[str, int]:
        """Lose, tear or keep what was not synced. Returns how many of each there were."""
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
        """Lose all that was not synced; or, if `torn`, keep a part that ends within a record.
        Returns how many records were lost, and whether one was torn. (A compaction says nothing
        new: nothing is lost with it.)"""
        written = self.unsynced
        kept = rng.randrange(len(written)) if torn and written else 0
        is_torn = torn and kept < len(written) and isinstance(written[kept], Persist)
        for effect in written[:kept]:
            self._apply(effect)
        lost = sum(not isinstance(effect, CompactWal) for effect in written[kept:])
        self.unsynced.clear()
        return {"lost": lost, **({"torn": 1} if is_torn else {})}

    def _apply(self, effect: DiskWrite) -> None:
        if type(effect) is not Persist:
            self.records.clear()
        self.records.append(effect.record)


class SimClock(Struct, frozen=True):
    """A node's clock. At true time t it shows t + `offset` + (t - `since`) * `drift`.

    `drift` is the share of a second it gains each second (1e-4 is 100 parts per million). With a
    `period` it strobes: it is `delta` ahead of that in every second period.
    """

    offset: Nanos = 0
    drift: float = 0.0
    since: Nanos = 0
    delta: Nanos = 0
    period: Nanos = 0

    def read(self, true_time: Nanos) -> Nanos:
        """The time that the clock shows at this true time."""
        ahead = self.delta if self.period and (true_time // self.period) % 2 else 0
        return true_time + self.offset + ahead + round((true_time - self.since) * self.drift)

    def to_true_duration(self, delay: Nanos) -> Nanos:
        """The true time (ns) in which the clock moves on by `delay`."""
        return round(delay / (1.0 + self.drift))
