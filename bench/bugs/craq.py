"""Planted variants of chain replication and CRAQ: bugs to be found, and harmless differences.

Each is the plain system with a class of its replicas, their store or link, or its managers replaced
by a subclass that does one thing otherwise. What is planted as a bug of plain chain replication
runs with `apportioned: false`; there a replica without CRAQ's versions knows one value a key, the
newest that it was told.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.bugs import craq_parts
from weaklink.bugs.plant import INSIDE, Make, bug, harmless, node, slow
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.contracts.state_machine import Effect, Persist, Send
from weaklink.harness.contracts.workload import Variant, changed
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op
from weaklink.systems.craq.catch_up import Joining
from weaklink.systems.craq.chain import Link
from weaklink.systems.craq.cluster_config import Config
from weaklink.systems.craq.coordination import CONFIG, ElectedManager
from weaklink.systems.craq.manager import Manager
from weaklink.systems.craq.message import (
    Ack,
    Entry,
    Grant,
    Hello,
    Query,
    Reply,
    Request,
    Sync,
    Update,
    Version,
    Write,
)
from weaklink.systems.craq.node import Node
from weaklink.systems.craq.read_path import Freshness, Reading
from weaklink.systems.craq.store import Cell, Store


def _cell(cell: type[Cell], *nodes: type[Any], **parts: type[Any]) -> Make:
    """Replicas with such cells."""
    return node(*nodes, store_type=type("PlantedStore", (Store,), {"cell_type": cell}), **parts)


def manager(of: type[Any]) -> Make:
    """Managers that are also `of` this type. Raises UserError where only one that is elected can
    be, and they are not."""

    def make(built: Any) -> Any:
        if issubclass(of, ElectedManager) and not built.servers:
            raise UserError("system 'craq': bug: this one needs an `ensemble` that elects managers")
        return changed(built, manager_type=type("Planted", (of, built.manager_type), {}))

    return make


# --- bugs: who answers a read


class ReadsHere(Reading):
    """Answers a read itself, with the newest value it was told."""

    def _is_here(self) -> bool:
        raise NotImplementedError

    def read(self, request: Request, now: Nanos) -> list[Effect]:
        """Answer here."""
        if not self._is_here() or not self.node.is_serving(now):
            return super().read(request, now)
        cell = self.node.store.cell(request.key)
        value = cell.dirty[cell.latest] if cell.dirty else cell.value
        return [self._answer(request, value, cell.latest)]


class HeadReads(ReadsHere):
    """At the head."""

    def _is_here(self) -> bool:
        return self.node.place.is_head


class MidReads(ReadsHere):
    """In the middle."""

    def _is_here(self) -> bool:
        place = self.node.place
        return bool(place.pred and place.succ)


class OldTailServes(Node):
    """The tail looks at no lease: it takes itself for the tail until it is told otherwise."""

    def is_serving(self, now: Nanos) -> bool:
        return self.synced and (self.place.is_tail or super().is_serving(now))


class NoLease(Node):
    """Serves whether it has a lease or not."""

    def is_serving(self, now: Nanos) -> bool:
        return self.synced


class LeaseFromReceipt(Node):
    """Counts a lease from when the grant came."""

    def _grant(self, grant: Grant, now: Nanos) -> list[Effect]:
        before = self.answered
        effects = super()._grant(grant, now)
        if self.answered > before and grant.lease and grant.layout.version == self.layout.version:
            self.lease_until = max(self.lease_until, now + grant.lease)
        return effects


# --- bugs: when an update is answered


class AcksEarly(Node):
    """The head answers as soon as it has written an update down itself."""

    def _write(self, request: Request, now: Nanos) -> list[Effect]:
        last = self.store.last
        effects = super()._write(request, now)
        if self.store.last > last:
            effects.append(self._reply(self.store.log[-1]))
        return effects


class TailAppliesLater(Node):
    """The tail answers and acknowledges updates as they come, and applies them at its next tick."""

    reading_type = craq_parts.AnswersUndecided
    answered_to = 0  # the last seq that was answered

    def commit_all(self, now: Nanos) -> list[Effect]:
        store = self.store
        if not self.place.is_tail or not self.is_serving(now):
            return []
        fresh = store.log[max(self.answered_to, store.committed) :]
        if not fresh:
            return []
        self.answered_to = store.last
        effects: list[Effect] = [self._reply(entry) for entry in fresh]
        if self.place.pred:
            effects.append(Send(self.place.pred, Ack(self.epoch, self.answered_to, store.last)))
        return effects

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Apply what was answered."""
        if name == "tick":
            self.store.commit(min(self.answered_to, self.store.last))
        return super().timer(name, now)


