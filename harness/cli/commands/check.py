"""`weaklink check`: check history files and saved runs, and print a verdict for each."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from traceback import extract_tb
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from weaklink.checker.base.budget import (
    LimitExceeded,
    TimeBudget,
    default_budget,
    format_limit_hint,
    parse_size,
    run_within_limits,
    with_limit_hint,
)
from weaklink.checker.base.limited_check import (
    describe_omission,
    describe_omissions,
    explain_verdict,
    load_within_limit,
    reach_verdict,
)
from weaklink.harness.base.cpu_count import available_cpus
from weaklink.harness.base.durations import SECOND, parse_duration_option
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
from weaklink.harness.base.safe_paths import ensure_inside, sanitize_file_name
from weaklink.harness.cli.layout import (
    format_exit_counts,
    format_rows,
    format_status_line,
    print_indented,
    print_status_line,
)
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.contracts.checker import (
    Checker,
    CheckResult,
    CheckStages,
    Detail,
    LogExcerpt,
    Verdict,
    format_log_excerpts,
    iter_check_stages,
)
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history.formats.column_mapping import ColumnMapping
from weaklink.harness.history.formats.import_assumptions import describe_assumptions
from weaklink.harness.history.formatting import (
    format_value,
    pluralize,
    sanitize_line,
    strip_control_chars,
)
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK
from weaklink.harness.runner.limited_process import LimitedTask, call_in_limited_process

if TYPE_CHECKING:
    from weaklink.checker.linearizability.checker import KeyProgressCallback

STDIN_PATH = Path("/dev/stdin")
# Checks ZooKeeper's guarantees, which are weaker than linearizability.
ZOOKEEPER_MODEL = "zookeeper"
# Multi-key transactions, which are checked against an isolation level.
TRANSACTION_MODELS = ("list-append", "rw-register")
# Maelstrom's names for workloads that other models check.
MODEL_ALIASES = {
    "lin-kv": "cas-register",
    "txn-list-append": "list-append",
    "txn-rw-register": "rw-register",
}
STALENESS_MODEL = "bounded-staleness"
ETCD_MODEL = "etcd"  # The model shown for reports of etcd's robustness tests.
JEPSEN_PREFIX = "jepsen:"  # Marks a workload that has the same name as a model.
# Only this many anomalies get a timeline. The verdict line has the total.
MAX_ANOMALIES_SHOWN = 3
# Appended to the message of a check that reached its time or memory limit.
LIMIT_HINTS = ("raise --timeout", "raise --memory-limit")
DEFAULT_MEMORY_LIMIT = "1GB"
_EXIT_CODES = {Verdict.VALID: EXIT_OK, Verdict.INVALID: EXIT_FAILED, Verdict.UNKNOWN: EXIT_UNKNOWN}


class _CheckProgress(NamedTuple):
    """What remains to be reported if a check is killed after its verdict.

    Attributes:
        exit_code: The exit code for the verdict.
        document: The result for `--json`, or None if the details have been printed.
        plot_dir: The directory to which plots are being written, if any.
    """

    exit_code: int
    document: dict[str, Any] | None = None
    plot_dir: Path | None = None


OnVerdict = Callable[[_CheckProgress], None]


class CheckOptions(Struct, frozen=True):
    """The parsed options of `weaklink check`.

    Attributes:
        model: The name of a model or workload, optionally followed by ":" and its argument.
        time_limit: The time limit for each history, in nanoseconds.
        memory_limit: The checker's memory limit, in bytes.
        partition_by: "" checks each key separately if operations have a `key`. "key" also splits
            values of the form `[key value]`, as written by jepsen.independent. "none" treats the
            whole history as one object.
        max_staleness: The maximum staleness of a read, in nanoseconds. None means no limit.
        max_staleness_versions: The same limit as a number of versions.
        jobs: The number of checker processes.
        require_unique_values: Whether each written value must be unique.
        cas_mismatch: Whether a failed compare-and-set means that the value did not match.
        checker_options: Keyword arguments for a transaction checker.
        columns: The meaning of the columns of a tabular history.
        show_linearization: Whether to print a linearization of a valid history.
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
    show_linearization: bool = False


