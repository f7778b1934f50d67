"""Bugs of the ZooKeeper-like service that take a rare situation, for `weaklink explore` to find.
No plan of zookeeper was made for any of them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from weaklink.bugs.plant import machine, node, rare
from weaklink.bugs.raft import planted
from weaklink.bugs.raft_rare import SameTokens
from weaklink.bugs.zookeeper import links
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.workload import Variant, changed
from weaklink.harness.history.op import fail
from weaklink.systems.raft.message import index_of
from weaklink.systems.raft.raft import Election, Leader
from weaklink.systems.zookeeper.client import Link, ZooKeeperClient
from weaklink.systems.zookeeper.message import Forward, Hello, Txn
from weaklink.systems.zookeeper.server import Leading, Server
from weaklink.systems.zookeeper.state_machine import Answered, Machine, Session, _parts


class NearlyThere(Server):
    """Takes a session in if it lacks no more than ten entries of what its client has seen."""

    def _refusal(self, hello: Hello) -> str | None:
        why = super()._refusal(hello)
        lacks = index_of(max(hello.seen, hello.floor)) - index_of(self.position)
        return None if why == "behind" and lacks <= 10 else why


class LateCopies(Machine):
    """Does a write again that its session has long gone on from."""

    def _txn(self, name: str, seq: int, txn: Txn, zxid: int, time: int) -> Answered:
        session = self.sessions.get(name)
        if session is not None and seq < session.last and txn.attach == session.attach:
            return Answered(seq, zxid, self.write(txn.op, zxid, time, name))
        return super()._txn(name, seq, txn, zxid, time)


class ProposesCopies(Leading):
    """Proposes what it has proposed before, unless that was the last."""

    def write(self, forward: Forward, now: Nanos) -> None:
        attach, last = self._last.get(forward.session, (0, 0))
        if attach == forward.attach and forward.seq < last:
            txn = Txn(forward.attach, forward.prev, forward.op)
            self._propose(forward.session, forward.seq, txn)
        else:
            super().write(forward, now)


def late_copies(built: Any) -> Any:
    """Leaders propose late copies, and servers do them."""
    return machine(LateCopies)(node(leading_type=ProposesCopies)(built))


class KeepsOneAnswer(Machine):
    """Remembers the last answer of a session alone: who asks again for one before is told that the
    write was refused."""

    def _put(self, name: str, session: Session | None) -> None:
        if session is not None:
            kept = (session.timeout_ms, session.server, session.attach, session.last)
            session = Session(*kept, session.answered[-1:])
        super()._put(name, session)


class HalfElects(Election):
    """Leads with the votes of half of the voters."""

    def _has_majority(self) -> bool:
        return 2 * len(self._votes & self.raft.members.voters.keys()) >= len(
            self.raft.members.voters
        )


class HalfCommits(Leader[Any]):
    """Commits what half of the voters have."""

    def quorum(self) -> int:
        return (len(self.raft.members.voters) + 1) // 2


class StaysAttached(Server):
    """Keeps its sessions when a snapshot takes the place of its state."""

    def on_restored(self) -> None:
        return


class FuzzySnapshot(Machine):
    """Saves the tree without copying it first. A write that is applied while the snapshot is being
    made gets into it, and is applied again by whoever loads it."""

    def save(self) -> Iterator[bytes]:
        owned = {name: tuple(paths) for name, paths in self.znodes.ephemerals.items() if paths}
        return _parts(self.znodes.nodes, owned, dict(self.sessions))


class KeepsOldChildren(Machine):
    """Does not clear the lists of children when it loads a snapshot. A server that was running
    still lists the znodes that were deleted while it was behind."""

    def load(self, parts: Iterable[bytes]) -> None:
        old = self.znodes.children
        super().load(parts)
        for parent, names in old.items():
            self.znodes.children.setdefault(parent, {}).update(names)


class RemembersSilence(Server):
    """Keeps the times at which it last heard each session when it stops leading. If it leads again,
    it takes the time in between for silence."""

    _last_heard: dict[str, Nanos] | None = None

    def on_settled(self) -> None:
        was_leading = self.leading is not None
        super().on_settled()
        if self.leading is not None and not was_leading:
            self._last_heard = self.leading._heard = (self._last_heard or {}) | self.leading._heard


class ExpiredMeansFailed(ZooKeeperClient):
    """Reports the open writes of an expired session as refused. They may have been done before it
    expired."""

    def lost(self, link: Link, token: int, seq: int, code: str) -> None:
        if code != "session-expired" or not seq:
            super().lost(link, token, seq, code)
            return
        op = self._open[token].op
        self._complete(token, fail(op, ["refused", code], session=link.session, seq=seq))


class RepeatsReads(Link):
    """Sends all open reads again to its next server. A later write of the session may be done by
    then, and the read sees it."""

    def _give_up_reads(self) -> None:
        return


VARIANTS: dict[str, Variant] = {
    "half-is-enough": rare(
        "half of the servers count as a majority",
        planted(election_type=HalfElects, leader_type=HalfCommits),
        by="zookeeper",
    ),
    "sync-tokens-again": rare(
        "a server that was started again takes answers to its last life for new ones",
        node(SameTokens),
        by="zookeeper",
    ),
    "stays-after-snapshot": rare(
        "sessions stay at a server whose state a snapshot replaces, and miss what changed",
        node(StaysAttached),
        by="zookeeper",
    ),
    "nearly-there": rare(
        "a server takes a session in though it lacks some of what its client has seen",
        node(NearlyThere),
        by="zookeeper",
    ),
    "write-copied-late": rare(
        "a late copy of a write is done again when its session has gone on",
        late_copies,
        by="zookeeper",
    ),
    "one-answer-kept": rare(
        "a write before a session's last is said to have failed when it is asked for again",
        machine(KeepsOneAnswer),
        by="zookeeper",
    ),
    "fuzzy-snapshot": rare(
        "a write that is applied while a snapshot is made gets into it, and is applied twice",
        machine(FuzzySnapshot),
        by="zookeeper",
    ),
    "children-survive-snapshot": rare(
        "a running server that is sent a snapshot still lists children that were deleted",
        machine(KeepsOldChildren),
        by="zookeeper",
    ),
    "silent-between-terms": rare(
        "a server that leads again expires the sessions that it has not heard since it last led",
        node(RemembersSilence),
        by="zookeeper",
    ),
    "expired-means-failed": rare(
        "a write that is open when its session expires is reported as failed, though it was done",
        lambda built: changed(built, client_type=ExpiredMeansFailed),
        by="zookeeper",
    ),
    "read-repeated-after-move": rare(
        "a read is sent again to the session's next server, and sees a later write of the session",
        links(RepeatsReads),
        by="zookeeper",
    ),
}
