"""`weaklink check`: any number of histories are judged, each with one line."""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from traceback import extract_tb
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import ErrorInfo, HistoryError, UserError, exception_type
from weaklink.harness.base.exit_codes import (
    EXIT_OK,
    EXIT_UNKNOWN,
    EXIT_USAGE,
    EXIT_WRONG,
    worst_across,
)
from weaklink.harness.base.log import is_quiet
from weaklink.harness.base.plugins import own
from weaklink.harness.cli import summary as paragraph
from weaklink.harness.cli.terminal import say, say_json
from weaklink.harness.contracts.checker import Checker, Quote, Result, Verdict, quoted
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.formats.assumptions import notes
from weaklink.harness.history.formats.column_mapping import Names
from weaklink.harness.history.formatting import clean, several, visible
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK
from weaklink.harness.report.ascii_timeline import lines, summary
from weaklink.harness.runner.plan_loader import duration_of, run_folder
from weaklink.harness.runner.process_pool import cores
from weaklink.harness.store.ownership import replacing_files
from weaklink.harness.store.run_directory import ask_inside, file_name

if TYPE_CHECKING:
    from weaklink.checker.linearizability.checker import Watch

STDIN = Path("/dev/stdin")
ZOOKEEPER = "zookeeper"  # judged by its own guarantee, which is not linearizability
TRANSACTIONS = ("list-append", "rw-register")  # which touch many keys, and keep a level or not
STALENESS = "bounded-staleness"  # how far behind reads are
ETCD = "etcd"  # what a report of its robustness tests is judged by
JEPSEN = "jepsen:"  # before the name of a workload that is also a model's
MOST = 3  # anomalies that are shown with their operations; the first line says how many there are
RAISE = "raise --time-limit", "raise --memory-limit"  # the advice for a check that reached one
DEFAULT_MEMORY_LIMIT = "1GB"
_EXITS = {Verdict.VALID: EXIT_OK, Verdict.INVALID: EXIT_WRONG, Verdict.UNKNOWN: EXIT_UNKNOWN}


class Terms(Struct, frozen=True):
    """How to judge. `time_limit` is in ns, `memory_limit` in bytes, `jobs` in processes.

    `split`: "" judges each key by itself where operations have a `key`; "key" also takes values
    `[key value]` apart, as jepsen.independent writes them; "none" takes all as one object. `bound`
    (ns) and `versions` are what reads may be behind, None where it does not matter. `options` are
    those of a checker of transactions, `columns` what the columns of a table hold.
    """

    model: str
    time_limit: int
    memory_limit: int
    split: str = ""
    bound: int | None = None
    versions: int | None = None
    jobs: int = 1
    unique: bool = False
    cas_mismatch: bool = False
    options: dict[str, str] = {}
    columns: Names | None = None


class Checked(Struct, frozen=True, omit_defaults=True):
    """What came of one file, as `--json` prints it. A file that cannot be read is unknown. `data`
    is there for zookeeper and transactions: the strongest model that held, and what was judged;
    for bounded-staleness: how far behind reads were; and for workloads: what Jepsen reports."""

    file: str
    model: str
    verdict: Verdict
    ops: int
    check_ms: float
    total_ms: float
    cause: str | None
    data: dict[str, Any] = {}
    notes: list[str] = []
    anomalies: tuple[dict[str, object], ...] = ()  # each with what contradicts what
    quotes: tuple[Quote, ...] = ()  # what nodes said that is wrong
    error: ErrorInfo | None = None  # why the file cannot be read
    findings: tuple[Finding, ...] = ()


