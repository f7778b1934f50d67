"""The rules for the replies of the key-value store (dissertation, 6.3 and 6.4)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import NodeStateMachine, WalRecord
from weaklink.harness.interfaces.system import StepChecker, StepMonitor
from weaklink.systems.raft.invariants import cite
from weaklink.systems.raft.invariants.cluster import CommittedEntry, RaftClusterRecord
from weaklink.systems.raft.invariants.monitor import RaftMonitor
from weaklink.systems.raft.kv_message import KvRead, KvReply
from weaklink.systems.raft.message import position_to_index
from weaklink.systems.raft.replicated_service import ReplicatedService


class KvInvariants(StepChecker):
    """The checker of the key-value store. All its rules concern steps."""

    def __init__(self) -> None:
        self._cluster = KvClusterRecord()

    def monitor_node(
        self, state_machine: NodeStateMachine, records: Sequence[WalRecord]
    ) -> StepMonitor:
        """Create the monitor of a node that is about to start from `records`."""
        assert isinstance(state_machine, ReplicatedService)
        return _KvMonitor(self._cluster, state_machine, records)


class KvClusterRecord(RaftClusterRecord):
    """Also records the first committed entry of each request, by its client and number."""

    def __init__(self) -> None:
        super().__init__()
        self.first_indexes: dict[tuple[str, int], int] = {}

    def add_commit(self, node: NodeId, term: int, commit: CommittedEntry) -> None:
        """Check also that a request that is in the log twice takes effect once."""
        entry = commit.entry
        index = commit.log_index
        if index > len(self.committed) and entry.command is not None:
            first_index = self.first_indexes.setdefault((entry.client, entry.seq), index)
            if first_index != index and commit.digest != self.committed[-1].digest:
                raise InvariantViolationError(
                    f"{node} applied request {entry.seq} of {entry.client} in entry {first_index}, "
                    f"and again in entry {index}",
                    code="raft-request-applied-twice",
                    node=node,
                    steps=[
                        cite.entry(node, first_index),
                        cite.commit(node, first_index),
                        cite.entry(node, index),
                    ],
                )
        super().add_commit(node, term, commit)


class _KvMonitor(RaftMonitor):
    def __init__(
        self, cluster: KvClusterRecord, replica: ReplicatedService, records: Sequence[WalRecord]
    ) -> None:
        super().__init__(cluster, replica, records)
        self._first_indexes = cluster.first_indexes
        self.on_receive[KvRead] = self._receive_read
        self.on_send[KvReply] = self._send_reply

    def on_restored(self, index: int) -> None:
        """Check that the snapshot still identifies every applied request as a duplicate."""
        dedup = self.replica.machine.dedup
        for (client, seq), first_index in self._first_indexes.items():
            if first_index > index:
                return
            if not dedup.is_evicted(client, seq) and dedup.find(client, seq) is None:
                raise InvariantViolationError(
                    f"{self.node}'s snapshot up to entry {index} has no record of request {seq} of "
                    f"{client}, which entry {first_index} applied",
                    code="raft-invalid-snapshot",
                    node=self.node,
                    steps=[
                        cite.entry(None, first_index),
                        cite.commit(None, first_index),
                        cite.snapshot(self.node, index),
                    ],
                )

    def _receive_read(self, source: NodeId, read: KvRead[Any]) -> None:
        self.begin_read((source, read.seq))

    def _send_reply(self, client: NodeId, reply: KvReply[Any]) -> None:
        """Check a read, or that a write's reply is that of its first committed entry."""
        request = (client, reply.seq)
        if self.reads.has_arrived(request):
            self.check_read(request, reply.position, f"a read of {client}")
            return
        index = position_to_index(reply.position)
        self.check_committed(index, "acknowledged the write in")
        first_index = self._first_indexes.get(request)
        if first_index is None and index > self.disk.snapshot_index:  # Committed in this step.
            entry = self.disk.entries[index - self.disk.snapshot_index - 1]
            if (entry.client, entry.seq) == request:
                return
        if index != first_index:
            raise InvariantViolationError(
                f"{self.node} answered request {reply.seq} of {client} with the result of entry "
                f"{index}, which is not the first entry of that request",
                code="raft-wrong-reply",
                node=self.node,
                steps=[cite.entry(self.node, index), cite.entry(self.node, first_index or 0)],
            )
