"""Check a history file or an etcd report within time and memory limits, without a plan.

The imports of this module count toward the start-up time of `weaklink check`.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from traceback import extract_tb
from typing import Any, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.ambiguous_null import find_ambiguous_null
from weaklink.checker.base.budget import (
    LimitExceeded,
    default_budget,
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
from weaklink.checker.base.no_success import find_no_success
from weaklink.checker.interface import (
    CheckResult,
    CheckStages,
    Detail,
    LogExcerpt,
    Verdict,
    apply_gaps,
    iter_check_stages,
)
from weaklink.checker.linearizability import initial_state
from weaklink.checker.linearizability.checker import KeyProgressCallback
from weaklink.checker.lookup import (
    find_model,
    is_custom_model,
    is_register_transaction_model,
    suggest_level_options,
)
from weaklink.checker.models.base import Model
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap
from weaklink.checker.selection import CheckOptions, adapt_history, build_checker
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import ErrorInfo, HistoryError, UserError, stable_exception_name
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.safe_paths import ensure_inside, sanitize_file_name
from weaklink.harness.history.history import History
from weaklink.harness.history.micro_op_text import is_plain_op
from weaklink.harness.history.op import INVOKE
from weaklink.harness.importers.import_assumptions import describe_assumptions
from weaklink.harness.results import history_loader
from weaklink.nemesis.recorded.tenures import find_faults_and_tenures

T = TypeVar("T")

STDIN_PATH = Path("/dev/stdin")
ETCD_MODEL = "etcd"  # The model shown for reports of etcd's robustness tests.
# Appended to the message of a check that reached its time or memory limit.
LIMIT_HINTS = ("raise --timeout", "raise --memory-limit")
_WORKLOADS_NAMED_LIKE_LEVELS = ("causal", "sequential")
_SKIP_CODES = (FindingCode.UNWRITTEN_VALUE, FindingCode.WRONG_VERSION)  # If versions skip numbers.
_RISING_VERSIONS_HINT = (
    "this model adds 1 to the version in each update. If versions may skip numbers, as revisions "
    "do, use --model rising-versions"
)
_EXIT_CODES = {Verdict.VALID: EXIT_OK, Verdict.INVALID: EXIT_FAILED, Verdict.UNKNOWN: EXIT_UNKNOWN}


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
    gaps: tuple[Gap, ...] = ()

    @property
    def exit_code(self) -> int:
        """The exit code for the verdict."""
        return _EXIT_CODES[self.verdict]


class UnreadableInputError(Exception):
    """An input is missing or malformed. Other inputs can still be checked."""

    def __init__(self, report: HistoryReport) -> None:
        super().__init__(report.message)
        self.report = report


def report_limit(name: str, model: str, limit: Finding, start: float) -> HistoryReport:
    """Return the report of an input whose check reached a limit before its verdict.

    `start` is the `time.perf_counter()` at which work on the input began.
    """
    findings = with_limit_hint(CheckResult.unknown(limit), *LIMIT_HINTS).findings
    return replace(_report_unchecked(name, model, limit.message, start), findings=findings)


def _report_unchecked(name: str, model: str, message: str, start: float) -> HistoryReport:
    return HistoryReport(name, model, Verdict.UNKNOWN, 0, 0.0, _elapsed_ms(start), message)


class HistoryCheck:
    """The check of one history file, in steps, so that the verdict is available early.

    Creating it reads the file, or standard input for "-". Then call `reach_verdict` and `explain`.
    Failures that the nodes themselves reported, such as crashes, count under every model.

    Attributes:
        history: The contents of the file.
        result: The checker's result so far.
        report: The report so far.
        checker_name: The checker that gave the result, or "" if it could not be run.

    Raises:
        UserError: If a custom model cannot be imported.
        UnreadableInputError: If the file cannot be read.
        LimitExceeded: If importing the model or reading the file exceeds a limit.
    """

    result: CheckResult
    report: HistoryReport

    def __init__(self, file: str, options: CheckOptions) -> None:
        self._file = file
        self._options = options
        self._start = time.perf_counter()
        self._node_failures: dict[str, CheckResult] = {}
        self.checker_name = ""
        limits = options.time_limit, options.memory_limit
        if is_custom_model(options.model):
            import_model = partial(find_model, options.model, options.checker_options)
            run_within_limits(default_budget(*limits), import_model)
        try:
            (self.history, self._assumptions), self._budget = load_within_limit(
                partial(_load_history, file, options), *limits
            )
        except (UserError, HistoryError) as error:
            message = str(error)
            if file == "-":
                message = message.replace(str(STDIN_PATH), "standard input", 1)
            report = _report_unchecked(file, options.model, message, self._start)
            raise UnreadableInputError(replace(report, error=error.info)) from error

    def reach_verdict(self, on_progress: KeyProgressCallback) -> None:
        """Run the check up to its verdict. `on_progress` gets the number of keys decided."""
        start = time.perf_counter()
        self._stages = self._iter_stages(on_progress)
        self.result = reach_verdict(self._stages, self._budget)
        if self._node_failures and self.result.verdict != Verdict.INVALID:
            self.checker_name = next(iter(self._node_failures))
            first = self._node_failures.pop(self.checker_name)
            statement = f"{self.checker_name} {Verdict.INVALID}"
            self.result = replace(first, data={"statement": statement})
        result = apply_gaps(self.result, self._options.accept_gaps)
        self.report = HistoryReport(
            self._file,
            self._options.model,
            result.verdict,
            _count_operations(self.history),
            check_ms=_elapsed_ms(start),
            total_ms=0.0,
            message=result.message,
            notes=self._assumptions,
            findings=result.findings,
            omitted=result.omitted,
            gaps=result.gaps,
        )

    def explain(self) -> None:
        """Add as many details to `result` and `report` as the limits allow."""
        result = explain_verdict(self.result, self._stages, self._budget)
        result = apply_gaps(result, self._options.accept_gaps)
        self.result = result = with_limit_hint(result, *LIMIT_HINTS)
        checks = [result, *self._node_failures.values()]
        has_data = self.checker_name != "linearizable" or result.verdict == Verdict.UNKNOWN
        omissions = filter(None, [describe_omissions(result, *LIMIT_HINTS)])
        self.report = replace(
            self.report,
            message=result.message,
            data=dict(result.data) if has_data else {},
            notes=[*self._assumptions, *_assumption_notes(result), *self._find_hints(), *omissions],
            log_excerpts=tuple(excerpt for check in checks for excerpt in check.log_excerpts),
            findings=tuple(finding for check in checks for finding in check.findings),
            linearization=tuple(result.data.get("linearization", ())),
            omitted=result.omitted,
            total_ms=_elapsed_ms(self._start),
        )

    def render_operations(self, render: Callable[[], T]) -> T | None:
        """Return `render()`, which formats the counterexample or the linearization.

        If that exceeds the limits, note the omission in `report` and return None.
        """
        try:
            return run_within_limits(self._budget, render)
        except LimitExceeded as error:
            limit = error.finding
        result = self.result
        report = self.report
        detail = Detail.COUNTEREXAMPLE if result.anomalies else Detail.LINEARIZATION
        operations = f"the operations of the {detail}"
        if result.omitted_because is None:
            notes = [*report.notes, describe_omission(operations, limit, *LIMIT_HINTS)]
        else:  # Extend the last note, which lists the other omissions.
            stopped = replace(result, omitted_because=limit)
            notes = [*report.notes[:-1], describe_omissions(stopped, *LIMIT_HINTS, operations)]
        omitted = (*report.omitted, detail)
        self.report = replace(report, notes=notes, omitted=omitted, linearization=())
        return None

    def choose_plot_directory(self, plot_dir: Path) -> Path:
        """Return the subdirectory of `plot_dir` for this history's plots."""
        return plot_dir / (sanitize_file_name(Path(self._file).stem) or "history")

    def plot(self, plot_dir: Path) -> tuple[list[Path], list[str]]:
        """Write each anomaly's plot and one page, and return the files and any rendering errors.

        Raises:
            UserError: If the files cannot be written safely.
            LimitExceeded: If plotting was stopped early.
        """
        return run_within_limits(self._budget, partial(self._write_plots, plot_dir))

    def _write_plots(self, plot_dir: Path) -> tuple[list[Path], list[str]]:
        from weaklink.harness.report.anomaly_files import (
            ANOMALIES_DIR,
            OUTPUT_SUFFIXES,
            write_anomaly_plots,
        )
        from weaklink.harness.report.page.run_page import write_history_page
        from weaklink.harness.report.text.warnings import RenderErrorLog
        from weaklink.harness.results.file_ownership import replacing_files
        from weaklink.harness.results.run_directory import REPORT_FILE

        directory = self.choose_plot_directory(plot_dir)
        ensure_inside(plot_dir, directory, directory / ANOMALIES_DIR)
        patterns = [REPORT_FILE, *(f"{ANOMALIES_DIR}/*{suffix}" for suffix in OUTPUT_SUFFIXES)]
        notes = RenderErrorLog()
        faults = find_faults_and_tenures(self.history)
        results = {self.checker_name: self.result}
        try:
            with replacing_files(directory, patterns):
                (directory / REPORT_FILE).unlink(missing_ok=True)
                plots = write_anomaly_plots(directory, self.history, results, faults, notes)
                files = [path for _, path in plots]
                if self.result.anomalies:
                    with notes.rendering(REPORT_FILE):
                        write_history_page(directory, self.history, results, plots)
                        files.append(directory / REPORT_FILE)
        except OSError as error:
            raise UserError(f"--plot-dir: {directory}: {error.strerror or error}") from error
        return files, notes.messages

    def _iter_stages(self, on_progress: KeyProgressCallback) -> CheckStages:
        """Check the nodes' reports, and then yield the results of the model's checker."""
        from weaklink.checker.run.node_reports import add_node_report_checkers

        history = self.history
        for name, checker in add_node_report_checkers({}, history).items():
            if (result := checker.check(history, self._budget)).verdict == Verdict.INVALID:
                self._node_failures[name] = result
        try:
            checker = build_checker(self._options, history, on_progress)
            self.checker_name = checker.name
            if is_register_transaction_model(self._options.model) and _has_only_plain_ops(history):
                self.checker_name = "consistency"  # As in the `register` workload.
            stages = iter_check_stages(checker, history, self._budget)
            result = next(stages)
            if ambiguous := find_ambiguous_null(checker, history, result, self._budget):
                yield ambiguous
                return
        except Exception as error:
            description = _describe_model_error(error, self._options.model)
            if description is None or isinstance(error, MemoryError):
                raise
            self.checker_name = ""
            message = f"the model raised an exception: {description}"
            yield CheckResult.unknown(
                FindingCode.MODEL_CRASHED.finding(message, exception=stable_exception_name(error))
            )
            return
        if no_success := find_no_success(history, result):
            yield no_success
            return
        yield result
        yield from stages

    def _find_hints(self) -> list[str]:
        """Return suggestions for options that would explain the result, if there is time."""
        model = self._options.model
        if self.result.verdict == Verdict.UNKNOWN and model in _WORKLOADS_NAMED_LIKE_LEVELS:
            return [f"`{model}` is Jepsen's workload of that name. {suggest_level_options(model)}"]
        if model.partition(":")[0] == "versioned-register" and self.result.has_code(*_SKIP_CODES):
            return [_RISING_VERSIONS_HINT]
        hints: list[str] = self.result.data.get("hints", [])
        if hints or not self.result.anomalies:
            return hints
        budget = default_budget(SECOND, self._options.memory_limit)
        find = partial(
            initial_state.initial_value_hints,
            self.history,
            self._options.model,
            self.result.anomalies,
            budget,
        )
        try:
            return run_within_limits(self._budget, find)
        except LimitExceeded:
            return []


