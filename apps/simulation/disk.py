"""Track which of a simulated node's data would survive a power failure.

The model is a journaling file system. Syncing a file makes its contents durable, along with every
directory entry under the data directory. Later creations, renames and removals are not durable. The
files themselves are real; their durable state is kept in memory.
"""

from __future__ import annotations

import os
import resource
import shutil
from collections.abc import Collection, Iterable
from pathlib import Path

from weaklink.harness.drivers.live.disks.power_loss import apply_power_loss


class DurabilityTracker:
    """The durable state of a directory tree. Initially nothing is durable."""

    def __init__(self, root: Path) -> None:
        """Prepare to track which file data under `root` would survive a power loss.

        This also raises the process's limit on open files, because each synced file is kept open.
        """
        # Each synced file is kept open, and PostgreSQL has thousands.
        hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
        self._root = str(root.resolve())
        self._directories: list[str] = []
        # By path: the inode of a regular file, or the target of a symbolic link.
        self._entries: dict[str, int | str] = {}
        self._synced_contents: dict[int, bytes] = {}  # By inode.
        # By inode. Synced files are kept open, so that their inodes are not reused.
        self._pinned_fds: dict[int, int] = {}

    def sync(self, path: str = "") -> None:
        """Make the contents of `path`, and all directory entries, survive a simulated power loss.

        An empty `path` means all files. A path outside the tracked directory is ignored.
        """
        if not path or self._contains(path):
            self._snapshot_entries()
            self._save_contents([path] if path else self._entries)

    def sync_earlier(self, files: Collection[tuple[str, int]]) -> None:
        """Apply `sync` to files that may have been renamed since, given as `(path, inode)`."""
        if any(self._contains(path) for path, _ in files):
            inodes = {inode for _, inode in files}
            self._snapshot_entries()
            self._save_contents(name for name, inode in self._entries.items() if inode in inodes)

    def _contains(self, path: str) -> bool:
        return f"{path}/".startswith(f"{self._root}/")

    def _save_contents(self, names: Iterable[str]) -> None:
        """Record the contents of these files as durable, and forget the files that were removed."""
        for name in names:
            if isinstance(inode := self._entries.get(name), int):
                self._synced_contents[inode] = Path(name).read_bytes()
                if inode not in self._pinned_fds:
                    self._pinned_fds[inode] = os.open(name, os.O_RDONLY)
        for inode in self._pinned_fds.keys() - set(self._entries.values()):
            del self._synced_contents[inode]
            os.close(self._pinned_fds.pop(inode))

    def _snapshot_entries(self) -> None:
        """Record all current file and directory names as those that survive a power loss."""
        previous = self._entries
        self._directories = []
        self._entries = {}
        pending = [self._root]
        while pending:
            directory = pending.pop()
            try:
                entries = list(os.scandir(directory))
            except OSError:  # The program has removed the root, or made a directory unreadable.
                continue
            self._directories.append(directory)
            for entry in entries:
                if entry.is_file(follow_symlinks=False):
                    # A listing's inode numbers save a stat, but some file systems omit them.
                    is_known = previous.get(entry.path) == entry.inode()
                    self._entries[entry.path] = entry.inode() if is_known else entry.stat().st_ino
                elif entry.is_symlink():
                    self._entries[entry.path] = os.readlink(entry.path)
                elif entry.is_dir():
                    pending.append(entry.path)

    def apply_power_loss(self, torn: bool, tear_fraction: float) -> dict[str, int]:
        """Simulate a power loss by reverting the tracked files to their last synced state.

        If `torn`, part of the unsynced data survives. See `power_loss.apply_power_loss`.

        Returns:
            Counts of the lost data, keyed by what was counted.
        """
        root = Path(self._root)
        durable = Path(f"{self._root}.left")
        for directory in (self._root, *self._directories):
            (durable / os.path.relpath(directory, root)).mkdir(exist_ok=True)
            if os.path.exists(directory):  # PostgreSQL requires a private data directory.
                shutil.copymode(directory, durable / os.path.relpath(directory, root))
        for name, inode in self._entries.items():
            path = durable / os.path.relpath(name, root)
            if isinstance(inode, str):
                path.symlink_to(inode)
                continue
            path.write_bytes(self._synced_contents.get(inode, b""))
            if os.path.exists(name):
                shutil.copystat(name, path)
        lost = apply_power_loss(root, durable, torn, tear_fraction)
        shutil.rmtree(root)
        durable.rename(root)
        self.sync()
        return lost

    def close(self) -> None:
        """Close the synced files, which are kept open so that their inodes are not reused."""
        for fd in self._pinned_fds.values():
            os.close(fd)
        self._pinned_fds.clear()
