"""Tell from the nodes' files and the faults' reports whether an episode has had its effect.

These are guesses. They decide for how long a fault lasts, and never a verdict.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import FileSizes

SECTOR_BYTES = 512  # A disk writes this much atomically, so only a longer write can be torn.
SYNC_WINDOW = 50 * MS  # A write that is this recent still waits for a slowed sync.
# The first snapshot may come so early that the tail of the log still has what a node lacks.
SNAPSHOTS_NEEDED = 2
SNAPSHOT_TIME = 200 * MS  # The changes of files within this time belong to one snapshot.


class FileChanges:
    """Follows the sizes of some nodes' files."""

    def __init__(self) -> None:
        self._files: dict[NodeId, FileSizes] = {}
        self._split_at: dict[NodeId, Nanos] = {}
        self._snapshot_at: dict[NodeId, Nanos] = {}
        self._snapshot_counts: Counter[NodeId] = Counter()

    def record(self, now: Nanos, files_by_node: Mapping[NodeId, FileSizes]) -> None:
        """Compare the files of each node with those that it had at the previous call."""
        for node, files in files_by_node.items():
            earlier = self._files.get(node, files)
            self._files[node] = files
            if _has_grown_past_sector(earlier, files):
                self._split_at[node] = now
            is_new = node not in self._snapshot_at or now > self._snapshot_at[node] + SNAPSHOT_TIME
            if is_new and _has_discarded_data(earlier, files):
                self._snapshot_at[node] = now
                self._snapshot_counts[node] += 1

    def list_splitting_nodes(self, now: Nanos) -> Collection[NodeId]:
        """Return the nodes that have just written across the boundary of a sector."""
        return [node for node, time in self._split_at.items() if now <= time + SYNC_WINDOW]

    @property
    def snapshot_count(self) -> int:
        """The most snapshots that any node has taken."""
        return max(self._snapshot_counts.values(), default=0)


def _has_grown_past_sector(earlier: FileSizes, files: FileSizes) -> bool:
    """Return whether a file has grown into another sector. One that was empty is never torn."""
    for name, earlier_size in earlier.items():
        next_boundary = (earlier_size // SECTOR_BYTES + 1) * SECTOR_BYTES
        if earlier_size and files.get(name, 0) > next_boundary:
            return True
    return False


def _has_discarded_data(earlier: FileSizes, files: FileSizes) -> bool:
    """Return whether more than a sector of a file is gone, as when a log is compacted."""
    return any(size - files.get(name, 0) > SECTOR_BYTES for name, size in earlier.items())
