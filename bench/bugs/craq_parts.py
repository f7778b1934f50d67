"""The classes that bugs/craq.py plants in read modes, joining, members, moves, leases and
transactions over several chains."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.state_machine import Effect, Persist, Send
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.catch_up import Joining
from weaklink.systems.craq.cluster_config import Config, Move, slot_of
from weaklink.systems.craq.coordination import ElectedManager
from weaklink.systems.craq.manager import Manager
from weaklink.systems.craq.message import (
    ABORT,
    PREPARE,
    Copy,
    Decided,
    Deliver,
    Entry,
    Handover,
    Hello,
    Prepare,
    Query,
    Request,
    Stage,
    Takeover,
    Truncated,
    Version,
    Vote,
    Write,
)
from weaklink.systems.craq.node import Node
from weaklink.systems.craq.operation import Outcome
from weaklink.systems.craq.read_path import Freshness, Reading
from weaklink.systems.craq.shard_migration import Moving
from weaklink.systems.craq.store import Cell, Handed, Store
from weaklink.systems.craq.two_phase_commit import BUSY, Across

# --- bugs: read modes, what a replica takes to be fresh enough, or no step back


class ForgetsRestart(Freshness):
    """Answers what it knows to be committed as soon as it is started again."""

    def begin(self, last: int) -> None:
        """Whatever the log holds."""
        super().begin(0)


class ForgetsTold(Freshness):
    """Does not remember versions that it has answered and the tail alone knows to be committed."""

    def answered(self, key: Any, version: int) -> None:
        """Of no interest."""


class IgnoresLease(Freshness):
    """Counts how old a value is from the versions that came, and not from its lease's end."""

    def allows(self, cell: Cell | None, committed: int, known_until: Nanos, now: Nanos) -> bool:
        """As if the lease ran for ever."""
        return super().allows(cell, committed, now, now)


class CountsFromNewest(Freshness):
    """Counts from when the last version came that is not committed, not the first."""

    def came(self, last: int, committed: int, now: Nanos) -> None:
        """Those before are forgotten."""
        self._came.clear()
        super().came(last, committed, now)


class AnswersWhatIsLeft(Reading):
    """A read that is to have a version which is not here any more gets the clean one."""

    def _dirty(self, cell: Cell, version: int) -> Any:
        return cell.dirty.get(version, cell.value)


class SyncsFresh(Joining):
    """A node that lacks nothing any more trusts at once in what it has."""

    def _become_synced(self, now: Nanos) -> list[Effect]:
        was, self.reading.freshness = self.reading.freshness, None
        effects = super()._become_synced(now)
        self.reading.freshness = was
        return effects


class JoinsFresh(Node):
    """A node that joins takes what it lacked to be as new as its coming."""

    joining_type = SyncsFresh

    def persist(self, entries: tuple[Entry, ...], now: Nanos) -> list[Effect]:
        """Write them down as if they were new."""
        was, self.synced = self.synced, True
        effects = super().persist(entries, now)
        self.synced = was
        return effects


# --- bugs: nodes that join elsewhere than at the tail, and who carries the log to them

LEFT_OUT = "left out"


class CarriesNewest(Joining):
    """Carries to a joining head only the newest version of each key; in place of the other dirty
    ones come entries that change nothing."""

    def _carried(self, entries: Sequence[Entry]) -> tuple[Entry, ...]:
        return tuple(
            e if self._is_newest(e) else Entry(e.seq, e.epoch, "", 0, (), error=LEFT_OUT)
            for e in entries
        )

    def _is_newest(self, entry: Entry) -> bool:
        cells = self.node.store.cells
        is_clean = entry.seq <= self.node.store.committed
        return is_clean or all(cells[w.key].latest == w.version for w in entry.writes)


class AnswersWhileJoining(Node):
    """Answers reads as soon as it has a lease, whatever it lacks."""

    reading_type = AnswersWhatIsLeft

    def is_serving(self, now: Nanos) -> bool:
        return self.place.inside and now < self.lease_until


