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

POLL = struct.Struct("ihh")  # a descriptor, what is waited for, and what has come
AGAIN = 1_000_000  # ns between two sleeps that are in a row
_slept = {}  # by thread, when its last sleep ended
_carried = {}  # sockets of C code, by descriptor


def _sleep(fd, data, size, more):
    """Who sleeps again and again may wait for another thread, as SQLite does for a lock."""
    is_again, until = clock.now() - _slept.get(threads.current, -AGAIN) < AGAIN, clock.now() + size
    if is_again:
        threads.wait(None, until)
    else:
        threads.stand(until)
    _slept[threads.current] = clock.now()


def _sync(fd, data, size, is_ours):
    _sync_file(disks.path(fd), is_ours)


def _sync_mapped(fd, data, size, is_ours):
    """Sync the file that is mapped at this address."""
    with open("/proc/self/maps", encoding="utf-8") as maps:
        for one in maps:
            where, *_, file = one.rstrip("\n").split(maxsplit=5)
            low, high = (int(end, 16) for end in where.split("-"))
            if low <= data < high:
                _sync_file(file, is_ours)


def _sync_file(file, is_ours):
    if is_ours:
        disks.sync(file, threads.stand)
    elif channel.me["is_kept"]:  # a thread of C code's own has no turn: the world hears of it later
        channel.outbox.append(("sync", file))


def _doomed(*_):
    channel.doomed("before changing a file")


def doom(changes):
    """Be killed before so many changes and syncs of files; 0 for never. Nothing waits there, so no
    other kill would come."""
    if clock.has_floor:
        ctypes.c_int64.in_dll(clock.floor, "weaklink_doom").value = changes


def _changed(fd, path, size, is_new):
    """A file in the node's data has changed, or its log for no path. A fault may wait for that."""
    name = os.fsdecode(ctypes.string_at(path, size)) if size else ""
    if stands := channel.ask("changed", channel.me["host"], name, bool(is_new)):
        threads.stand(clock.now() + stands)


def _locked(fd, lock, size, more):
    """Another thread holds this lock, and waits for the world."""
    threads.wait(lambda: not ctypes.c_int.from_address(lock).value)


def _socket(fd, data, family, kind):
    one = socket._socket.socket(family, kind & ~socket.SOCK_NONBLOCK)
    _carried[one.fileno()] = one
    os.set_blocking(one.fileno(), not kind & socket.SOCK_NONBLOCK)  # C code may change that
    return one.fileno()


def _connect(fd, data, size, more):
    port, address = struct.unpack_from("!H4s", ctypes.string_at(data, size), 2)
    _carried[fd].connect((socket.inet_ntoa(address), port))


def _send(fd, data, size, flags):
    return _carried[fd].send(ctypes.string_at(data, size))


def _recv(fd, data, size, flags):
    got = _carried[fd].recv(size, flags)
    ctypes.memmove(data, got, len(got))
    return len(got)


def _shut(fd, data, how, more):
    _carried[fd].shutdown(how)


def _poll(fd, data, count, timeout):
    poll = polling.Poll()
    wanted = list(POLL.iter_unpack(ctypes.string_at(data, POLL.size * count)))
    for number, mask, _ in wanted:
        if number >= 0:
            poll.register(number, mask)
    found = dict(poll.poll(timeout))
    come = b"".join(POLL.pack(number, mask, found.get(number, 0)) for number, mask, _ in wanted)
    ctypes.memmove(data, come, len(come))
    return len(found)


def _close(fd, data, size, more):
    _carried.pop(fd).close()


def _option(fd, data, level, name):
    return _carried[fd].getsockopt(level, name)


def _name(fd, data, size, more):
    _put_name(data, *_carried[fd].getsockname())


def _peer(fd, data, size, more):
    _put_name(data, *_carried[fd].getpeername())


def _put_name(data, address, port):
    name = struct.pack("=H", socket.AF_INET) + struct.pack("!H", port) + socket.inet_aton(address)
    ctypes.memmove(data, name.ljust(16, b"\0"), 16)


def _address(fd, data, size, room):
    """The address of a host, in place of its name."""
    address = sockets.address_of(ctypes.string_at(data, size)).encode() + b"\0"
    ctypes.memmove(data, address, min(len(address), room))


_DOES = (  # in the order of libc_shim.c
    _sleep, _sync, _sync_mapped, _doomed, _changed, _locked,
    _socket, _connect, _send, _recv, _shut, _poll, _close, _option, _name, _peer, _address,
)  # fmt: skip


def _hear(what, *details):
    """Do what C code asks for. An errno is answered as a negative number."""
    try:
        return _DOES[what](*details) or 0
    except OSError as error:
        return -(error.errno or errno.EIO)


def leave():
    """Python is about to end, and can be asked no more."""
    if clock.has_floor:
        _called.value = None
        for one in _carried.values():
            one.detach()


def begin():
    """Say which files are the node's data, and whether faults wait for its log and for these."""
    if clock.has_floor and channel.me["folder"]:
        data = os.fsencode(os.path.realpath(channel.me["folder"] + "/data"))
        (ctypes.c_char * 4096).in_dll(clock.floor, "weaklink_data").value = data
        (ctypes.c_int * 2).in_dll(clock.floor, "weaklink_tells")[:] = channel.me["watched"]


if clock.has_floor:
    _long, _int = ctypes.c_long, ctypes.c_int
    _callback = ctypes.CFUNCTYPE(_long, _int, _int, ctypes.c_void_p, _long, _long)(_hear)
    _called = ctypes.c_void_p.in_dll(clock.floor, "weaklink_call")
    _called.value = ctypes.cast(_callback, ctypes.c_void_p).value
sockets.items["doom"] = doom
