"""Tell the controller which files a node is about to sync, rename, create or delete.

This is the tracker's end of the channel to file_watcher.py. Each message is a tuple in one packet:

    tracker                                              controller
                                                      <- (awaited triggers, whether to record)
    (RECORD, verb, path)                              ->
    (MATCH, number, time, tid, verb, path, old path)  -> (number, whether the thread is to stop)
    (READ_PATH, number, tid, address)                 -> (number, path)

Only a call that matches a trigger waits for the controller.
"""

from __future__ import annotations

import marshal
import os
import re
import socket
import time
from collections import Counter
from contextlib import suppress
from typing import Any

from weaklink.harness.drivers.live.disks import seccomp, seccomp_filter
from weaklink.nemesis.runtime.file_operations import CREATES, DELETES, RENAMES, SYNCS, FileOperation

RECORD = "record"
MATCH = "match"
READ_PATH = "read path"
MAX_MESSAGE_BYTES = 1 << 16
ANSWER_TIMEOUT_S = 4.0  # The controller may be blocked in an adapter that waits for this node.
MAX_SIMILAR_PER_SECOND = 3
MAX_KINDS_PER_SECOND = 200
_NUMBER = re.compile(r"[0-9a-fA-F]*[0-9][0-9a-fA-F]*")

# The positions of a directory descriptor (None for the working directory) and of a path.
PathArguments = tuple[int | None, int]
# By architecture and number: the verb of a system call, and its paths. A new name comes first.
PATH_CALLS: dict[str, dict[int, tuple[str, list[PathArguments]]]] = {
    "x86_64": {
        2: (CREATES, [(None, 0)]),  # open
        82: (RENAMES, [(None, 1), (None, 0)]),  # rename
        83: (CREATES, [(None, 0)]),  # mkdir
        84: (DELETES, [(None, 0)]),  # rmdir
        85: (CREATES, [(None, 0)]),  # creat
        86: (CREATES, [(None, 1)]),  # link
        87: (DELETES, [(None, 0)]),  # unlink
        257: (CREATES, [(0, 1)]),  # openat
        258: (CREATES, [(0, 1)]),  # mkdirat
        263: (DELETES, [(0, 1)]),  # unlinkat
        264: (RENAMES, [(2, 3), (0, 1)]),  # renameat
        265: (CREATES, [(2, 3)]),  # linkat
        316: (RENAMES, [(2, 3), (0, 1)]),  # renameat2
    },
    "aarch64": {
        34: (CREATES, [(0, 1)]),  # mkdirat
        35: (DELETES, [(0, 1)]),  # unlinkat
        37: (CREATES, [(2, 3)]),  # linkat
        38: (RENAMES, [(2, 3), (0, 1)]),  # renameat
        56: (CREATES, [(0, 1)]),  # openat
        276: (RENAMES, [(2, 3), (0, 1)]),  # renameat2
    },
}
RMDIR = 84
UNLINKAT = (263, 35)
AT_REMOVEDIR = 0x200


class FileCallReporter:
    """Reports the intercepted calls of one node over `channel`."""

    def __init__(self, data_dir: str, channel: socket.socket) -> None:
        self._data_dir = data_dir
        self._channel = channel
        self._triggers, self._is_recording = marshal.loads(channel.recv(MAX_MESSAGE_BYTES))
        channel.settimeout(ANSWER_TIMEOUT_S)
        self._path_calls = PATH_CALLS[seccomp_filter.MACHINE]
        self._request_number = 0
        self._repeating_threads: set[int] = set()
        self._second = 0
        self._counts = Counter[tuple[str, str]]()  # Of similar operations, in that second.

    def report(self, call: seccomp.InterceptedCall) -> bool:
        """Report a call. Return True if its thread must stop before it, and repeat it later."""
        if call.tid in self._repeating_threads and call.name in seccomp_filter.FILE_SYNCS:
            self._repeating_threads.remove(call.tid)
            return False
        # A bad argument, a killed thread or a lost controller must not change the call's result.
        with suppress(OSError, EOFError, OverflowError):
            operation = self._decode(call)
            if operation is None:
                return False
            if self._is_recording and self._should_sample(operation):
                self._channel.send(marshal.dumps((RECORD, operation.verb, operation.path)))
            if any(map(operation.fires, self._triggers)):
                is_stopping = self._ask(MATCH, time.monotonic(), call.tid, *operation)
                if is_stopping and operation.verb == SYNCS:
                    self._repeating_threads.add(call.tid)
                    return True
        return False

    def _should_sample(self, operation: FileOperation) -> bool:
        second = int(time.monotonic())
        if second != self._second:
            self._second = second
            self._counts.clear()
        if len(self._counts) >= MAX_KINDS_PER_SECOND:
            return False
        kind = (operation.verb, _NUMBER.sub("", operation.path))
        self._counts[kind] += 1
        return self._counts[kind] <= MAX_SIMILAR_PER_SECOND

    def _ask(self, kind: str, *arguments: Any) -> Any:
        self._request_number += 1
        self._channel.send(marshal.dumps((kind, self._request_number, *arguments)))
        while True:
            number, answer = marshal.loads(self._channel.recv(MAX_MESSAGE_BYTES))
            if number == self._request_number:  # Otherwise its request has timed out.
                return answer

    def _decode(self, call: seccomp.InterceptedCall) -> FileOperation | None:
        """Return what a call is about to do in the data directory, if anything."""
        if call.name in seccomp_filter.FILE_SYNCS:
            verb = SYNCS
            paths = [os.readlink(call.locate_descriptor())]
        elif call.number in self._path_calls:
            verb, arguments = self._path_calls[call.number]
            paths = [self._resolve_path(call, *positions) for positions in arguments]
        else:
            return None
        prefix = f"{self._data_dir}/"
        names = [path[len(prefix) :] or "." for path in paths if f"{path}/".startswith(prefix)]
        if names and _has_effect(call, verb, paths[-1]):
            # The history cannot store a name that is not valid UTF-8.
            return FileOperation(verb, *(name.encode(errors="replace").decode() for name in names))
        return None

    def _resolve_path(
        self, call: seccomp.InterceptedCall, directory_index: int | None, path_index: int
    ) -> str:
        """Return the absolute path in a call's arguments, without links in its directory."""
        try:
            path = seccomp.read_path(call.tid, call.args[path_index])
        except PermissionError:  # With Yama, only an ancestor may read a process's memory.
            path = self._ask(READ_PATH, call.tid, call.args[path_index])
        if not path:
            raise FileNotFoundError
        directory, name = os.path.split(call.locate_path(path, directory_index))
        fd = os.open(directory, os.O_PATH)
        try:
            return os.path.join(os.readlink(f"/proc/self/fd/{fd}"), name)
        finally:
            os.close(fd)


def _has_effect(call: seccomp.InterceptedCall, verb: str, path: str) -> bool:
    """Return False for calls that programs make just in case, such as deleting a missing file."""
    if verb == SYNCS:
        return not path.endswith(" (deleted)")
    if verb == CREATES:
        flags = call.get_open_flags()
        return (flags is None or bool(flags & os.O_CREAT)) and not os.path.lexists(path)
    if verb == DELETES:
        if call.number == RMDIR or (call.number in UNLINKAT and call.args[2] & AT_REMOVEDIR):
            return not os.listdir(path)
        if os.path.isdir(path):
            return os.path.islink(path)
    return os.path.lexists(path)
