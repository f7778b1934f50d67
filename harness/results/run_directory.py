"""Write and read run directories. Saving has three phases, so a crash loses no recorded data."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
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
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.history.history import (
    History,
    dump_jsonl,
    encode_jsonl_line,
    json_decode_error,
    load_jsonl,
)
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import JSON_DECODE_ERRORS, Op
from weaklink.harness.plan.migration import (
    FORMAT_VERSION,
    OLDEST_FORMAT,
    dump_saved_plan,
    find_format_comment,
    reject_newer_format,
)
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import UnexpandedEnviron
from weaklink.harness.results.atomic_files import update_symlink, write_atomic
from weaklink.harness.results.file_ownership import (
    ForeignFileError,
    check_results_directory,
    check_run_link,
)
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.replay_result import ReplayResult
from weaklink.harness.results.run_result import RunObservations, RunResult

T = TypeVar("T")

HISTORY_FILE = "history.jsonl"
RESULTS_FILE = "results.json"
PLAN_FILE = "plan.yaml"
SHRUNK_PLAN_FILE = "shrunk.yaml"  # The shrunk plan, in the original run's directory.
REPORT_FILE = "report.html"
SEQUENCE_PLOT_FILE = "sequence.svg"
FAILURE_REPORT_FILE = "failure.md"
FAILURE_JSON_FILE = "failure.json"
CHOICES_FILE = "choices.json"  # The simulator's scheduling choices.
GUEST_RECORDING_FILE = "guest.json.gz"  # The inputs of a run of the driver `vm`.
UNREDACTED_FILE = "unredacted"  # Exists while the files of a run may hold secrets.
BUNDLE_FILE = "bundle.zip"  # The bundle from which a run was unpacked.

# Size limits for reading a run's files. Decoding may take twenty times as much memory.
MAX_BYTES_BY_FILE = {RESULTS_FILE: 1 << 26, HISTORY_FILE: 1 << 31}
DEFAULT_MAX_BYTES = 1 << 28  # For all other files.
_MAX_MKDIR_RETRIES = 100


class StoredRun(NamedTuple):
    """A run that was loaded from its directory. `results` is empty if it was never checked."""

    plan: Plan
    history: History
    results: dict[str, Any]


class VersionedFile(Struct):
    """The field that a stored JSON object has in every format."""

    format_version: int = 0


class _ResultsSchema(Struct):
    """The fields of results.json that are validated on loading."""

    results: dict[str, CheckOutcome] = {}
    duration_s: float = 0.0
    exit_code: int = 0
    notes: list[RunNote] = []
    error: ErrorInfo | None = None
    replay: ReplayResult | None = None


class _SavedBuild(Struct):
    build: ProgramBuild = ProgramBuild()


class _SavedNodeState(Struct):
    """A node's state.json."""

    digest: str
    state: Any
    group: str = ""
    is_missing: bool = False
    is_changing: bool = False


