"""Bugs of the replicated log and its store that take a rare situation: copies that come seconds
late, a client at a leader that was cut off, a snapshot that is loaded, a cluster of even size.
No plan was made for them: `weaklink explore` is to find them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from msgspec import msgpack
from msgspec.structs import replace

from weaklink.bugs.plant import INSIDE, machine, node, rare
from weaklink.bugs.raft import planted
from weaklink.bugs.raft_store import leasing
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import Record
from weaklink.harness.contracts.workload import Variant
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import (
    Appended,
    Entry,
    Image,
    Install,
    Installed,
    Members,
    Rejected,
    Suffix,
    Voted,
)
from weaklink.systems.raft.raft import (
    CANDIDATE,
    Election,
    Follower,
    Leader,
    Lease,
    Peer,
    Raft,
    Read,
    ReadRounds,
)
from weaklink.systems.raft.replicated_service import Host
from weaklink.systems.raft.state_machine import Command, Done, Put, Value, Values
from weaklink.systems.raft.store import Replica


class NoMargin(Lease):
    """Is as long as voters wait, as if all clocks went at one speed."""

    def holds(self, since: Nanos, now: Nanos) -> bool:
        return bool(self.length) and now < since + self.length * 11 // 10


class QuickAnswers(Lease):
    """Takes it that what is answered was sent no more than 50 ms ago."""

    def sent(self, round_: int, now: Nanos) -> Nanos:
        return max(super().sent(round_, now), now - 50 * MS) if self.length else 0


class CountsOldAnswers(Raft[Any]):
    """Takes an answer from an earlier term that it led for one from this."""

    def _on_answer(
        self, source: NodeId, message: Appended | Rejected | Installed, now: Nanos
    ) -> None:
        if message.term < self.term:
            message = replace(message, term=self.term)
        super()._on_answer(source, message, now)


class MixesSnapshots(Follower[Any]):
    """Does not ask which snapshot a part is of."""

    def _take(self, message: Install) -> int:
        self._incoming = ((message.term, message.last), self._incoming[1])
        return super()._take(message)


class TakesOldSnapshots(Follower[Any]):
    """Installs a snapshot though its own state is newer."""

    def on_install(self, source: NodeId, message: Install, now: Nanos) -> None:
        if message.last <= self._raft.commit and message.term == self._raft.term:
            self._take(message)
        super().on_install(source, message, now)


class SameTokens(Host):
    """Numbers its questions from 1 at each start: an answer to its last life may pass for one to
    this."""

    def start(self, stored: Any, now: Nanos) -> Any:
        self._token = -now
        return super().start(stored, now)


class JoinsRound(ReadRounds):
    """Lets a read join the round that is under way, which may have begun before it came."""

    def add(self, read: Read, position: int) -> bool:
        if self._running:
            self._running.append((self._running[-1][0], read, position))
            return False
        return super().add(read, position)


class JoinsRounds(Leader[Any]):
    """The leader to JoinsRound."""

    def __init__(self, raft: Raft[Any], now: Nanos) -> None:
        super().__init__(raft, now)
        self._reads = JoinsRound()


class KnowsFewClients(Values):
    """Remembers what it did for the 32 clients that wrote last, and for nobody else."""

    def apply(self, entry: Entry[Command], position: int) -> Done | None:
        done = super().apply(entry, position)
        window = self.window
        if entry.client in window.done:
            window.done[entry.client] = window.done.pop(entry.client)  # the last one
        while len(window.done) > 32:
            oldest = next(iter(window.done))
            del window.done[oldest]
            window.floor.pop(oldest, None)
        return done


class KeepsOwnMembers(Follower[Any]):
    """Installs a snapshot's state, but takes the members from its own log (async-raft #133). It
    misses the changes that the snapshot stands for."""

    def install(
        self, last: int, last_term: int, members: Members, parts: tuple[bytes, ...]
    ) -> None:
        super().install(last, last_term, self._raft.membership.at(last), parts)


class SharesWindow(Values):
    """Copies the values for a snapshot, but not the window. A write that is applied while the
    snapshot is made counts as done in it, though its value is missing."""

    def save(self) -> Iterator[bytes]:
        return (msgpack.encode(part) for part in (list(self.values.items()), self.window))


class CutsLogFirst(Raft[Any]):
    """Installs a snapshot in two writes: the log's new beginning, then the state. After a crash
    between them it has the old state and takes it for the new one."""

    def write_image(self, parts: tuple[bytes, ...]) -> None:
        super().write_image(self.parts)
        super().write_image(parts)


class SkipsKnownIndices(Raft[Any]):
    """Reads its log from disk, and takes a second entry for an index to be a copy of the first.
    Entries that a later leader had replaced come back."""

    def start(self, stored: Sequence[Record], now: Nanos) -> None:
        last, records = 0, []
        for record in stored:
            if isinstance(record, Image):
                last = record.base + len(record.entries)
            elif isinstance(record, Suffix):
                record = Suffix(last + 1, record.entries[last + 1 - record.first :])
                last += len(record.entries)
            records.append(record)
        super().start(records, now)


class CountsLearners(Leader[Any]):
    """Commits what enough members hold, whether they vote or not."""

    def held(self) -> int:
        learners = [self.peers[n] for n in self.raft.members.learners if n in self.peers]
        accounts = [*self._voters(), *learners]
        matches = sorted(self.raft.log.last if p is None else p.match for p in accounts)
        return matches[-self.quorum()]


class AlwaysCountsItself(Leader[Any]):
    """Counts itself toward a majority while it is being removed (thesis, 4.2.2). That does no harm
    where the cluster was of odd size: the others that it needs still meet every majority."""

    def _voters(self) -> list[Peer | None]:
        return [None, *(peer for peer in super()._voters() if peer is not None)]


class KeepsChecked(Follower[Any]):
    """Remembers in a new term how far its log equalled the last leader's, and commits that far."""

    def forget(self) -> None:
        self._leader_commit = 0


