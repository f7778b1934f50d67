"""The table of what a power failure keeps, as docs/faults.md states it, and a node that runs it.

Each case starts in a directory of its own, whose file `log` holds OLD and is synced. It then tries
to store NEW there. Its row says what `log` must hold after a power failure.

As a program, this file runs one round of cases at each start, and asks for a power failure through
its log. The next start logs what has survived. durability.py has the plan. Only the standard
library is available here, and descriptors stay open on purpose.
"""

from __future__ import annotations

import ctypes
import fcntl
import json
import mmap
import os
import shutil
import struct
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from socketserver import TCPServer
from typing import ClassVar, NamedTuple, NoReturn

PAGE = 4096
# Two pages, because a file system may treat the first one specially.
OLD = b"o" * 2 * PAGE
NEW = b"n" * 2 * PAGE
KEPT = "new"
LOST = "old"
EMPTY = "empty"
MISSING = "missing"

CUT_REQUEST = "cut the power"
SLOW_REQUEST = "slow the disk"
OUTCOME_PREFIX = "outcome: "
SYNC_DELAY_S = 1.0  # Long enough for a write to overlap a sync on a busy machine.
OVERLAP_ATTEMPTS = 5
PAUSE_S = 0.05

LIBC = ctypes.CDLL(None, use_errno=True)
AT_FDCWD = -100
AT_SYMLINK_FOLLOW = 0x400
RENAME_EXCHANGE = 2
MS_ASYNC = 1
MS_SYNC = 4
SYNC_FILE_RANGE_WRITE_AND_WAIT = 7
DT_REG = 8
IOCB_CMD_PWRITE = 1
IOCB_CMD_FDSYNC = 3
# io_setup, io_submit and io_getevents, for which the C library has no functions.
AIO_CALLS_BY_ARCH = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}

open_mappings: list[mmap.mmap] = []


def log_line(text: str) -> None:
    os.write(sys.stdout.fileno(), f"{text}\n".encode())


def call(name: str, *arguments: object) -> None:
    if getattr(LIBC, name)(*arguments) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)


def open_log(flags: int = 0) -> int:
    return os.open("log", os.O_RDWR | flags)


def write(flags: int = 0, data: bytes = NEW) -> int:
    """Write `log` through a new descriptor, from memory that is aligned for O_DIRECT."""
    buffer = mmap.mmap(-1, len(data))
    buffer.write(data)
    fd = open_log(flags)
    os.write(fd, buffer)
    return fd


def create(name: str = "new", mode: int = 0o644) -> int:
    fd = os.open(name, os.O_RDWR | os.O_CREAT, mode)
    os.write(fd, NEW)
    return fd


def map_file(fd: int) -> mmap.mmap:
    open_mappings.append(mmap.mmap(fd, len(OLD)))
    return open_mappings[-1]


def write_mapping() -> mmap.mmap:
    mapping = map_file(open_log())
    mapping.write(NEW)
    return mapping


def get_address(mapping: mmap.mmap) -> int:
    return ctypes.addressof(ctypes.c_char.from_buffer(mapping))


def msync(mapping: mmap.mmap, flags: int = MS_SYNC, length: int = len(OLD)) -> None:
    call("msync", ctypes.c_void_p(get_address(mapping)), ctypes.c_size_t(length), flags)


def run_aio(fd: int, command: int, data: bytes = b"", flags: int = 0) -> None:
    """Submit one request of Linux's asynchronous I/O, and wait for its success."""
    setup, submit, get_events = AIO_CALLS_BY_ARCH[os.uname().machine]
    context = ctypes.c_ulong()
    call("syscall", setup, 1, ctypes.byref(context))
    buffer = ctypes.create_string_buffer(data)
    address = ctypes.addressof(buffer) if data else 0
    fields = struct.pack("=12xIH2xIQQ24x", flags, command, fd, address, len(data))
    request = ctypes.create_string_buffer(fields)
    requests = (ctypes.c_void_p * 1)(ctypes.addressof(request))
    one = ctypes.c_long(1)
    call("syscall", submit, context, one, requests)
    event = ctypes.create_string_buffer(32)
    call("syscall", get_events, context, one, one, event, None)
    assert struct.unpack_from("=16xq", event) == (len(data),)


