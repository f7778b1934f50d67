"""Disk identities, with which a cluster detects that a member has lost its data."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Protocol

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import (
    Effect,
    Message,
    Persist,
    ReportState,
    WalRecord,
)
from weaklink.systems.raft.message import (
    Enroll,
    EnrollReply,
    IdentityRecord,
    PeerIdentityRecord,
    SnapshotRecord,
)

# The kinds of nodes; see RaftIdentity.
UNENROLLED = "new"
FOUNDER = "first"
JOINER = "later"

UNKNOWN_DISK_ID = -1  # Claimed by an unenrolled node.


class EnrollingNode(Protocol):
    """The members of `RaftNode` that `RaftIdentity` uses."""

    node_id: NodeId
    spares: Sequence[NodeId]
    term: int
    effects: list[Effect]

    def send(self, to: NodeId, message: Message) -> None:
        """Queue a message to the node `to`."""


class RaftIdentity:
    """A node's disk identity, which keeps Raft safe when a node loses its disk.

    Such a node has forgotten its votes and the entries that it acknowledged. If it still counted as
    the same voter, a leader could be elected without a committed entry. A node that starts with an
    empty disk therefore generates a random *disk ID*, and is one of three kinds:

        UNENROLLED  its status is not yet known; its votes and acknowledgments do not count
        FOUNDER     an initial member that still has its original disk
        JOINER      any other node; it counts only if the configuration names its disk ID

    An unenrolled node sends its ID to all other nodes, including spares, which may have the data
    by now. Until it learns of a term, each of them durably records the first ID that it receives
    from that node. It replies with the recorded ID. The node is a founder if all replies match its
    ID, and a joiner otherwise. A joiner that knows of a term confirms no ID.

    This is safe as long as only a minority loses its disks at a time:

    - All other nodes recorded a founder's ID before it voted or acknowledged anything. To become a
      founder again after losing its disk, it would need all of them to confirm its new ID. A node
      that has kept its disk has recorded the old ID, and one that has recovered knows of a term.
      Each of them would therefore have to be without data when it is asked.
    - The configuration names a joiner by its disk ID, and its votes and acknowledgments count only
      under that ID. Before it became a voter, a committed entry made it a learner. No candidate
      without that entry can win, and no candidate or leader with it counts the old disk's votes or
      acknowledgments, so the forgotten state is no longer needed. Until then, messages from the old
      incarnation that are still in flight count as if they had arrived earlier, and the new
      incarnation adds nothing to them.

    The cost is that a new cluster cannot start until all its nodes have been up. A majority is not
    enough: if n1 and n2 commit an entry before n3 starts, and n1 then loses its disk, n1 and n3
    look exactly like a new cluster in which n2 has not started.

    `peer_disk_ids` holds the IDs that this node has recorded for other nodes.
    """

    def __init__(self, raft: EnrollingNode, initial_members: Sequence[NodeId], rng: Random) -> None:
        self._raft = raft
        all_nodes = (*initial_members, *raft.spares)
        self._peers = tuple(node for node in all_nodes if node != raft.node_id)
        self._is_initial_member = raft.node_id in initial_members
        self._rng = rng
        self._confirmed_by: set[NodeId] = set()
        self.disk_id = 0
        self.kind = UNENROLLED
        self.peer_disk_ids: dict[NodeId, int] = {}

    @property
    def claimed_disk_id(self) -> int:
        """The ID that this node puts in its messages, so that peers detect a lost disk.

        Votes and acknowledgments count only if this ID matches the one in the cluster
        configuration. The ID is 0 for an initial member that has its original disk, and `disk_id`
        for a node that joined later. It is UNKNOWN_DISK_ID until the node knows which case applies.
        """
        if self.kind == FOUNDER:
            return 0
        return self.disk_id if self.kind == JOINER else UNKNOWN_DISK_ID

    @property
    def record(self) -> IdentityRecord:
        """The record that stores this node's disk ID and membership status on disk."""
        return IdentityRecord(self.disk_id, self.kind)

    def load(self, record: WalRecord) -> None:
        """Restore identity state from a WAL record. Unrelated records are ignored."""
        if isinstance(record, IdentityRecord):
            self.disk_id = record.disk_id
            self.kind = record.kind
        elif isinstance(record, PeerIdentityRecord):
            self.peer_disk_ids[record.node] = record.disk_id
        elif isinstance(record, SnapshotRecord):
            self.load(record.identity)
            self.peer_disk_ids = dict(record.peer_disk_ids)

    def start(self, now: Nanos) -> None:
        """Give an empty disk a random ID, and announce the ID to the other nodes.

        Their replies tell this node whether it is starting for the first time or has lost an
        earlier disk. A node that already knows the answer sends no announcement.
        """
        if not self.disk_id:
            self.disk_id = 1 + self._rng.getrandbits(44) + abs(now)
            self._set_kind(self._initial_kind())
        if self.kind == UNENROLLED:
            self.enroll()

    def _initial_kind(self) -> str:
        if not self._is_initial_member:
            return JOINER
        return UNENROLLED if self._peers else FOUNDER

    def enroll(self) -> None:
        """Send this node's disk ID to the nodes that have not yet confirmed it."""
        for node in self._peers:
            if node not in self._confirmed_by:
                self._raft.send(node, Enroll(self.disk_id))

    def on_enroll(self, source: NodeId, message: Enroll, now: Nanos) -> None:
        """Answer a peer that has announced the random ID of its disk.

        The reply holds the first ID that the peer ever announced, which this node stores durably.
        If the reply differs from the peer's current ID, the peer learns that it must rejoin as a
        new member.

        Once it knows of a term, a node that joined later cannot vouch for any ID, and replies with
        0. Before that it must, or a disk lost before the first election could leave no founders.
        """
        if source not in self.peer_disk_ids and self._raft.term == 0:
            self.peer_disk_ids[source] = message.disk_id
            self._raft.effects.append(Persist(PeerIdentityRecord(source, message.disk_id)))
        disk_id = self.peer_disk_ids.get(source, 0)
        if self.kind == JOINER and self._raft.term > 0:
            disk_id = 0
        self._raft.send(source, EnrollReply(disk_id))

    def on_enroll_reply(self, source: NodeId, message: EnrollReply, now: Nanos) -> None:
        """Handle a peer's answer to this node's announcement of its disk ID.

        If the answer holds a different ID, this node cannot prove that it has its original disk.
        The node must then rejoin as a new member (JOINER). Once all other nodes have
        confirmed the ID, the node counts as an initial member (FOUNDER).
        """
        if self.kind != UNENROLLED or source not in self._peers:
            return
        if message.disk_id != self.disk_id:
            self._set_kind(JOINER)
        else:
            self._confirmed_by.add(source)
            if len(self._confirmed_by) == len(self._peers):
                self._set_kind(FOUNDER)

    def _set_kind(self, kind: str) -> None:
        """Persist and report this node's membership status: UNENROLLED, FOUNDER or JOINER."""
        self.kind = kind
        self._raft.effects.append(Persist(self.record))
        self._raft.effects.append(ReportState("identity", {"kind": kind, "mark": self.disk_id}))