class CutsBack(Joining):
    """Drops whatever its predecessor lacks."""

    def _cut_back(self, base: int) -> list[Effect]:
        if base >= self.node.store.last:
            return []
        self.node.store.truncate(base)
        return [Persist(Truncated(base))]


class OrdersAtOnce(Node):
    """A head that joins orders updates before it has what its successor has."""

    joining_type = CutsBack

    def _follow(self, config: Config, now: Nanos) -> list[Effect]:
        effects = super()._follow(config, now)
        self.synced = self.synced or self.place.is_head
        return effects


class GreetsEarly(CutsBack):
    """A node that joins in the middle tells its successor where their logs part before it has what
    that has."""

    def hello(self, source: NodeId, hello: Hello, now: Nanos) -> list[Effect]:
        """Answer as if nothing were lacking."""
        was, self.node.synced = self.node.synced, True
        effects = super().hello(source, hello, now)
        self.node.synced = was
        return effects


# --- bugs: spares and members


class CopiesBehindOther(CutsBack):
    """A spare says that its log is of the epoch of the chain that calls it."""

    def _copy_request(self) -> Effect:
        node, last = self.node, self.node.store.last
        stretches = ((node.epoch, last),) if last else ()
        return Send(node.place.tail, Copy(node.epoch, self.ticket, stretches))


class KeepsOtherLog(Node):
    """A spare takes the log that it has for a part of that of the chain that calls it, as it would
    if both counted epochs from 1."""

    joining_type = CopiesBehindOther

    def _turn_to(self, number: int) -> None:
        self.log_of = number


class RemovesAtOnce(Manager):
    """Whom an administrator takes out is out at once: its lease is not waited for."""

    def _review(self, now: Nanos) -> list[Effect]:
        for node in self.layout.out:
            self.granted[node] = -self.times.fence
        return super()._review(now)


# --- bugs: moves


class DeliversEarly(Moving):
    """The source's head delivers as soon as the Handover is in its own log."""

    def _hand_over(self, move: Move, now: Nanos) -> list[Effect]:
        is_new = move.number not in self.node.store.handed
        effects = super()._hand_over(move, now)
        return [*effects, *super()._hand_over(move, now)] if effects and is_new else effects

    def _due(self, move: Move) -> Handed | None:
        return self.node.store.handed.get(move.number)


class BelievesLayout(Moving):
    """A key is where the layout says that it is, whatever the log says."""

    def is_here(self, key: Any) -> bool:
        """By the layout."""
        return self.node.layout.number_of(key) == self.node.place.number

    def is_settled(self, key: Any) -> bool:
        """Of no interest."""
        return True


class KeepsServing(Moving):
    """A replica goes on answering reads of what has gone: only updates are refused."""

    def is_settled_here(self, key: Any) -> bool:
        """As long as it has the key."""
        return super().is_settled_here(key) or key in self.node.store.cells


class KeepsCells(Store):
    """The store to those who are not done with what has gone: it is not forgotten."""

    def forget(self, seq: int, move: Handover) -> None:
        """It stays."""


class ForgetsRequests(Store):
    """Of what it takes over it takes the keys alone: a request that comes again is done again."""

    def take_over(self, entry: Entry, move: Takeover) -> None:
        """Without the requests."""
        super().take_over(entry, replace(move, done=()))


class HandsOverClean(Store):
    """Hands over what it knows to be committed when the Handover comes: what is dirty is lost."""

    def hand_over(self, entry: Entry, move: Handover) -> None:
        """The clean versions."""
        super().hand_over(entry, move)
        handed = self.handed[move.number]
        cells = [(write.key, self.cells[write.key]) for write in handed.writes]
        writes = tuple(Write(key, cell.version, cell.value) for key, cell in cells if cell.version)
        self.handed[move.number] = Handed(handed.seq, writes, handed.done)


