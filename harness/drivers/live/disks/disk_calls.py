"""Find out what an intercepted system call is about to do to which files.

Only `io_submit` and paths need the caller's memory, which Yama lets only its ancestors read. The
rest needs its descriptors and mappings. PermissionError says that they cannot be inspected.
"""

from __future__ import annotations

import errno
import mmap
import os
import stat
import struct
from collections.abc import Iterator
from enum import Enum, auto
from typing import NamedTuple

from weaklink.harness.drivers.live.disks import seccomp
from weaklink.harness.drivers.live.disks.seccomp import InterceptedCall
from weaklink.harness.drivers.live.disks.seccomp_filter import (
    FILE_SYNCS,
    NAMING_CALLS,
    WRITTEN_FD_INDEX,
)
from weaklink.harness.drivers.live.disks.sparse_files import END_OF_FILE, WHOLE_FILE

CURRENT_POSITION = (1 << 64) - 1  # The offset -1 of `pwritev2`.
SYNC_WRITE_FLAGS = 0x2 | 0x4  # RWF_DSYNC and RWF_SYNC.
RWF_NOAPPEND = 0x20
# The fields `aio_rw_flags`, `aio_lio_opcode`, `aio_fildes` and `aio_offset` of a struct iocb.
AIO_REQUEST = struct.Struct("=12xIH2xI16xq")
AIO_WRITES = (1, 8)  # IOCB_CMD_PWRITE and IOCB_CMD_PWRITEV.
AIO_SYNCS = (2, 3)  # IOCB_CMD_FSYNC and IOCB_CMD_FDSYNC.
MAX_AIO_REQUESTS = 1 << 16  # By default, Linux allows no more in the whole system.
POINTER = struct.Struct("=Q")


class Effect(Enum):
    """What a call does to a file."""

    WRITE = auto()
    SYNC_WRITE = auto()  # A write that also syncs.
    ALLOCATE = auto()
    RESIZE = auto()
    MAP = auto()  # The process can then write without a system call.
    SYNC = auto()


class FileAccess(NamedTuple):
    """An effect on a regular file.

    Attributes:
        effect: The effect.
        path: A path that leads to the file while the call waits.
        status: The file's status.
        span: The offsets that the call may affect.
        fd: The caller's descriptor, or None for a mapping.
    """

    effect: Effect
    path: str
    status: os.stat_result
    span: range = WHOLE_FILE
    fd: int | None = None


class Descriptor(NamedTuple):
    """The offset of a caller's descriptor, and the flags with which it is open."""

    position: int
    flags: int


def list_accesses(call: InterceptedCall, device: int) -> list[FileAccess]:
    """Return the effects of a call on the regular files of one file system."""
    if call.name == "msync":
        return list(_decode_msync(call, device))
    if call.name == "io_submit":
        return list(_decode_aio(call, device))
    index = 4 if call.name == "mmap" else WRITTEN_FD_INDEX.get(call.name, 0)
    access = _find_file(call.tid, call.args[index] & 0xFFFFFFFF, device)
    if access is None:
        return []
    if call.name in FILE_SYNCS:
        return [access]
    if call.name in WRITTEN_FD_INDEX:
        return _decode_write(call, access)
    if call.name == "mmap":
        is_writable = _read_descriptor(access).flags & os.O_ACCMODE == os.O_RDWR
        span = WHOLE_FILE if call.args[2] & mmap.PROT_WRITE else range(0)  # Until `mprotect`.
        return [access._replace(effect=Effect.MAP, span=span)] if is_writable else []
    if call.name == "fallocate":
        return [access._replace(effect=Effect.ALLOCATE)]
    return [access._replace(effect=Effect.RESIZE)] if call.name == "ftruncate" else []


def is_on_devices(call: InterceptedCall, *devices: int) -> bool:
    """Return whether a `sync` or `syncfs` covers any of these file systems, or may do so."""
    if call.name == "sync":
        return True
    try:
        return os.stat(call.locate_descriptor()).st_dev in devices
    except FileNotFoundError:
        return False
    except PermissionError:
        return True