class RunDirectory:
    """The directory of a run in progress.

    It is written in three phases: `create_run_directory`, `save_history` and `save_results`.

    Write errors, such as a full disk, do not stop the run, which is checked from memory.
    `write_errors` maps the name of each affected file to the reason.
    """

    def __init__(self, path: Path) -> None:
        """Open or create the history file in `path` for appending."""
        self.path = path
        self.write_errors: dict[str, str] = {}
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        self._history_fd = os.open(path / HISTORY_FILE, flags, 0o644)

    def record(self, op: Op) -> None:
        """Append an operation to history.jsonl.

        The write is unbuffered, so the operation survives even if the controller gets SIGKILL.
        """
        if HISTORY_FILE in self.write_errors:  # Do not leave a gap in the history.
            return
        line = encode_jsonl_line(op)
        written = 0
        try:
            while written < len(line):
                written += os.write(self._history_fd, line[written:])
        except OSError:
            with self._recording_write_errors(HISTORY_FILE):
                os.ftruncate(self._history_fd, os.fstat(self._history_fd).st_size - written)
                raise

    def rewrite_history(self, ops: Iterable[Op]) -> None:
        """Replace the operations that have been recorded in history.jsonl."""
        with self._recording_write_errors(HISTORY_FILE):
            os.ftruncate(self._history_fd, 0)
        for op in ops:
            self.record(op)

    def log(self, text: str, now: Nanos | None = None) -> None:
        """Append a line to weaklink.log, prefixed by the run time `now` if given."""
        prefix = f"{format_duration(now):>10}  " if now is not None else ""
        with (
            self._recording_write_errors(RUN_LOG_FILE),
            (self.path / RUN_LOG_FILE).open("a", encoding="utf-8") as file,
        ):
            file.write(f"{prefix}{text}\n")

    def save_history(self, history: History, node_states: Mapping[NodeId, NodeState]) -> None:
        """Write history.edn, and each node's log.jsonl and state.json, after the workload ends."""
        from weaklink.harness.importers.edn import dump_edn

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
                    "is_missing": node_state.is_missing,
                    "is_changing": node_state.is_changing,
                }
                write_json(node_dir / "state.json", document)
        self.log(f"history saved: {len(history)} lines", history.end_time)

    def save_partial_history(self) -> None:
        """Save the events that were recorded before an error or an interrupt ended the run."""
        with suppress(UserError):  # The error that ended the run matters more.
            self.save_history(load_history(self.path, {}), {})

    def export(self, name: str, write: Callable[[Path], None]) -> None:
        """Save an extra file `name` in the run directory, by calling `write` with its path.

        An OSError is recorded in `write_errors` instead of being raised.
        """
        with self._recording_write_errors(name):
            write(self.path / name)

    def save_results(self, result: RunResult) -> None:
        """Write results.json atomically, log the verdicts, and update the `latest` links."""
        self._close()
        with self._recording_write_errors(RESULTS_FILE):
            write_json(self.path / RESULTS_FILE, serialize_result(result))
        for name, check in result.results.items():
            detail = f": {check.message}" if check.message else ""
            verdict = "disabled" if check.is_disabled else check.verdict
            self.log(f"{name}: {verdict} (expected {check.expected}){detail}")
        for note in result.notes:
            self.log(note.message)
        self.log(
            f"exit code {result.exit_code} after {result.duration_s} s; "
            f"reproduce: {result.reproduce}"
        )
        with self._recording_write_errors("latest"):
            link_latest(self.path)

    def mark_unredacted(self) -> None:
        """Keep the run's files from being exported or merged, until `redact` has finished.

        Nothing can be redacted once the controller is killed, so the mark has to come first.
        """
        with self._recording_write_errors(UNREDACTED_FILE):
            (self.path / UNREDACTED_FILE).touch()

    def redact(self, secrets: SecretRedactor) -> None:
        """Redact the contents and the names of the files that the nodes may have written."""
        secrets.redact_files(self.iter_node_written_files())
        secrets.redact_file_names(self.path)
        with self._recording_write_errors(UNREDACTED_FILE):
            (self.path / UNREDACTED_FILE).unlink(missing_ok=True)

    def iter_node_written_files(self) -> Iterator[Path]:
        """Yield the run's files that may contain the nodes' input or output.

        These are all files except history.jsonl, plan.yaml and the mark of `mark_unredacted`.
        """
        own_files = [self.path / name for name in (HISTORY_FILE, PLAN_FILE, UNREDACTED_FILE)]
        for directory, _, names in os.walk(self.path):
            for path in (Path(directory, name) for name in names):
                if path not in own_files:
                    yield path

    def delete_node_data(self) -> None:
        """Delete the nodes' data directories, which can take hundreds of megabytes."""
        import shutil

        for name in DISK_DIRECTORIES:
            for data_dir in self.path.glob(f"*/{name}"):
                shutil.rmtree(data_dir, ignore_errors=True)

    @contextmanager
    def _recording_write_errors(self, name: str) -> Iterator[None]:
        """Catch an OSError from a `with` block, and record it in `write_errors` under `name`."""
        try:
            yield
        except OSError as error:
            self.write_errors.setdefault(name, error.strerror or str(error))

    def _close(self) -> None:
        """Close history.jsonl, if it is still open."""
        if self._history_fd >= 0:
            os.close(self._history_fd)
            self._history_fd = -1


def _encode_fallback(value: Any) -> Any:
    """Convert a NumPy scalar to a Python number, and any other non-JSON value to a string."""
    return value.item() if hasattr(value, "item") else str(value)


