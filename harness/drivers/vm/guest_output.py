"""Receive what the controller in a guest sends, and save it in the run's directory."""

from __future__ import annotations

import os
import struct
from collections.abc import Callable
from pathlib import Path, PurePosixPath

import msgspec

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.file_names import RUN_LOG_FILE
from weaklink.harness.drivers.vm import protocol
from weaklink.harness.drivers.vm.outcome import GuestOutcome
from weaklink.harness.drivers.vm.protocol import GuestMessage, MalformedMessageError, MessageKind
from weaklink.harness.drivers.vm.recording import RECORDING_FILE
from weaklink.harness.history.op import JSON_DECODE_ERRORS, Op
from weaklink.harness.interfaces.driver import DriverStatus, StatusCallback
from weaklink.harness.results.run_directory import (
    BUNDLE_FILE,
    HISTORY_FILE,
    PLAN_FILE,
    RESULTS_FILE,
    RunDirectory,
)

# These decide what a later command executes or concludes, so only the host writes them.
_HOST_FILES = (PLAN_FILE, HISTORY_FILE, RESULTS_FILE, RECORDING_FILE, BUNDLE_FILE, RUN_LOG_FILE)
_MAX_FILE_BYTES = 1 << 44
_OP_DECODER = msgspec.json.Decoder(Op)


class GuestOutput:
    """The messages of one guest, which may be untrusted.

    Args:
        run_dir: Where to save the history and the files.
        on_status: Receives progress updates.
        should_save: Selects the files to save, by their relative paths.

    Attributes:
        ops: The history so far.
        outcome: How the run ended, or None until the controller says so.
        fingerprint: The kernel's fingerprint at that moment, or "".
        clock_origin: The guest's time at which the history's clock was 0, once that is known.
        on_status: Receives progress updates, unless it is None.
    """

    def __init__(
        self,
        run_dir: RunDirectory | None,
        on_status: StatusCallback | None,
        should_save: Callable[[str], bool] = lambda name: True,
    ) -> None:
        self.ops: list[Op] = []
        self.outcome: GuestOutcome | None = None
        self.fingerprint = ""
        self.clock_origin: Nanos | None = None
        self._run_dir = run_dir
        self._should_save = should_save
        self.on_status = on_status

    def receive(self, message: GuestMessage) -> None:
        """Process one message, or raise MalformedMessageError."""
        try:
            self._dispatch(message)
        except (struct.error, *JSON_DECODE_ERRORS) as error:
            raise MalformedMessageError(str(error)) from None

    def _dispatch(self, message: GuestMessage) -> None:
        match message.kind:
            case MessageKind.EVENT:
                self.ops.append(_OP_DECODER.decode(message.payload))
                if self._run_dir:
                    self._run_dir.record(self.ops[-1])
            case MessageKind.HISTORY_RESET:
                self.ops.clear()
                if self._run_dir:
                    self._run_dir.rewrite_history(())
            case MessageKind.STATUS:
                self._receive_status(message)
            case MessageKind.FILE_SIZE | MessageKind.FILE_DATA:
                if self._run_dir:
                    _write_file_part(self._run_dir, message, self._should_save)
            case MessageKind.LOG:
                if self._run_dir:
                    self._run_dir.log(message.payload.decode(errors="replace").rstrip("\n"))
            case MessageKind.OUTCOME:
                self._receive_outcome(message)
            case _:
                raise MalformedMessageError(f"there is no kind {message.kind}")

    def _receive_status(self, message: GuestMessage) -> None:
        status = msgspec.json.decode(message.payload, type=DriverStatus)
        if self.clock_origin is None:  # It is late by the time of a system call.
            self.clock_origin = message.time - status.now
        if self.on_status:
            self.on_status(status, self.ops)

    def _receive_outcome(self, message: GuestMessage) -> None:
        payload = message.payload
        if self._run_dir:  # Error messages name the nodes' logs.
            host_directory = msgspec.json.encode(f"{self._run_dir.path}/")[1:-1]
            payload = payload.replace(f"{protocol.GUEST_RUN_DIRECTORY}/".encode(), host_directory)
        self.outcome = msgspec.json.decode(payload, type=GuestOutcome)
        self.fingerprint = f"{message.fingerprint:016x}"
        if self.outcome.result and self.outcome.result.clock_span:
            self.clock_origin = self.outcome.result.clock_span.start


def _write_file_part(
    run_dir: RunDirectory, message: GuestMessage, should_save: Callable[[str], bool]
) -> None:
    number, name_length = protocol.FILE_HEADER.unpack_from(message.payload)
    data_start = protocol.FILE_HEADER.size + name_length
    name = PurePosixPath(os.fsdecode(message.payload[protocol.FILE_HEADER.size : data_start]))
    is_inside = name.parts and not name.is_absolute() and ".." not in name.parts
    if not is_inside or name.parts[0] in _HOST_FILES or "\0" in str(name):
        raise MalformedMessageError(f"it may not write the file {str(name)[:200]!r}")
    if number > _MAX_FILE_BYTES:
        raise MalformedMessageError(f"a file cannot have {number:,} bytes")
    if not should_save(str(name)):
        return

    def write(path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o644), "wb") as file:
            if message.kind == MessageKind.FILE_SIZE:
                file.truncate(number)
            else:
                file.seek(number)
                file.write(message.payload[data_start:])

    run_dir.export(str(name), write)