class AcksBeforeFsync(Node):
    """Says what it has written down before it has."""

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Records last."""
        return _written_last(super().receive(source, message, now))

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Records last."""
        return _written_last(super().timer(name, now))


def _written_last(effects: Iterable[Effect]) -> list[Effect]:
    return sorted(effects, key=lambda effect: isinstance(effect, Persist))


# --- bugs: what goes down the chain

MISSING = "missing"


class TakesAnything(Node):
    """Takes updates as they come, as if links lost nothing and kept the order: what is missing
    before one stays out, a place in the log that changes nothing."""

    def _accept(self, entries: Sequence[Entry]) -> tuple[tuple[Entry, ...], bool]:
        fresh: list[Entry] = []
        for entry in entries:
            if entry.seq > self.store.last:
                for seq in range(self.store.last + 1, entry.seq):
                    fresh.append(Entry(seq, entry.epoch, "", 0, (), error=MISSING))
                    self.store.append(fresh[-1])
                fresh.append(entry)
                self.store.append(entry)
        return tuple(fresh), False

    def commit_all(self, now: Nanos) -> list[Effect]:
        return [e for e in super().commit_all(now) if not (isinstance(e, Send) and not e.to)]


class OpensAtEnd(Joining):
    """Takes a new successor to have all there is. A joining tail is given what it lacks."""

    node: SendsOnlyNew

    def hello(self, source: NodeId, hello: Hello, now: Nanos) -> list[Effect]:
        """Send nothing of what is here already."""
        node = self.node
        if source != node.place.succ or source == node.place.config.joining:
            return super().hello(source, hello, now)
        assert node.link is not None
        store = node.store
        base = store.common(hello.stretches)
        node.link.open(store.last, now)
        node.owe(base)
        have = hello.stretches[-1][1] if hello.stretches else 0
        return [Send(source, Sync(node.epoch, hello.life, have, base, store.last))]


class SendsOnlyNew(TakesAnything):
    """The replica to OpensAtEnd."""

    joining_type = OpensAtEnd

    def owe(self, base: int) -> None:
        """What the successor lacks begins after `base`."""


class SendsOldLater(SendsOnlyNew):
    """Sends a new successor what it lacks at the next tick, after what is new. Who gets an update
    late applies it then, over the newer one."""

    owed: tuple[Entry, ...] = ()

    def owe(self, base: int) -> None:
        """Remember it until the next tick."""
        self.owed = tuple(self.store.log[base:])

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Send what is owed."""
        effects = list(super().timer(name, now))
        if name == "tick" and self.owed:
            if self.place.succ:
                effects.append(Send(self.place.succ, Update(self.epoch, self.owed)))
            self.owed = ()
        return effects

    def _accept(self, entries: Sequence[Entry]) -> tuple[tuple[Entry, ...], bool]:
        for entry in entries:
            here = self.store.log[entry.seq - 1] if entry.seq <= self.store.last else None
            if here is not None and here.error == MISSING:
                self._late(entry)
        return super()._accept(entries)

    def _late(self, entry: Entry) -> None:
        self.store.log[entry.seq - 1] = entry
        self.store.done[entry.client] = entry
        for write in entry.writes:
            cell = self.store.cell(write.key)
            if entry.seq <= self.store.committed:
                cell.value, cell.version = write.value, write.version
            else:
                cell.dirty[write.version] = write.value


# --- bugs: requests that come again


class NoDedup(Node):
    """Does a request as often as it comes."""

    def _write(self, request: Request, now: Nanos) -> list[Effect]:
        if self.place.is_head and self._is_new(request):
            self.store.done.pop(request.client, None)
        return super()._write(request, now)

    def _is_new(self, request: Request) -> bool:
        return True


class CasNoDedup(NoDedup):
    """Does a compare-and-set as often as it comes."""

    def _is_new(self, request: Request) -> bool:
        return request.f == "cas"


class DedupAtHead(NoDedup):
    """Knows only of the requests that it took itself, since it was started."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._taken: dict[str, int] = {}

    def _is_new(self, request: Request) -> bool:
        is_new = request.id > self._taken.get(request.client, 0)
        self._taken[request.client] = max(request.id, self._taken.get(request.client, 0))
        return is_new


