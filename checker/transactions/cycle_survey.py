"""Find an example of each kind of dependency cycle in a history that is known to be invalid.

The solver stops at one cycle, which then also refutes every stronger level. This search finds the
other kinds, and never affects a verdict. It uses only dependencies that reads show directly:

- *wr*: the target read the source's version of a key.
- *ww*: the target is a successor of the source in a list.
- *rw*: the target is a successor of a version that the source read.

In a list, a version's successor is the next writer. Writers that no read shows are all successors
of the last version that was read. In a register, all writers are successors of the initial value,
and the successors of another version are those that read it and then wrote the key.

Of several dependencies from one transaction to another, only the first in the order above counts.
Only minimal cycles count, so that one anomaly is not reported again with a detour.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import islice, pairwise

from weaklink.checker.interface import CheckBudget
from weaklink.checker.transactions import isolation_levels
from weaklink.checker.transactions.cycle_proof import CycleProof, ProofStep
from weaklink.checker.transactions.explanation import AnomalyExplainer
from weaklink.checker.transactions.isolation_levels import IsolationLevel
from weaklink.checker.transactions.micro_ops import INITIAL_WRITER, Column, TransactionTable
from weaklink.checker.transactions.proof_statements import ProofWriter
from weaklink.checker.transactions.reads_from import ReadsFrom
from weaklink.harness.base.gc_paused import gc_paused

MAX_TRANSACTIONS = 100_000  # Later ones are not searched.
MAX_SUCCESSORS = 8  # of one version. Without a limit, the graph could have quadratic size.
MAX_PATHS = 200_000  # Divided equally among the transactions, but each gets MIN_PATHS_PER_TXN.
MIN_PATHS_PER_TXN = 10
MAX_CYCLE_LENGTH = 8

Cycle = tuple[ProofStep, ...]
Version = tuple[int, int]  # (key, writer)


def survey_cycles(
    txns: TransactionTable,
    reads_from: ReadsFrom,
    levels: Collection[IsolationLevel],
    budget: CheckBudget,
) -> dict[tuple[str, str], tuple[CycleProof, IsolationLevel]]:
    """Find a shortest cycle of each kind that violates one of `levels`.

    Returns:
        The cycle and the weakest level that forbids it, by the anomaly's name and pattern.
    """
    if len(txns) > MAX_TRANSACTIONS:
        reads_from = reads_from.restrict_to(list(range(MAX_TRANSACTIONS)))
    examples: dict[tuple[str, str], tuple[CycleProof, IsolationLevel]] = {}
    with gc_paused():
        graph = _ObservedDependencies(reads_from)
        for cycle in graph.find_cycles(budget):
            if all(step.kind == "ww" for step in cycle):
                continue  # This violates the weakest level, so the solver has an example.
            kind, level = classify_shape(txns, reads_from, cycle)
            is_shortest = kind not in examples or len(cycle) < len(examples[kind][0].cycle)
            if level in levels and is_shortest and _agrees_with_lists(txns, cycle):
                premises = [premise for step in cycle for premise in step.premises]
                examples[kind] = CycleProof(cycle, (*premises, *cycle)), level
    return examples


def _agrees_with_lists(txns: TransactionTable, cycle: Cycle) -> bool:
    """Return whether the list behind each rw step really lacks an append of the step's target.

    A version is identified by its writer, but an intermediate read saw only a part of it.
    """
    steps = [step for step in cycle if step.kind == "rw" and txns.is_growing_list(step.key)]
    return all(ProofWriter(txns).is_evident(step) for step in steps)


class _ObservedDependencies:
    """The graph of the dependencies that need no inference."""

    def __init__(self, reads_from: ReadsFrom) -> None:
        self._reads_from = reads_from
        self._reads = _list_rows(reads_from.reads)
        self._edges: list[dict[int, ProofStep]] = [{} for _ in reads_from.committed]
        # The transactions that read each version, and then wrote its key.
        self._updaters: dict[Version, list[int]] = defaultdict(list)
        self._ordered_keys = set(reads_from.version_order[0].tolist())

        for (reader, key, writer), updates in zip(
            self._reads, reads_from.precedes_write.tolist(), strict=True
        ):
            self._add_edge(ProofStep(writer, reader, "wr", "", key, reader, writer))
            if updates and reader not in self._updaters[key, writer][-1:]:
                self._updaters[key, writer].append(reader)

        successors = self._find_successors()
        for (key, writer), later_writers in successors.items():
            if key in self._ordered_keys:
                for later in later_writers:
                    self._add_edge(ProofStep(writer, later, "ww", "", key))
        # A view is non-monotonic if any read misses a write that was seen, so prefer the last.
        for reader, key, writer in reversed(self._reads):
            for later in successors.get((key, writer), [])[:MAX_SUCCESSORS]:
                self._add_edge(self._make_anti_dependency(reader, later, key, writer))

    def _add_edge(self, step: ProofStep) -> None:
        if step.source not in (INITIAL_WRITER, step.target):
            self._edges[step.source].setdefault(step.target, step)

    def _find_successors(self) -> dict[Version, list[int]]:
        successors: dict[Version, list[int]] = {}
        last_writers: dict[int, int] = {}
        for key, writer in _list_rows(self._reads_from.version_order):
            successors[key, last_writers.get(key, INITIAL_WRITER)] = [writer]
            successors[key, writer] = []
            last_writers[key] = writer
        for writer, key in _list_rows(self._reads_from.writes):
            if (key, writer) not in successors:
                last_version = key, last_writers.get(key, INITIAL_WRITER)
                successors.setdefault(last_version, []).append(writer)
        for (key, writer), updaters in self._updaters.items():
            successors.setdefault((key, writer), updaters)
        return successors

    def _make_anti_dependency(self, reader: int, later: int, key: int, writer: int) -> ProofStep:
        """Return the step from a reader of `writer`'s version of `key` to a `later` writer."""
        premises: Cycle = ()
        if writer != INITIAL_WRITER and key not in self._ordered_keys:
            premises = (ProofStep(writer, later, "wr", "", key, later, writer),)
        return ProofStep(reader, later, "rw", "overwritten", key, reader, writer, premises)

    def find_cycles(self, budget: CheckBudget) -> Iterator[Cycle]:
        """Yield lost updates, stale reads and minimal cycles, until the budget runs out."""
        for (key, writer), updaters in self._updaters.items():
            for first, second in pairwise(updaters):
                yield (
                    self._make_anti_dependency(first, second, key, writer),
                    self._make_anti_dependency(second, first, key, writer),
                )
        max_paths = max(MIN_PATHS_PER_TXN, MAX_PATHS // len(self._edges))
        for txn in range(len(self._edges)):
            if txn % 1000 == 0 and budget.exceeded_limit():
                return
            yield from self._find_stale_reads(txn)
            yield from self._find_minimal_cycles(txn, max_paths)

    def _find_stale_reads(self, reader: int) -> Iterator[Cycle]:
        """Yield the cycles in which `reader` missed a write that had returned before its call."""
        txns = self._reads_from
        for writer, step in self._edges[reader].items():
            if step.kind != "rw" or reader in self._edges[writer]:
                continue
            if txns.ret[writer] < txns.call[reader]:
                order = "session" if txns.process[writer] == txns.process[reader] else "time"
                yield step, ProofStep(writer, reader, order)

    def _find_minimal_cycles(self, last: int, max_paths: int) -> Iterator[Cycle]:
        """Yield the minimal cycles whose highest transaction is `last`, shortest first.

        Most edges lead to higher transactions, so few paths stay below `last`.
        """
        edges = self._edges
        paths: list[tuple[int, ...]] = [(last, txn) for txn in edges[last] if txn < last]
        for path in islice(paths, max_paths):  # The loop appends longer paths.
            if last in edges[path[-1]]:
                yield tuple(edges[source][target] for source, target in pairwise((*path, last)))
            elif len(path) < MAX_CYCLE_LENGTH and len(paths) < max_paths:
                lower = (txn for txn in edges[path[-1]] if txn < last)
                paths.extend((*path, txn) for txn in lower if not self._has_chord(path, txn))

    def _has_chord(self, path: Sequence[int], txn: int) -> bool:
        """Return whether a cycle that continues from `path` to `txn` contains a shorter one."""
        leads_back = not self._edges[txn].keys().isdisjoint(path[1:])
        return leads_back or any(txn in self._edges[earlier] for earlier in path[:-1])


def classify_shape(
    txns: TransactionTable, reads_from: ReadsFrom, cycle: Cycle
) -> tuple[tuple[str, str], IsolationLevel]:
    """Return a cycle's anomaly name and pattern, and the weakest level that forbids it."""
    kinds = {other.kind for step in cycle for other in (step, *step.premises)}
    order = isolation_levels.NO_ORDER
    if "time" in kinds:
        order = isolation_levels.REAL_TIME_ORDER
    elif "session" in kinds:
        order = isolation_levels.SESSION_ORDER
    level = IsolationLevel(_find_weakest_isolation(reads_from, cycle), order)
    kind = AnomalyExplainer(txns).classify_cycle(cycle, level)
    if kind == ("lost-update", ""):
        level = IsolationLevel(isolation_levels.PARALLEL_SNAPSHOT, order)
    return kind, level


def _find_weakest_isolation(reads_from: ReadsFrom, cycle: Cycle) -> str:
    """Return the weakest base level that forbids a cycle of this shape; see `isolation_levels`."""
    kinds = [step.kind for step in cycle]
    before_rw = [kinds[index - 1] for index, kind in enumerate(kinds) if kind == "rw"]
    if not before_rw:
        is_future_read = len(cycle) == 2 and ("time" in kinds or "session" in kinds)
        if "wr" in kinds and not is_future_read:
            return isolation_levels.READ_COMMITTED
        return isolation_levels.READ_UNCOMMITTED
    if "rw" in before_rw:
        return isolation_levels.REPEATABLE_READ
    if len(before_rw) > 1:
        return isolation_levels.SNAPSHOT if "ww" in before_rw else isolation_levels.PREFIX
    if "ww" in kinds:
        return isolation_levels.PARALLEL_SNAPSHOT
    if len(cycle) > 2:
        return isolation_levels.CAUSAL
    if "wr" in kinds and _misses_after_seeing(reads_from, cycle[kinds.index("rw")]):
        return isolation_levels.MONOTONIC_ATOMIC_VIEW
    return isolation_levels.READ_ATOMIC


def _misses_after_seeing(reads_from: ReadsFrom, missed: ProofStep) -> bool:
    """Return whether the read behind an rw step follows one that saw the step's target."""
    start, end = reads_from.first_read[missed.source : missed.source + 2]
    reads = _list_rows([column[start:end] for column in reads_from.reads])
    first_seen = [writer for _, _, writer in reads].index(missed.target)
    return (missed.source, missed.key, missed.writer) in reads[first_seen:]


def _list_rows(columns: Sequence[Column]) -> list[tuple[int, ...]]:
    return list(zip(*(column.tolist() for column in columns), strict=True))
