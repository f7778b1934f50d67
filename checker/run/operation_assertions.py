"""Report the `assert` statements that failed inside the operations of a Python workload."""

from __future__ import annotations

from weaklink.checker.base.violation import ConsistencyRule, Violation, result_from_violations
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.history.history import History
from weaklink.harness.properties.python_declarations import ASSERTION_FAILED, UNEXPLAINED_EXCEPTION


class OperationAssertionChecker:
    """Finds a violation if an assertion failed in an operation, and no outage explains that.

    Another exception after successful requests makes the verdict unknown. It shows either a
    wrong response or a bug in the workload.
    """

    name = "operation-assertions"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Report the first operation whose assertion failed, and the number of such operations."""
        failed = [call for call in history.calls if call.last_op.code == ASSERTION_FAILED]
        if not failed:
            return _check_exceptions(history)
        first = failed[0]
        name, detail = first.invoke.f, str(first.last_op.error[-1])
        headline = f"an assertion in `{name}` failed: {detail}"
        rule = ConsistencyRule(FindingCode.OPERATION_ASSERTION_FAILED, "assertion failed", headline)
        message = f"{detail} (assertions failed in {pluralize(len(failed), 'operation')})"
        violation = Violation(rule, message, first, fields={"operation": name})
        return result_from_violations(history, [violation], {"failed": len(failed)})


def _check_exceptions(history: History) -> CheckResult:
    raised = [call for call in history.calls if call.last_op.code == UNEXPLAINED_EXCEPTION]
    if not raised:
        return CheckResult(Verdict.VALID)
    message = (
        f"{pluralize(len(raised), 'operation')} raised an exception although no request "
        f"failed, first `{raised[0].invoke.f}`: {raised[0].last_op.error[-1]} (use `assert` if "
        "the response was wrong; if it is expected, raise TimeoutError or weaklink.Rejected)"
    )
    finding = FindingCode.OPERATION_EXCEPTION_UNEXPLAINED.finding(message)
    return CheckResult(Verdict.UNKNOWN, message, findings=(finding,))