def find_devices_of_names(call: InterceptedCall) -> set[int]:
    """Return the file systems of the old and the new name of a rename or a link."""
    devices = set()
    for directory_index, path_index in NAMING_CALLS[call.name]:
        path = call.locate_path(seccomp.read_path(call.tid, call.args[path_index]), directory_index)
        devices.add(os.stat(os.path.dirname(path)).st_dev)
    return devices


def _find_file(tid: int, fd: int, device: int) -> FileAccess | None:
    path = f"/proc/{tid}/fd/{fd}"
    try:
        status = os.stat(path)
    except FileNotFoundError:  # The descriptor is not open, or the thread was killed.
        return None
    if status.st_dev != device or not stat.S_ISREG(status.st_mode):
        return None
    return FileAccess(Effect.SYNC, path, status, fd=fd)


def _read_descriptor(access: FileAccess) -> Descriptor:
    position, flags = seccomp.read_fields(access.path.replace("/fd/", "/fdinfo/"), "pos", "flags")
    return Descriptor(int(position), int(flags, 8))


def _decode_write(call: InterceptedCall, access: FileAccess) -> list[FileAccess]:
    """Decode a call that writes. Where its length is not an argument, it may be any."""
    descriptor = _read_descriptor(access)
    if call.name == "pwrite64":
        span = range(call.args[3], call.args[3] + call.args[2])
    elif call.name in ("pwritev", "pwritev2") and call.args[3] != CURRENT_POSITION:
        span = range(call.args[3], END_OF_FILE)
    elif call.name in ("write", "writev", "pwritev2"):
        span = range(descriptor.position, END_OF_FILE)
    else:
        span = WHOLE_FILE
    write_flags = call.args[5] if call.name == "pwritev2" else 0
    return _describe_write(access, span, descriptor.flags, write_flags)


def _describe_write(
    access: FileAccess, span: range, open_flags: int, write_flags: int
) -> list[FileAccess]:
    if open_flags & os.O_ACCMODE == os.O_RDONLY:
        return []
    if open_flags & os.O_APPEND and not write_flags & RWF_NOAPPEND:
        span = range(access.status.st_size, END_OF_FILE)
    is_sync = open_flags & os.O_DSYNC or write_flags & SYNC_WRITE_FLAGS
    return [access._replace(effect=Effect.SYNC_WRITE if is_sync else Effect.WRITE, span=span)]


def _decode_msync(call: InterceptedCall, device: int) -> Iterator[FileAccess]:
    """Yield a sync for each shared mapping of a file among the addresses."""
    start = call.args[0]
    end = start + -(-call.args[1] // mmap.PAGESIZE) * mmap.PAGESIZE
    with open(f"/proc/{call.tid}/maps", "rb") as mappings:
        for line in mappings:
            addresses, permissions, offset, _, _, *names = line.rstrip(b"\n").split(None, 5)
            low, high = (int(address, 16) for address in addresses.split(b"-"))
            if low >= end:
                return
            if high <= start or not permissions.endswith(b"s") or not names:
                continue
            path = os.fsdecode(names[0])
            if os.path.isfile(path) and (status := os.stat(path)).st_dev == device:
                shift = int(offset, 16) - low
                span = range(max(start, low) + shift, min(end, high) + shift)
                yield FileAccess(Effect.SYNC, path, status, span)


def _decode_aio(call: InterceptedCall, device: int) -> Iterator[FileAccess]:
    for write_flags, command, fd, offset in _read_aio_requests(call):
        access = _find_file(call.tid, fd, device)
        if access and command in AIO_SYNCS:
            yield access
        elif access and command in AIO_WRITES:
            open_flags = _read_descriptor(access).flags
            yield from _describe_write(access, range(offset, END_OF_FILE), open_flags, write_flags)


def _read_aio_requests(call: InterceptedCall) -> Iterator[tuple[int, ...]]:
    """Yield the fields of the requests before the first bad address, as Linux submits them."""
    count = min(call.args[1], MAX_AIO_REQUESTS)
    try:
        for index in range(count):
            pointer = seccomp.read_memory(call.tid, call.args[2] + index * POINTER.size, 8)
            (address,) = POINTER.unpack(pointer)
            yield AIO_REQUEST.unpack(seccomp.read_memory(call.tid, address, AIO_REQUEST.size))
    except (OverflowError, struct.error):
        return
    except OSError as error:
        if error.errno != errno.EIO:
            raise