def terms(
    model: str,
    time_limit: str,
    memory_limit: str | None,
    split: str,
    bound: str = "",
    versions: int | None = None,
    jobs: int | None = None,
    unique: bool = False,
    cas_mismatch: bool = False,
    level: str = "",
    *,
    initial: str | None = None,
    allow: str = "",
    columns: str = "",
) -> Terms:
    """The flags as values. Raises UserError for a flag that is wrong."""
    if level and model not in TRANSACTIONS:
        raise UserError(f"--level: only with --model {' or '.join(TRANSACTIONS)}")
    model, options = _asked(f"{model}:{level}" if level else model, initial, allow)
    _find_model(model, options)
    names = Names(columns) if columns else None
    if model == ZOOKEEPER and split:
        raise UserError("--split: zookeeper judges all znodes as one object")
    plain = model.removeprefix(JEPSEN).partition(":")[0]
    if plain in TRANSACTIONS and split:
        raise UserError(f"--split: {plain} judges all keys together, as transactions touch many")
    if split not in ("", "key", "none"):
        raise UserError(f"--split: expected key or none, got {split!r}")
    workload = _workload(model)
    if (model == STALENESS or workload) and split == "none":
        raise UserError(f"--split: {model} judges each key by itself")
    if model != STALENESS and (bound or versions is not None):
        raise UserError(f"--bound: only with --model {STALENESS}")
    if cas_mismatch and (workload or model in (ZOOKEEPER, STALENESS)):
        raise UserError(f"--cas-mismatch: not with --model {model}")
    if versions is not None and versions < 0:
        raise UserError(f"--bound-versions: expected a number from 0, got {versions}")
    if jobs is not None and jobs < 1:
        raise UserError(f"--jobs: expected a number from 1, got {jobs}")
    time = duration_of("--bound", bound) if bound else None
    limit, memory = duration_of("--time-limit", time_limit), _memory_limit(memory_limit)
    how = Terms(model, limit, memory, split, time, versions, jobs or cores(), unique, cas_mismatch)
    return replace(how, options=options, columns=names)


def _asked(model: str, initial: str | None, allow: str) -> tuple[str, dict[str, Any]]:
    """The model with its first value; transactions take that as an option. Raises UserError."""
    from weaklink.checker.linearizability.initial_state import TAKE_ONE

    name = model.removeprefix(JEPSEN).partition(":")[0]
    if allow and name not in TRANSACTIONS:
        raise UserError(f"--allow: only with --model {' or '.join(TRANSACTIONS)}")
    options: dict[str, Any] = {"allow": allow} if allow else {}
    if initial is None:
        return model, options
    if name == "rw-register":
        return model, options | {"initial": initial}
    if model not in TAKE_ONE:
        raise UserError(f"--initial: only with --model {', '.join(TAKE_ONE)} or rw-register")
    return f"{model}:{initial}", options


def _memory_limit(text: str | None) -> int:
    from weaklink.checker.base.budget import size

    try:
        return size(DEFAULT_MEMORY_LIMIT if text is None else text)
    except ValueError as error:
        raise UserError(f"--memory-limit: {error}") from error


def _find_model(model: str, options: Mapping[str, str], values: str = "json") -> Any:
    """The model of this name; the name itself where it has a checker of its own. Raises UserError
    for an unknown name."""
    from weaklink.checker.api import named

    if model in (ZOOKEEPER, STALENESS):
        return model
    try:
        others = frozenset((ZOOKEEPER, STALENESS, *workloads()))
        return _workload(model, options, values) or named(model, others, values)
    except UserError as error:
        raise UserError(f"--model: {error}") from error


def workloads() -> list[str]:
    """The workloads of Jepsen by the names that `--model` takes."""
    from weaklink.checker.models import MODELS
    from weaklink.checker.workloads import WORKLOADS

    return [JEPSEN + name if name in MODELS else name for name in WORKLOADS]


def _workload(model: str, more: Mapping[str, str] = {}, values: str = "json") -> Checker | None:
    """The checker of a workload; None where a text names none. After a colon may be its options,
    as JSON, by name or only the first, or as plain text: `bank:100`, `bank:{"negative": true}`.
    Raises UserError for options that it does not take."""
    from weaklink.checker.linearizability.initial_state import typed
    from weaklink.checker.workloads import WORKLOADS

    text = model.removeprefix(JEPSEN)
    name, _, options = text.partition(":")
    if name not in WORKLOADS or (text == model and name not in workloads()):
        return None
    given = {key: typed(it, values) if key == "initial" else it for key, it in more.items()}
    make = partial(own(WORKLOADS[name]), **given)
    value = typed(options) if options else {}
    try:
        return make(**value) if isinstance(value, dict) else make(value)  # type: ignore[no-any-return]
    except (TypeError, ValueError) as error:
        what = name if more else f"{name!r} does not take {options!r}"
        raise UserError(f"{what}: {error}") from None


