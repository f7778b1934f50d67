"""The messages and persistent records of Raft."""

from __future__ import annotations

from typing import Any, Generic, TypeVar

from msgspec import Struct

from weaklink.harness.history.node_state import NodeId

CommandT = TypeVar("CommandT")  # The commands of a state machine: a tagged union of Structs.


class RaftConfiguration(Struct, frozen=True, array_like=True):
    """The members of a Raft cluster.

    Attributes:
        voters: The disk ID under which each voter counts; 0 for a founder (see `RaftIdentity`).
        learners: The members that receive the log but do not vote.
        index: The index of the log entry that contains this configuration.
    """

    voters: dict[NodeId, int]
    learners: tuple[NodeId, ...] = ()
    index: int = 0

    @property
    def majority(self) -> int:
        """The smallest number of voters that is more than half."""
        return len(self.voters) // 2 + 1

    def peers(self, node_id: NodeId) -> tuple[NodeId, ...]:
        """Return all voters and learners except `node_id`."""
        return tuple(node for node in (*self.voters, *self.learners) if node != node_id)


class RaftEntry(Struct, Generic[CommandT], frozen=True, array_like=True, gc=False):
    """A log entry: a client's command, a configuration, or a no-op.

    `(client, seq)` identifies the request, which may appear in the log more than once. `time_ms` is
    the leader's clock when it created the entry, in milliseconds.
    """

    term: int
    client: str
    seq: int
    command: CommandT | None
    time_ms: int = 0
    config: RaftConfiguration | None = None


class AppendEntries(Struct, Generic[CommandT], frozen=True, tag=True, array_like=True, gc=False):
    """The leader's request to append entries, which is also its heartbeat (Raft paper, 5.3).

    `round` is the leader's heartbeat round. A reply with round r proves that the follower still
    accepted this leader after round r began (Raft dissertation, 6.4).
    """

    term: int
    prev_log_index: int
    prev_log_term: int
    entries: tuple[RaftEntry[CommandT], ...]
    leader_commit: int
    round: int


class AppendAccepted(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """A follower's reply that its log matches the leader's up to `match_index`.

    `disk_id` is the follower's `RaftIdentity.claimed_disk_id`.
    """

    term: int
    match_index: int
    round: int
    disk_id: int = 0


class AppendRejected(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """A follower's reply that it lacks the leader's entry at `prev_log_index`.

    The leader should retry from `conflict_index`. A leader of an older term uses only `term`.
    """

    term: int
    prev_log_index: int
    conflict_index: int
    round: int
    disk_id: int = 0


class InstallSnapshot(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """One chunk of a snapshot, for a follower that needs compacted entries (Raft paper, 7)."""

    term: int
    last_included_index: int
    last_included_term: int
    chunk_index: int
    total_chunks: int
    chunk: bytes
    round: int
    config: RaftConfiguration


class InstallSnapshotReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """A follower's reply that it has the first `chunks_received` chunks of the snapshot."""

    term: int
    last_included_index: int
    chunks_received: int
    round: int
    disk_id: int = 0


class CommitNotice(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The leader's notice that the entries up to `commit_index` are committed. It has no reply."""

    term: int
    commit_index: int


class RequestVote(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """A candidate's request for a vote in `term`, or for a pre-vote (Raft dissertation, 9.6).

    `disk_id` is the recipient's disk ID in the candidate's configuration. `is_transfer` means that
    the leader started this election with TimeoutNow.
    """

    term: int
    last_log_index: int
    last_log_term: int
    pre_vote: bool
    disk_id: int = 0
    is_transfer: bool = False


class RequestVoteReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The reply to RequestVote.

    `term` is the requested term if a pre-vote is granted, and the voter's term otherwise.
    """

    term: int
    granted: bool
    pre_vote: bool


class TimeoutNow(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The leader's instruction to start an election immediately (Raft dissertation, 3.10)."""

    term: int


class Enroll(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The announcement of a new disk ID to the other nodes; see `RaftIdentity`."""

    disk_id: int


class EnrollReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The first disk ID that the sender recorded for the enrolling node, or 0 to confirm none."""

    disk_id: int


class ReadIndex(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """A follower's request for the index that it must apply before it serves a read."""

    token: int


class ReadIndexReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The leader's read index, as a position, sent after it has confirmed its leadership."""

    token: int
    position: int


class RaftAdminRequest(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """A request to the leader to "add-node", "remove-node" or "transfer" leadership to `node`.

    The client repeats it until the reply says that it is done. `ticket` is the highest one in the
    replies so far; see `systems.raft.admin`.
    """

    id: int
    action: str
    node: NodeId
    ticket: int = 0


class RaftAdminReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The status of an admin request.

    Attributes:
        id: The ID of the request.
        done: Whether the change is complete.
        error: The reason why the request was rejected, or "".
        leader: The leader, if the sender knows it.
        voters: The voters in the sender's configuration.
        position: The position up to which the sender has applied its log.
        ticket: The ticket with which to repeat the request, or 0 from a node that does not lead.
    """

    id: int
    done: bool
    error: str
    leader: NodeId | None
    voters: tuple[NodeId, ...]
    position: int
    ticket: int = 0


class HardState(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The persistent record of a node's current term and vote."""

    term: int
    voted_for: NodeId | None


class IdentityRecord(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The persistent record of a node's disk ID and kind; see `RaftIdentity`."""

    disk_id: int
    kind: str


class PeerIdentityRecord(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The persistent record of the first disk ID that another node enrolled with."""

    node: NodeId
    disk_id: int


class LogSuffix(Struct, Generic[CommandT], frozen=True, tag=True, array_like=True, gc=False):
    """The persistent record that `entries` replace the log from `first_index` onward."""

    first_index: int
    entries: tuple[RaftEntry[CommandT], ...]


class SnapshotRecord(Struct, Generic[CommandT], frozen=True, tag=True, array_like=True):
    """A node's complete persistent state, which supersedes all earlier records.

    `chunks` and `config` are the state machine and the configuration at `snapshot_index`. `entries`
    is the rest of the log.
    """

    term: int
    voted_for: NodeId | None
    snapshot_index: int
    snapshot_term: int
    chunks: tuple[bytes, ...]
    entries: tuple[RaftEntry[CommandT], ...]
    config: RaftConfiguration
    identity: IdentityRecord
    peer_disk_ids: dict[NodeId, int]
    archived_log: tuple[bytes, ...] = ()


def raft_message_union(command_type: Any) -> Any:
    """Return the union of all Raft message types, for commands of `command_type`."""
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
    """Return the union of all Raft record types, for commands of `command_type`."""
    return (
        HardState
        | IdentityRecord
        | PeerIdentityRecord
        | LogSuffix[command_type]
        | SnapshotRecord[command_type]
    )


INDEX_BITS = 32


def make_position(term: int, index: int) -> int:
    """Pack an entry's term and index into one increasing integer, like ZooKeeper's zxid."""
    return term << INDEX_BITS | index


def position_to_index(position: int) -> int:
    """Extract the log index from a position that `make_position` returned."""
    return position & ((1 << INDEX_BITS) - 1)
