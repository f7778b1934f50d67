"""Maelstrom's own checkers: echoes, broadcasts, final counts, and well-formed answers."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.intervals import consecutive_ranges
from weaklink.checker.base.op_queries import filter_calls, ok_calls
from weaklink.checker.base.violation import (
    ConsistencyRule,
    Violation,
    format_process,
    result_from_violations,
)
from weaklink.checker.workloads.independent import IndependentChecker, KeyResult, parse_amount
from weaklink.checker.workloads.sets import SetFullChecker
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history.history import Call, History

MALFORMED = "malformed"  # the code of an answer that lacks something


class WellFormedResponseChecker:
    """The checker `answers`: invalid where an answer was not what the protocol asks for."""

    name = "answers"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Names the first such answer, and counts them."""
        with_details = [
            call for call in history.calls if isinstance(call.last_op.error, (list, tuple))
        ]
        malformed = [call for call in with_details if call.last_op.code == MALFORMED]
        if not malformed:
            return CheckResult(Verdict.VALID, data={MALFORMED: 0})
        first = malformed[0].last_op
        rule = ConsistencyRule(
            FindingCode.MALFORMED_RESPONSE,
            "malformed answer",
            f"{first.node} sent a malformed answer",
        )
        violation = Violation(rule, f"node {first.node} {first.error[1]}", malformed[0])
        suffix = f" ({len(malformed) - 1:,} more such answers)" if len(malformed) > 1 else ""
        cause = f"line {history.line_number(first.index)}: {violation.message}{suffix}"
        return result_from_violations(
            history, [violation], {MALFORMED: len(malformed)}, cause=cause
        )


class OkFractionChecker:
    """The checker `ok-fraction`: invalid where a smaller share of operations came out ok."""

    name = "ok-fraction"

    def __init__(self, min_fraction: float) -> None:
        self._min_fraction = min_fraction

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """`data`: the share."""
        fraction = sum(call.is_ok for call in history.calls) / max(len(history.calls), 1)
        data = {"ok-fraction": round(fraction, 5)}
        if fraction >= self._min_fraction:
            return CheckResult(Verdict.VALID, None, data)
        cause = f"{fraction:.3%} of all operations came out ok, and not {self._min_fraction:.3%}"
        headline = f"only {fraction:.1%} of all operations succeeded"
        return result_from_violations(
            history,
            [
                Violation(
                    ConsistencyRule(FindingCode.SUCCESS_RATE_TOO_LOW, "too few ok", headline), cause
                )
            ],
            data,
        )


class EchoChecker(IndependentChecker):
    """The workload `echo`: invalid where an answer is not what was said."""

    name = "echo"
    operations = ("echo",)

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """`data`: how many `errors` there are."""
        echoes = ok_calls(calls, "echo")
        mismatches = [call for call in echoes if call.result != call.invoke.value]
        data = {"errors": len(mismatches)}
        if not mismatches:
            no_echoes = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
                "nothing was echoed", operation="echo"
            )
            return KeyResult(data, unknown_reason=None if echoes else no_echoes)
        first = mismatches[0]
        message = f"{format_process(first)} said {first.invoke.value!r} and heard {first.result!r}"
        headline = f"{len(mismatches):,} of {len(echoes):,} echoes differed from what was sent"
        return KeyResult(
            data,
            Violation(
                ConsistencyRule(FindingCode.WRONG_ECHO, "wrong echo", headline), message, first
            ),
        )


class BroadcastChecker(SetFullChecker):
    """The workload `broadcast`: as `set-full`, what is broadcast being added to a set."""

    name = "broadcast"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Says also how long messages took until every read had them."""
        ops = [replace(op, f="add") if op.f == "broadcast" else op for op in history.ops]
        result = super().check(History(ops), budget)
        latencies = result.data.get("stable-latencies")
        if not latencies or result.verdict != Verdict.VALID:
            return result
        statement = (
            f"in every read after {latencies['0.5']} ms (median), {latencies['1']} ms (longest)"
        )
        return replace(result, data=result.data | {"statement": statement})


class FinalSumChecker(IndependentChecker):
    """The workloads `g-counter` and `pn-counter`: `add` an amount; `read`, answered the sum.

    Only the last reads are judged, those that ask a node by its name: each is the sum of all that
    was acknowledged, and of some of what may have been added.
    """

    name = "counter"
    operations = ("add", "read")

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """`data`: the `acceptable` sums as ranges [lowest, highest], and the last reads that are
        `errors`."""
        adds = filter_calls(calls, "add")
        acked_sum = sum(parse_amount(call.invoke) for call in adds if call.is_ok)
        indeterminate = [parse_amount(call.invoke) for call in adds if call.is_indeterminate]
        lowest, sum_bits = acked_sum, 1  # bit i: lowest + i may be the sum
        for delta in indeterminate:
            sum_bits |= sum_bits << abs(delta)
            lowest += min(delta, 0)
        possible = {lowest + i for i in range(sum_bits.bit_length()) if sum_bits >> i & 1}
        final_reads = [call for call in ok_calls(calls, "read") if call.invoke.node is not UNSET]
        bad_reads = [call for call in final_reads if parse_amount(call.last_op) not in possible]
        data = {
            "acceptable": [list(run) for run in consecutive_ranges(possible)],
            "errors": [[call.last_op.node, call.result] for call in bad_reads],
        }
        if not bad_reads:
            no_final_read = FindingCode.NO_FINAL_READ.finding("nobody read the counter at the end")
            return KeyResult(data, unknown_reason=None if final_reads else no_final_read)
        first = bad_reads[0]
        ranges = ", ".join(f"{a}" if a == b else f"{a} to {b}" for a, b in data["acceptable"])
        message = (
            f"{first.last_op.node} answered {first.result} at the end, and the sum is {ranges}"
        )
        headline = f"the counter ended at {first.result}, but the additions come to {ranges}"
        return KeyResult(
            data,
            Violation(
                ConsistencyRule(FindingCode.WRONG_FINAL_SUM, "wrong sum", headline), message, first
            ),
        )
