"""Execute runs locally or on a Dask cluster, and convert their errors into results."""

from __future__ import annotations

import re
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import closing, suppress
from datetime import datetime
from itertools import islice
from pathlib import Path
from typing import Any, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.cpu_count import available_cpus
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import (
    ErrorInfo,
    HistoryError,
    InfrastructureError,
    UserError,
    describe_exception,
)
from weaklink.harness.base.exit_codes import EXIT_ERROR
from weaklink.harness.base.install_hints import require_libraries
from weaklink.harness.base.log import log_warning, write_traceback
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.build.describe.plan_info import describe_system, guess_driver_kind
from weaklink.harness.build.plan_builder import BuiltPlan, as_plan
from weaklink.harness.check.accepted_failures import name_subject
from weaklink.harness.machine.installer.client_libraries import LibraryConflictError
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.error_findings import error_to_finding
from weaklink.harness.results.headlines import format_error_headline
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.repro_command import format_report_command
from weaklink.harness.results.run_directory import (
    create_run_directory,
    delete_run_directory,
    load_history,
    load_run,
    save_provisional_results,
)
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.signature import FailureSignature
from weaklink.harness.run.build_identity import find_commit
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

T = TypeVar("T")
R = TypeVar("R")


def parse_shard(text: str) -> tuple[int, int]:
    """Return the K and N of "K/N", or raise UserError unless 1 <= K <= N."""
    match = re.fullmatch(r"(\d{1,9})/(\d{1,9})", text)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise UserError(f"--shard: expected K/N, such as 2/4, got {text!r}")
    return int(match[1]), int(match[2])


class ExecutorConfig(Struct, frozen=True):
    """Where runs execute, and how many execute in parallel.

    Attributes:
        jobs: The number of parallel runs. None selects a default; see `parallelism`.
        shard: "K/N" selects every Nth run, starting with the Kth. "" selects all runs.
        dask_scheduler: The address of a Dask scheduler. "" runs locally.
    """

    jobs: int | None = None
    shard: str = ""
    dask_scheduler: str = ""

    def select_shard(self, items: Iterable[T]) -> Iterable[T]:
        """Return the items that belong to this shard.

        Raises:
            UserError: If `shard` is not "K/N" with 1 <= K <= N.
        """
        if not self.shard:
            return items
        number, count = parse_shard(self.shard)
        return islice(items, number - 1, None, count)

    def parallelism(self, plans: Sequence[Plan]) -> int:
        """Return the number of parallel runs, or 0 to let the Dask cluster decide.

        The local default is one run per CPU if all plans are deterministic. Otherwise it is 1,
        because live runs compete for CPU time and ports. Live cells of a matrix would distort each
        other's figures, so they always run one at a time.
        """
        if any(plan.cell and not plan.driver.is_deterministic for plan in plans):
            if self.jobs and self.jobs > 1:
                log_warning("note: --jobs is ignored, because live cells run one at a time")
            return 1
        if self.jobs or self.dask_scheduler:
            return self.jobs or 0
        return available_cpus() if all(plan.driver.is_deterministic for plan in plans) else 1

    def imap_unordered(
        self, fn: Callable[[T], R], items: Iterable[T], jobs: int, timeout_s: Callable[[T], float]
    ) -> Generator[tuple[int, T, R | InfrastructureError]]:
        """Apply `fn` to each item in local or Dask workers, and yield results as they complete.

        Each result is `(index, item, value)`. The value is an InfrastructureError if the worker
        crashed or exceeded `timeout_s(item)` seconds.

        Raises:
            UserError: If a scheduler is configured but Dask is not installed.
        """
        with closing(self.poll_unordered(fn, items, jobs, timeout_s)) as results:
            yield from filter(None, results)

    def poll_unordered(
        self,
        fn: Callable[[T], R],
        items: Iterable[T],
        jobs: int,
        timeout_s: Callable[[T], float],
        on_progress: Callable[[T, Any], None] = lambda item, value: None,
    ) -> Generator[tuple[int, T, R | InfrastructureError] | None]:
        """Work like `imap_unordered`, but also yield None every few seconds without a result.

        `on_progress` receives what local workers pass to `send_progress`, with their item.
        """
        if not self.dask_scheduler:
            from weaklink.harness.executors.process_pool import poll_unordered

            return poll_unordered(fn, items, jobs, timeout_s, on_progress)
        require_libraries("--dask-scheduler", {"distributed": "distributed"}, extra="cluster")
        from weaklink.harness.executors import dask_executor

        return dask_executor.poll_unordered(self.dask_scheduler, fn, items, jobs, timeout_s)


LOCAL_EXECUTOR = ExecutorConfig()