def sync_through_another_descriptor() -> None:
    os.close(write())
    os.fsync(os.open("log", os.O_RDONLY))


def sync_through_another_name() -> None:
    write()
    os.link("log", "alias")
    os.fsync(os.open("alias", os.O_RDONLY))


def sync_preallocated_file() -> None:
    os.unlink("log")
    fd = open_log(os.O_CREAT)
    os.posix_fallocate(fd, 0, len(NEW))
    os.fdatasync(write())


def sync_mapped_file() -> None:
    write_mapping()
    os.fsync(open_log())


def sync_truncation() -> None:
    os.fsync(open_log(os.O_TRUNC))


def send_to_synchronous_descriptor() -> None:
    assert os.sendfile(open_log(os.O_DSYNC), create(), 0, len(NEW)) == len(NEW)


def replace_with_synced_file(mode: int = 0o644) -> None:
    os.fsync(create(mode=mode))
    os.rename("new", "log")


def replace_with_unnamed_file() -> None:
    fd = os.open(".", os.O_RDWR | os.O_TMPFILE, 0o644)
    os.write(fd, NEW)
    os.fsync(fd)
    call("linkat", AT_FDCWD, b"/proc/self/fd/%d" % fd, AT_FDCWD, b"new", AT_SYMLINK_FOLLOW)
    os.rename("new", "log")


def exchange_with_synced_file() -> None:
    os.fsync(create())
    call("renameat2", AT_FDCWD, b"new", AT_FDCWD, b"log", RENAME_EXCHANGE)


def sync_files_found_by_type() -> None:
    write()
    LIBC.opendir.restype = ctypes.c_void_p
    LIBC.readdir64.restype = ctypes.c_void_p
    stream = ctypes.c_void_p(LIBC.opendir(b"."))
    while entry := LIBC.readdir64(stream):
        if ctypes.string_at(entry + 18, 1)[0] == DT_REG:  # `d_type` precedes `d_name`.
            os.fsync(os.open(ctypes.string_at(entry + 19), os.O_RDONLY))


def sync_everything() -> None:
    write()
    os.sync()


def sync_file_system(path: str) -> None:
    write()
    call("syncfs", os.open(path, os.O_RDONLY))


def start_writeback() -> None:
    whole = ctypes.c_int64(0)
    call("sync_file_range", write(), whole, whole, SYNC_FILE_RANGE_WRITE_AND_WAIT)


def sync_another_mapping() -> None:
    write_mapping()
    msync(map_file(create()))
    msync(mmap.mmap(-1, len(OLD)))


def sync_another_page() -> None:
    mapping = map_file(open_log())
    mapping[PAGE:] = NEW[PAGE:]
    msync(mapping, length=PAGE)


def sync_another_file() -> None:
    write()
    os.fsync(create())


def sync_directory() -> None:
    write()
    os.fsync(os.open(".", os.O_RDONLY))


def write_beside_synchronous_descriptor() -> None:
    open_log(os.O_DSYNC)
    write()


def write_after_synchronous_write() -> None:
    write(os.O_DSYNC, OLD)
    write()


def set_flag_after_opening() -> None:
    fd = open_log()
    fcntl.fcntl(fd, fcntl.F_SETFL, os.O_DSYNC)
    os.write(fd, NEW)


def replace_with_unsynced_file() -> None:
    create()
    os.rename("new", "log")
    os.fsync(os.open(".", os.O_RDONLY))


