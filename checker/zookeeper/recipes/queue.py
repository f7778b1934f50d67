"""Check the queue recipe: every item is taken exactly once, in the order of the numbers.

A put returns its item's number and the zxid of the create. A take returns the item and the zxid of
the delete. An indeterminate take records which item it tried to delete. Consumers may take
concurrently. A history is valid if and only if, for each queue:

- Q1: No item, identified by number or by value, is taken twice.
- Q2: Every taken item was put. The put was invoked before the take returned, has a lower zxid, did
  not fail, and returned the same number if it returned one.
- Q3: Of two puts, or of two takes, the one with the higher number has a strictly higher zxid. So
  does a put or take that was invoked after another had returned.
- Q4: No acknowledged item is skipped or lost. An ok or indeterminate take of the item must be
  invoked before a higher number is taken, and before a take that began after the put returned finds
  the queue empty. No take finds the queue empty at a zxid between the item's put and its take.

The verdict is unknown unless each queue was found empty after its last put, because a missing item
might still be in the queue.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from weaklink.checker.base.op_queries import (
    as_int,
    call_zxid,
    filter_calls,
    find_regressions,
    group_by_key,
    index_first_at_least,
    index_max_before,
    is_list,
    ok_calls,
    sort_by_completion,
)
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import (
    Violation,
    add_note,
    format_at_zxid,
    format_keyed_object,
    format_process,
    result_with_counts,
)
from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import value_key

UNEXPECTED_ITEM = FindingCode.ELEMENT_UNEXPECTED.rule.reword(
    label="item never enqueued",
    headline="the queue delivered an item that had not been put into it (unexpected item)",
)
PREMATURE_ITEM = UNEXPECTED_ITEM.reword(
    label="taken before it was put",
    headline="the queue delivered an item before it had been put into it (unexpected item)",
)
REJECTED_ITEM = UNEXPECTED_ITEM.reword(
    label="item of a failed put",
    headline="the queue delivered an item that it had refused (unexpected item)",
)
RENUMBERED_ITEM = UNEXPECTED_ITEM.reword(
    label="item under another number",
    headline="the queue delivered an item under the wrong number (unexpected item)",
)
COPIED_ITEM = UNEXPECTED_ITEM.reword(
    label="second copy of an item",
    headline="the queue delivered a second copy of an item that was put once (unexpected item)",
)
ITEM_LOST = FindingCode.ELEMENT_LOST.rule.reword(
    label="item lost", headline="the queue passed over an item that it had accepted (lost item)"
)

EMPTY_QUEUE_ERROR = "no-node"


class QueueRecipeChecker:
    """Checks rules Q1 to Q4 for the queue recipe."""

    name = "queue"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that every item put into a queue was taken exactly once, and in order.

        The verdict is unknown if nothing was taken, if item numbers or zxids are missing, or if a
        queue was not drained. The result's `data` counts puts and takes by outcome, and the
        violations.
        """
        calls = filter_calls(history.calls, "put", "take")
        violations: list[Violation] = []
        for queue_calls in group_by_key(calls):
            puts = _ok_calls_by_zxid(queue_calls, "put")
            takes = _ok_calls_by_zxid(queue_calls, "take")
            violations += [
                *_find_duplicate_takes(takes),
                *_find_unexpected_items(takes, queue_calls),
            ]
            violations += [
                *_check_item_order(puts),
                *_check_item_order(takes),
                *_check_real_time_order([*puts, *takes]),
            ]
            violations += _find_lost_items(puts, takes, queue_calls)
        data: dict[str, Any] = {
            "put": len(ok_calls(calls, "put")),
            "taken": len(ok_calls(calls, "take")),
            "unknown": sum(call.is_indeterminate for call in calls),
            "empty": sum(map(_is_empty_take, calls)),
        }
        violations = add_note(violations, "Each result shows an item's [number, value].")
        return result_with_counts(history, violations, data, _find_unknown_reason(calls))


def _find_unknown_reason(calls: Sequence[Call]) -> Finding | None:
    """Return why this queue history is too incomplete for a verdict, or None.

    The possible reasons are that nothing was taken, that item numbers or zxids are missing, or that
    a queue was not drained.
    """
    oks = [call for call in calls if call.is_ok]
    if not any(call.invoke.f == "take" for call in oks):
        return FindingCode.NO_SUCCESSFUL_OPERATIONS.finding("nothing was taken", operation="take")
    if any(_item_number(call) is None for call in oks):
        return FindingCode.MISSING_FIELD.finding(
            "an operation does not record its item's number", field="value"
        )
    if any(call.position is None for call in oks):
        return FindingCode.MISSING_FIELD.finding("an operation has no zxid", field="position")
    for queue_calls in group_by_key(calls):
        last_put_end = max(
            (call.end_time for call in queue_calls if call.invoke.f == "put"), default=0
        )
        if not any(
            _is_empty_take(call) and call.invoke.time >= last_put_end for call in queue_calls
        ):
            return FindingCode.NO_FINAL_READ.finding(
                f"{_format_queue(queue_calls[0])} was not drained"
            )
    return None


