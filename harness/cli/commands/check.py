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
from weaklink.harness.base.errors import ErrorInfo, HistoryError, UserError, stable_exception_name
from weaklink.harness.base.exit_codes import (
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
    EXIT_USAGE,
    combine_run_exit_codes,
)
from weaklink.harness.base.log import is_quiet
from weaklink.harness.base.plugins import import_object
from weaklink.harness.cli import summary as paragraph
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.contracts.checker import (
    Checker,
    CheckResult,
    LogExcerpt,
    Verdict,
    format_log_excerpts,
)
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history.formats.column_mapping import ColumnMapping
from weaklink.harness.history.formats.import_assumptions import describe_assumptions
from weaklink.harness.history.formatting import pluralize, sanitize_line, strip_control_chars
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK
from weaklink.harness.report.ascii_timeline import anomaly_to_dict, format_timeline
from weaklink.harness.runner.plan_loader import find_run_directory, parse_duration_option
from weaklink.harness.runner.process_pool import available_cpus
from weaklink.harness.store.ownership import replacing_files
from weaklink.harness.store.run_directory import ensure_inside, sanitize_file_name

if TYPE_CHECKING:
    from weaklink.checker.linearizability.checker import KeyProgressCallback

STDIN_PATH = Path("/dev/stdin")
ZOOKEEPER_MODEL = "zookeeper"  # judged by its own guarantee, which is not linearizability
# which touch many keys, and keep a level or not
TRANSACTION_MODELS = ("list-append", "rw-register")
STALENESS_MODEL = "bounded-staleness"  # how far behind reads are
ETCD_MODEL = "etcd"  # what a report of its robustness tests is judged by
JEPSEN_PREFIX = "jepsen:"  # before the name of a workload that is also a model's
# anomalies that are shown with their operations; the first line says how many there are
MAX_ANOMALIES_SHOWN = 3
# the advice for a check that reached one
LIMIT_HINTS = ("raise --time-limit", "raise --memory-limit")
DEFAULT_MEMORY_LIMIT = "1GB"
_EXIT_CODES = {Verdict.VALID: EXIT_OK, Verdict.INVALID: EXIT_FAILED, Verdict.UNKNOWN: EXIT_UNKNOWN}


class CheckOptions(Struct, frozen=True):
    """How to judge. `time_limit` is in ns, `memory_limit` in bytes, `jobs` in processes.

    `partition_by`: "" judges each key by itself where operations have a `key`; "key" also takes values
    `[key value]` apart, as jepsen.independent writes them; "none" takes all as one object. `max_staleness`
    (ns) and `max_staleness_versions` are what reads may be behind, None where it does not matter. `checker_options` are
    those of a checker of transactions, `columns` what the columns of a table hold.
    """

    model: str
    time_limit: int
    memory_limit: int
    partition_by: str = ""
    max_staleness: int | None = None
    max_staleness_versions: int | None = None
    jobs: int = 1
    require_unique_values: bool = False
    cas_mismatch: bool = False
    checker_options: dict[str, str] = {}
    columns: ColumnMapping | None = None


class HistoryReport(Struct, frozen=True, omit_defaults=True):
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
    quotes: tuple[LogExcerpt, ...] = ()  # what nodes said that is wrong
    error: ErrorInfo | None = None  # why the file cannot be read
    findings: tuple[Finding, ...] = ()