class AnswersByIndex(Replica):
    """Acknowledges a put, which has no result to wait for, once the index that it was proposed at
    is applied. Another leader's entry may be there by then."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._puts: dict[int, tuple[str, int]] = {}

    def propose(self, client: str, seq: int, command: Any) -> int:
        index = super().propose(client, seq, command)
        if isinstance(command, Put):
            self._puts[index] = (client, seq)
        return index

    def _apply(self, entry: Entry[Any]) -> None:
        super()._apply(entry)
        key = self._puts.pop(self.applied, None)
        if key is not None and key in self._writes:
            source, write, _ = self._writes.pop(key)
            self._answer(source, write.seq, Done(self.position, Value(None)))


class CountsTrialVotes(Election):
    """Tells answers apart by their term alone: a trial vote that comes when the node already
    stands counts as a vote."""

    def on_voted(self, source: NodeId, voted: Voted, now: Nanos) -> None:
        if self.raft.role == CANDIDATE and voted.term == self.raft.term:
            voted = replace(voted, trial=False)
        super().on_voted(source, voted, now)


class CachesTime(Leader[Any]):
    """Checks its lease against the time of the last heartbeat or answer, not that of the read. So
    the lease ends only at a heartbeat."""

    def _has_lease(self, now: Nanos) -> bool:
        return super()._has_lease(self._now)


VARIANTS: dict[str, Variant] = {
    "read-joins-round": rare(
        "a read is confirmed by a round that began before it came", planted(leader_type=JoinsRounds)
    ),
    "few-clients-known": rare(
        "what was done is remembered for 32 clients only", machine(KnowsFewClients)
    ),
    "lease-without-margin": rare(
        "a leader's lease is as long as voters wait, as if all clocks went at one speed",
        leasing(NoMargin),
    ),
    "lease-of-quick-links": rare(
        "a leader's lease counts from 50 ms before the answers came, whenever it asked",
        leasing(QuickAnswers),
    ),
    "old-answers-count": rare(
        "a leader counts late answers from a term that it led before",
        planted(CountsOldAnswers),
    ),
    "snapshots-mixed": rare(
        "a snapshot is put together from parts of two", planted(follower_type=MixesSnapshots)
    ),
    "old-snapshot-taken": rare(
        "a late copy of a snapshot takes the place of a newer state",
        planted(follower_type=TakesOldSnapshots),
    ),
    "same-tokens": rare(
        "a node that was started again takes answers to its last life for new ones",
        node(SameTokens),
    ),
    "snapshot-without-members": rare(
        "a node that is sent a snapshot keeps the members that it knew",
        planted(follower_type=KeepsOwnMembers),
    ),
    "snapshot-shares-window": rare(
        "a write that is applied while a snapshot is made is lost when that is loaded",
        machine(SharesWindow),
    ),
    "log-cut-before-snapshot": rare(
        "a node that is sent a snapshot cuts its log on disk before it writes the snapshot",
        planted(CutsLogFirst),
    ),
    "replaced-entries-return": rare(
        "a restart brings back entries that a later leader had replaced",
        planted(SkipsKnownIndices),
    ),
    "learners-count": rare(
        "a member that does not vote yet counts toward a commit",
        planted(leader_type=CountsLearners),
    ),
    "removed-leader-counts": rare(
        "a leader that is being removed still counts itself toward a majority",
        planted(leader_type=AlwaysCountsItself),
    ),
    "match-outlives-term": rare(
        "a follower commits an old leader's entries when a new leader commits their indices",
        planted(follower_type=KeepsChecked),
    ),
    "put-answered-by-index": rare(
        "a put is acknowledged when its index is applied, whichever entry is there",
        node(AnswersByIndex),
    ),
    "trial-votes-count": rare(
        "a candidate counts a late trial vote as a vote",
        planted(election_type=CountsTrialVotes),
        by=INSIDE,
    ),
    "lease-ends-at-heartbeat": rare(
        "a leader notices only at a heartbeat that its lease has ended",
        planted(leader_type=CachesTime),
    ),
}