class HistoryReport(Struct, frozen=True, omit_defaults=True):
    """The result of checking one file, as printed by `--json`.

    An unreadable file has the verdict unknown. `data` depends on the model. For ZooKeeper and
    transactions, it has the strongest consistency model that held and what was checked. For bounded
    staleness, it has the observed staleness. For other workloads, it has the fields that Jepsen
    reports.
    """

    file: str
    model: str
    verdict: Verdict
    ops: int
    check_ms: float
    total_ms: float
    message: str | None
    data: dict[str, Any] = {}
    notes: list[str] = []
    anomalies: tuple[dict[str, object], ...] = ()  # Each includes its conflict edges.
    log_excerpts: tuple[LogExcerpt, ...] = ()  # Errors that nodes reported.
    error: ErrorInfo | None = None  # Set if the file is unreadable.
    findings: tuple[Finding, ...] = ()
    linearization: tuple[dict[str, Any], ...] = ()  # For each key, with --show-linearization.
    omitted: tuple[Detail, ...] = ()  # What a limit cut short after the verdict.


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
    show_linearization: bool = False,
) -> CheckOptions:
    """Validate the flags of `weaklink check` and convert them to options.

    Each parameter is the unparsed value of one flag, or its default if the flag was not
    given. `time_limit` is `--timeout`, and `cas_mismatch` is `--failed-cas-means-mismatch`.

    Raises:
        UserError: If a flag is invalid or does not apply to the model.
    """
    if model == "lin-kv":  # Its values are [key value] pairs, unless operations have a key.
        partition_by = partition_by or "key"
    model = MODEL_ALIASES.get(model, model)
    if consistency_models and model not in TRANSACTION_MODELS:
        raise UserError(f"--consistency-models: requires --model {' or '.join(TRANSACTION_MODELS)}")
    model, checker_options = _resolve_model_options(
        f"{model}:{consistency_models}" if consistency_models else model,
        initial_value,
        allowed_anomalies,
    )
    if not _is_custom_model(model):  # User code runs only within the limits.
        _find_model(model, checker_options)
    column_mapping = ColumnMapping(columns) if columns else None
    if model == ZOOKEEPER_MODEL and partition_by:
        raise UserError("--partition-by: zookeeper checks all znodes as one object")
    base_name = model.removeprefix(JEPSEN_PREFIX).partition(":")[0]
    if base_name in TRANSACTION_MODELS and partition_by:
        raise UserError(
            f"--partition-by: {base_name} checks all keys together, because transactions span keys"
        )
    if partition_by not in ("", "key", "none"):
        raise UserError(f"--partition-by: expected key or none, got {partition_by!r}")
    workload = _build_workload_checker(model)
    if (model == STALENESS_MODEL or workload) and partition_by == "none":
        raise UserError(f"--partition-by: {model} always checks each key separately")
    if model != STALENESS_MODEL and (max_staleness or max_staleness_versions is not None):
        raise UserError(f"--max-staleness: requires --model {STALENESS_MODEL}")
    if cas_mismatch and (workload or model in (ZOOKEEPER_MODEL, STALENESS_MODEL)):
        raise UserError(f"--failed-cas-means-mismatch: cannot be used with --model {model}")
    if show_linearization and (workload or model in (ZOOKEEPER_MODEL, STALENESS_MODEL)):
        raise UserError(f"--show-linearization: --model {model} does not check linearizability")
    if max_staleness_versions is not None and max_staleness_versions < 0:
        raise UserError(
            "--max-staleness-versions: expected an integer of at least 0, "
            f"got {max_staleness_versions}"
        )
    if jobs is not None and jobs < 1:
        raise UserError(f"--jobs: expected an integer of at least 1, got {jobs}")
    staleness_ns = (
        parse_duration_option("--max-staleness", max_staleness) if max_staleness else None
    )
    time_limit_ns, memory_bytes = (
        parse_duration_option("--timeout", time_limit),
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
    return replace(
        options,
        checker_options=checker_options,
        columns=column_mapping,
        show_linearization=show_linearization,
    )


def _resolve_model_options(
    model: str, initial_value: str | None, allowed_anomalies: str
) -> tuple[str, dict[str, Any]]:
    """Return the model name and checker arguments that the command-line flags select.

    The parameters are the values of `--model`, `--initial-value` and `--allow-anomalies`. An
    initial value is appended to the model name, as in "cas-register:0". Only rw-register takes the
    initial value as a keyword argument instead.

    Raises:
        UserError: If a flag does not apply to the model.
    """
    from weaklink.checker.linearizability.initial_state import MODELS_WITH_INITIAL_VALUE

    name = model.removeprefix(JEPSEN_PREFIX).partition(":")[0]
    if allowed_anomalies and name not in TRANSACTION_MODELS:
        raise UserError(f"--allow-anomalies: requires --model {' or '.join(TRANSACTION_MODELS)}")
    options: dict[str, Any] = {"allow": allowed_anomalies} if allowed_anomalies else {}
    if initial_value is None:
        return model, options
    if name == "rw-register":
        return model, options | {"initial": initial_value}
    if model not in MODELS_WITH_INITIAL_VALUE:
        raise UserError(
            "--initial-value: requires --model "
            f"{', '.join(MODELS_WITH_INITIAL_VALUE)} or rw-register"
        )
    return f"{model}:{initial_value}", options


def _parse_memory_limit(text: str | None) -> int:
    """Convert the value of `--memory-limit` to bytes. None selects the default limit."""
    try:
        return parse_size(DEFAULT_MEMORY_LIMIT if text is None else text)
    except ValueError as error:
        raise UserError(f"--memory-limit: {error}") from error


def _is_custom_model(model: str) -> bool:
    """Return whether `model` is a user's "module:name", without importing it."""
    from weaklink.checker.models import MODELS

    name, has_argument, _ = model.partition(":")
    return bool(has_argument) and name not in MODELS and not _build_workload_checker(model)


def _find_model(model: str, options: Mapping[str, str], value_format: str = "json") -> Any:
    """Return the model or workload checker that `model` names.

    For zookeeper and bounded-staleness, which have dedicated checkers, return the name itself.

    `options` are keyword arguments for a workload checker. `value_format` is the notation of the
    history's values, such as "json".

    Raises:
        UserError: If the name is unknown.
    """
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
    """Return the names of the workloads and other checkers as `--model` accepts them."""
    from weaklink.checker.models import MODELS
    from weaklink.checker.workloads import OTHER_CHECKERS, WORKLOAD_CHECKERS

    names = *WORKLOAD_CHECKERS, *OTHER_CHECKERS
    return [JEPSEN_PREFIX + name if name in MODELS else name for name in names]


def _build_workload_checker(
    model: str, extra_options: Mapping[str, str] = {}, value_format: str = "json"
) -> Checker | None:
    """Build the workload checker that `model` names, or return None if it names none.

    A colon may follow the name, and then either the first argument (`bank:100`) or a JSON object of
    keyword arguments (`bank:{"negative": true}`).

    `extra_options` are further keyword arguments. `value_format` is the notation of the history's
    values, such as "json".

    Raises:
        UserError: If the checker rejects the arguments.
    """
    from weaklink.checker.linearizability.initial_state import parse_user_value
    from weaklink.checker.workloads import OTHER_CHECKERS, WORKLOAD_CHECKERS

    spec = model.removeprefix(JEPSEN_PREFIX)
    name, _, options_text = spec.partition(":")
    checkers = WORKLOAD_CHECKERS | OTHER_CHECKERS
    if name not in checkers or (spec == model and name not in jepsen_workload_names()):
        return None
    kwargs = {
        key: parse_user_value(raw, value_format) if key == "initial" else raw
        for key, raw in extra_options.items()
    }
    factory = partial(import_object(checkers[name]), **kwargs)
    argument = parse_user_value(options_text) if options_text else {}
    try:
        return factory(**argument) if isinstance(argument, dict) else factory(argument)  # type: ignore[no-any-return]
    except (TypeError, ValueError) as error:
        prefix = name if extra_options else f"{name!r} does not accept {options_text!r}"
        raise UserError(f"{prefix}: {error}") from None


def check_files(
    files: Sequence[str], options: CheckOptions, *, as_json: bool, plot_dir: Path | None = None
) -> int:
    """Check each history file, print its verdict, and return the combined exit code.

    An unreadable file is reported and does not stop the other checks. If `plot_dir` is given, the
    anomalies of each history are plotted in a subdirectory of it.
    """
    if plot_dir is not None and plot_dir.exists() and not plot_dir.is_dir():
        raise UserError(f"--plot-dir: {plot_dir} is not a directory")
    tasks = [
        LimitedTask(
            partial(_check_file, file, options, as_json, plot_dir),
            partial(_report_kill, file, options.model, as_json),
        )
        for file in files
    ]
    exit_codes = _supervise(tasks, options.time_limit)
    if not as_json and len(files) > 1:
        echo(f"{len(files)} histories: {_format_verdict_counts(exit_codes)}")
    return combine_run_exit_codes(exit_codes)


def _supervise(tasks: Sequence[LimitedTask[_CheckProgress]], time_limit: int) -> list[int]:
    """Run the checks in a process that can be killed, and return their exit codes."""
    if sys.stdout is not sys.__stdout__:  # A child process cannot write to a replaced stream.
        return [task.run(lambda _: None) for task in tasks]
    return call_in_limited_process(tasks, time_limit)


def _report_kill(
    name: str,
    model: str,
    as_json: bool,
    reason: Finding,
    progress: _CheckProgress | None,
    start: float,
) -> int:
    """Complete the output for the input `name`, whose check was killed. Return the exit code."""
    if progress is None:
        return _report_limit(name, model, reason, start, as_json)
    if (document := progress.document) is not None:
        note = describe_omission("the remaining details", reason, *LIMIT_HINTS)
        if as_json:
            echo_json(document | {"notes": [*document.get("notes", ()), note]})
        else:
            echo(f"  Note: {note}")
    elif progress.plot_dir is not None:
        echo(f"  {_format_unfinished_plots(progress.plot_dir, reason)}", err=as_json)
    return progress.exit_code


def _format_unfinished_plots(directory: Path, reason: Finding) -> str:
    hint = format_limit_hint(reason, *LIMIT_HINTS)
    return f"Note: plotting stopped early, so files may be missing from {directory}: {reason}{hint}"


def reject_without_model(options: Mapping[str, object]) -> None:
    """Reject command-line flags that are only valid together with `--model`.

    `options` maps each such flag to its value. Raise UserError if any value is not None or "".
    """
    if given := [name for name, value in options.items() if value not in (None, "")]:
        advice = (
            "A run directory is checked according to its plan; use `weaklink report RUN` to plot it"
        )
        raise UserError(f"{', '.join(given)}: requires --model. {advice}")


def check_directories(
    names: Sequence[str], time_limit: str, memory_limit: str | None, *, as_json: bool
) -> int:
    """Check saved runs or reports of etcd's robustness tests, and return the exit code.

    `names` identifies the runs and reports. A saved run is checked according to its plan. An etcd
    report is checked against etcd's guarantees.

    `time_limit` and `memory_limit` are the unparsed values of `--timeout` and `--memory-limit`.

    Raises:
        UserError: If a name refers to a history file, which needs a model.
    """
    from weaklink.checker.models import MODELS
    from weaklink.harness.store.history_loader import find_history_file

    known_models = ", ".join([*MODELS, ZOOKEEPER_MODEL, STALENESS_MODEL, *jepsen_workload_names()])
    for name in names:
        file = find_history_file(Path(name))
        is_foreign = file is not None and not (file.parent / "plan.yaml").is_file()
        is_file = name == "-" or (Path(name).is_file() and Path(name).name != "plan.yaml")
        if is_file or (is_foreign and not _is_etcd_report(Path(name))):
            raise UserError(f"{name}: a history needs --model, one of {known_models}")
        if not _is_etcd_report(Path(name)):
            reject_without_model({"--memory-limit": memory_limit})
    time_limit_ns, memory_bytes = (
        parse_duration_option("--timeout", time_limit),
        _parse_memory_limit(memory_limit),
    )
    tasks = []
    for name in names:
        model = ETCD_MODEL if _is_etcd_report(Path(name)) else ""
        check = partial(_check_directory, name, model, time_limit_ns, memory_bytes, as_json)
        tasks.append(LimitedTask(check, partial(_report_kill, name, model, as_json)))
    return combine_run_exit_codes(_supervise(tasks, time_limit_ns))


def _check_directory(
    name: str, model: str, time_limit: int, memory_limit: int, as_json: bool, on_verdict: OnVerdict
) -> int:
    """Check an etcd report, or a saved run if `model` is "", and return the exit code."""
    start = time.perf_counter()
    try:
        if model == ETCD_MODEL:
            return _check_etcd_report(name, time_limit, memory_limit, as_json=as_json)
        from weaklink.harness.cli.commands.report import check_saved_run

        return check_saved_run(
            name, time_limit, lambda verdict: on_verdict(_CheckProgress(*verdict)), as_json=as_json
        )
    except LimitExceeded as error:
        return _report_limit(name, model, error.finding, start, as_json)


def _is_etcd_report(path: Path) -> bool:
    if not path.is_dir():  # A report is a directory. This avoids the slow import below.
        return False
    from weaklink.harness.history.formats.etcd_report import is_etcd_report

    return is_etcd_report(path)


def _check_etcd_report(name: str, time_limit: int, memory_limit: int, *, as_json: bool) -> int:
    """Check a report of etcd's robustness tests, print the verdict, and return the exit code.

    `name` is the report's path. `time_limit` is in nanoseconds, and `memory_limit` is in bytes.
    """
    from weaklink.checker.etcd.checker import check_report, format_locations
    from weaklink.harness.history.formats.etcd_report import open_report

    start = time.perf_counter()
    try:
        with ExitStack() as stack:
            etcd_report, budget = load_within_limit(
                lambda: stack.enter_context(open_report(Path(name))), time_limit, memory_limit
            )
            check_start = time.perf_counter()
            result = run_within_limits(budget, partial(check_report, etcd_report, budget))
            result = with_limit_hint(result, *LIMIT_HINTS)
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
    violations = tuple(data.pop("violations", ()))
    report = HistoryReport(
        name,
        ETCD_MODEL,
        result.verdict,
        op_count,
        _elapsed_ms(check_start),
        _elapsed_ms(start),
        result.message,
        data,
    )
    if as_json:
        echo_json(replace(report, anomalies=violations, findings=result.findings))
        return _EXIT_CODES[result.verdict]
    if result.verdict == Verdict.VALID and is_quiet():
        return EXIT_OK
    reason = f": {result.summary or result.message}" if result.message else ""
    lines = [] if violations else format_rows({ETCD_MODEL: [f"{result.verdict}{reason}"]})
    for violation in violations:
        suffix = f" (the first of {violation['count']:,})" if violation["count"] > 1 else ""
        lines.append(f"{violation['message']}{suffix}")
        lines += [f"  {location}" for location in format_locations(violation)]
    counts = [pluralize(data[f"{noun}s"], noun) for noun in ("revision", "event") if data]
    _print_status(report, counts)
    print_indented(lines)
    return _EXIT_CODES[result.verdict]


def _check_file(
    file: str, options: CheckOptions, as_json: bool, plot_dir: Path | None, on_verdict: OnVerdict
) -> int:
    """Check one history file, print the verdict and then the details, and return the exit code."""
    from weaklink.harness.cli.progress import show_count_progress

    start = time.perf_counter()
    if _is_custom_model(options.model):
        try:
            run_within_limits(
                default_budget(options.time_limit, options.memory_limit),
                partial(_find_model, options.model, options.checker_options),
            )
        except LimitExceeded as error:
            return _report_limit(file, options.model, error.finding, start, as_json)
    try:
        (history, notes), budget = load_within_limit(
            partial(_load_history, file, options), options.time_limit, options.memory_limit
        )
    except LimitExceeded as error:
        return _report_limit(file, options.model, error.finding, start, as_json)
    except (UserError, HistoryError) as error:
        message = str(error)
        if file == "-":
            message = message.replace(str(STDIN_PATH), "standard input", 1)
        echo(message, err=True)
        if as_json:
            report = HistoryReport(
                file, options.model, Verdict.UNKNOWN, 0, 0.0, _elapsed_ms(start), message
            )
            echo_json(replace(report, error=error.info))
        return EXIT_USAGE
    check_start = time.perf_counter()
    with show_count_progress(file, "keys decided") as progress:
        check = _HistoryCheck(history, options, budget, progress.update)
        progress.pause()
        verdict, op_count = check.result.verdict, _count_operations(history)
        report = HistoryReport(
            file, options.model, verdict, op_count, _elapsed_ms(check_start), 0.0, None, notes=notes
        )
        is_hidden = verdict == Verdict.VALID and is_quiet() and not options.show_linearization
        if not (as_json or is_hidden):
            _print_status(report)
        brief = replace(report, message=check.result.message, findings=check.result.findings)
        document = to_builtins(replace(brief, omitted=check.result.omitted), enc_hook=str)
        on_verdict(_CheckProgress(_EXIT_CODES[verdict], document))
        check.explain()
    report = replace(check.complete_report(report), total_ms=_elapsed_ms(start))
    if as_json or not is_hidden:
        _print_details(check, report, as_json)
    if plot_dir is not None and check.result.anomalies:
        name = sanitize_file_name(Path(file).stem) or "history"
        on_verdict(_CheckProgress(_EXIT_CODES[verdict], plot_dir=plot_dir / name))
        plot = partial(plot_anomalies, plot_dir, name, history, check.result, check.checker_name)
        try:
            lines = run_within_limits(budget, plot)
        except LimitExceeded as error:
            lines = [_format_unfinished_plots(plot_dir / name, error.finding)]
        for line in lines:
            echo(f"  {line}", err=as_json)
    on_verdict(_CheckProgress(_EXIT_CODES[verdict]))  # Freeing a long history takes seconds.
    return _EXIT_CODES[verdict]


def _load_history(file: str, options: CheckOptions) -> tuple[History, list[str]]:
    """Read a history, and return it with a sentence for each assumption made about the file."""
    from weaklink.harness.store.history_loader import load

    path = STDIN_PATH if file == "-" else _resolve_history_path(file)
    history = load(path, split_key=options.partition_by == "key", columns=options.columns)
    if options.model == ZOOKEEPER_MODEL:
        _require_zookeeper_fields(history, path)
    return history, describe_assumptions(history, cas_mismatch=options.cas_mismatch)


def _count_operations(history: History) -> int:
    columns = history.columns
    return len(history.invocation_indices if columns is None else columns.invocation_indices())


def _report_limit(name: str, model: str, limit: Finding, start: float, as_json: bool) -> int:
    """Print the unknown verdict of an input that was interrupted, and return the exit code.

    `start` is the `time.perf_counter()` at which work on the input began.
    """
    message, elapsed_ms = limit.message + format_limit_hint(limit, *LIMIT_HINTS), _elapsed_ms(start)
    if as_json:
        report = HistoryReport(name, model, Verdict.UNKNOWN, 0, 0.0, elapsed_ms, message)
        echo_json(replace(report, findings=(limit,)))
    else:
        print_status_line(EXIT_UNKNOWN, format_status_line(EXIT_UNKNOWN, _format_file(name)))
        print_indented([message])
    return EXIT_UNKNOWN


class _HistoryCheck:
    """The check of one history. Creating it runs the check up to the verdict.

    Failures that the nodes themselves reported, such as crashes, count under every model.

    Attributes:
        result: The result so far.
        checker_name: The checker that gave the result, or "" if it could not be run.
    """

    def __init__(
        self,
        history: History,
        options: CheckOptions,
        budget: TimeBudget,
        on_progress: KeyProgressCallback,
    ) -> None:
        self.history, self.budget, self._options = history, budget, options
        self.checker_name = ""
        self._node_failures: dict[str, CheckResult] = {}
        self._stages = self._iter_stages(on_progress)
        self.result = reach_verdict(self._stages, budget)
        if self._node_failures and self.result.verdict != Verdict.INVALID:
            self.checker_name = next(iter(self._node_failures))
            first = self._node_failures.pop(self.checker_name)
            statement = f"{self.checker_name} {Verdict.INVALID}"
            self.result = replace(first, data={"statement": statement})

    def _iter_stages(self, on_progress: KeyProgressCallback) -> CheckStages:
        """Check the nodes' reports, and then yield the results of the model's checker."""
        from weaklink.checker.run.node_reports import add_node_report_checkers

        history = self.history
        for name, checker in add_node_report_checkers({}, history).items():
            if (result := checker.check(history, self.budget)).verdict == Verdict.INVALID:
                self._node_failures[name] = result
        try:
            options = _match_initial_value(self._options, history)
            checker = _build_checker(options, history.value_format, on_progress)
            self.checker_name = checker.name
            stages = iter_check_stages(checker, history, self.budget)
            result = next(stages)
        except Exception as error:
            description = _describe_model_error(error, self._options.model)
            if description is None or isinstance(error, MemoryError):
                raise
            self.checker_name, message = "", f"the model raised an exception: {description}"
            yield CheckResult.unknown(
                FindingCode.MODEL_CRASHED.finding(message, exception=stable_exception_name(error))
            )
            return
        if result.verdict == Verdict.VALID and not _has_ok_op(history):
            message = "nothing to check: no operation succeeded"
            yield CheckResult.unknown(FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message))
            return
        yield result
        yield from stages

    def explain(self) -> None:
        """Add as many details to `result` as the limits allow."""
        result = explain_verdict(self.result, self._stages, self.budget)
        self.result = with_limit_hint(result, *LIMIT_HINTS)

    def complete_report(self, report: HistoryReport) -> HistoryReport:
        """Return `report` with the reasons for the verdict, apart from the anomalies."""
        result, failures = self.result, self._node_failures.values()
        has_data = self.checker_name != "linearizable" or result.verdict == Verdict.UNKNOWN
        omissions = filter(None, [describe_omissions(result, *LIMIT_HINTS)])
        return replace(
            report,
            message=result.message,
            data=dict(result.data) if has_data else {},
            notes=[*report.notes, *_assumption_notes(result), *self._find_hints(), *omissions],
            log_excerpts=tuple(e for r in (result, *failures) for e in r.log_excerpts),
            findings=tuple(finding for r in (result, *failures) for finding in r.findings),
            linearization=tuple(result.data.get("linearization", ())),
            omitted=result.omitted,
        )

    def _find_hints(self) -> list[str]:
        """Return suggestions for options that would explain the anomalies, if there is time."""
        from weaklink.checker.linearizability.initial_state import initial_value_hints

        hints: list[str] = self.result.data.get("hints", [])
        if hints or not self.result.anomalies:
            return hints
        budget = default_budget(SECOND, self._options.memory_limit)
        find = partial(
            initial_value_hints, self.history, self._options.model, self.result.anomalies, budget
        )
        try:
            return run_within_limits(self.budget, find)
        except LimitExceeded:
            return []