def check(files: Sequence[str], how: Terms, *, json: bool, pictures: Path | None = None) -> int:
    """Judge every file and say so, one line each, and of an invalid one what contradicts what; the
    exit code over all. A file that cannot be read is said to be so, with its line, and the others
    are judged all the same. What is wrong is drawn into `pictures`, a folder a history."""
    if pictures is not None and pictures.exists() and not pictures.is_dir():
        raise UserError(f"--pictures: {pictures} is no folder")
    exits = []
    for file in files:
        judged = _check_file(file, how)
        exits.append(judged.code)
        if judged.history is not None and judged.result is not None:
            _print_result(judged, json, pictures)
        elif json:
            say_json(judged.checked)
    if not json and len(files) > 1:
        say(f"{len(files)} histories: {_count(exits)}")
    return worst_across(exits)


def _print_result(judged: _Judged, json: bool, pictures: Path | None) -> None:
    """Say what came of one history; draw what is wrong where that was asked for."""
    checked, history, result = judged.checked, judged.history, judged.result
    assert history is not None and result is not None
    wrong = bool(result.anomalies)
    if json:
        anomalies = anomaly_data(history, result) if wrong else ()
        say_json(replace(checked, anomalies=anomalies))
    elif judged.code != EXIT_OK or not is_quiet():
        lines = [_line(checked), *(anomaly_lines(history, result) if wrong else ())]
        say("\n  ".join(lines))
    if pictures is not None and wrong:
        name = file_name(Path(checked.file).stem) or "history"
        for line in draw_anomalies(pictures, name, history, result, judged.checker):
            say(f"  {line}", err=json)


def reject_without_model(options: Mapping[str, object]) -> None:
    """Raise UserError if any of these options, which need --model, has a value."""
    if given := [name for name, value in options.items() if value not in (None, "")]:
        advice = "A run directory is checked as its plan says; `weaklink report RUN` draws it"
        raise UserError(f"{', '.join(given)}: only with --model. {advice}")


def check_folders(
    names: Sequence[str], time_limit: str, memory_limit: str | None, *, json: bool
) -> int:
    """Judge kept runs by their own plans, and etcd's reports by etcd's promises; the exit code over
    all. Raises UserError for what is neither: a history alone needs a model."""
    from weaklink.checker.models import MODELS
    from weaklink.harness.cli.commands.report import check_run

    known = ", ".join([*MODELS, ZOOKEEPER, STALENESS, *workloads()])
    for name in names:
        if name == "-" or (Path(name).is_file() and Path(name).name != "plan.yaml"):
            raise UserError(f"{name}: a history needs --model, one of {known}")
        if not _is_report(Path(name)):
            reject_without_model({"--memory-limit": memory_limit})
    limit, memory = duration_of("--time-limit", time_limit), _memory_limit(memory_limit)
    return worst_across(
        [
            _check_report(name, limit, memory, json=json)
            if _is_report(Path(name))
            else check_run(name, limit, json=json)
            for name in names
        ]
    )


def _is_report(path: Path) -> bool:
    """Whether this is a report of etcd. Its reader is slow to import, and no file is a report."""
    if not path.is_dir():
        return False
    from weaklink.harness.history.formats.etcd import is_report

    return is_report(path)


