"""Networks of one's own, as any user: what the kernel calls unprivileged namespaces.

A process that `take_rights` has all rights in a user namespace of its own, where its user keeps his
number, and none that he had not elsewhere. With these, as root has them anyhow, a thread can leave
the machine's network for an empty one (`leave`), and make others (`network`), in which it starts
processes (`within`). They are gone with the last process in them, however that ends.

The kernel gives such rights only to a process with a single thread, and some machines to nobody:
containers without privileges, and Ubuntu 24.04 (its AppArmor) to programs that it does not know.
"""

from __future__ import annotations

import ctypes
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from weaklink.harness.drivers.live.hosts.libc import call

MOUNTS, USERS, NETWORK = 0x00020000, 0x10000000, 0x40000000  # CLONE_NEWNS, _NEWUSER, _NEWNET
IPC = 0x08000000  # CLONE_NEWIPC
SLAVE = 0x00080000 | 0x4000  # MS_SLAVE | MS_REC
PRIVATE = 0x00040000 | 0x4000  # MS_PRIVATE | MS_REC
ADMIN = 1 << 21  # CAP_SYS_ADMIN, among a process's rights
VERSION = 0x20080522  # of the words in which rights are said
AMBIENT, RAISE, CLEAR = 47, 2, 4  # PR_CAP_AMBIENT, and what is done to them
HERE = "/proc/thread-self/ns/net"


def has_rights() -> bool:
    """Whether this thread may make networks."""
    return bool(_rights() & ADMIN)


def may_take_rights() -> bool:
    """Whether this machine may give a process rights that this one lacks."""
    return os.path.exists(HERE) and not has_rights()


def take_rights() -> None:
    """Have this process make networks, if the kernel lets it; else all is as it was. It still has
    the machine's network, and its user's files; but programs that run as root whoever calls them,
    such as sudo, do not any more. Only for a process with one thread."""
    if not may_take_rights():
        return
    if not (tries := os.fork()):  # some kernels say no halfway, from where there is no way back
        try:
            _take_rights()
            os._exit(0)
        finally:
            os._exit(1)
    if not os.waitpid(tries, 0)[1]:
        _take_rights()


def _take_rights() -> None:
    user, group = os.geteuid(), os.getegid()
    call("unshare", USERS | MOUNTS)
    Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
    Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    call("mount", None, b"/", None, PRIVATE, None)  # what is mounted here is nobody else's


def isolate_ipc(directory: Path) -> None:
    """Give this thread and its future children private shared memory and mounts, if permitted.

    The kernel frees System V objects, the contents of /dev/shm and new mounts when the last of
    those processes ends. The thread cannot undo this, so it must belong to one run.

    Args:
        directory: The run's directory, which must stay visible.
    """
    import tempfile

    if not has_rights():
        return
    needed = (directory, ".", tempfile.gettempdir(), sys.prefix, __file__)
    with suppress(OSError):  # forbidden here: the reaper removes shared memory instead
        call("unshare", IPC | MOUNTS)
        call("mount", None, b"/", None, SLAVE, None)
        if not any(Path(path).resolve().is_relative_to("/dev/shm") for path in needed):
            call("mount", b"tmpfs", b"/dev/shm", b"tmpfs", 0, b"mode=1777")


def leave() -> None:
    """Take this thread, and all that it starts, out of the machine's network into an empty one, for
    good. Raises OSError where the kernel does not let it."""
    call("unshare", NETWORK)


def network() -> int:
    """A new and empty network, as an open file; for a thread that has left the machine's, to which
    only root comes back. Raises OSError."""
    here = os.open(HERE, os.O_RDONLY)
    try:
        leave()
        return os.open(HERE, os.O_RDONLY)
    finally:
        call("setns", here, NETWORK)
        os.close(here)


@contextmanager
def within(network: int | None) -> Iterator[None]:
    """What this thread starts or opens meanwhile is in that network; None: where it is anyhow."""
    if network is None:
        yield
        return
    here = os.open(HERE, os.O_RDONLY)
    call("setns", network, NETWORK)
    try:
        yield
    finally:
        call("setns", here, NETWORK)
        os.close(here)


@contextmanager
def shared_rights() -> Iterator[None]:
    """What this thread starts meanwhile has its rights, too: `ip` and `nft`, but no node."""
    if os.geteuid() == 0 or not has_rights():
        yield
        return
    everything = _rights()
    _set(everything, everything)
    for one in range(everything.bit_length()):
        call("prctl", AMBIENT, RAISE, one, 0, 0)
    try:
        yield
    finally:
        call("prctl", AMBIENT, CLEAR, 0, 0, 0)


def _rights() -> int:
    """The rights of this thread, a bit each."""
    try:
        status = Path("/proc/thread-self/status").read_text()
    except OSError:
        return 0
    return int(status.partition("CapEff:")[2].split()[0], 16)


def _set(has: int, inherited: int) -> None:
    """Say which rights this thread has, and which it may pass on."""
    head = (ctypes.c_uint32 * 2)(VERSION, 0)
    parts = [part >> shift & 0xFFFFFFFF for shift in (0, 32) for part in (has, has, inherited)]
    call("capset", head, (ctypes.c_uint32 * 6)(*parts))
