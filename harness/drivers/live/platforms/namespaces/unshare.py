"""Linux namespaces for unprivileged users.

`enter_user_namespace` gives a process all capabilities inside a new user namespace. It keeps its
user ID and gains no privileges outside. With these capabilities, or as root, a thread can move to
an empty network namespace (`leave_host_network`), create further ones (`create_netns`), and start
processes in them (`in_netns`). The kernel removes a namespace when its last process exits.

Only a single-threaded process can enter a user namespace. Unprivileged containers forbid it
entirely, and Ubuntu 24.04 forbids it for programs without an AppArmor profile.
"""

from __future__ import annotations

import ctypes
import os
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from weaklink.harness.drivers.live.processes.libc import call_libc

CLONE_NEWNS = 0x00020000
CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000
CLONE_NEWIPC = 0x08000000
CLONE_NEWUTS = 0x04000000
MS_REC_SLAVE = 0x00080000 | 0x4000  # MS_SLAVE | MS_REC
MS_REC_PRIVATE = 0x00040000 | 0x4000  # MS_PRIVATE | MS_REC
CAP_SYS_ADMIN_MASK = 1 << 21  # Its bit in a capability set.
CAPABILITY_VERSION_3 = 0x20080522  # The ABI version of capset(2).
PR_CAP_AMBIENT = 47
PR_CAP_AMBIENT_RAISE = 2
PR_CAP_AMBIENT_CLEAR_ALL = 4
CURRENT_NETNS_PATH = "/proc/thread-self/ns/net"


def has_admin_capability() -> bool:
    """Return whether this thread has CAP_SYS_ADMIN, which is needed to create namespaces."""
    return bool(_effective_capabilities() & CAP_SYS_ADMIN_MASK)


def can_gain_capabilities() -> bool:
    """Return whether entering a user namespace could give this process CAP_SYS_ADMIN.

    It is False if the process already has that capability, or the kernel has no namespaces.
    """
    return os.path.exists(CURRENT_NETNS_PATH) and not has_admin_capability()


def enter_user_namespace() -> None:
    """Enter a new user namespace if that is needed and permitted. Otherwise, do nothing.

    The process keeps access to the machine's network and its user's files, but setuid programs such
    as sudo stop working. The process must be single-threaded.
    """
    if not can_gain_capabilities():
        return
    # Try it in a child first: some kernels refuse halfway through, and that cannot be undone.
    child_pid = os.fork()
    if child_pid == 0:
        try:
            _unshare_user_namespace()
            os._exit(0)
        finally:
            os._exit(1)
    _, status = os.waitpid(child_pid, 0)
    if status == 0:
        _unshare_user_namespace()


def _unshare_user_namespace() -> None:
    """Move this process into new user and mount namespaces, keeping its user and group IDs."""
    user = os.geteuid()
    group = os.getegid()
    call_libc("unshare", CLONE_NEWUSER | CLONE_NEWNS)
    Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
    Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    # Keep new mounts from propagating to other namespaces.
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
    needed = (directory, ".", os.path.expanduser("~"), tempfile.gettempdir(), sys.prefix, __file__)
    with suppress(OSError):  # forbidden here: the reaper removes shared memory instead
        call_libc("unshare", CLONE_NEWIPC | CLONE_NEWNS)
        call_libc("mount", None, b"/", None, MS_REC_SLAVE, None)
        if not any(Path(path).resolve().is_relative_to("/dev/shm") for path in needed):
            call_libc("mount", b"tmpfs", b"/dev/shm", b"tmpfs", 0, b"mode=1777")


def has_private_mounts() -> bool:
    """Return whether `isolate_ipc` has succeeded, so that this thread's mounts are private."""
    try:
        if os.path.samefile("/proc/thread-self/ns/mnt", "/proc/self/ns/mnt"):
            return False
        call_libc("mount", None, b"/", None, MS_REC_SLAVE, None)
    except OSError:
        return False
    return True


def list_mount_points() -> list[Path]:
    """Return the mount points that this thread sees."""
    rows = Path("/proc/thread-self/mounts").read_bytes().splitlines()
    # The second column is the path, in which spaces and the like are octal escapes.
    paths = (row.split(b" ")[1].decode("unicode_escape").encode("latin-1") for row in rows)
    return [Path(os.fsdecode(path)) for path in paths]


def leave_host_network() -> None:
    """Move this thread and its future children permanently to an empty network namespace.

    Raises:
        OSError: If the kernel does not permit it.
    """
    call_libc("unshare", CLONE_NEWNET)


def create_netns() -> int:
    """Create an empty network namespace, and return a file descriptor for it.

    The thread enters the new namespace and switches back. Unless it runs as root, it must already
    have called `leave_host_network`, because only root can return to the machine's namespace.

    Raises:
        OSError: If the kernel does not permit it.
    """
    original_fd = os.open(CURRENT_NETNS_PATH, os.O_RDONLY)
    try:
        leave_host_network()
        return os.open(CURRENT_NETNS_PATH, os.O_RDONLY)
    finally:
        call_libc("setns", original_fd, CLONE_NEWNET)
        os.close(original_fd)


@contextmanager
def in_netns(netns_fd: int | None) -> Iterator[None]:
    """Switch this thread to a network namespace within the context. None means no switch."""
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
def with_hostname(name: str) -> Iterator[None]:
    """Give the processes started within the context a host name. "" keeps the machine's."""
    if not name:
        yield
        return
    original = socket.gethostname()
    call_libc("unshare", CLONE_NEWUTS)
    socket.sethostname(name)
    try:
        yield
    finally:
        call_libc("unshare", CLONE_NEWUTS)  # Only root could return to the machine's namespace.
        socket.sethostname(original)


@contextmanager
def ambient_capabilities() -> Iterator[None]:
    """Let processes started within the context inherit this thread's capabilities.

    This is for tools such as `ip` and `nft`. Nodes must not be started this way.
    """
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
    """Return this thread's effective capabilities as a bit mask, or 0 if unknown."""
    try:
        status = Path("/proc/thread-self/status").read_text()
    except OSError:
        return 0
    return int(status.partition("CapEff:")[2].split()[0], 16)


def _set_capabilities(effective: int, inheritable: int) -> None:
    """Set this thread's capability masks. The permitted set becomes equal to `effective`."""
    header = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION_3, 0)
    masks = (effective, effective, inheritable)  # Effective, permitted and inheritable.
    low_words = [mask & 0xFFFFFFFF for mask in masks]
    high_words = [(mask >> 32) & 0xFFFFFFFF for mask in masks]
    call_libc("capset", header, (ctypes.c_uint32 * 6)(*low_words, *high_words))
