"""Checkers for Maelstrom's workloads: echo, broadcast, counters and well-formed responses."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.intervals import consecutive_ranges
from weaklink.checker.base.op_queries import filter_calls, ok_calls
from weaklink.checker.base.violation import (
    Violation,
    format_process,
    name_calls,
    result_from_violations,
)
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.properties.per_key_base import IndependentChecker, KeyResult, parse_amount
from weaklink.checker.properties.sets import SetFullChecker
from weaklink.harness.analysis.ledger import list_workload_calls
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import values_equal

MALFORMED = "malformed"  # The error code of a response that violates the protocol.


class WellFormedResponseChecker:
    """Checks that every response conforms to Maelstrom's protocol."""

    name = "answers"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Report the first malformed response, and count all of them."""
        with_details = [
            call for call in history.calls if isinstance(call.last_op.error, (list, tuple))
        ]
        malformed = [call for call in with_details if call.last_op.code == MALFORMED]
        if not malformed:
            return CheckResult(Verdict.VALID, data={MALFORMED: 0})
        first = malformed[0].last_op
        rule = FindingCode.MALFORMED_RESPONSE.rule.reword(
            headline=f"{first.node} sent a malformed response"
        )
        message = f"node {first.node} {first.error[1]}"
        note = (
            "Every response must follow Maelstrom's protocol. The response to A did not, so the "
            "client cannot tell the outcome, and A is drawn as unanswered."
        )
        violation = Violation(rule, message, malformed[0], notes=[note])
        suffix = f" ({len(malformed) - 1:,} more such responses)" if len(malformed) > 1 else ""
        cause = f"line {history.line_number(first.index)}: {violation.message}{suffix}"
        return result_from_violations(
            history, [violation], {MALFORMED: len(malformed)}, cause=cause
        )


class OkFractionChecker:
    """Checks that at least `min_fraction` of all operations succeeded."""

    name = "ok-fraction"

    def __init__(self, min_fraction: float) -> None:
        self._min_fraction = min_fraction

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        calls = list_workload_calls(history)
        fraction = sum(call.is_ok for call in calls) / max(len(calls), 1)
        data = {"ok-fraction": round(fraction, 5)}
        if fraction >= self._min_fraction:
            return CheckResult(Verdict.VALID, None, data)
        cause = (
            f"{fraction:.3%} of all operations succeeded, but {self._min_fraction:.3%} is required"
        )
        headline = f"only {fraction:.1%} of all operations succeeded"
        return result_from_violations(
            history,
            [
                Violation(
                    FindingCode.SUCCESS_RATE_TOO_LOW.rule.reword(headline=headline),
                    cause,
                )
            ],
            data,
        )


class EchoChecker(IndependentChecker):
    """Checks the `echo` workload: each response must equal its request."""

    name = "echo"
    operations = ("echo",)

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Compare each response with its request. `data["errors"]` counts the mismatches."""
        echoes = ok_calls(calls, "echo")
        mismatches = [
            call for call in echoes if not values_equal(_echoed_value(call), call.invoke.value)
        ]
        data = {"errors": len(mismatches)}
        if not mismatches:
            no_echoes = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
                "nothing was echoed", operation="echo"
            )
            return KeyResult(data, unknown_reason=None if echoes else no_echoes)
        first = mismatches[0]
        message = (
            f"{format_process(first)} sent {first.invoke.value!r} and received {first.result!r}"
        )
        headline = f"{len(mismatches):,} of {len(echoes):,} echoes differed from what was sent"
        note = (
            "An echo must return what was sent, whatever else happens. A sent "
            f"{format_value(first.invoke.value)}, but got {format_value(_echoed_value(first))}."
        )
        rule = FindingCode.WRONG_ECHO.rule.reword(headline=headline)
        return KeyResult(data, Violation(rule, message, first, notes=[note]))


def _echoed_value(call: Call) -> object:
    """Return the value that an echo returned. Maelstrom's own histories have the whole message."""
    body = call.result
    is_message = isinstance(body, dict) and body.get("type") == "echo_ok"
    return body.get("echo") if is_message and not values_equal(body, call.invoke.value) else body


