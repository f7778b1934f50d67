"""Replace the first proof of a violation by one that a picture can show: an origin or a cycle."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove import verify
from weaklink.checker.linearizability.prove.cells import select_cell_view
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    SEARCH_VIOLATION_KIND,
    Counterexample,
    ViolationExplanation,
    select_by_id,
)
from weaklink.checker.linearizability.prove.cycle import ProofCycle, SourceIndex, find_cycle
from weaklink.checker.linearizability.prove.messages import generic, origins
from weaklink.checker.linearizability.prove.messages.arrows import ArrowWriter
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext, describe_op
from weaklink.checker.linearizability.prove.objects import registers
from weaklink.checker.linearizability.prove.start_states import HistoryCuts
from weaklink.checker.linearizability.prove.story import is_valid_without
from weaklink.checker.models.base import OBSERVER, READ_OPS, Model
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history.formatting import REMOVAL_OPS

NEIGHBOR_COUNT = 5  # Of the operations before the violation, and of those that overlap it.

# These violations are not about order. A cycle nearby would prove a different one.
_CODES_WITHOUT_CYCLE = (
    FindingCode.COUNTER_TOO_HIGH,
    FindingCode.DUPLICATE_RESULT,
    FindingCode.ELEMENT_DUPLICATED,
    FindingCode.SELF_CONTRADICTION,
    FindingCode.TOKEN_REUSED,
    FindingCode.VERSION_CONFLICT,
    FindingCode.WRONG_VERSION,
)


def explain_by_inference(
    context: HeadlineContext,
    proof_ops: Sequence[Operation],
    last_op: Operation,
    cuts: HistoryCuts | None,
) -> ViolationExplanation | None:
    """Explain a violation by where a value came from, or by a cycle, or else return None.

    Args:
        context: The first explanation, and the offending operation.
        proof_ops: The operations that it shows, with their recorded outcomes.
        last_op: The operation whose return revealed the violation.
        cuts: The history up to then, if a search found the violation.
    """
    view = select_cell_view(context.model, context.ops)
    if view is None or context.explanation.code in _CODES_WITHOUT_CYCLE:
        return None
    suspects = _list_suspects(context, proof_ops, last_op, cuts)
    index = SourceIndex(view(context.model, context.ops, suspects))
    origin = origins.explain_origin(context, index)
    if origin and len(origin.ops) == 1:
        return origin
    if origin:  # The value came from a later write, which closes the cycle.
        index.cells = view(context.model, context.ops, origin.ops)
    cycle = find_cycle(index, context.culprit)
    if cycle is None:
        return origin
    if context.explanation.code == FindingCode.DIVERGENT_READS:
        reads = [op for op in context.explanation.ops if op.f in READ_OPS]
        if not _collect_ids(reads) <= _collect_ids(cycle.ops):
            return None  # The cycle proves another violation, such as a missed append.

    if origin and _collect_ids(origin.ops) == _collect_ids(cycle.ops):
        explanation = origin
    else:
        explanation = _describe_cycle(context, cycle)
    if _hides_plainer_contradiction(context.model, cycle, explanation.culprit or context.culprit):
        return None
    return replace(
        explanation,
        edges=ArrowWriter(context.history, index, cycle).build_arrows(),
        verified=verify.is_nonlinearizable(context.model, cycle.ops),
    )


def _hides_plainer_contradiction(model: Model, cycle: ProofCycle, marked: Operation) -> bool:
    """Return whether fewer of a cycle's operations are invalid, by cases or by counting."""
    if is_valid_without(model, cycle.ops, marked):
        reads = (op for op in cycle.ops if model.kind(op.f, op.value, op.result) == OBSERVER)
        return not all(is_valid_without(model, cycle.ops, read) for read in reads)
    # Usually, the write behind some result is merely omitted. That confuses only a long argument.
    is_nested = any(step.explained_count > 1 for step in cycle.steps)
    return is_nested or any(op.f in REMOVAL_OPS and not op.is_certain for op in cycle.ops)


def _list_suspects(
    context: HeadlineContext,
    proof_ops: Sequence[Operation],
    last_op: Operation,
    cuts: HistoryCuts | None,
) -> list[Operation]:
    """Return the operations among which to look for a cycle, the offending one first."""
    half = MAX_LISTED_OPS // 2  # Of a long chain of compare-and-sets, the ends matter.
    suspects = [context.culprit, last_op, *proof_ops[-half:], *proof_ops[:half]]
    if cuts is not None:  # The smallest proof is not always the one with a cycle.
        overlap_count = cuts.count_unreturned(last_op.call)
        earlier = cuts.by_return[overlap_count:]
        overlapping = sorted(cuts.by_return[:overlap_count], key=lambda op: op.call)
        last_update = next((op for op in earlier if not cuts.is_observer(op)), last_op)
        neighbors = [
            last_update,
            *context.explanation.core_ops[-half:],
            *earlier[:NEIGHBOR_COUNT],
            *overlapping[-NEIGHBOR_COUNT:],
        ]
        suspects += select_by_id(context.ops, {op.op_id for op in neighbors})
    return list({op.op_id: op for op in suspects}.values())


def _describe_cycle(context: HeadlineContext, cycle: ProofCycle) -> ViolationExplanation:
    """Return an explanation that shows and names only the operations of a cycle."""
    history = context.history
    explanation = context.explanation.with_only(cycle.ops)
    culprit = context.culprit
    kept_ids = _collect_ids(cycle.ops)
    if culprit.op_id not in kept_ids:
        culprit = max((op for op in cycle.ops if op.is_certain), key=lambda op: op.ret)
        explanation = replace(
            explanation, culprit=culprit, kind=SEARCH_VIOLATION_KIND, possible_states=()
        )
    dropped = (op for op in context.explanation.ops if op.op_id not in kept_ids)
    if explanation.kind == SEARCH_VIOLATION_KIND or any(
        str(describe_op(history, op)) in explanation.sentence for op in dropped
    ):
        example = Counterexample(list(cycle.ops), [context.model.initial()])
        rewritten = generic.explain_counterexample(
            history, context.model, example, culprit, None, explanation.possible_states
        )
        explanation = replace(explanation, sentence=rewritten.sentence, headline="")
    blamed = registers.blame_older_read(replace(context, explanation=explanation), culprit)
    if len(blamed.ops) == len(cycle.ops):
        explanation = blamed
    return registers.describe_opposite_orders(history, explanation, cycle)


def _collect_ids(ops: Sequence[Operation]) -> set[int]:
    return {op.op_id for op in ops}
