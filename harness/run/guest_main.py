"""The controller inside the guest: drive one plan, and send the history and the files to the host.

It runs only the checks that can end a run early. The host gives the verdicts and the report.
"""

from __future__ import annotations

import errno
import os
import time
import traceback
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import msgspec

from weaklink.harness.base.errors import UserError, describe_exception
from weaklink.harness.base.file_names import RUN_LOG_FILE
from weaklink.harness.base.interpreter import tune_interpreter
from weaklink.harness.build.build import assemble_test, load_built_plan
from weaklink.harness.drivers.vm import protocol
from weaklink.harness.drivers.vm.outcome import GuestOutcome, LiveDriverResult
from weaklink.harness.drivers.vm.protocol import MessageKind
from weaklink.harness.history.history import encode_jsonl_line
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverStatus
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.results.run_directory import RunDirectory
from weaklink.harness.run.driving import drive_and_record

PLAN_PATH = Path("/run/plan.yaml")
STATISTICS_PATH = Path("/proc/weaklink-statistics")
# The cluster starts at a multiple of this time, however long the imports took.
START_ALIGNMENT_S = 10
FILE_CHUNK_BYTES = 1 << 19
STATUSES_PER_LOG_UPDATE = 4

_ENCODER = msgspec.json.Encoder(enc_hook=str)


class ForwardedRunDirectory(RunDirectory):
    """The run's directory in the guest, whose history and files go to the host."""

    def __init__(self) -> None:
        path = Path(protocol.GUEST_RUN_DIRECTORY)
        path.mkdir()
        super().__init__(path)
        self._channel = os.open(protocol.CHANNEL_PATH, os.O_WRONLY)
        self._sent_log_bytes: dict[Path, int] = {}
        self._status_count = 0

    def send(self, kind: MessageKind, payload: bytes = b"") -> None:
        """Send a message to the host."""
        data = memoryview(protocol.encode_message(kind, payload))
        while data:
            data = data[os.write(self._channel, data) :]

    def record(self, op: Op) -> None:
        """Send an event of the history."""
        self.send(MessageKind.EVENT, encode_jsonl_line(op))

    def rewrite_history(self, ops: Iterable[Op]) -> None:
        """Replace the events that have been sent."""
        self.send(MessageKind.HISTORY_RESET)
        for op in ops:
            self.record(op)

    def send_status(self, status: DriverStatus, ops: Sequence[Op]) -> None:
        """Send a progress update, and sometimes the logs, in case the guest hangs or panics."""
        self.send(MessageKind.STATUS, _ENCODER.encode(status))
        self._status_count += 1
        if self._status_count % STATUSES_PER_LOG_UPDATE == 0:
            for path in sorted(self.path.glob("*/*.log")):
                self._sent_log_bytes[path] = self._send_file(
                    path, self._sent_log_bytes.get(path, 0)
                )

    def send_all_files(self) -> None:
        """Send every regular file, including the logs, which may have been redacted since."""
        for path in sorted(self.iter_node_written_files()):
            if path == self.path / RUN_LOG_FILE:
                self.send(MessageKind.LOG, path.read_bytes())
            elif path.is_file() and not path.is_symlink():
                self._send_file(path, 0)

    def _send_file(self, path: Path, start: int) -> int:
        """Send a file from the offset `start`, and return its size."""
        name = os.fsencode(path.relative_to(self.path))

        def send_part(kind: MessageKind, number: int, data: bytes = b"") -> None:
            self.send(kind, protocol.FILE_HEADER.pack(number, len(name)) + name + data)

        with path.open("rb", buffering=0) as file:
            size = os.fstat(file.fileno()).st_size
            if start and size == start:
                return size
            send_part(MessageKind.FILE_SIZE, min(start, size))
            for offset, data in _read_without_holes(file.fileno(), start, size):
                send_part(MessageKind.FILE_DATA, offset, data)
            send_part(MessageKind.FILE_SIZE, size)
        return size


def _read_without_holes(descriptor: int, offset: int, size: int) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the bytes of each part of a file. Databases preallocate large ones."""
    while offset < size:
        try:
            offset = os.lseek(descriptor, offset, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:  # The rest is a hole.
                return
            raise
        if not (data := os.pread(descriptor, FILE_CHUNK_BYTES, offset)):
            return
        yield offset, data
        offset += len(data)


def _drive_plan(run_dir: ForwardedRunDirectory) -> GuestOutcome:
    job = msgspec.json.decode(Path(protocol.JOB_PATH).read_bytes())
    os.environ.update(msgspec.json.decode(Path(protocol.SECRETS_PATH).read_bytes()))
    PLAN_PATH.write_text(job["argument"], encoding="utf-8")
    built = load_built_plan(PLAN_PATH, warns=False)
    secrets = SecretRedactor(built.plan)
    try:
        test = assemble_test(built)
        time.sleep(START_ALIGNMENT_S - time.monotonic() % START_ALIGNMENT_S)
        driven = drive_and_record(test, run_dir, run_dir.send_status, secrets)
    except (Exception, SystemExit) as error:  # A user-defined system may call sys.exit().
        run_dir.log(secrets.redact(traceback.format_exc()))
        info = secrets.redact(describe_exception(error))
        return GuestOutcome(error=info, is_user_error=isinstance(error, UserError))
    return GuestOutcome(LiveDriverResult.from_driver_result(driven.result), driven.alarm)


def main() -> None:
    """Run the plan of the guest's job."""
    tune_interpreter()
    run_dir = ForwardedRunDirectory()
    outcome = _drive_plan(run_dir)
    run_dir.log(f"the kernel's statistics: {' '.join(STATISTICS_PATH.read_text().split())}")
    run_dir.send_all_files()
    run_dir.send(MessageKind.OUTCOME, _ENCODER.encode(outcome))
    os._exit(0)  # The guest powers off next, so there is nothing to clean up.


if __name__ == "__main__":
    main()
