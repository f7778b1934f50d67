"""Provide the binaries of the project's C files, in a cache that is keyed by source hash.

A shim that was built at installation is copied into the cache, because LD_PRELOAD cannot express
an installation path with a space or a colon. Anything else is compiled on first use: the FUSE file
system, an edited shim, or a shim that does not suit a remote host.

This module runs on each host, so it must not depend on third-party packages.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.base.path_permissions import is_private_path
from weaklink.harness.drivers.live import c_sources
from weaklink.harness.drivers.live.hosts.capability_probe import which
from weaklink.harness.drivers.live.hosts.ssh_bootstrap import cache_directory

SOURCE_DIR = Path(__file__).with_name("native")
BUILD_TIMEOUT_S = 60.0


def ensure_built(source: str | Path, *, shared: bool = False, packages: Sequence[str] = ()) -> Path:
    """Return the path of the binary for a C file, compiling it unless it is cached or prebuilt.

    Args:
        source: A file name in native/, or an absolute path.
        shared: Whether to build a shared library instead of an executable.
        packages: The pkg-config packages to compile and link with.

    Raises:
        InfrastructureError: If a dependency is missing or the compilation fails.
    """
    path = SOURCE_DIR / source
    flags = c_sources.SHIM_FLAGS if shared else c_sources.EXECUTABLE_FLAGS
    key = c_sources.build_key(path, [*flags, *packages])
    try:
        cache_dir = Path(cache_directory("native"))
    except OSError as error:
        raise _build_error(path, error) from None
    binary = cache_dir / f"{path.stem}-{key}{'.so' if shared else ''}"
    if binary.exists() and is_private_path(str(binary)):
        return binary
    # The file is renamed into place, because other processes may build it concurrently.
    temporary = binary.with_name(f"{binary.name}.{os.getpid()}")
    try:
        if shared and (prebuilt := c_sources.find_prebuilt_shim(path)):
            shutil.copyfile(prebuilt, temporary)
        else:
            _compile(path, temporary, [*flags, *_query_pkg_config(path.name, packages)])
        temporary.chmod(0o755)
        temporary.replace(binary)
    except OSError as error:
        raise _build_error(path, error) from None
    finally:
        temporary.unlink(missing_ok=True)
    return binary


def _build_error(source: Path, error: OSError) -> InfrastructureError:
    return InfrastructureError(
        f"{source.name} cannot be built: {error}", code=ErrorCode.BUILD_FAILED, errno=error.errno
    )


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