_ENCODER = msgspec.json.Encoder(enc_hook=_encode_fallback)


def create_run_directory(
    results_dir: Path, plan: Plan, started: datetime, command: str
) -> RunDirectory:
    """Create a new run's directory with its plan.yaml, and point the `current` link at it.

    `started` must have a time zone. `command` is the command that reproduces the run.

    Raises:
        UserError: If the directory cannot be written, or a link leads out of `results_dir`.
    """
    ensure_inside(results_dir, results_dir / plan.name)
    check_results_directory(results_dir)
    check_run_link(results_dir / plan.name / "latest")
    try:
        path = create_unique_directory(results_dir / plan.name, started)
        (path / PLAN_FILE).write_text(dump_saved_plan(plan, command), encoding="utf-8")
        run_dir = RunDirectory(path)
        run_dir.log(f"{plan.name}, seed {plan.seed}, {plan.driver}: started {started.isoformat()}")
        run_dir.log(f"reproduce: {command}")
        update_symlink(results_dir / "current", f"{plan.name}/{path.name}")
    except OSError as error:
        message = error.strerror or str(error)
        raise UserError(
            f"{error.filename or results_dir}: cannot save results: {message}",
            code=ErrorCode.RESULTS_UNWRITABLE,
        ) from None
    return run_dir


def link_latest(run_dir: Path) -> None:
    """Point the links `latest` of a run's plan and of its results directory to the run."""
    plan_dir = run_dir.parent
    update_symlink(plan_dir / "latest", run_dir.name)
    update_symlink(plan_dir.parent / "latest", f"{plan_dir.name}/{run_dir.name}")


def save_provisional_results(run_dir: Path, result: RunResult) -> None:
    """Write results.json for a run that may not finish, unless the file exists.

    The `latest` links are not updated. Write errors are ignored, because the caller reports the
    original failure.
    """
    if not (run_dir / RESULTS_FILE).exists():
        with suppress(OSError):
            write_json(run_dir / RESULTS_FILE, serialize_result(result))


def serialize_result(result: RunResult) -> dict[str, Any]:
    """Convert a run's result to the JSON data of results.json, without in-memory fields."""
    fields: dict[str, Any] = msgspec.to_builtins(result, enc_hook=_encode_fallback, str_keys=True)
    for name in ("directory", *RunObservations.__struct_fields__):
        del fields[name]
    return {"format_version": FORMAT_VERSION, **fields}


def read_file_format(path: Path) -> int:
    """Return the format version of a JSON file. Raise UserError if the file cannot be read."""
    return safe_read_json(path, VersionedFile).format_version


def read_run_format(run_dir: Path) -> int:
    """Return the format version of a run.

    A damaged run counts as current, so that loading it reports the damage.
    """
    try:
        if os.path.lexists(run_dir / RESULTS_FILE):
            return read_file_format(run_dir / RESULTS_FILE)
        plan_text = safe_read_bytes(run_dir / PLAN_FILE)
    except UserError:
        return FORMAT_VERSION
    if not plan_text:  # The disk was full.
        return FORMAT_VERSION
    return find_format_comment(plan_text) or 0


def require_readable_format(run_dir: Path) -> None:
    """Raise UserError if a run was saved in a format that this release cannot read."""
    version = read_run_format(run_dir)
    reject_newer_format(run_dir, version)
    if version < OLDEST_FORMAT:
        raise UserError(
            f"{run_dir}: saved in an older results format. Repeat the run with `weaklink run "
            f"{run_dir / PLAN_FILE}`, or check its history with `weaklink check --model MODEL`",
            code=ErrorCode.RESULTS_FORMAT,
        )


