"""The tracker's part of the backend `syscalls`: what a node's calls do to its synced copies.

The tracker sees a call before it runs, and never learns its result.
"""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import lru_cache, partial
from pathlib import Path

from weaklink.harness.drivers.live.disks import disk_calls, disk_log, seccomp, synced_copies
from weaklink.harness.drivers.live.disks.change_log import ChangeLog
from weaklink.harness.drivers.live.disks.disk_calls import Effect, FileAccess
from weaklink.harness.drivers.live.disks.disk_control import (
    ERROR_COUNT_SLOT,
    ERRORS_LEFT_SLOT,
    FAILING_CALL_SLOT,
    FAILING_SYNC,
    FAILING_WRITE,
    FULL_SLOT,
    GLOB_SLOT,
    LAST_ERROR_TIME_SLOT,
    REJECTED_WRITES_SLOT,
    STALE_CACHE_SLOT,
)
from weaklink.harness.drivers.live.disks.seccomp import EXECUTE, SUCCEED, InterceptedCall
from weaklink.harness.drivers.live.disks.seccomp_filter import FILE_SYNCS, FILE_SYSTEM_SYNCS
from weaklink.harness.drivers.live.disks.sparse_files import WHOLE_FILE
from weaklink.harness.drivers.live.disks.synced_copies import SEEN, WHOLE, Capture, SyncedCopies

NO_THREAD = 0  # Stands for the kernel as the writer of a request of AIO, whose end goes unseen.
# Nothing shows when these calls have written: they return early, or sleep while they await input.
UNTRACEABLE_CALLS = ("io_submit", "mmap", "sendfile", "splice")
MIN_FILES_TO_PRUNE = 256  # Looking for deleted files costs a system call for each file.
CACHED_THREADS = 256  # Few enough that an entry is gone before Linux reuses its number.


class TrackedFile:
    """A file that the node has used. The tracker keeps it open, so its inode is not reused.

    Attributes:
        fd: The tracker's descriptor.
        was_named: Whether it has had a name. A file of O_TMPFILE may get one later.
        is_seen: Whether it has the mark SEEN.
        is_whole: Whether it has the mark WHOLE.
        is_mapped: Whether it has been mapped for writing.
        changes: What the next capture must copy.
        sync_writers: The threads whose synchronous writes may be in progress.
        users: The processes that have written to it or synced it.
        later_writes: For each sync of it that has yet to end, the spans that were written since.
        owed_errors: The process and the number of each descriptor that has yet to report a
            failed sync.
    """

    def __init__(self, path: str | Path) -> None:
        self.fd = os.open(path, os.O_RDONLY)
        status = os.fstat(self.fd)
        self.inode = status.st_ino
        self.was_named = status.st_nlink > 0
        self.is_seen = False
        self.is_whole = False
        self.is_mapped = False
        self.changes = ChangeLog()
        self.sync_writers: set[int] = set()
        self.users: set[int] = set()
        self.later_writes: dict[Capture, list[range]] = {}
        self.owed_errors: set[tuple[int, int]] = set()

    def collect_changes(self, caller: int = NO_THREAD) -> list[range]:
        """Return the changes for a capture. The thread `caller` is known not to be writing."""
        return self.changes.collect(
            os.fstat(self.fd), lambda tid: tid != caller and _may_be_writing(tid)
        )