class BroadcastChecker(SetFullChecker):
    """Checks the `broadcast` workload as `set-full`, treating each broadcast as an add."""

    name = "broadcast"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that no broadcast message was lost, and report the time until all reads had it."""
        ops = [replace(op, f="add") if op.f == "broadcast" else op for op in history.ops]
        result = super().check(
            History(ops, line_numbers=history.line_numbers, is_timed=history.is_timed), budget
        )
        latencies = result.data.get("stable-latencies")
        if not latencies or result.verdict != Verdict.VALID:
            return result
        statement = (
            f"messages became visible to all reads after {latencies['0.5']} ms (median), "
            f"{latencies['1']} ms (longest)"
        )
        return replace(result, data=result.data | {"statement": statement})


class FinalSumChecker(IndependentChecker):
    """Checks the `g-counter` and `pn-counter` workloads.

    `add` takes an amount, and `read` returns the sum. Only the final reads are checked, which are
    those marked `final?`, as in Maelstrom's own histories, or else the last one that was addressed
    to each node, if no add followed it. Each must equal the sum of all acknowledged adds and some
    subset of the indeterminate ones.
    """

    name = "counter"
    operations = ("add", "read")

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that each node's final read of the counter is a possible sum of the adds.

        The result's `data` has the `acceptable` sums as `[lowest, highest]` ranges, and the invalid
        reads as `errors`.
        """
        adds = filter_calls(calls, "add")
        acked_sum = sum(parse_amount(call.invoke) for call in adds if call.is_ok)
        indeterminate = [parse_amount(call.invoke) for call in adds if call.is_indeterminate]
        # Bit i is set if `lowest + i` is a possible sum.
        lowest = acked_sum
        sum_bits = 1
        for delta in indeterminate:
            sum_bits |= sum_bits << abs(delta)
            lowest += min(delta, 0)
        possible = {lowest + i for i in range(sum_bits.bit_length()) if sum_bits >> i & 1}

        marked = {index for index, fields in history.details.items() if fields.get("final?")}
        reads = ok_calls(calls, "read")
        if marked:
            final_reads = [
                call for call in reads if marked & {call.invoke.index, call.last_op.index}
            ]
        else:
            last_add = max((add.invoke.index for add in adds), default=-1)
            late_reads = [call for call in reads if call.invoke.index > last_add]
            by_node = {call.invoke.node: call for call in late_reads}
            final_reads = [call for node, call in by_node.items() if node is not UNSET]
        bad_reads = [call for call in final_reads if parse_amount(call.last_op) not in possible]
        data = {
            "acceptable": [list(run) for run in consecutive_ranges(possible)],
            "errors": [[call.served_by or None, call.result] for call in bad_reads],
        }
        if not bad_reads:
            no_final_read = FindingCode.NO_FINAL_READ.finding(
                "no client read the counter at the end"
            )
            return KeyResult(data, unknown_reason=None if final_reads else no_final_read)

        first = bad_reads[0]
        ranges = ", ".join(
            f"{low}" if low == high else f"{low} to {high}" for low, high in data["acceptable"]
        )
        message = (
            f"{first.served_by or format_process(first)} returned {first.result} at the end, but "
            f"the sum of the additions is {ranges}"
        )
        headline = f"the counter ended at {first.result}, but the additions come to {ranges}"
        rule = FindingCode.WRONG_FINAL_SUM.rule.reword(headline=headline)
        additions = [call for call in adds if not call.is_failed]
        note = f"The counter starts at 0, and all acknowledged additions come to {acked_sum:,}."
        if indeterminate:
            note += f" {pluralize(len(indeterminate), 'addition')} without an answer may count too."
        note += (
            f" {name_calls(first, *additions)[0]} is a final read, which may no longer lag. So it "
            f"had to return {ranges}, but it returned {first.result}."
        )
        return KeyResult(data, Violation(rule, message, first, additions, notes=[note]))
