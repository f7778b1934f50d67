"""Check that a workload without checkers exercised the system, and that something checked it.

A built-in workload has its own checkers, to which `ThresholdChecker` applies the plan's thresholds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from msgspec import UNSET

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.run.thresholds import suggest_lower_thresholds
from weaklink.harness.analysis.operation_counts import count_operations
from weaklink.harness.base.text import pluralize, truncate_end
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import ASSERTION_F
from weaklink.harness.plan.schema import Thresholds
from weaklink.nemesis.recorded.intervals import find_fault_intervals

MAX_ERRORS_SHOWN = 3
MAX_ERROR_DETAIL_CHARS = 60


class EvidenceChecker:
    """Gives the verdict unknown if a workload that defines no checkers proved too little.

    By default, each operation must succeed once. The defaults of the built-in workloads do not
    apply, because a correct application may sell out, or stop while its only database is down.

    Args:
        operations: The names of the workload's operations.
        thresholds: The plan's thresholds. Only those that the plan sets apply.
        nodes: The nodes that clients send requests to.
        reads: The operations that count towards `thresholds.reads_per_node`. If there are none,
            all operations count.
        has_checks: Whether the plan has a property, or names any other check.
    """

    name = "evidence"

    def __init__(
        self,
        operations: Sequence[str],
        thresholds: Thresholds,
        nodes: Sequence[NodeId],
        *,
        reads: Collection[str],
        has_checks: bool,
    ) -> None:
        self._operations = operations
        self._thresholds = thresholds
        self._nodes = nodes
        self._reads = reads
        self._has_checks = has_checks

    def required_successes(self) -> dict[str, int]:
        """Return how often each operation must succeed."""
        minimum = 1 if self._thresholds.min_ok_ops is UNSET else self._thresholds.min_ok_ops
        return dict.fromkeys(self._operations, minimum)

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that the run did enough successful work for its verdict to be meaningful.

        If it did not, the verdict is unknown. Each finding in the result then describes one
        shortfall and its remedy.
        """
        findings = (
            *self._check_operations(history),
            *self._check_reads(history),
            *self._check_faults(history),
        )
        if not self._has_checks and not self._has_assertions(history):
            message = "nothing checks the results of the operations"
            findings += (FindingCode.NOTHING_CHECKED.finding(message),)
        if not findings:
            return CheckResult(Verdict.VALID)
        return CheckResult(Verdict.UNKNOWN, "; ".join(map(str, findings)), findings=findings)

    def _has_assertions(self, history: History) -> bool:
        """Return whether an assertion about a result was evaluated during the run."""
        return bool(history.observations(ASSERTION_F))

    def _check_operations(self, history: History) -> Iterator[Finding]:
        """Yield a finding for each type of operation that succeeded too few times.

        Operations that were invoked come first. Their failures often explain why dependent
        operations were never invoked.
        """
        calls = group_by(history.calls, lambda call: call.invoke.f)
        succeeded = Counter(call.invoke.f for call in history.calls if call.is_ok)
        required = self.required_successes()
        for name in sorted(self._operations, key=lambda name: name not in calls):
            minimum = required[name]
            if succeeded[name] >= minimum:
                continue
            if succeeded[name]:
                yield FindingCode.TOO_FEW_OPERATIONS.finding(
                    f"{pluralize(succeeded[name], f'`{name}` operation')} succeeded, but "
                    f"{self._name_threshold(name)} requires {minimum:,}",
                    remedy="Increase --time-limit. If so few are expected, "
                    f"{self._suggest_minimum(name, succeeded[name])}.",
                    operation=name,
                    threshold="min_ok_ops",
                )
            elif name in calls:
                yield _explain_failures(name, calls[name], self._suggest_minimum(name, 0))
            else:
                yield self._explain_never_invoked(name, succeeded)

    def _explain_never_invoked(self, name: str, succeeded: Counter[str]) -> Finding:
        """Return the finding for an operation, given how often each other one has succeeded."""
        make_optional = self._suggest_minimum(name, 0)
        return FindingCode.OPERATION_NEVER_INVOKED.finding(
            f"`{name}` was never invoked",
            remedy=f"Increase --time-limit or its `weight`. If it is rare, {make_optional}.",
            operation=name,
            blocked_by=[],
        )

    def _name_threshold(self, name: str) -> str:
        return "`thresholds.min_ok_ops`"

    def _suggest_minimum(self, name: str, count: int) -> str:
        return f"set `min_ok_ops: {count}` on the operation `{name}`"

    def _check_reads(self, history: History) -> Iterator[Finding]:
        """Yield a finding for each node that served fewer reads than the plan requires."""
        minimum = self._thresholds.reads_per_node
        if minimum is UNSET:
            return
        reads = self._reads or self._operations
        served = Counter(
            call.served_by for call in history.calls if call.is_ok and call.invoke.f in reads
        )
        uses_other_service = served and served.keys().isdisjoint(self._nodes)
        for node in sorted(served) if uses_other_service else self._nodes:
            if served[node] < minimum:
                yield FindingCode.TOO_FEW_OPERATIONS.finding(
                    f"{node} served {pluralize(served[node], 'read')}, but "
                    f"`thresholds.reads_per_node` requires {minimum:,}",
                    remedy=suggest_lower_thresholds({"reads_per_node": served[node]}),
                    node=node,
                    threshold="reads_per_node",
                )

    def _check_faults(self, history: History) -> Iterator[Finding]:
        """Yield a finding for each kind of fault during which too few operations succeeded."""
        minimum = self._thresholds.min_ok_ops_during_faults
        if minimum is UNSET or not minimum:
            return
        for kind, faults in group_by(find_fault_intervals(history), lambda f: f.kind).items():
            count = sum(c.ok_during_faults for c in count_operations(history, faults).values())
            if count < minimum:
                yield FindingCode.TOO_FEW_OPERATIONS.finding(
                    f"{pluralize(count, 'operation')} succeeded during `{kind}` faults, but "
                    f"`thresholds.min_ok_ops_during_faults` requires {minimum:,}",
                    remedy=suggest_lower_thresholds({"min_ok_ops_during_faults": count}),
                    fault=kind,
                    threshold="min_ok_ops_during_faults",
                )


def _explain_failures(name: str, calls: Sequence[Call], make_optional: str) -> Finding:
    """Return the finding for an operation whose `calls` all failed, with its most common errors."""
    by_code = group_by(
        calls, lambda call: str(call.last_op.code or "no-error") if call.completion else "open"
    )
    codes = sorted(by_code, key=lambda code: -len(by_code[code]))
    errors = ", ".join(
        f"{len(by_code[code]):,} x {code}{_quote_error_detail(by_code[code][0])}"
        for code in codes[:MAX_ERRORS_SHOWN]
    )
    return FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
        f"`{name}` never succeeded: {errors}",
        remedy=f"Correct the request. If it is meant to be rejected, {make_optional}.",
        operation=name,
        errors={code: len(by_code[code]) for code in codes},
    )


def _quote_error_detail(call: Call) -> str:
    """Return a space and the quoted text that accompanies a call's error code, or ""."""
    error = call.last_op.error
    parts = error[1:] if isinstance(error, (list, tuple)) else ()
    detail = " ".join(" ".join(map(str, parts)).split())
    return f" '{truncate_end(detail, MAX_ERROR_DETAIL_CHARS)}'" if detail else ""
