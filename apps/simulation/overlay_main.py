r"""Create the file system view of simulated programs, and hold it until standard input ends.

Usage: `overlay_main.py STORE WORKSPACE RUN -- NEEDED... -- COVERED...` (see fs_isolation.py).

- WORKSPACE also appears at STABLE_ROOT, and RUN at STABLE_RUN_DIR.
- Changes in a COVERED directory go to an overlay whose upper layer is in STORE.
- WORKSPACE and RUN stay real. So does a NEEDED directory that no overlay covers.
- Everything else is read-only, unless there is no NEEDED directory.

Each problem is printed as a line "DIRECTORY\0REASON". This is a separate program with few imports,
because only a single-threaded process can create a user namespace.
"""

import ctypes
import errno
import fcntl
import os
import stat
import sys

CLONE_NEWNS = 0x00020000
CLONE_NEWUSER = 0x10000000
CLONE_NEWIPC = 0x08000000
# MS_BIND or MS_PRIVATE, with MS_REC.
RECURSIVE_BIND = 0x1000 | 0x4000
RECURSIVE_PRIVATE = 0x40000 | 0x4000
# These three are the same on all architectures.
MOUNT_SETATTR = 442
AT_EMPTY_PATH = 0x1000
MOUNT_ATTR_RDONLY = 1
KERNEL_DIRECTORIES = ("proc", "sys", "dev")
OTHER_MOUNTS = "*"  # Reported instead of a directory if another mount stays writable.
STABLE_ROOT = "/tmp/weaklink-sim"
STABLE_RUN_DIR = f"{STABLE_ROOT}/run"
MAX_LOCK_ATTEMPTS = 10


def main() -> None:
    """Mount the overlay file systems, print any problems, and wait until stdin is closed."""
    store, *args = sys.argv[1:]
    kept, needed, covered = (
        list(filter(None, part.split("\0"))) for part in "\0".join([*args, ""]).split("\0--")
    )
    try:
        _mount_overlays(store, kept, needed, covered, ",userxattr" if _unshare_namespaces() else "")
    except OSError as error:
        _report("/", f"namespaces are unavailable on this machine ({error})")
        return
    os.close(1)
    os.read(0, 1)


def writable_mounts() -> list[str]:
    """Return the mount points that are writable, except those of the kernel's file systems."""
    return [
        path
        for path, options in list_mounts()
        if options.startswith("rw") and path.split("/")[1] not in KERNEL_DIRECTORIES
    ]


def list_mounts() -> list[tuple[str, str]]:
    """Return the path and the options of each mount."""
    with open("/proc/self/mounts", "rb") as table:
        rows = [os.fsdecode(line).split(" ") for line in table]
    return [(_unescape_path(path), options) for _, path, _, options, *_ in rows]


def _unescape_path(field: str) -> str:
    r"""Decode a path in the mount table, where each backslash starts an octal escape.

    >>> _unescape_path(r"/mnt/a\040b")
    '/mnt/a b'
    """
    first, *rest = field.split("\\")
    return first + "".join(chr(int(part[:3], 8)) + part[3:] for part in rest)


def _unshare_namespaces() -> bool:
    """Enter private mount and IPC namespaces. Return whether that required a user namespace."""
    uid = os.geteuid()
    gid = os.getegid()
    has_user_namespace = False
    try:
        _call_libc("unshare", CLONE_NEWNS | CLONE_NEWIPC)
    except OSError:
        _call_libc("unshare", CLONE_NEWUSER | CLONE_NEWNS | CLONE_NEWIPC)
        has_user_namespace = True
        maps = {"setgroups": "deny", "uid_map": f"{uid} {uid} 1", "gid_map": f"{gid} {gid} 1"}
        for name, text in maps.items():
            with open(f"/proc/self/{name}", "w") as file:
                file.write(text)
    _call_libc("mount", None, b"/", None, RECURSIVE_PRIVATE, None)
    return has_user_namespace


