"""The inputs and the fingerprint of a guest's run, which are saved in the run's directory."""

from __future__ import annotations

import gzip
import hashlib
import re
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.drivers.vm.inputs import (
    DirectoryInput,
    FileInput,
    Input,
    LinkInput,
    is_changed_on_host,
)
from weaklink.harness.drivers.vm.machine import GuestJob, check_job
from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.results.run_directory import (
    DEFAULT_MAX_BYTES,
    GUEST_RECORDING_FILE,
    safe_read_bytes,
)

RECORDING_FILE = GUEST_RECORDING_FILE
# Increase this when the file, the protocol or the kernel's command line changes incompatibly.
RECORDING_FORMAT = 1


class GuestRecording(Struct, frozen=True, kw_only=True):
    """What a replay needs to repeat a run, and to verify that it did.

    Attributes:
        format: The `RECORDING_FORMAT` of the release that wrote it.
        kernel_digest: The SHA-256 of the kernel's executable.
        job: The job that the guest ran.
        inputs: The files that it saw, by path.
        secret_names: The names of the secret variables that it got. Their values are not saved.
        has_secrets: Whether the plan has a secret, in a variable or in a file.
        cpu: The model of the host's CPU, which the guest's programs can see.
        fingerprint: A hash of the time, thread and number of each system call of the run, in
            hexadecimal. It is "" if the run did not finish.
        clock_origin: The guest's monotonic time at which the history's clock was 0, or None if the
            workload never started.
        interrupted_threads: See `GuestExit`.
    """

    format: int = RECORDING_FORMAT
    kernel_digest: str
    job: GuestJob
    inputs: dict[str, Input]
    secret_names: tuple[str, ...]
    has_secrets: bool
    cpu: str
    fingerprint: str
    clock_origin: Nanos | None
    interrupted_threads: tuple[str, ...]

    @property
    def read_files(self) -> dict[str, FileInput]:
        """The files whose contents the guest read, by path."""
        return {
            path: seen
            for path, seen in self.inputs.items()
            if isinstance(seen, FileInput) and seen.digest
        }

    def describe_unread_paths(self) -> Iterator[str]:
        """Yield each path that the guest saw but did not read, with its target if it is a link."""
        paths = set(self.inputs)
        for path, seen in self.inputs.items():
            if isinstance(seen, DirectoryInput):
                paths.update(f"{path.rstrip('/')}/{name}" for name in seen.entries or ())
        for path in sorted(paths - self.read_files.keys()):
            link = self.inputs.get(path)
            yield f"{path} -> {link.target}" if isinstance(link, LinkInput) else path

    def find_changed_files(self) -> Iterator[str]:
        """Yield the path of each input that is now different on this machine."""
        return (path for path, seen in self.inputs.items() if is_changed_on_host(path, seen))


class _VersionedRecording(Struct):
    format: int


def compute_kernel_digest(kernel: bytes) -> str:
    """Return the `kernel_digest` of an executable."""
    return hashlib.sha256(kernel).hexdigest()


def describe_host_cpu() -> str:
    """Return the name and the model numbers of this machine's CPU."""
    text = ""
    with suppress(OSError), open("/proc/cpuinfo") as file:
        text = file.read(4096)
    fields = dict(reversed(re.findall(r"(?m)^(.+?)\s*: (.*)$", text)))
    name, family, model = (fields.get(key, "?") for key in ("model name", "cpu family", "model"))
    return f"{name} (family {family}, model {model})"


def save_recording(recording: GuestRecording, path: Path) -> None:
    """Write a recording to a file, or raise OSError."""
    path.write_bytes(gzip.compress(msgspec.json.encode(recording), compresslevel=1, mtime=0))


def load_recording(run_dir: Path) -> GuestRecording:
    """Read the recording in a run's directory, which may be untrusted.

    Raises:
        UserError: If it is missing or damaged, or another release wrote it in another format.
    """
    path = run_dir / RECORDING_FILE
    return decode_recording(safe_read_bytes(path), str(path))


def decode_recording(compressed: bytes, path: str) -> GuestRecording:
    """Decode the contents of the file `path`, with the errors of `load_recording`."""
    try:
        decompressor = zlib.decompressobj(wbits=zlib.MAX_WBITS | 16)  # The gzip format.
        data = decompressor.decompress(compressed, DEFAULT_MAX_BYTES)
        version = msgspec.json.decode(data, type=_VersionedRecording).format
        if version == RECORDING_FORMAT:
            recording = msgspec.json.decode(data, type=GuestRecording)
            check_job(recording.job)
            return recording
    except (zlib.error, UserError, *JSON_DECODE_ERRORS) as error:
        raise UserError(f"{path}: damaged: {error}", code=ErrorCode.RESULTS_UNREADABLE) from None
    raise UserError(
        f"{path}: recorded in format {version}, but this version of Weaklink replays format "
        f"{RECORDING_FORMAT}. Use the version that recorded it",
        code=ErrorCode.RESULTS_FORMAT,
    )
