"""Measure outages and the time to recover from each fault."""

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

MIN_RECOVERY_TIME = 5 * SECOND  # Lower bound on the time that a system gets to recover.


class AvailabilityChecker:
    """Checks that the system recovers from faults, and that no outage is too long.

    Args:
        max_outage: The longest allowed time without an ok operation, as a duration such as "5s".
            None means no limit.
        recovery_time: The time after the last fault, in nanoseconds, by which every kind of
            operation and every node that worked before must work again. None disables this check.
        placement: The node of each client, which is needed to check individual nodes.
    """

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
        """Check the history, and measure its outages.

        The result's `data` has these keys, with times in nanoseconds:

        - `longest_ns`, `longest_from_ns`: the length and start of the longest outage.
        - `recovery`: for each fault, the time from its start and from its end to the next ok
          operation (None if there was none), and for each `f` the longest outage around both.
        - `without_ok`: the median and longest outage for each kind of fault and target.
        """
        ok_times = sorted(call.end_time for call in history.calls if call.is_ok)
        if not ok_times:
            return CheckResult.unknown(
                FindingCode.NO_SUCCESSFUL_OPERATIONS.finding("no operation succeeded"),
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
                f"no operation succeeded for {length}; {limit_text}",
            )
            message = (
                f"no operation succeeded for {length}, starting at "
                f"{format_duration(longest.start)}; {limit_text}"
            )
            fields = {
                "time_ns": longest.start,
                "duration_ns": longest.length,
                "limit_ns": self._max_outage,
            }
            return result_from_violations(history, [Violation(rule, message, fields=fields)], data)
        return CheckResult(Verdict.VALID, None, data)


def _recovery_metrics(stall: FaultImpact, ok_times: Sequence[Nanos]) -> dict[str, Any]:
    """Return one fault's times and the outages around its start and end, as JSON data.

    `ok_times` has the sorted completion times of all successful operations.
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
    """Map "<operation>_ns" to the length of that operation's outage, in nanoseconds."""
    return {f"{f}_ns": outage.length for f, outage in outages.items()}


def _summarize_stalls(fault_stalls: Sequence[FaultImpact]) -> dict[str, Any]:
    """Summarize the outages that began when the given faults started.

    The result has the number of faults (`times`), and the median and longest outage of each
    operation type, in nanoseconds.
    """
    metrics: dict[str, Any] = {"times": len(fault_stalls)}
    for f in fault_stalls[0].at_start:
        lengths = [stall.at_start[f].length for stall in fault_stalls]
        metrics[f"{f}_median_ns"] = round(median(lengths))
        metrics[f"{f}_longest_ns"] = max(lengths)
    return metrics


def _time_to_next_ok(ok_times: Sequence[Nanos], since: Nanos) -> Nanos | None:
    """Return the time from `since` to the next ok completion, or None if there is none."""
    i = bisect_left(ok_times, since)
    return ok_times[i] - since if i < len(ok_times) else None