def _mount_overlays(
    store: str, kept: list[str], needed: list[str], covered: list[str], extra_options: str
) -> None:
    """Set up the mounts that protect the real file system from simulated programs.

    Args:
        store: The directory that holds the data of the overlay file systems.
        kept: The workspace and the run directory. Both stay writable, and are also mounted at the
            fixed paths STABLE_ROOT and STABLE_RUN_DIR.
        needed: Directories that must stay writable, even if no overlay covers them. Unless this
            list is empty, all other mounts become read-only.
        covered: The directories whose writes are redirected to an overlay.
        extra_options: Text to append to the mount options of each overlay.
    """
    real_mounts = _open_all(writable_mounts() if needed else [])
    overlaid = []
    fd_paths = {
        path: f"/proc/self/fd/{os.open(path, os.O_PATH)}" for path in (store, *kept, *covered)
    }

    for i, directory in enumerate(covered):
        upper = f"{fd_paths[store]}/{i}"
        work = f"{fd_paths[store]}/{i}.work"
        os.mkdir(work)
        os.mkdir(upper)
        os.chmod(upper, os.stat(directory).st_mode)
        lower = fd_paths[directory]
        options = f"lowerdir={lower},upperdir={upper},workdir={work},volatile{extra_options}"
        try:
            _call_libc("mount", b"overlay", os.fsencode(directory), b"overlay", 0, options.encode())
        except OSError as error:
            _report(directory, f"cannot mount an overlay: {error.strerror}")
        else:
            overlaid.append(directory)

    for directory in needed:
        if not any(os.path.commonpath([directory, other]) == other for other in overlaid):
            _bind(directory, directory)

    try:
        # The lock is held until this process exits.
        acquire_mount_point(STABLE_ROOT, is_private=os.path.dirname(STABLE_ROOT) in overlaid)
        for directory, target in zip(kept, (STABLE_ROOT, STABLE_RUN_DIR), strict=True):
            _bind(fd_paths[directory], target)
    except OSError as error:
        _report(STABLE_ROOT, f"cannot mount {STABLE_ROOT}: {error.strerror}")
    for directory in kept:
        _bind(fd_paths[directory], directory)

    attributes = (ctypes.c_uint64 * 4)(MOUNT_ATTR_RDONLY)
    size = ctypes.c_size_t(ctypes.sizeof(attributes))
    for path, fd in real_mounts.items():
        try:
            _call_libc("syscall", MOUNT_SETATTR, fd, b"", AT_EMPTY_PATH, attributes, size)
        except OSError as error:
            if error.errno != errno.EINVAL:  # EINVAL means that a later mount hides this one.
                _report(OTHER_MOUNTS, f"{path} cannot be made read-only: {error.strerror}")


def acquire_mount_point(path: str, *, is_private: bool) -> int:
    """Create the directory `path`, and return a descriptor that holds a shared lock on it.

    Concurrent simulations share this mount point. It must normally belong to the current user,
    because its owner could replace it during the run. Pass `is_private=True` to skip the ownership
    check if the directory is inside this simulation's own overlay file system.

    Raises:
        OSError: If the directory is a link, is not empty, or belongs to another user.
    """
    for _ in range(MAX_LOCK_ATTEMPTS):  # A simulation that ends may remove it before it is locked.
        try:
            os.makedirs(path, mode=0o700, exist_ok=True)
            status = os.lstat(path)
            if stat.S_ISLNK(status.st_mode) or not (is_private or status.st_uid == os.geteuid()):
                raise OSError(errno.EPERM, "it is a link, or belongs to another user")
            fd = _lock_directory(path, fcntl.LOCK_SH)
        except (FileNotFoundError, FileExistsError):
            continue
        if os.listdir(fd):
            os.close(fd)
            raise OSError(errno.ENOTEMPTY, "it is not empty")
        return fd
    raise OSError(errno.ENOTDIR, "it is not a directory, or keeps being removed")


def remove_unused_mount_point(path: str) -> None:
    """Remove the empty directory `path`, unless a simulation has acquired it.

    Removing a directory detaches what other mount namespaces have mounted on it.
    """
    try:
        fd = _lock_directory(path, fcntl.LOCK_EX | fcntl.LOCK_NB)
        try:
            os.rmdir(path)
        finally:
            os.close(fd)
    except OSError:
        return  # It is in use, already removed, or not ours.


def _lock_directory(path: str, operation: int) -> int:
    """Open and `flock` a directory. Raise FileNotFoundError if it was replaced meanwhile."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(fd, operation)
        if not os.path.samestat(os.fstat(fd), os.lstat(path)):
            raise FileNotFoundError(path)
    except OSError:
        os.close(fd)
        raise
    return fd


def _bind(source: str, target: str) -> None:
    _call_libc("mount", os.fsencode(source), os.fsencode(target), None, RECURSIVE_BIND, None)


def _open_all(paths: list[str]) -> dict[str, int]:
    """Open each path with O_PATH, and return the descriptors by path. Skip those that fail."""
    opened = {}
    for path in paths:
        try:
            opened[path] = os.open(path, os.O_PATH)
        except OSError:
            continue  # Programs cannot reach it either.
    return opened


def _report(directory: str, reason: str) -> None:
    """Tell the parent process, on stdout, why writes to `directory` cannot be isolated."""
    os.write(1, os.fsencode(f"{directory}\0{reason}\n"))


def _call_libc(name: str, *args: object) -> None:
    """Call the libc function `name`, and raise OSError if it returns nonzero."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*args):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)


if __name__ == "__main__":
    main()