# --- bugs: configurations


class OldTailReads(Reading):
    """A tail that gets a successor goes on answering reads as the tail."""

    node: OldTailCommits

    def read(self, request: Request, now: Nanos) -> list[Effect]:
        """Answer what is clean here."""
        if not self.node.was_tail or not self.node.is_serving(now):
            return super().read(request, now)
        return [self.answer_clean(request)]


class OldTailCommits(Node):
    """The replica to OldTailReads: it answers updates, too, when it has them."""

    reading_type = OldTailReads
    was_tail = False

    def _follow(self, config: Config, now: Nanos) -> list[Effect]:
        before, was_tail = self.epoch, self.synced and self.place.is_tail
        effects = super()._follow(config, now)
        if self.epoch > before:
            self.was_tail = was_tail and bool(self.place.succ)
        return effects

    def _pass_on(self, entries: Sequence[Entry], now: Nanos) -> list[Effect]:
        effects = super()._pass_on(entries, now)
        if not self.was_tail or not self.is_serving(now):
            return effects
        replies = [self._reply(entry) for entry in self.store.commit(self.store.last)]
        return [*effects, *replies, *([self._acknowledge()] if self.place.pred else [])]


class JoinsAtOnce(Node):
    """A joining tail takes itself to lack nothing, though the old one may still commit."""

    def _follow(self, config: Config, now: Nanos) -> list[Effect]:
        before = self.epoch
        effects = super()._follow(config, now)
        if self.epoch == before or self.synced or not self.place.inside:
            return effects
        self.synced = True
        return [*effects, *self.commit_all(now)]


class Promoted(Node):
    """Remembers what it held when it became the tail in another's place."""

    kept = 0  # the last seq that it had then

    def _follow(self, config: Config, now: Nanos) -> list[Effect]:
        is_tail = config.chain[-1:] == (self.me,) and config.joining != self.me
        if config.epoch > self.epoch and is_tail and not self.place.is_tail:
            self.kept = self.store.last
        return super()._follow(config, now)


class PromotedSilently(Promoted):
    """A promoted tail answers nobody for what it had before."""

    def commit_all(self, now: Nanos) -> list[Effect]:
        unsaid = max(0, self.kept - self.store.committed)
        return super().commit_all(now)[unsaid:]


class PromotedDirty(Promoted):
    """A promoted tail acknowledges what it had before, and leaves its own versions dirty: it
    answers with the older one."""

    reading_type = craq_parts.AnswersUndecided

    def commit_all(self, now: Nanos) -> list[Effect]:
        effects: list[Effect] = []
        serving = self.place.is_tail and self.is_serving(now)
        if serving and self.store.committed < self.kept:
            self.store.committed = self.kept
            effects = [self._acknowledge()] if self.place.pred else []
        return effects + super().commit_all(now)


class TwoLead(ElectedManager):
    """Leads though another does, and writes the configuration whatever its version is: each starts
    the next epoch as it sees the chain."""

    def _waits(self, op: Op, now: Nanos) -> list[Effect]:
        if op.type != OK:
            return super()._waits(op, now)
        return self._ensemble.do("getData", CONFIG, self._read, now)

    @property
    def _version(self) -> int:
        return -1

    @_version.setter
    def _version(self, version: int) -> None:
        """Ignore the version that was read."""


class DeposedGoesOn(ElectedManager):
    """Never stops leading, and looks at no lease of its own when it grants one."""

    def _stop(self) -> list[Effect]:
        return []

    def lease_for(self, node: NodeId, now: Nanos) -> Nanos:
        """As if it could not be deposed."""
        return Manager.lease_for(self, node, now)


class NoFence(Manager):
    """Starts an epoch without a node while that may still have its lease."""

    def _review(self, now: Nanos) -> list[Effect]:
        self.granted = dict.fromkeys(self.nodes, -self.times.fence)
        return super()._review(now)


# --- bugs: versions clean and dirty


class NewestDirty(Reading):
    """Answers the newest version, committed or not."""

    def _ask_tail(self, request: Request) -> list[Effect]:
        cell = self.node.store.cell(request.key)
        return [self._answer(request, cell.dirty[cell.latest], cell.latest)]


