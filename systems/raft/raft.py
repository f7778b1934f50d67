"""Raft: several nodes agree on one log, and each entry that is committed stays (USENIX ATC 2014).

    follower --election timer--> trial --majority would vote--> candidate --majority voted--> leader
        ^---- a leader of this term, or any higher term -----------+---------------------------+
        ^---- no majority heard of for a while -------------------------------------------------+

Departures from the paper:
- A trial vote comes first (thesis, 9.6), so that a node that was cut off does not depose a leader.
- A leader that hears of no majority steps down (thesis, 6.2), so that its clients look elsewhere.
- The leader sends an entry before it has written it down itself (thesis, 10.2.1): the writing is
  over before it counts an answer, as Persist is a barrier.
- A configuration is an entry, in force as soon as it is in the log (thesis, 4.1), and changes one
  voter; which members remember what they promised is in Identity.
- `Committed` tells followers at once of a commit; one trusts it as far as its log has been
  compared with this leader's.
- Read index (thesis, 6.4): a read waits for a round of appends *begun after it came*, and for the
  leader's first entry of its own term to be committed. With leases (6.4.1) it waits for no round.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Generic

from msgspec import Struct

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import (
    Compact,
    Effect,
    Message,
    Note,
    Persist,
    Record,
    Send,
    SetTimer,
    Snapshot,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.log import Log, Membership, with_learner, with_voter, without
from weaklink.systems.raft.message import (
    Append,
    Appended,
    Ask,
    AskIndex,
    Ballot,
    Birth,
    C,
    Committed,
    Enrol,
    Enrolled,
    Entry,
    Image,
    Index,
    Install,
    Installed,
    Members,
    Noted,
    Rejected,
    Suffix,
    TimeoutNow,
    Voted,
    position_of,
)

FOLLOWER, TRIAL, CANDIDATE, LEADER = "follower", "trial", "candidate", "leader"
ELECTION, HEARTBEAT = "election", "heartbeat"  # timers
NEW, FIRST, LATER = "new", "first", "later"  # see Identity
UNSURE = -1  # what a new node says of itself
NEAR = 64  # a learner this few entries behind the commit is as good as complete
BATCH = 256  # entries in one Append at most
BATCH_BYTES = 1_000_000  # of the clients' data in one Append, unless its first entry has more
FLYING = 4  # Appends with entries on their way to one follower at most; later entries wait

Read = tuple[NodeId | None, int]  # who asked (None: this node) and its token


class Lease:
    """A leader's lease: for so long nobody else can have been elected, so that it may answer reads
    at once (Raft thesis, 6.4.1).

    A voter that has heard of a leader votes for nobody (but whom that leader named itself, see
    TimeoutNow) until `Timing.steadfast` has passed on its own clock; one that has just started does
    not know whom it heard, and waits as long (see Election). So nobody is elected before that time
    has passed since the leader *sent* what a majority has answered. The lease counts from there, on
    the leader's clock, and is shorter by as much as two clocks' speeds may differ. A leader that
    has told another to lead has none for the rest of its term: whom it told may stand at any time.

    It keeps when each of its leader's rounds began: a round's Appends were sent then or later.
    `length` is 0 where there are no leases.
    """

    def __init__(self, length: Nanos) -> None:
        self.length = length
        self._began: dict[int, Nanos] = {}

    def begin(self, round_: int, now: Nanos) -> None:
        """Note the start of a round; rounds that are too old to matter are forgotten."""
        if not self.length:
            return
        for old in [r for r, began in self._began.items() if began + self.length < now]:
            del self._began[old]
        self._began[round_] = now

    def sent(self, round_: int, now: Nanos) -> Nanos:
        """The time from which a voter's answer to a round, heard now, counts; 0 if it no longer
        counts."""
        return self._began.get(round_, 0)

    def holds(self, since: Nanos, now: Nanos) -> bool:
        """Whether it still runs, of what a majority has answered that was sent at `since`."""
        return now < since + self.length

    def give_up(self) -> None:
        """No more leases in this term."""
        self.length = 0


class Peer:
    """A follower as its leader knows it."""

    __slots__ = (
        "flying",
        "heard",
        "installed",
        "last",
        "mark",
        "match",
        "moved",
        "next",
        "round",
        "sent",
    )

    def __init__(self, next_index: int, now: Nanos) -> None:
        self.next = next_index  # the first entry not sent yet
        self.match = 0  # its log equals the leader's up to here, for certain
        self.flying = 0  # Appends with entries that are not answered yet, about
        self.heard = now
        self.mark: int | None = None  # what it says of itself, once it has answered
        self.round = 0  # the last round it has answered
        self.sent: Nanos = 0  # when that round began, or later
        self.installed = 0  # parts of the snapshot that it has, while it needs one
        self.moved = False  # whether `match` has grown since the last heartbeat
        self.last = (-1, 0)  # the last answer that `is_news`: its round, and its step in that

    def is_news(self, round_: int, step: int) -> bool:
        """Whether an answer is of a later round or step than the last one to which this was true.
        A copy is not, and asks for no other message: those would be copied, too, without end."""
        if (round_, step) <= self.last:
            return False
        self.last = (round_, step)
        return True

    def check_progress(self) -> None:
        """At a heartbeat: Appends that nothing came of are lost. What they carried is found to
        be missing by the next one, whose `prev` the follower then has not."""
        if not self.moved:
            self.flying = 0
        self.moved = False


class ReadRounds:
    """Reads that wait until a majority has confirmed a round begun after they came.

    One round with reads is under way at a time; those that come meanwhile share the next.
    """

    def __init__(self) -> None:
        self.round = 0  # the last round begun; every Append carries it
        self._held: list[Read] = []  # until the leader has committed in its own term
        self._next: list[tuple[Read, int]] = []
        self._running: deque[tuple[int, Read, int]] = deque()

    def hold_back(self, read: Read) -> None:
        """Keep a read that came before the leader's first commit."""
        self._held.append(read)

    def release(self) -> list[Read]:
        """The reads kept back, which are so no longer."""
        held, self._held = self._held, []
        return held

    def add(self, read: Read, position: int) -> bool:
        """Let a read wait for the next round; True where that should begin at once."""
        self._next.append((read, position))
        return not self._running

    def begin(self) -> None:
        """A round begins, for all reads that have come."""
        self.round += 1
        if self._next:
            self._running.extend((self.round, read, position) for read, position in self._next)
            self._next = []

    def finish(self, confirmed: int) -> list[tuple[NodeId | None, int, int]]:
        """The reads of all rounds up to `confirmed`: who asked, the token, the position."""
        done: list[tuple[NodeId | None, int, int]] = []
        while self._running and self._running[0][0] <= confirmed:
            _, (asker, token), position = self._running.popleft()
            done.append((asker, token, position))
        return done

    @property
    def is_due(self) -> bool:
        """Whether reads wait and no round is under way."""
        return bool(self._next) and not self._running


