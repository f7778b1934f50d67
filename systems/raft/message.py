"""What Raft nodes say to one another, and what they write down."""

from __future__ import annotations

from typing import Any, Generic, TypeVar

from msgspec import Struct

from weaklink.harness.history.node_state import NodeId

CommandT = TypeVar("CommandT")  # a state machine's commands: one tagged union of Structs


class RaftConfiguration(Struct, frozen=True, array_like=True):
    """A configuration: who votes, each with the mark of the incarnation that does (0: the first;
    see Identity), who is only sent the log, and the index of the entry that says so."""

    voters: dict[NodeId, int]
    learners: tuple[NodeId, ...] = ()
    index: int = 0

    @property
    def majority(self) -> int:
        """More than half of the voters."""
        return len(self.voters) // 2 + 1

    def peers(self, node_id: NodeId) -> tuple[NodeId, ...]:
        """All nodes that are sent the log, except `node_id`."""
        return tuple(node for node in (*self.voters, *self.learners) if node != node_id)


class RaftEntry(Struct, Generic[CommandT], frozen=True, array_like=True, gc=False):
    """One entry of the log: a client's request `seq`, or without a command the no-op with which a
    leader begins its term, or a configuration. (client, seq) names the request, however often it is
    in the log. `time_ms` is when its leader made it, in ms, for state machines that need one."""

    term: int
    client: str
    seq: int
    command: CommandT | None
    time_ms: int = 0
    config: RaftConfiguration | None = None


class AppendEntries(Struct, Generic[CommandT], frozen=True, tag=True, array_like=True, gc=False):
    """Leader to follower: the entries after `prev_log_index`, and heartbeat (paper, section 5.3).

    `round` numbers the leader's rounds; an answer to round r proves that its sender still followed
    this leader after r had begun (thesis, section 6.4).
    """

    term: int
    prev_log_index: int
    prev_log_term: int
    entries: tuple[RaftEntry[CommandT], ...]
    leader_commit: int
    round: int


class AppendAccepted(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Follower to leader: my log equals yours up to `match_index`. `disk_id` is what Identity says."""

    term: int
    match_index: int
    round: int
    disk_id: int = 0


class AppendRejected(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Follower to leader: I have not your entry at `prev_log_index`; try again from `conflict_index`.

    To a leader of an older term only `term` matters.
    """

    term: int
    prev_log_index: int
    conflict_index: int
    round: int
    disk_id: int = 0


class InstallSnapshot(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Leader to follower: part `chunk_index` of `total_chunks` of the state after entry `last_included_index` of `last_included_term`,
    for one that needs entries which the leader no longer has (paper, section 7)."""

    term: int
    last_included_index: int
    last_included_term: int
    chunk_index: int
    total_chunks: int
    chunk: bytes
    round: int
    config: RaftConfiguration


class InstallSnapshotReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Follower to leader: I have the first `chunks_received` parts of that state."""

    term: int
    last_included_index: int
    chunks_received: int
    round: int
    disk_id: int = 0


class CommitNotice(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Leader to follower: everything up to `commit_index` is committed. Never answered."""

    term: int
    commit_index: int


class RequestVote(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Candidate to all voters: vote for me in `term`; or with `pre_vote`, would you? (thesis, 9.6).
    `disk_id` is the one under which the candidate's configuration names the voter; with `is_transfer` the
    leader itself told the candidate to stand."""

    term: int
    last_log_index: int
    last_log_term: int
    pre_vote: bool
    disk_id: int = 0
    is_transfer: bool = False


class RequestVoteReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The answer to Ask. A granted trial carries the term asked for, a refusal the voter's own."""

    term: int
    granted: bool
    pre_vote: bool


class TimeoutNow(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Leader to follower: stand for election at once (thesis, 3.10)."""

    term: int


class Enroll(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """A node that started with nothing stored, to the first members: this is my mark."""

    disk_id: int


class EnrollReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The answer: the mark noted for you, or 0."""

    disk_id: int


class ReadIndex(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Follower to leader: up to where must I have applied the log to answer a read that began
    before now?"""

    token: int


class ReadIndexReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Leader to follower: up to the index in `position`, and a majority has confirmed since you
    asked that I lead."""

    token: int
    position: int


class RaftAdminRequest(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Administrator to the leader: see to it that `node` is a member ("add-node"), is none
    ("remove-node") or leads ("transfer"). To be asked again until it is so."""

    id: int
    action: str
    node: NodeId


class RaftAdminReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The answer: whether it is so, by a log that is committed up to `position`; why it never will
    be; and who leads, as far as is known here."""

    id: int
    done: bool
    error: str
    leader: NodeId | None
    voters: tuple[NodeId, ...]
    position: int


class HardState(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Written down: the term, and whom this node votes for in it."""

    term: int
    voted_for: NodeId | None


class IdentityRecord(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Written down: this node's mark, and what it is (see Identity)."""

    disk_id: int
    kind: str


class PeerIdentityRecord(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Written down: another node's mark."""

    node: NodeId
    disk_id: int


class LogSuffix(Struct, Generic[CommandT], frozen=True, tag=True, array_like=True, gc=False):
    """Written down: the log from index `first_index` on is now `entries`; what was there is void."""

    first_index: int
    entries: tuple[RaftEntry[CommandT], ...]


class SnapshotRecord(Struct, Generic[CommandT], frozen=True, tag=True, array_like=True):
    """Written down in place of all before: term and vote, the state after entry `snapshot_index` in parts,
    the configuration there and the log from there on; who this node is, and the marks it knows."""

    term: int
    voted_for: NodeId | None
    snapshot_index: int
    snapshot_term: int
    chunks: tuple[bytes, ...]
    entries: tuple[RaftEntry[CommandT], ...]
    config: RaftConfiguration
    identity: IdentityRecord
    peer_disk_ids: dict[NodeId, int]
    archived_log: bytes = b""


def raft_message_union(command_type: Any) -> Any:
    """The union of all messages of a Raft whose commands are of this type."""
    return (
        AppendEntries[command_type]
        | AppendAccepted
        | AppendRejected
        | InstallSnapshot
        | InstallSnapshotReply
        | CommitNotice
        | RequestVote
        | RequestVoteReply
        | TimeoutNow
        | Enroll
        | EnrollReply
        | ReadIndex
        | ReadIndexReply
        | RaftAdminRequest
        | RaftAdminReply
    )


def raft_record_union(command_type: Any) -> Any:
    """The union of all records of a Raft whose commands are of this type."""
    return (
        HardState
        | IdentityRecord
        | PeerIdentityRecord
        | LogSuffix[command_type]
        | SnapshotRecord[command_type]
    )


INDEX_BITS = 32


def make_position(term: int, index: int) -> int:
    """Term and index of an entry in one integer that grows along the log: ZooKeeper's zxid."""
    return term << INDEX_BITS | index


def position_to_index(position: int) -> int:
    """The index in a position."""
    return position & ((1 << INDEX_BITS) - 1)
