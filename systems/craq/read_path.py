"""Who may answer a read, and how fresh the answer is.

    the key is clean here     answer it, under a lease
    it is dirty               ask the tail which version is committed, and answer that
    it may be elsewhere       ask the tail whether its slot has moved to another chain

That is strong reading. In the other read modes (`Freshness`) a replica may answer from its own
store although it is behind. What a replica knows, it knows of its log as a whole. While it is a
member of the chain under a lease, whatever is committed has passed it. So a key that is clean here
is the newest there is, now or (without a lease) as of when the lease ended; and one that is dirty
was the newest until its first dirty version came by. Leases count from when they were asked for,
hence so does this.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.state_machine import Effect, Send
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.chain import Replica
from weaklink.systems.craq.message import ELSEWHERE, Entry, NotReady, Query, Reply, Request, Version
from weaklink.systems.craq.shard_migration import Moving
from weaklink.systems.craq.store import Cell

NEVER: Nanos = -(1 << 62)
STRONG, EVENTUAL, BOUNDED = ("strong", "eventual", "bounded")


class Tolerance(Struct, frozen=True):
    """What a read may be behind: `time` ns, and `versions` of its key, of those committed when it
    began. What is None is no bound; with neither, reads are eventual."""

    time: Nanos | None = None
    versions: int | None = None


class Freshness:
    """When entries came that are not committed yet, and whether a clean value is fresh enough.

    A replica never answers with an older version than before: neither than one of which the tail
    told it, and it has not heard otherwise that it is committed; nor, started again, than what it
    knew to be committed. It does not know how far that was, so all of its log has to be first.
    """

    def __init__(self, tolerance: Tolerance, drift: float) -> None:
        self.is_bounded = tolerance != Tolerance()
        self._versions = tolerance.versions
        self._time = None if tolerance.time is None else round(tolerance.time / (1 + drift))
        self._resumed = 0
        self._told: dict[Any, int] = {}  # key -> a version, not clean here, that was answered
        self._came: deque[tuple[int, Nanos]] = deque()  # (seq, when), oldest first

    def begin(self, last: int) -> None:
        """The log ends here, and nothing is known of when its entries came."""
        self._resumed = last
        self._told.clear()
        self._came.clear()

    def answered(self, key: Any, version: int) -> None:
        """This version was answered, and is not clean here."""
        self._told[key] = version

    def is_back(self, key: Any, cell: Cell | None) -> bool:
        """Whether the clean version is older than what was answered before."""
        version = self._told.get(key)
        if version is None:
            return False
        if cell is not None and cell.version >= version:
            del self._told[key]
            return False
        return True

    def came(self, last: int, committed: int, now: Nanos) -> None:
        """Entries up to the seq `last` have come; at NEVER, if they may have been committed before
        that elsewhere."""
        self._came.append((last, now))
        self._forget(committed)

    def allows(self, cell: Cell | None, committed: int, known_until: Nanos, now: Nanos) -> bool:
        """Whether the clean version may be answered. `known_until`: whatever was committed before
        then has passed this node."""
        if committed < self._resumed:
            return False
        if self._versions is not None:
            behind = cell.latest - cell.version if cell else 0
            if known_until < now or behind > self._versions:
                return False
        if self._time is None:
            return True
        since = known_until
        if cell and cell.dirty:
            self._forget(committed)
            since = min(since, min((at for _, at in self._came), default=NEVER))
        return now - since < self._time

    def _forget(self, committed: int) -> None:
        while self._came and self._came[0][0] <= committed:
            self._came.popleft()


class Reading:
    """How a node answers reads. `freshness` is None where all are strong; with `apportioned` False
    (plain chain replication) only the tail answers."""

    def __init__(
        self, node: Replica, moving: Moving, freshness: Freshness | None, *, apportioned: bool
    ) -> None:
        self.node = node
        self.moving = moving
        self.freshness = freshness
        self.apportioned = apportioned
        self.waiting: dict[str, Request] = {}  # client -> its read that asked the tail
        self.asked: dict[tuple[NodeId, str], Query] = {}  # the tail: of keys that are not decided

    # -- what the replica has to remember of its log --

    def begin(self, last: int) -> None:
        """The log ends at `last` now, and nothing is known of when its entries came."""
        if self.freshness:
            self.freshness.begin(last)

    def came(self, entries: Sequence[Entry], now: Nanos) -> None:
        """These entries have come, and are the last of the log."""
        if self.freshness:
            node = self.node
            is_late = not node.synced or any(entry.stage is not None for entry in entries)
            self.freshness.came(node.store.last, node.store.committed, NEVER if is_late else now)

    # -- a client's read --

    def is_fresh(self, request: Request, now: Nanos) -> bool:
        """Whether the read mode lets this node answer from its own store. It may have missed newer
        epochs; of one that the client has missed the client is told first. A spare, whose log may
        be shorter than it was, has nothing to say."""
        node, freshness = self.node, self.freshness
        if freshness is None or not node.synced or request.epoch < node.epoch:
            return False
        if node.place.number != node.layout.number_of(request.key):
            return False
        if node.is_sharded and not self.moving.is_settled_here(request.key):
            return False
        if request.key in node.store.locks and freshness.is_bounded:
            return False
        cell = node.store.cells.get(request.key)
        if freshness.is_back(request.key, cell):
            return False
        known_until = min(now, node.lease_until) if node.lease_until else NEVER
        return freshness.allows(cell, node.store.committed, known_until, now)

    def answer_clean(self, request: Request) -> Send:
        """Answer with the newest version that is known here to be committed."""
        cell = self.node.store.cell(request.key)
        return self._answer(request, cell.value, cell.version)

    def read(self, request: Request, now: Nanos) -> list[Effect]:
        """Answer with the newest version there is, or ask the tail which one that is."""
        node, place = self.node, self.node.place
        if not self.apportioned and not place.is_tail:
            return [Send(place.tail, request)]
        if not node.is_serving(now):
            return [Send(request.client, NotReady(request.id, node.epoch))]
        if node.is_sharded and not self.moving.is_settled_here(request.key):
            if self.moving.is_settled(request.key):
                return [self.moving.elsewhere(request)]
            return self._ask_tail(request)
        cell = node.store.cells.get(request.key)
        if cell is None:
            return [Send(request.client, Reply(request.id, node.epoch))]
        if not cell.dirty:
            return [self._answer(request, cell.value, cell.version)]
        return self._ask_tail(request)

    def _answer(self, request: Request, value: Any, version: int) -> Send:
        return Send(request.client, Reply(request.id, self.node.epoch, "", value, version))

    # -- which version is committed? --

    def _ask_tail(self, request: Request) -> list[Effect]:
        node = self.node
        self.waiting[request.client] = request
        query = Query(node.epoch, request.client, request.id, request.key)
        if node.place.is_tail:
            self.asked[node.me, request.client] = query
            return []
        return [Send(node.place.tail, query)]

    def query(self, source: NodeId, query: Query, now: Nanos) -> list[Effect]:
        """At the tail, where a key's committed version is its clean one; it is dirty while a
        transaction over several chains is not decided."""
        node = self.node
        if not node.place.is_tail or not node.is_serving(now):
            return []
        cell = node.store.cells.get(query.key)
        version = cell.version if cell else 0
        if node.is_sharded and not self.moving.is_here(query.key):
            version = ELSEWHERE
        elif cell and cell.dirty:
            self.asked[source, query.client] = query
            return []
        return [Send(source, Version(node.epoch, query.client, query.id, version))]

    def answer_asked(self, now: Nanos) -> list[Effect]:
        """Something was committed: the tail answers the questions that waited for it."""
        asked, self.asked = self.asked, {}
        effects: list[Effect] = []
        for (source, client), query in asked.items():
            if source != self.node.me:
                effects += self.query(source, query, now)
            elif request := self.waiting.pop(client, None):
                effects += self.read(request, now)
        return effects

    def version(self, source: NodeId, version: Version, now: Nanos) -> list[Effect]:
        """The tail has said: answer that version, or a newer one that is clean by now.

        The newer one was committed after the tail answered and before now, hence while the read was
        open; so neither needs a lease here.
        """
        request = self.waiting.get(version.client)
        if request is None or request.id != version.id:
            return []
        del self.waiting[version.client]
        if version.version == ELSEWHERE:
            return [self.moving.elsewhere(request)]
        store = self.node.store
        cell = store.cell(request.key)
        if cell.version >= version.version:
            return [self._answer(request, cell.value, cell.version)]
        if store.slots and version.version not in cell.dirty:
            return [self.moving.elsewhere(request)]  # the slot has gone from here since
        if self.freshness:
            self.freshness.answered(request.key, version.version)
        return [self._answer(request, self._dirty(cell, version.version), version.version)]

    def _dirty(self, cell: Cell, version: int) -> Any:
        """The value of a version that is not clean here."""
        return cell.dirty[version]

    def give_back(self) -> list[Request]:
        """The reads that wait for the tail's answer, which are to be asked again."""
        waiting, self.waiting = [*self.waiting.values()], {}
        self.asked.clear()
        return waiting