def _print_details(check: _HistoryCheck, report: HistoryReport, as_json: bool) -> None:
    """Print everything that follows the status line, or the whole report as JSON."""
    history, result = check.history, check.result

    def render_operations() -> tuple[HistoryReport, list[str]]:
        if as_json:
            anomalies = serialize_anomalies(history, result) if result.anomalies else ()
            return replace(report, anomalies=anomalies), []
        timelines = ["", *format_anomalies(history, result)] if result.anomalies else []
        return report, [*_format_linearization(report.linearization), *timelines]

    try:
        report, lines = run_within_limits(check.budget, render_operations)
    except LimitExceeded as error:
        detail = Detail.COUNTEREXAMPLE if result.anomalies else Detail.LINEARIZATION
        operations = f"the operations of the {detail}"
        if result.omitted_because is None:
            notes = [*report.notes, describe_omission(operations, error.finding, *LIMIT_HINTS)]
        else:  # Extend the last note, which lists the other omissions.
            stopped = replace(result, omitted_because=error.finding)
            notes = [*report.notes[:-1], describe_omissions(stopped, *LIMIT_HINTS, operations)]
        omitted, lines = (*report.omitted, detail), []
        report = replace(report, notes=notes, omitted=omitted, linearization=())
    if as_json:
        echo_json(report)
    else:
        print_indented([*_format_report(report, check.checker_name), *lines])


