"""Provide the binaries of the project's C files, in a cache.

A shim that was built at installation is copied into the cache, because LD_PRELOAD cannot express
an installation path with a space or a colon. Anything else is compiled on first use: the FUSE file
system, an edited shim, or a shim that does not suit a remote host.

The cache never decides which binary is used. A copy is named by its contents, so a reinstallation
replaces it. A compiled binary is named by its source and by the state of the host's libraries, so
a system update replaces it.

This module runs on each host, so it must not depend on third-party packages.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.base.path_permissions import is_private_path
from weaklink.harness.drivers.live.native import c_sources
from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.drivers.live.platforms.ssh.bootstrap import cache_directory

SOURCE_DIR = Path(__file__).parent
# A build takes a few CPU seconds, but a timeout would change the disk backend on a busy machine.
BUILD_TIMEOUT_S = 300.0
# Package managers rewrite this file whenever they install or update a shared library.
LIBRARY_INDEX = Path("/etc/ld.so.cache")


def ensure_built(source: str | Path, *, shared: bool = False, packages: Sequence[str] = ()) -> Path:
    """Return the path of the binary for a C file, compiling it unless it is prebuilt or cached.

    Args:
        source: A file name in native/, or an absolute path.
        shared: Whether to build a shared library instead of an executable.
        packages: The pkg-config packages to compile and link with.

    Raises:
        InfrastructureError: If a dependency is missing, or the compilation fails or times out.
    """
    path = SOURCE_DIR / source
    if sys.platform != "linux":
        raise InfrastructureError(f"{path.name} needs Linux", code=ErrorCode.BUILD_FAILED)
    try:
        if shared and (prebuilt := c_sources.find_prebuilt_shim(path)):
            return _copy_to_cache(prebuilt, path.stem)
        return _compile_to_cache(path, shared, packages)
    except OSError as error:
        raise InfrastructureError(
            f"{path.name} cannot be built: {error}", code=ErrorCode.BUILD_FAILED, errno=error.errno
        ) from None
    except subprocess.TimeoutExpired as error:
        raise InfrastructureError(
            f"{path.name} cannot be built: `{Path(error.cmd[0]).name}` did not finish within "
            f"{error.timeout:g} s. Try again when the machine is less busy",
            code=ErrorCode.BUILD_FAILED,
        ) from None


def _copy_to_cache(prebuilt: Path, stem: str) -> Path:
    binary = Path(cache_directory("native"), f"{stem}-{c_sources.build_key(prebuilt, ())}.so")
    contents = prebuilt.read_bytes()
    if not _is_trusted(binary) or binary.read_bytes() != contents:
        with _replace_atomically(binary) as temporary:
            temporary.write_bytes(contents)
    return binary


def _compile_to_cache(source: Path, shared: bool, packages: Sequence[str]) -> Path:
    flags = c_sources.SHIM_FLAGS if shared else c_sources.EXECUTABLE_FLAGS
    key = c_sources.build_key(source, [*flags, *packages, _identify_host_libraries()])
    binary = Path(cache_directory("native"), f"{source.stem}-{key}{'.so' if shared else ''}")
    if not _is_trusted(binary):
        with _replace_atomically(binary) as temporary:
            _compile(source, temporary, [*flags, *_query_pkg_config(source.name, packages)])
    return binary


def _identify_host_libraries() -> str:
    """Return a text that changes with any library update, even one that keeps its version."""
    updated_at = LIBRARY_INDEX.stat().st_mtime_ns if LIBRARY_INDEX.exists() else None
    return f"{os.uname().machine} {c_sources.glibc_version()} {updated_at}"


def _is_trusted(binary: Path) -> bool:
    return binary.exists() and is_private_path(str(binary))


@contextmanager
def _replace_atomically(binary: Path) -> Iterator[Path]:
    """Yield a path to write, and rename it, because other processes may be building `binary`."""
    temporary = binary.with_name(f"{binary.name}.{os.getpid()}")
    try:
        yield temporary
        temporary.chmod(0o755)
        temporary.replace(binary)
    finally:
        temporary.unlink(missing_ok=True)


def _query_pkg_config(source: str, packages: Sequence[str]) -> list[str]:
    """Return the compiler and linker flags for `packages`, or raise InfrastructureError.

    `source` names the C file in error messages.
    """
    if not packages:
        return []
    command = ["pkg-config", "--cflags", "--libs", *packages]
    log_command("local", command)
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=BUILD_TIMEOUT_S)
    except FileNotFoundError:
        raise InfrastructureError(
            f"building {source} requires pkg-config: apt-get install pkg-config",
            code=ErrorCode.DEPENDENCY_MISSING,
            program="pkg-config",
        ) from None
    if result.returncode:
        names = " ".join(packages)
        dev_packages = " ".join(f"lib{name}-dev" for name in packages)
        raise InfrastructureError(
            f"building {source} requires {names}: apt-get install {dev_packages}",
            code=ErrorCode.DEPENDENCY_MISSING,
            program=names,
        )
    return result.stdout.split()


def _compile(source: Path, binary: Path, flags: Sequence[str]) -> None:
    """Compile a C file to `binary` with these compiler flags, or raise InfrastructureError."""
    compiler = which("cc") or which("gcc")
    if compiler is None:
        raise InfrastructureError(
            f"{source.name} needs a C compiler: apt-get install gcc libc6-dev",
            code=ErrorCode.DEPENDENCY_MISSING,
            program="cc",
        )
    command = [compiler, str(source), "-o", str(binary), *flags]
    log_command("local", command)
    result = subprocess.run(command, capture_output=True, text=True, timeout=BUILD_TIMEOUT_S)
    if result.returncode:
        raise InfrastructureError(
            f"{source.name} cannot be built: {result.stderr.strip()}",
            code=ErrorCode.BUILD_FAILED,
            output=result.stderr.strip(),
        )