class TrackedDisk:
    """Keeps the synced copies of one node, and applies the faults in its `control` slots."""

    def __init__(self, node_dir: Path, data_dir: Path, control: memoryview) -> None:
        self._node_dir = node_dir
        self._data_dir = data_dir
        self._control = control
        self._device = node_dir.stat().st_dev
        synced_copies.prepare_copies(node_dir / synced_copies.COPIES_DIR, data_dir)
        self._copies = SyncedCopies(node_dir / synced_copies.COPIES_DIR)
        self._files: dict[int, TrackedFile] = {}
        self._open_captures: dict[Capture, TrackedFile] = {}
        self._prune_threshold = MIN_FILES_TO_PRUNE
        self._track_data_files()

    def tidy(self, *, is_idle: bool) -> None:
        """Serve `request_sync`. If no sync is pending, also let go of what is no longer needed."""
        request = self._copies.directory / synced_copies.SYNC_REQUEST_FILE
        if request.exists():
            for file in self._track_data_files():
                self._copies.store(self._copies.capture(file.fd, file.collect_changes()))
            request.unlink()
        if not is_idle:
            return
        while self._open_captures:  # Their calls were aborted.
            capture, file = self._open_captures.popitem()
            del file.later_writes[capture]
            self._copies.discard(capture)
        if len(self._files) > self._prune_threshold:
            for file in list(self._files.values()):
                if file.was_named and not os.fstat(file.fd).st_nlink:
                    self._copies.forget(file.inode)
                    os.close(self._files.pop(file.inode).fd)
            self._prune_threshold = len(self._files) + MIN_FILES_TO_PRUNE

    def begin(self, call: InterceptedCall) -> int | Callable[[], int]:
        """Return the answer to a call, or for a sync, a function that ends it and answers."""
        if call.name == "io_uring_setup":  # Programs then do what they do on older kernels.
            disk_log.record_once(self._node_dir, disk_log.REFUSED, call.name)
            return errno.ENOSYS
        if call.name in FILE_SYSTEM_SYNCS:
            return self._begin_sync_of_all(call)
        if call.name == "truncate":  # It is rare, and Yama may hide its path.
            for file in self._files.values():
                file.changes.record(call.tid, WHOLE_FILE, os.fstat(file.fd))
            return EXECUTE

        endings = []
        for access in disk_calls.list_accesses(call, self._device):
            name = self._find_name(access.path)
            if name is not None and (error := self._find_write_error(access.effect, name)):
                return error
            if ending := self._begin_access(call, access, name):
                endings.append(ending)
        if not endings:
            return EXECUTE
        # No real sync is needed, because the machine itself does not lose power.
        return partial(_end_syncs, endings, SUCCEED if call.name in FILE_SYNCS else EXECUTE)

    def _begin_access(
        self, call: InterceptedCall, access: FileAccess, name: str | None
    ) -> Callable[[], int] | None:
        """Record an access. If it syncs a data file, return a function that gives its error."""
        try:
            file = self._track(access.status.st_ino, access.path)
        except PermissionError:
            if name is None:
                return None
            raise
        if access.effect is not Effect.SYNC and not file.is_seen:
            file.is_seen = True
            self._copies.locate(file.inode, SEEN).touch()
        writer = NO_THREAD if call.name == "io_submit" else call.tid
        if name is None:  # It may be moved into the data directory, but is not worth a copy.
            if access.effect in (Effect.SYNC, Effect.SYNC_WRITE):
                self._mark_whole(file)
            file.changes.give_up()
            return None

        file.users.add(_find_process(call.tid))
        if call.name in UNTRACEABLE_CALLS and access.effect is not Effect.SYNC:
            file.changes.give_up()
        if access.effect is Effect.SYNC_WRITE:
            return partial(self._end_sync_write, file, access.span, name, writer)
        self._copy_if_whole(file, call.tid)
        if access.effect is Effect.SYNC:
            capture = self._capture(file, access.span, call.tid)
            return partial(self._end_file_sync, file, capture, name, call.tid, access.fd)
        file.changes.record(call.tid, access.span, access.status)
        if access.effect is Effect.WRITE:
            self._record_write(file, access.span)
        elif access.effect is Effect.MAP and access.span:
            file.is_mapped = True
            self._record_write(file, WHOLE_FILE)
        return None

    def _begin_sync_of_all(self, call: InterceptedCall) -> int | Callable[[], int]:
        if not disk_calls.is_on_devices(call, self._device):
            return EXECUTE
        self._track_data_files()
        endings: list[Callable[[], int]] = []
        for file in self._files.values():
            name = self._find_name(f"/proc/self/fd/{file.fd}")
            if name is None:
                self._mark_whole(file)
            elif os.fstat(file.fd).st_nlink or not file.was_named:
                capture = self._capture(file, WHOLE_FILE, call.tid)
                endings.append(partial(self._store, file, capture, name))
        return partial(_end_syncs, endings, SUCCEED)

    # Files

    def _track(self, inode: int, path: str | Path) -> TrackedFile:
        if inode in self._files:
            return self._files[inode]
        file = TrackedFile(path)
        if self._files.setdefault(file.inode, file) is not file:  # The path has just changed.
            os.close(file.fd)
        return self._files[file.inode]

    def _track_data_files(self) -> list[TrackedFile]:
        files = []
        for inode, (path, *_) in synced_copies.list_files(self._data_dir).items():
            with suppress(FileNotFoundError):  # The program has just deleted it.
                files.append(self._track(inode, path))
        return files

    def _find_name(self, path: str) -> str | None:
        """Return a file's path within the data directory, or None if it is elsewhere."""
        if path.startswith("/proc/"):
            path = os.readlink(path)
        prefix = f"{self._data_dir}/"
        return path[len(prefix) :] if path.startswith(prefix) else None

    def _capture(self, file: TrackedFile, span: range, caller: int) -> Capture:
        capture = self._copies.capture(file.fd, file.collect_changes(caller), span)
        file.later_writes[capture] = []
        self._open_captures[capture] = file
        return capture

    def _record_write(self, file: TrackedFile, span: range) -> None:
        self._copies.record_write(file.inode, span)
        for spans in file.later_writes.values():
            spans.append(span)

    # Synchronous writes

    def _end_sync_write(self, file: TrackedFile, span: range, name: str, writer: int) -> int:
        if self._should_fail(FAILING_SYNC, name):
            return self._report_io_error()
        file.changes.record(writer, span, os.fstat(file.fd))
        self._record_write(file, span)
        self._mark_whole(file)
        file.sync_writers.add(writer)
        return 0

    def _mark_whole(self, file: TrackedFile) -> None:
        if not file.is_whole:
            file.is_whole = True
            self._copies.locate(file.inode, WHOLE).touch()

    def _copy_if_whole(self, file: TrackedFile, caller: int) -> None:
        """Copy a file that counts as synced before it changes, if its synchronous writes ended."""
        if file.is_whole:
            file.sync_writers = set(filter(_may_be_writing, file.sync_writers - {caller}))
            if not file.sync_writers:
                self._copies.store_file(file.fd, file.collect_changes(caller))
                file.is_whole = False

    # Faults

    def _end_file_sync(
        self, file: TrackedFile, capture: Capture, name: str, tid: int, fd: int | None
    ) -> int:
        """End a sync. As on Linux, a failure is reported once to each descriptor."""
        error = self._store(file, capture, name)
        if file.owed_errors and fd is not None:
            descriptor = (_find_process(tid), fd)
            if descriptor in file.owed_errors:
                file.owed_errors.remove(descriptor)
                return error or self._report_io_error()
        return error

    def _store(self, file: TrackedFile, capture: Capture, name: str) -> int:
        """Store a capture and return 0, or return the error with which a fault prevents that."""
        del self._open_captures[capture]
        later_writes = file.later_writes.pop(capture)
        has_fault = self._control[FAILING_CALL_SLOT] or self._control[FULL_SLOT]
        pages = self._copies.find_changed_pages(capture) if has_fault and not file.is_whole else {}
        error = 0
        if pages and file.is_mapped:  # Its writes reach the disk only now.
            error = self._find_write_error(Effect.WRITE, name)
        if pages and not error and self._should_fail(FAILING_SYNC, name):
            error = self._report_io_error()
        if not error:
            self._copies.store(capture)
            return 0

        # The tracker would not see that a mapped page is written again with the same bytes.
        if not file.is_mapped:
            self._copies.add_failed_pages(capture, pages)
            for span in later_writes:
                self._copies.record_write(file.inode, span)
            self._control[STALE_CACHE_SLOT] = 1
            file.owed_errors.update(_iter_descriptors(file))
        self._copies.discard(capture)
        return error

    def _find_write_error(self, effect: Effect, name: str) -> int:
        """Return the error with which a fault rejects an access, or 0."""
        is_write = effect in (Effect.WRITE, Effect.SYNC_WRITE)
        if self._control[FULL_SLOT] and (is_write or effect is Effect.ALLOCATE):
            self._control[REJECTED_WRITES_SLOT] += 1
            return errno.ENOSPC
        return self._report_io_error() if is_write and self._should_fail(FAILING_WRITE, name) else 0

    def _should_fail(self, kind: int, name: str) -> bool:
        """Return whether `io-error` selects this call. If so, count it."""
        control = self._control
        if control[FAILING_CALL_SLOT] != kind or control[ERRORS_LEFT_SLOT] <= 0:
            return False
        glob = os.fsdecode(control[GLOB_SLOT:].tobytes().partition(b"\0")[0])
        if not (fnmatchcase(name, glob) or fnmatchcase(os.path.basename(name), glob)):
            return False
        control[ERRORS_LEFT_SLOT] -= 1
        control[ERROR_COUNT_SLOT] += 1
        return True

    def _report_io_error(self) -> int:
        self._control[LAST_ERROR_TIME_SLOT] = time.monotonic_ns()
        return errno.EIO