def _is_empty_take(call: Call) -> bool:
    return call.invoke.f == "take" and call.is_failed and call.last_op.code == EMPTY_QUEUE_ERROR


def _number_and_value(call: Call) -> Sequence[Any]:
    """Return the `(sequence number, value)` of the queue item that a call put or took."""
    return call.result if is_list(call.result, 2) else (None, None)


def _item_number(call: Call) -> int | None:
    return as_int(_number_and_value(call)[0])


def _item_sort_key(call: Call) -> int:
    return _item_number(call) or 0


def _item_value(call: Call) -> Any:
    return call.invoke.value if call.invoke.f == "put" else _number_and_value(call)[1]


def _ok_calls_by_zxid(queue_calls: Sequence[Call], f: str) -> list[Call]:
    calls = [call for call in ok_calls(queue_calls, f) if _item_number(call) is not None]
    return sorted(calls, key=lambda call: (call_zxid(call), -_item_sort_key(call)))


def _format_queue(call: Call) -> str:
    return format_keyed_object("queue", call)


def _format_action(call: Call) -> str:
    """Describe a put or take, such as "process 3 took item 5 of queue 0 at zxid 1:7"."""
    verb = "put" if call.invoke.f == "put" else "took"
    return (
        f"{format_process(call)} {verb} item {_item_number(call)} of {_format_queue(call)} "
        f"{format_at_zxid(call)}"
    )


def _format_prior_action(call: Call) -> str:
    return f"{format_process(call)} had {'put' if call.invoke.f == 'put' else 'taken'}"


def _find_duplicate_takes(takes: Sequence[Call]) -> Iterator[Violation]:
    """Yield a violation for each queue item that was taken twice.

    This is rule Q1 in the module docstring.
    """
    first: dict[Any, Call] = {}
    for b in sort_by_completion(takes):
        for noun, taken in (("item", _item_number(b)), ("value", _item_value(b))):
            if (a := first.setdefault((noun, value_key(taken)), b)) is b:
                continue
            label = f"{noun} {taken}"
            message = (
                f"{format_process(a)} and {format_process(b)} both took {label} of "
                f"{_format_queue(b)}, "
            )
            message += f"{format_at_zxid(a)} and {format_at_zxid(b)}"
            proof = ProofBuilder(b, a)
            for source, target in ((a, b), (b, a)):
                reason = (
                    f"{proof.name(source)} still found {label} in the queue, and "
                    f"{proof.name(target)} removed it."
                )
                proof.add_edge(source, target, "rw", reason)
            yield proof.build(FindingCode.DUPLICATE_DELIVERY.rule, message)
            break


def _find_unexpected_items(
    takes: Sequence[Call], queue_calls: Sequence[Call]
) -> Iterator[Violation]:
    """Yield a violation for each item that was taken without a matching put.

    `takes` are the successful takes, and `queue_calls` has all calls on the queue. This is rule Q2
    in the module docstring.
    """
    puts = {value_key(call.invoke.value): call for call in queue_calls if call.invoke.f == "put"}
    highest_before = index_max_before(ok_calls(puts.values(), "put"), _item_sort_key)
    for take in takes:
        put = puts.get(value_key(_item_value(take)))
        proof = ProofBuilder(take, put)
        if put is None:
            rule = UNEXPECTED_ITEM
            reason = "which no client put"
            proof.notes.append(
                f"No client tried to put {_item_value(take)} into this queue. So no take may "
                f"return it, but {proof.name(take)} did."
            )
        elif put.is_failed:
            rule = REJECTED_ITEM
            reason = f"though the put by {format_process(put)} had failed"
            proof.notes.append(
                f"{proof.name(put)} is the put of {_item_value(take)}. It failed, so no take may "
                f"return that value, but {proof.name(take)} did."
            )
        elif put.invoke.time > take.end_time:
            rule = PREMATURE_ITEM
            reason = f"which {format_process(put)} put only later"
            proof.add_real_time(take, put)
            _add_delivery(proof, put, take)
        elif put.is_ok and _item_number(put) != _item_number(take):
            rule = COPIED_ITEM
            reason = f"though {format_process(put)} had put it as item {_item_number(put)}"
            proof.notes.append(
                f"Only {proof.name(put)} put {_item_value(take)}, as item {_item_number(put)}, and "
                f"an item keeps its number. Item {_item_number(take)} is therefore a second copy, "
                "which no request asked for."
            )
        elif put.is_ok and 0 < call_zxid(take) <= call_zxid(put):
            rule = PREMATURE_ITEM
            reason = (
                f"{format_at_zxid(take)}, though {format_process(put)} put it only "
                f"{format_at_zxid(put)}"
            )
            if _add_zxid_order(proof, take, put):
                _add_delivery(proof, put, take)
        elif (
            put.is_indeterminate
            and (highest := highest_before(put))
            and _item_sort_key(highest) > _item_sort_key(take)
        ):
            rule = RENUMBERED_ITEM
            reason = (
                f"though item {_item_sort_key(highest)} had already been put before "
                f"{format_process(put)} began to put this value"
            )
            proof = _prove_outdated_number(take, put, highest)
        else:
            continue
        message = (
            f"{format_process(take)} took {_item_value(take)} as item {_item_number(take)} of "
            f"{_format_queue(take)}, "
        )
        yield proof.build(rule, message + reason)