def parse_check_options(
    model: str,
    time_limit: str,
    memory_limit: str | None,
    partition_by: str,
    max_staleness: str = "",
    max_staleness_versions: int | None = None,
    jobs: int | None = None,
    require_unique_values: bool = False,
    cas_mismatch: bool = False,
    consistency_models: str = "",
    *,
    initial_value: str | None = None,
    allowed_anomalies: str = "",
    columns: str = "",
) -> CheckOptions:
    """The flags as values. Raises UserError for a flag that is wrong."""
    if consistency_models and model not in TRANSACTION_MODELS:
        raise UserError(f"--level: only with --model {' or '.join(TRANSACTION_MODELS)}")
    model, checker_options = _resolve_model_options(
        f"{model}:{consistency_models}" if consistency_models else model,
        initial_value,
        allowed_anomalies,
    )
    _find_model(model, checker_options)
    column_mapping = ColumnMapping(columns) if columns else None
    if model == ZOOKEEPER_MODEL and partition_by:
        raise UserError("--split: zookeeper judges all znodes as one object")
    base_name = model.removeprefix(JEPSEN_PREFIX).partition(":")[0]
    if base_name in TRANSACTION_MODELS and partition_by:
        raise UserError(
            f"--split: {base_name} judges all keys together, as transactions touch many"
        )
    if partition_by not in ("", "key", "none"):
        raise UserError(f"--split: expected key or none, got {partition_by!r}")
    workload = _build_workload_checker(model)
    if (model == STALENESS_MODEL or workload) and partition_by == "none":
        raise UserError(f"--split: {model} judges each key by itself")
    if model != STALENESS_MODEL and (max_staleness or max_staleness_versions is not None):
        raise UserError(f"--bound: only with --model {STALENESS_MODEL}")
    if cas_mismatch and (workload or model in (ZOOKEEPER_MODEL, STALENESS_MODEL)):
        raise UserError(f"--cas-mismatch: not with --model {model}")
    if max_staleness_versions is not None and max_staleness_versions < 0:
        raise UserError(f"--bound-versions: expected a number from 0, got {max_staleness_versions}")
    if jobs is not None and jobs < 1:
        raise UserError(f"--jobs: expected a number from 1, got {jobs}")
    staleness_ns = parse_duration_option("--bound", max_staleness) if max_staleness else None
    time_limit_ns, memory_bytes = (
        parse_duration_option("--time-limit", time_limit),
        _parse_memory_limit(memory_limit),
    )
    options = CheckOptions(
        model,
        time_limit_ns,
        memory_bytes,
        partition_by,
        staleness_ns,
        max_staleness_versions,
        jobs or available_cpus(),
        require_unique_values,
        cas_mismatch,
    )
    return replace(options, checker_options=checker_options, columns=column_mapping)


def _resolve_model_options(
    model: str, initial_value: str | None, allowed_anomalies: str
) -> tuple[str, dict[str, Any]]:
    """The model with its first value; transactions take that as an option. Raises UserError."""
    from weaklink.checker.linearizability.initial_state import MODELS_WITH_INITIAL_VALUE

    name = model.removeprefix(JEPSEN_PREFIX).partition(":")[0]
    if allowed_anomalies and name not in TRANSACTION_MODELS:
        raise UserError(f"--allow: only with --model {' or '.join(TRANSACTION_MODELS)}")
    options: dict[str, Any] = {"allow": allowed_anomalies} if allowed_anomalies else {}
    if initial_value is None:
        return model, options
    if name == "rw-register":
        return model, options | {"initial": initial_value}
    if model not in MODELS_WITH_INITIAL_VALUE:
        raise UserError(
            f"--initial: only with --model {', '.join(MODELS_WITH_INITIAL_VALUE)} or rw-register"
        )
    return f"{model}:{initial_value}", options


def _parse_memory_limit(text: str | None) -> int:
    from weaklink.checker.base.budget import parse_size

    try:
        return parse_size(DEFAULT_MEMORY_LIMIT if text is None else text)
    except ValueError as error:
        raise UserError(f"--memory-limit: {error}") from error


def _find_model(model: str, options: Mapping[str, str], value_format: str = "json") -> Any:
    """The model of this name; the name itself where it has a checker of its own. Raises UserError
    for an unknown name."""
    from weaklink.checker.api import resolve_model

    if model in (ZOOKEEPER_MODEL, STALENESS_MODEL):
        return model
    try:
        other_names = frozenset((ZOOKEEPER_MODEL, STALENESS_MODEL, *jepsen_workload_names()))
        return _build_workload_checker(model, options, value_format) or resolve_model(
            model, other_names, value_format
        )
    except UserError as error:
        raise UserError(f"--model: {error}") from error


