"""Maelstrom's own checkers: echoes, broadcasts, final counts, and well-formed answers."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.intervals import runs
from weaklink.checker.base.op_queries import answered, calls_of
from weaklink.checker.base.violation import Rule, Violation, result_of, who
from weaklink.checker.workloads.independent import KeyByKey, OfKey, amount
from weaklink.checker.workloads.sets import EveryRead
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.history import Call, History

MALFORMED = "malformed"  # the code of an answer that lacks something


class Answers:
    """The checker `answers`: invalid where an answer was not what the protocol asks for."""

    name = "answers"

    def check(self, history: History, budget: Budget) -> Result:
        """Names the first such answer, and counts them."""
        listed = [call for call in history.calls if isinstance(call.last.error, (list, tuple))]
        wrong = [call for call in listed if call.last.code == MALFORMED]
        if not wrong:
            return Result(Verdict.VALID, data={MALFORMED: 0})
        first = wrong[0].last
        rule = Rule(
            Code.MALFORMED_RESPONSE, "malformed answer", f"{first.node} sent a malformed answer"
        )
        violation = Violation(rule, f"node {first.node} {first.error[1]}", wrong[0])
        more = f" ({len(wrong) - 1:,} more such answers)" if len(wrong) > 1 else ""
        cause = f"line {history.line(first.index)}: {violation.words}{more}"
        return result_of(history, [violation], {MALFORMED: len(wrong)}, cause=cause)


class OkFraction:
    """The checker `ok-fraction`: invalid where a smaller share of operations came out ok."""

    name = "ok-fraction"

    def __init__(self, least: float) -> None:
        self._least = least

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: the share."""
        fraction = sum(call.is_ok for call in history.calls) / max(len(history.calls), 1)
        data = {"ok-fraction": round(fraction, 5)}
        if fraction >= self._least:
            return Result(Verdict.VALID, None, data)
        cause = f"{fraction:.3%} of all operations came out ok, and not {self._least:.3%}"
        said = f"only {fraction:.1%} of all operations succeeded"
        return result_of(
            history, [Violation(Rule(Code.SUCCESS_RATE_TOO_LOW, "too few ok", said), cause)], data
        )


class Echo(KeyByKey):
    """The workload `echo`: invalid where an answer is not what was said."""

    name = "echo"
    fs = ("echo",)

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data`: how many `errors` there are."""
        heard = answered(calls, "echo")
        wrong = [call for call in heard if call.result != call.invoke.value]
        data = {"errors": len(wrong)}
        if not wrong:
            lacks = Code.NO_SUCCESSFUL_OPERATIONS.finding("nothing was echoed", operation="echo")
            return OfKey(data, lacks=None if heard else lacks)
        first = wrong[0]
        text = f"{who(first)} said {first.invoke.value!r} and heard {first.result!r}"
        said = f"{len(wrong):,} of {len(heard):,} echoes differed from what was sent"
        return OfKey(data, Violation(Rule(Code.WRONG_ECHO, "wrong echo", said), text, first))


class Broadcast(EveryRead):
    """The workload `broadcast`: as `set-full`, what is broadcast being added to a set."""

    name = "broadcast"

    def check(self, history: History, budget: Budget) -> Result:
        """Says also how long messages took until every read had them."""
        ops = [replace(op, f="add") if op.f == "broadcast" else op for op in history.ops]
        result = super().check(History(ops), budget)
        latencies = result.data.get("stable-latencies")
        if not latencies or result.verdict != Verdict.VALID:
            return result
        said = f"in every read after {latencies['0.5']} ms (median), {latencies['1']} ms (longest)"
        return replace(result, data=result.data | {"statement": said})


class LastSum(KeyByKey):
    """The workloads `g-counter` and `pn-counter`: `add` an amount; `read`, answered the sum.

    Only the last reads are judged, those that ask a node by its name: each is the sum of all that
    was acknowledged, and of some of what may have been added.
    """

    name = "counter"
    fs = ("add", "read")

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data`: the `acceptable` sums as ranges [lowest, highest], and the last reads that are
        `errors`."""
        adds = calls_of(calls, "add")
        known = sum(amount(call.invoke) for call in adds if call.is_ok)
        open_ = [amount(call.invoke) for call in adds if call.is_unsure]
        lowest, sums = known, 1  # bit i: lowest + i may be the sum
        for more in open_:
            sums |= sums << abs(more)
            lowest += min(more, 0)
        possible = {lowest + i for i in range(sums.bit_length()) if sums >> i & 1}
        last = [call for call in answered(calls, "read") if call.invoke.node is not UNSET]
        wrong = [call for call in last if amount(call.last) not in possible]
        data = {
            "acceptable": [list(run) for run in runs(possible)],
            "errors": [[call.last.node, call.result] for call in wrong],
        }
        if not wrong:
            lacks = Code.NO_FINAL_READ.finding("nobody read the counter at the end")
            return OfKey(data, lacks=None if last else lacks)
        first = wrong[0]
        ranges = ", ".join(f"{a}" if a == b else f"{a} to {b}" for a, b in data["acceptable"])
        text = f"{first.last.node} answered {first.result} at the end, and the sum is {ranges}"
        said = f"the counter ended at {first.result}, but the additions come to {ranges}"
        return OfKey(data, Violation(Rule(Code.WRONG_FINAL_SUM, "wrong sum", said), text, first))