class Identity:
    """Whether a node remembers all that it ever promised: what it may say of itself after a start.

    A node that lost its disk has forgotten votes it gave and entries it acknowledged. If it went on
    under its old name, a leader could be elected without an entry that was acknowledged. So a node
    draws a random *mark* when it starts with nothing stored, and is one of three:

        new    nothing was stored, and nobody has said yet what that means: it promises nothing
        first  one of the first members, in the incarnation that began the service
        later  any other: it counts where the configuration in the log names its very mark

    A new node enrols: each of the first members notes (durably, once and for all) the first mark it
    hears for each name, and answers with what it has noted. With the same answer from all the
    others it is `first`; with any other answer it is `later`. One that is `later` itself vouches
    for nobody.

    Why this is sound while a minority at a time loses its disk:
    - A `first` node's mark was noted by all others before it promised anything. When it comes back
      empty, all others would have to say the new mark: none that is `first` does, for it has noted
      the old one, and none that is `later` does. So all the others would have to be new at once.
    - A voter that is not `first` is named in the configuration by its mark, and answers and votes
      count under that mark only. Its leader had it as a learner before, by a committed entry; so no
      candidate without that entry can win any more, and none that has it counts the old
      incarnation's vote, nor does a leader that has it count the old incarnation's answers: what
      was forgotten is asked for no longer. Before that, the old incarnation's answers that are
      still on their way count for what they are, as if they had come sooner: the new one adds
      nothing to them.
    The price: a new ensemble begins when all its members have once been up together.

    `known` are the marks that it has noted for others.
    """

    def __init__(self, raft: Raft[Any], first: Sequence[NodeId], rng: Random) -> None:
        self._raft = raft
        self._others = tuple(node for node in first if node != raft.me)
        self._is_listed = raft.me in first
        self._rng = rng
        self._agree: set[NodeId] = set()
        self.mark = 0
        self.kind = NEW
        self.known: dict[NodeId, int] = {}

    @property
    def claimed_mark(self) -> int:
        """The mark that a node's answers carry: 0 for a first member, its mark for a later one, or
        UNSURE."""
        if self.kind == FIRST:
            return 0
        return self.mark if self.kind == LATER else UNSURE

    @property
    def birth(self) -> Birth:
        """The record of this identity."""
        return Birth(self.mark, self.kind)

    def load(self, record: Record) -> None:
        """Something an earlier incarnation wrote down."""
        if isinstance(record, Birth):
            self.mark, self.kind = record.mark, record.kind
        elif isinstance(record, Noted):
            self.known[record.node] = record.mark
        elif isinstance(record, Image):
            self.load(record.birth)
            self.known = dict(record.known)

    def begin(self, now: Nanos) -> None:
        """After a start: draw a mark where none is stored, and find out what this node is."""
        if not self.mark:
            self.mark = 1 + self._rng.getrandbits(44) + now
            self._become(self._at_birth())
        if self.kind == NEW:
            self.enrol()

    def _at_birth(self) -> str:
        if not self._is_listed:
            return LATER
        return NEW if self._others else FIRST

    def enrol(self) -> None:
        """Ask the first members that have not answered yet."""
        for node in self._others:
            if node not in self._agree:
                self._raft.send(node, Enrol(self.mark))

    def on_enrol(self, source: NodeId, message: Enrol, now: Nanos) -> None:
        """Note a mark, and say what is noted."""
        if source not in self.known:
            self.known[source] = message.mark
            self._raft.effects.append(Persist(Noted(source, message.mark)))
        vouched = 0 if self.kind == LATER else self.known[source]
        self._raft.send(source, Enrolled(vouched))

    def on_enrolled(self, source: NodeId, message: Enrolled, now: Nanos) -> None:
        """What one of the first members has noted for this node."""
        if self.kind != NEW or source not in self._others:
            return
        if message.mark != self.mark:
            self._become(LATER)
        else:
            self._agree.add(source)
            if len(self._agree) == len(self._others):
                self._become(FIRST)

    def _become(self, kind: str) -> None:
        self.kind = kind
        self._raft.effects.append(Persist(self.birth))
        self._raft.effects.append(Note("identity", {"kind": kind, "mark": self.mark}))


