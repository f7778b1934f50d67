"""Track which of a simulated node's data would survive a power failure.

The model is that of docs/faults.md. Creations, renames and deletions are durable at once. A sync
stores what its file held when the sync began, and only once it ends. The files themselves are real,
and their durable contents are kept in memory.
"""

from __future__ import annotations

import os
import resource
import shutil
import stat
import threading
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

from weaklink.apps.simulation.synced_file import Snapshot, SyncedFile
from weaklink.harness.drivers.live.disks.power_loss import (
    PAGE_BYTES,
    apply_power_loss,
    have_same_contents,
)
from weaklink.harness.drivers.live.disks.sparse_files import copy_file

FileId = tuple[int, int]  # The device and the inode.
# Names the file in which a shim lists the syncs that it cannot report at once.
SYNC_LIST_VARIABLE = "WEAKLINK_SYNCED"
ALL_FILES: FileId = (0, 0)  # As in the shims.
# Deleted files are looked for when the number of open ones has doubled, and exceeds this.
MIN_FILES_TO_SWEEP = 16


class DurabilityTracker:
    """The durable state of a directory tree. Initially all its files count as empty.

    The creator must call `close`. Another thread may report syncs and blind spots.

    Attributes:
        sync_list: The file in which the shims list syncs. Each line is a `FileId`.
    """

    def __init__(self, root: Path) -> None:
        """Prepare to track the files under `root`, and raise the limit on open files."""
        # Each synced file is kept open, and PostgreSQL has thousands.
        hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
        self._root = root.resolve()
        self.sync_list = Path(f"{self._root}.synced")
        self._lock = threading.RLock()
        self._list_offset = 0
        self._files: dict[FileId, SyncedFile] = {}
        self._fds: dict[FileId, int] = {}  # They also prevent the reuse of these inodes.
        self._unnamed: set[FileId] = set()  # Files of O_TMPFILE, which may still get a name.
        self._sweep_at = MIN_FILES_TO_SWEEP
        self._running_syncs: dict[int, list[tuple[SyncedFile, Snapshot]]] = {}
        self._sync_count = 0
        self._blind_spots: list[str] = []  # What may be syncing files unobserved.
        self._unreadable: set[FileId] = set()  # Files that were synced, but could not be opened.

    def begin_sync(self, file_id: FileId, path: str = "", span: range | None = None) -> int:
        """Remember what a sync covers, and return the number with which to end it.

        Args:
            file_id: The file, or ALL_FILES.
            path: A path that may lead to the file. One without a name can be found only so.
            span: The bytes that are synced, if not all.
        """
        with self._lock:
            self._forget_deleted_files()
            paths = dict(self._list_files()) if file_id == ALL_FILES else {file_id: path}
            snapshots = []
            for each_id, each_path in paths.items():
                if self._open(each_id, each_path):
                    file = self._files[each_id]
                    snapshots.append(
                        (file, file.begin_sync(_read_snapshot(self._fds[each_id], span)))
                    )
            self._sync_count += 1
            self._running_syncs[self._sync_count] = snapshots
            return self._sync_count

    def end_sync(self, number: int) -> None:
        """Make the data durable that `begin_sync` remembered."""
        with self._lock:
            for file, snapshot in self._running_syncs.pop(number, ()):
                file.end_sync(snapshot)

    def sync(self, file_id: FileId = ALL_FILES, path: str = "", span: range | None = None) -> None:
        """Begin and end a sync."""
        self.end_sync(self.begin_sync(file_id, path, span))

    def apply_listed_syncs(self) -> None:
        """Sync the files that the shims have newly listed, with their current contents."""
        try:
            with open(self.sync_list, "rb", buffering=0) as file:
                file.seek(self._list_offset)
                *lines, _unfinished = file.read().split(b"\n")
        except FileNotFoundError:
            return
        self._list_offset += sum(len(line) + 1 for line in lines)
        file_ids = {(int(device), int(inode)) for device, inode in map(bytes.split, lines)}
        if ALL_FILES in file_ids:
            self.sync()
            return
        with self._lock:
            paths = dict(self._list_files()) if file_ids - self._files.keys() else {}
            for file_id in file_ids & (self._files.keys() | paths.keys()):
                self.sync(file_id, paths.get(file_id, ""))

    def begin_blind_spot(self, cause: str) -> None:
        """Record that `cause`, such as "the child process cp", may sync any file unobserved."""
        with self._lock:
            self._blind_spots.append(cause)

    def end_blind_spot(self, cause: str) -> None:
        """Make all current data durable, because `cause` may have synced it."""
        with self._lock:
            with suppress(ValueError):  # A power failure has ended it already.
                self._blind_spots.remove(cause)
            self._assume_synced(cause)

    def apply_power_loss(
        self, torn: bool, tear_fraction: float
    ) -> tuple[dict[str, int], list[str]]:
        """Revert the files to their synced contents. If `torn`, keep a part of the rest.

        Returns:
            The counts of `power_loss.apply_power_loss`, and each cause for which data was kept
                without an observed sync.
        """
        durable = Path(f"{self._root}.left")
        with self._lock, ExitStack() as stack:
            files = list(self._list_files())
            for _, path in files:
                _allow_access(path, stack)
            self.apply_listed_syncs()
            for cause in dict.fromkeys(self._blind_spots):
                self._assume_synced(cause)
            for file_id in self._unreadable:
                self._assume_synced("a file that Weaklink may not read", file_id)
            causes = self._write_durable_files(files, durable)
            counts = apply_power_loss(self._root, durable, torn, tear_fraction)
            for path in dict(files).values():
                _restore_contents(durable / os.path.relpath(path, self._root), Path(path))
            shutil.rmtree(durable)
            self._forget_all()
            self.sync()
        return counts, sorted(causes)

    def close(self) -> None:
        """Close the synced files, and delete the list of syncs."""
        with self._lock:
            self._forget_all()
        self.sync_list.unlink(missing_ok=True)

    def _forget_all(self) -> None:
        for fd in self._fds.values():
            os.close(fd)
        self._fds.clear()
        self._files.clear()
        self._unnamed.clear()
        self._unreadable.clear()
        self._running_syncs.clear()
        self._blind_spots.clear()

    def _list_files(self) -> Iterator[tuple[FileId, str]]:
        """Yield each regular file in the tree, once for each of its names."""
        for directory, _, names in os.walk(self._root):
            for name in names:
                path = f"{directory}/{name}"
                with suppress(OSError):  # A process that is not simulated has removed it.
                    status = os.lstat(path)
                    if stat.S_ISREG(status.st_mode):
                        yield (status.st_dev, status.st_ino), path

    def _open(self, file_id: FileId, path: str) -> bool:
        """Start tracking a file, through `path` or a name in the tree. Return whether it worked."""
        if file_id in self._files:
            return True
        is_forbidden = False
        for candidate in self._list_candidates(file_id, path):
            try:
                status = os.stat(candidate)
                if (status.st_dev, status.st_ino) == file_id:
                    self._track(file_id, os.open(candidate, os.O_RDONLY))
                    return True
            except FileNotFoundError:
                continue
            except PermissionError:
                is_forbidden = True
        if is_forbidden:  # Otherwise it was deleted, or is outside the tree.
            self._unreadable.add(file_id)
        return False

    def _list_candidates(self, file_id: FileId, path: str) -> Iterator[str]:
        yield path
        yield from (name for each_id, name in self._list_files() if each_id == file_id)

    def _track(self, file_id: FileId, fd: int) -> None:
        self._fds[file_id] = fd
        self._files[file_id] = SyncedFile()
        if not os.fstat(fd).st_nlink:
            self._unnamed.add(file_id)

    def _forget_deleted_files(self) -> None:
        """Close the files that have lost their last name, once there may be many."""
        self._unnamed = {file_id for file_id in self._unnamed if not self._has_name(file_id)}
        if len(self._files) < self._sweep_at:
            return
        for file_id in self._files.keys() - self._unnamed:
            if not self._has_name(file_id):
                del self._files[file_id]
                os.close(self._fds.pop(file_id))
        self._sweep_at = max(MIN_FILES_TO_SWEEP, 2 * len(self._files))

    def _has_name(self, file_id: FileId) -> bool:
        return os.fstat(self._fds[file_id]).st_nlink > 0

    def _assume_synced(self, cause: str, only: FileId = ALL_FILES) -> None:
        """Make the current contents of the files durable, and blame `cause` where they were not."""
        for file_id, path in self._list_files():
            if only in (ALL_FILES, file_id) and self._open(file_id, path):
                self._files[file_id].assume_synced(_read_snapshot(self._fds[file_id]), cause)

    def _write_durable_files(self, files: list[tuple[FileId, str]], directory: Path) -> set[str]:
        """Write the synced contents into a new tree, and return the causes of assumed syncs."""
        causes: set[str] = set()
        directory.mkdir()
        for file_id, path in files:
            file = self._files.get(file_id) or SyncedFile()
            copy = directory / os.path.relpath(path, self._root)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(file.read_durable())
            causes |= file.assumed_causes
        return causes


