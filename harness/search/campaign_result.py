"""What a campaign found."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.analysis.antithesis_assertions import AssertionCoverage
from weaklink.harness.analysis.event_coverage import EventCoverage
from weaklink.harness.analysis.recovery_times import RecoveryTimes
from weaklink.harness.analysis.time_use import TimeUse
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.text import pluralize
from weaklink.harness.publishing.matrices import MatrixResult
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.signature import FailureSignature
from weaklink.harness.results.triage import TriageReport
from weaklink.harness.search.episode_progress import EpisodeRate
from weaklink.harness.search.failures import FailedRuns
from weaklink.nemesis.recorded.overlaps import FaultPair

RandomizedSettings = Mapping[str, object]  # Includes the node count, as "nodes".


class UnknownReason(Struct, frozen=True):
    """A reason for unknown verdicts, its remedy, and the random settings of each affected run.

    `reproduce` is the command that repeats the first of these runs.
    """

    message: str
    runs: list[RandomizedSettings]
    remedy: str = ""
    reproduce: str = ""


class CampaignResult(Struct, frozen=True):
    """The result of a chaos or fuzzing campaign. Its truth value is `passed`.

    Attributes:
        exit_code: 0 if the runs passed, 1 if one failed, 2 if the verdict is unknown or nothing
            ran, and 255 after an error. An error outranks a failure, which outranks the rest.
        runs: The result of each run, in the order in which they finished.
        failures: The failed runs that are not accepted, by failure signature.
        unknown_reasons: Why other runs had no verdict, the most frequent reason first.
        retried: The signatures of the earlier failures whose saved plans were run again.
        triage: All failures in the results directory, or None if nothing ran.
        assertion_coverage: The coverage of each of the nodes' assertions, over all runs.
        gaps: What the campaign as a whole should have checked, but did not.
        accepted: The failed runs that have an `accepted_reason`, by failure signature. They count
            as passed in `exit_code`.
        failed_plan_files: The plans that have failures which `weaklink accept` can accept.
        recovery_times: For `fuzz`, the latest failovers and restarts of each live system.
        fault_runs: For `fuzz`, the number of generated runs in which each fault was applied.
        missing_fault_pairs: The pairs of tolerated faults that were never active at the same time.
            None unless `fuzz` simulated a system that declares its tolerated faults.
        event_coverage: For `fuzz`, the events at which faults were injected, by system.
        matrices: For `chaos`, the result of each plan that has a matrix.
        time_use: Where the wall time went, without shrinking. None if no run was live.
        untested: For `fuzz`, lines that say which faults, sizes and settings no run had, and why.
        episode_rate: How many episodes the live runs finished, and how fast. None without any.
    """

    exit_code: int
    runs: Sequence[RunResult]
    failures: Mapping[str, FailedRuns]
    unknown_reasons: Sequence[UnknownReason]
    retried: Collection[str]
    triage: TriageReport | None
    assertion_coverage: Mapping[str, AssertionCoverage]
    gaps: Sequence[Gap] = ()
    accepted: Mapping[str, Sequence[RunResult]] = {}
    failed_plan_files: Sequence[Path] = ()
    recovery_times: Mapping[str, RecoveryTimes] = {}
    fault_runs: Mapping[str, int] = {}
    missing_fault_pairs: Sequence[FaultPair] | None = None
    event_coverage: Mapping[str, EventCoverage] = {}
    matrices: Sequence[MatrixResult] = ()
    time_use: TimeUse | None = None
    untested: Sequence[str] = ()
    episode_rate: EpisodeRate | None = None

    @property
    def passed(self) -> bool:
        """Whether a run passed or was accepted, without `failures` or unaccepted `gaps`."""
        return self.exit_code == EXIT_OK

    @property
    def summary(self) -> str:
        """The totals, and each failure with the command that reproduces it."""
        lines = [f"{pluralize(len(self.runs), 'run')}, {pluralize(len(self.failures), 'failure')}"]
        for failure in self.failures.values():
            shrunk = failure.shrink_result
            run = shrunk.outcome if shrunk else failure.runs[0]
            lines += [f"{run.plan}: {run.summary}", *_indent(run.remedy)]
            lines.append(f"  Reproduce: {run.reproduce}")
        for runs in self.accepted.values():
            lines.append(f"accepted in {pluralize(len(runs), 'run')}: {runs[0].summary}")
            lines.append(f"  Reason: {runs[0].accepted_reason}")
        if self.triage:
            for entry in self.triage.obsolete_acceptances:
                lines += [f"obsolete acceptance: {entry.signature}", f"  {entry.advice}"]
        for reason in self.unknown_reasons:
            lines += [f"unknown verdict: {reason.message}", *_indent(reason.remedy)]
            lines.append(f"  Reproduce: {reason.reproduce}")
        if self.episode_rate:
            lines.append(self.episode_rate.describe())
        if self.time_use:
            lines.append(self.time_use.describe())
        lines += self.untested
        lines += [line for gap in self.gaps for line in gap.format_lines()]
        return "\n".join(lines)

    def __bool__(self) -> bool:
        return self.passed

    def __repr__(self) -> str:
        return f"<CampaignResult: exit code {self.exit_code}, {pluralize(len(self.runs), 'run')}>"


def _indent(text: str) -> list[str]:
    return [f"  {line}" for line in text.splitlines()]


def group_unknown_runs(runs: Iterable[tuple[RunResult, RandomizedSettings]]) -> list[UnknownReason]:
    """Group runs by the reasons for their unknown verdicts, the most frequent reason first."""
    reasons: dict[FailureSignature, UnknownReason] = {}
    for run, settings in runs:
        for name, check in run.results.items():
            if check.exit_code == EXIT_UNKNOWN:
                signature = FailureSignature.from_finding(name, check.verdict, check.findings[0])
                reason = UnknownReason(
                    f"{name}: {check.message}", [], check.findings[0].remedy, run.reproduce
                )
                reasons.setdefault(signature, reason).runs.append(settings)
    return sorted(reasons.values(), key=lambda reason: -len(reason.runs))
