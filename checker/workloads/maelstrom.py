"""What Maelstrom checks beside Jepsen's workloads: echoes, broadcasts, and counters that agree in
the end; and that answers have the form that its protocol asks for."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.calls import answered
from weaklink.checker.violation import Violation, anomaly, who
from weaklink.checker.workloads.judge import Finding, judge, number
from weaklink.checker.workloads.sets import EveryRead
from weaklink.harness.contracts.checker import INVALID, VALID, Budget, Result
from weaklink.harness.history import Call, History

MALFORMED = "malformed"  # the code of an answer that lacks something


class Answers:
    """The checker `answers`: invalid where an answer was not what the protocol asks for."""

    name = "answers"

    def check(self, history: History, budget: Budget) -> Result:
        """Names the first such answer, and counts them."""
        wrong = [
            call
            for call in history.calls
            if (done := call.completion) is not None
            and isinstance(done.error, (list, tuple))
            and done.error[0] == MALFORMED
        ]
        if not wrong:
            return Result(VALID, data={MALFORMED: 0})
        first = wrong[0].last
        drawn = anomaly(history, wrong[0], (), (), f"node {first.node} {first.error[1]}")
        cause = f"line {history.line(first.index)}: node {first.node} {first.error[1]}"
        more = f" ({len(wrong) - 1:,} more such answers)" if len(wrong) > 1 else ""
        drawn = replace(
            drawn, name="malformed answer", headline=f"{first.node} sent a malformed answer"
        )
        return Result(INVALID, cause + more, {MALFORMED: len(wrong)}, (drawn,))


class OkFraction:
    """The checker `ok-fraction`: invalid where a smaller share of operations came out ok."""

    name = "ok-fraction"

    def __init__(self, least: float) -> None:
        self._least = least

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: the share."""
        share = len(answered(history.calls, *{call.invoke.f for call in history.calls}))
        fraction = share / max(len(history.calls), 1)
        data = {"ok-fraction": round(fraction, 5)}
        if fraction >= self._least:
            return Result(VALID, None, data)
        cause = f"{fraction:.3%} of all operations came out ok, and not {self._least:.3%}"
        said = f"only {fraction:.1%} of all operations succeeded"
        return Result(INVALID, cause, data, headline=said)


class Echo:
    """The workload `echo`: invalid where an answer is not what was said."""

    name = "echo"

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: how many `errors` there are."""
        return judge(history, budget, ("echo",), _echoes)


def _echoes(calls: Sequence[Call]) -> Finding:
    heard = answered(calls, "echo")
    wrong = [call for call in heard if call.result != call.invoke.value]
    data = {"errors": len(wrong)}
    if not wrong:
        return Finding(data, lacks=None if heard else "nothing was echoed")
    first = wrong[0]
    text = f"{who(first)} said {first.invoke.value!r} and heard {first.result!r}"
    said = f"{len(wrong):,} of {len(heard):,} echoes differed from what was sent"
    return Finding(data, Violation("wrong echo", first, (), (), text, said))


class Broadcast(EveryRead):
    """The workload `broadcast`: as `set-full`, what is broadcast being added to a set."""

    name = "broadcast"

    def check(self, history: History, budget: Budget) -> Result:
        """Says also how long messages took until every read had them."""
        ops = [replace(op, f="add") if op.f == "broadcast" else op for op in history.ops]
        result = super().check(History(ops), budget)
        latencies = result.data.get("stable-latencies")
        if not latencies or result.verdict != VALID:
            return result
        said = f"in every read after {latencies['0.5']} ms (median), {latencies['1']} ms (longest)"
        return replace(result, data=result.data | {"statement": said})


class LastSum:
    """The workloads `g-counter` and `pn-counter`: `add` an amount; `read`, answered the sum.

    Only the last reads are judged, those that ask a node by its name: each is the sum of all that
    was acknowledged, and of some of what may have been added.
    """

    name = "counter"

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: the `acceptable` sums as ranges [lowest, highest], and the last reads that are
        `errors`."""
        return judge(history, budget, ("add", "read"), _last_sums)


def _last_sums(calls: Sequence[Call]) -> Finding:
    adds = [call for call in calls if call.invoke.f == "add"]
    known = sum(number(call.invoke) for call in adds if call.is_ok)
    open_ = [number(call.invoke) for call in adds if call.is_unsure]
    lowest, sums = known, 1  # bit i: lowest + i may be the sum
    for amount in open_:
        sums |= sums << abs(amount)
        lowest += min(amount, 0)
    last = [call for call in answered(calls, "read") if call.invoke.node is not UNSET]
    wrong = [
        call for call in last if (above := number(call.last) - lowest) < 0 or not sums >> above & 1
    ]
    data = {
        "acceptable": [[lowest + a, lowest + b] for a, b in _runs(sums)],
        "errors": [[call.last.node, call.result] for call in wrong],
    }
    if not wrong:
        return Finding(data, lacks=None if last else "nobody read the counter at the end")
    first = wrong[0]
    ranges = ", ".join(f"{a}" if a == b else f"{a} to {b}" for a, b in data["acceptable"])
    text = f"{first.last.node} answered {first.result} at the end, and the sum is {ranges}"
    said = f"the counter ended at {first.result}, but the additions come to {ranges}"
    return Finding(data, Violation("wrong sum", first, (), (), text, said))


def _runs(bits: int) -> list[tuple[int, int]]:
    """The places of bits that are set, as ranges.

    >>> _runs(0b1011)
    [(0, 1), (3, 3)]
    """
    runs: list[tuple[int, int]] = []
    for place in range(bits.bit_length()):
        if not bits >> place & 1:
            continue
        if runs and runs[-1][1] == place - 1:
            runs[-1] = (runs[-1][0], place)
        else:
            runs.append((place, place))
    return runs
