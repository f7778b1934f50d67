"""Messages for any model: violations found by a search, and why an operation is illegal."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Any

from weaklink.checker.linearizability.encode.operations import Operation, select_ops
from weaklink.checker.linearizability.prove.counterexample import MAX_LISTED_OPS, Counterexample
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import describe_op
from weaklink.checker.models.base import READ_OPS, UNKNOWN, Model, step_ignoring_result
from weaklink.checker.models.lock import FencedLockModel, get_fencing_token
from weaklink.checker.models.register import is_pair
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.history import formatting
from weaklink.harness.history.values import value_key, values_equal

NO_ORDER_SUFFIX = ", which no order of the operations allows"
MAX_LISTED_STATES = 6  # Per message.
MAX_SOURCE_CANDIDATES = 500  # Operations tested as the source of the last one's result.


def format_headline(explanation: Explanation) -> str:
    """Summarize a violation in one line, without any knowledge of the model."""
    history = explanation.violation.history
    f = history.ops[explanation.culprit.op_id].f
    outcome = str(describe_op(history, explanation.culprit).outcome).rstrip(",")
    subject = phrases.with_article(phrases.OP_NOUNS.get(f, f))
    if node := explanation.serving_node():
        subject += f" through {node}"
    return f"{subject} {outcome}, though no order of the operations allows it"


def explain_counterexample(
    violation: KeyViolation,
    example: Counterexample,
    last_op: Operation,
    related_op: Operation | None,
    states: Sequence[Any],
) -> Explanation:
    """Build the message for a counterexample that ends with `last_op`.

    Args:
        violation: The violation.
        example: The counterexample.
        last_op: The operation to blame.
        related_op: An operation with the same result, or the transaction that `last_op` read from,
            if any.
        states: The states in which `last_op` could have found the object; empty if unknown.
    """
    history = violation.history
    model = violation.model
    required = example.required_ops
    predecessor = max(
        (op for op in required if op.ret < last_op.call), key=lambda op: op.ret, default=None
    )
    sentence = (
        phrases.format_after(history, last_op, predecessor)
        if predecessor
        else describe_op(history, last_op).full_text
    )
    code = FindingCode.REAL_TIME_CONFLICT if predecessor else FindingCode.NOT_LINEARIZABLE
    if contradiction := _describe_self_contradiction(last_op):
        code = FindingCode.SELF_CONTRADICTION
        sentence += contradiction
    elif related_op is None:
        sentence += _possible_states_suffix(model, states, last_op)
    elif last_op.f == "txn":
        code = FindingCode.REAL_TIME_CONFLICT if predecessor else FindingCode.CIRCULAR_DEPENDENCY
        sentence += (
            f", which depends on {describe_op(history, related_op)}, but that operation cannot "
            "have come first"
        )
    elif last_op.f == "acquire":
        code = FindingCode.TOKEN_REUSED
        reason = f"the token {get_fencing_token(last_op.result)} was given out twice"
        sentence = phrases.format_conflict(history, last_op, related_op, reason)
    else:
        code = FindingCode.DUPLICATE_RESULT
        sentence = phrases.format_conflict(
            history, last_op, related_op, f"both returned {formatting.format_value(last_op.result)}"
        )

    shown = (
        example.ops if len(example.ops) <= MAX_LISTED_OPS else _select_shown_ops(example, last_op)
    )
    return Explanation(
        violation,
        code,
        tuple(shown),
        last_op,
        sentence,
        start_states=tuple(map(model.format_state, example.start_states))
        if example.starts_mid_history
        else (),
        omitted_count=len(example.ops) - len(shown),
        optional_ids=frozenset(op.op_id for op in example.ops) - {op.op_id for op in required},
    )


def _possible_states_suffix(model: Model, states: Sequence[Any], last_op: Operation) -> str:
    """Return the closing clause of a message about the illegal result of `last_op`."""
    if states_text := _format_contradicted_states(model, states, last_op):
        return f", when the {model.state_noun} could only have been {states_text}"
    return NO_ORDER_SUFFIX  # It may be legal alone, but not together with all the others.


def argue_from_states(explanation: Explanation, states: Sequence[Any]) -> tuple[str, ...]:
    """Return the argument that none of the `states` of a search suits the last operation."""
    violation = explanation.violation
    model = violation.model
    last_op = violation.last_op
    states_text = _format_contradicted_states(model, states, last_op)
    if not states_text or not violation.model_name or explanation.culprit.op_id != last_op.op_id:
        return ()
    name = explanation.name(last_op)
    return (
        f"In any valid order of the other operations, drawn or not, the {model.state_noun} could "
        f"only have been {states_text} while {name} ran. That rules out the outcome of {name}.",
    )


def _format_contradicted_states(model: Model, states: Sequence[Any], op: Operation) -> str:
    """List `states`, as in "1 or 2", if they are few and `op` is illegal in all. Else return ""."""
    if not 0 < len(states) <= MAX_LISTED_STATES or _is_legal_in_any(model, states, op):
        return ""
    return join_with_conjunction(list(dict.fromkeys(map(model.format_state, states))), "or")


def _select_shown_ops(example: Counterexample, last_op: Operation) -> list[Operation]:
    """Choose which operations of a large counterexample to plot.

    `last_op`, which revealed the violation, is always included. The remaining places go first to
    `example.required_ops`, and then to the most recent operations.
    """
    required_ids = {op.op_id for op in example.required_ops}
    others = sorted(
        (op for op in example.ops if op.op_id != last_op.op_id),
        key=lambda op: (op.op_id in required_ids, op.op_id),
    )
    return sorted([last_op, *others[1 - MAX_LISTED_OPS :]], key=lambda op: op.op_id)


def _describe_self_contradiction(op: Operation) -> str:
    """Return a suffix that describes how `op` contradicts itself, or "" if it does not.

    This covers a failed compare-and-set that observed its expected value, and a transaction whose
    read differs from its own earlier write or read.
    """
    if op.f == "refused" and is_pair(op.value) and values_equal(op.value[0], op.result):
        return ", though that is the value it compared with"
    micro_ops = op.result[1] if op.f == "txn" and type(op.result) is tuple else None
    if type(micro_ops) is not tuple:
        return ""
    last_access: dict[Any, tuple[str, Any]] = {}
    for micro_op in micro_ops:
        f, key, value = (
            micro_op if type(micro_op) is tuple and len(micro_op) == 3 else (None, None, None)
        )
        verb, previous = last_access.get(value_key(key), ("", value))
        if f in ("r", *READ_OPS) and not values_equal(previous, value):
            previous_text = formatting.format_value(previous)
            read_text = formatting.format_value(value)
            return f", though it had {verb} {previous_text} and then read {read_text}"
        last_access[value_key(key)] = ("read" if f in ("r", *READ_OPS) else "written", value)
        if f not in ("r", *READ_OPS, "w", "write", "put"):
            del last_access[value_key(key)]
    return ""


def find_duplicate_result(
    model: Model, prefix: Sequence[Operation], last_op: Operation
) -> Operation | None:
    """Find another operation that returned the same fencing token or counter value as `last_op`.

    `prefix` is the key's history up to the return of `last_op`. Counter values are compared only if
    all increments are positive. Returns None if there is no such operation.
    """
    if (
        isinstance(model, FencedLockModel)
        and last_op.f == "acquire"
        and (token := get_fencing_token(last_op.result))
    ):
        others = (
            op for op in prefix if op.is_certain and op.op_id != last_op.op_id and op.f == "acquire"
        )
        return next((op for op in others if get_fencing_token(op.result) == token), None)

    increments = select_ops(prefix, lambda f, _: f == "increment")
    if last_op.f != "increment" or last_op.result in (None, UNKNOWN):
        return None
    if not all(type(op.value) is int and op.value > 0 for op in increments):
        return None
    duplicates = (
        op
        for op in increments
        if op.is_certain and op.op_id != last_op.op_id and values_equal(op.result, last_op.result)
    )
    return next(duplicates, None)


def find_source_txn(
    model: Model, prefix: Sequence[Operation], example: Counterexample, last_op: Operation
) -> Operation | None:
    """Find a transaction whose writes would explain what `last_op` read.

    The caller adds that transaction to the counterexample `example`, to show where the value came
    from. Candidates come from `prefix`, the key's history up to the violation, and must not be in
    `example` already.

    Returns None if no single candidate explains the read, or if a start state of `example` already
    does.
    """
    if last_op.f != "txn" or _is_legal_in_any(model, example.start_states, last_op):
        return None
    op_ids = {op.op_id for op in example.ops}
    others = (
        op for op in prefix if op.is_certain and op.op_id not in op_ids and op.ret > last_op.call
    )
    for op in islice(others, MAX_SOURCE_CANDIDATES):
        if _is_legal_in_any(model, _step_ignoring_result(model, example.start_states, op), last_op):
            return op
    return None


def _step_ignoring_result(model: Model, states: Sequence[Any], op: Operation) -> list[Any]:
    """Apply `op` to each state, ignoring its recorded result, and return the legal next states."""
    next_states = (step_ignoring_result(model, state, op.f, op.value) for state in states)
    return [state for state in next_states if state is not None]


def _is_legal_in_any(model: Model, states: Sequence[Any], op: Operation) -> bool:
    next_states = (model.step(state, op.f, op.value, op.result) for state in states)
    return any(state is not None for state in next_states)


def describe_illegal_op(model: Model, state: Any, op: Operation) -> str:
    """Explain why `op` is illegal in `state`, as in "returned 4, but the value is 7"."""
    f = op.f
    value = op.value
    result = op.result
    reason = model.explain_illegal(state, f, value, result)
    if reason is not None:
        return str(reason)
    noun = model.state_noun
    fact = f"the {noun} {'are' if noun.endswith('s') else 'is'} {model.format_state(state)}"
    argument, response = _unwrap_op(model, value, result)
    if f == "refused":
        if response is UNKNOWN:
            return f"was rejected, but {fact}, which is what it expected"
        return f"was rejected after seeing {formatting.format_value(response)}, but {fact}"
    if f == "cas" and isinstance(argument, tuple) and len(argument) == 2:
        return f"compares with {formatting.format_value(argument[0])}, but {fact}"
    next_state = None if result is UNKNOWN else step_ignoring_result(model, state, f, value)
    if next_state is None:
        return f"is not possible, because {fact}"
    if type(next_state) in (int, float) and not values_equal(next_state, state):
        fact += f" and would be {model.format_state(next_state)}"
    return f"returned {formatting.format_value(response)}, but {fact}"


def describe_dead_end(model: Model, state: Any, next_state: Any) -> str:
    """Return a phrase that explains why a legal operation is a dead end in the search.

    The operation changes `state` to `next_state`, but the operation that must follow is still
    illegal.
    """
    effect = (
        "no change" if value_key(next_state) == value_key(state) else model.format_state(next_state)
    )
    return f"is legal and leads to {effect}, but the operation that must come next is still illegal"


def _unwrap_op(model: Model, value: Any, result: Any) -> tuple[Any, Any]:
    """Return an operation's argument and result without the key or process ID attached to them."""
    if model.multi_key or model.takes_process:
        _, value = value
    if model.multi_key and result is not UNKNOWN:
        _, result = result
    return value, result
