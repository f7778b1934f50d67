"""Prove a register's violation by its story, and say why no omitted operation can help."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation, take_prefix
from weaklink.checker.linearizability.prove.counterexample import (
    Counterexample,
    observed_values,
    select_by_id,
)
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.messages import generic, phrases
from weaklink.checker.linearizability.prove.messages.notes import SEARCHED_NOTE
from weaklink.checker.linearizability.prove.minimal_subset import find_minimal_subset
from weaklink.checker.linearizability.prove.objects import registers
from weaklink.checker.linearizability.prove.objects.registry import list_arguments
from weaklink.checker.linearizability.prove.possible_states import list_possible_states
from weaklink.checker.linearizability.prove.story import RegisterStory, StoryFinder
from weaklink.checker.models.base import UNKNOWN
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history.formatting import format_value


def prove_by_story(claim: Explanation) -> Explanation | None:
    """Tell how a register went wrong (see story.py), or return None if no story is found."""
    violation = claim.violation
    last_op = violation.last_op
    if claim.code == FindingCode.SELF_CONTRADICTION or not violation.cuts.is_register:
        return None

    def find_core() -> Sequence[Operation]:
        if claim.is_from_search:
            return violation.core.required_ops
        # A contradiction holds in isolation, but an omitted update may resolve it.
        subset = select_by_id(violation.ops, find_minimal_subset(claim).shown_ids)
        return take_prefix(subset, violation.end_rank)

    story = StoryFinder(violation.cuts, violation.ops, last_op, violation.budget).find(find_core)
    if story is None:
        return None
    states = list_possible_states(violation, story.ops) if claim.is_from_search else []
    example = Counterexample(story.ops, [violation.model.initial()])
    explanation = generic.explain_counterexample(violation, example, last_op, None, states)
    explanation = registers.blame_older_read(replace(explanation, code=claim.code, verified=True))
    note = SEARCHED_NOTE if explanation.newer_op else _describe_omitted_ops(explanation, story)
    arguments = list_arguments(explanation) or generic.argue_from_states(explanation, states)
    return replace(explanation, notes=(*arguments, note))


def _describe_omitted_ops(explanation: Explanation, story: RegisterStory) -> str:
    """Return the reason, which is the search unless the intervals of the writes are enough."""
    marked = explanation.culprit
    shown_ids = {op.op_id for op in story.ops}
    if any(op.op_id not in shown_ids for op in story.candidates):
        return SEARCHED_NOTE

    seen = observed_values(marked)[-1]
    value = format_value(seen)
    if seen is UNKNOWN:  # A refused compare-and-set that did not report the value.
        value = f"anything but {format_value(marked.value[0])}"
    reason = "failed, or was called after the marked operation had returned"
    if story.newer_op:
        newer = phrases.describe_op(explanation.violation.history, story.newer_op)
        reason = f"returned before {newer} was called, {reason}"
    fact = f"omitted write of {value} {reason}"

    model = explanation.violation.model
    suits_initial = model.step(model.initial(), marked.f, marked.value, marked.result) is not None
    if story.candidates or (suits_initial and not story.newer_op):
        return f"{SEARCHED_NOTE} Any {fact}."
    return f"The rest of the history cannot explain this: any {fact}."
