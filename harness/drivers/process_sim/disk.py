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

from weaklink.harness.drivers.live.disks.power_loss import cut


class Disk:
    """What is durable of a folder of files, of which nothing is at first."""

    def __init__(self, folder: Path) -> None:
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]  # PostgreSQL has thousands of files
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        self._folder = str(folder.resolve())
        self._folders: list[str] = []
        self._names: dict[str, int | str] = {}  # of files: their inodes; of links: where they lead
        self._contents: dict[int, bytes] = {}  # by inode, of files that were synced
        self._held: dict[int, int] = {}  # these, opened, so that no other file gets their inodes

    def sync(self, path: str = "") -> None:
        """A program has synced this file or folder; all files for ""."""
        if path and not f"{path}/".startswith(f"{self._folder}/"):
            return
        self._look()
        for name, inode in self._names.items():
            if isinstance(inode, int) and path in ("", name):
                self._contents[inode] = Path(name).read_bytes()
                if inode not in self._held:
                    self._held[inode] = os.open(name, os.O_RDONLY)
        for inode in self._held.keys() - set(self._names.values()):
            del self._contents[inode]
            os.close(self._held.pop(inode))

    def _look(self) -> None:
        """Take down all names as they are now."""
        self._folders, self._names = [], {}
        for folder, inner, names in os.walk(self._folder):  # links to folders are among the inner
            self._folders.append(folder)
            for name in [os.path.join(folder, name) for name in (*inner, *names)]:
                status = os.lstat(name)
                if stat.S_ISREG(status.st_mode):
                    self._names[name] = status.st_ino
                elif stat.S_ISLNK(status.st_mode):
                    self._names[name] = os.readlink(name)

    def lose(self, torn: bool, share: float) -> dict[str, int]:
        """Power was cut: leave what is durable, and if `torn` a part of the rest. What was lost
        (live.disks.cut)."""
        here, left = Path(self._folder), Path(f"{self._folder}.left")
        for folder in (self._folder, *self._folders):
            (left / os.path.relpath(folder, here)).mkdir(exist_ok=True)
            if os.path.exists(folder):  # PostgreSQL begins only in one that is nobody else's
                shutil.copymode(folder, left / os.path.relpath(folder, here))
        for name, inode in self._names.items():
            path = left / os.path.relpath(name, here)
            if isinstance(inode, str):
                path.symlink_to(inode)
                continue
            path.write_bytes(self._contents.get(inode, b""))
            if os.path.exists(name):
                shutil.copystat(name, path)
        lost = cut(here, left, torn, share)
        shutil.rmtree(here)
        left.rename(here)
        self.sync()
        return lost

    def close(self) -> None:
        """Forget all."""
        for file in self._held.values():
            os.close(file)
        self._held.clear()