class CleanWithoutQuery(Reading):
    """Answers what it knows to be committed, without asking whether there is more."""

    def _ask_tail(self, request: Request) -> list[Effect]:
        return [self.answer_clean(request)]


class AsksNeighbour(Reading):
    """Asks its successor which version is committed; that says what it knows of."""

    def _ask_tail(self, request: Request) -> list[Effect]:
        node = self.node
        self.waiting[request.client] = request
        query = Query(node.epoch, request.client, request.id, request.key)
        return [Send(node.place.succ or node.me, query)]

    def query(self, source: NodeId, query: Query, now: Nanos) -> list[Effect]:
        """Answer, be this the tail or not."""
        node = self.node
        if not node.is_serving(now):
            return []
        version = node.store.cell(query.key).version
        return [Send(source, Version(node.epoch, query.client, query.id, version))]


class AckMarksAll(Cell):
    """An acknowledged version makes all of its key clean, the newer ones too."""

    def mark_clean(self, version: int) -> None:
        """The newest is clean."""
        super().mark_clean(self.latest if version > self.version else version)


class AckDeletesNewer(Cell):
    """An acknowledged version is the only one that stays of its key; one that was deleted is not
    there to be marked when it is acknowledged itself."""

    def mark_clean(self, version: int) -> None:
        """The others are deleted."""
        if version in self.dirty:
            super().mark_clean(version)
            self.dirty.clear()


class OverwritesEarly(Store):
    """Keeps one value a key: the clean one is gone when a newer one comes, and a read that is to
    have it gets that."""

    def append(self, entry: Entry) -> None:
        """The value is overwritten."""
        super().append(entry)
        for write in entry.writes:
            self.cell(write.key).value = write.value


class NumbersAfresh(Node):
    """A head counts a key's versions from 1, as of its own start; of an older version everybody
    takes it that it is done."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._numbers: dict[Any, int] = {}

    def _entry(self, request: Request) -> Entry:
        entry = super()._entry(request)
        writes = tuple(replace(write, version=self._number(write.key)) for write in entry.writes)
        version = writes[0].version if writes else entry.version
        return replace(entry, writes=writes, version=version)

    def _number(self, key: Any) -> int:
        number = self._numbers[key] = self._numbers.get(key, 0) + 1
        return number


class CasOnDirty(Node):
    """Compares with the committed value, whatever is outstanding. (To compare with the newest one
    would be right here, since the outcome follows it in the log: see CasOnNewest.)"""

    def _refusal(self, cell: Cell, old: Any) -> tuple[Any, int, str] | None:
        return None if cell.value == old else (cell.value, cell.version, "precondition-failed")


# --- bugs: operations and read modes


class StartsFromClean(Node):
    """Appends to, and adds to, the committed value, whatever is outstanding."""

    def newest(self, key: Any) -> tuple[int, Any]:
        cell = self.store.cell(key)
        return cell.latest, cell.value


class OneKeyAtATime(Node):
    """Gives each key that a transaction writes an entry of its own: the first at once, the others
    at the next tick."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._rest: list[Write] = []

    def _entry(self, request: Request) -> Entry:
        entry = super()._entry(request)
        self._rest += entry.writes[1:]
        return replace(entry, writes=entry.writes[:1])

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Write the rest."""
        effects = list(super().timer(name, now))
        rest, self._rest = self._rest, []
        for write in rest if self.place.is_head else ():
            version = self.store.cell(write.key).latest + 1
            last = Entry(self.store.last + 1, self.epoch, "", 0, (replace(write, version=version),))
            self.store.append(last)
            effects += [*self.persist((last,), now), *self._pass_on((last,), now)]
        return effects


class AlwaysFresh(Freshness):
    """Takes whatever is clean to be fresh enough."""

    def allows(self, cell: Cell | None, committed: int, known_until: Nanos, now: Nanos) -> bool:
        """Always."""
        return True


# --- bugs that only slow


class OneAckOneVersion(Store):
    """An acknowledgement marks only the version it is for: where it is lost, or one is for several,
    versions stay dirty until their key is written again."""

    single = False  # while an acknowledgement is being heard

    def mark_clean(self, entries: Iterable[Entry]) -> None:
        """The last one only."""
        entries = tuple(entries)
        super().mark_clean(entries[-1:] if self.single else entries)


class MarksOne(Node):
    """The replica to OneAckOneVersion. A tail that is promoted marks all that is committed."""

    store: OneAckOneVersion

    def _ack(self, source: NodeId, ack: Ack, now: Nanos) -> list[Effect]:
        self.store.single = True
        effects = super()._ack(source, ack, now)
        self.store.single = False
        return effects

    def _follow(self, config: Config, now: Nanos) -> list[Effect]:
        if config.chain[-1:] == (self.me,):
            self.store.mark_clean(self.store.log[: self.store.committed])
        return super()._follow(config, now)


class AsksWhereDirty(Freshness):
    """A key that is dirty may have been so for any time."""

    def allows(self, cell: Cell | None, committed: int, known_until: Nanos, now: Nanos) -> bool:
        """Clean keys alone."""
        is_dirty = cell is not None and bool(cell.dirty)
        return not is_dirty and super().allows(cell, committed, known_until, now)


# --- harmless differences


class SaysTwice(Node):
    """Sends every message of the chain twice."""

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Updates, acknowledgements, queries and their answers."""
        return [
            again
            for effect in super().receive(source, message, now)
            for again in ((effect, effect) if _is_of_chain(effect) else (effect,))
        ]