def _read_snapshot(fd: int, span: range | None = None) -> Snapshot:
    """Read a whole file, or the pages that overlap `span`."""
    size = os.fstat(fd).st_size
    with open(fd, "rb", closefd=False) as file:
        if span is None:
            file.seek(0)
            return Snapshot(size, 0, file.read())
        start = min(span.start - span.start % PAGE_BYTES, size)
        end = min(span.stop + -span.stop % PAGE_BYTES, size)
        holes = tuple(_list_holes(fd, size))
    return Snapshot(size, start, os.pread(fd, end - start, start), holes)


def _list_holes(fd: int, size: int) -> Iterator[range]:
    """Yield the ranges of a file that have not been written since they were added to it."""
    offset = 0
    while offset < size and (start := os.lseek(fd, offset, os.SEEK_HOLE)) < size:
        try:
            offset = os.lseek(fd, start, os.SEEK_DATA)
        except OSError:  # No data follows.
            offset = size
        yield range(start, offset)


def _allow_access(path: str, stack: ExitStack) -> None:
    """Let the owner read and write a file until `stack` closes."""
    if not os.access(path, os.R_OK | os.W_OK):
        mode = os.stat(path).st_mode
        os.chmod(path, mode | stat.S_IRUSR | stat.S_IWUSR)
        stack.callback(os.chmod, path, mode)


def _restore_contents(source: Path, target: Path) -> None:
    """Overwrite a file in place, and keep its simulated timestamps."""
    if not have_same_contents(source, target):
        status = target.stat()
        copy_file(source, target)
        os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))
