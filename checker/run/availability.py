"""Measure outages and the time to recover from each fault."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.intervals import merge_intervals
from weaklink.checker.base.op_queries import group_by
from weaklink.checker.base.violation import Violation, result_from_violations
from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import Gap
from weaklink.checker.run.recovery import RecoveryProblem, RecoveryVerdict, explain_failed_baseline
from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.analysis.outages import (
    IDLE_THRESHOLD,
    FaultImpact,
    Outage,
    describe_outage,
    describe_sparse_failures,
    find_fault_impacts,
    find_longest_failure_series,
    find_longest_outage,
    list_measured_requests,
)
from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.served import Outcome
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.service_check import MIN_RECOVERY_TIME, RecoveryRule
from weaklink.nemesis.recorded.intervals import (
    find_disturbed_periods,
    find_fault_attempts,
    find_fault_intervals,
)


class AvailabilityChecker:
    """Measures a history's outages, and checks the recovery if the history has a service check.

    Args:
        recovery_time: The time after the last fault, in nanoseconds, by which the system must
            serve again. It is at least 5 s. None disables the check of the recovery.
        allow_late_recovery: Whether a recovery after `recovery_time` is only a warning.
        requests_may_wait: Whether any request may take arbitrarily long in a healthy system, as
            in a recipe that waits for other clients.
        has_capacity_limit: Whether the clients can overload a healthy system.
        has_hidden_backlogs: Whether the history would not show that, as in a live run.
        clients_retry: Whether clients repeat a request that a fault has lost.
    """

    name = "availability"

    def __init__(
        self,
        *,
        recovery_time: Nanos | None = 0,
        allow_late_recovery: bool = True,
        requests_may_wait: bool = False,
        has_capacity_limit: bool = False,
        has_hidden_backlogs: bool = False,
        clients_retry: bool = False,
        nodes: Sequence[str] = (),
    ) -> None:
        self._nodes = nodes
        self._recovery_time = (
            None if recovery_time is None else max(recovery_time, MIN_RECOVERY_TIME)
        )
        self._allow_late_recovery = allow_late_recovery
        self._requests_may_wait = requests_may_wait
        self._has_capacity_limit = has_capacity_limit
        self._has_hidden_backlogs = has_hidden_backlogs
        self._clients_retry = clients_retry

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that the system recovered from faults, and measure its outages.

        An outage is a period without a served request. The result's `data` has these keys,
        with times in nanoseconds:

        - `longest_ns`, `longest_from_ns`: the length and start of the longest outage.
        - `longest_outage`: its description, with the operation and the fault.
        - `recovery`: for each fault, the time from its start and from its end to the next ok
          operation (None if there was none). It also has the longest outage of each operation type
          around those two times.
        - `without_ok`: the median and longest outage for each kind of fault and target.
        - `recovery_ns`: the time from the end of the last fault until the system had recovered.
        - `evidence`, `warning`: human-readable remarks about the recovery time.
        - `unserved`: if the check passes, the number of unserved requests by when they were sent.
        """
        ledger = get_ledger(history)
        if ledger.report.baseline_failure:
            return _make_result(history, explain_failed_baseline(ledger), {})
        ok_times = sorted(request.end for request in ledger.requests if request.call.is_ok)
        if not ok_times:
            return CheckResult.unknown(
                FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
                    "no operation succeeded",
                    remedy="Run the plan with `--smoke` to see each request and its response.",
                ),
                {"ok": 0},
            )

        faults = find_fault_intervals(history)
        fault_stalls = find_fault_impacts(history, faults)
        by_fault = group_by(
            fault_stalls, lambda stall: f"{stall.fault.name} {stall.fault.target}".strip()
        )
        requests = list_measured_requests(history, self._nodes)
        scope, longest = find_longest_outage(requests, faults)
        data: dict[str, Any] = {
            "ok": len(ok_times),
            "longest_ns": longest.length,
            "longest_from_ns": longest.start,
            "longest_outage": describe_outage(
                scope, longest, faults + find_fault_attempts(history)
            ),
            "recovery": [_recovery_metrics(stall, ok_times) for stall in fault_stalls],
            "without_ok": {name: _summarize_stalls(by_fault[name]) for name in sorted(by_fault)},
        }

        outcome = None
        if self._recovery_time is None:
            data["evidence"] = "not checked, because the faults may stop the system"
            data["skips_recovery"] = True
        else:
            outcome = self._check_recovery(history, longest, data)

        if not isinstance(outcome, Violation):
            started = min([ok_times[0], *(fault.start for fault in faults)])
            scope, series = find_longest_failure_series(requests, started)
            if series.length > longest.length + IDLE_THRESHOLD:  # Idle clients may hide an outage.
                data["longest_outage"] += f"; {describe_sparse_failures(scope, series)}"
        elif longest.length < MIN_RECOVERY_TIME:
            data["longest_outage"] += "; failures at only some nodes do not count"
        return _make_result(history, outcome, data)

    def _check_recovery(
        self, history: History, longest: Outage, data: dict[str, Any]
    ) -> RecoveryProblem | None:
        """Return what keeps the run from passing, and add the evidence of a recovery to `data`."""
        assert self._recovery_time is not None
        if get_ledger(history).report.rule is RecoveryRule.NONE:
            data["evidence"] = "not checked, because the history has no service check"
            return None
        recovery = RecoveryVerdict(
            history, self._recovery_time, data, allow_late_recovery=self._allow_late_recovery
        )
        problem = recovery.find_lasting_problem(has_hidden_backlogs=self._has_hidden_backlogs)
        if not (problem or self._requests_may_wait):
            problem = recovery.find_hung_request(
                clients_retry=self._clients_retry, has_capacity_limit=self._has_capacity_limit
            )
        problem = problem or recovery.time_recovery() or recovery.time_episodes()
        problem = problem or recovery.find_silent_node()
        if problem is None:
            data["unserved"] = _count_unserved(history)
        return problem


