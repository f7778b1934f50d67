"""Messages for versioned registers: stale, duplicated or nonexistent versions."""

from __future__ import annotations

from weaklink.checker.linearizability.decide.monitors import append_only
from weaklink.checker.linearizability.decide.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.decide.monitors.versioned import (
    CONFLICTING_VALUES,
    INVALID_RESPONSE,
    SPURIOUS_CAS_FAILURE,
)
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import (
    ViolationExplanation,
    build_explanation,
)
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext, describe_op
from weaklink.checker.linearizability.prove.objects import counters_and_lists
from weaklink.checker.models.base import READ_OPS
from weaklink.checker.models.register import get_version
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History

_CODE_BY_KIND = {
    INVALID_RESPONSE: FindingCode.WRONG_VERSION,
    append_only.DUPLICATE: FindingCode.DUPLICATE_RESULT,
    CONFLICTING_VALUES: FindingCode.VERSION_CONFLICT,
    SPURIOUS_CAS_FAILURE: FindingCode.SPURIOUS_CAS_FAILURE,
}


def format_headline(context: HeadlineContext) -> str | None:
    """Return a one-line summary of a violation in a register with version numbers.

    Return None if this kind of violation has no specific headline.
    """
    if context.explanation.kind == append_only.OUT_OF_ORDER and context.culprit.f in READ_OPS:
        return f"{context.serving_node() or 'a read'} returned an old version (stale read)"
    if context.explanation.kind == INVALID_RESPONSE and context.culprit.f == "cas":
        return "a compare-and-set returned a result that does not follow from its request"
    return {
        append_only.DUPLICATE: "two writes were given the same version",
        CONFLICTING_VALUES: "one version had two different values",
        SPURIOUS_CAS_FAILURE: "a compare-and-set was rejected, though the version matched",
    }.get(context.explanation.kind)


def explain_violation(
    history: History, violation: Contradiction, last_op: Operation
) -> ViolationExplanation:
    """Explain why the history of a register with version numbers is not linearizable.

    `violation` is the contradiction that the checker found. `last_op` is the operation whose return
    revealed the contradiction.
    """
    if violation.kind == append_only.OUT_OF_ORDER:
        return counters_and_lists.explain_violation(history, violation, last_op)
    sentence = _describe_violation(history, violation, last_op)
    code = _CODE_BY_KIND.get(violation.kind, FindingCode.UNWRITTEN_VALUE)
    return build_explanation(code, (*violation.ops, last_op), sentence, violation.kind)


def _describe_violation(history: History, violation: Contradiction, last_op: Operation) -> str:
    """Return a sentence that describes an invalid, duplicate or inconsistent register version."""
    op_texts = [describe_op(history, op).full_text for op in violation.ops]
    version = f"version {violation.value}"
    if violation.kind == INVALID_RESPONSE:
        result_text = formatting.format_value(violation.ops[0].result)
        return f"{op_texts[0]} with {result_text}, though it can only have created {version}"
    if violation.kind == append_only.DUPLICATE:
        return phrases.format_conflict(
            history, violation.ops[0], violation.ops[1], f"both created {version}"
        )
    if violation.kind == CONFLICTING_VALUES:
        if len(op_texts) == 1:
            return f"{op_texts[0]}, which is not the initial value"
        return f"{op_texts[1]}, though {op_texts[0]}: {version} has two values"
    if violation.kind == SPURIOUS_CAS_FAILURE:
        return f"{op_texts[0]}, though the version must have matched the whole time"
    op = violation.ops[0] if violation.ops[0].is_certain else last_op
    result_suffix = ""
    missing = violation.value
    if op.f != "read" and get_version(op.result) is not None:
        result_suffix = f" with {formatting.format_value(op.result)}"
        if get_version(op.result) == missing:
            missing -= 1  # The operation created this version itself.
    phrase = describe_op(history, op).full_text
    return (
        f"{phrase}{result_suffix}, though no operation can have created version {missing} by then"
    )
