"""The disk of a simulated machine: what is left of a node's files when power is cut.

It is what a journalling file system leaves. A sync of a file makes its contents durable, and with
them every name in the folder: what was created, renamed or removed since then is not so. Files are
the machine's own, and what is durable of them is remembered here."""

from __future__ import annotations

import os
import resource
import shutil
import stat
from pathlib import Path

from weaklink.harness.drivers.live.disks.power_loss import apply_power_loss


class DurabilityTracker:
    """What is durable of a folder of files, of which nothing is at first."""

    def __init__(self, root: Path) -> None:
        # PostgreSQL has thousands of files
        hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
        self._root = str(root.resolve())
        self._directories: list[str] = []
        # of files: their inodes; of links: where they lead
        self._entries: dict[str, int | str] = {}
        self._synced_contents: dict[int, bytes] = {}  # by inode, of files that were synced
        # these, opened, so that no other file gets their inodes
        self._pinned_fds: dict[int, int] = {}

    def sync(self, path: str = "") -> None:
        """A program has synced this file or folder; all files for ""."""
        if path and not f"{path}/".startswith(f"{self._root}/"):
            return
        self._snapshot_entries()
        for name, inode in self._entries.items():
            if isinstance(inode, int) and path in ("", name):
                self._synced_contents[inode] = Path(name).read_bytes()
                if inode not in self._pinned_fds:
                    self._pinned_fds[inode] = os.open(name, os.O_RDONLY)
        for inode in self._pinned_fds.keys() - set(self._entries.values()):
            del self._synced_contents[inode]
            os.close(self._pinned_fds.pop(inode))

    def _snapshot_entries(self) -> None:
        """Take down all names as they are now."""
        self._directories, self._entries = [], {}
        # links to folders are among the inner
        for directory, subdirectories, names in os.walk(self._root):
            self._directories.append(directory)
            for name in [os.path.join(directory, name) for name in (*subdirectories, *names)]:
                status = os.lstat(name)
                if stat.S_ISREG(status.st_mode):
                    self._entries[name] = status.st_ino
                elif stat.S_ISLNK(status.st_mode):
                    self._entries[name] = os.readlink(name)

    def apply_power_loss(self, torn: bool, tear_fraction: float) -> dict[str, int]:
        """Power was cut: leave what is durable, and if `torn` a part of the rest. What was lost
        (live.disks.cut)."""
        root, durable = Path(self._root), Path(f"{self._root}.left")
        for directory in (self._root, *self._directories):
            (durable / os.path.relpath(directory, root)).mkdir(exist_ok=True)
            if os.path.exists(directory):  # PostgreSQL begins only in one that is nobody else's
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
        """Forget all."""
        for fd in self._pinned_fds.values():
            os.close(fd)
        self._pinned_fds.clear()
