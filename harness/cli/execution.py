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
from weaklink.harness.base.exit_codes import EXIT_BROKEN
from weaklink.harness.base.install_hints import pip
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.cli.terminal import write_traceback
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.plan.redaction import Secrets
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.built_plan import BuiltPlan, as_plan
from weaklink.harness.runner.plan_info import describe_system, guess_driver_kind, system_name
from weaklink.harness.runner.process_pool import carry_out, cores
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.store.error_findings import error_finding
from weaklink.harness.store.run_directory import load_history, load_run, open_run, save_early
from weaklink.harness.store.run_result import RunResult, unfinished
from weaklink.harness.store.signature import Signature

T = TypeVar("T")
R = TypeVar("R")


class Hands(Struct, frozen=True):
    """Who does the work: `jobs` processes of this machine, or the Dask `cluster` at this address.
    Of what there is to do they take the `shard`, "K/N": every Nth piece, from the Kth."""

    jobs: int | None = None
    shard: str = ""
    cluster: str = ""

    def share(self, work: Iterable[T]) -> Iterable[T]:
        """The pieces that are theirs. Raises UserError."""
        if not self.shard:
            return work
        match = re.fullmatch(r"(\d{1,9})/(\d{1,9})", self.shard)
        if match is None or not 1 <= int(match[1]) <= int(match[2]):
            raise UserError(f"--shard: expected K/N, such as 2/4, got {self.shard!r}")
        return islice(work, int(match[1]) - 1, None, int(match[2]))

    def at_a_time(self, plans: Sequence[Plan]) -> int:
        """How many runs of these plans there are at a time. Where nobody says, simulated ones are
        on all processors, and of live ones, which take time and ports of this machine, there is
        one; 0 for a cluster, which knows."""
        if self.jobs or self.cluster:
            return self.jobs or 0
        return cores() if all(plan.driver.deterministic for plan in plans) else 1

    def carry_out(
        self, do: Callable[[T], R], work: Iterable[T], jobs: int, patience: Callable[[T], float]
    ) -> Iterator[tuple[int, T, R | InfrastructureError]]:
        """As `crew.carry_out`. Raises UserError where there is no Dask."""
        if not self.cluster:
            return carry_out(do, work, jobs, patience)
        try:
            from weaklink.harness.cli.executors import dask as cluster
        except ModuleNotFoundError as error:
            raise UserError(f"--cluster: {error}: {pip('distributed')}") from error
        return cluster.carry_out(self.cluster, do, work, jobs, patience)


HERE = Hands()  # all of the work


def attempt(runnable: Plan | BuiltPlan, options: RunOptions) -> RunResult:
    """Run a plan once. A harness or machine that fails gives an
    outcome with exit 255, its `error` set and the traceback in weaklink.log.

    Raises UserError, which is no run's fault (but not HistoryError: the history is our own), and
    KeyboardInterrupt with a note of what was kept.
    """
    plan = as_plan(runnable)
    folder: Path | None = None

    def opened(path: Path) -> None:
        nonlocal folder
        folder = path

    assert options.results is not None
    results, command, known = options.results, options.command, options.known_failures
    started = datetime.now().astimezone()
    try:
        return run_plan(runnable, replace(options, started=started, on_directory=opened))
    except KeyboardInterrupt as error:
        what = f"its history so far is kept in {folder}; again" if folder else "not finished"
        error.add_note(f"{what}: {command}")
        raise
    except (Exception, SystemExit) as error:  # a system of the user's own may want to exit
        if isinstance(error, UserError) and not isinstance(error, HistoryError):
            raise
        secrets = Secrets(plan)
        info = secrets.hidden(describe_exception(error))
        log = write_traceback(folder or results)
        secrets.hide_in([log] if log else [])
        outcome = broken(plan, started, folder, command, info)
        if folder is not None:
            with suppress(UserError):
                outcome = replace(outcome, ops=len(load_run(folder).history.calls))
        if log:
            outcome = replace(
                outcome, notes=(RunNote(NoteCode.TRACEBACK_SAVED, f"the traceback is in {log}"),)
            )
        if folder is None and outcome.failure not in known:  # to have its plan tried again
            with suppress(UserError):
                folder = open_run(results, plan, started, command).path
                outcome = replace(outcome, folder=folder)
        if folder is not None:
            save_early(folder, outcome)
            if outcome.failure not in known:
                _write_brief(folder, plan, outcome)
        return outcome


def _write_brief(folder: Path, plan: Plan, outcome: RunResult) -> None:
    """The brief of a run that broke off. What broke the run may break this, too."""
    from weaklink.harness.report import failure_report

    with suppress(Exception):
        history = load_history(folder, {})
        failure_report.write(
            folder,
            plan,
            history,
            {},
            {},
            system=describe_system(plan, outcome.driver),
            command=outcome.command,
            error=outcome.error,
        )


def outcome_of(outcome: RunResult | InfrastructureError, plan: Plan, command: str) -> RunResult:
    """The outcome of a run, which is broken where its process was lost."""
    if isinstance(outcome, RunResult):
        return outcome
    return broken(plan, datetime.now().astimezone(), None, command, outcome.info)


def error_signature(plan: Plan, error: ErrorInfo) -> str:
    """Return the failure signature of a run that an error prevented from finishing."""
    signature = Signature.from_finding("error", Verdict.INVALID, error_finding(error))
    return f"{system_name(plan)}: {signature}"


def broken(
    plan: Plan, started: datetime, folder: Path | None, command: str, error: ErrorInfo
) -> RunResult:
    """The outcome of a run that the harness did not bring to its end."""
    return RunResult(
        plan=plan.name,
        title=plan.title,
        seed=plan.seed,
        driver=guess_driver_kind(plan),
        started=started.isoformat(),
        folder=folder,
        results={},
        exit=EXIT_BROKEN,
        duration_s=round((datetime.now().astimezone() - started).total_seconds(), 3),
        ops=0,
        command=command,
        failure=error_signature(plan, error),
        headline=unfinished(error),
        error=error,
    )