def _assumption_notes(result: CheckResult) -> list[str]:
    """Return one sentence for each assumption that the checker made about the history."""
    note = (
        "increments return the amount added, so their results are assumed not to reveal the "
        "counter's value"
    )
    assumed: list[str] = result.data.get("assumed", [])
    return [note] if result.data.get("repeats_amounts") else assumed


def _resolve_history_path(file: str) -> Path:
    """Return `file` as a path if it exists, or else the directory of the run that it names."""
    path = Path(file)
    if _is_etcd_report(path):
        raise UserError(
            f"{file}: an etcd report is checked against etcd's guarantees; omit --model"
        )
    if path.exists():
        return path
    from weaklink.harness.runner.plan_loader import find_run_directory

    try:
        return find_run_directory(file)
    except UserError:
        return path  # The loader reports that the file is missing.


def _require_zookeeper_fields(history: History, path: Path) -> None:
    """Raise an error if the history lacks fields that the ZooKeeper checker needs."""
    from weaklink.checker.zookeeper.committed_log import validate_history_fields

    validate_history_fields(history, path / "history.jsonl" if path.is_dir() else path)


def _build_checker(
    options: CheckOptions, value_format: str, on_progress: KeyProgressCallback
) -> Checker:
    """Build the checker for the model that `--model` selected.

    `value_format` is the notation of the history's values, such as "json". `on_progress` receives
    the number of keys checked so far and their total.
    """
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
        find_linearization=options.show_linearization,
    )


