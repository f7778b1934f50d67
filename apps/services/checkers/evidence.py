"""Check that the operations that a plan defines exercised the application."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec import Struct

from weaklink.apps.services.operation_report import (
    ASSERTION_FAILED,
    INCOMPARABLE,
    get_operation_report,
)
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.run.evidence import EvidenceChecker
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.schema import Thresholds


class DeclaredOperation(Struct, frozen=True):
    """What a plan says about one of its operations.

    Attributes:
        min_ok_ops: How often it must succeed. None means as often as the plan's thresholds say.
        dependencies: The operations that must succeed before it can be invoked.
        is_read: Whether it counts towards `thresholds.reads_per_node`. If no operation is a read,
            all of them count.
        expectation_count: How many of its requests have `expect`.
    """

    min_ok_ops: int | None = None
    dependencies: frozenset[str] = frozenset()
    is_read: bool = False
    expectation_count: int = 0


class ApplicationEvidenceChecker(EvidenceChecker):
    """Lets each operation have its own minimum, and depend on other operations."""

    def __init__(
        self,
        operations: Mapping[str, DeclaredOperation],
        thresholds: Thresholds,
        nodes: Sequence[NodeId],
        *,
        has_checks: bool,
    ) -> None:
        reads = [name for name, operation in operations.items() if operation.is_read]
        super().__init__(list(operations), thresholds, nodes, reads=reads, has_checks=has_checks)
        self._declared = operations

    def required_successes(self) -> dict[str, int]:
        required = super().required_successes()
        for name, operation in self._declared.items():
            if operation.min_ok_ops is not None:
                required[name] = operation.min_ok_ops
        return required

    def _has_assertions(self, history: History) -> bool:
        return super()._has_assertions(history) or any(
            call.last_op.code in (ASSERTION_FAILED, INCOMPARABLE)
            or get_operation_report(call.last_op).checks
            for call in history.calls
        )

    def _explain_never_invoked(self, name: str, succeeded: Counter[str]) -> Finding:
        dependencies = self._declared[name].dependencies
        blocked_by = sorted(other for other in dependencies if not succeeded[other])
        if not blocked_by:
            return super()._explain_never_invoked(name, succeeded)
        others = join_with_conjunction([f"`{other}`" for other in blocked_by], "and")
        return FindingCode.OPERATION_NEVER_INVOKED.finding(
            f"`{name}` was never invoked, because it needs a value from {others}, "
            "which never succeeded",
            remedy=f"Correct {others}, or {self._suggest_minimum(name, 0)}.",
            operation=name,
            blocked_by=blocked_by,
        )

    def _name_threshold(self, name: str) -> str:
        if self._declared[name].min_ok_ops is None:
            return super()._name_threshold(name)
        return "its `min_ok_ops`"


class PythonEvidenceChecker(ApplicationEvidenceChecker):
    """Suggests changes to the workload's code instead of the plan."""

    def _suggest_minimum(self, name: str, count: int) -> str:
        return f"decorate `{name}` with `@weaklink.operation(min_ok_ops={count})`"