class VersionsAfresh(Moving):
    """Delivers keys as if each had been written once."""

    def delivery(self, move: Move, handed: Handed, part: int) -> Deliver:
        """All at version 1."""
        deliver = super().delivery(move, handed, part)
        return replace(deliver, writes=tuple(Write(w.key, 1, w.value) for w in deliver.writes))


class TakesAgain(Moving):
    """Takes a part as often as it comes, over what was written since."""

    def _is_next(self, part: Takeover) -> bool:
        return True


class MovesLocked(Moving):
    """Hands keys over though a transaction that is not decided has them."""

    def _may_hand_over(self, move: Move) -> bool:
        return True


class TakesWhileGoing(Moving):
    """The source's head takes updates until its Handover is committed, behind it in the log."""

    def may_take(self, key: Any) -> bool:
        """Also while the Handover is on its way down."""
        return self.is_here(key) or not self.is_settled(key)


class SaysMovedEarly(Moving):
    """Tells the manager that all is taken over when it is in the log, committed or not."""

    def has_moved(self) -> int:
        """By the log as far as it goes."""
        last = self.last_part()
        return last.move.number if last and isinstance(last.move, Takeover) else 0


class KeepsOwnRequests(Store):
    """Of the requests that come with a move it takes those of clients that it does not know."""

    def take_over(self, entry: Entry, move: Takeover) -> None:
        """The others' last here may be older than their last there."""
        done = tuple(one for one in move.done if one.client not in self.done)
        super().take_over(entry, replace(move, done=done))


# --- bugs: leases


