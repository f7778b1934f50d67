"""Handle the sleeps, syncs, locks and socket calls of C code, which native/libc_shim.c forwards.

Its sockets are simulated in the same way as Python's. A sleep or sync is short, and blocks the
whole process, because the C code may hold locks that the simulator cannot see.
"""

import ctypes
import errno
import os
import socket
import struct

from weaklink_guest import channel, clock, disks, files, polling, sockets, threads
from weaklink_guest.patching import patch, reject_unknown_internals

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

POLLFD = struct.Struct("ihh")  # struct pollfd: fd, events, revents.
REPEATED_SLEEP_NS = 1_000_000  # A sleep that starts this soon after the last one is a repeat.
LIBC_NAMES = ("libc.so.6", "libpthread.so.0", "librt.so.1")
_real_dlopen = vars(ctypes)["_dlopen"]
_last_sleep_end: dict[threads.GuestThread, int] = {}
_sockets: dict[int, sockets.Socket] = {}  # The sockets of C code, by descriptor.


def _sleep(fd: int, data: int, duration_ns: int, extra: int) -> None:
    """Handle a sleep call from C code by blocking for `duration_ns` of simulated time.

    Normally the whole process is blocked. If the calling thread has only just slept, that thread
    alone is blocked. Such a thread is probably polling for another thread, as SQLite does for a
    lock.
    """
    is_repeated = (
        clock.now() - _last_sleep_end.get(threads.current, -REPEATED_SLEEP_NS) < REPEATED_SLEEP_NS
    )
    until = clock.now() + duration_ns
    if is_repeated:
        threads.wait(None, until)
    else:
        threads.block_process(until)
    _last_sleep_end[threads.current] = clock.now()


def _sync(fd: int, *_: int) -> None:
    """Handle a sync from C code: of all files if `fd` is -1, or else of that file."""
    if fd < 0:
        disks.sync_file("", disks.ALL_FILES, threads.block_process)
    else:
        disks.sync_file(disks.fd_path(fd), disks.describe_file(fd), threads.block_process)


def _msync(fd: int, address: int, size: int, is_python_thread: int) -> None:
    """Handle msync(2) with MS_SYNC, by syncing the parts of files that are shared in its range."""
    with open("/proc/self/maps", "rb") as maps:
        lines = os.fsdecode(maps.read()).splitlines()
    for line in lines:
        address_range, permissions, offset, device, inode, *name = line.split(maxsplit=5)
        low, high = (int(end, 16) for end in address_range.split("-"))
        if high <= address or address + size <= low or not permissions.endswith("s"):
            continue
        path = "".join(name)
        try:  # On Btrfs and overlays, the listed device is not the one that `stat` reports.
            status = os.lstat(path)
            file_id = (status.st_dev, status.st_ino)
        except OSError:
            major, minor = (int(number, 16) for number in device.split(":"))
            file_id = (os.makedev(major, minor), int(inode))
        shift = int(offset, 16) - low
        span = (max(low, address) + shift, min(high, address + size) + shift)
        if is_python_thread:
            disks.sync_file(path, (file_id, -1, span), threads.block_process)
        else:  # A thread that C code has started has no turns, so its sync takes no time.
            clock.shim.weaklink_list_sync(*map(ctypes.c_uint64, file_id))


def _report_unseen_syncs(fd: int, cause: int, size: int, extra: int) -> None:
    """Report that C code has begun to use an interface whose syncs the shim cannot see."""
    disks.begin_blind_spot(ctypes.string_at(cause).decode())


def _on_kill_point(*_: int) -> None:
    """Block until the simulator kills this process.

    The libc shim calls this just before the file change that `arm_kill_point` selected for a crash.
    """
    channel.await_kill("before changing a file")


def arm_kill_point(countdown: int) -> None:
    """Arrange for this process to be killed just before a later file change or sync.

    A `countdown` of 1 selects the next change or sync, 2 the one after, and so on. A `countdown` of
    0 cancels the kill. Ordinary kills cannot hit these moments, because they happen only while a
    process is blocked.
    """
    if clock.has_shim:
        ctypes.c_int64.in_dll(clock.shim, "weaklink_kill_countdown").value = countdown