def _make_result(
    history: History, problem: RecoveryProblem | None, data: dict[str, Any]
) -> CheckResult:
    if isinstance(problem, Violation):
        return result_from_violations(history, [problem], data)
    if isinstance(problem, Gap):
        return replace(result_from_violations(history, [], data), gaps=(problem,))
    return result_from_violations(history, [], data, problem)


def _count_unserved(history: History) -> dict[str, int]:
    """Count the refusals, and the failures by when they occurred. No verdict depends on this."""
    disturbed = merge_intervals(find_disturbed_periods(history))
    starts = [start for start, _ in disturbed]
    counts = Counter[str]()
    for request in get_ledger(history).requests:
        if request.outcome is Outcome.REFUSED:
            counts["refused while another node served"] += 1
        elif request.outcome.is_failure:
            begun = bisect_right(starts, request.end)
            if not begun:
                counts["without a fault"] += 1
            elif request.start <= disturbed[begun - 1][1]:
                counts["during faults"] += 1
            else:
                counts["after faults"] += 1
    return dict(counts)


def _recovery_metrics(stall: FaultImpact, ok_times: Sequence[Nanos]) -> dict[str, Any]:
    """Return JSON-compatible metrics of how one fault affected availability.

    `stall` holds the fault, and the outages around the fault's start and end. `ok_times` has the
    sorted completion times of all successful operations.
    """
    fault = stall.fault
    return {
        "fault": fault.label,
        "kind": fault.kind,
        "start_ns": fault.start,
        "end_ns": fault.end if fault.ended else None,
        "after_start_ns": _time_to_next_ok(ok_times, fault.start),
        "after_end_ns": _time_to_next_ok(ok_times, fault.end) if fault.ended else None,
        "gap_at_start": _outage_durations(stall.at_start),
        "gap_at_end": _outage_durations(stall.at_end or {}),
    }


def _outage_durations(outages: Mapping[str, Outage]) -> dict[str, Nanos]:
    """Return the length of each outage in nanoseconds, keyed like "read_ns"."""
    return {f"{f}_ns": outage.length for f, outage in outages.items()}


def _summarize_stalls(fault_stalls: Sequence[FaultImpact]) -> dict[str, Any]:
    metrics: dict[str, Any] = {"count": len(fault_stalls)}
    for f in fault_stalls[0].at_start:
        lengths = [stall.at_start[f].length for stall in fault_stalls]
        metrics[f"{f}_median_ns"] = round(median(lengths))
        metrics[f"{f}_longest_ns"] = max(lengths)
    return metrics


def _time_to_next_ok(ok_times: Sequence[Nanos], since: Nanos) -> Nanos | None:
    """Return the time from `since` to the next ok completion, or None if there is none."""
    i = bisect_left(ok_times, since)
    return ok_times[i] - since if i < len(ok_times) else None