def _is_of_chain(effect: Effect) -> bool:
    return isinstance(effect, Send) and isinstance(effect.message, Update | Ack | Query | Version)


class OneByOne(Link):
    """Sends entries one by one."""

    batch = 1


class ResendsSoon(Link):
    """Sends again after a fifth of the time."""

    resend = 30 * MS


class AlwaysAsks(Reading):
    """Asks the tail of every read, also of a clean key."""

    def read(self, request: Request, now: Nanos) -> list[Effect]:
        """Ask, where there is an answer."""
        effects = super().read(request, now)
        answer = effects[0].message if effects and isinstance(effects[0], Send) else None
        asks = self.apportioned and not self.node.place.is_tail
        if asks and isinstance(answer, Reply) and request.key in self.node.store.cells:
            return self._ask_tail(request)
        return effects


class CasOnNewest(Node):
    """Compares with the newest version, be it dirty: the outcome follows that one in the log, and
    is committed after it or not at all."""

    def _refusal(self, cell: Cell, old: Any) -> tuple[Any, int, str] | None:
        value = cell.dirty[cell.latest] if cell.dirty else cell.value
        return None if value == old else (value, cell.latest, "precondition-failed")


class HeadAnswersToo(Node):
    """The head answers a client, too, once the acknowledgement has come."""

    def _ack(self, source: NodeId, ack: Ack, now: Nanos) -> list[Effect]:
        before = self.store.committed
        effects = super()._ack(source, ack, now)
        if not self.place.is_head:
            return effects
        fresh = self.store.log[before : self.store.committed]
        return [*effects, *(self._reply(entry) for entry in fresh if self._is_told(entry))]


