"""Create the initial data of a native server, such as the result of `initdb`, and cache it.

The command that creates the data runs outside the simulation, in an empty directory, and learns
nothing of the run except its start time. Its clock, randomness and PIDs are fixed. A run therefore
gets the same files whether they come from the cache or not.

An entry is used only if every input of the command is unchanged:

- Its file name is a hash of the command, its environment, the start time and the machine's boot ID.
  The boot ID stands for the kernel and the hardware, which /proc, /sys and /dev describe.
- It lists the state of every other path that the command looked up (path_tracing.py).

An entry is one file with a checksum, which is renamed into place, so no lock is needed.
"""

from __future__ import annotations

import hashlib
import os
import stat
import subprocess
import tempfile
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import DecodeError, Struct, msgpack

from weaklink.apps.simulation.host import TURN_TIMEOUT_S
from weaklink.apps.simulation.native_server import SERVER_SHIM, UNSHARE_COMMAND
from weaklink.apps.simulation.path_tracing import PathState, run_traced
from weaklink.apps.simulation.server_page import ServerPage
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.log import COMMAND_LOGGER, log_command
from weaklink.harness.drivers.live.native.native_build import ensure_built
from weaklink.harness.drivers.live.platforms.ssh.bootstrap import cache_directory
from weaklink.harness.drivers.live.processes.child_env import FIXED_VARIABLES
from weaklink.harness.drivers.live.processes.process_tree import MARK_VARIABLE

DISABLE_VARIABLE = "WEAKLINK_NO_DATA_CACHE"
CACHE_NAME = "initial-data"
MAX_CACHE_BYTES = 200_000_000
FORMAT_VERSION = 2  # Increment this when entries, or the way that they are created, change.
CHECKSUM_BYTES = 4
PASSED_VARIABLES = ("PATH", "LD_LIBRARY_PATH", *FIXED_VARIABLES)
KERNEL_DIRECTORIES = ("/proc", "/sys", "/dev")
BOOT_ID_PATH = Path("/proc/sys/kernel/random/boot_id")


class _DataFile(Struct, array_like=True):
    """A file or directory, with its path relative to the data directory.

    `contents` omits trailing zero bytes, which are a third of what `initdb` writes.
    """

    path: str
    mode: int
    size: int
    contents: memoryview


class _CacheEntry(Struct, array_like=True):
    """The output of a command. `inputs` is None if they are unknown, which rules out reuse."""

    inputs: list[PathState] | None
    files: list[_DataFile]


def populate_data_directory(
    data_dir: Path,
    command: Sequence[str],
    environment: Mapping[str, str],
    *,
    start_time: Nanos,
    workspace: str,
    reaper_mark: str,
) -> None:
    """Fill a node's empty data directory with the files that `command` writes to `data`.

    The directory stays empty if the command fails. The server then initializes itself, and reports
    the problem in its log.

    Args:
        data_dir: The real path of the directory.
        command: See `LaunchSpec.init_argv`.
        environment: The node's variables. The command receives only `PASSED_VARIABLES`.
        start_time: What the command's clock shows.
        workspace: The simulation's temporary directory.
        reaper_mark: Identifies the processes to kill if the simulator dies.

    Raises:
        InfrastructureError: If the server shim cannot be built.
        OSError: If the files cannot be written.
    """
    variables = {name: environment[name] for name in PASSED_VARIABLES if name in environment}
    variables |= {"LD_PRELOAD": str(ensure_built(SERVER_SHIM, shared=True)), "WEAKLINK_RANDOM": "1"}
    command = [*UNSHARE_COMMAND, *command]

    path = _entry_path(command, variables, start_time)
    entry = _load(path) if path else None
    if entry:
        COMMAND_LOGGER.debug("reusing the initial data in %s", path)
    else:
        entry = _create(command, {**variables, MARK_VARIABLE: reaper_mark}, start_time, workspace)
        if path and entry and entry.inputs is not None:
            with suppress(OSError):  # Such as a full disk. The cache is optional.
                _store(path, entry)
    if not entry:
        return

    for file in entry.files:
        target = f"{data_dir}/{file.path}"
        if stat.S_ISDIR(file.mode):
            os.mkdir(target, stat.S_IMODE(file.mode))
        else:
            fd = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, stat.S_IMODE(file.mode))
            with open(fd, "wb") as output:
                output.write(file.contents)
                if len(file.contents) < file.size:
                    output.truncate(file.size)