class ForgetsGrants(Manager):
    """Started again, it takes it that nobody has a lease."""

    def start(self, stored: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """As if whatever was granted were over."""
        effects = super().start(stored, now)
        self.granted = dict.fromkeys(self.nodes, -self.times.fence)
        return effects


class RenewsLeaving(ElectedManager):
    """Renews the leases of those that are to be left out while the layout is being written."""

    def lease_for(self, node: NodeId, now: Nanos) -> Nanos:
        """As long as the old layout is the newest."""
        was = self.leaving
        self.leaving = frozenset() if self._writing else was
        lease = super().lease_for(node, now)
        self.leaving = was
        return lease


# --- harmless differences


class SmallParts(Moving):
    """One key or request a part."""

    size = 1


class DeliversTwice(Moving):
    """Every part is sent twice."""

    def _hand_over(self, move: Move, now: Nanos) -> list[Effect]:
        effects = super()._hand_over(move, now)
        first = effects[0] if effects else None
        delivers = isinstance(first, Send) and isinstance(first.message, Deliver)
        return effects * 2 if delivers else effects


class AsksAtEveryMove(Moving):
    """While a move is under way replicas ask the tail about each of its keys."""

    def is_settled(self, key: Any) -> bool:
        """Not while it is."""
        move, place = self.node.layout.move, self.node.place
        if move is not None and not place.is_tail and move.moves(slot_of(key)):
            return False
        return super().is_settled(key)


# --- transactions over several chains


class AwaitsReadsOnly(Across):
    """Does not wait for the vote of a chain that is only written to: it is taken for a yes."""

    def _voted(self, vote: Vote, now: Nanos) -> list[Effect]:
        entry = self.node.store.pending.get((vote.client, vote.id))
        if entry is not None and entry.stage is not None:
            votes = self.votes.setdefault((vote.client, vote.id), {})
            parts: dict[int, list[Any]] = {}
            for chain, part in zip(entry.stage.chains, entry.stage.parts, strict=True):
                parts.setdefault(chain, []).append(part)
            for chain, some in parts.items():
                if all(f != "r" for f, _, _ in some):
                    votes.setdefault(chain, some)
        return super()._voted(vote, now)


class ForgetsAborts(Across):
    """Knows of what has ended only that it has: who votes after the end is told to commit."""

    def _tell(self, chain: int, end: Entry) -> list[Effect]:
        return super()._tell(chain, replace(end, error=""))

    def committed(self, entry: Entry, stage: Stage, now: Nanos) -> list[Effect]:
        """An abort is told to nobody who does not ask."""
        effects = super().committed(entry, stage, now)
        return [] if entry.error else effects


class TellsBeforeLogged(Across):
    """Tells the others what it decides before that is committed in its own chain."""

    def _decide(self, entry: Entry, stage: Stage, error: str, now: Nanos) -> list[Effect]:
        chains = sorted(set(stage.chains) - {stage.home})
        early = [e for chain in chains for e in self._tell(chain, replace(entry, error=error))]
        return [*early, *super()._decide(entry, stage, error, now)]


class VotesBeforeLogged(Across):
    """Votes when it has prepared itself, before that is committed in its chain."""

    def _prepare(self, prepare: Prepare, now: Nanos) -> list[Effect]:
        effects = super()._prepare(prepare, now)
        entry = self.node.store.pending.get((prepare.client, prepare.id))
        if entry is not None and entry.stage is not None and effects:
            effects += self._vote(entry, entry.stage)
        return effects


class LocksNothing(Across):
    """Lets updates of a key through while a transaction has it."""

    def blocks(self, request: Request) -> bool:
        """Never."""
        return False


class MarksWhatIsLeft(Cell):
    """For LocksNothing: of two updates that take one version, an abort deletes both."""

    def mark_clean(self, version: int) -> None:
        """Unless it is gone."""
        if version in self.dirty:
            super().mark_clean(version)


class LocksWrites(Store):
    """A transaction over several chains locks the keys that it writes, not those that it reads."""

    def _take(self, entry: Entry, stage: Stage) -> None:
        txn = (entry.client, entry.id)
        others = {key: owner for key, owner in self.locks.items() if owner != txn}
        super()._take(entry, stage)
        written = entry.writes if stage.is_open else ()
        self.locks = others | {write.key: txn for write in written}


class GivesUp(Across):
    """A chain that has voted and hears nothing for two seconds aborts by itself."""

    def tick(self, now: Nanos) -> list[Effect]:
        """After all else."""
        effects = super().tick(now)
        for txn, entry in list(self.node.store.pending.items()):
            stage = entry.stage
            if stage is None or stage.what != PREPARE or entry.seq > self.node.store.committed:
                continue
            if now - self.since.setdefault(txn, now) >= 2 * SECOND:
                end = Outcome((), None, 0, BUSY)
                effects += self._enter_end(txn, end, Stage(ABORT, stage.home), now)
        return effects


class AnswersUndecided(Reading):
    """A tail answers with its clean version of a key that is dirty there: with what was before,
    while a transaction is not decided."""

    def query(self, source: NodeId, query: Query, now: Nanos) -> list[Effect]:
        """Answer at once."""
        node = self.node
        if not node.place.is_tail or not node.is_serving(now):
            return []
        version = node.store.cell(query.key).version
        return [Send(source, Version(node.epoch, query.client, query.id, version))]

    def _ask_tail(self, request: Request) -> list[Effect]:
        if not self.node.place.is_tail:
            return super()._ask_tail(request)
        return [self.answer_clean(request)]


class Impatient(Across):
    """Waits for the votes a fifth of the time."""

    patience = 200 * MS


class SaysAgain(Across):
    """Says everything twice to the other heads."""

    def _send(self, message: Prepare | Vote | Decided) -> list[Effect]:
        return [*super()._send(message), *super()._send(message)]


class NewHeadAborts(Across):
    """A head aborts what another has begun: nothing was decided, or it would know."""

    def tick(self, now: Nanos) -> list[Effect]:
        """Before all else."""
        store = self.node.store
        effects: list[Effect] = []
        for entry in list(store.pending.values()):
            stage = entry.stage
            if stage is not None and stage.parts and entry.epoch != self.node.epoch:
                effects += self._decide(entry, stage, "busy", now)
        return [*effects, *super().tick(now)]