class ShyOfLease(Node):
    """Believes in its lease for three quarters of the time only."""

    def is_serving(self, now: Nanos) -> bool:
        return super().is_serving(now + self.times.lease // 4)


def slow_timers(built: Any) -> Any:
    """Pings, leases and the manager's patience at half the pace."""
    times = built.times
    twice = replace(times, ping=2 * times.ping, lease=2 * times.lease, detect=2 * times.detect)
    return changed(built, times=twice)


CHAIN: dict[str, Any] = {"apportioned": False}


VARIANTS: dict[str, Variant] = {
    "head-read": bug(
        "the head answers reads, with what is not committed yet",
        node(reading_type=HeadReads),
        "chain-spread",
        **CHAIN,
    ),
    "mid-read": bug(
        "the middle answers reads, with what is not committed yet",
        node(reading_type=MidReads),
        "chain-spread",
        **CHAIN,
    ),
    "ack-early": bug(
        "the head answers an update before the tail has it",
        node(AcksEarly),
        "chain-spread",
        **CHAIN,
    ),
    "tail-ack-before-apply": bug(
        "the tail answers an update before it has applied it",
        node(TailAppliesLater),
        "chain-spread",
        **CHAIN,
    ),
    "ack-before-fsync": bug(
        "updates are passed on and answered before they are durable",
        node(AcksBeforeFsync),
        "craq-restart",
        by=INSIDE,
    ),
    "no-resend": bug(
        "a new successor is not sent what the dead one was not known to have passed on",
        node(SendsOnlyNew),
        "craq-kill-slow",
        by=INSIDE,
        **CHAIN,
    ),
    "resend-after-new": bug(
        "a new successor is sent what it lacks after what is new",
        node(SendsOldLater),
        "craq-kill-slow",
        by=INSIDE,
        **CHAIN,
    ),
    "no-dedup": bug(
        "the head does a request as often as it comes", node(NoDedup), "craq-packet", **CHAIN
    ),
    "dedup-not-replicated": bug(
        "a new head does not know which requests were done",
        node(DedupAtHead),
        "craq-kill-slow",
        **CHAIN,
    ),
    "old-tail-serves": bug(
        "a tail that was left out goes on answering, without a lease",
        node(OldTailServes),
        "chain-partition",
        "craq-old-tail",
        **CHAIN,
    ),
    "no-lease": bug("replicas answer without a lease", node(NoLease), "craq-partition"),
    "lease-from-receipt": bug(
        "a lease is counted from when it came, not from when it was asked for",
        node(LeaseFromReceipt),
        "craq-leases",
    ),
    "no-fence": bug(
        "the manager starts an epoch while who is left out may have its lease",
        manager(NoFence),
        "craq-partition",
    ),
    "deposed-goes-on": bug(
        "a manager that was deposed goes on granting leases",
        manager(DeposedGoesOn),
        "craq-deposed",
    ),
    "oldtail-not-stopped": bug(
        "the old tail goes on as the tail when another has joined",
        node(OldTailCommits),
        "craq-kill-slow",
        by=INSIDE,
        **CHAIN,
    ),
    "joining-tail-serves": bug(
        "a joining tail serves while the old one may still commit",
        node(JoinsAtOnce),
        "craq-kill-slow",
        by=INSIDE,
        **CHAIN,
    ),
    "backprop-latest-only": bug(
        "a head that joins is carried only the newest version of each key",
        node(reading_type=craq_parts.AnswersWhatIsLeft, joining_type=craq_parts.CarriesNewest),
        "craq-join-head",
        by=INSIDE,
    ),
    "joining-head-orders": bug(
        "a head that joins orders updates before it has what its successor has",
        node(craq_parts.OrdersAtOnce),
        "craq-join-head",
        by=INSIDE,
    ),
    "joining-head-answers": bug(
        "a node that joins answers reads before it has what its neighbour has",
        node(craq_parts.AnswersWhileJoining),
        "craq-join-head",
    ),
    "joining-middle-greets": bug(
        "a node that joins in the middle has its successor drop what it lacks itself",
        node(joining_type=craq_parts.GreetsEarly),
        "craq-join-middle",
        by=INSIDE,
    ),
    "ack-skips": bug(
        "an update is taken and acknowledged though one before it is missing",
        node(TakesAnything),
        "craq-packet",
        by=INSIDE,
        **CHAIN,
    ),
    "two-configs-one-epoch": bug(
        "both managers lead, and write the configuration without regard to its version",
        manager(TwoLead),
        "craq-managers",
        by=INSIDE,
    ),
    "dirty-newest": bug(
        "the newest version is answered, committed or not",
        node(reading_type=NewestDirty),
        "craq-kill-middle",
    ),
    "clean-without-query": bug(
        "a dirty key is answered without asking the tail",
        node(reading_type=CleanWithoutQuery),
        "craq-slow-replica",
    ),
    "query-neighbour": bug(
        "a replica asks its successor, not the tail, which version is committed",
        node(reading_type=AsksNeighbour),
        "craq-slow-replica",
    ),
    "ack-marks-all": bug(
        "an acknowledged version makes the newer ones clean, too",
        _cell(AckMarksAll),
        "craq-hot-keys",
    ),
    "ack-deletes-newer": bug(
        "an acknowledged version has the newer ones deleted",
        _cell(AckDeletesNewer, reading_type=craq_parts.AnswersWhatIsLeft),
        "craq-slow-replica",
    ),
    "gc-early": bug(
        "a clean version goes when a newer one comes, not when that is committed",
        node(store_type=OverwritesEarly),
        "craq-slow-replica",
    ),
    "head-version-reset": bug(
        "a new head counts versions from 1 again", node(NumbersAfresh), "craq-kill-head"
    ),
    "cas-on-dirty": bug(
        "a compare-and-set is compared with the committed value while another is outstanding",
        node(CasOnDirty),
        "craq-packet",
    ),
    "cas-no-dedup": bug(
        "a compare-and-set is done as often as it comes", node(CasNoDedup), "craq-packet"
    ),
    "append-on-clean": bug(
        "appends and increments start from the committed value while another is outstanding",
        node(StartsFromClean),
        "craq-operations",
    ),
    "torn-multi-key": bug(
        "a transaction's keys are written one after another",
        node(OneKeyAtATime),
        "craq-txn",
        by="transactions",
    ),
    "bound-ignored": bug(
        "a replica answers what it has, however long it may be behind",
        node(freshness_type=AlwaysFresh),
        "craq-bounded",
        "craq-bounded-versions",
        by="bounded-staleness",
    ),
    "bound-without-lease": bug(
        "how old a clean value may be is not counted from the lease's end",
        node(freshness_type=craq_parts.IgnoresLease),
        "craq-bounded",
        by="bounded-staleness",
    ),
    "bound-from-newest": bug(
        "how old a dirty key's value may be is counted from its newest version, not its oldest",
        node(freshness_type=craq_parts.CountsFromNewest),
        "craq-bounded-joining",
        by="bounded-staleness",
    ),
    "joining-counts-as-new": bug(
        "what a joining node lacked counts as new when it comes, however long ago it was committed",
        node(craq_parts.JoinsFresh),
        "craq-bounded-joining",
        by="bounded-staleness",
    ),
    "restart-goes-back": bug(
        "a replica that was started again answers older versions than before",
        node(freshness_type=craq_parts.ForgetsRestart),
        "craq-eventual-steady",
        by="bounded-staleness",
    ),
    "told-goes-back": bug(
        "a replica answers an older version than the one that the tail told it of",
        node(freshness_type=craq_parts.ForgetsTold),
        "craq-eventual-steady",
        by="bounded-staleness",
    ),
    "manager-forgets-grants": bug(
        "a manager that was started again does not wait for the leases that it granted before",
        manager(craq_parts.ForgetsGrants),
        "craq-lone-manager",
    ),
    "leaving-is-renewed": bug(
        "who is to be left out gets leases while the layout without it is being written",
        manager(craq_parts.RenewsLeaving),
        "craq-left-out",
    ),
    "commit-before-all-voted": bug(
        "a transaction is committed without the votes of the chains that it only writes to",
        node(across_type=craq_parts.AwaitsReadsOnly),
        "shard-txn",
        by="transactions",
    ),
    "abort-forgotten": bug(
        "a chain that votes after an abort is told to commit",
        node(across_type=craq_parts.ForgetsAborts),
        "shard-txn",
        by=INSIDE,
    ),
    "coordinator-forgets": bug(
        "the other chains are told a decision that may yet be lost",
        node(across_type=craq_parts.TellsBeforeLogged),
        "shard-txn-heads",
        by=INSIDE,
    ),
    "vote-before-commit": bug(
        "a chain votes yes with a Prepare that may yet be lost",
        node(across_type=craq_parts.VotesBeforeLogged),
        "shard-txn-heads",
        by="transactions",
    ),
    "keys-not-locked": bug(
        "updates are let through while a transaction over several chains has their key",
        _cell(craq_parts.MarksWhatIsLeft, across_type=craq_parts.LocksNothing),
        "shard-txn",
        by="transactions",
    ),
    "reads-not-locked": bug(
        "a transaction over several chains does not lock the keys that it only reads: long fork",
        node(store_type=craq_parts.LocksWrites),
        "shard-txn-slow",
        by="transactions",
    ),
    "voter-gives-up": bug(
        "a chain that has voted aborts by itself when it hears nothing for two seconds",
        node(across_type=craq_parts.GivesUp),
        "shard-txn-storm",
        by=INSIDE,
    ),
    "read-under-prepare": bug(
        "the older version is answered while a transaction over several chains is not decided",
        node(reading_type=craq_parts.AnswersUndecided),
        "shard-txn-slow",
        by="transactions",
    ),
    "spare-keeps-log": bug(
        "a spare takes the log of the chain it was in for a part of that of its new one",
        node(craq_parts.KeepsOtherLog),
        "craq-spare",
        by=INSIDE,
    ),
    "removed-at-once": bug(
        "who is taken out of a chain is out before its lease is over",
        manager(craq_parts.RemovesAtOnce),
        "craq-taken-out",
    ),
    "handover-early": bug(
        "keys are delivered to the other chain before their own has ended with them",
        node(moving_type=craq_parts.DeliversEarly),
        "shard-move",
        by=INSIDE,
    ),
    "move-by-layout": bug(
        "a replica answers for what the layout it knows says is its chain's",
        node(moving_type=craq_parts.BelievesLayout),
        "shard-spread",
    ),
    "source-keeps-serving": bug(
        "replicas go on answering reads of keys that have moved to another chain",
        node(moving_type=craq_parts.KeepsServing, store_type=craq_parts.KeepsCells),
        "shard-spread",
    ),
    "source-takes-behind": bug(
        "updates are taken behind the handover of their keys",
        node(moving_type=craq_parts.TakesWhileGoing, store_type=craq_parts.KeepsCells),
        "shard-move",
        by=INSIDE,
    ),
    "move-forgets-requests": bug(
        "the requests that were done do not move with their keys",
        node(store_type=craq_parts.ForgetsRequests),
        "shard-move",
        by=INSIDE,
    ),
    "move-keeps-old-requests": bug(
        "of a client that the target knows the newer requests do not move with their keys",
        node(store_type=craq_parts.KeepsOwnRequests),
        "shard-move",
        by=INSIDE,
    ),
    "moved-said-early": bug(
        "the manager is told that a range has moved before that is committed",
        node(moving_type=craq_parts.SaysMovedEarly),
        "shard-storm",
        by=INSIDE,
    ),
    "move-forgets-dirty": bug(
        "what is not known to be committed does not move with its key",
        node(store_type=craq_parts.HandsOverClean),
        "shard-move",
        by=INSIDE,
    ),
    "move-resets-versions": bug(
        "versions of keys that have moved are counted from 1 again",
        node(moving_type=craq_parts.VersionsAfresh),
        "shard-move",
        by=INSIDE,
    ),
    "move-twice": bug(
        "what is delivered twice is taken twice, over what was written since",
        node(moving_type=craq_parts.TakesAgain),
        "shard-move",
        by=INSIDE,
    ),
    "move-under-lock": bug(
        "keys move though a transaction that is not decided has them",
        node(moving_type=craq_parts.MovesLocked, store_type=craq_parts.KeepsCells),
        "shard-txn-move",
        by=INSIDE,
    ),
    "promote-keeps-dirty": bug(
        "a promoted tail leaves what it had dirty, and answers the older version",
        node(PromotedDirty),
        "craq-kill-tail",
    ),
    "tail-promote-silent": slow(
        "a promoted tail does not answer clients for the dead one",
        node(PromotedSilently),
        "craq-kill-tail",
        by="availability",
        **CHAIN,
    ),
    "ack-lost-never-clean": slow(
        "a version whose acknowledgement is lost stays dirty until its key is written again",
        node(MarksOne, store_type=OneAckOneVersion, freshness_type=AsksWhereDirty),
        "craq-packet",
        by="convergence",
    ),
    "slow-timers": harmless(
        "pings, leases and the manager's patience at half the pace", slow_timers
    ),
    "says-twice": harmless("every message of the chain is sent twice", node(SaysTwice)),
    "one-by-one": harmless("one entry a message", node(link_type=OneByOne)),
    "resends-soon": harmless("entries are sent again after 30 ms", node(link_type=ResendsSoon)),
    "always-asks": harmless("the tail is asked of every read", node(reading_type=AlwaysAsks)),
    "cas-on-newest": harmless("a compare-and-set is compared with the newest", node(CasOnNewest)),
    "head-answers-too": harmless(
        "the head answers updates, too, when acknowledged", node(HeadAnswersToo)
    ),
    "impatient-home": harmless(
        "a transaction waits 200 ms for its votes", node(across_type=craq_parts.Impatient)
    ),
    "heads-say-twice": harmless(
        "heads say everything twice to one another", node(across_type=craq_parts.SaysAgain)
    ),
    "new-head-aborts": harmless(
        "a head aborts the transactions that another has begun",
        node(across_type=craq_parts.NewHeadAborts),
    ),
    "moves-by-ones": harmless("keys move one by one", node(moving_type=craq_parts.SmallParts)),
    "delivers-twice": harmless(
        "all that moves is sent twice", node(moving_type=craq_parts.DeliversTwice)
    ),
    "asks-at-every-move": harmless(
        "the tail is asked of every read of a key that is to move",
        node(moving_type=craq_parts.AsksAtEveryMove),
    ),
    "shy-of-lease": harmless("replicas believe in three quarters of a lease", node(ShyOfLease)),
}
