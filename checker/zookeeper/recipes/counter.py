"""Check the counter recipe: every increment takes effect exactly once.

An increment returns the value that it produced, and its zxid. A history is valid if and only if,
for each counter:

- N1: No two increments produce the same value; otherwise the first was lost.
- N2: In zxid order, an increment produces more than any earlier value, and a read returns no less.
  All reads at one zxid return the same value, which is that of the increment at that zxid, if any.
- N3: An operation that is invoked after a value was produced or read produces a higher value, or
  reads one that is no lower.
- N4: Every value up to the highest one seen was produced by an increment: either one that returned
  it, or an indeterminate one that was invoked before any client saw that value or a higher one. An
  indeterminate increment that names its value can have produced only that value.

N3 applies to reads because each follows a sync, which ZooKeeper orders like a write.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any

from weaklink.checker.base.op_queries import (
    as_int,
    call_zxid,
    filter_calls,
    group_by,
    group_by_key,
    index_max_before,
    ok_calls,
    sort_by_completion,
)
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import (
    Violation,
    format_at_zxid,
    format_keyed_object,
    format_process,
    result_with_counts,
)
from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.rules import Rule
from weaklink.harness.history.history import Call, History


class CounterRecipeChecker:
    """Checks rules N1 to N4 for the counter recipe."""

    name = "counter"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that each increment of a counter took effect exactly once, and none was lost.

        The verdict is unknown if no increment succeeded, or if values or zxids are missing. The
        result's `data` counts increments by outcome, reads and violations; `total` is the sum of
        the highest values of all counters.
        """
        calls = filter_calls(history.calls, "increment", "read")
        violations: list[Violation] = []
        total = 0
        for key_calls in group_by_key(calls):
            observed = sort_by_completion(
                call for call in key_calls if call.is_ok and as_int(call.result) is not None
            )
            increments = sorted(filter_calls(observed, "increment"), key=_counter_value)
            violations += [
                *_find_lost_increments(increments),
                *_check_zxid_order(observed),
                *_check_real_time_order(observed),
            ]
            violations += _find_unexplained_value(increments, observed, key_calls)
            total += max(map(_counter_value, observed), default=0)
        attempts = filter_calls(calls, "increment")
        data: dict[str, Any] = {
            "increments": sum(call.is_ok for call in attempts),
            "unknown": sum(call.is_indeterminate for call in attempts),
            "reads": len(ok_calls(calls, "read")),
            "total": total,
        }
        return result_with_counts(history, violations, data, _find_unknown_reason(calls))


def _find_unknown_reason(calls: Iterable[Call]) -> Finding | None:
    """Return the reason why the history cannot be checked, or None."""
    oks = [call for call in calls if call.is_ok]
    if not any(call.invoke.f == "increment" for call in oks):
        return FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
            "nothing was incremented", operation="increment"
        )
    min_value = {"read": 0, "increment": 1}
    if any(as_int(call.result) is None or call.result < min_value[call.invoke.f] for call in oks):
        return FindingCode.MISSING_FIELD.finding(
            "an operation does not record the counter's value", field="value"
        )
    if any(call.position is None for call in oks):
        return FindingCode.MISSING_FIELD.finding("an operation has no zxid", field="position")
    return None


def _counter_value(call: Call) -> int:
    return as_int(call.result) or 0


def _action_verb(call: Call) -> str:
    return "read" if call.invoke.f == "read" else "produced"


def _format_action(call: Call) -> str:
    """Describe a counter read or increment, such as "process 3 read value 5 of counter 0"."""
    return (
        f"{format_process(call)} {_action_verb(call)} value {_counter_value(call)} of "
        f"{format_keyed_object('counter', call)}"
    )


def _find_lost_increments(increments: Sequence[Call]) -> Iterator[Violation]:
    """Yield a violation for each pair of increments that returned the same value (N1).

    `increments` must be sorted by value.
    """
    for pair in pairwise(increments):
        if _is_duplicate(*pair):
            a, b = sorted(pair, key=call_zxid)
            value = _counter_value(pair[0])
            message = (
                f"{format_process(a)} and {format_process(b)} both incremented "
                f"{format_keyed_object('counter', a)} to {value}, {format_at_zxid(a)} and "
                f"{format_at_zxid(b)}: the second increment overwrote the first"
            )
            proof = ProofBuilder(b, a)
            for source, target in ((a, b), (b, a)):
                label = (
                    f"{proof.name(source)} raised the counter to {value}, so it found {value - 1}. "
                    f"After {proof.name(target)}, it would have found at least {value}."
                )
                proof.add_edge(source, target, "rw", label)
            yield proof.build(FindingCode.LOST_UPDATE.rule, message)


def _is_duplicate(call: Call, other: Call) -> bool:
    """Return whether both calls are increments that returned the same counter value."""
    return call.invoke.f == other.invoke.f == "increment" and _counter_value(
        call
    ) == _counter_value(other)


