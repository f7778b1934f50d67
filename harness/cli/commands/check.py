"""`weaklink check`: check history files and saved runs, and print a verdict for each."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import to_builtins
from msgspec.structs import replace

from weaklink.checker.base.budget import LimitExceeded, format_limit_hint
from weaklink.checker.base.limited_check import describe_omission
from weaklink.checker.interface import CheckResult, format_log_excerpts
from weaklink.checker.linearizability.initial_state import MODELS_WITH_INITIAL_VALUE
from weaklink.checker.lookup import (
    JEPSEN_PREFIX,
    KEYED_VALUES_MODEL,
    MODEL_ALIASES,
    REGISTER_TRANSACTION_MODEL,
    STALENESS_MODEL,
    TRANSACTION_MODELS,
    ZOOKEEPER_MODEL,
    build_workload_checker,
    find_model,
    is_custom_model,
    is_register_transaction_model,
)
from weaklink.checker.proof.findings import Finding, list_remedies
from weaklink.checker.proof.gaps import list_gap_codes
from weaklink.checker.selection import CheckOptions
from weaklink.harness.base.cpu_count import available_cpus
from weaklink.harness.base.durations import parse_duration_option
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN, EXIT_USAGE, combine_exit_codes
from weaklink.harness.base.log import is_quiet
from weaklink.harness.base.sizes import parse_size
from weaklink.harness.base.text import pluralize, sanitize_line, strip_control_chars
from weaklink.harness.check.history_check import (
    ETCD_MODEL,
    LIMIT_HINTS,
    HistoryCheck,
    HistoryReport,
    UnreadableInputError,
    check_etcd_report,
    is_etcd_report,
    needs_model,
    report_limit,
)
from weaklink.harness.check.limited_process import LimitedTask, call_in_limited_process
from weaklink.harness.cli.layout import (
    format_exit_counts,
    format_rows,
    format_status_line,
    print_indented,
    print_status_line,
)
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.history.formatting import format_value
from weaklink.harness.importers.column_mapping import ColumnMapping

DEFAULT_MEMORY_LIMIT = "1GB"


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
    accept_gaps: tuple[str, ...] = (),
) -> CheckOptions:
    """Validate the flags of `weaklink check` and convert them to options.

    Each parameter is the unparsed value of one flag, or its default if the flag was not
    given. `time_limit` is `--timeout`, and `cas_mismatch` is `--failed-cas-means-mismatch`.

    Raises:
        UserError: If a flag is invalid or does not apply to the model.
    """
    if model == KEYED_VALUES_MODEL:
        partition_by = partition_by or "key"
    model = MODEL_ALIASES.get(model, model)
    if consistency_models and model == "register":
        model = REGISTER_TRANSACTION_MODEL
    if consistency_models and model not in TRANSACTION_MODELS:
        models = " or ".join(TRANSACTION_MODELS)
        raise UserError(f"--consistency-models: requires --model {models}, or register")
    model, checker_options = _resolve_model_options(
        f"{model}:{consistency_models}" if consistency_models else model,
        initial_value,
        allowed_anomalies,
    )
    if not is_custom_model(model):  # User code runs only within the limits.
        find_model(model, checker_options)
    column_mapping = ColumnMapping(columns) if columns else None

    _check_partition_option(model, partition_by)
    workload = build_workload_checker(model)
    is_per_key = model == STALENESS_MODEL or (workload and not is_register_transaction_model(model))
    if is_per_key and partition_by == "none":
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
    return CheckOptions(
        model,
        parse_duration_option("--timeout", time_limit),
        _parse_memory_limit(memory_limit),
        partition_by,
        staleness_ns,
        max_staleness_versions,
        jobs or available_cpus(),
        require_unique_values,
        cas_mismatch,
        checker_options=checker_options,
        columns=column_mapping,
        show_linearization=show_linearization,
        accept_gaps=accept_gaps,
    )


def _check_partition_option(model: str, partition_by: str) -> None:
    """Reject a `--partition-by` that is unknown, or whose model cannot be checked key by key."""
    if model == ZOOKEEPER_MODEL and partition_by:
        raise UserError("--partition-by: zookeeper checks all znodes as one object")
    base_name = model.removeprefix(JEPSEN_PREFIX).partition(":")[0]
    if base_name == "list-append" and partition_by:
        raise UserError(
            f"--partition-by: {base_name} checks all keys together, because transactions span keys"
        )
    if partition_by not in ("", "key", "none"):
        raise UserError(f"--partition-by: expected key or none, got {partition_by!r}")


def parse_gap_codes(texts: Sequence[str]) -> tuple[str, ...]:
    """Return the values of `--accept-gap`. Raise UserError if one is not the code of a gap."""
    codes = list_gap_codes()
    for text in texts:
        if text not in codes:
            raise UserError(f"--accept-gap {text}: no such gap; {suggest_spelling(text, codes)}")
    return tuple(texts)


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
    name = model.removeprefix(JEPSEN_PREFIX).partition(":")[0]
    if allowed_anomalies and name not in TRANSACTION_MODELS:
        raise UserError(f"--allow-anomalies: requires --model {' or '.join(TRANSACTION_MODELS)}")
    options: dict[str, Any] = {"allow": allowed_anomalies} if allowed_anomalies else {}
    if initial_value is None:
        return model, options
    if name == REGISTER_TRANSACTION_MODEL:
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


def reject_without_model(options: Mapping[str, object]) -> None:
    """Reject command-line flags that are only valid together with `--model`.

    `options` maps each such flag to its value. Raise UserError if any value is not None or "".
    """
    if given := [name for name, value in options.items() if value not in (None, "")]:
        advice = (
            "A run directory is checked according to its plan; use `weaklink report RUN` to plot it"
        )
        raise UserError(f"{', '.join(given)}: requires --model. {advice}")


def check_files(
    files: Sequence[str], options: CheckOptions, *, as_json: bool, plot_dir: Path | None = None
) -> int:
    """Check each history file, print its verdict, and return the combined exit code.

    An unreadable file is reported and does not stop the other checks. If `plot_dir` is given, the
    anomalies of each history are plotted in a subdirectory of it.
    """
    options = replace(options, find_minimal_proof=as_json)  # Only the JSON shows it.
    if plot_dir is not None and plot_dir.exists() and not plot_dir.is_dir():
        raise UserError(f"--plot-dir: {plot_dir} is not a directory")
    tasks = [
        LimitedTask(
            partial(_check_file, file, options, as_json, plot_dir),
            partial(_print_stopped, file, options.model, as_json),
        )
        for file in files
    ]
    exit_codes = call_in_limited_process(tasks, options.time_limit)
    if not as_json and len(files) > 1:
        echo(f"{len(files)} histories: {_format_verdict_counts(exit_codes)}")
    return combine_exit_codes(exit_codes)


def check_directories(
    names: Sequence[str],
    time_limit: str,
    memory_limit: str | None,
    *,
    as_json: bool,
    accept_gaps: Sequence[str] = (),
) -> int:
    """Check saved runs or reports of etcd's robustness tests, and return the exit code.

    `names` identifies the runs and reports. A saved run is checked according to its plan. An etcd
    report is checked against etcd's guarantees.

    `time_limit` and `memory_limit` are the unparsed values of `--timeout` and `--memory-limit`.

    Raises:
        UserError: If a name refers to a history file, which needs a model.
    """
    for name in names:
        if needs_model(name):
            raise UserError(
                f"{name}: a history needs --model. For plain reads and writes, `--model register` "
                "checks linearizability; add `--consistency-models causal`, for example, to check "
                "a weaker level. For transactions, use `list-append` or `rw-register`. "
                "`weaklink check --help` lists all models"
            )
        if not is_etcd_report(Path(name)):
            reject_without_model({"--memory-limit": memory_limit})
    time_limit_ns = parse_duration_option("--timeout", time_limit)
    memory_bytes = _parse_memory_limit(memory_limit)
    tasks = []
    for name in names:
        model = ETCD_MODEL if is_etcd_report(Path(name)) else ""
        check = partial(
            _check_directory, name, model, time_limit_ns, memory_bytes, accept_gaps, as_json
        )
        tasks.append(LimitedTask(check, partial(_print_stopped, name, model, as_json)))
    return combine_exit_codes(call_in_limited_process(tasks, time_limit_ns))


def _check_directory(
    name: str,
    model: str,
    time_limit: int,
    memory_limit: int,
    accept_gaps: Sequence[str],
    as_json: bool,
    on_verdict: OnVerdict,
) -> int:
    """Check an etcd report, or a saved run if `model` is "", and return the exit code."""
    if model == ETCD_MODEL:
        try:
            return _print_etcd_report(*check_etcd_report(name, time_limit, memory_limit), as_json)
        except UnreadableInputError as error:
            return _print_unreadable(error, as_json)
    from weaklink.harness.cli.commands.report import check_saved_run

    return check_saved_run(
        name,
        time_limit,
        lambda verdict: on_verdict(_CheckProgress(*verdict)),
        as_json=as_json,
        accept_gaps=accept_gaps,
    )


def _check_file(
    file: str, options: CheckOptions, as_json: bool, plot_dir: Path | None, on_verdict: OnVerdict
) -> int:
    """Check one history file, print the verdict and then the details, and return the exit code."""
    from weaklink.harness.cli.progress import show_count_progress

    try:
        check = HistoryCheck(file, options)
    except UnreadableInputError as error:
        return _print_unreadable(error, as_json)

    with show_count_progress(file, "keys decided") as progress:
        check.reach_verdict(progress.update)
        progress.pause()
        exit_code = check.report.exit_code
        is_hidden = exit_code == EXIT_OK and is_quiet() and not options.show_linearization
        if not (as_json or is_hidden):
            _print_status(check.report)
        on_verdict(_CheckProgress(exit_code, to_builtins(check.report, enc_hook=str)))
        check.explain()

    if as_json:
        anomalies = check.render_operations(partial(_serialize_anomalies, check)) or ()
        echo_json(replace(check.report, anomalies=anomalies))
    elif not is_hidden:
        operations = check.render_operations(partial(_format_operations, check)) or []
        print_indented([*_format_report(check.report, check.checker_name), *operations])

    if plot_dir is not None and check.result.anomalies:
        directory = check.choose_plot_directory(plot_dir)
        on_verdict(_CheckProgress(exit_code, plot_dir=directory))
        try:
            plots, notes = check.plot(plot_dir)
        except LimitExceeded as error:
            plots = []
            notes = [_format_unfinished_plots(directory, error.finding)]
        lines = [f"{'Report' if path.suffix == '.html' else 'Plot'}: {path}" for path in plots]
        for line in [*lines, *notes]:
            echo(f"  {line}", err=as_json)
    on_verdict(_CheckProgress(exit_code))  # Freeing a long history takes seconds.
    return exit_code


def _serialize_anomalies(check: HistoryCheck) -> tuple[dict[str, object], ...]:
    if not check.result.anomalies:
        return ()
    from weaklink.harness.report.text.anomaly_json import serialize_anomalies

    return serialize_anomalies(check.history, check.result)


def _format_operations(check: HistoryCheck) -> list[str]:
    lines = _format_linearization(check.report.linearization)
    if check.result.anomalies:
        from weaklink.harness.report.text.ascii_timeline import format_anomalies

        lines += ["", *format_anomalies(check.history, check.result)]
    return lines


def _print_unreadable(error: UnreadableInputError, as_json: bool) -> int:
    echo(str(error), err=True)
    if as_json:
        echo_json(error.report)
    return EXIT_USAGE


def _print_stopped(
    name: str,
    model: str,
    as_json: bool,
    reason: Finding,
    progress: _CheckProgress | None,
    start: float,
) -> int:
    """Complete the output for the input `name`, whose check was stopped. Return the exit code."""
    if progress is None:
        report = report_limit(name, model, reason, start)
        if as_json:
            echo_json(report)
        else:
            print_status_line(EXIT_UNKNOWN, format_status_line(EXIT_UNKNOWN, _format_file(name)))
            print_indented([str(report.message), *list_remedies(report.findings, report.message)])
        return EXIT_UNKNOWN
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


def _print_etcd_report(report: HistoryReport, result: CheckResult, as_json: bool) -> int:
    from weaklink.checker.etcd.checker import format_locations

    if as_json:
        echo_json(report)
    if as_json or (report.exit_code == EXIT_OK and is_quiet()):
        return report.exit_code
    data = report.data
    violations = result.data.get("violations", ())
    reason = f": {result.summary or result.message}" if result.message else ""
    row = [f"{result.verdict}{reason}", *list_remedies(result.findings, result.message)]
    lines = [] if violations else format_rows({ETCD_MODEL: row})
    for violation in violations:
        suffix = f" (the first of {violation['count']:,})" if violation["count"] > 1 else ""
        lines.append(f"{violation['message']}{suffix}")
        lines += [f"  {location}" for location in format_locations(violation)]
    counts = []
    if data:
        counts = [pluralize(data["revisions"], "revision"), pluralize(data["events"], "event")]
    _print_status(report, counts)
    print_indented(lines)
    return report.exit_code


def _format_model(model: str) -> str:
    """Format a model's name for the terminal, with its initial value if it has one.

    >>> _format_model("cas-register:null"), _format_model("my_models:Stack")
    ('cas-register with initial value null', 'my_models:Stack')
    """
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
    exit_code = report.exit_code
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
        *list_remedies(report.findings, report.message),
        *map(strip_control_chars, format_log_excerpts(report.log_excerpts, report.message)),
        *_format_staleness(report),
        *_format_unchecked_rules(report.data),
        *(f"not checked: {gap}" for gap in report.gaps if gap.to_finding() not in report.findings),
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
            (f"line {step['line']}", step["client"], step["description"]) for step in entry["steps"]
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
    by_reason: dict[str, list[str]] = {}
    for rule, reason in data.get("not_checked", {}).items():
        by_reason.setdefault(reason, []).append(rule)
    return [f"not checked: {', '.join(rules)}: {reason}" for reason, rules in by_reason.items()]


def _format_verdict_counts(exit_codes: Sequence[int]) -> str:
    """Summarize how many histories passed, failed, had no verdict or were unreadable."""
    unreadable = exit_codes.count(EXIT_USAGE)
    counts = [format_exit_counts(exit_codes)] if unreadable < len(exit_codes) else []
    if unreadable:
        counts.append(f"{unreadable} unreadable")
    return ", ".join(counts)
