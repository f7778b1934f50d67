"""A replica in its chain: updates go down from the head, acknowledgements come back up.

    head      gives each update the next place in the log, writes it down, and sends it on
    middle    takes what comes next, writes it down, and sends it on
    tail      commits what it has, answers the client, and acknowledges
    up again  each marks the versions clean that the acknowledgement covers

What else a node does (who answers a read, how it joins, transactions and moves between chains) is
in files of its own, which build on this one; systems.craq.node puts them together.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import Effect, Persist, Send
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.cluster_config import NOWHERE, Layout, Place, Times
from weaklink.systems.craq.message import Ack, Appended, Entry, Reply, Request, Stage, Update, Write
from weaklink.systems.craq.operation import TXN, Outcome, changed, transacted
from weaklink.systems.craq.store import Cell, Store

REWIND: Nanos = 20 * MS  # at least so long between two times a gap makes us go back


class Link:
    """To the successor `to` in `epoch`. Sends nothing before the successor has said where its log
    ends; then the entries it lacks, in order, and only then new ones.

    It says so in its Hello; or, where only this node was started again, in its next Ack: a
    successor acknowledges only what it took from us after its Hello, so its log is part of ours.
    """

    batch = 64  # entries of one message
    resend: Nanos = 150 * MS  # without news of what was sent for so long: send it again

    def __init__(self, to: NodeId, epoch: int) -> None:
        self.to = to
        self.epoch = epoch
        self.next = 0  # the seq to send next; 0: not known yet
        self.have = 0  # the successor has all up to this seq
        self._news = 0  # when anything was last heard or sent again
        self._rewound = 0

    def open(self, base: int, now: Nanos) -> None:
        """The successor's log is ours up to `base`."""
        self.next, self.have, self._news = base + 1, base, now

    def push(self, entry: Entry) -> list[Effect]:
        """A new entry at the end of the log."""
        if self.next != entry.seq:
            return []
        self.next += 1
        return [Send(self.to, Update(self.epoch, (entry,)))]

    def pump(self, log: Sequence[Entry]) -> list[Effect]:
        """Everything from `next` to the end of the log."""
        effects: list[Effect] = []
        while 0 < self.next <= len(log):
            batch = tuple(log[self.next - 1 : self.next - 1 + self.batch])
            effects.append(Send(self.to, Update(self.epoch, batch)))
            self.next += len(batch)
        return effects

    def heard(self, ack: Ack, log: Sequence[Entry], now: Nanos) -> list[Effect]:
        """The successor says what it has, and perhaps that it lacks what comes next."""
        if not self.next:
            self.open(ack.have, now)
            return self.pump(log)
        if ack.have > self.have:
            self.have = ack.have
        self._news = now
        if not ack.again or now - self._rewound < REWIND:
            return []
        self._rewound = now
        self.next = min(self.next, self.have + 1)
        return self.pump(log)

    def tick(self, log: Sequence[Entry], committed: int, now: Nanos) -> list[Effect]:
        """Send again what the successor may not have; ask about what it has but the tail may
        not."""
        if not self.next:
            return [Send(self.to, Update(self.epoch, ()))]
        if committed == len(log) or now - self._news < self.resend:
            return []
        self._news = now
        if self.have >= len(log):
            return [Send(self.to, Update(self.epoch, ()))]
        self.next = self.have + 1
        return self.pump(log)