def _prove_outdated_number(take: Call, put: Call, highest: Call) -> ProofBuilder:
    """Prove that the item of `put` has a lower number than that of an earlier put, `highest`.

    `put` got no response, so only `take` shows its number.
    """
    proof = ProofBuilder(take, put, highest)
    proof.add_real_time(highest, put)
    label = (
        f"{proof.name(take)} shows that {proof.name(put)} put item {_item_number(take)}. Items are "
        f"numbered in order, and {proof.name(highest)} put item {_item_number(highest)}."
    )
    proof.add_edge(put, highest, "required", label, [take])
    return proof


def _add_delivery(proof: ProofBuilder, put: Call, take: Call) -> None:
    label = f"{proof.name(take)} took {_item_value(take)}, which {proof.name(put)} put."
    proof.add_edge(put, take, "wr", label)


def _add_zxid_order(proof: ProofBuilder, first: Call, second: Call) -> bool:
    """Add the edge from `first` to `second` and return True, unless they share their zxid."""
    if first.position == second.position:
        objection = "Each put or take changes the queue, and needs a log entry of its own."
        proof.note_shared_position(first, second, objection)
        return False
    proof.add_log_order(first, second)
    return True


def _add_item_order(proof: ProofBuilder, lower: Call, higher: Call) -> None:
    """Add the edge which says that the put or take of the lower number must come first."""
    verb = "put" if lower.invoke.f == "put" else "taken"
    label = (
        f"Items are {verb} in the order of their numbers. {proof.name(lower)} has item "
        f"{_item_number(lower)}, and {proof.name(higher)} has item {_item_number(higher)}."
    )
    proof.add_edge(lower, higher, "required", label)


def _check_item_order(calls: Sequence[Call]) -> Iterator[Violation]:
    """Yield a violation for each call whose item number is below an earlier call's.

    `calls` are the puts, or the takes, of one queue, sorted by zxid. This is part of rule Q3 in the
    module docstring.
    """
    for highest, call in find_regressions(filter(call_zxid, calls), _item_sort_key):
        message = (
            f"{_format_action(call)}, though {_format_prior_action(highest)} the higher-numbered "
            f"item {_item_number(highest)} {format_at_zxid(highest)}"
        )
        proof = ProofBuilder(call, highest)
        if _add_zxid_order(proof, highest, call):
            _add_item_order(proof, call, highest)
        yield proof.build(FindingCode.OUT_OF_ORDER_DELIVERY.rule, message)


def _check_real_time_order(calls: Sequence[Call]) -> Iterator[Violation]:
    """Yield a violation for each call whose zxid contradicts the real-time order.

    A call must have a higher zxid than every call that completed before it began. This is part of
    rule Q3 in the module docstring.
    """
    highest_before = index_max_before(calls, call_zxid)
    for call in filter(call_zxid, calls):
        if (first := highest_before(call)) and call_zxid(first) >= call_zxid(call):
            message = (
                f"{_format_action(call)}, though {_format_prior_action(first)} item "
                f"{_item_number(first)} {format_at_zxid(first)}"
            )
            proof = ProofBuilder(call, first)
            if _add_zxid_order(proof, call, first):
                proof.add_real_time(first, call)
            yield proof.build(
                FindingCode.OUT_OF_ORDER_DELIVERY.rule, f"{message} before that call began"
            )


