"""A core: the few operations of a violation that contradict one another, whatever others did."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.linearizability.encode.operations import (
    FOREVER,
    Operation,
    classify_ops,
    make_optional,
)
from weaklink.checker.linearizability.search.state_table import StateTable
from weaklink.checker.models.base import OBSERVER, READ_OPS, Model
from weaklink.harness.contracts.checker import OTHER_VALUE, DependencyEdge, FoldedChain
from weaklink.harness.contracts.findings import FindingCode

MAX_LISTED_OPS = 20  # operations that an explanation lists


class Counterexample(Struct, frozen=True):
    """Tasks that have no order from any of `start_states`, the states that the object may begin in. They
    begin at the rank `start_rank`, perhaps with an `anchor`
    (checker/linearizability/explain/start_states.py). The `optional_ids` ones (by `at`) may have
    happened in their time or not."""

    ops: list[Operation]
    start_states: list[Any]
    start_rank: int = -1
    anchor: Operation | None = None
    optional_ids: frozenset[int] = frozenset()

    @property
    def starts_mid_history(self) -> bool:
        """Whether it begins in the middle of the history."""
        return self.start_rank >= 0

    @property
    def required_ops(self) -> list[Operation]:
        """The tasks that must take effect."""
        return [op for op in self.ops if op.is_certain and op.op_id not in self.optional_ids]

    @property
    def relaxed_ops(self) -> list[Operation]:
        """The tasks, of which the optional ones may take effect at any time after their calls."""
        return [make_optional(op) if op.op_id in self.optional_ids else op for op in self.ops]

    def starts_before(self, op: Operation) -> bool:
        """Whether a task certainly comes after its beginning."""
        if self.anchor is None:
            return op.call >= self.start_rank
        return op.op_id == self.anchor.op_id or op.call > self.anchor.ret


class LinearizationPath(Struct, frozen=True):
    """An order, by its last step: `op` came after the order `parent`, and led to `state`. `done_mask`
    has a bit for each task that the search keeps count of. The empty order has no real task."""

    state: Any
    done_mask: int = 0
    op: Operation = Operation("", None, None, -1, FOREVER, -1)
    parent: LinearizationPath | None = None
    earliest_rank: int = -1  # the earliest rank at which it can have come so far

    def prefixes(self) -> list[LinearizationPath]:
        """Its beginnings, from the empty order to itself."""
        chain = [self]
        while (parent := chain[-1].parent) is not None:
            chain.append(parent)
        return chain[::-1]


class _OtherValue:
    def __repr__(self) -> str:
        return OTHER_VALUE


OTHER_STATE = _OtherValue()  # stands for all values that no operation looks for


def observed_values(op: Operation) -> list[Any]:
    """The values that a task of a register or a store compares with, or has seen."""
    compared = [op.value[0]] if op.f in ("cas", "refused") else []
    return [*compared, op.result] if op.f in (*READ_OPS, "refused") else compared


def make_observer_predicate(model: Model, ops: Sequence[Operation]) -> Callable[[Operation], bool]:
    """Tells of each of the tasks whether it never changes the state."""
    if model.overrides(Model.kind):
        return lambda op: model.kind(op.f, op.value, op.result) == OBSERVER
    op_classes, class_ids = classify_ops(ops)
    kinds = StateTable(model, op_classes).kinds
    observers = {op.op_id for op, c in zip(ops, class_ids, strict=True) if kinds[c] == OBSERVER}
    return lambda op: op.op_id in observers


# A story: which tasks contradict one another and how, before it is told as an anomaly.

CAS_CHAIN_LABEL = "was replaced"  # the label of an edge from a writer to a compare-and-set of it
MIN_FOLDED_OPS = 2  # operations between the ends of a chain: fewer are drawn as they are


class ViolationExplanation(Struct, frozen=True):
    """What contradicts what: tasks of the core, edges between them by `at`, and the sentence.

    `kind` is the kind of violation. `verified` says whether the core contradicts itself when it is
    judged alone, from the states `start_states` (none: from the beginning). `omitted_count` tasks belong to it
    besides the core. `culprit` is the task that the sentence accuses, where that is not the one that
    returned last; `newer_op` the one that shows what it should have seen.

    Operations by `at`: those of `optional_ids` may have happened or not. `failed_op_id` failed, though somebody
    saw what it asked for. `required_ids` are those whose answers it rests on, if that is known already.
    """

    code: FindingCode
    ops: tuple[Operation, ...]
    edges: tuple[DependencyEdge, ...]
    sentence: str
    kind: str = ""
    verified: bool | None = None
    start_states: tuple[str, ...] = ()
    omitted_count: int = 0
    culprit: Operation | None = None
    newer_op: Operation | None = None
    optional_ids: frozenset[int] = frozenset()
    failed_op_id: int | None = None
    required_ids: frozenset[int] = frozenset()


def build_explanation(
    code: FindingCode,
    ops: Iterable[Operation],
    edges: Iterable[DependencyEdge],
    sentence: str,
    kind: str,
) -> ViolationExplanation:
    """An explanation whose core are these tasks, each once, in the order of the history."""
    by_id = {op.op_id: op for op in ops}
    return ViolationExplanation(
        code, tuple(by_id[op_id] for op_id in sorted(by_id)), tuple(edges), sentence, kind
    )


def real_time_edge(earlier_id: int, later_id: int) -> DependencyEdge:
    """The edge between two operations (by `at`) of which one returned before the other's call."""
    return DependencyEdge(earlier_id, later_id, "rt", "returned before it was called")


def real_time_edges(ops: Sequence[Operation]) -> list[DependencyEdge]:
    """Real time among few operations, without what follows from the rest."""
    precedes = {(a.op_id, b.op_id) for a in ops for b in ops if a.ret < b.call}
    op_ids = [op.op_id for op in ops]
    return [
        real_time_edge(a, b)
        for a, b in sorted(precedes)
        if not any((a, via) in precedes and (via, b) in precedes for via in op_ids)
    ]


def fold_cas_chains(
    edges: Sequence[DependencyEdge], keep_id: int
) -> tuple[list[DependencyEdge], list[FoldedChain]]:
    """The edges with every long chain of compare-and-sets as one arrow, which says how many lie
    between; and these chains. `keep_id` is an operation (by `at`) that no chain may hide."""
    incoming, outgoing = (
        group_by(edges, lambda edge: edge.target),
        group_by(edges, lambda edge: edge.source),
    )

    def is_inner_link(op_id: int) -> bool:
        """Whether an operation only leads on from one compare-and-set to the next."""
        labels = (
            [edge.label for edge in adjacent.get(op_id, ())] for adjacent in (incoming, outgoing)
        )
        return op_id != keep_id and all(edge_labels == [CAS_CHAIN_LABEL] for edge_labels in labels)

    folds = []
    for first in edges:
        if (
            first.label != CAS_CHAIN_LABEL
            or is_inner_link(first.source)
            or not is_inner_link(first.target)
        ):
            continue
        chain = [first.target]
        while is_inner_link(end := outgoing[chain[-1]][0].target):
            chain.append(end)
        if len(chain) >= MIN_FOLDED_OPS:
            folds.append(FoldedChain(first.source, end, tuple(chain)))
    hidden = {op_id for fold in folds for op_id in fold.ops}
    visible = [e for e in edges if e.source not in hidden and e.target not in hidden]
    fold_edges = [
        DependencyEdge(f.source, f.target, "ww", f"{len(f.ops)} cas between") for f in folds
    ]
    return visible + fold_edges, folds
