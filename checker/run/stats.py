"""Count operations by function, outcome, node and error."""

from __future__ import annotations

from msgspec import UNSET

from weaklink.checker.base.op_queries import count_sorted, group_by
from weaklink.checker.base.violation import result_from_violations
from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.clients.served import classify_operation
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import CLIENT_DIED, OK

INCOMPLETE = "open"  # The outcome of an operation that never completed.


class StatsChecker:
    """Collects operation counts. The verdict is unknown if no operation succeeded."""

    name = "stats"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Count the operations by `f` and outcome, by serving node, and by error code."""
        by_f = group_by(history.calls, lambda call: call.invoke.f)
        completions = [call.completion for call in history.calls if call.completion]
        data = {
            "count": len(history.calls),
            **count_sorted(map(_outcome_type, history.calls)),
            "by_f": {f: count_sorted(map(_outcome_type, by_f[f])) for f in sorted(by_f)},
            "by_node": count_sorted(
                str(op.node) for op in completions if op.node is not UNSET and op.type == OK
            ),
            "by_error": count_sorted(str(op.code) for op in completions if op.error is not UNSET),
        }
        if crashes := count_sorted(op.f for op in completions if op.error == CLIENT_DIED):
            data["client_crashes"] = crashes
        if "txn" in by_f:
            by_kind = group_by(by_f["txn"], lambda call: classify_operation(call.invoke))
            data["transactions"] = {
                kind: count_sorted(map(_outcome_type, by_kind[kind])) for kind in sorted(by_kind)
            }
        none_ok = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding("no operation succeeded")
        return result_from_violations(history, [], data, None if OK in data else none_ok)


def _outcome_type(call: Call) -> str:
    return INCOMPLETE if call.completion is None else call.completion.type