def _match_initial_value(options: CheckOptions, history: History) -> CheckOptions:
    """Return the options with the numbers of the initial value spelled as in the history."""
    from weaklink.checker.linearizability import initial_state

    checker_options = {
        name: initial_state.match_number_types(text, history) if name == "initial" else text
        for name, text in options.checker_options.items()
    }
    model = initial_state.match_initial_value(options.model, history)
    return replace(options, model=model, checker_options=checker_options)


def _has_ok_op(history: History) -> bool:
    """Return whether any client operation succeeded."""
    if history.columns is not None:
        return history.columns.has_ok()
    return any(op.type == OK and op.is_client for op in history.ops)


def _describe_model_error(error: Exception, model: str) -> str | None:
    """Describe an exception from a user-defined model, with its source location.

    Return None if the exception did not come from such a model.
    """
    module = sys.modules.get(model.partition(":")[0])  # None for a bundled model.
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
    """Return the milliseconds since `start`, a value of `time.perf_counter()`."""
    return round((time.perf_counter() - start) * 1000, 3)


def _format_model(model: str) -> str:
    """Format a model's name for the terminal, with its initial value if it has one.

    >>> _format_model("cas-register:null"), _format_model("my_models:Stack")
    ('cas-register with initial value null', 'my_models:Stack')
    """
    from weaklink.checker.linearizability.initial_state import MODELS_WITH_INITIAL_VALUE

    name, _, value = model.partition(":")
    if value and name in MODELS_WITH_INITIAL_VALUE:
        return f"{name} with initial value {value}"
    return model


