"""The disk backend for simulated programs.

The simulator tracks what they sync (see apps/simulation/disk.py). The node's processes
read slow-disk and full-disk faults from the usual control file (see disk_control.py).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path

from weaklink.apps.simulation.backend.hosts import SimulatedHosts, call_simulator
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.drivers.live.disks.backends import ExternalDisks
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.trigger_poller import FileStats
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.platforms.host import Host
from weaklink.harness.drivers.live.programs.working_directories import (
    ChangeStorage,
    WorkingDirectories,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import Nemesis


class SimulatedProgramDisks(ExternalDisks):
    """The disks of simulated programs, to which the option `disk_backend` does not apply."""

    def __init__(self, nemesis: Nemesis, options: LiveOptions) -> None:
        super().__init__(nemesis, options)
        self._unobserved: dict[NodeId, set[str]] = {}  # Why power failures have spared data.

    async def select_backend(self, hosts: Sequence[Host]) -> None:
        """Use the simulator's disks, if the plan has disk faults."""
        if self._disk_actions:
            self.backend = SimulatedHosts.kind

    async def mount(self, member: ClusterMember) -> Sequence[str]:
        """Start tracking syncs in a node's data directory, and return an empty command prefix.

        Raises:
            InfrastructureError: If the simulator cannot track them.
        """
        if self.backend:
            try:
                call_simulator("track durability", member.name, member.directory)
            except InfrastructureError as error:
                raise error.with_context(f"node {member.name}", node=member.name) from None
        return ()

    async def sync_running_node(self, member: ClusterMember) -> None:
        """Sync all files of a running node."""
        await self.sync_mount(member)

    async def sync_mount(self, member: ClusterMember) -> None:
        """Make the current contents of a node's data directory survive a power failure."""
        if self.backend:
            call_simulator("sync all", member.name)

    async def discard_unsynced(
        self, member: ClusterMember, *, torn: bool, fraction: float
    ) -> dict[str, int]:
        """Have the simulator revert the files of a stopped node to their last synced contents."""
        lost, causes = call_simulator("power loss", member.name, torn, fraction)
        if causes:
            self._unobserved.setdefault(member.name, set()).update(causes)
        return {"lost": lost.pop("files"), **lost}

    def find_gaps(self) -> list[Gap]:
        """Return a gap for each node that kept data because its syncs could not be seen."""
        return [
            Gap(
                GapCode.DISK_NOT_OBSERVED,
                f"power failures spared data of {node}, because the simulator cannot see the syncs "
                f"of {sanitize_line(' or of '.join(sorted(causes)))}",
                "Run the plan with `--driver live`.",
            )
            for node, causes in self._unobserved.items()
        ]


class SimulatedWorkingDirectories(WorkingDirectories):
    """Leaves the overlays to the simulator, and copies the directories that it cannot protect."""

    def _select_paths(self, directories: Collection[str]) -> list[Path]:
        paths = super()._select_paths(directories)
        return [path for path in paths if not call_simulator("protect", str(path))]

    def _mount_overlays(self, paths: Collection[Path], store: ChangeStorage) -> bool:
        return False


class FileSizeScanner:
    """Scans one node's data files. Their inodes and timestamps would differ between replays."""

    def __init__(self) -> None:
        self._stats: FileStats | None = None

    async def stat_files(self, member: ClusterMember) -> FileStats:
        """Return the result of `host_files.stat_files`, with only the sizes."""
        only_if_changed = self._stats is not None
        sizes = call_simulator("file sizes", member.data_dir, only_if_changed)
        if sizes is not None:
            self._stats = {path: [0, 0, size] for path, size in sizes.items()}
        return self._stats or {}