def _check_report(name: str, time_limit: int, memory_limit: int, *, json: bool) -> int:
    """Judge a report of etcd's robustness tests, and say so; the exit code."""
    from weaklink.checker.base.budget import advised, default_budget
    from weaklink.checker.etcd.replay import judge, places
    from weaklink.harness.history.formats.etcd import opened

    begun = time.perf_counter()
    try:
        with opened(Path(name)) as report:
            started = time.perf_counter()
            result = advised(judge(report, default_budget(time_limit, memory_limit)), *RAISE)
    except UserError as error:
        say(str(error), err=True)
        if json:
            say_json(Checked(name, ETCD, Verdict.UNKNOWN, 0, 0.0, _ms(begun), str(error)))
        return EXIT_USAGE
    data, ops = dict(result.data), len(report.operations)
    broken = tuple(data.pop("broken", ()))
    checked = Checked(name, ETCD, result.verdict, ops, _ms(started), _ms(begun), result.cause, data)
    if json:
        say_json(replace(checked, anomalies=broken, findings=result.findings))
        return _EXITS[result.verdict]
    if result.verdict == Verdict.VALID and is_quiet():
        return EXIT_OK
    figures = [
        several(ops, "op"),
        *(several(data[f"{w}s"], w) for w in ("revision", "event") if data),
    ]
    why = f": {result.headline or result.cause}" if result.cause else ""
    say(f"{name}: {result.verdict} ({ETCD}, {', '.join(figures)}, {checked.check_ms:.0f} ms){why}")
    for one in broken:
        more = f" (the first of {one['times']:,})" if one["times"] > 1 else ""
        say("\n    ".join([f"  {one['sentence']}{more}", *places(one)]))
    return _EXITS[result.verdict]


class _Judged(Struct):
    """One file: what to print of it and its exit code, with its history and result if it could be
    read."""

    checked: Checked
    code: int
    history: History | None = None
    result: Result | None = None
    checker: str = ""  # by name: pictures say what does not hold


def _check_file(file: str, how: Terms) -> _Judged:
    from weaklink.checker.base.budget import default_budget
    from weaklink.checker.linearizability.initial_state import hints
    from weaklink.harness.store.history_loader import load

    begun = time.perf_counter()
    try:
        path = STDIN if file == "-" else _path(file)
        history = load(path, split_key=how.split == "key", columns=how.columns)
        if how.model == ZOOKEEPER:
            _ask_for_fields(history, path)
    except (UserError, HistoryError) as error:
        cause = str(error)
        if file == "-":
            cause = cause.replace(str(STDIN), "standard input", 1)
        say(cause, err=True)
        unread = Checked(
            file, how.model, Verdict.UNKNOWN, 0, 0.0, _ms(begun), cause, error=error.info
        )
        return _Judged(unread, EXIT_USAGE)
    started = time.perf_counter()
    result, checker = _judge(file, history, how)
    said = _said(history, how)
    if said and result.verdict != Verdict.INVALID:
        (checker, first), *others = said.items()
        said = dict(others)
        result = replace(first, data={"statement": f"{checker} {Verdict.INVALID}"})
    brief = default_budget(SECOND, how.memory_limit)
    hinted = result.data.get("hints") or hints(history, how.model, result.anomalies, brief)
    has_data = checker != "linearizable" or result.verdict == Verdict.UNKNOWN
    checked = Checked(
        file,
        how.model,
        result.verdict,
        len(history.invoked),
        _ms(started),
        _ms(begun),
        result.cause,
        dict(result.data) if has_data else {},
        [*notes(history, cas_mismatch=how.cas_mismatch), *_assumptions(result), *hinted],
        quotes=(*result.quotes, *(quote for one in said.values() for quote in one.quotes)),
        findings=(*result.findings, *(item for one in said.values() for item in one.findings)),
    )
    return _Judged(checked, _EXITS[result.verdict], history, result, checker)


def _said(history: History, how: Terms) -> dict[str, Result]:
    """What is wrong with what nodes said of themselves, by checker: no model allows it."""
    from weaklink.checker.base.budget import default_budget
    from weaklink.checker.run.node_reports import beside

    checkers = beside({}, history).items()
    results = {name: one.check(history, default_budget(how.time_limit)) for name, one in checkers}
    return {name: result for name, result in results.items() if result.verdict == Verdict.INVALID}


