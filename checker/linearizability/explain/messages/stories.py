"""Describe a register's story, and say why the operations that it omits cannot help."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.explain.counterexample import (
    Counterexample,
    ViolationExplanation,
    find_writes_of,
    observed_values,
    stores_value,
)
from weaklink.checker.linearizability.explain.messages import generic, phrases, registers
from weaklink.checker.linearizability.explain.messages.phrases import HeadlineContext
from weaklink.checker.linearizability.explain.story import RegisterStory, select_by_id
from weaklink.checker.models.base import UNKNOWN
from weaklink.harness.contracts.checker import DependencyEdge
from weaklink.harness.history.formatting import format_value

SEARCHED_NOTE = (
    "No omitted operation could help: a search that could add any of them, each within its own "
    "interval, found no valid order either."
)
PROOF_ONLY_NOTE = (
    "Only the proof is shown. It may omit the updates behind some results, so an unmarked "
    "operation can look wrong too."
)


def explain_story(
    proof: HeadlineContext, story: RegisterStory, prefix: Sequence[Operation], last_op: Operation
) -> tuple[HeadlineContext, str]:
    """Explain a violation by its story instead of its `proof`.

    `prefix` has the register's operations up to the return of `last_op`.

    Returns:
        The context with the new explanation, and the sentence about the omitted operations.
    """
    model = proof.model
    explanation = generic.explain_counterexample(
        proof.history,
        model,
        prefix,
        Counterexample(story.ops, [model.initial()]),
        last_op,
        None,
        proof.explanation.possible_states,
    )
    explanation = replace(
        explanation,
        code=proof.explanation.code,
        edges=_build_edges(explanation, story),
        verified=True,
    )
    if len(story.ops) == 1 and proof.explanation.kind != generic.SEARCH_VIOLATION_KIND:
        # The monitor's sentence says why no write can have supplied the value.
        explanation = replace(
            explanation, sentence=proof.explanation.sentence, kind=proof.explanation.kind
        )
    explanation = replace(explanation, failed_op_id=_find_failed_write(proof, story, last_op))
    context = replace(proof, explanation=explanation, culprit=last_op)

    blamed = registers.blame_older_read(context, last_op)
    if blamed.culprit:
        blamed = replace(blamed, edges=_keep_one_per_pair([*explanation.edges, *blamed.edges]))
        return replace(proof, explanation=blamed, culprit=blamed.culprit), SEARCHED_NOTE
    return context, _describe_omitted_ops(context, story)


def _find_failed_write(
    proof: HeadlineContext, story: RegisterStory, last_op: Operation
) -> int | None:
    """Return the ID of a failed write of the value that `last_op` saw, if it should be shown."""
    if story.candidates:
        return None
    seen = observed_values(last_op)[-1]
    shows_refusal = any(
        op.f == "refused" and stores_value("cas", op.value, seen) for op in story.ops
    )
    if len(story.ops) > 1 and not shows_refusal:
        return None  # The search below decodes the whole history.
    failed_id, _ = phrases.find_failed_write(proof.history, last_op.op_id, seen)
    if failed_id is None or any(op.op_id == failed_id for op in story.ops):
        return failed_id
    # A refused compare-and-set also saw a value, so it cannot be added without that value's write.
    if len(story.ops) == 1 and not select_by_id(proof.ops, {failed_id}):
        return failed_id
    return None


def _build_edges(
    explanation: ViolationExplanation, story: RegisterStory
) -> tuple[DependencyEdge, ...]:
    """Add an edge from each write to its readers, unless they could have seen another one."""
    edges = list(explanation.edges)
    for write, reader in story.reads_from:
        value = observed_values(reader)[-1]
        writes = [op for op in find_writes_of(story.ops, value) if op.call < reader.ret]
        if [op.op_id for op in writes] == [write.op_id]:
            edges.append(DependencyEdge(write.op_id, reader.op_id, "wr", format_value(value)))
    return _keep_one_per_pair(edges)


def _keep_one_per_pair(edges: list[DependencyEdge]) -> tuple[DependencyEdge, ...]:
    return tuple({(edge.source, edge.target): edge for edge in edges}.values())


def _describe_omitted_ops(context: HeadlineContext, story: RegisterStory) -> str:
    """Return the reason, which is the search unless the intervals of the writes are enough."""
    marked = context.culprit
    shown_ids = {op.op_id for op in story.ops}
    if any(op.op_id not in shown_ids for op in story.candidates):
        return SEARCHED_NOTE

    seen = observed_values(marked)[-1]
    value = format_value(seen)
    if seen is UNKNOWN:  # A refused compare-and-set that did not report the value.
        value = f"anything but {format_value(marked.value[0])}"
    reason = "failed, or was called after the marked operation had returned"
    if story.newer_op:
        newer = phrases.describe_op(context.history, story.newer_op)
        reason = f"returned before {newer} was called, {reason}"
    fact = f"omitted write of {value} {reason}"

    model = context.model
    suits_initial = model.step(model.initial(), marked.f, marked.value, marked.result) is not None
    if story.candidates or (suits_initial and not story.newer_op):
        return f"{SEARCHED_NOTE} Any {fact}."
    return f"No omitted operation could help: any {fact}."