def run_catching_errors(runnable: Plan | BuiltPlan, options: RunOptions) -> RunResult:
    """Run a plan once, and turn a failure of the harness or the machine into a result.

    Such a result has the exit code EXIT_ERROR and its `error` set. The traceback is written to
    weaklink.log.

    Raises:
        UserError: If the input is invalid. A HistoryError is not raised, because Weaklink wrote the
            history.
        LibraryConflictError: If the run needs a new process. Nothing has been saved.
        KeyboardInterrupt: With a note that says what was saved.
    """
    plan = as_plan(runnable)
    run_dir: Path | None = None

    def on_directory(path: Path) -> None:
        nonlocal run_dir
        run_dir = path
        if options.on_directory:
            options.on_directory(path)

    started = options.started or datetime.now().astimezone()
    try:
        return run_plan(runnable, replace(options, started=started, on_directory=on_directory))
    except KeyboardInterrupt as error:
        if options.is_cancelable:
            if run_dir:
                with suppress(OSError):
                    delete_run_directory(run_dir)
            raise
        status = (
            f"the partial history is saved in {run_dir}; to rerun" if run_dir else "not finished"
        )
        error.add_note(f"{status}: {options.command}")
        raise
    except LibraryConflictError:
        raise
    except (Exception, SystemExit) as error:  # A user-defined system may call sys.exit().
        if isinstance(error, UserError) and not isinstance(error, HistoryError):
            raise
        return _record_error(error, plan, options, started, run_dir)


def _record_error(
    error: BaseException, plan: Plan, options: RunOptions, started: datetime, run_dir: Path | None
) -> RunResult:
    """Save the traceback and a report of the exception being handled, and return the result."""
    assert options.results_dir is not None
    results_dir = options.results_dir
    command = options.command
    known_signatures = options.known_failures

    secrets = SecretRedactor(plan)
    info = secrets.redact(describe_exception(error))
    if run_dir is not None and not isinstance(plan.hosts, str):
        info = _with_downloaded_log(info, run_dir)
    log_path = write_traceback(run_dir or results_dir)
    secrets.redact_files([log_path] if log_path else [])

    outcome = error_result(plan, started, run_dir, command, info)
    outcome = replace(outcome, origin=options.with_origin(plan).origin)
    if run_dir is not None:
        with suppress(UserError):
            outcome = replace(outcome, ops=len(load_run(run_dir).history.calls))
    outcome = replace(outcome, notes=_point_to_log(info, log_path))

    # Save the plan of a new failure, so that later campaigns can retry it.
    if run_dir is None and outcome.signature not in known_signatures:
        with suppress(UserError):
            run_dir = create_run_directory(results_dir, plan, started, command).path
            outcome = replace(outcome, directory=run_dir)
    if run_dir is not None:
        save_provisional_results(run_dir, outcome)
        if outcome.signature not in known_signatures:
            _write_failure_report(run_dir, plan, outcome)
    return outcome


def _with_downloaded_log(error: ErrorInfo, run_dir: Path) -> ErrorInfo:
    """Replace the path of a node's log on a remote host, where it has been deleted."""
    copy = run_dir.joinpath(*Path(error.fields.get("log_path", "")).parts[-2:])
    return error.with_context(log_path=str(copy)) if copy.is_file() else error


def _point_to_log(error: ErrorInfo, traceback_path: Path | None) -> tuple[RunNote, ...]:
    """Return a note that tells the user which log file explains `error`, or () if none does.

    If another program failed, the note names that program's log, because Weaklink's traceback would
    not show the cause. Otherwise the note names `traceback_path`.
    """
    if program_log := error.fields.get("log_path"):
        return (RunNote(NoteCode.TRACEBACK_SAVED, f"the program's full log is in {program_log}"),)
    is_explained = "log_tail" in error.fields or error.code == ErrorCode.DEPENDENCY_MISSING
    if traceback_path is None or is_explained:
        return ()
    return (RunNote(NoteCode.TRACEBACK_SAVED, f"the traceback is in {traceback_path}"),)


def _write_failure_report(run_dir: Path, plan: Plan, outcome: RunResult) -> None:
    """Write the failure report and the page of a run that ended with an error.

    Exceptions are ignored, because the run's error may also affect the report.
    """
    from weaklink.harness.report import write_report

    with suppress(Exception):  # The run's own error is reported either way.
        history = load_history(run_dir, {})
        reported = CheckedRun(
            run_dir,
            plan,
            history,
            {},
            system=describe_system(plan, outcome.driver),
            outcomes={},
            duration_s=outcome.duration_s,
            command=outcome.reproduce,
            error=outcome.error,
            cell=outcome.cell,
        )
        write_report(reported, plot_command=format_report_command(run_dir))


def as_run_result(outcome: RunResult | InfrastructureError, plan: Plan, command: str) -> RunResult:
    """Return `outcome`, converted to an error result if its worker crashed or timed out."""
    if isinstance(outcome, RunResult):
        return outcome
    return error_result(plan, datetime.now().astimezone(), None, command, outcome.info)


def error_signature(plan: Plan, error: ErrorInfo) -> str:
    """Return the failure signature of a run that an error prevented from finishing."""
    signature = FailureSignature.from_finding("error", Verdict.INVALID, error_to_finding(error))
    return f"{name_subject(plan)}: {signature}"


def error_result(
    plan: Plan, started: datetime, run_dir: Path | None, command: str, error: ErrorInfo
) -> RunResult:
    """Build the result of a run that an error prevented from finishing."""
    return RunResult(
        plan=plan.name,
        title=plan.title,
        seed=plan.seed,
        driver=guess_driver_kind(plan),
        started=started.isoformat(),
        directory=run_dir,
        results={},
        exit_code=EXIT_ERROR,
        duration_s=round((datetime.now().astimezone() - started).total_seconds(), 3),
        ops=0,
        reproduce=command,
        signature=error_signature(plan, error),
        summary=format_error_headline(error),
        error=error,
        cell=plan.cell_labels,
        build=ProgramBuild(find_commit()),
    )
