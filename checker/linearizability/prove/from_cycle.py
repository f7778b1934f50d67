"""Prove a violation by a cycle among the operations near it (see cycle.py)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove import verify
from weaklink.checker.linearizability.prove.cells import CellView
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    Counterexample,
    select_by_id,
)
from weaklink.checker.linearizability.prove.cycle import ProofCycle, SourceIndex, find_cycle
from weaklink.checker.linearizability.prove.explanation import SEARCH_VIOLATION_KIND, Explanation
from weaklink.checker.linearizability.prove.messages import generic
from weaklink.checker.linearizability.prove.messages.arrows import ArrowWriter
from weaklink.checker.linearizability.prove.messages.notes import CYCLE_NOTE, PROOF_ONLY_NOTE
from weaklink.checker.linearizability.prove.objects import registers
from weaklink.checker.linearizability.prove.objects.registry import select_cell_view
from weaklink.checker.linearizability.prove.possible_states import list_possible_states
from weaklink.checker.linearizability.prove.story import is_valid_without
from weaklink.checker.models.base import OBSERVER, READ_OPS, Model
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history.formatting import REMOVAL_OPS

# Of the operations before the violation, and of those that overlap it. Each count is one attempt.
NEIGHBOR_COUNTS = (5, 15)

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


def prove_by_cycle(claim: Explanation) -> Explanation | None:
    """Return a cycle that shows the claimed violation, or None."""
    violation = claim.violation
    view = select_view_for_orders(claim)
    if view is None:
        return None
    index = SourceIndex(view(violation.model, violation.ops, ()))
    for suspects in _propose_suspects(claim):
        index.cells = view(violation.model, violation.ops, suspects)
        if cycle := find_cycle(index, claim.culprit):
            break
    else:
        return None
    if claim.code == FindingCode.DIVERGENT_READS:
        reads = [op for op in claim.ops if op.f in READ_OPS]
        if not _collect_ids(reads) <= _collect_ids(cycle.ops):
            return None  # The cycle proves another violation, such as a missed append.
    return _add_arrows(claim, _describe_cycle(claim, cycle), index, cycle)


def close_cycle(origin: Explanation) -> Explanation | None:
    """Add the cycle of an operation and the later write that it saw, if the rules find it."""
    violation = origin.violation
    view = select_view_for_orders(origin)
    assert view is not None
    index = SourceIndex(view(violation.model, violation.ops, origin.ops))
    cycle = find_cycle(index, origin.culprit)
    if cycle is None:
        return origin
    if _collect_ids(origin.ops) == _collect_ids(cycle.ops):
        return _add_arrows(origin, origin, index, cycle)
    return _add_arrows(origin, _describe_cycle(replace(origin, headline=""), cycle), index, cycle)


def select_view_for_orders(claim: Explanation) -> type[CellView] | None:
    """Return the view of the object as cells, if the claimed violation is about order."""
    if claim.code in _CODES_WITHOUT_CYCLE:
        return None
    return select_cell_view(claim.violation.model, claim.violation.ops)


def _add_arrows(
    claim: Explanation, explanation: Explanation, index: SourceIndex, cycle: ProofCycle
) -> Explanation | None:
    """Complete the explanation of a cycle, unless the cycle would mislead."""
    violation = claim.violation
    model = violation.model
    if _hides_plainer_contradiction(model, cycle, explanation.culprit):
        return None
    notes = []
    if not is_valid_without(model, cycle.ops, explanation.culprit):
        notes.append(PROOF_ONLY_NOTE)
    is_whole_claim = not claim.is_from_search and claim.shown_ids == explanation.shown_ids
    if len(cycle.ops) < violation.prefix_length and not is_whole_claim:
        notes.append(CYCLE_NOTE)
    return replace(
        explanation,
        edges=ArrowWriter(violation.history, index, cycle).build_arrows(),
        notes=tuple(notes),
        verified=verify.is_nonlinearizable(model, cycle.ops),
    )


def _hides_plainer_contradiction(model: Model, cycle: ProofCycle, marked: Operation) -> bool:
    """Return whether fewer of a cycle's operations are invalid, by cases or by counting."""
    if is_valid_without(model, cycle.ops, marked):
        reads = (op for op in cycle.ops if model.kind(op.f, op.value, op.result) == OBSERVER)
        return not all(is_valid_without(model, cycle.ops, read) for read in reads)
    # Usually, the write behind some result is merely omitted. That confuses only a long argument.
    is_nested = any(step.explained_count > 1 for step in cycle.steps)
    return is_nested or any(op.f in REMOVAL_OPS and not op.is_certain for op in cycle.ops)


def _propose_suspects(claim: Explanation) -> Iterator[list[Operation]]:
    """Yield ever more operations among which to look for a cycle, the offending one first."""
    violation = claim.violation
    last_op = violation.last_op
    if not claim.is_from_search:
        claimed = select_by_id(violation.ops, claim.shown_ids)
        half = MAX_LISTED_OPS // 2  # Of a long chain of compare-and-sets, the ends matter.
        yield _drop_repeats([claim.culprit, last_op, *claimed[-half:], *claimed[:half]])
        return
    cuts = violation.cuts
    overlap_count = cuts.count_unreturned(last_op.call)
    earlier = cuts.by_return[overlap_count:]
    overlapping = sorted(cuts.by_return[:overlap_count], key=lambda op: op.call)
    last_update = next((op for op in earlier if not cuts.is_observer(op)), last_op)
    for count in NEIGHBOR_COUNTS:
        neighbors = [last_update, *earlier[:count], *overlapping[-count:]]
        yield _drop_repeats([last_op, *select_by_id(violation.ops, _collect_ids(neighbors))])
        if max(len(earlier), len(overlapping)) <= count:
            return


def _drop_repeats(ops: Sequence[Operation]) -> list[Operation]:
    return list({op.op_id: op for op in ops}.values())


def _describe_cycle(claim: Explanation, cycle: ProofCycle) -> Explanation:
    """Return an explanation that shows and names only the operations of a cycle."""
    violation = claim.violation
    cycle_ids = _collect_ids(cycle.ops)
    explanation = claim.with_only(cycle.ops)
    states = []
    if claim.culprit.op_id not in cycle_ids:
        culprit = max((op for op in cycle.ops if op.is_certain), key=lambda op: op.ret)
        explanation = replace(explanation, culprit=culprit, kind=SEARCH_VIOLATION_KIND)
    elif claim.is_from_search:
        states = list_possible_states(violation, cycle.ops)
    if explanation.is_from_search or not _collect_ids(claim.named_ops or claim.ops) <= cycle_ids:
        example = Counterexample(list(cycle.ops), [violation.model.initial()])
        general = generic.explain_counterexample(
            violation, example, explanation.culprit, None, states
        )
        explanation = replace(explanation, sentence=general.sentence, headline="")
    blamed = registers.blame_older_read(explanation)
    if len(blamed.ops) == len(cycle.ops):
        explanation = blamed
    return registers.describe_opposite_orders(explanation, cycle)


def _collect_ids(ops: Sequence[Operation]) -> set[int]:
    return {op.op_id for op in ops}