def _format_file(file: str) -> str:
    return "standard input" if file == "-" else file


def _print_status(report: HistoryReport, counts: Sequence[str] = ()) -> None:
    """Print the pass or fail heading for a checked history.

    `counts` are extra details for the heading, such as "12 revisions".
    """
    exit_code = _EXIT_CODES[report.verdict]
    details = [
        _format_model(report.model),
        pluralize(report.ops, "operation"),
        *counts,
        f"{report.check_ms:.0f} ms",
    ]
    print_status_line(exit_code, format_status_line(exit_code, _format_file(report.file), details))


def _format_report(report: HistoryReport, checker_name: str) -> list[str]:
    """Format the verdict of a history, its reasons, and any notes."""
    statement = report.data.get("statement")
    if statement == f"{checker_name} {report.verdict}":  # The row already says this.
        statement = None
    reasons = [sanitize_line(text) for text in (statement, report.message) if text]
    row = [
        ": ".join([report.verdict, *reasons[:1]]),
        *reasons[1:],
        *map(strip_control_chars, format_log_excerpts(report.log_excerpts, report.message)),
        *_format_staleness(report),
        *_format_unchecked_rules(report.data),
    ]
    return [
        *format_rows({checker_name or _format_model(report.model): row}),
        *(f"Note: {note}" for note in report.notes),
    ]


