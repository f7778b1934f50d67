"""Compile the project's C files on first use, and cache the results by source hash.

Each host compiles them locally, so this module must not depend on third-party packages.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.base.path_permissions import is_private_path
from weaklink.harness.drivers.live.hosts.capability_probe import which
from weaklink.harness.drivers.live.hosts.ssh_bootstrap import cache_directory

SOURCE_DIR = Path(__file__).with_name("native")
BUILD_TIMEOUT_S = 60.0


def ensure_built(source: str | Path, *, shared: bool = False, packages: Sequence[str] = ()) -> Path:
    """Return the path of the binary for a C file, compiling it if it is not cached.

    Args:
        source: A file name in native/, or an absolute path.
        shared: Whether to build a shared library instead of an executable.
        packages: The pkg-config packages to compile and link with.

    Raises:
        InfrastructureError: If a dependency is missing or the compilation fails.
    """
    path = SOURCE_DIR / source
    flags = ["-O2", "-Wall", *(["-shared", "-fPIC"] if shared else [])]
    key = hashlib.sha256(path.read_bytes() + repr((flags, packages)).encode()).hexdigest()[:16]
    try:
        cache_dir = Path(cache_directory("native"))
    except OSError as error:
        raise InfrastructureError(
            f"{path.name} cannot be built: {error}", code=ErrorCode.BUILD_FAILED, errno=error.errno
        ) from None
    binary = cache_dir / f"{path.stem}-{key}{'.so' if shared else ''}"
    if not (binary.exists() and is_private_path(str(binary))):
        _compile(path, binary, [*flags, *_query_pkg_config(path.name, packages)], packages)
    return binary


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


def _compile(source: Path, binary: Path, flags: Sequence[str], packages: Sequence[str]) -> None:
    """Compile a C file to `binary`, or raise InfrastructureError.

    The output is renamed into place, because other processes may build it concurrently. `flags` are
    passed to the compiler.
    """
    compiler = which("cc") or which("gcc")
    if compiler is None:
        raise InfrastructureError(
            f"{source.name} needs a C compiler: apt-get install gcc libc6-dev",
            code=ErrorCode.DEPENDENCY_MISSING,
            program="cc",
        )
    temporary = binary.with_name(f"{binary.name}.{os.getpid()}")
    command = [compiler, str(source), "-o", str(temporary), *flags]
    log_command("local", command)
    result = subprocess.run(command, capture_output=True, text=True, timeout=BUILD_TIMEOUT_S)
    if result.returncode:
        temporary.unlink(missing_ok=True)
        raise InfrastructureError(
            f"{source.name} cannot be built: {result.stderr.strip()}",
            code=ErrorCode.BUILD_FAILED,
            output=result.stderr.strip(),
        )
    temporary.chmod(0o755)
    temporary.replace(binary)