def load_run(run_dir: Path) -> StoredRun:
    """Load a saved run, even an incomplete one.

    The plan's components are not resolved, so a run of a system that is no longer available can
    still be checked and plotted. Variables are not expanded, so an untrusted plan cannot reveal the
    user's environment.

    Raises:
        UserError: If `run_dir` is not a run directory in a readable format, or has no history.
    """
    if not (run_dir / PLAN_FILE).is_file():
        hint = (
            "no such directory"
            if not run_dir.exists()
            else f"not a run directory: it has no {PLAN_FILE}"
        )
        raise UserError(f"{run_dir}: {hint}", code=ErrorCode.RESULTS_UNREADABLE)
    if not (run_dir / HISTORY_FILE).is_file():
        raise UserError(
            f"{run_dir}: the run has no {HISTORY_FILE}; replay it to create one",
            code=ErrorCode.RESULTS_UNREADABLE,
        )
    results = load_results(run_dir)
    plan = load_saved_plan(run_dir)
    return StoredRun(plan, load_history(run_dir, load_node_states(run_dir)), results)


def load_saved_plan(run_dir: Path) -> Plan:
    """Load a run's plan without expanding its variables. Raise UserError if it cannot be read."""
    return read_plan(run_dir / PLAN_FILE, environ=UnexpandedEnviron())


def load_history(run_dir: Path, node_states: Mapping[NodeId, NodeState]) -> History:
    """Load a run's history.jsonl. Raise UserError if it cannot be read."""
    path = run_dir / HISTORY_FILE
    return load_jsonl(path, node_states=node_states, data=safe_read_bytes(path))


def safe_read_bytes(path: Path) -> bytes:
    """Read a file from a run directory, which may be untrusted.

    All files of a run are read through this function, so that a pipe cannot block the process and a
    huge file cannot exhaust its memory.

    Raises:
        UserError: If the path is not a readable regular file, or exceeds its size limit.
    """
    max_bytes = MAX_BYTES_BY_FILE.get(path.name, DEFAULT_MAX_BYTES)
    try:
        if not path.is_file():
            path.stat()  # Raises if the path does not exist.
            raise UserError(f"{path}: not a file", code=ErrorCode.RESULTS_UNREADABLE)
        with path.open("rb") as file:
            size = os.fstat(file.fileno()).st_size
            if size > max_bytes:
                raise UserError(
                    f"{path}: too large: the limit is {max_bytes >> 20:,} MB",
                    code=ErrorCode.RESULTS_UNREADABLE,
                )
            return file.read(size + 1)  # A read of no bytes would hide an I/O error.
    except OSError as error:
        raise UserError(
            f"{path}: {error.strerror or error}", code=ErrorCode.RESULTS_UNREADABLE
        ) from None


def safe_read_json(path: Path, type: type[T]) -> T:
    """Read an untrusted JSON file as the given type.

    Raises:
        UserError: If the file cannot be read, or does not have that type.
    """
    try:
        return msgspec.json.decode(safe_read_bytes(path), type=type)
    except RecursionError:
        raise UserError(f"{path}: nested too deeply", code=ErrorCode.RESULTS_UNREADABLE) from None
    except JSON_DECODE_ERRORS as error:
        raise UserError(f"{path}: {error}", code=ErrorCode.RESULTS_UNREADABLE) from None


def load_results(run_dir: Path) -> dict[str, Any]:
    """Load and validate a run's results.json, or return {} if the run was never checked."""
    require_readable_format(run_dir)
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
    return results


def load_build(run_dir: Path) -> ProgramBuild:
    """Load the build that a checked run tested. Raise UserError if it cannot be read."""
    return safe_read_json(run_dir / RESULTS_FILE, _SavedBuild).build


def recover_run_result(
    results_dir: Path, plan_name: str, command: str, since: datetime
) -> RunResult | None:
    """Load the result of a run whose worker died after checking, such as while plotting.

    Looks for a run of `plan_name` with this `command` that started at or after `since`. Returns
    None if no such run has saved its results.
    """
    for run_dir in (results_dir / plan_name).glob("2*"):  # Their names start with the year.
        if run_dir.name >= format_directory_name(since):
            with suppress(UserError, msgspec.MsgspecError):
                saved = load_results(run_dir)
                if saved.get("reproduce") == command:
                    result = msgspec.convert({**saved, "directory": None}, RunResult)
                    return replace(result, directory=run_dir)
    return None


def find_first_plot(run_dir: Path) -> Path | None:
    """Return the SVG of the plot that best explains a run's failure. Only that has a PNG too."""
    if (run_dir / SEQUENCE_PLOT_FILE).with_suffix(".png").exists():
        return run_dir / SEQUENCE_PLOT_FILE
    plots = sorted(path.with_suffix(".svg") for path in run_dir.glob("anomalies/*.png"))
    return plots[0] if plots else None


