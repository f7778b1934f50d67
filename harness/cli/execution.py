"""One run, whatever becomes of it, and who does many of them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import islice
from pathlib import Path
from typing import TypeVar

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import (
    ErrorInfo,
    HistoryError,
    InfrastructureError,
    UserError,
    describe_exception,
)
from weaklink.harness.base.exit_codes import EXIT_ERROR
from weaklink.harness.base.install_hints import pip_install_command
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.cli.terminal import write_traceback
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.built_plan import BuiltPlan, as_plan
from weaklink.harness.runner.plan_info import describe_system, guess_driver_kind, system_name
from weaklink.harness.runner.process_pool import available_cpus, imap_unordered
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.store.error_findings import error_to_finding
from weaklink.harness.store.run_directory import (
    create_run_directory,
    load_history,
    load_run,
    save_provisional_results,
)
from weaklink.harness.store.run_result import RunResult, format_error_headline
from weaklink.harness.store.signature import FailureSignature

T = TypeVar("T")
R = TypeVar("R")


class ExecutorConfig(Struct, frozen=True):
    """Who does the work: `jobs` processes of this machine, or the Dask `dask_scheduler` at this address.
    Of what there is to do they take the `shard`, "K/N": every Nth piece, from the Kth."""

    jobs: int | None = None
    shard: str = ""
    dask_scheduler: str = ""

    def select_shard(self, items: Iterable[T]) -> Iterable[T]:
        """The pieces that are theirs. Raises UserError."""
        if not self.shard:
            return items
        match = re.fullmatch(r"(\d{1,9})/(\d{1,9})", self.shard)
        if match is None or not 1 <= int(match[1]) <= int(match[2]):
            raise UserError(f"--shard: expected K/N, such as 2/4, got {self.shard!r}")
        return islice(items, int(match[1]) - 1, None, int(match[2]))

    def parallelism(self, plans: Sequence[Plan]) -> int:
        """How many runs of these plans there are at a time. Where nobody says, simulated ones are
        on all processors, and of live ones, which take time and ports of this machine, there is
        one; 0 for a cluster, which knows."""
        if self.jobs or self.dask_scheduler:
            return self.jobs or 0
        return available_cpus() if all(plan.driver.deterministic for plan in plans) else 1

    def imap_unordered(
        self, fn: Callable[[T], R], items: Iterable[T], jobs: int, timeout_s: Callable[[T], float]
    ) -> Iterator[tuple[int, T, R | InfrastructureError]]:
        """As `crew.carry_out`. Raises UserError where there is no Dask."""
        if not self.dask_scheduler:
            return imap_unordered(fn, items, jobs, timeout_s)
        try:
            from weaklink.harness.cli.executors import dask as cluster
        except ModuleNotFoundError as error:
            raise UserError(f"--cluster: {error}: {pip_install_command('distributed')}") from error
        return cluster.imap_unordered(self.dask_scheduler, fn, items, jobs, timeout_s)


LOCAL_EXECUTOR = ExecutorConfig()  # all of the work


def run_catching_errors(runnable: Plan | BuiltPlan, options: RunOptions) -> RunResult:
    """Run a plan once. A harness or machine that fails gives an
    outcome with exit 255, its `error` set and the traceback in weaklink.log.

    Raises UserError, which is no run's fault (but not HistoryError: the history is our own), and
    KeyboardInterrupt with a note of what was kept.
    """
    plan = as_plan(runnable)
    run_dir: Path | None = None

    def on_directory(path: Path) -> None:
        nonlocal run_dir
        run_dir = path

    assert options.results_dir is not None
    results_dir, command, known_signatures = (
        options.results_dir,
        options.command,
        options.known_failures,
    )
    started = datetime.now().astimezone()
    try:
        return run_plan(runnable, replace(options, started=started, on_directory=on_directory))
    except KeyboardInterrupt as error:
        status = f"its history so far is kept in {run_dir}; again" if run_dir else "not finished"
        error.add_note(f"{status}: {command}")
        raise
    except (Exception, SystemExit) as error:  # a system of the user's own may want to exit
        if isinstance(error, UserError) and not isinstance(error, HistoryError):
            raise
        secrets = SecretRedactor(plan)
        info = secrets.redact(describe_exception(error))
        log_path = write_traceback(run_dir or results_dir)
        secrets.redact_files([log_path] if log_path else [])
        outcome = error_result(plan, started, run_dir, command, info)
        if run_dir is not None:
            with suppress(UserError):
                outcome = replace(outcome, ops=len(load_run(run_dir).history.calls))
        if log_path:
            outcome = replace(
                outcome,
                notes=(RunNote(NoteCode.TRACEBACK_SAVED, f"the traceback is in {log_path}"),),
            )
        # to have its plan tried again
        if run_dir is None and outcome.failure not in known_signatures:
            with suppress(UserError):
                run_dir = create_run_directory(results_dir, plan, started, command).path
                outcome = replace(outcome, folder=run_dir)
        if run_dir is not None:
            save_provisional_results(run_dir, outcome)
            if outcome.failure not in known_signatures:
                _write_failure_report(run_dir, plan, outcome)
        return outcome


def _write_failure_report(run_dir: Path, plan: Plan, outcome: RunResult) -> None:
    """The brief of a run that broke off. What broke the run may break this, too."""
    from weaklink.harness.report import failure_report

    with suppress(Exception):
        history = load_history(run_dir, {})
        failure_report.write_failure_report(
            run_dir,
            plan,
            history,
            {},
            {},
            system=describe_system(plan, outcome.driver),
            command=outcome.command,
            error=outcome.error,
        )


def as_run_result(outcome: RunResult | InfrastructureError, plan: Plan, command: str) -> RunResult:
    """The outcome of a run, which is broken where its process was lost."""
    if isinstance(outcome, RunResult):
        return outcome
    return error_result(plan, datetime.now().astimezone(), None, command, outcome.info)


def error_signature(plan: Plan, error: ErrorInfo) -> str:
    """Return the failure signature of a run that an error prevented from finishing."""
    signature = FailureSignature.from_finding("error", Verdict.INVALID, error_to_finding(error))
    return f"{system_name(plan)}: {signature}"


def error_result(
    plan: Plan, started: datetime, run_dir: Path | None, command: str, error: ErrorInfo
) -> RunResult:
    """The outcome of a run that the harness did not bring to its end."""
    return RunResult(
        plan=plan.name,
        title=plan.title,
        seed=plan.seed,
        driver=guess_driver_kind(plan),
        started=started.isoformat(),
        folder=run_dir,
        results={},
        exit=EXIT_ERROR,
        duration_s=round((datetime.now().astimezone() - started).total_seconds(), 3),
        ops=0,
        command=command,
        failure=error_signature(plan, error),
        headline=format_error_headline(error),
        error=error,
    )
