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
from weaklink.harness.contracts.service_time import Service
from weaklink.harness.contracts.state_machine import (
    ClientCore,
    Compact,
    Core,
    Effect,
    Persist,
    Record,
    Snapshot,
)
from weaklink.harness.faults.link_rules import Disturbances, Rules, bent
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, Process

Written = Persist | Snapshot | Compact


class Timer:
    """A named timer. `deadline` is -1 when it is not set, `queued` the time of its event in the
    queue, or -1. Putting the deadline off leaves the event where it is: when that comes, it is
    queued again. So a time limit set and cancelled for each operation costs almost nothing."""

    __slots__ = ("deadline", "name", "queued")

    def __init__(self, name: str) -> None:
        self.name = name
        self.deadline: Nanos = -1
        self.queued: Nanos = -1


class Endpoint:
    """Who can send and be sent to: a node or a client.

    `blocked` is true while inputs wait in `inbox`: the node is paused, at work (see Node) or waits
    for its disk. One that is `idle` has nothing to do, but takes its inputs from there all the
    same, since they take time.
    """

    __slots__ = (
        "blocked",
        "clock",
        "core",
        "idle",
        "inbox",
        "index",
        "links",
        "mark",
        "name",
        "timers",
    )

    is_node = False

    def __init__(self, name: NodeId, index: int) -> None:
        self.name = name
        self.index = index
        self.core: Any = None
        self.clock: Clock | None = None
        self.links: dict[NodeId, Link] = {}
        self.timers: dict[str, Timer] = {}
        self.inbox: deque[tuple[NodeId | None, Any]] = deque()
        self.blocked = self.idle = False
        self.mark = 0  # the queue's sequence number when the last input was handled

    def forget_timers(self) -> None:
        """None of the timers set so far will fire."""
        for timer in self.timers.values():
            timer.deadline = -1
        self.timers = {}


class Work:
    """A node at work: its messages cost time, one after another.

    `ends` is when the present one will be done, -1 for none; `left` what remains of it while the
    node is paused; `turn` counts the ends that were set, since only the last one counts. `busy` is
    the time spent so far, `longest` the longest queue that was met.
    """

    __slots__ = ("busy", "ends", "left", "longest", "service", "turn")

    def __init__(self, service: Service) -> None:
        self.service = service
        self.ends: Nanos = -1
        self.left: Nanos = 0
        self.turn = 0
        self.busy: Nanos = 0
        self.longest = 0

    def stop(self) -> None:
        """What was being done is lost."""
        self.ends = -1


class Node(Endpoint):
    """A node or manager. `core` is None while it is down; `rest` are the effects that wait for the
    disk, or for the end of the work on the input that asked for them; `incarnation` counts its
    starts; it has `ended` where it could not write. `work` is the part that its messages' costs
    have in it; None where they have none."""

    __slots__ = ("disk", "ended", "incarnation", "paused", "rest", "syncing", "work")

    is_node = True
    core: Core | None

    def __init__(self, name: NodeId, index: int) -> None:
        super().__init__(name, index)
        self.disk = Disk()
        self.incarnation = 0
        self.paused = self.ended = False
        self.syncing = False
        self.rest: Iterator[Effect] | None = None
        self.work: Work | None = None

    def stop(self) -> None:
        """The process is gone, and with it its inputs, timers and unfinished effects."""
        self.core = None
        self.rest = None
        self.paused = self.syncing = self.blocked = self.idle = False
        if self.work is not None:
            self.work.stop()
        self.inbox.clear()
        self.forget_timers()


class Client(Endpoint):
    """The client of one process, or of several that share it; `open` are their operations, and
    when (simulated ns) each was invoked."""

    __slots__ = ("open",)

    core: ClientCore | None

    def __init__(self, name: NodeId, index: int) -> None:
        super().__init__(name, index)
        self.open: dict[Process, tuple[Op, Nanos]] = {}


class Link:
    """One directed connection. `last` is the latest arrival so far: no message overtakes another,
    as in TCP. `code` stands for it in the trace."""

    __slots__ = ("code", "last", "rules", "source", "target")

    def __init__(self, source: NodeId, target: Endpoint, rules: Rules) -> None:
        self.source = source
        self.target = target
        self.rules = rules
        self.last: Nanos = 0
        self.code = target.index