def write_during_sync() -> None:
    """Write NEW in the middle of a slow sync. Try again if the machine delays either."""
    fd = open_log()
    for _ in range(OVERLAP_ATTEMPTS):
        while measure_sync(fd) < SYNC_DELAY_S:
            log_line(SLOW_REQUEST)
            time.sleep(PAUSE_S)
        syncer = threading.Thread(target=os.fsync, args=(write(data=OLD),))
        syncer.start()
        time.sleep(SYNC_DELAY_S / 2)
        write()
        written_at = time.monotonic()
        syncer.join()
        # The sync lasts for the delay, so it began before the write and ended well after it.
        if SYNC_DELAY_S / 4 < time.monotonic() - written_at < SYNC_DELAY_S * 3 / 4:
            return
    raise TimeoutError("no write overlapped a sync")


def measure_sync(fd: int) -> float:
    os.pwrite(fd, OLD, 0)
    start = time.monotonic()
    os.fsync(fd)
    return time.monotonic() - start


class Case(NamedTuple):
    """A row of the table. The cases of one `round` share a power failure."""

    run: Callable[[], object]
    expected: str
    round: int = 0


CASES = {
    # Ways to make data durable
    "fsync": Case(lambda: os.fsync(write()), KEPT),
    "fdatasync": Case(lambda: os.fdatasync(write()), KEPT),
    "fsync-of-another-descriptor": Case(sync_through_another_descriptor, KEPT),
    "fsync-of-another-name": Case(sync_through_another_name, KEPT),
    "fsync-of-preallocated-file": Case(sync_preallocated_file, KEPT),
    "fsync-of-mapped-file": Case(sync_mapped_file, KEPT),
    "fsync-of-truncation": Case(sync_truncation, EMPTY),
    "fsync-of-files-found-by-type": Case(sync_files_found_by_type, KEPT),
    "o-sync": Case(lambda: write(os.O_SYNC), KEPT),
    "o-dsync": Case(lambda: write(os.O_DSYNC), KEPT),
    "o-dsync-duplicate": Case(lambda: os.writev(os.dup(open_log(os.O_DSYNC)), [NEW]), KEPT),
    "o-dsync-and-o-direct": Case(lambda: write(os.O_DSYNC | os.O_DIRECT), KEPT),
    "o-dsync-sendfile": Case(send_to_synchronous_descriptor, KEPT),
    "rwf-sync": Case(lambda: os.pwritev(open_log(), [NEW], 0, os.RWF_SYNC), KEPT),
    "rwf-dsync": Case(lambda: os.pwritev(open_log(), [NEW], 0, os.RWF_DSYNC), KEPT),
    "aio-fdsync": Case(lambda: run_aio(write(), IOCB_CMD_FDSYNC), KEPT),
    "aio-o-dsync": Case(lambda: run_aio(open_log(os.O_DSYNC), IOCB_CMD_PWRITE, NEW), KEPT),
    "aio-rwf-dsync": Case(lambda: run_aio(open_log(), IOCB_CMD_PWRITE, NEW, os.RWF_DSYNC), KEPT),
    "msync": Case(lambda: msync(write_mapping()), KEPT),
    "sync": Case(sync_everything, KEPT, round=1),
    "syncfs": Case(partial(sync_file_system, "."), KEPT, round=2),
    # Changes to directories, which need no sync
    "rename": Case(replace_with_synced_file, KEPT),
    "rename-of-read-only-file": Case(partial(replace_with_synced_file, 0o444), KEPT),
    "rename-exchange": Case(exchange_with_synced_file, KEPT),
    "link-of-o-tmpfile": Case(replace_with_unnamed_file, KEPT),
    "unlink": Case(lambda: os.unlink("log"), MISSING),
    # Ways that only seem to make data durable
    "write": Case(write, LOST),
    "close": Case(lambda: os.close(write()), LOST),
    "truncation": Case(lambda: open_log(os.O_TRUNC), LOST),
    "o-direct": Case(lambda: write(os.O_DIRECT), LOST),
    "o-dsync-of-another-descriptor": Case(write_beside_synchronous_descriptor, LOST),
    "o-dsync-of-earlier-write": Case(write_after_synchronous_write, LOST),
    "o-dsync-through-fcntl": Case(set_flag_after_opening, LOST),
    "aio-write": Case(lambda: run_aio(open_log(), IOCB_CMD_PWRITE, NEW), LOST),
    "sync-file-range": Case(start_writeback, LOST),
    "munmap": Case(lambda: write_mapping().close(), LOST),
    "msync-async": Case(lambda: msync(write_mapping(), MS_ASYNC), LOST),
    "msync-of-another-mapping": Case(sync_another_mapping, LOST),
    "msync-of-another-page": Case(sync_another_page, LOST),
    "fsync-of-another-file": Case(sync_another_file, LOST),
    "fsync-of-directory": Case(sync_directory, LOST),
    "syncfs-of-another-file-system": Case(partial(sync_file_system, "/proc"), LOST),
    "rename-of-unsynced-file": Case(replace_with_unsynced_file, EMPTY),
    "write-during-fsync": Case(write_during_sync, LOST, round=3),  # The disk stays slow.
}


