"""Choose the smallest cycle that the transactions of a violation show, and describe only that.

The solver and the survey use only the dependencies between neighboring versions of a key. A reader
of the graph sees more: a list that lacks an append precedes that append, whatever lies between
them. This module searches the transactions of a proof for cycles of such *direct* steps:

- *wr*: the target read the source's version of a key.
- *ww*: a list that one of them read has the source's append, and not after the target's.
- *rw*: the source read a key without the target's write. For a register, it read the initial value,
  or a version whose writer precedes the target by one wr, session or time step.
- *session* and *time*, if the level includes that order.

A smaller cycle of the same kind is described instead. One of another kind is another anomaly,
and the report gets an example of that kind too. Neither affects a verdict.

Fewer transactions may still be invalid in two ways. A read may be an anomaly by itself: it is
reported as such, and need not yield a step. Or they may have no valid order for reasons that take
more inference than the drawn cycle does.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import islice, pairwise, permutations, product
from math import inf

import numpy as np
from msgspec.structs import replace

from weaklink.checker.base.violation import Violation
from weaklink.checker.transactions.cycle_proof import CycleProof, ProofStep
from weaklink.checker.transactions.cycle_survey import Cycle, classify_shape
from weaklink.checker.transactions.explanation import (
    AnomalyExplainer,
    ClassifiedCycle,
    get_cycle_kind,
)
from weaklink.checker.transactions.isolation_levels import (
    LINEARIZABLE_KEYS,
    NO_ORDER,
    REAL_TIME_ORDER,
    STRICT_SERIALIZABLE,
    IsolationLevel,
    implied_levels,
)
from weaklink.checker.transactions.micro_ops import INITIAL_WRITER, Column, TransactionTable
from weaklink.checker.transactions.proof_statements import ProofWriter
from weaklink.checker.transactions.reads_from import ReadsFrom

MAX_TRANSACTIONS = 12  # A larger proof is kept as it is.
MAX_CIRCUITS = 5000  # Of one length.
MAX_CYCLES = 50


class CycleSelector:
    """Explains the cycles of one history with as few transactions as it can.

    For LINEARIZABLE_KEYS, the transactions must have been split by key.
    """

    def __init__(self, txns: TransactionTable, reads_from: ReadsFrom) -> None:
        self._txns = txns
        self._reads_from = reads_from
        self._contained: dict[tuple[str, str], ClassifiedCycle] = {}

    def explain_cycle(self, proof: CycleProof, level: IsolationLevel) -> Violation:
        """Describe a cycle that violates `level`, or a smaller one of the same kind within it."""
        return AnomalyExplainer(self._txns).describe_cycle(self._select_cycle(proof, level))

    def list_other_kinds(self, reported: Sequence[Violation]) -> list[Violation]:
        """Describe an example of each kind that lay within a cycle, and is not among `reported`."""
        known = set(map(get_cycle_kind, reported))
        return [
            AnomalyExplainer(self._txns).describe_cycle(cycle)
            for kind, cycle in self._contained.items()
            if kind not in known
        ]

    def _select_cycle(self, proof: CycleProof, level: IsolationLevel) -> ClassifiedCycle:
        """Return the smallest cycle of the proof's kind, and remember those of other kinds."""
        explainer = AnomalyExplainer(self._txns)
        best = explainer.prepare_cycle(proof, level)
        if best.outline is None:
            return best
        members = best.outline.txns
        is_smallest = len(members) == len(best.outline.steps) == 2
        if is_smallest or len(members) > MAX_TRANSACTIONS:
            return best

        checked = STRICT_SERIALIZABLE if level == LINEARIZABLE_KEYS else level
        graph = _DirectDependencies(self._txns, self._reads_from, members, checked)
        for cycle in islice(graph.find_cycles(), MAX_CYCLES):
            kind, weakest = classify_shape(self._txns, self._reads_from, cycle)
            if weakest not in implied_levels(checked):
                continue
            premises = [premise for step in cycle for premise in step.premises]
            smaller = CycleProof(cycle, (*premises, *cycle))
            if kind == best.kind:
                candidate = explainer.prepare_cycle(smaller, level, members)
                if candidate.kind == kind:
                    best = min(best, candidate, key=self._measure_size)
            else:
                other = explainer.prepare_cycle(smaller, weakest, members)
                txn_count, _ = self._measure_size(other)
                if txn_count < len(members):
                    known = self._contained.get(kind, other)
                    self._contained[kind] = min(known, other, key=self._measure_size)
        return best

    def _measure_size(self, cycle: ClassifiedCycle) -> tuple[float, float]:
        """Count the transactions and the steps to show. The parts of a transaction count once."""
        if cycle.outline is None:
            return inf, inf
        recorded = {self._txns.invoke_index[txn] for txn in cycle.outline.txns}
        return len(recorded), len(cycle.outline.steps)