class Election:
    """How long a node waits for its leader, the votes it gives, and the votes it gets."""

    def __init__(self, raft: Raft[Any]) -> None:
        self.raft = raft
        self._heard: Nanos = 0  # from a leader, or gave a vote
        self._patience: Nanos = 0  # this time's random election timeout
        self._votes: set[NodeId] = set()

    def hear(self, now: Nanos) -> None:
        """Note that the leader lives."""
        self._heard = now

    @property
    def votes(self) -> frozenset[NodeId]:
        """The nodes known to have voted for this node, in the term in which it stands or leads."""
        is_real = self.raft.role in (CANDIDATE, LEADER)
        return frozenset(self._votes) if is_real else frozenset()

    def arm(self, now: Nanos) -> None:
        """Wait a new random time for a leader; a new node waits to hear what it is."""
        raft = self.raft
        base = raft.timing.election
        self._heard, self._patience = now, base + raft.rng.randrange(base)
        is_new = raft.identity.kind == NEW
        delay = raft.timing.heartbeat if is_new else self._patience
        raft.effects.append(SetTimer(ELECTION, delay))

    def timer(self, now: Nanos) -> None:
        """The time is over, unless a leader was heard of since the timer was set."""
        raft = self.raft
        left = self._heard + self._patience - now
        if raft.identity.kind == NEW:
            raft.identity.enrol()
            raft.effects.append(SetTimer(ELECTION, raft.timing.heartbeat))
        elif left > 0:
            raft.effects.append(SetTimer(ELECTION, left))
        else:
            self._try(now)

    # --- a candidate

    def _try(self, now: Nanos) -> None:
        """Ask whether the others would vote for this node, if it may stand."""
        raft = self.raft
        raft.leader = None
        if not self._may_stand():
            raft.role = FOLLOWER
            self.arm(now)
            return
        raft.role = TRIAL
        self._votes = {raft.me}
        self.arm(now)
        if self._has_majority():
            self._stand(now)
        else:
            self._ask(raft.term + 1, trial=True)

    def _stand(self, now: Nanos, *, handed: bool = False) -> None:
        """Ask for votes in a new term; `handed` if the leader wants it so."""
        raft = self.raft
        raft.set_term(raft.term + 1, raft.me)
        raft.role = CANDIDATE
        self._votes = {raft.me}
        self.arm(now)
        if self._has_majority():
            raft.lead(now)
        else:
            self._ask(raft.term, trial=False, handed=handed)

    def _may_stand(self) -> bool:
        """A voter may; so may one that the last entry has made none, as long as that is not known
        to be committed: it may be the only one that can bring it about (thesis, 4.2.2)."""
        raft = self.raft
        held = [raft.members]
        if raft.members.index > raft.commit:
            held.append(raft.membership.before())
        return any(members.voters.get(raft.me) == raft.identity.claimed_mark for members in held)

    def _has_majority(self) -> bool:
        members = self.raft.members
        return len(self._votes & members.voters.keys()) >= members.majority

    def _ask(self, term: int, *, trial: bool, handed: bool = False) -> None:
        raft = self.raft
        for node, mark in raft.members.voters.items():
            if node != raft.me:
                last, last_term = raft.log.last, raft.log.last_term
                raft.send(node, Ask(term, last, last_term, trial, mark, handed))

    def on_voted(self, source: NodeId, voted: Voted, now: Nanos) -> None:
        """Count the answer to an Ask."""
        raft = self.raft
        if voted.term > raft.term and not (voted.trial and voted.granted):
            raft.follow(voted.term, None, now)
            return
        role, term = (TRIAL, raft.term + 1) if voted.trial else (CANDIDATE, raft.term)
        if not voted.granted or raft.role != role or voted.term != term:
            return
        self._votes.add(source)
        if self._has_majority():
            if voted.trial:
                self._stand(now)
            else:
                raft.lead(now)

    def on_timeout_now(self, source: NodeId, message: TimeoutNow, now: Nanos) -> None:
        """The leader wants this node to lead; nobody needs to be asked first."""
        raft = self.raft
        if message.term == raft.term and raft.leader == source and self._may_stand():
            self._stand(now, handed=True)

    # --- a voter

    def on_ask(self, source: NodeId, ask: Ask, now: Nanos) -> None:
        """Answer a candidate, or a node that may become one."""
        raft = self.raft
        if ask.trial:
            raft.send(source, self._would_vote(ask, now))
            return
        if self.is_steadfast(now) and not ask.handed:
            raft.send(source, Voted(raft.term, False, False))  # as if it had not been asked
            return
        if ask.term > raft.term:
            raft.follow(ask.term, None, now)
        free = ask.term == raft.term and raft.vote in (None, source)
        granted = free and self._may_vote(ask)
        if granted:
            raft.give_vote(source)
            self._heard = now
        raft.send(source, Voted(raft.term, granted, False))

    def _would_vote(self, ask: Ask, now: Nanos) -> Voted:
        """Not while a leader is alive, nor for a log that is behind."""
        raft = self.raft
        recent = now - self._heard < raft.timing.steadfast
        content = raft.role == LEADER or (raft.leader is not None and recent)
        content = content or self.is_steadfast(now)
        granted = ask.term > raft.term and not content and self._may_vote(ask)
        return Voted(ask.term if granted else raft.term, granted, True)

    def is_steadfast(self, now: Nanos) -> bool:
        """Whether a leader may have a lease that counts on this voter (see Lease)."""
        return self.raft.led(now)

    def _may_vote(self, ask: Ask) -> bool:
        """Whether the candidate's log is not behind, and means this very incarnation (whatever
        this node's own log says: its vote may be needed before it has heard that it is one)."""
        return ask.mark == self.raft.identity.claimed_mark and self.is_up_to_date(ask)

    def is_up_to_date(self, ask: Ask) -> bool:
        """Paper, 5.4.1: a later last term wins, then the longer log."""
        return (ask.last_term, ask.last) >= (self.raft.log.last_term, self.raft.log.last)