def _on_file_changed(fd: int, path: int, size: int, is_new: int) -> None:
    """Report to the simulator that C code has changed a file.

    The change may trigger a fault, in which case this process is paused. `path` points to a file
    name of `size` bytes. A `size` of 0 means the node's log. `is_new` is nonzero if the file was
    just created or truncated.
    """
    name = os.fsdecode(ctypes.string_at(path, size)) if size else ""
    if pause_ns := channel.request("changed", channel.settings["host"], name, bool(is_new)):
        threads.block_process(clock.now() + pause_ns)


def _wait_for_mutex(fd: int, owner: int, size: int, extra: int) -> None:
    """Block this thread until a pthread mutex is unlocked. `owner` points to its owner's TID."""
    threads.wait(lambda: not ctypes.c_int.from_address(owner).value)


def _wait_for_shared_lock(*_: int) -> None:
    """Sleep for one polling interval, because another process holds a needed lock.

    The libc shim calls this between attempts to take the lock. Only the calling thread sleeps.
    """
    threads.wait(None, clock.now() + files.LOCK_POLL_INTERVAL_NS)


def _record_spin(*_: int) -> None:
    """Record that C code tried to take a lock without blocking, and failed.

    After many such attempts simulated time advances, so that a busy-waiting program can make
    progress.
    """
    threads.record_spin()


def _has_real_children(*_: int) -> bool:
    return bool(files.real_child_fds)


def _socket(fd: int, data: int, family: int, kind: int) -> int:
    """Handle socket(2) from C code, and return a new simulated socket's descriptor."""
    sock = sockets.Socket(family, kind & ~socket.SOCK_NONBLOCK)
    _sockets[sock.fileno()] = sock
    os.set_blocking(sock.fileno(), not kind & socket.SOCK_NONBLOCK)  # C code may change that
    return sock.fileno()


def _connect(fd: int, data: int, size: int, extra: int) -> None:
    """Handle connect(2) from C code. `data` points to a `sockaddr_in` of `size` bytes."""
    port, address = struct.unpack_from("!H4s", ctypes.string_at(data, size), 2)
    _sockets[fd].connect((socket.inet_ntoa(address), port))


def _send(fd: int, data: int, size: int, flags: int) -> int:
    """Handle send(2) from C code for the buffer at `data`, and return the bytes sent."""
    return _sockets[fd].send(ctypes.string_at(data, size))


def _recv(fd: int, data: int, size: int, flags: int) -> int:
    """Handle recv(2) from C code into the buffer at `data`, and return the bytes received."""
    received = _sockets[fd].recv(size, flags)
    ctypes.memmove(data, received, len(received))
    return len(received)


def _shutdown(fd: int, data: int, how: int, extra: int) -> None:
    """Handle shutdown(2) of a simulated socket from C code."""
    _sockets[fd].shutdown(how)


def _poll(fd: int, data: int, count: int, timeout: int) -> int:
    """Handle poll(2) from C code, and return the number of ready descriptors.

    `data` points to `count` pollfd structs, which are updated. `timeout` is in milliseconds.
    """
    poll = polling.Poll()
    entries = list(POLLFD.iter_unpack(ctypes.string_at(data, POLLFD.size * count)))
    for polled_fd, mask, _ in entries:
        if polled_fd >= 0:
            poll.register(polled_fd, mask)
    ready = dict(poll.poll(timeout))
    results = b"".join(
        POLLFD.pack(polled_fd, mask, ready.get(polled_fd, 0)) for polled_fd, mask, _ in entries
    )
    ctypes.memmove(data, results, len(results))
    return len(ready)


def _close(fd: int, data: int, size: int, extra: int) -> None:
    """Handle close(2) of a simulated socket from C code."""
    _sockets.pop(fd).close()


def _getsockopt(fd: int, data: int, level: int, name: int) -> int:
    """Handle getsockopt(2) from C code, and return the option's value."""
    return sockets.decode_option(_sockets[fd].getsockopt(level, name))


def _setsockopt(fd: int, data: int, size: int, option: int) -> None:
    """Handle setsockopt(2) from C code. `option` has the level above the 16 bits of the name."""
    _sockets[fd].setsockopt(option >> 16, option & 0xFFFF, ctypes.string_at(data, size))


