"""Counts: how many operations of each kind came out how, from which node, with which error."""

from __future__ import annotations

from msgspec import UNSET

from weaklink.checker.base.op_queries import grouped, tally
from weaklink.checker.base.violation import result_of
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import OK

OPEN = "open"  # never completed


class Stats:
    """The checker `stats`: valid with figures; unknown where nothing was answered ok."""

    name = "stats"

    def check(self, history: History, budget: Budget) -> Result:
        """Counts by f and outcome, by answering node, by error code."""
        by_f = grouped(history.calls, lambda call: call.invoke.f)
        done = [call.completion for call in history.calls if call.completion]
        data = {
            "count": len(history.calls),
            **tally(map(_outcome, history.calls)),
            "by_f": {f: tally(map(_outcome, by_f[f])) for f in sorted(by_f)},
            "by_node": tally(str(op.node) for op in done if op.node is not UNSET and op.type == OK),
            "by_error": tally(str(op.code) for op in done if op.error is not UNSET),
        }
        none_ok = Code.NO_SUCCESSFUL_OPERATIONS.finding("no operation was answered ok")
        return result_of(history, [], data, None if OK in data else none_ok)


def _outcome(call: Call) -> str:
    """ok, fail, info, or open for what never completed."""
    return OPEN if call.completion is None else call.completion.type