def jepsen_workload_names() -> list[str]:
    """The workloads of Jepsen by the names that `--model` takes."""
    from weaklink.checker.models import MODELS
    from weaklink.checker.workloads import WORKLOAD_CHECKERS

    return [JEPSEN_PREFIX + name if name in MODELS else name for name in WORKLOAD_CHECKERS]


def _build_workload_checker(
    model: str, extra_options: Mapping[str, str] = {}, value_format: str = "json"
) -> Checker | None:
    """The checker of a workload; None where a text names none. After a colon may be its options,
    as JSON, by name or only the first, or as plain text: `bank:100`, `bank:{"negative": true}`.
    Raises UserError for options that it does not take."""
    from weaklink.checker.linearizability.initial_state import parse_user_value
    from weaklink.checker.workloads import WORKLOAD_CHECKERS

    spec = model.removeprefix(JEPSEN_PREFIX)
    name, _, options_text = spec.partition(":")
    if name not in WORKLOAD_CHECKERS or (spec == model and name not in jepsen_workload_names()):
        return None
    kwargs = {
        key: parse_user_value(raw, value_format) if key == "initial" else raw
        for key, raw in extra_options.items()
    }
    factory = partial(import_object(WORKLOAD_CHECKERS[name]), **kwargs)
    argument = parse_user_value(options_text) if options_text else {}
    try:
        return factory(**argument) if isinstance(argument, dict) else factory(argument)  # type: ignore[no-any-return]
    except (TypeError, ValueError) as error:
        prefix = name if extra_options else f"{name!r} does not take {options_text!r}"
        raise UserError(f"{prefix}: {error}") from None


def check_files(
    files: Sequence[str], options: CheckOptions, *, as_json: bool, plot_dir: Path | None = None
) -> int:
    """Judge every file and say so, one line each, and of an invalid one what contradicts what; the
    exit code over all. A file that cannot be read is said to be so, with its line, and the others
    are judged all the same. What is wrong is drawn into `plot_dir`, a folder a history."""
    if plot_dir is not None and plot_dir.exists() and not plot_dir.is_dir():
        raise UserError(f"--pictures: {plot_dir} is no folder")
    exit_codes = []
    for file in files:
        checked = _check_file(file, options)
        exit_codes.append(checked.exit_code)
        if checked.history is not None and checked.result is not None:
            _print_result(checked, as_json, plot_dir)
        elif as_json:
            echo_json(checked.report)
    if not as_json and len(files) > 1:
        echo(f"{len(files)} histories: {_format_verdict_counts(exit_codes)}")
    return combine_run_exit_codes(exit_codes)


def _print_result(checked: _CheckedFile, as_json: bool, plot_dir: Path | None) -> None:
    """Say what came of one history; draw what is wrong where that was asked for."""
    report, history, result = checked.report, checked.history, checked.result
    assert history is not None and result is not None
    has_anomalies = bool(result.anomalies)
    if as_json:
        anomalies = serialize_anomalies(history, result) if has_anomalies else ()
        echo_json(replace(report, anomalies=anomalies))
    elif checked.exit_code != EXIT_OK or not is_quiet():
        lines = [
            _format_report(report),
            *(format_anomalies(history, result) if has_anomalies else ()),
        ]
        echo("\n  ".join(lines))
    if plot_dir is not None and has_anomalies:
        name = sanitize_file_name(Path(report.file).stem) or "history"
        for line in plot_anomalies(plot_dir, name, history, result, checked.checker_name):
            echo(f"  {line}", err=as_json)


def reject_without_model(options: Mapping[str, object]) -> None:
    """Raise UserError if any of these options, which need --model, has a value."""
    if given := [name for name, value in options.items() if value not in (None, "")]:
        advice = "A run directory is checked as its plan says; `weaklink report RUN` draws it"
        raise UserError(f"{', '.join(given)}: only with --model. {advice}")


