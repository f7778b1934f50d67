"""Networks of one's own, as any user: what the kernel calls unprivileged namespaces.

A process that `enter_user_namespace` has all rights in a user namespace of its own, where its user keeps his
number, and none that he had not elsewhere. With these, as root has them anyhow, a thread can leave
the machine's network for an empty one (`leave_host_network`), and make others (`create_netns`), in which it starts
processes (`in_netns`). They are gone with the last process in them, however that ends.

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

from weaklink.harness.drivers.live.hosts.libc import call_libc

# CLONE_NEWNS, _NEWUSER, _NEWNET
CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWNET = (0x00020000, 0x10000000, 0x40000000)
CLONE_NEWIPC = 0x08000000  # CLONE_NEWIPC
MS_REC_SLAVE = 0x00080000 | 0x4000  # MS_SLAVE | MS_REC
MS_REC_PRIVATE = 0x00040000 | 0x4000  # MS_PRIVATE | MS_REC
CAP_SYS_ADMIN_MASK = 1 << 21  # CAP_SYS_ADMIN, among a process's rights
CAPABILITY_VERSION_3 = 0x20080522  # of the words in which rights are said
# PR_CAP_AMBIENT, and what is done to them
PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, PR_CAP_AMBIENT_CLEAR_ALL = (47, 2, 4)
CURRENT_NETNS_PATH = "/proc/thread-self/ns/net"


def has_admin_capability() -> bool:
    """Whether this thread may make networks."""
    return bool(_effective_capabilities() & CAP_SYS_ADMIN_MASK)


def can_gain_capabilities() -> bool:
    """Whether this machine may give a process rights that this one lacks."""
    return os.path.exists(CURRENT_NETNS_PATH) and not has_admin_capability()


def enter_user_namespace() -> None:
    """Have this process make networks, if the kernel lets it; else all is as it was. It still has
    the machine's network, and its user's files; but programs that run as root whoever calls them,
    such as sudo, do not any more. Only for a process with one thread."""
    if not can_gain_capabilities():
        return
    if not (child_pid := os.fork()):  # some kernels say no halfway, from where there is no way back
        try:
            _unshare_user_namespace()
            os._exit(0)
        finally:
            os._exit(1)
    if not os.waitpid(child_pid, 0)[1]:
        _unshare_user_namespace()


def _unshare_user_namespace() -> None:
    user, group = os.geteuid(), os.getegid()
    call_libc("unshare", CLONE_NEWUSER | CLONE_NEWNS)
    Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
    Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    # what is mounted here is nobody else's
    call_libc("mount", None, b"/", None, MS_REC_PRIVATE, None)


def isolate_ipc(directory: Path) -> None:
    """Give this thread and its future children private shared memory and mounts, if permitted.

    The kernel frees System V objects, the contents of /dev/shm and new mounts when the last of
    those processes ends. The thread cannot undo this, so it must belong to one run.

    Args:
        directory: The run's directory, which must stay visible.
    """
    import tempfile

    if not has_admin_capability():
        return
    needed = (directory, ".", tempfile.gettempdir(), sys.prefix, __file__)
    with suppress(OSError):  # forbidden here: the reaper removes shared memory instead
        call_libc("unshare", CLONE_NEWIPC | CLONE_NEWNS)
        call_libc("mount", None, b"/", None, MS_REC_SLAVE, None)
        if not any(Path(path).resolve().is_relative_to("/dev/shm") for path in needed):
            call_libc("mount", b"tmpfs", b"/dev/shm", b"tmpfs", 0, b"mode=1777")


def leave_host_network() -> None:
    """Take this thread, and all that it starts, out of the machine's network into an empty one, for
    good. Raises OSError where the kernel does not let it."""
    call_libc("unshare", CLONE_NEWNET)


def create_netns() -> int:
    """A new and empty network, as an open file; for a thread that has left the machine's, to which
    only root comes back. Raises OSError."""
    original_fd = os.open(CURRENT_NETNS_PATH, os.O_RDONLY)
    try:
        leave_host_network()
        return os.open(CURRENT_NETNS_PATH, os.O_RDONLY)
    finally:
        call_libc("setns", original_fd, CLONE_NEWNET)
        os.close(original_fd)


@contextmanager
def in_netns(netns_fd: int | None) -> Iterator[None]:
    """What this thread starts or opens meanwhile is in that network; None: where it is anyhow."""
    if netns_fd is None:
        yield
        return
    original_fd = os.open(CURRENT_NETNS_PATH, os.O_RDONLY)
    call_libc("setns", netns_fd, CLONE_NEWNET)
    try:
        yield
    finally:
        call_libc("setns", original_fd, CLONE_NEWNET)
        os.close(original_fd)


@contextmanager
def ambient_capabilities() -> Iterator[None]:
    """What this thread starts meanwhile has its rights, too: `ip` and `nft`, but no node."""
    if os.geteuid() == 0 or not has_admin_capability():
        yield
        return
    capabilities = _effective_capabilities()
    _set_capabilities(capabilities, capabilities)
    for capability in range(capabilities.bit_length()):
        call_libc("prctl", PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, capability, 0, 0)
    try:
        yield
    finally:
        call_libc("prctl", PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)


def _effective_capabilities() -> int:
    """The rights of this thread, a bit each."""
    try:
        status = Path("/proc/thread-self/status").read_text()
    except OSError:
        return 0
    return int(status.partition("CapEff:")[2].split()[0], 16)


def _set_capabilities(effective: int, inheritable: int) -> None:
    """Say which rights this thread has, and which it may pass on."""
    header = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION_3, 0)
    parts = [
        part >> shift & 0xFFFFFFFF
        for shift in (0, 32)
        for part in (effective, effective, inheritable)
    ]
    call_libc("capset", header, (ctypes.c_uint32 * 6)(*parts))