class Follower(Generic[C]):
    """What a node knows of its log compared with that of the term's leader."""

    def __init__(self, raft: Raft[C]) -> None:
        self._raft = raft
        self._checked = 0  # the log equals this term's leader's up to here
        self._leader_commit = 0  # this term's leader has committed up to here
        self._incoming: tuple[tuple[int, int], list[bytes]] = ((0, 0), [])  # a snapshot's parts

    def forget(self) -> None:
        """A new term: nothing is known of its leader's log."""
        self._checked = self._leader_commit = 0

    def on_append(self, source: NodeId, message: Append[C], now: Nanos) -> None:
        """Take entries, which also show that the leader lives."""
        raft = self._raft
        if not self._hears(source, message.term, message.prev, now):
            return
        message = self._trimmed(message)
        mark = raft.identity.claimed_mark
        if not raft.log.has(message.prev, message.prev_term):
            hint = self._hint(message.prev)
            raft.send(source, Rejected(raft.term, message.prev, hint, message.round, mark))
            return
        match = message.prev + len(message.entries)
        if message.entries:
            self.merge(message.prev, message.entries)
        self._checked = max(self._checked, match)
        self._hear_commit(message.commit)
        raft.send(source, Appended(raft.term, match, message.round, mark))

    def _hears(self, source: NodeId, term: int, prev: int, now: Nanos) -> bool:
        """Follow the leader that sent this; False for a leader of an older term, which is told
        so."""
        raft = self._raft
        if term < raft.term:
            raft.send(source, Rejected(raft.term, prev, 0, 0, raft.identity.claimed_mark))
            return False
        if raft.is_new_leader(source, term):
            raft.follow(term, source, now)
        raft.hear(now)
        return True

    def _trimmed(self, message: Append[C]) -> Append[C]:
        """An Append that begins before this log's base, without the entries that a snapshot
        replaces: they are committed, so they are equal."""
        log = self._raft.log
        over = log.base - message.prev
        if over <= 0:
            return message
        rest = message.entries[over:]
        return Append(message.term, log.base, log.base_term, rest, message.commit, message.round)

    def merge(self, prev: int, entries: tuple[Entry[C], ...]) -> None:
        """Write down the entries from the first that this log has not, or has otherwise."""
        raft, log = self._raft, self._raft.log
        skip = 0
        if prev < log.last:
            for entry in entries:
                if not log.has(prev + skip + 1, entry.term):
                    break
                skip += 1
        if skip == len(entries):
            return
        first, new = prev + skip + 1, entries[skip:]
        assert first > raft.commit, f"{raft.me} would overwrite committed entry {first}"
        log.put(first, new)
        raft.membership.put(first, new)
        raft.save()  # no entry on disk is of a later term than the one that is there
        raft.effects.append(Persist(Suffix(first, new)))

    def _hint(self, prev: int) -> int:
        """Where the leader should try again: after the log's end, or where the term begins that
        differs (paper, end of 5.3). What is committed never differs."""
        log = self._raft.log
        if prev > log.last:
            return log.last + 1
        return max(log.run_start(prev), self._raft.commit + 1)

    def on_committed(self, source: NodeId, message: Committed, now: Nanos) -> None:
        """Note that the leader has committed more."""
        if message.term == self._raft.term and self._raft.leader == source:
            self._hear_commit(message.commit)

    def _hear_commit(self, commit: int) -> None:
        self._leader_commit = max(self._leader_commit, commit)
        self._raft.commit = max(self._raft.commit, min(self._leader_commit, self._checked))

    # --- snapshots

    def on_install(self, source: NodeId, message: Install, now: Nanos) -> None:
        """A part of a snapshot, from a leader that no longer has the entries before it."""
        raft = self._raft
        if not self._hears(source, message.term, message.last, now):
            return
        count = message.total  # it is here already
        if message.last > raft.commit:
            count = self._take(message)
        mark = raft.identity.claimed_mark
        raft.send(source, Installed(raft.term, message.last, count, message.round, mark))

    def _take(self, message: Install) -> int:
        """Keep a part that follows the last; returns how many are here. Parts of two leaders'
        snapshots are never mixed, as they may be cut elsewhere."""
        which = (message.term, message.last)
        of, parts = self._incoming
        if of != which or message.place == 0:
            parts = []
            self._raft.effects.append(Note("state", {"state": "snapshot"}))
        if message.place == len(parts):
            parts.append(message.part)
        self._incoming = (which, parts)
        if len(parts) == message.total:
            self._incoming = ((0, 0), [])
            self.install(message.last, message.last_term, message.members, tuple(parts))
        return len(parts)

    def install(
        self, last: int, last_term: int, members: Members, parts: tuple[bytes, ...]
    ) -> None:
        """Install a whole snapshot. Later entries of the log stay if they belong to its history."""
        raft, log = self._raft, self._raft.log
        if log.has(last, last_term):
            log.compact(last)
            raft.membership.compact(last)
        else:
            log.restart(last, last_term)
            raft.membership.restart(members)
        self._checked = max(self._checked, last)
        raft.commit = last
        raft.restored = parts
        raft.write_image(parts)


