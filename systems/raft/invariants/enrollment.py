"""The rules for disk identities. They are not in the paper; see `RaftIdentity`."""

from __future__ import annotations

from collections.abc import Set

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.identity import FOUNDER, JOINER
from weaklink.systems.raft.invariants import cite
from weaklink.systems.raft.invariants.disk import SyncedRaftState
from weaklink.systems.raft.message import EnrollReply, IdentityRecord, PeerIdentityRecord


class EnrollmentRules:
    """Checks that a node with an empty disk cannot pass for the member that it was before."""

    def __init__(self, disk: SyncedRaftState, all_nodes: Set[NodeId]) -> None:
        self._disk = disk
        self._unconfirmed = set(all_nodes) - {disk.node}

    def on_reply(self, peer: NodeId, reply: EnrollReply) -> None:
        """Record whether a peer has confirmed this node's disk ID."""
        if reply.disk_id == self._disk.identity.disk_id:
            self._unconfirmed.discard(peer)

    def check_identity(self, identity: IdentityRecord) -> None:
        """Check that a node becomes a founder only after all others have confirmed its ID."""
        if identity.kind == FOUNDER and self._disk.identity.kind != FOUNDER and self._unconfirmed:
            raise self._make_error(
                f"claims to have its original disk, which "
                f"{min(self._unconfirmed)} has not confirmed"
            )

    def check_peer_identity(self, record: PeerIdentityRecord) -> None:
        """Check that a node records only a peer's first ID, and only before it knows of a term."""
        disk = self._disk
        if disk.term or disk.peer_disk_ids.get(record.node, record.disk_id) != record.disk_id:
            raise self._make_error(f"recorded a disk of {record.node} that may not be its first")

    def check_reply(self, peer: NodeId, reply: EnrollReply) -> None:
        """Check that a node confirms only an ID that it has synced, and can vouch for."""
        disk = self._disk
        can_vouch = disk.identity.kind != JOINER or not disk.term
        if reply.disk_id and peer not in disk.peer_disk_ids:
            raise self._make_error(
                f"confirmed a disk of {peer} before it had synced that disk's ID"
            )
        if reply.disk_id and not (can_vouch and reply.disk_id == disk.peer_disk_ids[peer]):
            raise self._make_error(f"confirmed a disk of {peer} that may not be its first")

    def _make_error(self, problem: str) -> InvariantViolationError:
        node = self._disk.node
        return InvariantViolationError(
            f"{node} {problem}",
            code="raft-invalid-enrollment",
            node=node,
            steps=[
                cite.identity(node),
                self._disk.cite_term(),
                CitedStep.persisting(
                    node, PeerIdentityRecord, lambda record: f"syncs a disk ID of {record.node}"
                ),
            ],
        )
