"""Describe how the project's C files are compiled, and find the shims built at installation.

Both the build hook (hatch_build.py) and native_build.py compile with this module. The hook loads it
before Weaklink is installed, so it may import only the standard library.

A prebuilt shim lies beside its source, and is named `STEM-KEY-MACHINE-glibcVERSION.so`. It is
ignored if its source has changed since, or if it was uploaded to a host that cannot load it.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Sequence
from pathlib import Path

_NATIVE_DIR = Path(__file__).parent
_PACKAGE_DIR = Path(__file__).parents[4]
# The LD_PRELOAD libraries. fuse_fs.c is not prebuilt, because it links with the host's libfuse.
SHIM_SOURCES = (
    *sorted(_PACKAGE_DIR.glob("*/*/native/*_shim.c")),  # Those of optional packages.
    _NATIVE_DIR / "faketime.c",
    _NATIVE_DIR / "reuseport.c",
)
EXECUTABLE_FLAGS = ("-O2", "-Wall")
# Before glibc 2.34, dlsym and the thread functions were in libraries of their own.
SHIM_FLAGS = (*EXECUTABLE_FLAGS, "-shared", "-fPIC", "-pthread", "-ldl")


def build_key(source: Path, options: Sequence[str]) -> str:
    """Return a hash of a file and of the options with which it is built."""
    return hashlib.sha256(source.read_bytes() + repr(list(options)).encode()).hexdigest()[:16]


def glibc_version() -> str | None:
    """Return this process's glibc version, such as "2.36", or None if it uses another libc."""
    try:
        return (os.confstr("CS_GNU_LIBC_VERSION") or "").removeprefix("glibc ") or None
    except (AttributeError, ValueError, OSError):
        return None


def prebuilt_shim_path(source: Path, glibc: str) -> Path:
    """Return the path of the shim for this source text and architecture, and a glibc version."""
    key = build_key(source, SHIM_FLAGS)
    return source.with_name(f"{source.stem}-{key}-{os.uname().machine}-glibc{glibc}.so")


def find_prebuilt_shim(source: Path) -> Path | None:
    """Return the shim that was built from the current text of `source`, if this host can load it.

    As with manylinux wheels, a host can load what was built with its glibc or an older one.
    """
    if (host_glibc := glibc_version()) is None:
        return None
    for path in source.parent.glob(prebuilt_shim_path(source, "*").name):
        if _parse_version(path.stem.rpartition("glibc")[2]) <= _parse_version(host_glibc):
            return path
    return None


def _parse_version(version: str) -> list[int]:
    return [int(part) for part in version.split(".")[:2]]