def _assumptions(result: Result) -> list[str]:
    """What the checker assumed about the history, a sentence each."""
    note = "increments are answered with what was added: taken to say nothing about the number"
    assumed: list[str] = result.data.get("assumed", [])
    return [note] if result.data.get("repeats_amounts") else assumed


def _path(file: str) -> Path:
    """The file or folder itself; else the run of that name, where there is one."""
    path = Path(file)
    if _is_report(path):
        raise UserError(f"{file}: a report of etcd is judged by etcd's promises: leave out --model")
    if path.exists():
        return path
    try:
        return run_folder(file)
    except UserError:
        return path  # whoever reads it says that it is not there


def _ask_for_fields(history: History, path: Path) -> None:
    from weaklink.checker.zookeeper.log import ask_for_fields

    ask_for_fields(history, path / "history.jsonl" if path.is_dir() else path)


def _checker(how: Terms, values: str, watch: Watch) -> Checker:
    if how.model == STALENESS:
        from weaklink.checker.bounded_staleness import BoundedStaleness

        return BoundedStaleness(
            bound=how.bound, versions=how.versions, memory_limit=how.memory_limit
        )
    if how.model == ZOOKEEPER:
        from weaklink.checker.zookeeper import ZooKeeperGuarantee

        return ZooKeeperGuarantee()
    if workload := _workload(how.model, how.options, values):
        return workload
    from weaklink.checker.linearizability.checker import Linearizable

    return Linearizable(
        _find_model(how.model, how.options, values),
        split=None if how.split == "none" else "key",
        memory_limit=how.memory_limit,
        unique=how.unique,
        cas_mismatch=how.cas_mismatch,
        foreign=True,
        jobs=how.jobs,
        watch=watch,
    )


def _judge(file: str, history: History, how: Terms) -> tuple[Result, str]:
    """The result, and the name of the checker that it is of."""
    from weaklink.checker.base.budget import advised, default_budget
    from weaklink.harness.cli.progress import counted

    with counted(file, "keys decided") as shown:
        try:
            budget = default_budget(how.time_limit, how.memory_limit)
            checker = _checker(how, history.values, shown.update)
            result = checker.check(history, budget)
        except MemoryError:
            return Result.unknown(Code.OUT_OF_MEMORY.finding("the machine has no more memory")), ""
        except Exception as error:
            why = _model_error(error, how.model)
            if why is None:
                raise
            message, exception = f"the model broke: {why}", exception_type(error)
            return Result.unknown(Code.MODEL_CRASHED.finding(message, exception=exception)), ""
    if result.verdict == Verdict.VALID and not _has_ok(history):
        message = "too little observed: no operation was ok"
        result = Result.unknown(Code.NO_SUCCESSFUL_OPERATIONS.finding(message))
    return advised(result, *RAISE), checker.name


def _has_ok(history: History) -> bool:
    """Whether any operation of a client was answered ok."""
    if history.columns is not None:
        return history.columns.has_ok()
    return any(op.type == OK and op.is_client for op in history.ops)


def _model_error(error: Exception, model: str) -> str | None:
    """What went wrong in the user's own model, and where; None where the error is this
    program's."""
    module = sys.modules.get(model.partition(":")[0])  # a bundled model has none of its name
    file = getattr(module, "__file__", None)
    if file is None:
        return None
    message = f"{type(error).__name__}: {error}"
    lines = [frame.lineno for frame in extract_tb(error.__traceback__) if frame.filename == file]
    if lines:
        return f"{message} ({file}:{lines[-1]})"
    if isinstance(error, TypeError) and "unhashable" in message:
        return f"{message}: a state must be hashable, such as a tuple"
    return None


def _ms(since: float) -> float:
    return round((time.perf_counter() - since) * 1000, 3)