def _find_lost_items(
    puts: Sequence[Call], takes: Sequence[Call], queue_calls: Sequence[Call]
) -> Iterator[Violation]:
    """Yield a violation for each item that a take missed although it was in the queue.

    A take misses an item if it returns a later item or finds the queue empty. This is rule Q4 in
    the module docstring. `puts` and `takes` are the successful calls, and `queue_calls` has all
    calls on the queue.

    An item may be absent once any take of that item has been invoked. A take that does not record
    its item may have removed any item.
    """
    attempts = [call for call in filter_calls(queue_calls, "take") if not call.is_failed]
    # The earliest invocation for each item number.
    first_attempt = {_item_number(call): call.invoke.time for call in reversed(attempts)}
    taken = {_item_number(call): call for call in takes}
    empties = sort_by_completion(filter(_is_empty_take, queue_calls))
    first_take = index_first_at_least(takes, _item_sort_key)
    for put in puts:
        item = _item_sort_key(put)
        earliest_take = min(first_attempt.get(item, FOREVER), first_attempt.get(None, FOREVER))
        empty = next((call for call in empties if call.invoke.time > put.end_time), None)
        skipping = sort_by_completion(filter(None, (empty, first_take(item + 1))))
        if skipping and earliest_take > skipping[0].end_time:
            yield _explain_skipped_item(put, skipping[0], taken.get(item))
        elif item in taken and call_zxid(put):
            present = range(call_zxid(put), call_zxid(taken[item]))
            if empty := next((call for call in empties if call_zxid(call) in present), None):
                yield _explain_false_empty(put, empty, taken[item])


def _explain_false_empty(put: Call, empty: Call, take: Call) -> Violation:
    """Build the violation for a take that found the queue empty while an item was present."""
    message = (
        f"{format_process(empty)} found {_format_queue(put)} empty {format_at_zxid(empty)}, "
        "though item "
        f"{_item_number(put)} was there from {format_zxid(put.position)}, when "
        f"{format_process(put)} put it, to "
        f"{format_zxid(take.position)}, when {format_process(take)} took it"
    )
    proof = ProofBuilder(empty, put, take)
    proof.add_log_order(empty, take)
    _require_removal(proof, put, take, empty, f"at {proof.cite_position(put)}")
    return proof.build(ITEM_LOST, message)


def _require_removal(proof: ProofBuilder, put: Call, take: Call, empty: Call, when: str) -> None:
    """Add the edge which says that `take` precedes `empty`. `when` says when `put` took effect."""
    label = (
        f"{proof.name(put)} had put item {_item_number(put)} {when}. {proof.name(empty)} can find "
        f"the queue empty only after {proof.name(take)} has taken that item."
    )
    proof.add_edge(take, empty, "required", label, [put])


def _explain_skipped_item(put: Call, take: Call, late_take: Call | None) -> Violation:
    """Build the violation for a take that missed the item added by `put`.

    The item was still in the queue, but `take` returned a later item or found the queue empty.
    `late_take` is the take that returned the item afterwards, if any did.
    """
    if _is_empty_take(take):
        action = "found the queue empty"
    else:
        action = f"took the higher-numbered item {_item_number(take)}"
    message = (
        f"{_format_prior_action(put)} {_item_value(put)} as item {_item_number(put)} of "
        f"{_format_queue(put)} {format_at_zxid(put)}, but {format_process(take)} {action}, and "
        f"no client had tried to take item {_item_number(put)} by then"
    )
    if late_take is None:
        proof = ProofBuilder(take, put)
        proof.notes.append(
            f"No client had tried to take item {_item_number(put)} when {proof.name(take)} "
            "finished."
        )
        if _is_empty_take(take):
            proof.notes.append(
                f"{proof.name(put)} had put that item before {proof.name(take)} began, so the "
                f"queue was not empty. Yet {proof.name(take)} found it empty ({EMPTY_QUEUE_ERROR})."
            )
        else:
            proof.notes.append(
                f"Items are taken in the order of their numbers, so the item of {proof.name(put)} "
                f"had to go first. Yet {proof.name(take)} {action}."
            )
    elif _is_empty_take(take):
        proof = ProofBuilder(take, put, late_take)
        proof.add_real_time(take, late_take)
        _require_removal(proof, put, late_take, take, f"before {proof.name(take)} began")
    else:
        proof = ProofBuilder(take, late_take)
        proof.add_real_time(take, late_take)
        _add_item_order(proof, late_take, take)
    return proof.build(ITEM_LOST, message)
