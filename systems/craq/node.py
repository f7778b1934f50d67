"""A replica of the chain: CRAQ (USENIX ATC 2009), or plain chain replication (OSDI 2004).

    write   head: next version, dirty -> ... -> tail: committed, answers the client
            ack back up: each marks it clean
    read    under a lease, any replica: the key is clean -> answer it; dirty -> ask the tail which
            version is committed, and answer that
    place   spare -> (copies from the tail) -> joining -> (lacks nothing) member: at the tail or in
            the middle once it has all its predecessor had, at the head all its successor has,
            clean and dirty (back-propagation, section 2.6)

The first is Replica (systems.craq.chain), the second Reading, the third Joining. Here they are put
together, with what the manager says: who is in which chain, and who has a lease.

Where it departs from the papers:
- *Leases.* A node answers reads and version queries, and a tail commits, only under a lease,
  counted from when its ping was sent. The manager starts no epoch without a node before that node's
  lease is over. So a clean key is the newest there is: a later write would have had to pass this
  node, or wait for its lease to end. A paused node looks at `now` before it answers.
- *One log.* Updates and acknowledgements are numbered along the whole log, not a key. What a node
  lacks, what two logs have in common and what is committed are then single numbers.
- *Refusals are in the log.* A compare-and-set is compared at the head with the committed value, if
  nothing is outstanding on the key ("busy" otherwise), and a refusal goes down the chain as an
  entry that changes nothing. The value it saw is the key's value at the entry's place in the log,
  since all updates of the key before it are committed and later ones come after: when the tail
  commits the refusal, that is its point in the order. No lease is needed for it. And a late copy of
  a refused request finds its answer in the log instead of being tried a second time.
- *Transactions of one chain* (section 2.4.1) are one entry with several writes, for which the head
  needs no lock and the chain no second round; one that only reads has its place in the log, too.
- *Transactions over several chains*: see systems.craq.across.
- *Everything is on disk before it is sent on*, so a node that is killed and comes back before it is
  missed goes on as a member.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import Effect, Note, Persist, Send, SetTimer
from weaklink.harness.history.node_state import Dump, NodeId
from weaklink.systems.craq.catch_up import Joining
from weaklink.systems.craq.chain import Replica
from weaklink.systems.craq.cluster_config import NOWHERE, Config, Layout, Place, Times
from weaklink.systems.craq.message import (
    Ack,
    Appended,
    Beat,
    Copied,
    Copy,
    Entry,
    Followed,
    Grant,
    Hello,
    Moved,
    NotReady,
    Ping,
    Query,
    Request,
    Sync,
    Truncated,
    Update,
    Version,
)
from weaklink.systems.craq.operation import TXN
from weaklink.systems.craq.read_path import Freshness, Reading, Tolerance
from weaklink.systems.craq.shard_migration import DELIVERIES, Moving
from weaklink.systems.craq.two_phase_commit import ACROSS, Across

REFETCH: Nanos = 20 * MS  # at least so long between two pings out of turn


class Node(Replica):
    """The core of one replica; see the module for its states."""

    freshness_type: type[Freshness] = Freshness
    moving_type: type[Moving] = Moving
    reading_type: type[Reading] = Reading
    joining_type: type[Joining] = Joining
    across_type: type[Across] = Across

    def __init__(
        self,
        me: NodeId,
        members: Sequence[NodeId],
        managers: Sequence[NodeId],
        times: Times,
        rng: Random,
        *,
        apportioned: bool = True,
        tolerance: Tolerance | None = None,
    ) -> None:
        super().__init__(me, times, rng)
        self.members = tuple(members)
        self.others = tuple(m for m in members if m != me)
        self.managers = tuple(managers)
        self.floor = 0  # the highest version ever followed
        self.heard: dict[NodeId, Nanos] = {}
        self.pinged = self.answered = 0
        freshness = self.freshness_type(tolerance, times.drift) if tolerance else None
        self.moving = self.moving_type(self)
        self.reading = self.reading_type(self, self.moving, freshness, apportioned=apportioned)
        self.joining = self.joining_type(self, self.reading)
        self.across = self.across_type(self, self.moving)
        self._handlers: dict[type, Callable[[NodeId, Any, Nanos], list[Effect]]] = {
            Update: self._update,
            Ack: self._ack,
            Query: self.reading.query,
            Version: self.reading.version,
            Hello: self.joining.hello,
            Sync: self.joining.sync,
            Copy: self.joining.copy,
            Copied: self.joining.copied,
        }

    # -- the core's contract --

    def start(self, stored: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Read the log back; who is in the chain, only the manager can say."""
        log: list[Entry] = []
        committed = 0
        for record in stored:
            if type(record) is Appended:
                log.extend(record.entries)
                committed = max(committed, record.committed)
            elif type(record) is Truncated:
                del log[record.last :]
                committed = min(committed, record.last)
            else:
                self.floor = record.version
                if record.chain != self.log_of:
                    self._turn_to(record.chain)
                    log, committed = [], 0
        self.store.restore(log, committed)
        self.reading.begin(self.store.last)
        self.heard = dict.fromkeys(self.others, now)
        self.answered = now - 1  # not yet; but a ping sent now may be
        return self.timer("tick", now)

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Dispatch on the message's type, after its epoch."""
        kind = type(message)
        if kind is Request:
            return self._request(message, now)
        if kind is Grant:
            return self._grant(message, now)
        self.heard[source] = now
        if kind is Beat:
            return self._refetch(now) if message.version > self.layout.version else ()
        if kind in ACROSS:
            return self.across.receive(message, now)
        if kind in DELIVERIES:
            if message.version > self.layout.version:
                return self._refetch(now)
            return self.moving.receive(source, message, now)
        if message.epoch == self.epoch:
            return self._handlers[kind](source, message, now)
        return self._refetch(now) if message.epoch > self.epoch else ()

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Every `ping`: renew the lease, and see that nothing is stuck."""
        beat = Beat(self.layout.version)
        effects: list[Effect] = [
            SetTimer("tick", self.times.ping),
            *self.ping(now),
            *(Send(other, beat) for other in self.others),
            *self.joining.ask(),
        ]
        if self.link is not None:
            effects += self.link.tick(self.store.log, self.store.committed, now)
        if self.store.pending and self.leads:
            effects += self.across.tick(now)
        return effects + self.moving.go_on(now) if self.layout.move else effects

    def dump(self) -> Dump:
        """The committed log and state; to be the same as that of others in its chain."""
        number = self.place.number
        return replace(self.store.dump(), group=f"{self.me}" if number == NOWHERE else f"{number}")

    # -- a client's request --

    def _request(self, request: Request, now: Nanos) -> list[Effect]:
        if request.f == "read" and self.reading.is_fresh(request, now):
            return [self.reading.answer_clean(request)]
        if request.epoch != self.epoch or not self.epoch:
            return self._other_epoch(request, now)
        if request.f == "read":
            return self.reading.read(request, now)
        return self._write(request, now)

    def _other_epoch(self, request: Request, now: Nanos) -> list[Effect]:
        """Tell the client what is known here; ask the manager if the client knows more."""
        if not self.layout.version:
            return [Send(request.client, NotReady(request.id, 0))]
        effects = self._refetch(now) if request.epoch > self.layout.version else []
        return [*effects, Send(request.client, Moved(request.id, self.layout))]

    def _write(self, request: Request, now: Nanos) -> list[Effect]:
        """At the head: give a new request its place in the log."""
        if not self.place.is_head:
            return [Send(self.place.head, request)]
        if not self.synced:
            return [Send(request.client, NotReady(request.id, self.epoch))]
        done = self.store.done.get(request.client)
        if done is not None and request.id <= done.id:
            return self._again(request, done)
        if self.is_sharded and not self.moving.may_write(request):
            return [self.moving.elsewhere(request)]
        if self.store.locks and self.across.blocks(request):
            self.across.hold(request)
            return []
        if request.f == TXN:
            chains = self.across.chains_of(request.value)
            if any(chain != self.place.number for chain in chains):
                return self.across.begin(request, chains, now)
        return self.add(self._entry(request), now)

    def _again(self, request: Request, done: Entry) -> list[Effect]:
        """A request that is in the log already: its first answer, if there is one. Else the tail
        will give it."""
        if request.id == done.id and done.seq <= self.store.committed and self._is_told(done):
            return [self._reply(done)]
        return []

    # -- what the chain does brings more to do --

    def _update(self, source: NodeId, update: Update, now: Nanos) -> list[Effect]:
        """Updates also bring a node that joins what it lacked."""
        effects = super()._update(source, update, now)
        return effects if self.synced else effects + self.joining.finish(now)

    def persist(self, entries: tuple[Entry, ...], now: Nanos) -> list[Effect]:
        """Write entries down; the read modes want to know when they came."""
        self.reading.came(entries, now)
        return super().persist(entries, now)

    def _after_commit(self, fresh: Sequence[Entry], now: Nanos) -> list[Effect]:
        """The head tells other chains of their transactions, a move goes on, and the tail answers
        questions that waited."""
        effects: list[Effect] = []
        if not self.place.pred:
            for entry in fresh:
                if entry.stage is not None:
                    effects += self.across.committed(entry, entry.stage, now)
        if self.layout.move:
            effects += self.moving.go_on(now)
        return effects + self.reading.answer_asked(now) if self.reading.asked else effects

    # -- the manager: leases and configurations --

    def ping(self, now: Nanos) -> list[Effect]:
        """To all managers: the one that leads will answer."""
        self.pinged = now
        since = now - self.times.detect
        hears = tuple(other for other, at in self.heard.items() if at > since)
        ready, moved = self.joining.is_ready, self.moving.has_moved()
        ping = Ping(self.epoch, self.life, now, self.answered, hears, ready, moved)
        return [Send(manager, ping) for manager in self.managers]

    def _refetch(self, now: Nanos) -> list[Effect]:
        """Somebody knows a newer epoch: ask the manager, not too often."""
        return self.ping(now) if now - self.pinged >= REFETCH else []

    def _grant(self, grant: Grant, now: Nanos) -> list[Effect]:
        """A lease counts from when it was asked for, not from when it came."""
        effects = self._learn(grant.layout, now)
        if grant.life == self.life and grant.sent > self.answered:
            self.answered = grant.sent
            if grant.lease and grant.layout.version == self.layout.version:
                self.lease_until = max(self.lease_until, grant.sent + grant.lease)
                effects += self.commit_all(now)
        return effects

    def _learn(self, layout: Layout, now: Nanos) -> list[Effect]:
        """Take up a newer layout."""
        if layout.version <= self.layout.version or layout.version < self.floor:
            return []
        self.floor, self.layout = layout.version, layout
        place = Place(self.me, layout, self.members)
        if place.number != NOWHERE:
            self._turn_to(place.number)
        effects: list[Effect] = [Persist(Followed(layout.version, self.log_of))]
        if place.epoch != self.epoch:
            effects += self._follow(place.config, now)
        self.place = place
        return effects + self.moving.go_on(now) if layout.move else effects

    def _turn_to(self, number: int) -> None:
        """The log is to be this chain's: one of another's has nothing in common with it."""
        if number != self.log_of:
            self.log_of = number
            self.store.truncate(0)
            self.joining.ticket += 1
            self.reading.begin(0)

    def _follow(self, config: Config, now: Nanos) -> list[Effect]:
        """Take up a new epoch of this node's chain, or that of another chain."""
        self.epoch = config.epoch
        place = self.place = Place(self.me, self.layout, self.members)
        self.synced = place.inside and config.joining != self.me
        self.greeted = False
        self.joining.early = None
        self.link = self.link_type(place.succ, self.epoch) if place.succ else None
        # Reads that wait for the old tail's answer, and updates of locked keys, are asked again.
        waiting = [*self.reading.give_back(), *self.across.give_back()]
        effects: list[Effect] = [
            Note("role", {"role": place.role, "epoch": self.layout.version, "group": place.number}),
            *(Send(r.client, Moved(r.id, self.layout)) for r in waiting),
            *self.joining.ask(),
        ]
        if config.joining == self.me:
            effects.append(Note("state", {"state": "joining"}))
        return effects + self.commit_all(now)
