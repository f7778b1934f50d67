"""Decide an isolation level, by finding either an order that explains every read or a cycle.

The solver tries these steps, cheapest first:

1. Schedule the transactions by their estimated commit times.
2. Check stronger levels, whose order also works for this one.
3. Infer all forced write orders.
4. Schedule again, swapping two writers at each deadlock.
5. Guess the order of such a pair. If the guess leads to a cycle, the opposite order is forced.

Each guess settles one pair, so the search terminates unless the budget runs out first. Levels up to
causal consistency need no search, because one round of inference decides them (Biswas and Enea,
OOPSLA 2019). The others are NP-complete.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckBudget, Verdict
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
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

MAX_INITIAL_SWAPS = 5  # writer swaps to try before any inference
MAX_SWAPS = 300  # writer swaps to try before each guess
# Guesses to spend on a session or real-time variant of the requested level.
MAX_STRONGER_ORDER_GUESSES = 10
# Guesses to spend on snapshot isolation when parallel snapshot isolation is requested.
MAX_SNAPSHOT_GUESSES = 200

# Strongest first, because a level that holds settles the weaker ones.
EXPENSIVE_LEVELS = (SERIALIZABLE, SNAPSHOT, PREFIX, PARALLEL_SNAPSHOT, CAUSAL)


class LevelResult(Struct, frozen=True):
    """The result of checking one isolation level.

    Attributes:
        verdict: Whether the level holds.
        order: If valid, an array with the start (2t) and end (2t + 1) of each committed transaction
            t, in an order that explains the reads. Starts only matter for prefix and snapshot
            isolation.
        anomaly: If invalid because of a single read, that anomaly.
        proof: If invalid because of a cycle, its proof.
        cause: If unknown, the reason.
    """

    verdict: Verdict
    order: Any = None
    anomaly: ReadAnomaly | None = None
    proof: CycleProof | None = None
    cause: Finding | None = None


def check_level(reads_from: ReadsFrom, level: IsolationLevel, budget: CheckBudget) -> LevelResult:
    """Check whether the transactions satisfy one isolation level.

    The budget is polled between steps, each of which takes roughly linear time.
    """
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
    """Return the result of every isolation level. See `iter_level_results`."""
    *_, results = iter_level_results(reads_from, budget, required)
    return results


def iter_level_results(
    reads_from: ReadsFrom, budget: CheckBudget, required: Sequence[IsolationLevel]
) -> Iterator[dict[IsolationLevel, LevelResult]]:
    """Check every isolation level, skipping those that other results imply.

    Yields the results of all levels at the end. Before that, it yields the results so far once, if
    they settle whether all levels in `required` hold.

    An implied result reuses the order from a stronger level, or the anomaly or proof from a weaker
    one. Once the budget is exhausted, the remaining levels are unknown, but those in `required` are
    always attempted.
    """
    if not reads_from.anomalies:
        valid = _WriteOrderSearch(reads_from, STRICT_SERIALIZABLE, budget).try_schedule(
            MAX_INITIAL_SWAPS
        )
        if valid:
            yield dict.fromkeys(LEVELS, valid)
            return

    results: dict[IsolationLevel, LevelResult] = {}
    is_settled = False
    quick = [
        level for level in LEVELS if level.isolation not in (*EXPENSIVE_LEVELS, REPEATABLE_READ)
    ]
    slow = [IsolationLevel(name, order) for order in ORDERS for name in EXPENSIVE_LEVELS]
    for level in (*quick, *required, *slow):
        if level not in required and (stop_reason := budget.exceeded_limit()):
            results[level] = LevelResult(Verdict.UNKNOWN, cause=stop_reason)
        elif not _implied_result(level, results):
            results[level] = check_level(reads_from, level, budget)
            if not is_settled and _settles(results, required):
                is_settled = True
                yield {
                    other: _implied_result(other, results) or LevelResult(Verdict.UNKNOWN)
                    for other in LEVELS
                }

    for order in ORDERS:  # Without predicate reads, repeatable read equals serializable.
        if same := results.get(IsolationLevel(SERIALIZABLE, order)):
            results.setdefault(IsolationLevel(REPEATABLE_READ, order), same)
    yield {level: _implied_result(level, results) or results[level] for level in LEVELS}


def _settles(
    results: Mapping[IsolationLevel, LevelResult], required: Sequence[IsolationLevel]
) -> bool:
    """Return whether `results` show that all required levels hold, or that one does not."""
    implied = [_implied_result(level, results) for level in required]
    return all(implied) or any(result and result.verdict == Verdict.INVALID for result in implied)


def _implied_result(
    level: IsolationLevel, results: Mapping[IsolationLevel, LevelResult]
) -> LevelResult | None:
    """Return a result from `results` that implies the verdict for `level`, or None."""
    for other, result in results.items():
        if result.verdict == Verdict.INVALID and other in implied_levels(level):
            return result
        if result.verdict == Verdict.VALID and level in implied_levels(other):
            return result
    return None


def _check_by_inference(reads_from: ReadsFrom, level: IsolationLevel) -> LevelResult:
    """Check an isolation level no stronger than causal consistency, without any search.

    One round of inferring dependency edges decides these levels.
    """
    # Try the session variant first: its clocks are smaller, and it usually holds.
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
    """Return a valid result whose witness is `order`, a topological order of the graph's nodes.

    The witness lists the start (2t) and end (2t + 1) of each committed transaction t.
    """
    order = order[order < graph.events_per_txn * graph.txn_count]
    order = order[graph.reads_from.committed[order // graph.events_per_txn]]
    return LevelResult(
        Verdict.VALID, order if graph.events_per_txn == 2 else (2 * order[:, None] + [0, 1]).ravel()
    )


def _check_by_search(
    reads_from: ReadsFrom, level: IsolationLevel, budget: CheckBudget
) -> LevelResult:
    """Check a level above causal consistency, which needs a search over write orders."""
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
    """Return the stronger levels to try before `level`, strongest first.

    Databases usually provide more than they guarantee, and more constraints make an order easier to
    find.
    """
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
    """Return whether the `result` for isolation level `stronger` holds for `level` too.

    A valid result always holds for the weaker `level`. A proof of a violation holds only if the two
    levels differ just in their real-time or session ordering, and the proof uses no ordering that
    `level` lacks.
    """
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
    """Return an array with an estimated commit time for each transaction.

    The search uses the estimates to try a likely order first. Times are positions in the history,
    doubled so that a time can fall between two entries.

    A transaction must commit before it returns, and before any reader of its writes returns. It
    also cannot commit while another version of a key that it wrote is known to be current. That
    period is the version's forward zone (Gibbons and Korach 1997): from the first return to the
    last call among the version's writer and readers.
    """
    index = reads_from.versions
    key_count = reads_from.key_count
    version_count = reads_from.key_count + len(index.key)
    txn = np.repeat(np.arange(len(reads_from.committed)), np.diff(index.first_write))
    readers = np.diff(index.first_reader)
    version = np.append(
        np.arange(key_count, version_count), np.repeat(np.arange(version_count), readers)
    )
    accessor = np.append(txn, index.reader)
    ret = np.minimum(reads_from.ret, FOREVER // 4)  # avoids overflow when doubled
    first = np.full(version_count, FOREVER // 4)
    last = np.full(version_count, -1)
    np.minimum.at(first, version, ret[accessor])
    np.maximum.at(last, version, reads_from.call[accessor])
    first = 2 * first[key_count:]
    last = 2 * last[key_count:]
    zones = np.flatnonzero(first < last)
    zones = zones[np.lexsort((first[zones], index.key[zones]))]
    if len(zones):
        order = np.lexsort((first, index.key))
        position = np.empty_like(order)
        position[order] = np.cumsum(np.isin(order, zones)) - np.isin(order, zones) - 1
        zone = zones[position]  # the last zone that started earlier, if any
        is_in_zone = (position >= 0) & (index.key[zone] == index.key) & (first < last[zone])
        first = np.where(is_in_zone, first[zone] - 1, first)
    times = 2 * ret
    np.minimum.at(times, txn, first)
    return times


class _WriteOrderSearch:
    """A search for an order of each key's writers that satisfies one isolation level."""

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
        """Decide whether the isolation level holds, by searching for the order of writes.

        The search infers the forced orders, and guesses the others with backtracking. The result is
        unknown if the budget runs out, or after `max_guesses` guesses (None for no limit).
        """
        graph = self._graph
        txn_id = self._graph.reads_from.txn_id
        refutations: list[CycleProof] = []
        # (edge count before the guess, first writer, second)
        tried: list[tuple[int, int, int]] = []
        try:
            is_acyclic = graph.saturate()
        except ClocksTooLargeError:
            if valid := self.try_schedule(MAX_SWAPS):
                return valid
            raise

        while True:
            # Undo the latest guess on which the cycle depends, and add the opposite order.
            while not is_acyclic:
                proof = prove_cycle(graph, refutations)
                guesses = proof.open_guesses()
                while tried and (txn_id[tried[-1][1]], txn_id[tried[-1][2]]) not in guesses:
                    tried.pop()
                if not tried:
                    return LevelResult(Verdict.INVALID, proof=proof)
                graph.edge_count, first, second = tried.pop()
                graph.add_write_order(second, first, REFUTED, len(refutations))
                refutations.append(proof)
                is_acyclic = graph.saturate()

            pair = self._schedule_with_swaps(MAX_SWAPS)
            if isinstance(pair, LevelResult):
                return pair
            if stop_reason := self._budget.exceeded_limit():
                return self.unknown_result(stop_reason)
            if self._guess_count == max_guesses:
                return self.unknown_result(
                    FindingCode.SEARCH_LIMIT.finding(
                        "the search reached its limit", limit=max_guesses
                    )
                )

            # The scheduler failed with these two writers in this order, so guess the opposite.
            second, first = pair
            self._guess_count += 1
            tried.append((graph.edge_count, first, second))
            graph.add_write_order(first, second, GUESS)
            is_acyclic = graph.saturate(reset=False)

    def try_schedule(self, swaps: int) -> LevelResult | None:
        """Make a quick, heuristic attempt to find an order that explains every read.

        The attempt may reorder up to `swaps` pairs of writing transactions. Returns a result with a
        valid verdict on success. Returns None otherwise, which proves nothing.

        For parallel snapshot isolation the result is always None, because that level needs vector
        clocks that are only computed later.
        """
        outcome = None if self._is_psi else self._schedule_with_swaps(swaps)
        return outcome if isinstance(outcome, LevelResult) else None

    def _schedule_with_swaps(self, max_swaps: int) -> LevelResult | tuple[int, int]:
        """Try to order the transactions, swapping conflicting writers after each failure.

        At most `max_swaps` swaps are made. On success, return a LevelResult with a valid verdict.
        On failure, return the two writing transactions that blocked the first attempt. The swaps
        leave no lasting change in the dependency graph.
        """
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
        """Make one attempt to order the transactions so that every read is explained.

        On success, return a LevelResult with a valid verdict. On failure, return the IDs of two
        writing transactions whose relative order blocked the attempt. The IDs are -1 if no such
        pair is to blame.
        """
        graph = self._graph
        reads_from = graph.reads_from
        versions = graph.reads_from.versions
        if self._is_psi:  # Ignore the writes: any topological order is a candidate.
            versions = versions._replace(first_write=np.zeros_like(versions.first_write))
        predecessors = graph.predecessors()
        order, count, a, b = graph_kernels.schedule_events(
            self._preferred_order, graph.node_count, graph.events_per_txn, reads_from.key_count,
            NO_CONFLICT in graph.semantics.rules, *predecessors, versions,
        )  # fmt: skip
        if count < self._event_count:
            return a, b
        order = order[:count]
        if self._is_psi:
            reader, a, b = graph_kernels.check_psi_commit_order(
                order, reads_from.key_count, *predecessors, reads_from.versions, graph.reads,
                (graph.chain, graph.position), graph.chain_count,
            )  # fmt: skip
            if reader >= 0:
                return a, b
        assert self._is_psi or self._verify_order(order), "the order does not explain the reads"
        return _valid_result(graph, order)

    def _verify_order(self, order: Any) -> bool:
        """Return whether `order` respects every edge and, when replayed, explains every read."""
        graph = self._graph
        position = np.empty(graph.node_count, np.int32)
        position[order] = np.arange(len(order))
        source, target = (position[column[: graph.edge_count]] for column in graph.edges[:2])
        reads_from = graph.reads_from
        no_conflict = NO_CONFLICT in graph.semantics.rules
        return bool(np.all(source < target)) and graph_kernels.verify_schedule(
            order,
            graph.events_per_txn,
            reads_from.key_count,
            no_conflict,
            reads_from.versions,
            graph.reads,
        )

    def unknown_result(self, stop_reason: Finding) -> LevelResult:
        """Build the unknown result for a search that had to stop because of `stop_reason`."""
        cause = (
            f"{stop_reason}: tried {self._guess_count} write orders, and none explains all reads"
        )
        return LevelResult(Verdict.UNKNOWN, cause=replace(stop_reason, message=cause))