class _DirectDependencies:
    """The direct steps among a few transactions, by source and target."""

    def __init__(
        self,
        txns: TransactionTable,
        reads_from: ReadsFrom,
        members: Collection[int],
        level: IsolationLevel,
    ) -> None:
        self._txns = txns
        self._reads_from = reads_from
        self._writer = ProofWriter(txns)
        self._members = sorted(txn for txn in members if reads_from.committed[txn])
        self._steps: dict[tuple[int, int], dict[tuple[str, int], ProofStep]] = defaultdict(dict)

        reads = self._select_rows(reads_from.reads, 0)
        writes = self._select_rows(reads_from.writes, 0)
        for reader, key, writer in reads:
            if writer in self._members and writer != reader:
                self._add_step(ProofStep(writer, reader, "wr", "", key, reader, writer))
        if level.order != NO_ORDER:
            self._add_client_orders(has_real_time=level.order == REAL_TIME_ORDER)
        # A view is non-monotonic if any read misses a write that was seen, so prefer the last.
        for reader, key, writer in reversed(reads):
            for later, written_key in writes:
                if written_key == key and later not in (reader, writer):
                    self._add_anti_dependency(reader, later, key, writer)
        self._add_append_orders(writes)

    def _select_rows(self, columns: Sequence[Column], txn_column: int) -> list[tuple[int, ...]]:
        is_member = np.isin(columns[txn_column], self._members)
        return list(zip(*(column[is_member].tolist() for column in columns), strict=True))

    def _add_step(self, step: ProofStep) -> None:
        steps = self._steps[step.source, step.target]
        # The key of a ww step decides which reader it needs, and that of an rw step the anomaly.
        steps.setdefault((step.kind, -1 if step.kind == "wr" else step.key), step)

    def _add_append_orders(self, writes: Sequence[tuple[int, ...]]) -> None:
        versions = self._select_rows(self._reads_from.version_order, 1)
        for index, (key, writer) in enumerate(versions):
            for later, written_key in writes:
                if written_key == key and (key, later) not in versions[: index + 1]:
                    step = ProofStep(writer, later, "ww", "", key)
                    if self._writer.is_shown_by(step, self._members):
                        self._add_step(step)

    def _add_client_orders(self, *, has_real_time: bool) -> None:
        txns = self._reads_from
        for earlier, later in permutations(self._members, 2):
            if txns.ret[earlier] < txns.call[later]:
                if txns.process[earlier] == txns.process[later]:
                    self._add_step(ProofStep(earlier, later, "session"))
                elif has_real_time:
                    self._add_step(ProofStep(earlier, later, "time"))

    def _add_anti_dependency(self, reader: int, later: int, key: int, writer: int) -> None:
        step = ProofStep(reader, later, "rw", "overwritten", key, reader, writer)
        if self._txns.is_growing_list(key):
            if self._writer.is_evident(step):
                self._add_step(step)
        elif writer == INITIAL_WRITER:
            self._add_step(step)
        else:
            reasons = [other for other in self._steps[writer, later].values() if other.kind != "rw"]
            if reasons:
                self._add_step(replace(step, premises=(reasons[0],)))

    def find_cycles(self) -> Iterator[Cycle]:
        """Yield each cycle once, shortest first."""
        import networkx as nx

        graph: nx.DiGraph[int] = nx.DiGraph([pair for pair, steps in self._steps.items() if steps])
        for length in range(2, len(graph) + 1):
            circuits = (txns for txns in nx.simple_cycles(graph, length) if len(txns) == length)
            for txns in sorted(map(_start_at_lowest, islice(circuits, MAX_CIRCUITS))):
                pairs = pairwise([*txns, txns[0]])
                yield from product(*(self._steps[pair].values() for pair in pairs))


def _start_at_lowest(circuit: list[int]) -> list[int]:
    first = circuit.index(min(circuit))
    return circuit[first:] + circuit[:first]