def _check_zxid_order(observed: Sequence[Call]) -> Iterator[Violation]:
    """Yield a violation for each counter value that contradicts the order of the zxids (N2).

    `observed` has the successful reads and increments of one counter. In zxid order, the value must
    not decrease, and each increment must raise it. At equal zxids, the increment precedes the
    reads.
    """
    with_zxid = [call for call in observed if call.position is not None]
    highest = None
    for call in sorted(with_zxid, key=lambda call: (call.position, call.invoke.f == "read")):
        if highest is None or _may_follow(
            call, highest, may_grow=call.position != highest.position
        ):
            highest = call
        elif not _is_duplicate(call, highest):
            message = (
                f"{_format_action(call)} {format_at_zxid(call)}, though {format_process(highest)} "
                f"had {_action_verb(highest)} {_counter_value(highest)} {format_at_zxid(highest)}"
            )
            proof = ProofBuilder(call, highest)
            if call.position == highest.position:
                objection = (
                    f"The counter has one value at each zxid, but {proof.name(highest)} has "
                    f"{_counter_value(highest)}, and {proof.name(call)} has {_counter_value(call)}."
                )
                proof.note_shared_position(highest, call, objection)
            else:
                proof.add_log_order(highest, call)
                _add_value_order(proof, call, highest)
            yield proof.build(_select_regression_rule(call, highest), message)


def _check_real_time_order(observed: Sequence[Call]) -> Iterator[Violation]:
    """Yield a violation for each call that returned an outdated counter value (N3).

    `observed` has the successful reads and increments of one counter. A value is outdated if it
    cannot follow one that was returned before the call began.
    """
    highest_before = index_max_before(observed, _counter_value)
    for call in observed:
        highest = highest_before(call)
        if highest and not _may_follow(call, highest) and not _is_duplicate(call, highest):
            message = (
                f"{_format_action(call)}, though {format_process(highest)} had "
                f"{_action_verb(highest)} {_counter_value(highest)} before that call began"
            )
            proof = ProofBuilder(call, highest)
            proof.add_real_time(highest, call)
            _add_value_order(proof, call, highest)
            yield proof.build(_select_regression_rule(call, highest), message)


def _may_follow(call: Call, earlier: Call, *, may_grow: bool = True) -> bool:
    """Return whether the counter values allow `call` to be ordered after `earlier`."""
    if _counter_value(call) == _counter_value(earlier):
        return call.invoke.f == "read"
    return may_grow and _counter_value(call) > _counter_value(earlier)


def _select_regression_rule(call: Call, earlier: Call) -> Rule:
    """Return the rule that a call violates if its value cannot follow that of `earlier`."""
    if call.invoke.f == "read" and _counter_value(call) < _counter_value(earlier):
        return FindingCode.LOST_UPDATE.rule
    return FindingCode.COUNTER_DECREASED.rule


def _add_value_order(proof: ProofBuilder, first: Call, second: Call) -> None:
    """Add the edge which says that their values put `first` before `second`."""
    values = (
        f"{proof.name(first)} {_action_verb(first)} {_counter_value(first)}, and "
        f"{proof.name(second)} {_action_verb(second)} {_counter_value(second)}."
    )
    if _counter_value(first) == _counter_value(second):
        proof.add_edge(first, second, "wr", values)
    else:
        proof.add_edge(first, second, "older", f"{values} The counter only grows.")


def _find_unexplained_value(
    increments: Sequence[Call], observed: Sequence[Call], key_calls: Sequence[Call]
) -> Iterator[Violation]:
    """Yield a violation for the first counter value that no increment can explain (N4).

    An increment with an unknown outcome and no recorded value may have produced any one value. A
    higher value is never reached before a lower one, so it suffices to count these increments.

    Args:
        increments: The successful increments.
        observed: All successful reads and increments, in completion order.
        key_calls: All calls on the counter, whatever their outcome.
    """
    indeterminate = [call for call in filter_calls(key_calls, "increment") if call.is_indeterminate]
    by_value = group_by(indeterminate, lambda call: as_int(call.result))
    wildcard_times = sorted(call.invoke.time for call in by_value.get(None, ()))
    values = set(map(_counter_value, increments))
    used = max_seen = 0
    for observer in observed:  # Each value is checked at the first call that saw it or more.
        for value in range(max_seen + 1, _counter_value(observer) + 1):
            if value in values or (
                value in by_value and by_value[value][0].invoke.time <= observer.end_time
            ):
                continue
            used += 1
            if used > (available := bisect_right(wildcard_times, observer.end_time)):
                yield _explain_extra_increment(value, observer, increments, available)
                return
        max_seen = max(max_seen, _counter_value(observer))


def _explain_extra_increment(
    value: int, observer: Call, increments: Sequence[Call], unknown_count: int
) -> Violation:
    """Build the violation for a counter that reached `value` without an increment to explain it.

    `observer` is the first call that saw that value or a higher one. `unknown_count` increments
    with an unknown outcome and no recorded value had been invoked when it returned.
    """
    last = [call for call in increments if _counter_value(call) < value][-1:]  # At most one call.
    context = ""
    if last:
        context = f", after {format_process(last[0])} had produced {_counter_value(last[0])}"
    message = (
        f"{_format_action(observer)}{context}: no increment, acknowledged or indeterminate, can "
        f"have raised the counter to {value}"
    )
    proof = ProofBuilder(observer)
    proof.notes.append(
        f"The counter rises by 1 at a time, so it passed {value}. No increment returned {value}."
    )
    if unknown_count:
        proof.notes.append(
            f"Increments that got no response can explain only {unknown_count} of the values up "
            f"to {value} that no increment returned."
        )
    else:
        proof.notes.append("Nor was there an unanswered increment that could have produced it.")
    proof.notes.append(
        f"So the counter could not have reached {value}, yet {proof.name(observer)} returned "
        f"{_counter_value(observer)}."
    )
    return proof.build(FindingCode.COUNTER_TOO_HIGH.rule, message)