def load_node_states(run_dir: Path) -> dict[NodeId, NodeState]:
    """Load each node's final state, by node name. An incomplete run may have none."""
    node_states = {}
    for path in sorted(run_dir.glob("*/state.json")):
        saved = safe_read_json(path, _SavedNodeState)
        log = load_log(path.with_name("log.jsonl"))
        node_states[path.parent.name] = NodeState(
            log, saved.state, saved.digest, saved.group, saved.is_missing, saved.is_changing
        )
    return node_states


def load_log(path: Path) -> list[Any]:
    """Load a node's log.jsonl. Raise HistoryError, with the line number, if it is malformed."""
    data = safe_read_bytes(path)
    with suppress(*JSON_DECODE_ERRORS):
        return msgspec.json.Decoder().decode_lines(data)
    for number, line in enumerate(data.splitlines(), 1):
        try:
            msgspec.json.decode(line)
        except JSON_DECODE_ERRORS as error:
            raise json_decode_error(error, line, SourceLocation(str(path), number)) from None
    raise HistoryError(f"{path}: not valid JSON Lines", path=str(path))


def iter_shareable_files(run_dir: Path) -> Iterator[Path]:
    """Yield a run's files, but only its plan and results if it was killed before the redaction."""
    is_redacted = not os.path.lexists(run_dir / UNREDACTED_FILE)
    for path in walk_files(run_dir):
        if is_redacted or path in (run_dir / PLAN_FILE, run_dir / RESULTS_FILE):
            yield path


def walk_files(directory: Path) -> Iterator[Path]:
    """Yield the regular files below a directory, without following links."""
    if directory.is_symlink():
        return
    pending = [directory]
    while pending:
        parent = pending.pop()
        try:
            entries = list(os.scandir(parent))  # An entry knows its type without a system call.
        except OSError:
            continue
        for entry in entries:
            if entry.is_file(follow_symlinks=False):
                yield parent / entry.name
            elif entry.is_dir(follow_symlinks=False):
                pending.append(parent / entry.name)


def discard_run(run_dir: RunDirectory) -> None:
    """Close and delete the directory of a run in progress, and remove the links to it."""
    run_dir._close()
    delete_run_directory(run_dir.path)


def delete_run_directory(path: Path) -> None:
    """Delete the directory of a finished run, and remove the links to it."""
    import shutil

    shutil.rmtree(path)
    results_dir = path.parent.parent
    for link in (path.parent / "latest", results_dir / "latest", results_dir / "current"):
        if link.is_symlink() and not link.exists() and _is_run_link(link):
            link.unlink(missing_ok=True)
    with suppress(OSError):  # The plan has other runs.
        path.parent.rmdir()


def _is_run_link(link: Path) -> bool:
    """Return whether `link` is absent, or is a symbolic link to a run directory."""
    try:
        check_run_link(link)
    except ForeignFileError:
        return False
    return True


def format_directory_name(started: datetime) -> str:
    """Return the directory name for a run's start time, such as `20240229T180000.250+0100`."""
    millis = f"{started:%Y%m%dT%H%M%S}.{started.microsecond // 1000:03d}"
    return f"{millis}{started:%z}"


def create_unique_directory(parent: Path, started: datetime) -> Path:
    """Create a directory named after `started`, adding milliseconds until the name is unused."""
    retries_left = _MAX_MKDIR_RETRIES
    while True:
        with suppress(FileExistsError):  # `exist_ok` checks again, which races with a removal.
            parent.mkdir(parents=True)
        path = parent / format_directory_name(started)
        try:
            path.mkdir()
        except FileNotFoundError:
            retries_left -= 1  # A parallel run may have removed the empty parent.
            if not retries_left:
                raise
        except FileExistsError:
            started += timedelta(milliseconds=1)
        else:
            return path


def write_json(path: Path, value: Any) -> None:
    """Write a value atomically as indented JSON."""
    write_atomic(path, msgspec.json.format(_ENCODER.encode(value), indent=2) + b"\n")