def check_directories(
    names: Sequence[str], time_limit: str, memory_limit: str | None, *, as_json: bool
) -> int:
    """Judge kept runs by their own plans, and etcd's reports by etcd's promises; the exit code over
    all. Raises UserError for what is neither: a history alone needs a model."""
    from weaklink.checker.models import MODELS
    from weaklink.harness.cli.commands.report import check_saved_run

    known_models = ", ".join([*MODELS, ZOOKEEPER_MODEL, STALENESS_MODEL, *jepsen_workload_names()])
    for name in names:
        if name == "-" or (Path(name).is_file() and Path(name).name != "plan.yaml"):
            raise UserError(f"{name}: a history needs --model, one of {known_models}")
        if not _is_etcd_report(Path(name)):
            reject_without_model({"--memory-limit": memory_limit})
    time_limit_ns, memory_bytes = (
        parse_duration_option("--time-limit", time_limit),
        _parse_memory_limit(memory_limit),
    )
    return combine_run_exit_codes(
        [
            _check_etcd_report(name, time_limit_ns, memory_bytes, as_json=as_json)
            if _is_etcd_report(Path(name))
            else check_saved_run(name, time_limit_ns, as_json=as_json)
            for name in names
        ]
    )


def _is_etcd_report(path: Path) -> bool:
    """Whether this is a report of etcd. Its reader is slow to import, and no file is a report."""
    if not path.is_dir():
        return False
    from weaklink.harness.history.formats.etcd_report import is_etcd_report

    return is_etcd_report(path)


def _check_etcd_report(name: str, time_limit: int, memory_limit: int, *, as_json: bool) -> int:
    """Judge a report of etcd's robustness tests, and say so; the exit code."""
    from weaklink.checker.base.budget import default_budget, with_limit_hint
    from weaklink.checker.etcd.checker import check_report, format_locations
    from weaklink.harness.history.formats.etcd_report import open_report

    start = time.perf_counter()
    try:
        with open_report(Path(name)) as etcd_report:
            check_start = time.perf_counter()
            result = with_limit_hint(
                check_report(etcd_report, default_budget(time_limit, memory_limit)), *LIMIT_HINTS
            )
    except UserError as error:
        echo(str(error), err=True)
        if as_json:
            echo_json(
                HistoryReport(
                    name, ETCD_MODEL, Verdict.UNKNOWN, 0, 0.0, _elapsed_ms(start), str(error)
                )
            )
        return EXIT_USAGE
    data, op_count = dict(result.data), len(etcd_report.operations)
    violations = tuple(data.pop("broken", ()))
    report = HistoryReport(
        name,
        ETCD_MODEL,
        result.verdict,
        op_count,
        _elapsed_ms(check_start),
        _elapsed_ms(start),
        result.cause,
        data,
    )
    if as_json:
        echo_json(replace(report, anomalies=violations, findings=result.findings))
        return _EXIT_CODES[result.verdict]
    if result.verdict == Verdict.VALID and is_quiet():
        return EXIT_OK
    counts = [
        pluralize(op_count, "op"),
        *(pluralize(data[f"{noun}s"], noun) for noun in ("revision", "event") if data),
    ]
    reason = f": {result.headline or result.cause}" if result.cause else ""
    echo(
        f"{name}: {result.verdict} ({ETCD_MODEL}, {', '.join(counts)}, {report.check_ms:.0f} ms){reason}"
    )
    for violation in violations:
        suffix = f" (the first of {violation['times']:,})" if violation["times"] > 1 else ""
        echo("\n    ".join([f"  {violation['sentence']}{suffix}", *format_locations(violation)]))
    return _EXIT_CODES[result.verdict]


class _CheckedFile(Struct):
    """One file: what to print of it and its exit code, with its history and result if it could be
    read."""

    report: HistoryReport
    exit_code: int
    history: History | None = None
    result: CheckResult | None = None
    checker_name: str = ""  # by name: pictures say what does not hold


