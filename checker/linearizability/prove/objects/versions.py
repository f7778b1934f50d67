"""Versioned registers: stale, duplicated or nonexistent versions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaklink.checker.linearizability.decide.monitors import append_only
from weaklink.checker.linearizability.decide.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.decide.monitors.versioned import (
    CONFLICTING_VALUES,
    INVALID_RESPONSE,
    SPURIOUS_CAS_FAILURE,
)
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.cells import CellView, ReportedOrder, order_by_number
from weaklink.checker.linearizability.prove.explanation import Explanation, build_explanation
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import describe_op
from weaklink.checker.linearizability.prove.objects import counters_and_lists
from weaklink.checker.linearizability.prove.objects.kind import ObjectKind
from weaklink.checker.models.base import READ_OPS
from weaklink.checker.models.register import get_version, is_pair
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import History

_CODE_BY_KIND = {
    INVALID_RESPONSE: FindingCode.WRONG_VERSION,
    append_only.DUPLICATE: FindingCode.DUPLICATE_RESULT,
    CONFLICTING_VALUES: FindingCode.VERSION_CONFLICT,
    SPURIOUS_CAS_FAILURE: FindingCode.SPURIOUS_CAS_FAILURE,
}


class VersionCells(CellView):
    """A versioned register has no cells, since its versions order the operations."""

    def list_reported_orders(self, ops: Sequence[Operation]) -> Iterator[ReportedOrder]:
        """Yield the order of the operations' versions."""
        versions = [(get_version(op.result), op) for op in ops]
        known = [(version, op) for version, op in versions if version is not None]
        return order_by_number(known, "has version", "Versions only grow")


def format_headline(explanation: Explanation) -> str | None:
    """Return a one-line summary of a violation in a register with version numbers.

    Return None if this kind of violation has no specific headline.
    """
    if explanation.kind == append_only.OUT_OF_ORDER and explanation.culprit.f in READ_OPS:
        return f"{explanation.serving_node() or 'a read'} returned an old version (stale read)"
    if explanation.kind == INVALID_RESPONSE and explanation.culprit.f == "cas":
        return "a compare-and-set returned a result that does not follow from its request"
    return {
        append_only.DUPLICATE: "two writes were given the same version",
        CONFLICTING_VALUES: "one version had two different values",
        SPURIOUS_CAS_FAILURE: "a compare-and-set was rejected, though the version matched",
    }.get(explanation.kind)


def explain_contradiction(violation: KeyViolation, contradiction: Contradiction) -> Explanation:
    """Explain a contradiction that the monitor for version numbers found."""
    history = violation.history
    last_op = violation.last_op
    if contradiction.kind == append_only.OUT_OF_ORDER:
        return counters_and_lists.explain_contradiction(violation, contradiction)
    sentence = _describe_violation(history, contradiction, last_op)
    code = _CODE_BY_KIND.get(contradiction.kind, FindingCode.UNWRITTEN_VALUE)
    return build_explanation(
        violation, code, (*contradiction.ops, last_op), sentence, contradiction.kind
    )


def _describe_violation(history: History, contradiction: Contradiction, last_op: Operation) -> str:
    """Return a sentence that describes an invalid, duplicate or inconsistent register version."""
    op_texts = [describe_op(history, op).full_text for op in contradiction.ops]
    version = f"version {contradiction.value}"
    if contradiction.kind == INVALID_RESPONSE:
        result_text = formatting.format_value(contradiction.ops[0].result)
        return f"{op_texts[0]} with {result_text}, though it can only have created {version}"
    if contradiction.kind == append_only.DUPLICATE:
        return phrases.format_conflict(
            history, contradiction.ops[0], contradiction.ops[1], f"both created {version}"
        )
    if contradiction.kind == CONFLICTING_VALUES:
        if len(op_texts) == 1:
            return f"{op_texts[0]}, which is not the initial value"
        return f"{op_texts[1]}, though {op_texts[0]}: {version} has two values"
    if contradiction.kind == SPURIOUS_CAS_FAILURE:
        return f"{op_texts[0]}, though the version must have matched the whole time"
    op = contradiction.ops[0] if contradiction.ops[0].is_certain else last_op
    result_suffix = ""
    missing = contradiction.value
    if op.f != "read" and get_version(op.result) is not None:
        result_suffix = f" with {formatting.format_value(op.result)}"
        if get_version(op.result) == missing:
            missing -= 1  # The operation created this version itself.
    phrase = describe_op(history, op).full_text
    return (
        f"{phrase}{result_suffix}, though no operation can have created version {missing} by then"
    )


def _argue_about_versions(explanation: Explanation) -> Iterator[str]:
    """Argue about a register whose responses have version numbers."""
    kind = explanation.kind
    culprit = explanation.culprit
    name = explanation.name(culprit)
    version = get_version(culprit.result)
    if version is None:
        return
    rivals = [op for op in explanation.other_ops if get_version(op.result) == version]
    if kind == INVALID_RESPONSE and culprit.f == "cas":
        expected = culprit.value[0]
        if type(expected) is int and version != expected + 1:
            yield (
                f"{name} succeeded on the condition that the version was {expected}, and each "
                f"update raises the version by 1. So it had to return version {expected + 1}, "
                f"but it returned {version}."
            )
    elif kind == INVALID_RESPONSE and culprit.f == "refused":
        yield (
            f"{name} expected version {version}, and its own answer says that it found that "
            "version. So it had to succeed, but it failed."
        )
    elif kind == append_only.DUPLICATE and rivals:
        yield (
            "Each update returns the version that it created, which is 1 more than the last. "
            f"So whichever of {explanation.join_names(rivals[0], culprit)} came second had to "
            f"return a higher one than the first. Both returned version {version}."
        )
    elif kind == CONFLICTING_VALUES and rivals:
        claims = [_describe_version_value(explanation, op, version) for op in (rivals[0], culprit)]
        if all(claims):
            yield (
                f"{claims[0]}, but {claims[1]}. Every update creates a new version, so in any "
                "order these two values had to be equal."
            )
    elif len(explanation.ops) == 1:
        yield from _argue_about_single_version(explanation, version)


def _argue_about_single_version(explanation: Explanation, version: int) -> Iterator[str]:
    """Argue about a version that cannot have existed yet, or had another value at the start."""
    kind = explanation.kind
    name = explanation.name(explanation.culprit)
    initial_value, initial_version = explanation.violation.model.initial()
    if kind == append_only.PHANTOM and version > initial_version:
        yield (
            f"The key starts at version {initial_version}, and each update creates the next. "
            f"{name} reports version {version}, so each version up to that needs an update "
            f"that began before {name} finished. The key's updates, drawn or not, cannot "
            "account for all of them."
        )
    claim = _describe_version_value(explanation, explanation.culprit, version)
    if kind == CONFLICTING_VALUES and version == initial_version and claim:
        yield (
            f"Version {version} is the initial state, which holds "
            f"{format_value(initial_value)}. But {claim}."
        )


def _describe_version_value(explanation: Explanation, op: Operation, version: int) -> str:
    if op.f in ("write", "cas"):
        return f"{explanation.name(op)} wrote {format_value(op.written_value)} as version {version}"
    if is_pair(op.result):
        return f"{explanation.name(op)} found {format_value(op.result[0])} at version {version}"
    return ""


KINDS = (ObjectKind(("versioned-register",), VersionCells, format_headline, _argue_about_versions),)
