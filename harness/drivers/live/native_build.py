"""The project's few C files, built at first use and kept by their source: nothing is built where no
plan asks for it. Standard library alone, since each host builds its own."""

from __future__ import annotations

import hashlib
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.base.permissions import is_private
from weaklink.harness.drivers.live.hosts.bootstrap import cache
from weaklink.harness.drivers.live.hosts.probe import which

SOURCES = Path(__file__).with_name("native")
LIMIT = 60.0  # seconds


def built(source: str | Path, *, shared: bool = False, packages: Sequence[str] = ()) -> Path:
    """The program, or shared library, made of one of the C files in native/, or of another one by
    its whole path, with the flags that pkg-config has for `packages`. Raises InfrastructureError
    that says how to get what is missing."""
    path = SOURCES / source
    flags = ["-O2", "-Wall", *(["-shared", "-fPIC"] if shared else [])]
    key = hashlib.sha256(path.read_bytes() + repr((flags, packages)).encode()).hexdigest()[:16]
    try:
        folder = Path(cache("native"))
    except OSError as error:
        raise InfrastructureError(
            f"{path.name} cannot be built: {error}", code=ErrorCode.BUILD_FAILED, errno=error.errno
        ) from None
    binary = folder / f"{path.stem}-{key}{'.so' if shared else ''}"
    if not (binary.exists() and is_private(str(binary))):
        _build(path, binary, [*flags, *_flags(path.name, packages)], packages)
    return binary


def _flags(source: str, packages: Sequence[str]) -> list[str]:
    if not packages:
        return []
    command = ["pkg-config", "--cflags", "--libs", *packages]
    log_command("local", command)
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)
    except FileNotFoundError:
        raise InfrastructureError(
            f"{source} needs pkg-config to be built: apt-get install pkg-config",
            code=ErrorCode.DEPENDENCY_MISSING,
            program="pkg-config",
        ) from None
    if result.returncode:
        names = " ".join(packages)
        wanted = " ".join(f"lib{name}-dev" for name in packages)
        raise InfrastructureError(
            f"{source} needs {names} to be built: apt-get install {wanted}",
            code=ErrorCode.DEPENDENCY_MISSING,
            program=names,
        )
    return result.stdout.split()


def _build(path: Path, binary: Path, flags: Sequence[str], packages: Sequence[str]) -> None:
    """Compile into a temporary file, then move it into place: other processes may build at the same
    time."""
    compiler = which("cc") or which("gcc")
    if compiler is None:
        raise InfrastructureError(
            f"{path.name} needs a C compiler: apt-get install gcc libc6-dev",
            code=ErrorCode.DEPENDENCY_MISSING,
            program="cc",
        )
    half = binary.with_name(f"{binary.name}.{os.getpid()}")
    command = [compiler, str(path), "-o", str(half), *flags]
    log_command("local", command)
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)
    if done.returncode:
        half.unlink(missing_ok=True)
        raise InfrastructureError(
            f"{path.name} cannot be built: {done.stderr.strip()}",
            code=ErrorCode.BUILD_FAILED,
            output=done.stderr.strip(),
        )
    half.chmod(0o755)
    half.replace(binary)