def _end_syncs(endings: list[Callable[[], int]], answer: int) -> int:
    """End the syncs of one call. Return the first error, or else `answer`."""
    errors = [end() for end in endings]
    return next(filter(None, errors), answer)


def _may_be_writing(tid: int) -> bool:
    """Return whether a thread may still be in a write to a file, where it never sleeps lightly."""
    if tid == NO_THREAD:
        return True
    try:
        return seccomp.read_field(f"/proc/{tid}/status", "State") in "RD"
    except (FileNotFoundError, ProcessLookupError):
        return False


@lru_cache(CACHED_THREADS)
def _find_process(tid: int) -> int:
    return int(seccomp.read_field(f"/proc/{tid}/status", "Tgid"))


def _iter_descriptors(file: TrackedFile) -> Iterator[tuple[int, int]]:
    """Yield the process and the number of each descriptor that the users of a file have for it."""
    status = os.fstat(file.fd)
    for pid in file.users:
        with suppress(FileNotFoundError, ProcessLookupError):  # It has exited.
            for fd in os.listdir(f"/proc/{pid}/fd"):
                with suppress(FileNotFoundError):  # It has just been closed.
                    if os.path.samestat(os.stat(f"/proc/{pid}/fd/{fd}"), status):
                        yield pid, int(fd)
