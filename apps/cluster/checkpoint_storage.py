"""How a platform copies the files of its nodes into a checkpoint, and back."""

from __future__ import annotations

import asyncio
from pathlib import Path

from weaklink.apps.checkpoints.store import CheckpointError
from weaklink.apps.checkpoints.workspace import CheckpointWorkspace
from weaklink.harness.drivers.live.platforms.platform import Platform
from weaklink.harness.drivers.live.processes.child_runtime import await_shielded


class CheckpointStorage:
    """Copies the files of a platform's nodes. This one is for platforms that cannot.

    Attributes:
        pauses_in_parallel: Whether pausing a node takes so long that all are paused at once.
    """

    pauses_in_parallel = False

    def open(self, checkpoint: Path | None) -> None:
        """Prepare the nodes' files before any process starts, or raise OSError.

        They are those of `checkpoint`, unless it is None.
        """

    async def prepare(self) -> None:
        """Get ready to save the running nodes, or raise CheckpointError."""
        raise CheckpointError("only live programs on a local Linux machine can be copied")

    async def save(self, directory: Path) -> None:
        """Copy the paused nodes' files to a checkpoint, or raise OSError or CheckpointError."""
        raise NotImplementedError

    def close(self) -> None:
        """Release what `open` has created, once the run's processes have ended."""


class WorkspaceStorage(CheckpointStorage):
    """Keeps the files of local programs in a workspace, which is copied as a whole."""

    def __init__(self, workspace: CheckpointWorkspace, platform: Platform) -> None:
        self._workspace = workspace
        self._platform = platform

    def open(self, checkpoint: Path | None) -> None:
        workspace = self._workspace
        placement = self._platform.placement
        assert placement.reaper
        workspace.open(checkpoint)
        placement.reaper.move_home(workspace.home)
        for node, member in placement.nodes.items():
            member.directory = str(workspace.nodes / node)

    async def prepare(self) -> None:
        if self._platform.disks.backend:
            raise CheckpointError("disks that are prepared for faults cannot be copied")

    async def save(self, directory: Path) -> None:
        await await_shielded(asyncio.to_thread(self._workspace.writer.save, directory))

    def close(self) -> None:
        self._workspace.close()