def _check_file(file: str, options: CheckOptions) -> _CheckedFile:
    from weaklink.checker.base.budget import default_budget
    from weaklink.checker.linearizability.initial_state import initial_value_hints
    from weaklink.harness.store.history_loader import load

    start = time.perf_counter()
    try:
        path = STDIN_PATH if file == "-" else _resolve_history_path(file)
        history = load(path, split_key=options.partition_by == "key", columns=options.columns)
        if options.model == ZOOKEEPER_MODEL:
            _require_zookeeper_fields(history, path)
    except (UserError, HistoryError) as error:
        message = str(error)
        if file == "-":
            message = message.replace(str(STDIN_PATH), "standard input", 1)
        echo(message, err=True)
        error_report = HistoryReport(
            file,
            options.model,
            Verdict.UNKNOWN,
            0,
            0.0,
            _elapsed_ms(start),
            message,
            error=error.info,
        )
        return _CheckedFile(error_report, EXIT_USAGE)
    check_start = time.perf_counter()
    result, checker_name = _run_checker(file, history, options)
    node_failures = _check_node_reports(history, options)
    if node_failures and result.verdict != Verdict.INVALID:
        (checker_name, first), *others = node_failures.items()
        node_failures = dict(others)
        result = replace(first, data={"statement": f"{checker_name} {Verdict.INVALID}"})
    hint_budget = default_budget(SECOND, options.memory_limit)
    hint_notes = result.data.get("hints") or initial_value_hints(
        history, options.model, result.anomalies, hint_budget
    )
    has_data = checker_name != "linearizable" or result.verdict == Verdict.UNKNOWN
    report = HistoryReport(
        file,
        options.model,
        result.verdict,
        len(history.invocation_indices),
        _elapsed_ms(check_start),
        _elapsed_ms(start),
        result.cause,
        dict(result.data) if has_data else {},
        [
            *describe_assumptions(history, cas_mismatch=options.cas_mismatch),
            *_assumption_notes(result),
            *hint_notes,
        ],
        quotes=(
            *result.quotes,
            *(quote for failure in node_failures.values() for quote in failure.quotes),
        ),
        findings=(
            *result.findings,
            *(finding for failure in node_failures.values() for finding in failure.findings),
        ),
    )
    return _CheckedFile(report, _EXIT_CODES[result.verdict], history, result, checker_name)


def _check_node_reports(history: History, options: CheckOptions) -> dict[str, CheckResult]:
    """What is wrong with what nodes said of themselves, by checker: no model allows it."""
    from weaklink.checker.base.budget import default_budget
    from weaklink.checker.run.node_reports import add_node_report_checkers

    checkers = add_node_report_checkers({}, history).items()
    results = {
        name: checker.check(history, default_budget(options.time_limit))
        for name, checker in checkers
    }
    return {name: result for name, result in results.items() if result.verdict == Verdict.INVALID}


def _assumption_notes(result: CheckResult) -> list[str]:
    """What the checker assumed about the history, a sentence each."""
    note = "increments are answered with what was added: taken to say nothing about the number"
    assumed: list[str] = result.data.get("assumed", [])
    return [note] if result.data.get("repeats_amounts") else assumed


def _resolve_history_path(file: str) -> Path:
    """The file or folder itself; else the run of that name, where there is one."""
    path = Path(file)
    if _is_etcd_report(path):
        raise UserError(f"{file}: a report of etcd is judged by etcd's promises: leave out --model")
    if path.exists():
        return path
    try:
        return find_run_directory(file)
    except UserError:
        return path  # whoever reads it says that it is not there


def _require_zookeeper_fields(history: History, path: Path) -> None:
    from weaklink.checker.zookeeper.committed_log import validate_history_fields

    validate_history_fields(history, path / "history.jsonl" if path.is_dir() else path)


