"""A run's folder under results/: saved in three phases, so that a crash loses nothing recorded."""

from __future__ import annotations

import fcntl
import os
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, HistoryError, SourceLocation, UserError
from weaklink.harness.base.file_names import DISK_DIRECTORIES, RUN_LOG_FILE
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.history.history import (
    History,
    dump_jsonl,
    encode_jsonl_line,
    json_decode_error,
    load_jsonl,
)
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import JSON_DECODE_ERRORS, Op
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.renames import RENAMED_CHECKERS
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.plan.yaml_source import UnexpandedEnviron
from weaklink.harness.store.ownership import (
    ForeignFileError,
    check_results_directory,
    check_run_link,
)
from weaklink.harness.store.run_result import CheckOutcome, RunResult

T = TypeVar("T")

HISTORY_FILE = "history.jsonl"
RESULTS_FILE = "results.json"
PLAN_FILE = "plan.yaml"
SHRUNK_PLAN_FILE = "shrunk.yaml"  # the smallest plan, in the folder of the run that it comes from
FAILURE_REPORT_FILE = "brief.md"  # of a failure; also .json and .html
CHOICES_FILE = "choices.json"  # of a simulated world's schedule

# The first key of results.json. Files without it have signatures that were derived from messages.
SIGNATURE_VERSION_KEY, SIGNATURE_VERSION = "signature_version", 2

# Bytes of a run's file that are read at most: decoded, they may take twenty times as much memory.
MAX_BYTES_BY_FILE = {RESULTS_FILE: 1 << 26, HISTORY_FILE: 1 << 31}
DEFAULT_MAX_BYTES = 1 << 28  # of all others
_FIRST_READ_BYTES = 1 << 16


class StoredRun(NamedTuple):
    """A run as it was kept. `results` is empty where the run was never judged."""

    plan: Plan
    history: History
    results: dict[str, Any]


class _ResultsSchema(Struct):
    """What results.json has to have, for those who read it."""

    results: dict[str, CheckOutcome] = {}
    duration_s: float = 0.0
    exit: int = 0
    notes: list[RunNote | str] = []
    error: ErrorInfo | None = None


class _SavedNodeState(Struct):
    """A node's state.json."""

    digest: str
    state: Any
    group: str = ""