def run_case(directory: str, case: Case) -> None:
    """Run a case in a new directory. An error is its outcome, and is stored as a name."""
    os.mkdir(directory)
    os.chdir(directory)
    fd = open_log(os.O_CREAT)
    os.write(fd, OLD)
    os.fsync(fd)
    try:
        case.run()
    except Exception as error:
        os.mkdir(f"error: {error!r}".replace("/", "|")[:200])


def read_outcome(directory: str) -> str:
    if errors := [name for name in os.listdir(directory) if name.startswith("error: ")]:
        return errors[0]
    try:
        with open(f"{directory}/log", "rb") as file:
            contents = file.read()
    except FileNotFoundError:
        return MISSING
    return {NEW: KEPT, OLD: LOST, b"": EMPTY}.get(contents, "damaged")


def run_rounds(data_dir: str) -> None:
    """Log the outcomes of the finished rounds. Run the next, if any, and await the power failure.

    A directory marks a round as finished, so one that is cut short runs again.
    """
    for number in sorted({case.round for case in CASES.values()}):
        directory = f"{data_dir}/{number}"
        cases = {name: case for name, case in CASES.items() if case.round == number}
        if os.path.exists(f"{directory}/finished"):
            for name in cases:
                outcome = json.dumps([name, read_outcome(f"{directory}/{name}")])
                log_line(f"{OUTCOME_PREFIX}{outcome}")
            continue
        shutil.rmtree(directory, ignore_errors=True)
        os.mkdir(directory)
        for name, case in cases.items():
            run_case(f"{directory}/{name}", case)
        os.mkdir(f"{directory}/finished")
        await_power_failure()


def await_power_failure() -> NoReturn:
    while True:
        log_line(CUT_REQUEST)
        time.sleep(PAUSE_S)


class Register(BaseHTTPRequestHandler):
    """Serves until the first power failure, so that the faults begin.

    It then refuses each request until the table is done, and ends the run with a wrong answer.
    """

    is_serving = False
    is_done = False
    values: ClassVar[dict[str, str]] = {}

    def do_GET(self) -> None:
        self._reply("-1" if self.is_done else self.values.get(self.path, "null"))

    def do_PUT(self) -> None:
        key, value = self.path.rsplit("/", 1)
        self.values[key] = value
        self._reply("")

    def _reply(self, body: str) -> None:
        self.send_response(200 if self.is_serving or self.is_done else 503)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        """Keep the log for the outcomes."""


def main(port: str, data_dir: str) -> None:
    Register.is_serving = not os.listdir(data_dir)
    HTTPServer.server_bind = TCPServer.server_bind  # type: ignore[method-assign]  # No DNS lookup.
    server = HTTPServer(("", int(port)), Register)
    threading.Thread(target=server.serve_forever).start()
    run_rounds(data_dir)
    Register.is_done = True


if __name__ == "__main__":
    main(*sys.argv[1:])
