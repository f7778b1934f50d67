"""What C code asks of the system, as the library below Python (native/libc_shim.c) hands it on: its
sleeps, its syncs, and its sockets, which are simulated as Python's are.

While it sleeps or syncs, which is short, the whole process stands still: C code may hold locks of
its own then, of which not all can be seen."""

import ctypes
import errno
import os
import socket
import struct

from weaklink_guest import channel, clock, disks, polling, sockets, threads

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

POLL = struct.Struct("ihh")  # a descriptor, what is waited for, and what has come
AGAIN = 1_000_000  # ns between two sleeps that are in a row
_slept: dict[threads.Thread, int] = {}  # by thread, when its last sleep ended
_carried: dict[int, sockets.Socket] = {}  # sockets of C code, by descriptor


def _sleep(fd: int, data: int, size: int, more: int) -> None:
    """Who sleeps again and again may wait for another thread, as SQLite does for a lock."""
    is_again, until = clock.now() - _slept.get(threads.current, -AGAIN) < AGAIN, clock.now() + size
    if is_again:
        threads.wait(None, until)
    else:
        threads.stand(until)
    _slept[threads.current] = clock.now()


def _sync(fd: int, data: int, size: int, is_ours: int) -> None:
    _sync_file(disks.path(fd), is_ours)


def _sync_mapped(fd: int, data: int, size: int, is_ours: int) -> None:
    """Sync the file that is mapped at this address."""
    with open("/proc/self/maps", encoding="utf-8") as maps:
        for one in maps:
            where, *_, file = one.rstrip("\n").split(maxsplit=5)
            low, high = (int(end, 16) for end in where.split("-"))
            if low <= data < high:
                _sync_file(file, is_ours)


def _sync_file(file: str, is_ours: int) -> None:
    if is_ours:
        disks.sync(file, threads.stand)
    elif channel.me["is_kept"]:  # a thread of C code's own has no turn: the world hears of it later
        channel.outbox.append(("sync", file))


def _doomed(*_: int) -> None:
    channel.doomed("before changing a file")


def doom(changes: int) -> None:
    """Be killed before so many changes and syncs of files; 0 for never. Nothing waits there, so no
    other kill would come."""
    if clock.has_floor:
        ctypes.c_int64.in_dll(clock.floor, "weaklink_doom").value = changes


def _changed(fd: int, path: int, size: int, is_new: int) -> None:
    """A file in the node's data has changed, or its log for no path. A fault may wait for that."""
    name = os.fsdecode(ctypes.string_at(path, size)) if size else ""
    if stands := channel.ask("changed", channel.me["host"], name, bool(is_new)):
        threads.stand(clock.now() + stands)


def _locked(fd: int, lock: int, size: int, more: int) -> None:
    """Another thread holds this lock, and waits for the world."""
    threads.wait(lambda: not ctypes.c_int.from_address(lock).value)


def _socket(fd: int, data: int, family: int, kind: int) -> int:
    one = sockets.Socket(family, kind & ~socket.SOCK_NONBLOCK)
    _carried[one.fileno()] = one
    os.set_blocking(one.fileno(), not kind & socket.SOCK_NONBLOCK)  # C code may change that
    return one.fileno()


def _connect(fd: int, data: int, size: int, more: int) -> None:
    port, address = struct.unpack_from("!H4s", ctypes.string_at(data, size), 2)
    _carried[fd].connect((socket.inet_ntoa(address), port))


def _send(fd: int, data: int, size: int, flags: int) -> int:
    return _carried[fd].send(ctypes.string_at(data, size))


def _recv(fd: int, data: int, size: int, flags: int) -> int:
    got = _carried[fd].recv(size, flags)
    ctypes.memmove(data, got, len(got))
    return len(got)


def _shut(fd: int, data: int, how: int, more: int) -> None:
    _carried[fd].shutdown(how)


def _poll(fd: int, data: int, count: int, timeout: int) -> int:
    poll = polling.Poll()
    wanted = list(POLL.iter_unpack(ctypes.string_at(data, POLL.size * count)))
    for number, mask, _ in wanted:
        if number >= 0:
            poll.register(number, mask)
    found = dict(poll.poll(timeout))
    come = b"".join(POLL.pack(number, mask, found.get(number, 0)) for number, mask, _ in wanted)
    ctypes.memmove(data, come, len(come))
    return len(found)


def _close(fd: int, data: int, size: int, more: int) -> None:
    _carried.pop(fd).close()


def _option(fd: int, data: int, level: int, name: int) -> int:
    value = _carried[fd].getsockopt(level, name)
    assert isinstance(value, int)  # The shim does not forward setsockopt.
    return value


def _name(fd: int, data: int, size: int, more: int) -> None:
    _put_name(data, *_carried[fd].getsockname())


def _peer(fd: int, data: int, size: int, more: int) -> None:
    _put_name(data, *_carried[fd].getpeername())


def _put_name(data: int, address: str, port: int) -> None:
    name = struct.pack("=H", socket.AF_INET) + struct.pack("!H", port) + socket.inet_aton(address)
    ctypes.memmove(data, name.ljust(16, b"\0"), 16)


def _address(fd: int, data: int, size: int, room: int) -> None:
    """The address of a host, in place of its name."""
    address = sockets.address_of(ctypes.string_at(data, size)).encode() + b"\0"
    ctypes.memmove(data, address, min(len(address), room))


_DOES: "tuple[Callable[..., int | None], ...]" = (  # in the order of libc_shim.c
    _sleep, _sync, _sync_mapped, _doomed, _changed, _locked,
    _socket, _connect, _send, _recv, _shut, _poll, _close, _option, _name, _peer, _address,
)  # fmt: skip


def _hear(what: int, *details: int) -> int:
    """Do what C code asks for. An errno is answered as a negative number."""
    try:
        return _DOES[what](*details) or 0
    except OSError as error:
        return -(error.errno or errno.EIO)


def leave() -> None:
    """Python is about to end, and can be asked no more."""
    if clock.has_floor:
        _called.value = None
        for one in _carried.values():
            one.detach()


def begin() -> None:
    """Say which files are the node's data, and whether faults wait for its log and for these."""
    if clock.has_floor and channel.me["folder"]:
        data = os.fsencode(os.path.realpath(channel.me["folder"] + "/data"))
        (ctypes.c_char * 4096).in_dll(clock.floor, "weaklink_data").value = data
        (ctypes.c_int * 2).in_dll(clock.floor, "weaklink_tells")[:] = [*channel.me["watched"]]


if clock.has_floor:
    _long, _int = ctypes.c_long, ctypes.c_int
    _callback = ctypes.CFUNCTYPE(_long, _int, _int, ctypes.c_void_p, _long, _long)(_hear)
    _called = ctypes.c_void_p.in_dll(clock.floor, "weaklink_call")
    _called.value = ctypes.cast(_callback, ctypes.c_void_p).value
sockets.items["doom"] = doom