def _entry_path(
    command: Sequence[str], variables: Mapping[str, str], start_time: Nanos
) -> Path | None:
    """Return where the command's output is cached, or None if the cache is off or unavailable."""
    if os.environ.get(DISABLE_VARIABLE):
        return None
    try:
        key = FORMAT_VERSION, BOOT_ID_PATH.read_text(), command, variables, start_time
        return Path(cache_directory(CACHE_NAME), hashlib.sha256(ascii(key).encode()).hexdigest())
    except OSError:
        return None


def _create(
    command: Sequence[str], variables: Mapping[str, str], start_time: Nanos, workspace: str
) -> _CacheEntry | None:
    """Run the command, and return its inputs and output, or None if it fails."""
    log_command("local", command)
    with tempfile.TemporaryDirectory(dir=workspace) as directory:
        os.mkdir(f"{directory}/data")
        header = ServerPage(directory).header
        header.wall_offset = start_time
        header.skips_turns = True
        try:
            process, inputs = run_traced(
                command,
                [os.path.realpath(workspace), *KERNEL_DIRECTORIES],
                env={**variables, "WEAKLINK_SERVER_SHIM": directory},
                cwd=directory,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                umask=0o077,
                start_new_session=True,
                timeout=TURN_TIMEOUT_S,
            )
        except subprocess.TimeoutExpired:
            return None
        if process.returncode:
            return None
        return _CacheEntry(inputs, list(_read_files(Path(directory, "data"))))


def _read_files(root: Path) -> Iterator[_DataFile]:
    """Yield everything below `root`, with each directory before its contents."""
    for path in sorted(root.rglob("*")):
        contents = b"" if path.is_dir() else path.read_bytes()
        name = str(path.relative_to(root))
        mode = path.stat().st_mode
        yield _DataFile(name, mode, len(contents), memoryview(contents.rstrip(b"\0")))


def _checksum(data: bytes | memoryview) -> bytes:
    return zlib.crc32(data).to_bytes(CHECKSUM_BYTES)


def _load(path: Path) -> _CacheEntry | None:
    """Return the entry at `path`, or None if it is missing, corrupt or stale."""
    try:
        data = memoryview(path.read_bytes())
        if data[:CHECKSUM_BYTES] != _checksum(data[CHECKSUM_BYTES:]):
            return None
        entry = msgpack.decode(data[CHECKSUM_BYTES:], type=_CacheEntry)
        os.utime(path)  # For eviction.
    except (OSError, DecodeError):
        return None
    return entry if entry.inputs and all(map(PathState.is_current, entry.inputs)) else None


def _store(path: Path, entry: _CacheEntry) -> None:
    """Write an entry, after removing the least recently used files to make room for it.

    These include the temporary files of processes that were killed while writing an entry.
    """
    data = msgpack.encode(entry)
    free_bytes = MAX_CACHE_BYTES - CHECKSUM_BYTES - len(data)
    if free_bytes < 0:
        return
    others = [(other.stat(), other) for other in path.parent.iterdir() if other != path]
    for status, other in sorted(others, key=lambda item: -item[0].st_mtime_ns):
        free_bytes -= status.st_size
        if free_bytes < 0:
            other.unlink(missing_ok=True)
    fd, temporary = tempfile.mkstemp(dir=path.parent)  # Only the owner can read it.
    try:
        with open(fd, "wb") as file:
            file.writelines([_checksum(data), data])
        os.replace(temporary, path)
    finally:
        Path(temporary).unlink(missing_ok=True)
