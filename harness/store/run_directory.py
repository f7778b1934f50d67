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

from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, HistoryError, SourceLocation, UserError
from weaklink.harness.base.file_names import DISK_DIRECTORIES, LOG
from weaklink.harness.base.notes import RunNote
from weaklink.harness.history.history import History, dump_jsonl, encode, load_jsonl, unreadable
from weaklink.harness.history.node_state import Dump, NodeId
from weaklink.harness.history.op import UNREADABLE, Op
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.renames import RENAMED_CHECKERS
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.plan.yaml_source import AsWritten
from weaklink.harness.store.ownership import (
    ForeignFileError,
    check_results_directory,
    check_run_link,
)
from weaklink.harness.store.run_result import Judged, RunResult

T = TypeVar("T")

HISTORY = "history.jsonl"
RESULTS = "results.json"
PLAN = "plan.yaml"
SHRUNK = "shrunk.yaml"  # the smallest plan, in the folder of the run that it comes from
BRIEF = "brief.md"  # of a failure; also .json and .html
CHOICES = "choices.json"  # of a simulated world's schedule

# The first key of results.json. Files without it have signatures that were derived from messages.
SIGNATURE_VERSION_KEY, SIGNATURE_VERSION = "signature_version", 2

# Bytes of a run's file that are read at most: decoded, they may take twenty times as much memory.
LARGEST = {RESULTS: 1 << 26, HISTORY: 1 << 31}
LARGE = 1 << 28  # of all others
_SMALL = 1 << 16


class StoredRun(NamedTuple):
    """A run as it was kept. `results` is empty where the run was never judged."""

    plan: Plan
    history: History
    results: dict[str, Any]


class _Results(Struct):
    """What results.json has to have, for those who read it."""

    results: dict[str, Judged] = {}
    duration_s: float = 0.0
    exit: int = 0
    notes: list[RunNote | str] = []
    error: ErrorInfo | None = None


class _Held(Struct):
    """A node's state.json."""

    digest: str
    state: Any
    group: str = ""