def _build_checker(
    options: CheckOptions, value_format: str, on_progress: KeyProgressCallback
) -> Checker:
    if options.model == STALENESS_MODEL:
        from weaklink.checker.bounded_staleness import BoundedStalenessChecker

        return BoundedStalenessChecker(
            bound=options.max_staleness,
            versions=options.max_staleness_versions,
            memory_limit=options.memory_limit,
        )
    if options.model == ZOOKEEPER_MODEL:
        from weaklink.checker.zookeeper import ZooKeeperChecker

        return ZooKeeperChecker()
    if workload := _build_workload_checker(options.model, options.checker_options, value_format):
        return workload
    from weaklink.checker.linearizability.checker import LinearizabilityChecker

    return LinearizabilityChecker(
        _find_model(options.model, options.checker_options, value_format),
        split=None if options.partition_by == "none" else "key",
        memory_limit=options.memory_limit,
        require_unique_values=options.require_unique_values,
        cas_mismatch=options.cas_mismatch,
        imported=True,
        jobs=options.jobs,
        on_progress=on_progress,
    )


def _run_checker(file: str, history: History, options: CheckOptions) -> tuple[CheckResult, str]:
    """The result, and the name of the checker that it is of."""
    from weaklink.checker.base.budget import default_budget, with_limit_hint
    from weaklink.harness.cli.progress import show_count_progress

    with show_count_progress(file, "keys decided") as progress:
        try:
            budget = default_budget(options.time_limit, options.memory_limit)
            checker = _build_checker(options, history.value_format, progress.update)
            result = checker.check(history, budget)
        except MemoryError:
            return CheckResult.unknown(
                FindingCode.OUT_OF_MEMORY.finding("the machine has no more memory")
            ), ""
        except Exception as error:
            description = _describe_model_error(error, options.model)
            if description is None:
                raise
            message, exception = f"the model broke: {description}", stable_exception_name(error)
            return CheckResult.unknown(
                FindingCode.MODEL_CRASHED.finding(message, exception=exception)
            ), ""
    if result.verdict == Verdict.VALID and not _has_ok_op(history):
        message = "too little observed: no operation was ok"
        result = CheckResult.unknown(FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message))
    return with_limit_hint(result, *LIMIT_HINTS), checker.name


def _has_ok_op(history: History) -> bool:
    """Whether any operation of a client was answered ok."""
    if history.columns is not None:
        return history.columns.has_ok()
    return any(op.type == OK and op.is_client for op in history.ops)


def _describe_model_error(error: Exception, model: str) -> str | None:
    """What went wrong in the user's own model, and where; None where the error is this
    program's."""
    module = sys.modules.get(model.partition(":")[0])  # a bundled model has none of its name
    file = getattr(module, "__file__", None)
    if file is None:
        return None
    message = f"{type(error).__name__}: {error}"
    line_numbers = [
        frame.lineno for frame in extract_tb(error.__traceback__) if frame.filename == file
    ]
    if line_numbers:
        return f"{message} ({file}:{line_numbers[-1]})"
    if isinstance(error, TypeError) and "unhashable" in message:
        return f"{message}: a state must be hashable, such as a tuple"
    return None


def _elapsed_ms(start: float) -> float:
    return round((time.perf_counter() - start) * 1000, 3)


def _format_report(report: HistoryReport) -> str:
    statements = (
        paragraph.STALENESS_TEXT if report.model == STALENESS_MODEL else paragraph.LINEARIZABLE_TEXT
    )
    statement = report.data.get("statement")
    statement = statement or (
        report.verdict if _build_workload_checker(report.model) else statements[report.verdict]
    )
    cause = f": {sanitize_line(report.cause)}" if report.cause else ""
    name = "standard input" if report.file == "-" else report.file
    ops = pluralize(report.ops, "op")
    text = f"{name}: {statement} ({report.model}, {ops}, {report.check_ms:.0f} ms)"
    return "\n  ".join(
        [
            text + cause,
            *map(strip_control_chars, format_log_excerpts(report.quotes, report.cause)),
            *_format_staleness(report),
            *_format_unchecked_rules(report.data),
            *(f"note: {note}" for note in report.notes),
        ]
    )


