"""Availability: the longest time that nobody got an ok, and how soon after each fault they did."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any

from weaklink.checker.base.op_queries import grouped
from weaklink.checker.base.violation import Rule, Violation, result_of
from weaklink.checker.run.recovery import ANYWHERE, Clients, not_served_again
from weaklink.harness.analysis.fault_intervals import intervals
from weaklink.harness.analysis.outages import Outage, Stall, outages, stalls
from weaklink.harness.base.durations import SECOND, Nanos, duration, show
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.history import History

PATIENCE = 5 * SECOND  # for a system to serve clients again, at least


class Availability:
    """The checker `availability`: invalid where a kind of operation or a node that had worked does
    not work again once all faults have been over for `recovery` (ns; None: it need not), or the
    longest outage is longer than `limit` (a duration; None: no limit). What is known of where the
    `clients` sit lets it judge nodes."""

    name = "availability"

    def __init__(
        self,
        limit: str | float | None = None,
        recovery: Nanos | None = 0,
        clients: Clients = ANYWHERE,
    ) -> None:
        self._limit = None if limit is None else duration(limit)
        self._recovery = None if recovery is None else max(recovery, PATIENCE)
        self._clients = clients

    def check(self, history: History, budget: Budget) -> Result:
        """`longest_ns` without an ok with its `longest_from_ns`; for each fault the ns from its
        start, and from its end, to the next ok (None: there was none), and for each f the longest
        time without an ok around its start and its end: what it took to recover. `without_ok` sums
        these up for each kind of fault and target: the median, the longest."""
        oks = sorted(call.end for call in history.calls if call.is_ok)
        if not oks:
            return Result.unknown(
                Code.NO_SUCCESSFUL_OPERATIONS.finding("no operation was answered ok"), {"ok": 0}
            )
        faults = intervals(history)
        around_faults = stalls(history, faults)
        alike = grouped(around_faults, lambda one: f"{one.fault.name} {one.fault.target}".strip())
        worst = max(outages(history), key=lambda o: o.length, default=Outage(0, 0))
        data: dict[str, Any] = {
            "ok": len(oks),
            "longest_ns": worst.length,
            "longest_from_ns": worst.start,
            "recovery": [_recovery(stall, oks) for stall in around_faults],
            "without_ok": {name: _summed(alike[name]) for name in sorted(alike)},
        }
        if self._recovery is not None:
            if silent := not_served_again(history, self._clients, self._recovery):
                return result_of(history, [silent], data)
        if self._limit is not None and worst.length > self._limit:
            length, limit = show(worst.length), f"the limit is {show(self._limit)}"
            rule = Rule(
                Code.OUTAGE_TOO_LONG, "outage", f"no request succeeded for {length}; {limit}"
            )
            words = (
                f"no operation was answered ok for {length} from {show(worst.start)} on; {limit}"
            )
            fields = {"time_ns": worst.start, "duration_ns": worst.length, "limit_ns": self._limit}
            return result_of(history, [Violation(rule, words, fields=fields)], data)
        return Result(Verdict.VALID, None, data)


def _recovery(stall: Stall, oks: Sequence[Nanos]) -> dict[str, Any]:
    fault = stall.fault
    return {
        "fault": fault.label,
        "kind": fault.kind,
        "start_ns": fault.start,
        "end_ns": fault.end if fault.ended else None,
        "after_start_ns": _next(oks, fault.start),
        "after_end_ns": _next(oks, fault.end) if fault.ended else None,
        "gap_at_start": _lengths(stall.begun),
        "gap_at_end": _lengths(stall.ended or {}),
    }


def _lengths(outages: Mapping[str, Outage]) -> dict[str, Nanos]:
    return {f"{f}_ns": outage.length for f, outage in outages.items()}


def _summed(alike: Sequence[Stall]) -> dict[str, Any]:
    """How often one kind of fault hit one target. For each f, the median and the longest of the
    times without an ok around its start."""
    figures: dict[str, Any] = {"times": len(alike)}
    for f in alike[0].begun:
        lengths = [stall.begun[f].length for stall in alike]
        figures[f"{f}_median_ns"] = round(median(lengths))
        figures[f"{f}_longest_ns"] = max(lengths)
    return figures


def _next(oks: Sequence[Nanos], since: Nanos) -> Nanos | None:
    """How long until the first ok at or after a time."""
    place = bisect_left(oks, since)
    return oks[place] - since if place < len(oks) else None