class RunDirectory:
    """One run's folder while the run is written. Use the three phases in order: `create_run_directory` makes
    it, `save_history` ends the second, `save_results` the third.

    What cannot be written, as on a full disk, is in `write_errors`, with the reason, and the run goes on:
    it is judged by what is in memory."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.write_errors: dict[str, str] = {}
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        self._history_fd = os.open(path / HISTORY_FILE, flags, 0o644)

    def record(self, op: Op) -> None:
        """Append one line to history.jsonl, handed to the kernel before this returns: `kill -9` of
        the controller loses nothing that a client was told."""
        if HISTORY_FILE in self.write_errors:  # no line is to be missing between others
            return
        line, written = encode_jsonl_line(op), 0
        with self._recording_write_errors(HISTORY_FILE):
            try:
                while written < len(line):
                    written += os.write(self._history_fd, line[written:])
            except OSError:
                os.ftruncate(self._history_fd, os.fstat(self._history_fd).st_size - written)
                raise

    def log(self, text: str, now: Nanos | None = None) -> None:
        """Append a line to weaklink.log, with the time since the run's start where it is known."""
        prefix = f"{format_duration(now):>10}  " if now is not None else ""
        with (
            self._recording_write_errors(RUN_LOG_FILE),
            (self.path / RUN_LOG_FILE).open("a", encoding="utf-8") as file,
        ):
            file.write(f"{prefix}{text}\n")

    def save_history(self, history: History, node_states: Mapping[NodeId, NodeState]) -> None:
        """Phase two: history.edn, and each node's log.jsonl and state.json."""
        from weaklink.harness.history.formats.edn import dump_edn

        self._close()
        with self._recording_write_errors(HISTORY_FILE):
            if not (self.path / HISTORY_FILE).stat().st_size:
                dump_jsonl(history.ops, self.path / HISTORY_FILE)
        with self._recording_write_errors("history.edn"):
            dump_edn(history.ops, self.path / "history.edn")
        for node, node_state in node_states.items():
            node_dir = self.path / node
            with self._recording_write_errors(f"{node}/state.json"):
                node_dir.mkdir(exist_ok=True)
                (node_dir / "log.jsonl").write_bytes(_ENCODER.encode_lines(node_state.log))
                document = {
                    "digest": node_state.digest,
                    "state": node_state.state,
                    "group": node_state.group,
                }
                write_json(node_dir / "state.json", document)
        self.log(f"history saved: {len(history)} lines", history.end_time)

    def export(self, name: str, write: Callable[[Path], None]) -> None:
        """Call `write` with the path of `name` in the run's directory, and record any OSError."""
        with self._recording_write_errors(name):
            write(self.path / name)

    def save_results(self, result: RunResult) -> None:
        """Phase three: results.json, whole or not at all, and the `latest` links."""
        self._close()
        with self._recording_write_errors(RESULTS_FILE):
            write_json(self.path / RESULTS_FILE, serialize_result(result))
        for name, check in result.results.items():
            cause = f": {check.cause}" if check.cause else ""
            self.log(f"{name}: {check.verdict} (expected {check.expected}){cause}")
        for note in result.notes:
            self.log(note.message)
        self.log(f"exit {result.exit} after {result.duration_s} s; again: {result.command}")
        results_dir = self.path.parent.parent
        with self._recording_write_errors("latest"):
            update_symlink(self.path.parent / "latest", self.path.name)
            update_symlink(results_dir / "latest", f"{self.path.parent.name}/{self.path.name}")

    def iter_node_written_files(self) -> Iterator[Path]:
        """The files that may hold what nodes wrote or were given."""
        for directory, _, names in os.walk(self.path):
            for path in (Path(directory, name) for name in names):
                if path not in (self.path / HISTORY_FILE, self.path / PLAN_FILE):
                    yield path

    def delete_node_data(self) -> None:
        """Take away what programs had on their disks: hundreds of megabytes with some databases."""
        import shutil

        for name in DISK_DIRECTORIES:
            for data_dir in self.path.glob(f"*/{name}"):
                shutil.rmtree(data_dir, ignore_errors=True)

    @contextmanager
    def _recording_write_errors(self, name: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            self.write_errors.setdefault(name, error.strerror or str(error))

    def _close(self) -> None:
        if self._history_fd >= 0:
            os.close(self._history_fd)
            self._history_fd = -1


def _encode_fallback(value: Any) -> Any:
    """What JSON does not know is kept as its text: a figure must not cost a run its results."""
    return value.item() if hasattr(value, "item") else str(value)


_ENCODER = msgspec.json.Encoder(enc_hook=_encode_fallback)


def create_run_directory(
    results_dir: Path, plan: Plan, started: datetime, command: str
) -> RunDirectory:
    """Phase one: the run's folder with plan.yaml (as run; `command` runs it again), and `current`.

    `started` needs a time zone. Raises UserError where the folder cannot be written, or lies behind
    a link that leads out of `results_dir`.
    """
    ensure_inside(results_dir, results_dir / plan.name)
    check_results_directory(results_dir)
    check_run_link(results_dir / plan.name / "latest")
    try:
        path = create_unique_directory(results_dir / plan.name, started)
        (path / PLAN_FILE).write_text(dump_plan(plan, command), encoding="utf-8")
        run_dir = RunDirectory(path)
        run_dir.log(f"{plan.name}, seed {plan.seed}, {plan.driver}: started {started.isoformat()}")
        run_dir.log(f"again: {command}")
        update_symlink(results_dir / "current", f"{plan.name}/{path.name}")
    except OSError as error:
        message = error.strerror or str(error)
        raise UserError(
            f"{error.filename or results_dir}: results cannot be kept: {message}",
            code=ErrorCode.RESULTS_UNWRITABLE,
        ) from None
    return run_dir


def save_provisional_results(run_dir: Path, result: RunResult) -> None:
    """results.json of a run that is not brought to its end, or may not be, where it has none; the
    `latest` links stay. What cannot be written is let be: the caller says what broke."""
    if not (run_dir / RESULTS_FILE).exists():
        with suppress(OSError):
            write_json(run_dir / RESULTS_FILE, serialize_result(result))


def serialize_result(result: RunResult) -> dict[str, Any]:
    """results.json: the outcome without what is only known while it runs."""
    fields: dict[str, Any] = msgspec.to_builtins(result, enc_hook=_encode_fallback, str_keys=True)
    del fields["folder"], fields["situations"]
    return {SIGNATURE_VERSION_KEY: SIGNATURE_VERSION, **fields}


def load_run(run_dir: Path) -> StoredRun:
    """What a run's folder holds, also one that was cut short. Names in its plan are not looked up,
    so a run of a system that is gone can still be judged and drawn; nor are variables, so that a
    stranger's plan cannot have ours shown.

    Raises UserError where this is no run's folder or keeps no history.
    """
    if not (run_dir / PLAN_FILE).is_file():
        hint = (
            "no such folder"
            if not run_dir.exists()
            else f"not a run's folder: no {PLAN_FILE} in it"
        )
        raise UserError(f"{run_dir}: {hint}", code=ErrorCode.RESULTS_UNREADABLE)
    if not (run_dir / HISTORY_FILE).is_file():
        raise UserError(
            f"{run_dir}: the run keeps no {HISTORY_FILE}; replay it to have one",
            code=ErrorCode.RESULTS_UNREADABLE,
        )
    plan = read_plan(run_dir / PLAN_FILE, environ=UnexpandedEnviron())
    return StoredRun(plan, load_history(run_dir, load_node_states(run_dir)), load_results(run_dir))


def load_history(run_dir: Path, node_states: Mapping[NodeId, NodeState]) -> History:
    """history.jsonl. Raises UserError."""
    path = run_dir / HISTORY_FILE
    return load_jsonl(path, node_states=node_states, data=safe_read_bytes(path))


def safe_read_bytes(path: Path) -> bytes:
    """What is in a file of a run's folder, through which all such files are read: it may be a
    stranger's, who must neither have us wait, as a pipe does, nor fill the memory. Raises
    UserError."""
    max_bytes = MAX_BYTES_BY_FILE.get(path.name, DEFAULT_MAX_BYTES)
    try:
        if not path.is_file():
            path.stat()  # which says it where nothing is there
            raise UserError(f"{path}: not a file", code=ErrorCode.RESULTS_UNREADABLE)
        with path.open("rb") as file:
            data = file.read(_FIRST_READ_BYTES)  # a read sets aside all the memory that it may need
            if len(data) == _FIRST_READ_BYTES:
                file.seek(0)
                data = file.read(max_bytes + 1)
    except OSError as error:
        raise UserError(
            f"{path}: {error.strerror or error}", code=ErrorCode.RESULTS_UNREADABLE
        ) from None
    if len(data) > max_bytes:
        raise UserError(
            f"{path}: too large: no more than {max_bytes >> 20:,} MB are read",
            code=ErrorCode.RESULTS_UNREADABLE,
        )
    return data


def safe_read_json(path: Path, type: type[T]) -> T:
    """The value of this type in a file of JSON, read by `safe_read_bytes`. Raises UserError."""
    try:
        return msgspec.json.decode(safe_read_bytes(path), type=type)
    except RecursionError:
        raise UserError(f"{path}: nested too deeply", code=ErrorCode.RESULTS_UNREADABLE) from None
    except JSON_DECODE_ERRORS as error:
        raise UserError(f"{path}: {error}", code=ErrorCode.RESULTS_UNREADABLE) from None


def load_results(run_dir: Path) -> dict[str, Any]:
    """results.json; empty where the run was never judged."""
    path = run_dir / RESULTS_FILE
    if not path.exists():
        return {}
    results: dict[str, Any] = safe_read_json(path, dict)
    try:
        msgspec.convert(results, _ResultsSchema)
    except msgspec.MsgspecError as error:
        raise UserError(
            f"{path}: not a run's results: {error}", code=ErrorCode.RESULTS_UNREADABLE
        ) from None
    if SIGNATURE_VERSION_KEY not in results and "results" in results:
        checks = results["results"].items()
        results["results"] = {RENAMED_CHECKERS.get(name, name): check for name, check in checks}
    return results


def recover_run_result(
    results_dir: Path, plan_name: str, command: str, since: datetime
) -> RunResult | None:
    """What came of a run of this plan that was lost once it was judged, as while it was drawn; None
    where it was not judged."""
    for run_dir in (results_dir / plan_name).glob("2*"):
        if run_dir.name >= format_directory_name(since):
            with suppress(UserError, msgspec.MsgspecError):
                saved = load_results(run_dir)
                if saved.get("command") == command:
                    result = msgspec.convert({**saved, "folder": None}, RunResult)
                    return replace(result, folder=run_dir)
    return None


def find_first_plot(run_dir: Path) -> Path | None:
    """The SVG of a run's first error, or None where none was drawn."""
    plots = sorted(path.with_suffix(".svg") for path in run_dir.glob("anomalies/*.png"))
    return plots[0] if plots else None


def load_node_states(run_dir: Path) -> dict[NodeId, NodeState]:
    """What each node held at the end, by its folder; empty where the run was cut short."""
    node_states = {}
    for path in sorted(run_dir.glob("*/state.json")):
        saved = safe_read_json(path, _SavedNodeState)
        log = load_log(path.with_name("log.jsonl"))
        node_states[path.parent.name] = NodeState(log, saved.state, saved.digest, saved.group)
    return node_states


def load_log(path: Path) -> list[Any]:
    """A node's log.jsonl. Raises HistoryError with the line that is wrong."""
    data = safe_read_bytes(path)
    with suppress(*JSON_DECODE_ERRORS):
        return msgspec.json.Decoder().decode_lines(data)
    for number, line in enumerate(data.splitlines(), 1):
        try:
            msgspec.json.decode(line)
        except JSON_DECODE_ERRORS as error:
            raise json_decode_error(error, line, SourceLocation(str(path), number)) from None
    raise HistoryError(f"{path}: not lines of JSON", path=str(path))


def discard_run(run_dir: RunDirectory) -> None:
    """Take the run's folder away, with the links to it."""
    run_dir._close()
    delete_run_directory(run_dir.path)


def delete_run_directory(path: Path) -> None:
    """Take away the folder of a run that is over, with the links to it."""
    import shutil

    shutil.rmtree(path)
    for link in (path.parent / "latest", *(path.parent.parent / n for n in ("latest", "current"))):
        if link.is_symlink() and not link.exists() and _is_run_link(link):
            link.unlink(missing_ok=True)
    with suppress(OSError):  # others are in it
        path.parent.rmdir()


def _is_run_link(link: Path) -> bool:
    try:
        check_run_link(link)
    except ForeignFileError:
        return False
    return True


def ensure_inside(directory: Path, *paths: Path) -> None:
    """Raises UserError where one of these paths is, or lies behind, a link that leads out of the
    folder, or is a pipe or device: who made the folder must not choose which of our files is
    written, nor make us wait."""
    root = os.path.realpath(directory)
    for path in paths:
        real = os.path.realpath(path)
        if os.path.commonpath([root, real]) != root:
            message = f"a link leads out of {directory}, to {real}: nothing is written there"
            raise UserError(f"{path}: {message}", code=ErrorCode.RESULTS_UNREADABLE)
        if os.path.exists(real) and not (os.path.isfile(real) or os.path.isdir(real)):
            raise UserError(
                f"{path}: neither a file nor a folder: nothing is written there",
                code=ErrorCode.RESULTS_UNWRITABLE,
            )


@contextmanager
def exclusive_lock(directory: Path) -> Iterator[None]:
    """Hold an advisory lock on a directory, waiting for other processes to release it."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def update_symlink(link: Path, target: str) -> None:
    """Make or move a symlink in one step; `target` is relative to the link's folder. Raises
    ForeignFileError if anything but a link to a run is in its place."""
    check_run_link(link)
    temp_path = link.with_name(f".{link.name}.{os.getpid()}")
    temp_path.unlink(missing_ok=True)
    temp_path.symlink_to(target)
    os.replace(temp_path, link)


def format_directory_name(started: datetime) -> str:
    """A run's folder by its start: `20240229T180000.250+0100`."""
    millis = f"{started:%Y%m%dT%H%M%S}.{started.microsecond // 1000:03d}"
    return f"{millis}{started:%z}"


def create_unique_directory(parent: Path, started: datetime) -> Path:
    """A folder nobody has: a run that starts in the same ms as another has the next one's name."""
    parent.mkdir(parents=True, exist_ok=True)
    while True:
        path = parent / format_directory_name(started)
        try:
            path.mkdir(parents=True)  # somebody may just have taken the parent away
        except FileExistsError:
            started += timedelta(milliseconds=1)
        else:
            return path


def write_json(path: Path, value: Any) -> None:
    """Pretty JSON, as `write_atomic`."""
    write_atomic(path, msgspec.json.format(_ENCODER.encode(value), indent=2) + b"\n")


def write_atomic(path: Path, content: bytes | str) -> None:
    """Write a file, whole or not at all. It is a new one, in place of the old: nothing is written
    through a link, nor into what has another name elsewhere."""
    if isinstance(content, str):
        content = content.encode("utf-8", "replace")
    temp_path = path.with_name(f".{path.name}.{os.getpid()}")
    temp_path.unlink(missing_ok=True)
    try:
        with temp_path.open("xb") as file:  # through no link that somebody makes at this moment
            file.write(content)
        os.replace(temp_path, path)
    finally:
        temp_path.unlink(missing_ok=True)


def sanitize_file_name(text: str) -> str:
    """The text as a file's name: letters, digits, dots, dashes and underscores only; maybe ""."""
    return re.sub(r"[^A-Za-z0-9._-]+", "_", text).strip("._-")[:60]