def needs_model(name: str) -> bool:
    """Return whether an input is only a history, as opposed to a saved run or an etcd report."""
    path = Path(name)
    file = history_loader.find_history_file(path)
    is_foreign = file is not None and not (file.parent / "plan.yaml").is_file()
    is_file = name == "-" or (path.is_file() and path.name != "plan.yaml")
    return is_file or (is_foreign and not is_etcd_report(path))


def is_etcd_report(path: Path) -> bool:
    """Return whether `path` is a report of etcd's robustness tests."""
    if not path.is_dir():  # A report is a directory. This avoids the slow import below.
        return False
    from weaklink.harness.importers import etcd_report

    return etcd_report.is_etcd_report(path)


def check_etcd_report(
    name: str, time_limit: Nanos, memory_limit: int
) -> tuple[HistoryReport, CheckResult]:
    """Check the report of etcd's robustness tests at the path `name` against etcd's guarantees.

    Raises:
        UnreadableInputError: If the report cannot be read.
        LimitExceeded: If the check had to be interrupted.
    """
    from weaklink.checker.etcd.checker import check_report
    from weaklink.harness.importers.etcd_report import open_report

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
        raise UnreadableInputError(
            _report_unchecked(name, ETCD_MODEL, str(error), start)
        ) from error
    data = dict(result.data)
    op_count = len(etcd_report.operations)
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
        anomalies=violations,
        findings=result.findings,
    )
    return report, result


