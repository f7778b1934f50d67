"""Decides a level of isolation: finds an order that explains every read, or a cycle.

The steps, the cheapest first: a schedule guided by the times of return; stronger levels, whose
order serves too; the order of writers that is forced; schedules again, two writers swapped where
one waits for itself; then one order of such a pair is tried, and the other is a fact if that leads
to a cycle. Each try settles a pair, so it ends, or the budget does. Levels up to causal need no
search: one round of inference decides them (Biswas and Enea, OOPSLA 2019). To find any order for
the others is NP-complete.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.transactions import graph_kernels
from weaklink.checker.transactions.cycle_proof import CycleProof, prove_cycle
from weaklink.checker.transactions.dependency_graph import (
    DIRECT_VISIBILITY_LEVELS,
    GUESS,
    LEVEL_SEMANTICS,
    REFUTED,
    ClocksTooLargeError,
    DependencyGraph,
)
from weaklink.checker.transactions.graph_kernels import NO_CONFLICT, WRITE_ORDER
from weaklink.checker.transactions.isolation_levels import (
    CAUSAL,
    LEVELS,
    NO_ORDER,
    ORDERS,
    PARALLEL_SNAPSHOT,
    PREFIX,
    REAL_TIME_ORDER,
    REPEATABLE_READ,
    SERIALIZABLE,
    SESSION_ORDER,
    SNAPSHOT,
    STRICT_SERIALIZABLE,
    IsolationLevel,
    implied_levels,
)
from weaklink.checker.transactions.reads_from import WEAKEST_VIOLATED_LEVEL, ReadAnomaly, ReadsFrom
from weaklink.harness.contracts.checker import CheckBudget, Verdict
from weaklink.harness.contracts.findings import Finding, FindingCode

MAX_INITIAL_SWAPS = 5  # swaps of two writers before anything is inferred
MAX_SWAPS = 300  # of two writers, before an order of two is tried for good
# orders tried for a level with more order, where a weaker one is asked for
MAX_STRONGER_ORDER_GUESSES = 10
# the same for snapshot isolation, where parallel snapshot isolation is asked for
MAX_SNAPSHOT_GUESSES = 200

# the ones that mostly hold first
EXPENSIVE_LEVELS = (SERIALIZABLE, SNAPSHOT, PREFIX, PARALLEL_SNAPSHOT, CAUSAL)


class LevelResult(Struct, frozen=True):
    """What is known of one level. Where it holds, `order` has the starts (2t) and ends (2t + 1) of
    all transactions t that happened; the starts only matter to prefix and snapshot isolation. Where
    it does not, there is the `anomaly` of one read, or a `proof`. `cause` says why it is unknown."""

    verdict: Verdict
    order: Any = None
    anomaly: ReadAnomaly | None = None
    proof: CycleProof | None = None
    cause: Finding | None = None


def check_level(reads_from: ReadsFrom, level: IsolationLevel, budget: CheckBudget) -> LevelResult:
    """Whether the transactions keep a level. The budget is asked between steps, each of which takes
    time linear in the history or so."""
    for anomaly in reads_from.anomalies:
        if IsolationLevel(WEAKEST_VIOLATED_LEVEL[anomaly.name]) in implied_levels(level):
            return LevelResult(Verdict.INVALID, anomaly=anomaly)
    try:
        if LEVEL_SEMANTICS[level.isolation].needs_search:
            return _check_by_search(reads_from, level, budget)
        return _check_by_inference(reads_from, level)
    except ClocksTooLargeError as error:
        return LevelResult(Verdict.UNKNOWN, cause=FindingCode.SEARCH_LIMIT.finding(str(error)))


def check_all_levels(
    reads_from: ReadsFrom,
    budget: CheckBudget,
    required: Sequence[IsolationLevel] = (STRICT_SERIALIZABLE,),
) -> dict[IsolationLevel, LevelResult]:
    """The verdict on every level. Each is asked only where those on others do not settle it: then
    the order is that of a stronger level, the flaw or proof that of a weaker one. Those that the
    budget does not reach are unknown, but those in `required` are judged in any case."""
    if not reads_from.anomalies and (
        valid := _WriteOrderSearch(reads_from, STRICT_SERIALIZABLE, budget).try_schedule(
            MAX_INITIAL_SWAPS
        )
    ):
        return dict.fromkeys(LEVELS, valid)
    results = {}
    quick = [
        level for level in LEVELS if level.isolation not in (*EXPENSIVE_LEVELS, REPEATABLE_READ)
    ]
    slow = [IsolationLevel(name, order) for order in ORDERS for name in EXPENSIVE_LEVELS]
    for level in (*quick, *required, *slow):
        if level not in required and (stop_reason := budget.exceeded_limit()):
            results[level] = LevelResult(Verdict.UNKNOWN, cause=stop_reason)
        elif not _implied_result(level, results):
            results[level] = check_level(reads_from, level, budget)
    for order in ORDERS:  # all reads are by key: then these two allow the same
        if same := results.get(IsolationLevel(SERIALIZABLE, order)):
            results.setdefault(IsolationLevel(REPEATABLE_READ, order), same)
    return {level: _implied_result(level, results) or results[level] for level in LEVELS}


def _implied_result(
    level: IsolationLevel, results: Mapping[IsolationLevel, LevelResult]
) -> LevelResult | None:
    """The verdict that follows from those that are known."""
    for other, result in results.items():
        if result.verdict == Verdict.INVALID and other in implied_levels(level):
            return result
        if result.verdict == Verdict.VALID and level in implied_levels(other):
            return result
    return None


def _check_by_inference(reads_from: ReadsFrom, level: IsolationLevel) -> LevelResult:
    """The verdict on a level that one round of inference decides."""
    # the clocks of sessions are smaller, and their order mostly holds
    if level == IsolationLevel(CAUSAL):
        result = _check_by_inference(reads_from, IsolationLevel(CAUSAL, SESSION_ORDER))
        if _applies_to_level(result, IsolationLevel(CAUSAL, SESSION_ORDER), level):
            return result
    graph = DependencyGraph(reads_from, level)
    if level.isolation in DIRECT_VISIBILITY_LEVELS:
        graph.add_direct_visibility_edges()
    elif level.isolation == CAUSAL and graph.update_clocks(reset=True):
        graph.apply_rule(WRITE_ORDER, graph.last_before.copy(), graph.before_changed.copy())
    if not graph.has_cycle:
        graph.add_version_order_edges()
        _, _, order, count = graph.topological_sort()
        if count == graph.node_count:
            return _valid_result(graph, order)
    return LevelResult(Verdict.INVALID, proof=prove_cycle(graph))


def _valid_result(graph: DependencyGraph, order: Any) -> LevelResult:
    """The verdict, with an order of events as starts and ends."""
    order = order[order < graph.events_per_txn * graph.txn_count]
    order = order[graph.reads_from.committed[order // graph.events_per_txn]]
    return LevelResult(
        Verdict.VALID, order if graph.events_per_txn == 2 else (2 * order[:, None] + [0, 1]).ravel()
    )


def _check_by_search(
    reads_from: ReadsFrom, level: IsolationLevel, budget: CheckBudget
) -> LevelResult:
    """The verdict on a level that needs a search."""
    search = _WriteOrderSearch(reads_from, level, budget)
    if valid := search.try_schedule(MAX_INITIAL_SWAPS):
        return valid
    for stronger in _stronger_levels(level):
        max_guesses = (
            MAX_STRONGER_ORDER_GUESSES if stronger.order != level.order else MAX_SNAPSHOT_GUESSES
        )
        result = _WriteOrderSearch(reads_from, stronger, budget).solve(max_guesses)
        if _applies_to_level(result, stronger, level):
            return result
        if stop_reason := budget.exceeded_limit():
            return search.unknown_result(stop_reason)
    return search.solve()


def _stronger_levels(level: IsolationLevel) -> list[IsolationLevel]:
    """Stronger levels, whose order serves as well. What a database promises less than strictly it
    mostly keeps strictly, and the more is known to precede, the sooner there is an order."""
    stronger_orders = ORDERS[ORDERS.index(level.order) + 1 :][::-1]
    if level.isolation != PARALLEL_SNAPSHOT:
        return [IsolationLevel(level.isolation, order) for order in stronger_orders]
    levels = [
        IsolationLevel(name, order)
        for order in stronger_orders
        for name in (SNAPSHOT, PARALLEL_SNAPSHOT)
    ]
    return [*levels, IsolationLevel(SNAPSHOT, level.order)]


def _applies_to_level(result: LevelResult, stronger: IsolationLevel, level: IsolationLevel) -> bool:
    """Whether the verdict on a stronger level is that on this level, too."""
    if result.proof is None:
        return result.verdict == Verdict.VALID
    excluded_kinds = {
        REAL_TIME_ORDER: set(),
        SESSION_ORDER: {"time"},
        NO_ORDER: {"time", "session"},
    }[level.order]
    kinds = {step.kind for step in result.proof.all_steps()}
    return level.isolation == stronger.isolation and not excluded_kinds & kinds


def _estimate_commit_times(reads_from: ReadsFrom) -> Any:
    """When each transaction may have taken effect, as far as times say: by its return and those of
    its readers, and not while another version of a key that it wrote was there for certain, from
    the first of its returns to the last of its calls (Gibbons and Korach 1997, zones)."""
    index = reads_from.versions
    key_count, version_count = reads_from.key_count, reads_from.key_count + len(index.key)
    txn = np.repeat(np.arange(len(reads_from.committed)), np.diff(index.first_write))
    readers = np.diff(index.first_reader)
    version = np.append(
        np.arange(key_count, version_count), np.repeat(np.arange(version_count), readers)
    )
    accessor = np.append(txn, index.reader)
    ret = np.minimum(reads_from.ret, FOREVER // 4)  # twice of which is a number, too
    first, last = np.full(version_count, FOREVER // 4), np.full(version_count, -1)
    np.minimum.at(first, version, ret[accessor])
    np.maximum.at(last, version, reads_from.call[accessor])
    first, last = 2 * first[key_count:], 2 * last[key_count:]
    zones = np.flatnonzero(first < last)
    zones = zones[np.lexsort((first[zones], index.key[zones]))]
    if len(zones):
        order = np.lexsort((first, index.key))
        position = np.empty_like(order)
        position[order] = np.cumsum(np.isin(order, zones)) - np.isin(order, zones) - 1
        zone = zones[position]  # the last one that began before, if there is one
        is_in_zone = (position >= 0) & (index.key[zone] == index.key) & (first < last[zone])
        first = np.where(is_in_zone, first[zone] - 1, first)
    times = 2 * ret
    np.minimum.at(times, txn, first)
    return times


class _WriteOrderSearch:
    """Looks for an order of one history."""

    def __init__(self, reads_from: ReadsFrom, level: IsolationLevel, budget: CheckBudget) -> None:
        self._is_psi = level.isolation == PARALLEL_SNAPSHOT
        self._budget = budget
        self._graph = graph = DependencyGraph(reads_from, level)
        graph.add_version_order_edges()
        committed = np.flatnonzero(reads_from.committed)
        likely = committed[
            np.lexsort((reads_from.call[committed], _estimate_commit_times(reads_from)[committed]))
        ]
        time_nodes = np.arange(graph.events_per_txn * graph.txn_count, graph.node_count)
        self._preferred_order = np.append(graph.end_event(likely), time_nodes)
        self._event_count = graph.events_per_txn * len(committed) + graph.time_node_count
        self._guess_count = 0

    def solve(self, max_guesses: int | None = None) -> LevelResult:
        """Go through all steps, but try at most so many orders of two writers."""
        graph, txn_id = self._graph, self._graph.reads_from.txn_id
        refutations: list[CycleProof] = []
        tried: list[tuple[int, int, int]] = []  # how many edges there were, and the two writers
        try:
            is_acyclic = graph.saturate()
        except ClocksTooLargeError:
            if valid := self.try_schedule(MAX_SWAPS):
                return valid
            raise
        while True:
            while not is_acyclic:
                proof = prove_cycle(graph, refutations)
                guesses = proof.open_guesses()
                while tried and (txn_id[tried[-1][1]], txn_id[tried[-1][2]]) not in guesses:
                    tried.pop()
                if not tried:
                    return LevelResult(Verdict.INVALID, proof=proof)
                graph.edge_count, b, a = tried.pop()
                graph.add_write_order(a, b, REFUTED, len(refutations))
                refutations.append(proof)
                is_acyclic = graph.saturate()
            pair = self._schedule_with_swaps(MAX_SWAPS)
            if isinstance(pair, LevelResult):
                return pair
            if stop_reason := self._budget.exceeded_limit():
                return self.unknown_result(stop_reason)
            if self._guess_count == max_guesses:
                return self.unknown_result(
                    FindingCode.SEARCH_LIMIT.finding("too hard", limit=max_guesses)
                )
            a, b = pair
            self._guess_count += 1
            tried.append((graph.edge_count, b, a))
            graph.add_write_order(b, a, GUESS)
            is_acyclic = graph.saturate(reset=False)

    def try_schedule(self, swaps: int) -> LevelResult | None:
        """Valid if a schedule by times succeeds with so many swaps, else None. (Parallel snapshot
        isolation has to know first who sees whom.)"""
        outcome = None if self._is_psi else self._schedule_with_swaps(swaps)
        return outcome if isinstance(outcome, LevelResult) else None

    def _schedule_with_swaps(self, max_swaps: int) -> LevelResult | tuple[int, int]:
        """Schedule, and swap two writers wherever one waits for itself. Valid once that succeeds,
        else the first pair that stood in the way."""
        graph = self._graph
        count = graph.edge_count
        first = outcome = self._schedule_once()
        swapped: set[tuple[int, int]] = set()
        while isinstance(outcome, tuple) and len(swapped) < max_swaps:
            a, b = outcome
            if a < 0 or outcome in swapped:
                break
            swapped.add((b, a))
            graph.add_write_order(b, a, GUESS)
            outcome = self._schedule_once()
            if self._budget.exceeded_limit():
                break
        graph.edge_count = count
        return outcome if isinstance(outcome, LevelResult) else first

    def _schedule_once(self) -> LevelResult | tuple[int, int]:
        """Schedule all: valid, or the two writers that stood in the way."""
        graph = self._graph
        reads_from, versions = graph.reads_from, graph.reads_from.versions
        if self._is_psi:  # as if nobody wrote anything: any order that keeps the edges will do
            versions = versions._replace(first_write=np.zeros_like(versions.first_write))
        predecessors = graph.predecessors()
        order, count, a, b = graph.select_kernel(graph_kernels.schedule_events)(
            self._preferred_order, graph.node_count, graph.events_per_txn, reads_from.key_count,
            NO_CONFLICT in graph.semantics.rules, *predecessors, versions,
        )  # fmt: skip
        if count < self._event_count:
            return a, b
        order = order[:count]
        if self._is_psi:
            reader, a, b = graph.select_kernel(graph_kernels.check_psi_commit_order)(
                order, reads_from.key_count, *predecessors, reads_from.versions, graph.reads,
                (graph.chain, graph.position), graph.chain_count,
            )  # fmt: skip
            if reader >= 0:
                return a, b
        assert self._is_psi or self._verify_order(order), "the order does not explain the reads"
        return _valid_result(graph, order)

    def _verify_order(self, order: Any) -> bool:
        """Run the order on a store, and compare it with all that is known."""
        graph = self._graph
        position = np.empty(graph.node_count, np.int32)
        position[order] = np.arange(len(order))
        source, target = (position[column[: graph.edge_count]] for column in graph.edges[:2])
        reads_from, no_conflict = graph.reads_from, NO_CONFLICT in graph.semantics.rules
        return bool(np.all(source < target)) and graph.select_kernel(graph_kernels.verify_schedule)(
            order,
            graph.events_per_txn,
            reads_from.key_count,
            no_conflict,
            reads_from.versions,
            graph.reads,
        )

    def unknown_result(self, stop_reason: Finding) -> LevelResult:
        """The verdict where the search may not go on."""
        cause = f"{stop_reason}: {self._guess_count} orders of two writers tried, none explains all reads"
        return LevelResult(Verdict.UNKNOWN, cause=replace(stop_reason, message=cause))