class Replica:
    """One node's log, its place in the chain, and its lease.

    `_after_commit`, `ping` and `receive` are the whole node's, which also answers reads, joins and
    talks to the manager: see systems.craq.node.
    """

    store_type: type[Store] = Store
    link_type: type[Link] = Link

    def __init__(self, me: NodeId, times: Times, rng: Random) -> None:
        self.me = me
        self.times = times
        self.life = rng.getrandbits(40)  # tells this incarnation's messages from earlier ones'
        self.store = self.store_type()
        self.layout = Layout()
        self.place = Place(me, self.layout)
        self.epoch = 0  # of `place`
        self.log_of = NOWHERE  # the chain whose log this is
        self.lease_until: Nanos = 0
        self.synced = False  # lacks nothing that was committed
        self.greeted = False  # has heard in this epoch where its log and its predecessor's part
        self.link: Link | None = None  # to the successor

    @property
    def leads(self) -> bool:
        """Whether it is the head, and lacks nothing."""
        return self.place.is_head and self.synced

    @property
    def is_sharded(self) -> bool:
        """Whether there are other chains, which may have a key."""
        return len(self.layout.chains) > 1

    def is_serving(self, now: Nanos) -> bool:
        """Whether what is clean here is the newest there is."""
        return self.synced and now < self.lease_until

    # -- what the whole node does --

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Take a message, or a client's request once more."""
        raise NotImplementedError

    def ping(self, now: Nanos) -> list[Effect]:
        """Tell the managers how this node is, and ask for a lease."""
        raise NotImplementedError

    def _after_commit(self, fresh: Sequence[Entry], now: Nanos) -> list[Effect]:
        """Go on with whatever waited for these entries to be committed."""
        raise NotImplementedError

    # -- the head orders updates --

    def add(self, entry: Entry, now: Nanos) -> list[Effect]:
        """Put the next entry into the log, and send it down the chain."""
        self.store.append(entry)
        return [*self.persist((entry,), now), *self._pass_on((entry,), now)]

    def enter(
        self, client: str, id: int, outcome: Outcome, now: Nanos, stage: Stage | None
    ) -> list[Effect]:
        """Add the entry of a transaction over several chains at this stage."""
        return self.add(self._next(client, id, outcome, stage), now)

    def _entry(self, request: Request) -> Entry:
        """What this request becomes in the log."""
        return self._next(request.client, request.id, self._outcome(request))

    def _next(self, client: str, id: int, outcome: Outcome, stage: Stage | None = None) -> Entry:
        return Entry(
            self.store.last + 1,
            self.epoch,
            client,
            id,
            outcome.writes,
            outcome.value,
            outcome.version,
            outcome.error,
            stage,
        )

    def _outcome(self, request: Request) -> Outcome:
        f, key, value = request.f, request.key, request.value
        if f == TXN:
            return transacted(value, self.newest)
        if f not in ("write", "cas"):
            return changed(f, key, value, self.newest)
        cell = self.store.cell(key)
        if f == "cas":
            old, value = value
            refusal = self._refusal(cell, old)
            if refusal:
                return Outcome((), *refusal)
        version = cell.latest + 1
        return Outcome((Write(key, version, value),), value, version)

    def newest(self, key: Any) -> tuple[int, Any]:
        """The version and value that an append, an increment or a transaction starts from."""
        cell = self.store.cell(key)
        version = cell.latest
        return version, cell.dirty[version] if cell.dirty else cell.value

    def _refusal(self, cell: Cell, old: Any) -> tuple[Any, int, str] | None:
        """Why a compare-and-set is refused, after the value and version that it saw."""
        if cell.dirty:
            return None, cell.version, "busy"
        if cell.value != old:
            return cell.value, cell.version, "precondition-failed"
        return None

    # -- updates go down the chain --

    def _update(self, source: NodeId, update: Update, now: Nanos) -> list[Effect]:
        if not self.greeted or source != self.place.pred:
            return []
        fresh, gap = self._accept(update.entries)
        effects: list[Effect] = []
        if fresh:
            effects += [*self.persist(fresh, now), *self._pass_on(fresh, now)]
        if gap or not fresh:
            effects.append(self._acknowledge(again=gap))
        return effects

    def _accept(self, entries: Sequence[Entry]) -> tuple[tuple[Entry, ...], bool]:
        """Take what comes next; drop what is here already. Returns the new ones, and whether some
        before them are missing."""
        last = self.store.last
        fresh = tuple(e for e in entries if e.seq > last)
        if fresh and fresh[0].seq != last + 1:
            return (), True
        self.store.extend(fresh)
        return fresh, False

    def persist(self, entries: tuple[Entry, ...], now: Nanos) -> list[Effect]:
        """Write entries down, before anybody hears of them."""
        return [Persist(Appended(entries, self.store.committed))]

    def _pass_on(self, entries: Sequence[Entry], now: Nanos) -> list[Effect]:
        """To the successor; at the tail there is none, and they are committed."""
        if self.place.is_tail:
            return self.commit_all(now)
        assert self.link is not None
        return [effect for entry in entries for effect in self.link.push(entry)]

    # -- the tail commits, and acknowledgements go back up --

    def commit_all(self, now: Nanos) -> list[Effect]:
        """The tail has everything that everyone has: commit it, answer the clients, acknowledge.

        A tail that was promoted answers for its dead successor, which may not have.
        """
        if not self.place.is_tail or not self.is_serving(now):
            return []
        fresh = self.store.commit(self.store.last)
        if not fresh:
            return []
        effects: list[Effect] = [self._reply(entry) for entry in fresh if self._is_told(entry)]
        if self.place.pred:
            effects.append(self._acknowledge())
        return effects + self._after_commit(fresh, now)

    def _is_told(self, entry: Entry) -> bool:
        """Whether a client waits for what came of this entry."""
        stage = entry.stage
        if stage is None:
            return bool(entry.client)
        return not stage.is_open and stage.home == self.place.number

    def _reply(self, entry: Entry) -> Send:
        reply = Reply(entry.id, self.epoch, entry.error, entry.value, entry.version)
        return Send(entry.client, reply)

    def _acknowledge(self, again: bool = False) -> Send:
        ack = Ack(self.epoch, self.store.committed, self.store.last, again)
        return Send(self.place.pred, ack)

    def _ack(self, source: NodeId, ack: Ack, now: Nanos) -> list[Effect]:
        if source != self.place.succ or not self.synced:
            return []
        assert self.link is not None
        fresh = self.store.commit(ack.committed)
        effects = self.link.heard(ack, self.store.log, now)
        if not fresh:
            return effects
        if self.place.pred:
            effects.append(self._acknowledge())
        return effects + self._after_commit(fresh, now)
