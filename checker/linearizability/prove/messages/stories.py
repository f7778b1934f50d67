"""Describe a register's story, and say why the operations that it omits cannot help."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import Counterexample, observed_values
from weaklink.checker.linearizability.prove.messages import generic, phrases
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext
from weaklink.checker.linearizability.prove.objects import registers
from weaklink.checker.linearizability.prove.story import RegisterStory
from weaklink.checker.models.base import UNKNOWN
from weaklink.harness.history.formatting import format_value

SEARCHED_NOTE = (
    "No omitted operation could help: a search that could add any of them, each within its own "
    "interval, found no valid order either."
)
CYCLE_NOTE = "No omitted operation could help, wherever it took effect within its own interval."
PROOF_ONLY_NOTE = (
    "Only the proof is shown. It may omit the updates behind some results, so an unmarked "
    "operation can look wrong too."
)


def explain_story(
    proof: HeadlineContext, story: RegisterStory, last_op: Operation
) -> tuple[HeadlineContext, str]:
    """Explain a violation by its story instead of its `proof`.

    Returns:
        The context with the new explanation, and the sentence about the omitted operations.
    """
    model = proof.model
    explanation = generic.explain_counterexample(
        proof.history,
        model,
        Counterexample(story.ops, [model.initial()]),
        last_op,
        None,
        proof.explanation.possible_states,
    )
    explanation = replace(
        explanation,
        code=proof.explanation.code,
        verified=True,
    )
    context = replace(proof, explanation=explanation, culprit=last_op)

    blamed = registers.blame_older_read(context, last_op)
    if blamed.culprit:
        return replace(proof, explanation=blamed, culprit=blamed.culprit), SEARCHED_NOTE
    return context, _describe_omitted_ops(context, story)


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