def _line(checked: Checked) -> str:
    plain = paragraph.STALENESS if checked.model == STALENESS else paragraph.LINEARIZABLE
    statement = checked.data.get("statement")
    statement = statement or (
        checked.verdict if _workload(checked.model) else plain[checked.verdict]
    )
    cause = f": {clean(checked.cause)}" if checked.cause else ""
    name = "standard input" if checked.file == "-" else checked.file
    ops = several(checked.ops, "op")
    text = f"{name}: {statement} ({checked.model}, {ops}, {checked.check_ms:.0f} ms)"
    return "\n  ".join(
        [
            text + cause,
            *map(visible, quoted(checked.quotes, checked.cause)),
            *_staleness(checked),
            *_left_out(checked.data),
            *(f"note: {n}" for n in checked.notes),
        ]
    )


def _staleness(checked: Checked) -> list[str]:
    """How far behind reads were, in one line; nothing for other models."""
    data = checked.data
    if checked.model != STALENESS or not data.get("reads"):
        return []
    stale = f"{data['stale_reads']:,} of {data['reads']:,} reads were behind"
    most = f"by {data['versions_behind']} versions and {data['ms_behind']:,} ms at most"
    return [f"{stale}, {most} (keys with a known order: {data['keys_with_known_order']})"]


def _left_out(data: Mapping[str, Any]) -> list[str]:
    """The rules that could not be judged, a line for each reason."""
    by_reason: dict[str, list[str]] = {}
    for rule, why in data.get("not_judged", {}).items():
        by_reason.setdefault(why, []).append(rule)
    return [f"not judged: {', '.join(rules)}: {why}" for why, rules in by_reason.items()]


def _count(exits: Sequence[int]) -> str:
    named = (
        (EXIT_OK, Verdict.VALID),
        (EXIT_WRONG, Verdict.INVALID),
        (EXIT_UNKNOWN, Verdict.UNKNOWN),
    )
    counts = [f"{exits.count(code)} {name}" for code, name in named if code in exits]
    bad = exits.count(EXIT_USAGE)
    return ", ".join([*counts, f"{bad} not readable"] if bad else counts)


def anomaly_lines(history: History, result: Result) -> list[str]:
    """The first anomalies as text: the operations that contradict one another, as a timeline."""
    from weaklink.harness.report.plots.swimlanes import index_calls

    anomalies = result.anomalies[:MOST]
    calls = index_calls(history, {i for a in anomalies for i in (*a.core, a.at)})
    text_lines: list[str] = []
    for number, anomaly in enumerate(anomalies):
        if number:
            text_lines += ["", clean(anomaly.sentence)]
        text_lines += lines(anomaly, calls, timed=history.timed)
    return text_lines


def anomaly_data(history: History, result: Result) -> tuple[dict[str, object], ...]:
    """All anomalies as plain data, for JSON."""
    from weaklink.harness.report.plots.swimlanes import index_calls

    calls = index_calls(history, {i for a in result.anomalies for i in (*a.core, a.at)})
    return tuple(summary(anomaly, calls) for anomaly in result.anomalies)


def draw_anomalies(
    pictures: Path, name: str, history: History, result: Result, checker: str
) -> list[str]:
    """Draw the anomalies into the folder of this name in `pictures`, a picture and a page each;
    says which, and what could not be drawn."""
    from weaklink.harness.analysis.fault_intervals import background
    from weaklink.harness.report.html import anomaly_index
    from weaklink.harness.report.warnings import Notes

    folder = pictures / name
    ask_inside(pictures, folder, folder / anomaly_index.ANOMALIES)
    patterns = [f"{anomaly_index.ANOMALIES}/*{suffix}" for suffix in anomaly_index.DRAWN]
    notes, faults = Notes(), background(history)
    try:
        with replacing_files(folder, patterns):
            drawn = anomaly_index.draw(folder, history, {checker: result}, faults, notes)
    except OSError as error:
        raise UserError(f"--pictures: {folder}: {error.strerror or error}") from error
    files = [file for picture in drawn for file in (picture.file, picture.page) if file is not None]
    return [f"drawn: {file}" for file in files] + notes.lines