class RunFolder:
    """One run's folder while the run is written. Use the three phases in order: `open_run` makes
    it, `save_history` ends the second, `save_results` the third.

    What cannot be written, as on a full disk, is in `unkept`, with the reason, and the run goes on:
    it is judged by what is in memory."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.unkept: dict[str, str] = {}
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        self._history = os.open(path / HISTORY, flags, 0o644)

    def record(self, op: Op) -> None:
        """Append one line to history.jsonl, handed to the kernel before this returns: `kill -9` of
        the controller loses nothing that a client was told."""
        if HISTORY in self.unkept:  # no line is to be missing between others
            return
        line, written = encode(op), 0
        with self._kept(HISTORY):
            try:
                while written < len(line):
                    written += os.write(self._history, line[written:])
            except OSError:
                os.ftruncate(self._history, os.fstat(self._history).st_size - written)
                raise

    def log(self, text: str, now: Nanos | None = None) -> None:
        """Append a line to weaklink.log, with the time since the run's start where it is known."""
        at = f"{show(now):>10}  " if now is not None else ""
        with self._kept(LOG), (self.path / LOG).open("a", encoding="utf-8") as file:
            file.write(f"{at}{text}\n")

    def save_history(self, history: History, dumps: Mapping[NodeId, Dump]) -> None:
        """Phase two: history.edn, and each node's log.jsonl and state.json."""
        from weaklink.harness.history.formats.edn import dump_edn

        self._close()
        with self._kept(HISTORY):
            if not (self.path / HISTORY).stat().st_size:
                dump_jsonl(history.ops, self.path / HISTORY)
        with self._kept("history.edn"):
            dump_edn(history.ops, self.path / "history.edn")
        for node, dump in dumps.items():
            folder = self.path / node
            with self._kept(f"{node}/state.json"):
                folder.mkdir(exist_ok=True)
                (folder / "log.jsonl").write_bytes(_ENCODER.encode_lines(dump.log))
                held = {"digest": dump.digest, "state": dump.state, "group": dump.group}
                write_json(folder / "state.json", held)
        self.log(f"history saved: {len(history)} lines", history.end)

    def export(self, name: str, write: Callable[[Path], None]) -> None:
        """Call `write` with the path of `name` in the run's directory, and record any OSError."""
        with self._kept(name):
            write(self.path / name)

    def save_results(self, outcome: RunResult) -> None:
        """Phase three: results.json, whole or not at all, and the `latest` links."""
        self._close()
        with self._kept(RESULTS):
            write_json(self.path / RESULTS, document(outcome))
        for name, judged in outcome.results.items():
            cause = f": {judged.cause}" if judged.cause else ""
            self.log(f"{name}: {judged.verdict} (expected {judged.expected}){cause}")
        for note in outcome.notes:
            self.log(note.message)
        self.log(f"exit {outcome.exit} after {outcome.duration_s} s; again: {outcome.command}")
        results = self.path.parent.parent
        with self._kept("latest"):
            point(self.path.parent / "latest", self.path.name)
            point(results / "latest", f"{self.path.parent.name}/{self.path.name}")

    def written_by_others(self) -> Iterator[Path]:
        """The files that may hold what nodes wrote or were given."""
        for folder, _, names in os.walk(self.path):
            for path in (Path(folder, name) for name in names):
                if path not in (self.path / HISTORY, self.path / PLAN):
                    yield path

    def drop_data(self) -> None:
        """Take away what programs had on their disks: hundreds of megabytes with some databases."""
        import shutil

        for part in DISK_DIRECTORIES:
            for data in self.path.glob(f"*/{part}"):
                shutil.rmtree(data, ignore_errors=True)

    @contextmanager
    def _kept(self, name: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            self.unkept.setdefault(name, error.strerror or str(error))

    def _close(self) -> None:
        if self._history >= 0:
            os.close(self._history)
            self._history = -1


def _plainly(value: Any) -> Any:
    """What JSON does not know is kept as its text: a figure must not cost a run its results."""
    return value.item() if hasattr(value, "item") else str(value)


_ENCODER = msgspec.json.Encoder(enc_hook=_plainly)


def open_run(results: Path, plan: Plan, started: datetime, command: str) -> RunFolder:
    """Phase one: the run's folder with plan.yaml (as run; `command` runs it again), and `current`.

    `started` needs a time zone. Raises UserError where the folder cannot be written, or lies behind
    a link that leads out of `results`.
    """
    ask_inside(results, results / plan.name)
    check_results_directory(results)
    check_run_link(results / plan.name / "latest")
    try:
        path = new_folder(results / plan.name, started)
        (path / PLAN).write_text(dump_plan(plan, command), encoding="utf-8")
        folder = RunFolder(path)
        folder.log(f"{plan.name}, seed {plan.seed}, {plan.driver}: started {started.isoformat()}")
        folder.log(f"again: {command}")
        point(results / "current", f"{plan.name}/{path.name}")
    except OSError as error:
        what = error.strerror or str(error)
        raise UserError(
            f"{error.filename or results}: results cannot be kept: {what}",
            code=ErrorCode.RESULTS_UNWRITABLE,
        ) from None
    return folder


def save_early(folder: Path, outcome: RunResult) -> None:
    """results.json of a run that is not brought to its end, or may not be, where it has none; the
    `latest` links stay. What cannot be written is let be: the caller says what broke."""
    if not (folder / RESULTS).exists():
        with suppress(OSError):
            write_json(folder / RESULTS, document(outcome))


def document(outcome: RunResult) -> dict[str, Any]:
    """results.json: the outcome without what is only known while it runs."""
    plain: dict[str, Any] = msgspec.to_builtins(outcome, enc_hook=_plainly, str_keys=True)
    del plain["folder"], plain["situations"]
    return {SIGNATURE_VERSION_KEY: SIGNATURE_VERSION, **plain}


def load_run(folder: Path) -> StoredRun:
    """What a run's folder holds, also one that was cut short. Names in its plan are not looked up,
    so a run of a system that is gone can still be judged and drawn; nor are variables, so that a
    stranger's plan cannot have ours shown.

    Raises UserError where this is no run's folder or keeps no history.
    """
    if not (folder / PLAN).is_file():
        hint = "no such folder" if not folder.exists() else f"not a run's folder: no {PLAN} in it"
        raise UserError(f"{folder}: {hint}", code=ErrorCode.RESULTS_UNREADABLE)
    if not (folder / HISTORY).is_file():
        raise UserError(
            f"{folder}: the run keeps no {HISTORY}; replay it to have one",
            code=ErrorCode.RESULTS_UNREADABLE,
        )
    plan = read_plan(folder / PLAN, environ=AsWritten())
    return StoredRun(plan, load_history(folder, load_dumps(folder)), load_results(folder))


def load_history(folder: Path, dumps: Mapping[NodeId, Dump]) -> History:
    """history.jsonl. Raises UserError."""
    path = folder / HISTORY
    return load_jsonl(path, dumps=dumps, data=contents(path))


def contents(path: Path) -> bytes:
    """What is in a file of a run's folder, through which all such files are read: it may be a
    stranger's, who must neither have us wait, as a pipe does, nor fill the memory. Raises
    UserError."""
    most = LARGEST.get(path.name, LARGE)
    try:
        if not path.is_file():
            path.stat()  # which says it where nothing is there
            raise UserError(f"{path}: not a file", code=ErrorCode.RESULTS_UNREADABLE)
        with path.open("rb") as file:
            data = file.read(_SMALL)  # a read sets aside all the memory that it may need
            if len(data) == _SMALL:
                file.seek(0)
                data = file.read(most + 1)
    except OSError as error:
        raise UserError(
            f"{path}: {error.strerror or error}", code=ErrorCode.RESULTS_UNREADABLE
        ) from None
    if len(data) > most:
        raise UserError(
            f"{path}: too large: no more than {most >> 20:,} MB are read",
            code=ErrorCode.RESULTS_UNREADABLE,
        )
    return data


def decoded(path: Path, type: type[T]) -> T:
    """The value of this type in a file of JSON, read by `contents`. Raises UserError."""
    try:
        return msgspec.json.decode(contents(path), type=type)
    except RecursionError:
        raise UserError(f"{path}: nested too deeply", code=ErrorCode.RESULTS_UNREADABLE) from None
    except UNREADABLE as error:
        raise UserError(f"{path}: {error}", code=ErrorCode.RESULTS_UNREADABLE) from None


def load_results(folder: Path) -> dict[str, Any]:
    """results.json; empty where the run was never judged."""
    path = folder / RESULTS
    if not path.exists():
        return {}
    results: dict[str, Any] = decoded(path, dict)
    try:
        msgspec.convert(results, _Results)
    except msgspec.MsgspecError as error:
        raise UserError(
            f"{path}: not a run's results: {error}", code=ErrorCode.RESULTS_UNREADABLE
        ) from None
    if SIGNATURE_VERSION_KEY not in results and "results" in results:
        checks = results["results"].items()
        results["results"] = {RENAMED_CHECKERS.get(name, name): one for name, one in checks}
    return results


def load_outcome(results: Path, plan: str, command: str, since: datetime) -> RunResult | None:
    """What came of a run of this plan that was lost once it was judged, as while it was drawn; None
    where it was not judged."""
    for folder in (results / plan).glob("2*"):
        if folder.name >= folder_name(since):
            with suppress(UserError, msgspec.MsgspecError):
                kept = load_results(folder)
                if kept.get("command") == command:
                    outcome = msgspec.convert({**kept, "folder": None}, RunResult)
                    return replace(outcome, folder=folder)
    return None


def first_picture(folder: Path) -> Path | None:
    """The SVG of a run's first error, or None where none was drawn."""
    pictures = sorted(path.with_suffix(".svg") for path in folder.glob("anomalies/*.png"))
    return pictures[0] if pictures else None


def load_dumps(folder: Path) -> dict[NodeId, Dump]:
    """What each node held at the end, by its folder; empty where the run was cut short."""
    dumps = {}
    for state in sorted(folder.glob("*/state.json")):
        held = decoded(state, _Held)
        log = load_log(state.with_name("log.jsonl"))
        dumps[state.parent.name] = Dump(log, held.state, held.digest, held.group)
    return dumps


def load_log(path: Path) -> list[Any]:
    """A node's log.jsonl. Raises HistoryError with the line that is wrong."""
    data = contents(path)
    with suppress(*UNREADABLE):
        return msgspec.json.Decoder().decode_lines(data)
    for number, line in enumerate(data.splitlines(), 1):
        try:
            msgspec.json.decode(line)
        except UNREADABLE as error:
            raise unreadable(error, line, SourceLocation(str(path), number)) from None
    raise HistoryError(f"{path}: not lines of JSON", path=str(path))


def remove(folder: RunFolder) -> None:
    """Take the run's folder away, with the links to it."""
    folder._close()
    delete(folder.path)


def delete(path: Path) -> None:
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


def ask_inside(folder: Path, *paths: Path) -> None:
    """Raises UserError where one of these paths is, or lies behind, a link that leads out of the
    folder, or is a pipe or device: who made the folder must not choose which of our files is
    written, nor make us wait."""
    root = os.path.realpath(folder)
    for path in paths:
        real = os.path.realpath(path)
        if os.path.commonpath([root, real]) != root:
            what = f"a link leads out of {folder}, to {real}: nothing is written there"
            raise UserError(f"{path}: {what}", code=ErrorCode.RESULTS_UNREADABLE)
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


def point(link: Path, target: str) -> None:
    """Make or move a symlink in one step; `target` is relative to the link's folder. Raises
    ForeignFileError if anything but a link to a run is in its place."""
    check_run_link(link)
    fresh = link.with_name(f".{link.name}.{os.getpid()}")
    fresh.unlink(missing_ok=True)
    fresh.symlink_to(target)
    os.replace(fresh, link)


def folder_name(started: datetime) -> str:
    """A run's folder by its start: `20240229T180000.250+0100`."""
    millis = f"{started:%Y%m%dT%H%M%S}.{started.microsecond // 1000:03d}"
    return f"{millis}{started:%z}"


def new_folder(parent: Path, started: datetime) -> Path:
    """A folder nobody has: a run that starts in the same ms as another has the next one's name."""
    parent.mkdir(parents=True, exist_ok=True)
    while True:
        path = parent / folder_name(started)
        try:
            path.mkdir(parents=True)  # somebody may just have taken the parent away
        except FileExistsError:
            started += timedelta(milliseconds=1)
        else:
            return path


def write_json(path: Path, value: Any) -> None:
    """Pretty JSON, as `write_whole`."""
    write_whole(path, msgspec.json.format(_ENCODER.encode(value), indent=2) + b"\n")


def write_whole(path: Path, content: bytes | str) -> None:
    """Write a file, whole or not at all. It is a new one, in place of the old: nothing is written
    through a link, nor into what has another name elsewhere."""
    if isinstance(content, str):
        content = content.encode("utf-8", "replace")
    fresh = path.with_name(f".{path.name}.{os.getpid()}")
    fresh.unlink(missing_ok=True)
    try:
        with fresh.open("xb") as file:  # through no link that somebody makes at this moment
            file.write(content)
        os.replace(fresh, path)
    finally:
        fresh.unlink(missing_ok=True)


def file_name(text: str) -> str:
    """The text as a file's name: letters, digits, dots, dashes and underscores only; maybe ""."""
    return re.sub(r"[^A-Za-z0-9._-]+", "_", text).strip("._-")[:60]