def _format_linearization(linearization: Sequence[Mapping[str, Any]]) -> list[str]:
    """Format the linearization of each key, with one operation and its resulting state per line."""
    lines = []
    for entry in linearization:
        subject = "" if entry["key"] is None else f" of key {format_value(entry['key'])}"
        if entry["steps"] is None:
            advice = " or ".join(LIMIT_HINTS)
            lines += ["", f"A linearization{subject} exists, but was not found in time: {advice}"]
            continue
        lines += ["", f"Linearization{subject}, verified against the model:"]
        rows = [
            (f"line {step['line']}", f"process {step['process']}", step["description"])
            for step in entry["steps"]
        ]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        for number, (row, step) in enumerate(zip(rows, entry["steps"], strict=True), 1):
            cells = "  ".join(map(str.ljust, row, widths))
            lines.append(strip_control_chars(f"{number:>4}  {cells}  state: {step['state']}"))
    return lines


def _format_staleness(report: HistoryReport) -> list[str]:
    """Return a line about the observed staleness, or no lines for other models."""
    data = report.data
    if report.model != STALENESS_MODEL or not data.get("reads"):
        return []
    stale = f"{data['stale_reads']:,} of {data['reads']:,} reads were stale"
    maximum = f"by {data['versions_behind']} versions and {data['ms_behind']:,} ms at most"
    return [
        f"{stale}, {maximum} (keys whose write order is known: {data['keys_with_known_order']})"
    ]


