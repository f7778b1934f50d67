"""Check a run against the plan's limits on latency, throughput and outages.

docs/experiments.md states the semantics.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from math import ceil
from typing import Any, NamedTuple

from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.analysis.ledger import LedgerEntry, get_ledger
from weaklink.harness.analysis.outages import (
    Outage,
    describe_outage,
    describe_sparse_failures,
    find_longest_failure_series,
    find_longest_outage,
    list_measured_requests,
)
from weaklink.harness.analysis.performance import MIN_REQUESTS, find_percentile
from weaklink.harness.analysis.phases import IMPRECISION_REASON, PhasedRequests, split_into_phases
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.performance import LIMITS_CHECK, PerformanceLimit, RunPhase
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.nemesis.recorded.intervals import find_fault_attempts, find_fault_intervals

MIN_SUCCESSES = 5  # A throughput is measured if this many operations succeeded, or should have.
_PERCENTILES = {"p50": 50, "p95": 95, "p99": 99, "max_latency": 100}
_BREACH_CODES = {
    **dict.fromkeys(_PERCENTILES, FindingCode.LATENCY_TOO_HIGH),
    "min_throughput": FindingCode.THROUGHPUT_TOO_LOW,
    "max_outage": FindingCode.OUTAGE_TOO_LONG,
}
_PHASE_REMEDIES = {
    RunPhase.BEFORE: "Start the first fault later, as with `at: 5s`",
    RunPhase.DURING: "Give the faults a longer `duration`",
    RunPhase.AFTER: "End the faults earlier, increase `time_limit`",
    RunPhase.ALL: "Increase `time_limit`",
}


class _Assessment(NamedTuple):
    """The verdict on one bound, with a phrase and the fields that say what was measured."""

    verdict: Verdict
    observation: str
    details: dict[str, Any] | None = None
    remedy: str = ""


class LimitChecker:
    """Checks the plan's `limits`.

    Args:
        limits: The limits.
        time_limit: The plan's time limit, in nanoseconds.
        listed_ops: The length of the plan's `ops`, if it has that key.
        nodes: The system's nodes.
    """

    name = LIMITS_CHECK

    def __init__(
        self,
        limits: Sequence[PerformanceLimit],
        time_limit: Nanos,
        listed_ops: int | None = None,
        nodes: Sequence[str] = (),
    ) -> None:
        self._limits = limits
        self._nodes = nodes
        self._time_limit = time_limit
        self._listed_ops = listed_ops

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Return a finding for each breached bound, or else for each that was not measured."""
        requests = split_into_phases(history, self._time_limit, self._listed_ops)
        run = _MeasuredRun(history, requests, self._nodes)
        statements = []
        findings: dict[Verdict, list[Finding]] = {Verdict.INVALID: [], Verdict.UNKNOWN: []}
        for limit in self._limits:
            for bound, value in limit.list_bounds().items():
                assessment = run.assess(limit, bound, value)
                message = _describe(limit, bound, value, assessment)
                if assessment.verdict is Verdict.VALID:
                    statements.append(message)
                else:
                    finding = _make_finding(limit, bound, assessment, message)
                    findings[assessment.verdict].append(finding)

        breaches = tuple(findings[Verdict.INVALID])
        unmeasured = tuple(findings[Verdict.UNKNOWN])
        if breaches:  # The plan may expect these, so they must not hide the other bounds.
            gaps = tuple(
                Gap(GapCode.CHECK_SKIPPED, item.message, item.remedy) for item in unmeasured
            )
            message = "; ".join(map(str, breaches))
            return CheckResult(Verdict.INVALID, message, findings=breaches, gaps=gaps)
        if unmeasured:
            message = "; ".join(map(str, unmeasured))
            return CheckResult(Verdict.UNKNOWN, message, findings=unmeasured)
        return CheckResult(Verdict.VALID, data={"statement": "; ".join(statements)})