class Network(Disturbances):
    """All links: a base delay plus jitter (uniform), and what disturbs them."""

    def __init__(self, rng: Random, latency: Nanos, jitter: Nanos) -> None:
        super().__init__()
        self.latency = latency
        self.jitter = jitter
        self.random = rng.random

    def connect(self, source: Endpoint, target: Endpoint) -> Link:
        """A new connection."""
        ends = (
            source.name if source.is_node else CLIENTS,
            target.name if target.is_node else CLIENTS,
        )
        return Link(source.name, target, self.rules(*ends))

    def arrivals(self, link: Link, now: Nanos) -> list[Nanos]:
        """When a message sent now over a link that is not plain arrives: once, twice or never."""
        rules = link.rules
        if rules.cuts:
            rules.drop()
            return []
        at = now + self.latency + int(self.random() * self.jitter)
        at, copies, overtaken = bent(rules.shapes, at, self.random)
        if copies and not overtaken:
            link.last = at = max(at, link.last)
        return [at + late for late in copies]


class Disk:
    """A write-ahead file. `records` are durable; what was written since waits for a sync.

    A crash keeps a prefix of what was not synced, since a reader stops at the first record whose
    checksum is wrong: the next one may be torn, which is only told apart in the node's log. A
    snapshot goes to a new file that is renamed, so that it is there whole or not at all.

    Each sync takes `delay` longer (`slowed` counts them); while it is `full` nothing can be written
    (`refused` counts what was to be). `damaged` is the place of a record that cannot be read.
    """

    __slots__ = ("damaged", "delay", "full", "records", "refused", "slowed", "unsynced")

    def __init__(self) -> None:
        self.records: list[Record] = []
        self.unsynced: list[Written] = []
        self.delay: Nanos = 0
        self.full = False
        self.damaged: int | None = None
        self.slowed = self.refused = 0

    def write(self, effect: Written) -> None:
        """Write a record without syncing it."""
        self.unsynced.append(effect)

    def load(self) -> tuple[Record, ...]:
        """The records. A damaged one that is the last is taken for torn, and dropped; raises
        InfrastructureError where others follow it."""
        place, end = self.damaged, len(self.records) - 1
        if place is not None and place < end:
            raise InfrastructureError(
                f"record {place + 1} is damaged, and {end - place} follow it",
                code=ErrorCode.WAL_DAMAGED,
            )
        if place is not None:
            del self.records[place:]
            self.damaged = None
        return tuple(self.records)

    def clear(self) -> int:
        """Take all that there is; how many records that were."""
        held = len(self.records)
        self.records.clear()
        self.damaged = None
        return held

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

    def lose(self, rng: Random, *, torn: bool) -> dict[str, int]:
        """Lose all that was not synced; or, if `torn`, keep a part that ends within a record.
        Returns how many records were lost, and whether one was torn. (A compaction says nothing
        new: nothing is lost with it.)"""
        written = self.unsynced
        kept = rng.randrange(len(written)) if torn and written else 0
        is_torn = torn and kept < len(written) and isinstance(written[kept], Persist)
        for effect in written[:kept]:
            self._apply(effect)
        lost = sum(not isinstance(effect, Compact) for effect in written[kept:])
        self.unsynced.clear()
        return {"lost": lost, **({"torn": 1} if is_torn else {})}

    def _apply(self, effect: Written) -> None:
        if type(effect) is not Persist:
            self.records.clear()
        self.records.append(effect.record)


class Clock(Struct, frozen=True):
    """A node's clock. At true time t it shows t + `offset` + (t - `since`) * `drift`.

    `drift` is the share of a second it gains each second (1e-4 is 100 parts per million). With a
    `period` it strobes: it is `delta` ahead of that in every second period.
    """

    offset: Nanos = 0
    drift: float = 0.0
    since: Nanos = 0
    delta: Nanos = 0
    period: Nanos = 0

    def read(self, true: Nanos) -> Nanos:
        """The time that the clock shows at this true time."""
        ahead = self.delta if self.period and (true // self.period) % 2 else 0
        return true + self.offset + ahead + round((true - self.since) * self.drift)

    def wait(self, delay: Nanos) -> Nanos:
        """The true time (ns) in which the clock moves on by `delay`."""
        return round(delay / (1.0 + self.drift))
