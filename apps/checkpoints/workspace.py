"""The files of local programs in a run that saves or restores checkpoints.

Programs store absolute paths, so all runs of a store keep their files at the same path. Each mounts
a private directory there. Without a mount namespace, the runs must take turns instead.
"""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Collection
from contextlib import ExitStack, suppress
from pathlib import Path

from weaklink.apps.checkpoints.file_snapshots import FileSnapshot, SnapshotWriter
from weaklink.apps.codes import AppErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.processes.libc import LIBC, call_libc
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory, remove_tree
from weaklink.harness.drivers.live.programs.working_directories import (
    ChangeStorage,
    WorkingDirectories,
)

# A smaller checkpoint is restored to memory, where a database's recovery syncs its files for free.
MAX_MEMORY_BYTES = 256 * 10**6
_MS_BIND = 0x1000
_MNT_DETACH = 2


class CheckpointWorkspace:
    """The directories that a checkpoint covers. The creator must call `close`.

    Attributes:
        scratch: A directory on the same mount as the others. Files directly in it are not saved.
        nodes: The parent of the directories of nodes and jobs.
        home: The run's HOME and TMPDIR.
        cwd_changes: Where `WorkingDirectories` keeps its copies, and the changes to its overlays.
    """

    def __init__(self, store: Path) -> None:
        self.store = store.resolve()
        self.scratch = self.store / "_run"
        self._root = self.scratch / "fs"
        self.nodes = self._root / "nodes"
        self.home = self._root / "home"
        self.cwd_changes = self._root / "cwd"
        self.writer = SnapshotWriter(self._root)
        self._cleanup = ExitStack()

    def open(self, checkpoint: Path | None) -> None:
        """Create the directories. Call this in the run's thread, before any process starts.

        Args:
            checkpoint: The checkpoint whose files they get, or None to leave them empty.

        Raises:
            OSError: If that fails, or if another run is using the directories.
        """
        snapshot = FileSnapshot(checkpoint) if checkpoint else None
        if unshare.has_private_mounts():
            self.scratch.mkdir(exist_ok=True)
            is_small = snapshot is not None and snapshot.size <= MAX_MEMORY_BYTES
            if not (is_small and self._mount_memory()):
                self._mount_directory()
        else:
            self._take_turn()

        self._root.mkdir()
        if snapshot:
            snapshot.restore(self._root)
        else:
            for directory in (self.nodes, self.home, self.cwd_changes):
                directory.mkdir(mode=0o700)

    def close(self) -> None:
        """Remove the directories, once the run's processes have ended."""
        self._cleanup.close()

    def _mount_memory(self) -> bool:
        """Mount a tmpfs, and return whether that was possible."""
        target = os.fsencode(self.scratch)
        with suppress(OSError), ExitStack() as mount:
            call_libc("mount", b"tmpfs", target, b"tmpfs", 0, b"mode=700")
            mount.callback(LIBC.umount2, target, _MNT_DETACH)
            # Overlays need these attributes, and databases O_DIRECT. Both came with Linux 6.6.
            os.setxattr(target, "user.weaklink", b"")
            self._cleanup.push(mount.pop_all())
            return True
        return False

    def _mount_directory(self) -> None:
        source = self._cleanup.enter_context(ScratchDirectory())
        target = os.fsencode(self.scratch)
        call_libc("mount", os.fsencode(source), target, None, _MS_BIND, None)
        self._cleanup.callback(LIBC.umount2, target, _MNT_DETACH)

    def _take_turn(self) -> None:
        lock = os.open(self.store, os.O_RDONLY)
        self._cleanup.callback(os.close, lock)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            message = "without mount namespaces, only one run at a time can use checkpoints"
            raise OSError(errno.EBUSY, message) from None
        remove_tree(self.scratch)  # The previous run may have been killed.
        self.scratch.mkdir()
        self._cleanup.callback(remove_tree, self.scratch)


class WorkspaceDirectories(WorkingDirectories):
    """Stores the changes to `cwd` in a workspace, which may already have those of a checkpoint."""

    def __init__(self, run_dir: Path, workspace: CheckpointWorkspace) -> None:
        super().__init__(run_dir)
        self._workspace = workspace

    def _create_storage(self) -> ChangeStorage:
        return ChangeStorage(self._workspace.cwd_changes, self._workspace.scratch, self._kept)

    def _check_storage(self, store: ChangeStorage, used: Collection[Path]) -> None:
        """Raise InfrastructureError if the programs would not see some restored changes."""
        if any(os.listdir(path) for path in store.changes.iterdir() if path not in used):
            raise InfrastructureError(
                "the links or mounts in `cwd` have changed since the checkpoint was saved",
                code=AppErrorCode.CHECKPOINT_UNAVAILABLE,
            )