def _describe(limit: PerformanceLimit, bound: str, value: float, assessment: _Assessment) -> str:
    scope = limit.operation or "all operations"
    if limit.phase is not RunPhase.ALL:
        scope += f" {limit.phase} faults"
    allowed = f"{value:g}/s" if bound == "min_throughput" else format_duration(int(value))
    return f"{scope}: {assessment.observation} (limit: {allowed})"


def _make_finding(
    limit: PerformanceLimit, bound: str, assessment: _Assessment, message: str
) -> Finding:
    code = _BREACH_CODES[bound]
    remedy = ""
    if assessment.verdict is Verdict.UNKNOWN:
        code = FindingCode.LIMIT_NOT_MEASURED
        remedy = assessment.remedy or f"{_PHASE_REMEDIES[limit.phase]}, or increase the `rate`."
    return code.finding(
        message,
        remedy=remedy,
        operation=limit.operation,
        phase=limit.phase.value,
        bound=bound,
        **(assessment.details or {}),
    )


class _MeasuredRun:
    """Compares one run with single bounds."""

    def __init__(
        self,
        history: History,
        requests: PhasedRequests,
        nodes: Sequence[str],
    ) -> None:
        self._nodes = nodes
        self._history = history
        self._requests = requests

    def assess(self, limit: PerformanceLimit, bound: str, value: float) -> _Assessment:
        """Compare the run with the key `bound` of a limit."""
        sent = _select_operation(
            get_ledger(self._history).select(RunStage.WORKLOAD), limit.operation
        )
        if not sent:
            return _Assessment(Verdict.UNKNOWN, "no request was sent")
        if not any(request.is_served for request in sent):
            return _Assessment(Verdict.INVALID, "no request was served in the whole run")
        if not self._requests.measure_duration(limit.phase):
            return _Assessment(Verdict.UNKNOWN, "the run has no such phase")
        if bound == "min_throughput":
            assessment = self._assess_throughput(limit, value)
        elif bound == "max_outage":
            assessment = self._assess_outages(limit, int(value))
        else:
            assessment = self._assess_latency(limit, _PERCENTILES[bound], int(value))
        if assessment.verdict is Verdict.VALID and self._may_startup_hide_breach(bound, value):
            return self._report_long_startup()
        return assessment

    def _may_startup_hide_breach(self, bound: str, value: float) -> bool:
        """Return whether too much of the run was left out for the rest to meet a bound."""
        wait = self._requests.startup_wait
        if bound == "max_outage" and wait <= value:  # Even as an outage, it would be acceptable.
            return False
        return 2 * wait > self._requests.load_duration

    def _report_long_startup(self) -> _Assessment:
        wait = self._requests.startup_wait
        observation = (
            f"the requests of the start-up took most of the run ({format_duration(wait)}), with "
            f"{self._requests.startup_unserved:,} unserved"
        )
        remedy = (
            f"Increase `time_limit` to more than {format_duration(2 * wait)}. If the system is "
            "overloaded, lower `concurrency` or `rate`."
        )
        return _Assessment(Verdict.UNKNOWN, observation, remedy=remedy)

    def _assess_latency(self, limit: PerformanceLimit, percent: int, allowed: Nanos) -> _Assessment:
        sample = self._requests.select(limit.phase, limit.operation)
        requests = sample.requests
        name = "the highest latency" if percent == 100 else f"p{percent}"
        latency = find_percentile(sorted(sample.latencies), requests, percent)
        details = {"latency_ns": latency, "limit_ns": allowed, "requests": requests}
        if latency is not None:
            verdict = Verdict.VALID if latency <= allowed else Verdict.INVALID
            return _Assessment(verdict, f"{name} was {format_duration(latency)}", details)

        # A small sample shows a breach if filling it up with fast requests would not prevent that.
        size = max(requests, MIN_REQUESTS[percent])
        slow = sum(1 for served in sample.latencies if served > allowed)
        unserved = requests - len(sample.latencies)
        if slow + unserved > size - ceil(size * percent / 100):
            observation = (
                f"{name} was too high, with {slow:,} slow and {unserved:,} unserved of "
                f"{pluralize(requests, 'request')}"
            )
            return _Assessment(Verdict.INVALID, observation, details)
        observation = f"{name} needs {pluralize(size, 'request')}, but got {requests}"
        return _Assessment(Verdict.UNKNOWN, observation, details)

    def _assess_throughput(self, limit: PerformanceLimit, required: float) -> _Assessment:
        sample = self._requests.select(limit.phase, limit.operation)
        duration = self._requests.measure_duration(limit.phase)
        if max(sample.successes, required * duration / SECOND) < MIN_SUCCESSES:
            observation = f"{format_duration(duration)} is too short to measure this throughput"
            return _Assessment(Verdict.UNKNOWN, observation)
        throughput = sample.successes * SECOND / duration
        details = {"throughput": throughput, "limit": required}

        # A stall makes the figure imprecise too, but must still be able to breach the limit.
        eventual_successes = max(sample.successes, len(sample.latencies) - sample.rejected)
        is_far_too_low = 2 * eventual_successes * SECOND < required * duration
        if not (is_far_too_low or self._requests.has_precise_throughput(limit.phase)):
            observation = f"{throughput:,.1f}/s is imprecise, because {IMPRECISION_REASON}"
            remedy = f"{_PHASE_REMEDIES[limit.phase]}, or lower `concurrency`."
            return _Assessment(Verdict.UNKNOWN, observation, details, remedy)
        verdict = Verdict.VALID if throughput >= required else Verdict.INVALID
        return _Assessment(verdict, f"the throughput was {throughput:,.1f}/s", details)

    def _assess_outages(self, limit: PerformanceLimit, allowed: Nanos) -> _Assessment:
        faults = find_fault_intervals(self._history)
        requests = list_measured_requests(self._history, self._nodes)
        clip = partial(self._clip_to_phase, limit.phase)
        scope, longest = find_longest_outage(requests, faults, limit.operation, clip)
        if longest.length > allowed:
            faults += find_fault_attempts(self._history)
            observation = f"an outage lasted {describe_outage(scope, longest, faults)}"
            details = {"time_ns": longest.start, "duration_ns": longest.length, "limit_ns": allowed}
            return _Assessment(Verdict.INVALID, observation, details)
        if not self._requests.select(limit.phase, limit.operation).requests:
            return _Assessment(Verdict.UNKNOWN, "no request was sent")

        selected = _select_operation(requests, limit.operation)
        started = self._requests.periods[0].start
        scope, series = find_longest_failure_series(selected, started, clip=clip)
        if series.length > allowed:
            return _Assessment(
                Verdict.UNKNOWN,
                describe_sparse_failures(scope, series),
                {"time_ns": series.start, "duration_ns": series.length},
                "`max_outage` needs several requests a second. Increase the plan's `rate` and "
                "`concurrency`, or the operation's `weight`.",
            )
        observation = f"the longest outage was {format_duration(longest.length)}"
        return _Assessment(Verdict.VALID, observation)

    def _clip_to_phase(self, phase: RunPhase, outage: Outage) -> Outage:
        """Return the part of an outage that counts for a phase. It may have the length 0."""
        if phase is RunPhase.ALL:
            return outage
        longest = Outage(0, 0)
        for period in self._requests.list_periods(phase):
            is_last = period is self._requests.periods[-1]  # The time limit ends no outage.
            end = outage.end if is_last else min(outage.end, period.end)
            part = Outage(max(outage.start, period.start), end)
            if outage.start < period.end and part.length > longest.length:
                longest = part
        if phase is RunPhase.DURING and longest.length:
            return outage
        return longest


def _select_operation(requests: Sequence[LedgerEntry], operation: str | None) -> list[LedgerEntry]:
    return [request for request in requests if operation in (request.call.invoke.f, None)]
