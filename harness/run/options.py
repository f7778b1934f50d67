"""Options that control how a plan is run and what is saved, as opposed to what it tests."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckResult, ViolationAlarm
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver import DriverConfigHook, StatusCallback
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.circumstances import Occurrences
from weaklink.harness.results.episode_table import EpisodeFinding, EpisodeTable
from weaklink.harness.results.run_origin import RunOrigin, trace_origin
from weaklink.harness.results.run_result import RunResult


class Retention(StrEnum):
    """Which runs are saved in the results directory.

    Attributes:
        ALL: Save every run, with a report.
        HISTORIES: Save every run, but write a report only if it has an anomaly or does not pass.
        FAILURES_AND_UNKNOWNS: Save only runs that fail or have an unknown verdict.
        FAILURES: Save only runs that fail. An unknown verdict counts as passing.
        FAILURES_AND_LIVE_LOGS: The same, but keep the files of an unknown live run, which a second
            run may not reproduce, and those of a recording whose command failed.
        NONE: Save nothing. Real processes still have a directory while they run.
    """

    ALL = "all"
    HISTORIES = "histories"
    FAILURES_AND_UNKNOWNS = "failures-and-unknowns"
    FAILURES = "failures"
    FAILURES_AND_LIVE_LOGS = "failures-and-live-logs"
    NONE = "none"

    @property
    def depends_on_result(self) -> bool:
        """Whether runs are saved only if they do not pass."""
        return self not in (Retention.ALL, Retention.HISTORIES, Retention.NONE)

    @property
    def passing_exit_codes(self) -> tuple[int, ...]:
        """The exit codes of runs that count as passing."""
        allows_unknown = self in (Retention.FAILURES, Retention.FAILURES_AND_LIVE_LOGS)
        return (EXIT_OK, EXIT_UNKNOWN) if allows_unknown else (EXIT_OK,)


class RunOptions(Struct, frozen=True, kw_only=True):
    """How to execute one run of a plan.

    Attributes:
        results_dir: The results directory. None saves nothing.
        origin: What the run tests, and why. By default, a saved run is a sample of its plan.
        retention: Which runs to save there.
        plot: Whether every report has the timeline, latency and rate plots.
        record: Whether a report has messages and states even if there is no violation.
        is_single_run: Whether the user asked for this one run, and is likely to read its report.
        findings_only: Whether each check ends as soon as its findings, which determine the
            signature, are final. Other consistency levels and partial linearizations are omitted.
        known_failures: Signatures of failures that were already reported. Such a run gets no
            report, and may be discarded if its seed reproduces it.
        accepted_failures: The user's reason for each signature that does not fail a search.
        accepted_episodes: The only episodes in which some of those signatures are accepted.
        known_accepted: The accepted signatures that have a saved run. An accepted run with no
            others is discarded.
        wanted_examples: What was seen of some accepted signatures. A run that shows one in other
            circumstances is saved, even if the failure is known.
        replay_failure: Whether to repeat a simulated run that has a new, unexpected failure, and
            report whether the failure reproduced.
        earlier_findings: Those of the test's earlier clusters. A run that only repeats them gets no
            report.
        is_cancelable: Whether an interrupt discards the run, without a note.
        command: The command that reproduces the run.
        episode_command: The command that repeats a finding, if `--episode NAME` is appended. With
            "", a finding has the command that replays its run.
        started: The start time to record, with a time zone. None means now.
        hook: Changes the driver's setup. Checkers do not see it.
        on_status: Called several times a second with the status and all operations so far.
        on_directory: Called with the run's directory as soon as it exists.
        on_verdict: Called as soon as all verdicts are known, with a result that has the final
            exit code but no explanations, signature or notes.
        on_alarm: Called once, as soon as a check during a live run has found a violation.
        on_table: Called with the run's table of episodes, before its report is written.
        on_checked: Called with the history and the complete result of each checker.
    """

    results_dir: Path | None = None
    origin: RunOrigin | None = None
    retention: Retention = Retention.ALL
    plot: bool = False
    record: bool = False
    is_single_run: bool = False
    findings_only: bool = False
    known_failures: Collection[str] = ()
    accepted_failures: Mapping[str, str] = {}
    accepted_episodes: Mapping[str, Collection[str]] = {}
    known_accepted: Collection[str] = ()
    wanted_examples: Mapping[str, Sequence[Occurrences]] = {}
    replay_failure: bool = False
    earlier_findings: Sequence[EpisodeFinding] = ()
    is_cancelable: bool = False
    command: str = ""
    episode_command: str = ""
    started: datetime | None = None
    hook: DriverConfigHook | None = None
    on_status: StatusCallback | None = None
    on_directory: Callable[[Path], None] | None = None
    on_verdict: Callable[[RunResult], None] | None = None
    on_alarm: Callable[[ViolationAlarm], None] | None = None
    on_table: Callable[[EpisodeTable], None] | None = None
    on_checked: Callable[[History, Mapping[str, CheckResult]], None] | None = None

    def with_origin(self, plan: Plan) -> RunOptions:
        """Return these options, with the default origin of a plan if its run needs one."""
        if self.origin or self.results_dir is None:
            return self
        return replace(self, origin=trace_origin(plan, PlanOverrides()))