def _getsockname(fd: int, data: int, size: int, extra: int) -> None:
    """Handle getsockname(2) from C code, writing the local address to the buffer at `data`."""
    _write_sockaddr(data, *_sockets[fd].getsockname())


def _getpeername(fd: int, data: int, size: int, extra: int) -> None:
    """Handle getpeername(2) from C code, writing the peer's address to the buffer at `data`."""
    _write_sockaddr(data, *_sockets[fd].getpeername())


def _write_sockaddr(buffer: int, address: str, port: int) -> None:
    """Write an IPv4 address and port as a C `sockaddr_in` to the memory at `buffer`."""
    sockaddr = (
        struct.pack("=H", socket.AF_INET) + struct.pack("!H", port) + socket.inet_aton(address)
    )
    ctypes.memmove(buffer, sockaddr.ljust(16, b"\0"), 16)


def _resolve_host(fd: int, data: int, size: int, capacity: int) -> None:
    """Handle a DNS lookup from C code: overwrite the host name at `data` with its IP address."""
    address = sockets.resolve_host(ctypes.string_at(data, size)).encode() + b"\0"
    ctypes.memmove(data, address, min(len(address), capacity))


_HANDLERS: "tuple[Callable[..., int | None], ...]" = (  # In the order of the enum in libc_shim.c.
    _sleep, _sync, _msync, _report_unseen_syncs, _on_kill_point, _on_file_changed,
    _wait_for_mutex, _wait_for_shared_lock, _record_spin, _has_real_children,
    _socket, _connect, _send, _recv, _shutdown, _poll, _close,
    _getsockopt, _setsockopt, _getsockname, _getpeername, _resolve_host,
)  # fmt: skip


def _dispatch(call_id: int, *args: int) -> int:
    """Handle a call from the libc shim. Return its result, or a negated errno."""
    try:
        return _HANDLERS[call_id](*args) or 0
    except OSError as error:
        return -(error.errno or errno.EIO)


def _dlopen(name: "str | bytes | None", *mode: int) -> object:
    """Load a shared library for ctypes, in place of `ctypes._dlopen`.

    A request for libc returns a handle to the whole process instead. Calls through a handle to libc
    itself would bypass the shim that redirects them to the simulator.
    """
    is_libc = name is not None and os.path.basename(os.fsdecode(name)) in LIBC_NAMES
    return _real_dlopen(None if is_libc else name, *mode)


def uninstall() -> None:
    """Stop receiving calls from the libc shim, because the interpreter is about to exit."""
    if clock.has_shim:
        _callback_slot.value = None
        for sock in _sockets.values():
            sock.detach()


def initialize() -> None:
    """Copy this process's settings into the libc shim, which intercepts C calls.

    The settings are the path of the shim's log, the node's IP address and data directory, and flags
    that say which file changes to report to the simulator.
    """
    if clock.has_shim:
        log_path = os.fsencode(channel.settings["native_log"])
        (ctypes.c_char * 4096).in_dll(clock.shim, "weaklink_native_log").value = log_path
        address = socket.inet_aton(channel.settings["address"])
        (ctypes.c_char * 4).in_dll(clock.shim, "weaklink_address").raw = address
    if clock.has_shim and channel.settings["folder"]:
        data_dir = os.fsencode(os.path.realpath(channel.settings["folder"] + "/data"))
        (ctypes.c_char * 4096).in_dll(clock.shim, "weaklink_data_dir").value = data_dir
        (ctypes.c_int * 2).in_dll(clock.shim, "weaklink_watch_flags")[:] = list(
            channel.settings["watched"]
        )


if clock.has_shim:
    clock.shim.weaklink_probe_layouts.restype = ctypes.c_char_p
    if _structure := clock.shim.weaklink_probe_layouts():
        reject_unknown_internals(f"the layout of {_structure.decode()}")
    patch(ctypes, _dlopen=_dlopen)
    _long = ctypes.c_long
    _int = ctypes.c_int
    _callback = ctypes.CFUNCTYPE(_long, _int, _int, ctypes.c_void_p, _long, _long)(_dispatch)
    _callback_slot = ctypes.c_void_p.in_dll(clock.shim, "weaklink_callback")
    _callback_slot.value = ctypes.cast(_callback, ctypes.c_void_p).value
sockets.event_handlers["doom"] = arm_kill_point