def _format_staleness(report: HistoryReport) -> list[str]:
    """How far behind reads were, in one line; nothing for other models."""
    data = report.data
    if report.model != STALENESS_MODEL or not data.get("reads"):
        return []
    stale = f"{data['stale_reads']:,} of {data['reads']:,} reads were behind"
    maximum = f"by {data['versions_behind']} versions and {data['ms_behind']:,} ms at most"
    return [f"{stale}, {maximum} (keys with a known order: {data['keys_with_known_order']})"]


def _format_unchecked_rules(data: Mapping[str, Any]) -> list[str]:
    """The rules that could not be judged, a line for each reason."""
    by_reason: dict[str, list[str]] = {}
    for rule, reason in data.get("not_judged", {}).items():
        by_reason.setdefault(reason, []).append(rule)
    return [f"not judged: {', '.join(rules)}: {reason}" for reason, rules in by_reason.items()]


def _format_verdict_counts(exit_codes: Sequence[int]) -> str:
    verdicts = (
        (EXIT_OK, Verdict.VALID),
        (EXIT_FAILED, Verdict.INVALID),
        (EXIT_UNKNOWN, Verdict.UNKNOWN),
    )
    counts = [
        f"{exit_codes.count(code)} {verdict}" for code, verdict in verdicts if code in exit_codes
    ]
    unreadable = exit_codes.count(EXIT_USAGE)
    return ", ".join([*counts, f"{unreadable} not readable"] if unreadable else counts)


def format_anomalies(history: History, result: CheckResult) -> list[str]:
    """The first anomalies as text: the operations that contradict one another, as a timeline."""
    from weaklink.harness.report.plots.swimlanes import index_calls

    anomalies = result.anomalies[:MAX_ANOMALIES_SHOWN]
    calls = index_calls(
        history, {i for a in anomalies for i in (*a.counterexample, a.violating_op)}
    )
    text_lines: list[str] = []
    for index, anomaly in enumerate(anomalies):
        if index:
            text_lines += ["", sanitize_line(anomaly.description)]
        text_lines += format_timeline(anomaly, calls, timed=history.is_timed)
    return text_lines


def serialize_anomalies(history: History, result: CheckResult) -> tuple[dict[str, object], ...]:
    """All anomalies as plain data, for JSON."""
    from weaklink.harness.report.plots.swimlanes import index_calls

    calls = index_calls(
        history, {i for a in result.anomalies for i in (*a.counterexample, a.violating_op)}
    )
    return tuple(anomaly_to_dict(anomaly, calls) for anomaly in result.anomalies)


def plot_anomalies(
    plot_dir: Path, name: str, history: History, result: CheckResult, checker_name: str
) -> list[str]:
    """Draw the anomalies into the folder of this name in `plot_dir`, a picture and a page each;
    says which, and what could not be drawn."""
    from weaklink.harness.analysis.fault_intervals import find_fault_and_epoch_intervals
    from weaklink.harness.report.html import anomaly_index
    from weaklink.harness.report.warnings import RenderErrorLog

    directory = plot_dir / name
    ensure_inside(plot_dir, directory, directory / anomaly_index.ANOMALIES_DIR)
    patterns = [
        f"{anomaly_index.ANOMALIES_DIR}/*{suffix}" for suffix in anomaly_index.OUTPUT_SUFFIXES
    ]
    notes, faults = RenderErrorLog(), find_fault_and_epoch_intervals(history)
    try:
        with replacing_files(directory, patterns):
            plots = anomaly_index.write_anomalies(
                directory, history, {checker_name: result}, faults, notes
            )
    except OSError as error:
        raise UserError(f"--pictures: {directory}: {error.strerror or error}") from error
    files = [
        file for plot in plots for file in (plot.plot_path, plot.page_path) if file is not None
    ]
    return [f"drawn: {file}" for file in files] + notes.messages
