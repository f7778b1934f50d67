"""A run with its verdicts, from which reports are rendered."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.analysis.performance import RunPerformance
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.exit_codes import combine_exit_codes
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.server_settings import DatabaseSettings
from weaklink.harness.interfaces.workload import SystemInfo
from weaklink.harness.machine.installer.spec import InstalledPackage
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.episode_table import EpisodeFinding, EpisodeTable
from weaklink.harness.results.logged_errors import LoggedError
from weaklink.harness.results.outcomes import CheckOutcome, primary_failures
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.replay_result import ReplayResult


class RecordingHint(Struct, frozen=True):
    """A command that records a run's messages, and the words that introduce it on the page.

    If it `accepts_time`, the option `--at` selects the part of the run to record.
    """

    text: str
    command: str
    accepts_time: bool = False


class CheckedRun(Struct, frozen=True):
    """A run that has just ended, or a saved run that has been checked again.

    Attributes:
        directory: The run directory, which has the logs and gets the report.
        plan: The plan that was run.
        history: The recorded history.
        results: Each checker's result, by name.
        outcomes: Each verdict, compared with the plan's expectation.
        system: A description of the system under test.
        duration_s: The run's wall-clock duration in seconds.
        command: The command that reproduces the run.
        warnings: Why the verdicts of a saved run may be incomplete. They appear below the verdict.
        notes: Notes to show with the checks.
        error: The error that ended the run, if any.
        replay: Whether the failure reproduced, if the run was replayed.
        changed_settings: How each built-in database differed from a stock server.
        packages: The exact versions of the servers and libraries that the plan asked for.
        performance: The latency and throughput.
        recording_hint: How to get the messages that the page lacks, if that is possible.
        cell: The value of each dimension, if the run was part of a matrix.
        accepted_reason: Why the user has accepted the run's failure, or "".
        build: The commit, and the digest of the programs that ran.
        episode_table: The verdicts of the episodes, and the distinct findings of the test.
        logged_errors: The exceptions, panics and aborts in the logs of the test's nodes.
    """

    directory: Path
    plan: Plan
    history: History
    results: Mapping[str, CheckResult]
    outcomes: Mapping[str, CheckOutcome]
    system: SystemInfo
    duration_s: float
    command: str
    warnings: Sequence[str] = ()
    notes: Sequence[RunNote] = ()
    error: ErrorInfo | None = None
    replay: ReplayResult | None = None
    changed_settings: Sequence[DatabaseSettings] = ()
    packages: Sequence[InstalledPackage] = ()
    performance: RunPerformance = RunPerformance()
    recording_hint: RecordingHint | None = None
    cell: Mapping[str, str] = {}
    accepted_reason: str = ""
    build: ProgramBuild = ProgramBuild()
    episode_table: EpisodeTable = EpisodeTable()
    logged_errors: Sequence[LoggedError] = ()

    @property
    def exit_code(self) -> int:
        """The exit code of the outcomes, whether or not the user has accepted them."""
        return combine_exit_codes([outcome.exit_code for outcome in self.outcomes.values()])

    @property
    def ranked_results(self) -> dict[str, CheckResult]:
        """The results, with the most important failure first."""
        names = (*primary_failures(self.outcomes), *self.results)
        return {name: self.results[name] for name in names if name in self.results}

    @property
    def anomalies(self) -> list[Anomaly]:
        """The anomalies of all checks, with those of the most important failure first."""
        return [anomaly for result in self.ranked_results.values() for anomaly in result.anomalies]

    @property
    def own_findings(self) -> list[EpisodeFinding]:
        """The findings of the test that this run has shown, and not another of its runs."""
        name = self.directory.resolve().name
        return [finding for finding in self.episode_table.findings if finding.run == name]