class Changes:
    """What one leader does about its members and its own place.

    One configuration follows another only when that is committed, and something of the leader's own
    term is (the fix to the thesis's section 4.1). Who is added is a learner first, and votes once
    its log is as good as complete; a voter that says it has lost its disk becomes a learner again
    (see Identity). Any leader goes on with what another began, as learners are in the log.
    """

    def __init__(self, leader: Leader[Any], now: Nanos) -> None:
        self._leader = leader
        self._heir: NodeId | None = None  # who is to lead
        self._until: Nanos = 0

    def administer(self, what: str, node: NodeId, now: Nanos) -> bool | str:
        """See to "add-node", "remove-node" or "transfer"; True where it is so, or why it cannot
        be."""
        if what == "add-node":
            return self._add(node, now)
        if what == "remove-node":
            return self._remove(node, now)
        return self._transfer(node, now) if what == "transfer" else f"unknown: {what}"

    @property
    def _members(self) -> Members:
        return self._leader.raft.members

    def _is_settled(self) -> bool:
        """Whether the configuration is committed, in this leader's own term or since."""
        return self._members.index <= self._leader.raft.commit and self._leader.has_begun()

    def _add(self, node: NodeId, now: Nanos) -> bool:
        members = self._members
        if node not in members.voters and node not in members.learners:
            if self._is_settled():
                self._leader.change(with_learner(members, node, self._next()), now)
            return False
        return node in members.voters and self._is_settled()

    def _remove(self, node: NodeId, now: Nanos) -> bool | str:
        members = self._members
        if node not in members.voters and node not in members.learners:
            return self._is_settled()
        if members.voters.keys() == {node}:
            return "it is the last"
        if self._is_settled():
            self._leader.change(without(members, node, self._next()), now)
        return False

    def _next(self) -> int:
        return self._leader.raft.log.last + 1

    def on_answer(self, node: NodeId, peer: Peer, now: Nanos) -> None:
        """A member has answered: perhaps it may vote now, or may no longer, or may lead."""
        raft, mark = self._leader.raft, peer.mark
        if node == self._heir and peer.match == raft.log.last:
            self._leader.hand_over(node)
        if mark is None or mark < 0 or not raft.is_leader or not self._is_settled():
            return
        members = self._members
        if node in members.learners:
            if peer.match >= max(members.index, raft.commit - NEAR):
                self._leader.change(with_voter(members, node, mark, self._next()), now)
        elif mark and members.voters.get(node, mark) != mark and len(members.voters) > 1:
            self._leader.change(with_learner(members, node, self._next()), now)

    def beat(self, now: Nanos) -> None:
        """Do what is due at a heartbeat. A leader whose removal is committed tells another node to
        lead, and goes. A voter that handed over leadership leads on if the other node does not take
        it."""
        raft = self._leader.raft
        if raft.me not in self._members.voters and self._is_settled():
            if raft.is_leader:
                raft.leader, self._until = None, now + raft.timing.election
            self._heir = self._best()
        if self._heir is None:
            return
        if now < self._until:
            self._offer()
        elif raft.me in self._members.voters:
            raft.leader, self._heir = raft.me, None
        else:
            raft.follow(raft.term, None, now)

    def _transfer(self, node: NodeId, now: Nanos) -> bool | str:
        """Let a voter lead; requests wait until it does, or an election timeout has passed."""
        raft = self._leader.raft
        if node == raft.me:
            return self._leader.has_begun()
        if node not in self._members.voters:
            return "it does not vote"
        if self._heir is None and self._is_settled():
            self._heir, self._until = node, now + raft.timing.election
            raft.leader = None
            self._offer()
        return False

    def _offer(self) -> None:
        """Let the heir lead if it has all of the log; else its answers will show when it has."""
        if self._heir is not None:
            peer = self._leader.peers.get(self._heir)
            if peer is not None and peer.match == self._leader.raft.log.last:
                self._leader.hand_over(self._heir)

    def _best(self) -> NodeId | None:
        """The voter that holds most of the log."""
        voters = [n for n in self._members.voters if n in self._leader.peers]
        return max(voters, key=lambda n: self._leader.peers[n].match, default=None)


