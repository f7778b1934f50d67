"""Provide the guest's kernel, from the user's cache or by building it there.

A kernel's name has a digest of everything from which it is built. It gets that name only once it
is complete, and never changes afterwards. The process that holds the lock may build, and may
remove what an earlier build has left.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import os
import platform
import re
import shutil
import sys
import uuid
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.sizes import format_size
from weaklink.harness.drivers.vm import kernel_build, linux_source
from weaklink.harness.machine.installer.installation import get_cache_directory

KERNEL_VARIABLE = "WEAKLINK_VM_KERNEL"  # The path of a finished kernel, which replaces the cache.
CHANGES_DIRECTORY = Path(__file__).with_name("kernel")
PLATFORM_PROBLEM = "needs Linux on x86-64"
BUILD_COST = "downloads 170 MB, and takes about 10 minutes of CPU time"
REQUIRED_FREE_BYTES = 600 << 20

_WORKSPACE_PREFIX = "build-"
_OTHER_CACHE_HINT = "set XDG_CACHE_HOME to another directory"


def is_platform_supported() -> bool:
    """Return whether a guest's kernel can be built and executed on this kind of machine."""
    return sys.platform == "linux" and platform.machine() == "x86_64"


def find_kernel() -> Path | None:
    """Return the path of the kernel's executable, or None if it has yet to be built.

    Raises:
        InfrastructureError: If this machine cannot run a guest, or `KERNEL_VARIABLE` names
            something other than an executable.
    """
    if not is_platform_supported():
        raise InfrastructureError(
            f"the driver `vm` {PLATFORM_PROBLEM}", code=ErrorCode.DEPENDENCY_MISSING
        )
    if chosen := os.environ.get(KERNEL_VARIABLE):
        return _check_chosen_kernel(Path(chosen))
    path = get_cached_kernel_path()
    return path if os.path.isfile(path) else None


def ensure_kernel() -> Path:
    """Return the path of the kernel's executable. The first call builds it, which takes minutes.

    Raises:
        InfrastructureError: If there is no kernel, and it cannot be built.
    """
    if kernel := find_kernel():
        return kernel
    kernel = get_cached_kernel_path()
    if re.search(r"[\s:]", str(kernel.resolve())):
        raise InfrastructureError(
            f"cannot build the kernel in {kernel.parent}, because Linux's Makefile accepts no "
            f"space or colon in a path; {_OTHER_CACHE_HINT}",
            code=ErrorCode.INSTALL_FAILED,
        )
    try:
        kernel.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with open(kernel.with_name("lock"), "a") as lock:
            _acquire(lock.fileno())
            if not kernel.is_file():
                _build(kernel)
    except OSError as error:
        raise _describe_write_error(error, kernel.parent) from None
    return kernel


def get_cached_kernel_path() -> Path:
    """Return where the cache keeps the kernel of this version of Weaklink."""
    digest = hashlib.sha256(linux_source.SOURCE_CHECKSUM.encode())
    sources = sorted((CHANGES_DIRECTORY / "src").iterdir())
    for path in (CHANGES_DIRECTORY / "kernel.config", CHANGES_DIRECTORY / "hooks.patch", *sources):
        digest.update(os.fsencode(path.name) + hashlib.sha256(path.read_bytes()).digest())
    name = f"linux-{linux_source.LINUX_VERSION}-{digest.hexdigest()[:16]}"
    return get_cache_directory().with_name("kernels") / name


def _check_chosen_kernel(path: Path) -> Path:
    try:
        with path.open("rb") as file:
            problem = "" if file.read(4) == b"\x7fELF" else "it is not an executable"
    except OSError as error:
        problem = str(error.strerror)
    if problem:
        raise InfrastructureError(
            f"cannot use the kernel {path}: {problem}. Correct {KERNEL_VARIABLE}, or unset it",
            code=ErrorCode.DEPENDENCY_MISSING,
        )
    return path


def _acquire(lock: int) -> None:
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        log_warning("Waiting for another process that is building the kernel of the driver `vm`")
        fcntl.flock(lock, fcntl.LOCK_EX)


def _build(kernel: Path) -> None:
    cache = kernel.parent
    for abandoned in cache.glob(f"{_WORKSPACE_PREFIX}*"):  # Such as by a power failure.
        shutil.rmtree(abandoned, ignore_errors=True)
    if shutil.disk_usage(cache).free < REQUIRED_FREE_BYTES:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    search_path = kernel_build.provide_tools()
    log_warning(f"Building the kernel of the driver `vm`, once, into {cache}. This {BUILD_COST}.")
    workspace = cache / f"{_WORKSPACE_PREFIX}{uuid.uuid4().hex[:8]}"
    kernel_build.build_kernel(CHANGES_DIRECTORY, workspace, search_path, kernel)
    log_warning(f"Built {kernel}")


def _describe_write_error(error: OSError, cache: Path) -> InfrastructureError:
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return InfrastructureError(
            f"cannot build the kernel: it needs {format_size(REQUIRED_FREE_BYTES)} on the disk of "
            f"{cache} for a while; free some space, or {_OTHER_CACHE_HINT}",
            code=ErrorCode.DISK_FULL,
        )
    return InfrastructureError(
        f"cannot build the kernel: {error}; {_OTHER_CACHE_HINT}", code=ErrorCode.INSTALL_FAILED
    )
