"""Turn a cycle of inferred orders into arrows, each with its evidence and its reason in words."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.cells import CellObservation, CellWrite
from weaklink.checker.linearizability.prove.cycle import (
    InferredOrder,
    OrderChain,
    OrderRule,
    ProofCycle,
    SourceIndex,
)
from weaklink.checker.proof.proof import ProofEdge, name_operations
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.history.history import History

MIN_MERGED_STEPS = 3  # A shorter chain of compare-and-sets has an arrow for each.


class ArrowWriter:
    """Builds the arrows of one cycle. They identify operations by their index in `history`."""

    def __init__(self, history: History, index: SourceIndex, cycle: ProofCycle) -> None:
        self._history = history
        self._index = index
        self._cycle = cycle
        self._letters = name_operations(history.op_index(op.op_id) for op in cycle.ops)
        self._cited_ids = {op_id for step in cycle.steps for op_id in self._list_cited_ids(step)}

    def build_arrows(self) -> tuple[ProofEdge, ...]:
        """Return the arrows in sequence. A long chain of compare-and-sets becomes one arrow."""
        arrows = []
        for is_link, group in groupby(self._cycle.steps, key=lambda step: step.is_chain_link):
            steps = list(group)
            if is_link and MIN_MERGED_STEPS <= len(steps) < len(self._cycle.steps):
                arrows.append(self._build_arrow(steps, "ww", self._describe_chain(steps)))
            else:
                arrows += (
                    self._build_arrow([step], _get_kind(step), self._explain(step))
                    for step in steps
                )
        return tuple(arrows)

    def _build_arrow(self, steps: Sequence[InferredOrder], kind: str, label: str) -> ProofEdge:
        evidence = set()
        for step in steps:
            evidence |= self._list_cited_ids(step)
            evidence |= step.to_chain().op_ids - self._cited_ids  # Writes that only supply a value.
        source = steps[0].earlier.op_id
        target = steps[-1].later.op_id
        to_index = self._history.op_index
        indices = tuple(sorted(map(to_index, evidence - {source, target})))
        return ProofEdge.between(to_index(source), to_index(target), kind, label, indices)

    def _list_cited_ids(self, step: InferredOrder) -> set[int]:
        """Return the operations of a derivation, and those shown that it rules out as sources."""
        op_ids: set[int] = set()
        for order in step.iter_derivation():
            op_ids.update(op.op_id for op in order.list_own_ops())
            if order.observation:
                op_ids.update(op.op_id for op in self._index.find(order.observation))
        return op_ids.intersection(op.op_id for op in self._cycle.ops)

    def _name(self, op: Operation) -> str:
        return self._letters[self._history.op_index(op.op_id)]

    def _list_names(self, ops: Iterable[Operation], conjunction: str) -> str:
        return join_with_conjunction([self._name(op) for op in ops], conjunction)

    def _describe_chain(self, steps: Sequence[InferredOrder]) -> str:
        links = self._list_names((step.later for step in steps), "and")
        first = self._name(steps[0].earlier)
        return (
            f"{links} are a chain of compare-and-sets. The first found what {first} wrote, and "
            "each of the others found what the previous one wrote."
        )

    def _explain(self, step: InferredOrder) -> str:
        """Return the reason for an order, after those for the inferred orders that it uses."""
        if step.rule is OrderRule.REAL_TIME:
            earlier = self._name(step.earlier)
            later = self._name(step.later)
            return f"{earlier} finished {self._format_gap(step)}before {later} began."
        sentences: list[str] = []
        for order in step.iter_derivation():
            if order is step or not order.is_evident:
                sentences += self._list_sentences(order)
        return " ".join(f"{sentence}." for sentence in dict.fromkeys(sentences))

    def _format_gap(self, step: InferredOrder) -> str:
        history = self._history
        gap = history.times[step.later.op_id] - history.times[history.partner[step.earlier.op_id]]
        return f"{format_duration(int(gap))} " if history.is_timed and gap > 0 else ""

    def _list_sentences(self, order: InferredOrder) -> Iterator[str]:
        earlier = self._name(order.earlier)
        later = self._name(order.later)
        if order.witness.steps:
            proven = self._name(order.witness.steps[0].earlier)
            yield f"{proven} took effect, because {self._state_facts([order.witness])}"
        if order.reported:
            reader = self._name(order.reported.reader or order.later)
            yield order.reported.reason.format(earlier=earlier, later=later, reader=reader)
            return

        assert order.observation is not None
        seen = f"{self._name(order.observation.op)} {order.observation.text}"
        facts = self._state_facts(order.premises)
        noun = order.observation.source_noun
        because = f", because {facts}" if facts else ""
        if order.sources:
            seen += f", and {self._describe_sources(order.observation, order.sources)}"
        if order.rule is OrderRule.SOURCE:
            yield seen + because
            return
        if order.rule is OrderRule.OVERTAKING:
            yield f"{seen}, and no {noun} can have come before that{because}"
            yield f"A queue delivers in order, so {earlier} must come before {later}"
            return
        if order.sources:
            yield seen
            yield f"But {self._describe_conflict(order)}, and {facts}"
        else:
            yield f"{seen}, but {self._describe_conflict(order)}"
            yield f"No {noun} can have come between them" + (f", and {facts}" if facts else "")
        if len(order.sources) == 1:
            yield f"{self._describe_exclusion(order)}, so {earlier} must come before {later}"
        else:
            yield f"So {earlier} must come before {later}"

    def _describe_exclusion(self, order: InferredOrder) -> str:
        """Say that the conflicting operation is not between an observation and its only source."""
        assert order.conflict is not None and order.observation is not None
        source = self._name(order.sources[0])
        reader = self._name(order.observation.op)
        return f"{self._name(order.conflict.op)} cannot come between {source} and {reader}"

    def _describe_sources(self, observation: CellObservation, sources: Sequence[Operation]) -> str:
        noun = observation.source_noun
        names = self._list_names(sources, "or")
        if len(sources) == 1 == len(list(self._index.find(observation))):
            return f"{names} is the only {noun}"
        return f"the last {noun} that it can have seen is {names}"

    def _describe_conflict(self, order: InferredOrder) -> str:
        conflict = order.conflict
        assert conflict is not None
        name = self._name(conflict.op)
        if isinstance(conflict.reason, CellWrite):
            return f"{name} {self._index.cells.describe_write(conflict.op, conflict.reason)}"
        if conflict.supplier and conflict.supplier.op_id not in self._cited_ids:
            return f"{name} {conflict.reason.text} (see {self._name(conflict.supplier)})"
        return f"{name} {conflict.reason.text}"

    def _state_facts(self, premises: Iterable[OrderChain]) -> str:
        """Return clauses that state each order of the premises, or "" if there are none."""
        clauses = []
        for premise in premises:
            for step in premise.steps:
                earlier = self._name(step.earlier)
                later = self._name(step.later)
                if step.rule is OrderRule.REAL_TIME:
                    clauses.append(f"{earlier} finished before {later} began")
                elif step.is_evident:
                    clauses.append(f"{later} saw the effect of {earlier}")
                else:
                    clauses.append(f"{earlier} comes before {later}")
        return join_with_conjunction(list(dict.fromkeys(clauses)), "and") if clauses else ""


def _get_kind(step: InferredOrder) -> str:
    """Return the key in `EDGE_KINDS` for an order."""
    if step.rule is OrderRule.REAL_TIME:
        return "rt"
    if step.rule is OrderRule.SOURCE:
        return "wr"
    if step.rule is OrderRule.OVERTAKING:
        return "fifo"
    if step.conflict is None:
        return "older"
    is_write = isinstance(step.conflict.reason, CellWrite)
    if step.rule is OrderRule.BEFORE_SOURCE:
        return "ww" if is_write else "rw"
    return "rw" if is_write else "older"