def _load_history(file: str, options: CheckOptions) -> tuple[History, list[str]]:
    """Read a history, and return it with a sentence for each assumption made about the file."""
    path = STDIN_PATH if file == "-" else _resolve_history_path(file)
    history = history_loader.load(
        path, split_key=options.partition_by == "key", columns=options.columns
    )
    history = adapt_history(history, options, path / "history.jsonl" if path.is_dir() else path)
    model = find_model(options.model, options.checker_options, history.value_format)
    # Workload checkers are not models, and interpret only the default errors.
    errors = getattr(model, "informative_errors", Model.informative_errors)
    notes = describe_assumptions(
        history, cas_mismatch=options.cas_mismatch, informative_errors=errors
    )
    if history.faults:
        from weaklink.nemesis.recorded.imported_notes import describe_imported_faults

        notes += describe_imported_faults(history)
    return history, notes


def _has_only_plain_ops(history: History) -> bool:
    return all(is_plain_op(op) for op in history.ops if op.is_client and op.type == INVOKE)


def _resolve_history_path(file: str) -> Path:
    """Return `file` as a path if it exists, or else the directory of the run that it names."""
    path = Path(file)
    if is_etcd_report(path):
        raise UserError(
            f"{file}: an etcd report is checked against etcd's guarantees; omit --model"
        )
    if path.exists():
        return path
    from weaklink.harness.results.lookup import find_run_directory

    try:
        return find_run_directory(file)
    except UserError:
        return path  # The loader reports that the file is missing.


def _count_operations(history: History) -> int:
    columns = history.columns
    return len(history.invocation_indices if columns is None else columns.invocation_indices())


def _assumption_notes(result: CheckResult) -> list[str]:
    """Return one sentence for each assumption that the checker made about the history."""
    note = (
        "increments return the amount added, so their results are assumed not to reveal the "
        "counter's value"
    )
    assumed: list[str] = result.data.get("assumed", [])
    return [note] if result.data.get("repeats_amounts") else assumed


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
    return round((time.perf_counter() - start) * 1000, 3)
