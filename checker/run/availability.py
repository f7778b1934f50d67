"""Availability: the longest time that nobody got an ok, and how soon after each fault they did."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.base.violation import ConsistencyRule, Violation, result_from_violations
from weaklink.checker.run.recovery import UNKNOWN_PLACEMENT, ClientPlacement, find_recovery_failure
from weaklink.harness.analysis.fault_intervals import find_fault_intervals
from weaklink.harness.analysis.outages import FaultImpact, Outage, find_fault_impacts, find_outages
from weaklink.harness.base.durations import SECOND, Nanos, format_duration, parse_duration
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history.history import History

MIN_RECOVERY_TIME = 5 * SECOND  # for a system to serve clients again, at least


class AvailabilityChecker:
    """The checker `availability`: invalid where a kind of operation or a node that had worked does
    not work again once all faults have been over for `recovery` (ns; None: it need not), or the
    longest outage is longer than `limit` (a duration; None: no limit). What is known of where the
    `clients` sit lets it judge nodes."""

    name = "availability"

    def __init__(
        self,
        max_outage: str | float | None = None,
        recovery_time: Nanos | None = 0,
        placement: ClientPlacement = UNKNOWN_PLACEMENT,
    ) -> None:
        self._max_outage = None if max_outage is None else parse_duration(max_outage)
        self._recovery_time = (
            None if recovery_time is None else max(recovery_time, MIN_RECOVERY_TIME)
        )
        self._placement = placement

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """`longest_ns` without an ok with its `longest_from_ns`; for each fault the ns from its
        start, and from its end, to the next ok (None: there was none), and for each f the longest
        time without an ok around its start and its end: what it took to recover. `without_ok` sums
        these up for each kind of fault and target: the median, the longest."""
        ok_times = sorted(call.end_time for call in history.calls if call.is_ok)
        if not ok_times:
            return CheckResult.unknown(
                FindingCode.NO_SUCCESSFUL_OPERATIONS.finding("no operation was answered ok"),
                {"ok": 0},
            )
        faults = find_fault_intervals(history)
        fault_stalls = find_fault_impacts(history, faults)
        by_fault = group_by(
            fault_stalls, lambda stall: f"{stall.fault.name} {stall.fault.target}".strip()
        )
        longest = max(find_outages(history), key=lambda o: o.length, default=Outage(0, 0))
        data: dict[str, Any] = {
            "ok": len(ok_times),
            "longest_ns": longest.length,
            "longest_from_ns": longest.start,
            "recovery": [_recovery_metrics(stall, ok_times) for stall in fault_stalls],
            "without_ok": {name: _summarize_stalls(by_fault[name]) for name in sorted(by_fault)},
        }
        if self._recovery_time is not None:
            if violation := find_recovery_failure(history, self._placement, self._recovery_time):
                return result_from_violations(history, [violation], data)
        if self._max_outage is not None and longest.length > self._max_outage:
            length, limit_text = (
                format_duration(longest.length),
                f"the limit is {format_duration(self._max_outage)}",
            )
            rule = ConsistencyRule(
                FindingCode.OUTAGE_TOO_LONG,
                "outage",
                f"no request succeeded for {length}; {limit_text}",
            )
            message = f"no operation was answered ok for {length} from {format_duration(longest.start)} on; {limit_text}"
            fields = {
                "time_ns": longest.start,
                "duration_ns": longest.length,
                "limit_ns": self._max_outage,
            }
            return result_from_violations(history, [Violation(rule, message, fields=fields)], data)
        return CheckResult(Verdict.VALID, None, data)


def _recovery_metrics(stall: FaultImpact, ok_times: Sequence[Nanos]) -> dict[str, Any]:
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
    return {f"{f}_ns": outage.length for f, outage in outages.items()}


def _summarize_stalls(fault_stalls: Sequence[FaultImpact]) -> dict[str, Any]:
    """How often one kind of fault hit one target. For each f, the median and the longest of the
    times without an ok around its start."""
    metrics: dict[str, Any] = {"times": len(fault_stalls)}
    for f in fault_stalls[0].at_start:
        lengths = [stall.at_start[f].length for stall in fault_stalls]
        metrics[f"{f}_median_ns"] = round(median(lengths))
        metrics[f"{f}_longest_ns"] = max(lengths)
    return metrics


def _time_to_next_ok(ok_times: Sequence[Nanos], since: Nanos) -> Nanos | None:
    """How long until the first ok at or after a time."""
    i = bisect_left(ok_times, since)
    return ok_times[i] - since if i < len(ok_times) else None