class Leader(Generic[C]):
    """One node's leadership of one term; gone when it steps down, and all that waited in it."""

    batch = BATCH
    changes_type: type[Changes] = Changes
    lease_type: type[Lease] = Lease

    def __init__(self, raft: Raft[C], now: Nanos) -> None:
        self.raft = raft
        self.peers: dict[NodeId, Peer] = {}
        self._gone: list[NodeId] = []  # members no more, to be told when that is committed
        self._reads = ReadRounds()
        self._lease = self.lease_type(raft.timing.lease)
        self._now = now  # a moment in the past, the last that is known
        self.changes = self.changes_type(self, now)
        self._meet(now)

    def begin(self, now: Nanos) -> None:
        """Start with a no-op, whose commit is that of all that earlier terms left."""
        self.raft.effects.append(SetTimer(HEARTBEAT, self.raft.timing.heartbeat))
        self.propose("", 0, None, now // MS)

    def _meet(self, now: Nanos) -> None:
        """Keep account of each member of the configuration, and of nobody else."""
        raft, before = self.raft, self.peers
        others = raft.members.others(raft.me)
        self._gone += [node for node in before if node not in others]
        self.peers = {n: before.get(n) or Peer(raft.log.last + 1, now) for n in others}

    # --- the log

    def propose(self, client: str, seq: int, command: C | None, time: int) -> int:
        """Append an entry to the log and send it on; returns its index. `time` in ms."""
        return self._append(Entry(self.raft.term, client, seq, command, time))

    def change(self, members: Members, now: Nanos) -> None:
        """Append a configuration, which is in force at once, and send it to all that are or were
        in it."""
        entry: Entry[C] = Entry(self.raft.term, "", 0, None, now // MS, members)
        before = self.peers
        self.raft.membership.put(members.index, (entry,))
        self._meet(now)
        after, self.peers = self.peers, {**self.peers, **before}
        self._append(entry, after)

    def _append(self, entry: Entry[C], after: dict[NodeId, Peer] | None = None) -> int:
        raft = self.raft
        index = raft.log.append(entry)
        for node, peer in self.peers.items():
            if peer.flying < FLYING:
                self._send_append(node, peer)
        if after is not None:
            self.peers = after
        raft.effects.append(Persist(Suffix(index, (entry,))))
        if raft.members.voters.keys() == {raft.me}:
            self._count()
        return index

    def beat(self, now: Nanos) -> None:
        """Tell all that this leader lives, and step down where it has not heard of a majority."""
        raft, self._now = self.raft, now
        limit = now - 2 * raft.timing.election
        heard = [now if p is None else p.heard for p in self._voters()]
        if sum(h >= limit for h in heard) < raft.members.majority:
            raft.follow(raft.term, None, now)
            return
        self.changes.beat(now)
        if not raft.leads:
            return
        self._next_round()
        for node, peer in self.peers.items():
            peer.check_progress()
            with_entries = peer.heard >= limit and peer.flying < FLYING
            self._send_append(node, peer, with_entries=with_entries)
        raft.effects.append(SetTimer(HEARTBEAT, raft.timing.heartbeat))

    def on_answer(
        self, source: NodeId, message: Appended | Rejected | Installed, now: Nanos
    ) -> None:
        """A member has answered an Append or Install of this term."""
        self._now = now
        peer = self._heard(source, message, now)
        if peer is None:
            return
        if isinstance(message, Appended):
            self._on_appended(source, peer, message)
        elif isinstance(message, Rejected):
            self._on_rejected(source, peer, message)
        else:
            self._on_installed(source, peer, message)
        self.changes.on_answer(source, peer, now)

    def _on_appended(self, source: NodeId, peer: Peer, message: Appended) -> None:
        """A follower's log equals this one up to `match`."""
        peer.flying = max(0, peer.flying - 1)
        if message.match > peer.match:
            peer.match = message.match
            peer.next = max(peer.next, message.match + 1)
            peer.moved = True
            if message.match > self.raft.commit:
                self._count()
        if peer.next <= self.raft.log.last and peer.flying < FLYING:
            self._send_append(source, peer)

    def _on_rejected(self, source: NodeId, peer: Peer, message: Rejected) -> None:
        """A follower's log is shorter or differs: try again further back."""
        if message.prev <= peer.match or peer.next <= self.raft.log.base:
            return  # late: it has accepted more since; or it is being sent a snapshot
        if not peer.is_news(message.round, -message.prev):
            return
        peer.next = max(peer.match + 1, min(message.hint, message.prev))
        peer.flying = 0
        self._send_append(source, peer)

    def _heard(
        self, source: NodeId, message: Appended | Rejected | Installed, now: Nanos
    ) -> Peer | None:
        """A member has answered an Append of this round in this term; None for one that is none.
        What an incarnation with another mark had does not hold for this one."""
        peer = self.peers.get(source)
        if peer is None:
            return None
        if peer.mark != message.mark:
            if peer.mark is not None:
                peer = self.peers[source] = Peer(self.raft.log.last + 1, now)
            peer.mark = message.mark
        peer.heard = now
        if message.round > peer.round:
            peer.round = message.round
            peer.sent = self._lease.sent(message.round, now)
            self._finish_reads()
        return peer

    def _on_installed(self, source: NodeId, peer: Peer, message: Installed) -> None:
        """A follower has taken parts of the snapshot: send the next, or what follows it."""
        log = self.raft.log
        if message.last != log.base or peer.match >= log.base:
            return  # of an older snapshot, or late
        if not peer.is_news(message.round, message.count):
            return
        peer.moved = True
        peer.installed, peer.flying = message.count, 0
        if message.count == len(self.raft.parts):
            peer.match, peer.next, peer.installed = log.base, log.base + 1, 0
        self._send_append(source, peer)

    def _send_part(self, node: NodeId, peer: Peer) -> None:
        """Send the next part of the snapshot to a follower that is behind it."""
        raft = self.raft
        peer.flying = 1
        log, parts = raft.log, raft.parts
        place = min(peer.installed, len(parts) - 1)
        install = Install(
            *(raft.term, log.base, log.base_term, place, len(parts), parts[place]),
            *(self._reads.round, raft.membership.at(log.base)),
        )
        raft.send(node, install)

    def _send_append(self, node: NodeId, peer: Peer, *, with_entries: bool = True) -> None:
        raft = self.raft
        prev = peer.next - 1
        if prev < raft.log.base:
            if with_entries and not peer.flying:
                self._send_part(node, peer)
                return
            prev, with_entries = raft.log.base, False  # it cannot follow, but it can answer
        entries = self._some(raft.log.after(prev, self.batch)) if with_entries else ()
        if entries:
            peer.next += len(entries)
            peer.flying += 1
        prev_term = raft.log.term(prev)
        round_ = self._reads.round
        raft.send(node, Append(raft.term, prev, prev_term, entries, raft.commit, round_))

    def _some(self, entries: tuple[Entry[C], ...]) -> tuple[Entry[C], ...]:
        """The first entries, as many as fit in one message."""
        if len(entries) < 2:
            return entries
        left = BATCH_BYTES
        for place, entry in enumerate(entries):
            left -= 0 if entry.command is None else self.raft.weigh(entry.command)
            if left < 0:
                return entries[: max(1, place)]
        return entries

    def is_waited_for(self, index: int, now: Nanos) -> bool:
        """See Raft.is_waited_for."""
        limit = now - 3 * self.raft.timing.heartbeat
        return any(p.next <= index and p.heard >= limit for p in self.peers.values())

    # --- majorities

    def _voters(self) -> list[Peer | None]:
        """Each voter's account, and None for this node. One that answers under another mark than
        its own, or has not answered yet, has an account where nothing counts."""
        raft = self.raft
        accounts: list[Peer | None] = []
        for node, mark in raft.members.voters.items():
            if node == raft.me:
                accounts.append(None)
            else:
                peer = self.peers[node]
                accounts.append(peer if peer.mark in (None, mark) else Peer(0, 0))
        return accounts

    def quorum(self) -> int:
        """How many voters must hold an entry."""
        return self.raft.members.majority

    def held(self) -> int:
        """The last index that a majority holds."""
        matches = sorted(self.raft.log.last if p is None else p.match for p in self._voters())
        return matches[len(matches) - self.quorum()]

    def may_commit(self, index: int) -> bool:
        """Only an entry of this term is committed by counting (paper, figure 8)."""
        return self.raft.log.term(index) == self.raft.term

    def _count(self) -> None:
        """Commit what a majority holds, if it is of this term."""
        raft, index = self.raft, self.held()
        if index <= raft.commit or not self.may_commit(index):
            return
        raft.commit = index
        self.tell_commit()
        if raft.members.index <= index:
            self._gone = []
        for asker, token in self._reads.release():
            self.read(asker, token)

    def tell_commit(self) -> None:
        """Tell all nodes of a commit at once."""
        raft = self.raft
        for node in (*self.peers, *self._gone):
            raft.send(node, Committed(raft.term, raft.commit))

    # --- reads

    def has_begun(self) -> bool:
        """Whether something of this term is committed: it knows all that was committed before."""
        return self.raft.log.term(self.raft.commit) == self.raft.term

    def read(self, asker: NodeId | None, token: int, now: Nanos | None = None) -> None:
        """Confirm a read of this node (None) or another at once under a lease; else it waits for a
        round that begins after now."""
        raft = self.raft
        if not self.has_begun():
            self._reads.hold_back((asker, token))
        elif now is not None and self._has_lease(now):
            self._confirm(asker, token, position_of(raft.term, raft.commit))
        elif self._reads.add((asker, token), position_of(raft.term, raft.commit)):
            self._begin_round()

    def _has_lease(self, now: Nanos) -> bool:
        """Whether a majority has answered what was sent so lately that nobody else leads."""
        self._now = now
        sent = sorted(now if p is None else p.sent for p in self._voters())
        return self._lease.holds(sent[len(sent) - self.quorum()], now)

    def _next_round(self) -> None:
        self._reads.begin()
        self._lease.begin(self._reads.round, self._now)

    def _begin_round(self) -> None:
        self._next_round()
        for node, peer in self.peers.items():
            self._send_append(node, peer, with_entries=peer.flying < FLYING)
        if self.raft.members.voters.keys() == {self.raft.me}:
            self._finish_reads()

    def _finish_reads(self) -> None:
        """Answer the reads whose round a majority has confirmed, and begin the next round."""
        for asker, token, position in self._reads.finish(self.confirmed()):
            self._confirm(asker, token, position)
        if self._reads.is_due:
            self._begin_round()

    def _confirm(self, asker: NodeId | None, token: int, position: int) -> None:
        """Let a node (None: this one) answer a read once the entry at `position` is applied."""
        if asker is None:
            self.raft.confirmed.append((token, position))
        else:
            self.raft.send(asker, Index(token, position))

    def confirmed(self) -> int:
        """The last round that a majority has answered."""
        rounds = sorted(self._reads.round if p is None else p.round for p in self._voters())
        return rounds[len(rounds) - self.quorum()]

    # --- members

    def hand_over(self, node: NodeId) -> None:
        """Tell a member that has all of the log to lead."""
        self._lease.give_up()
        self.raft.send(node, TimeoutNow(self.raft.term))


class Timing(Struct, frozen=True):
    """An election begins after `election` to twice that without a leader; a leader is heard of
    every `heartbeat`. `lease` is how long a leader may answer reads without asking (0: never, and
    nobody minds; see Lease). All in ns."""

    election: Nanos = 300 * MS
    heartbeat: Nanos = 60 * MS
    lease: Nanos = 0

    @property
    def steadfast(self) -> Nanos:
        """How long after hearing from a leader a voter votes for no other node."""
        return self.election * 4 // 5


class Raft(Generic[C]):
    """One node's part, to be embedded in a core that hands it messages and timers, applies the
    entries up to `commit` when that has grown, and takes `effects` to its driver. `weigh` says how
    many bytes a command has about, so that no message is too long for a wire.

    `confirmed` holds (token, position) of reads that may be answered once the entry at `position`
    is applied; the owner empties it. `restored` holds the parts of a snapshot that took the place
    of the log's beginning, for the owner to take its state from; it sets None. `members` are those
    the service begins with.
    """

    leader_type: type[Leader[Any]] = Leader
    follower_type: type[Follower[Any]] = Follower
    election_type: type[Election] = Election
    identity_type: type[Identity] = Identity

    def __init__(
        self, me: NodeId, members: Sequence[NodeId], rng: Random, timing: Timing | None = None
    ) -> None:
        self.me = me
        self.membership = Membership(members)
        self.identity = self.identity_type(self, members, rng)
        self.rng = rng
        self.timing = timing or Timing()
        self.weigh: Callable[[C], int] = lambda command: 0
        self.term = 0
        self.vote: NodeId | None = None
        self.log: Log[C] = Log()
        self.role = FOLLOWER
        self.leader: NodeId | None = None
        self.commit = 0
        self.confirmed: list[tuple[int, int]] = []
        self.effects: list[Effect] = []
        self.parts: tuple[bytes, ...] = ()  # of the state after entry log.base
        self.restored: tuple[bytes, ...] | None = None
        self.kept = b""  # lines of what was left out, written down with a snapshot
        self._unsaved = False  # term or vote changed since they were last written down
        self._led: Nanos = 0  # heard from a leader
        self._election = self.election_type(self)
        self._leading: Leader[C] | None = None
        self._following: Follower[C] = self.follower_type(self)
        self._handlers: dict[type, Callable[[NodeId, Any, Nanos], None]] = {
            Append: self._following.on_append,
            Appended: self._on_answer,
            Rejected: self._on_answer,
            Install: self._following.on_install,
            Installed: self._on_answer,
            Committed: self._following.on_committed,
            Ask: self._election.on_ask,
            Voted: self._election.on_voted,
            TimeoutNow: self._election.on_timeout_now,
            Enrol: self.identity.on_enrol,
            Enrolled: self.identity.on_enrolled,
            AskIndex: self._on_ask_index,
            Index: self._on_index,
        }

    # --- what the owner calls

    @property
    def is_leader(self) -> bool:
        """Whether this node leads, as far as it knows, and takes requests: not while it hands its
        leadership over."""
        return self.leader == self.me

    @property
    def leads(self) -> bool:
        """Whether this node leads, be it that it takes no requests just now."""
        return self._leading is not None

    @property
    def votes(self) -> frozenset[NodeId]:
        """The nodes known to have voted for this node, in the term in which it stands or leads."""
        return self._election.votes

    @property
    def members(self) -> Members:
        """The configuration in force."""
        return self.membership.current

    def start(self, stored: Sequence[Record], now: Nanos) -> None:
        """Begin, from what earlier incarnations wrote down."""
        for record in stored:
            self.identity.load(record)
            if isinstance(record, Ballot):
                self.term, self.vote = record.term, record.vote
            elif isinstance(record, Image):
                self._load(record)
            elif isinstance(record, Suffix):
                self.log.put(record.first, record.entries)
                self.membership.put(record.first, record.entries)
        self._led = now
        self.identity.begin(now)
        self._note()
        self._election.arm(now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> None:
        """A message of another node's Raft has come."""
        handler = self._handlers.get(type(message))
        if handler is not None:
            handler(source, message, now)
            self.save()

    def timer(self, name: str, now: Nanos) -> None:
        """Handle an election or heartbeat timer that has fired."""
        if self._leading is not None:
            if name == HEARTBEAT:
                self._leading.beat(now)
        elif name == ELECTION:
            self._election.timer(now)
        self.save()

    def _load(self, image: Image[C]) -> None:
        """Begin with a snapshot that was written down."""
        self.term, self.vote = image.term, image.vote
        self.log.restart(image.base, image.base_term)
        self.log.put(image.base + 1, image.entries)
        self.membership.restart(image.members)
        self.membership.put(image.base + 1, image.entries)
        self.commit = image.base
        self.parts = self.restored = image.parts
        self.kept = image.kept

    def propose(self, client: str, seq: int, command: C | None, now: Nanos) -> int:
        """Append a request to the log; returns its index. Only a leader may."""
        assert self._leading is not None
        return self._leading.propose(client, seq, command, now // MS)

    def led(self, now: Nanos) -> bool:
        """Whether this node has heard of a leader, or was started, so lately that a lease may run.
        Only where there are leases."""
        return bool(self.timing.lease) and now - self._led < self.timing.steadfast

    def heard(self, now: Nanos) -> Nanos:
        """The time when a leader was last heard of; `now` for a leader itself."""
        return now if self._leading is not None else self._led

    def compact(self, index: int, parts: tuple[bytes, ...]) -> None:
        """Replace the log up to a committed index by these parts of a snapshot."""
        self.log.compact(index)
        self.membership.compact(index)
        self.effects.append(Compact(self._image(parts)))

    def is_waited_for(self, index: int, now: Nanos) -> bool:
        """Whether this node leads, and a member that it hears of has not been sent all up to an
        index: what is left out now it could only get by a snapshot, and by another after that."""
        return self._leading is not None and self._leading.is_waited_for(index, now)

    def write_image(self, parts: tuple[bytes, ...]) -> None:
        """Persist a snapshot of everything before the log's base, together with the rest of the
        node's state."""
        self.effects.append(Snapshot(self._image(parts)))
        self._unsaved = False

    def _image(self, parts: tuple[bytes, ...]) -> Image[C]:
        log, known = self.log, dict(self.identity.known)
        self.parts = parts
        members, birth = self.membership.at(log.base), self.identity.birth
        return Image(
            *(self.term, self.vote, log.base, log.base_term, parts, self.tail()),
            *(members, birth, known, self.kept),
        )

    def tail(self) -> tuple[Entry[C], ...]:
        """The log after the snapshot."""
        return self.log.after(self.log.base, len(self.log.entries))

    def read(self, token: int, now: Nanos) -> None:
        """Ask for a read index: (token, position) comes to `confirmed`, or is lost on the way."""
        if self._leading is not None:
            self._leading.read(None, token, now)
        elif self.leader is not None:
            self.send(self.leader, AskIndex(token))

    def administer(self, what: str, node: NodeId, now: Nanos) -> bool | str:
        """See to "add-node", "remove-node" or "transfer"; True where it is so, or why it cannot be.
        Only a leader may."""
        assert self._leading is not None
        return self._leading.changes.administer(what, node, now)

    def take(self) -> list[Effect]:
        """The effects since the last time, in order."""
        effects, self.effects = self.effects, []
        return effects

    # --- roles

    def lead(self, now: Nanos) -> None:
        """Begin to lead this term."""
        self.save()
        self.role, self.leader = LEADER, self.me
        self._note()
        self._leading = self.leader_type(self, now)
        self._leading.begin(now)

    def is_new_leader(self, source: NodeId, term: int) -> bool:
        """Whether one that leads a term, not older than this node's, is not followed yet."""
        assert not (self.role == LEADER and term == self.term), "two leaders a term"
        return term > self.term or self.leader != source or self.role != FOLLOWER

    def hear(self, now: Nanos) -> None:
        """Note that the leader lives."""
        self._led = now
        self._election.hear(now)

    def follow(self, term: int, leader: NodeId | None, now: Nanos) -> None:
        """Be a follower in this term, of this leader if it is known."""
        if term > self.term:
            self.set_term(term, None)
        was_leader, self.role = self.role == LEADER, FOLLOWER
        self._leading = None
        self.leader = leader
        if was_leader or leader is not None:
            self._note()
        if was_leader:
            self._led = now
            self._election.arm(now)  # its timer has run out while it led

    def set_term(self, term: int, vote: NodeId | None) -> None:
        """A new term, in which this node votes so, or has not yet."""
        self.term, self.vote, self._unsaved = term, vote, True
        self.leader = None
        self._following.forget()

    def give_vote(self, node: NodeId) -> None:
        """Vote for this node in the present term."""
        self.vote, self._unsaved = node, True

    # --- leaders and reads

    def _on_answer(
        self, source: NodeId, message: Appended | Rejected | Installed, now: Nanos
    ) -> None:
        if message.term > self.term:
            self.follow(message.term, None, now)
        elif message.term == self.term and self._leading is not None:
            self._leading.on_answer(source, message, now)

    def _on_ask_index(self, source: NodeId, message: AskIndex, now: Nanos) -> None:
        if self._leading is not None:
            self._leading.read(source, message.token, now)

    def _on_index(self, source: NodeId, message: Index, now: Nanos) -> None:
        self.confirmed.append((message.token, message.position))

    # --- effects

    def send(self, to: NodeId, message: Message) -> None:
        self.save()
        self.effects.append(Send(to, message))

    def save(self) -> None:
        """Write down term and vote, before anybody hears of them."""
        if self._unsaved:
            self._unsaved = False
            self.effects.append(Persist(Ballot(self.term, self.vote)))

    def _note(self) -> None:
        role = LEADER if self.role == LEADER else FOLLOWER
        self.effects.append(Note("role", {"role": role, "epoch": self.term}))