def _format_unchecked_rules(data: Mapping[str, Any]) -> list[str]:
    """Return a line for each reason why some consistency rules could not be checked.

    `data` is the `data` field of a check result.
    """
    by_reason: dict[str, list[str]] = {}
    for rule, reason in data.get("not_checked", {}).items():
        by_reason.setdefault(reason, []).append(rule)
    return [f"not checked: {', '.join(rules)}: {reason}" for reason, rules in by_reason.items()]


def _format_verdict_counts(exit_codes: Sequence[int]) -> str:
    """Summarize how many histories passed, failed, had no verdict or were unreadable."""
    unreadable = exit_codes.count(EXIT_USAGE)
    counts = [format_exit_counts(exit_codes)] if unreadable < len(exit_codes) else []
    return ", ".join([*counts, f"{unreadable} unreadable"] if unreadable else counts)


def format_anomalies(history: History, result: CheckResult) -> list[str]:
    """Format the first few anomalies as text timelines of their conflicting operations."""
    from weaklink.harness.report.ascii_timeline import format_timeline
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
    """Convert all anomalies to JSON-compatible dictionaries."""
    from weaklink.harness.report.ascii_timeline import anomaly_to_dict
    from weaklink.harness.report.plots.swimlanes import index_calls

    calls = index_calls(
        history, {i for a in result.anomalies for i in (*a.counterexample, a.violating_op)}
    )
    return tuple(anomaly_to_dict(anomaly, calls) for anomaly in result.anomalies)


def plot_anomalies(
    plot_dir: Path, name: str, history: History, result: CheckResult, checker_name: str
) -> list[str]:
    """Write a plot and an HTML page for each anomaly under `plot_dir / name`.

    Return the lines to print: the files written, followed by any rendering errors.
    """
    from weaklink.harness.analysis.fault_intervals import find_fault_and_epoch_intervals
    from weaklink.harness.report.html import anomaly_index
    from weaklink.harness.report.warnings import RenderErrorLog
    from weaklink.harness.store.file_ownership import replacing_files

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
        raise UserError(f"--plot-dir: {directory}: {error.strerror or error}") from error
    files = [
        file for plot in plots for file in (plot.plot_path, plot.page_path) if file is not None
    ]
    return [f"Plot: {file}" for file in files] + notes.messages
