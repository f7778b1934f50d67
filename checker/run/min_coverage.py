"""Turns a valid verdict into unknown if the history shows less than the plan requires."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Sequence

from weaklink.checker.base.intervals import Span, union
from weaklink.checker.run.recovery import READS
from weaklink.harness.analysis.fault_intervals import Minority, intervals, minorities
from weaklink.harness.contracts.checker import Budget, Checker, Result, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.schema import Thresholds


def _late(history: History) -> list[str]:
    """Whether time was too short: most operations that were not ok had no answer in time."""
    errors = [call.last.error for call in history.calls if call.completion and not call.is_ok]
    late = sum(error == "timeout" for error in errors)
    return [f"{late} had no answer in time"] if late > len(errors) / 2 else []


def _is_hopeless(time: Span, without: Sequence[Minority]) -> bool:
    """Whether no majority was up for most of a time: no correct system need serve then."""
    start, end = time
    return 2 * sum(max(0, min(end, m.end) - max(start, m.start)) for m in without) > end - start


class Required:
    """A checker whose valid verdict counts only above a plan's `thresholds`.

    `fs` are the operations that must have come out ok, `nodes` those that must have answered reads.
    Invalid stays invalid: a contradiction needs no more evidence than itself.
    """

    def __init__(
        self,
        checker: Checker,
        thresholds: Thresholds,
        fs: Sequence[str],
        nodes: Sequence[NodeId],
    ) -> None:
        self.checker = checker
        self.name = checker.name
        self._thresholds = thresholds
        self._fs = tuple(fs)
        self._nodes = tuple(nodes)

    def check(self, history: History, budget: Budget) -> Result:
        """The inner checker's result, or `unknown: too little observed: ...`."""
        result = self.checker.check(history, budget)
        if result.verdict != Verdict.VALID:
            return result
        lacks = self.lacks(history)
        if not lacks:
            return result
        lacks += _late(history)
        message = f"too little observed: {'; '.join(lacks)}"
        succeeded = Counter(call.invoke.f for call in history.calls if call.is_ok)
        finding = Code.TOO_FEW_OPERATIONS.finding(message, succeeded=dict(succeeded))
        return Result.unknown(finding, result.data)

    def lacks(self, history: History) -> list[str]:
        """What is below the requirement, each in words."""
        oks = [call.last for call in history.calls if call.is_ok]
        by_f = Counter(op.f for op in oks)
        by_node = Counter(op.node for op in oks if op.f in READS)
        need = self._thresholds
        lacks = [
            f"{by_f[f]} of {need.min_ok_ops} ok operations {f!r}"
            for f in sorted(self._fs)
            if by_f[f] < need.min_ok_ops
        ]
        if any(f in READS for f in self._fs):
            lacks += [
                f"{by_node[node]} of {need.reads_per_node} ok reads answered by {node}"
                for node in self._nodes
                if by_node[node] < need.reads_per_node
            ]
        return lacks + self._idle_faults(history)

    def _idle_faults(self, history: History) -> list[str]:
        """Kinds of fault during which too little came out ok."""
        faults = intervals(history)
        without = minorities(faults, self._nodes)
        need = self._thresholds.min_ok_ops_during_faults
        oks = sorted(call.end for call in history.calls if call.is_ok)
        lacks = []
        for kind in dict.fromkeys(fault.kind for fault in faults):
            of_kind = [(fault.start, fault.end) for fault in faults if fault.kind == kind]
            count = sum(
                bisect_right(oks, end) - bisect_left(oks, start) for start, end in union(of_kind)
            )
            if count < need and not all(_is_hopeless(time, without) for time in of_kind):
                lacks.append(f"{count} of {need} ok operations during {kind}")
        return lacks
