"""Find a small counterexample for a violation that a search found.

A candidate consists of a cut (see start_states.py) and a few *kept* operations after it. All other
updates are optional, and all other observers are dropped. Any linearization of the history yields
one of the candidate, so a non-linearizable candidate proves that the history is not linearizable.

Keeping more operations never removes a contradiction. Operations are therefore added until they
contradict each other, and `minimize_subset` then removes the unnecessary ones. The relaxed search
is tried first: it is fast at any concurrency, and its linearizations show which operation to keep
next. It cannot handle objects with many states, such as queues. For those, each candidate is
rechecked with the regular algorithms. For registers, windows.py also tries candidates with gaps.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    SHORT_HISTORY_OPS,
    Counterexample,
)
from weaklink.checker.linearizability.prove.start_states import HistoryCuts
from weaklink.checker.linearizability.prove.subset.bounded_check import BoundedChecker
from weaklink.checker.linearizability.prove.subset.relaxed_search import (
    RelaxedSearch,
    RelaxedSearchLimitError,
)
from weaklink.checker.linearizability.prove.subset.string_abstraction import drop_unobservable_ops
from weaklink.checker.linearizability.prove.subset.windows import WindowedFinder

MAX_OPS_AFTER_CUT = 3_000  # Completed operations, for the relaxed search.
# Operations added to a candidate, without and with an anchor.
MAX_ADDED_OPS = 40
MAX_ADDED_OPS_WITH_ANCHOR = 12
MAX_PAIRS = 150  # Applies separately to operations that precede and that overlap the last one.
# These apply separately to all pairs and to all anchors.
MAX_CONFIGURATIONS = 20_000
MAX_STEPS = 200_000
MAX_CANDIDATES = 5  # The smallest of these is used.
SMALL_ENOUGH_OPS = 3  # A counterexample of this size ends the search.
MAX_RECHECK_WORK = 300_000  # For all rechecks together.

# A cut, and the operations that are always kept.
SeedCandidate = tuple[Counterexample, list[Operation]]


def minimize_counterexample(
    cuts: HistoryCuts, last_op: Operation, budget: CheckBudget
) -> Counterexample:
    """Find a small counterexample among `cuts.ops`, a key's operations up to a violation.

    `last_op` is the operation whose return revealed the violation. It is always part of the result.
    If `budget` expires, the result may be large.
    """
    finder = CounterexampleFinder(cuts, last_op, budget)
    example = finder.find_smallest(finder.anchor_seeds(), MAX_ADDED_OPS_WITH_ANCHOR)
    if example is None:
        is_short = len(cuts.ops) <= SHORT_HISTORY_OPS
        windowed = WindowedFinder(cuts, last_op, budget).find() if cuts.is_register else None
        from_start = finder.search_backwards(len(cuts.ops)) if is_short else None
        from_suffix = finder.find_smallest(finder.pair_seeds(), 0)
        if from_suffix is None and (is_short or not windowed or len(windowed.ops) > MAX_LISTED_OPS):
            from_suffix = finder.search_backwards(1)
        example = _smallest([from_start, from_suffix, windowed])
    return example or minimize_by_rechecking(cuts, last_op, budget)


def _smallest(examples: Iterable[Counterexample | None]) -> Counterexample | None:
    return min(filter(None, examples), key=lambda example: len(example.ops), default=None)


class CounterexampleFinder:
    """Finds counterexamples with the relaxed search.

    `last_op` is the operation whose return revealed the violation.
    """

    def __init__(self, cuts: HistoryCuts, last_op: Operation, budget: CheckBudget) -> None:
        self._cuts = cuts
        self._last_op = last_op
        self._budget = budget

    def pair_seeds(self) -> Iterator[SeedCandidate]:
        """Yield pairs of operations from which to start building a counterexample.

        Each pair consists of the operation that revealed the violation and one other operation.
        Each item is `(suffix, pair)`, where `suffix` is a final part of the history that contains
        both.

        Operations that returned before the violating one was called are tried first, and then those
        that overlap it. Within each group, the latest return comes first.
        """
        cuts = self._cuts
        last_op = self._last_op
        for offset in (cuts.count_unreturned(last_op.call), 0):
            for op in cuts.by_return[offset : offset + MAX_PAIRS]:
                if op.is_certain and op.op_id != last_op.op_id:
                    yield cuts.cut_at(min(op.call, last_op.call)), [last_op, op]

    def anchor_seeds(self) -> Iterator[SeedCandidate]:
        """Yield small sets of operations from which to start building a counterexample.

        Each set has the operation that revealed the violation, and an *anchor*. An anchor is an
        earlier operation that determines the object's state, such as a read of a whole string. Each
        item is `(suffix, operations)`, where `suffix` is the history from the anchor onwards.

        The last item has no anchor, and its suffix is the whole history.
        """
        for cut in self._cuts.anchor_cuts(self._last_op):
            yield cut, [cut.anchor, self._last_op] if cut.anchor else [self._last_op]

    def find_smallest(
        self, seeds: Iterable[SeedCandidate], max_added: int
    ) -> Counterexample | None:
        """Build counterexamples from several starting points, and return the smallest.

        Each starting point in `seeds` is a suffix of the history and a few operations in it. Up to
        `max_added` further operations are added, until the set is non-linearizable. The search
        stops after the first few counterexamples. Returns None if it finds none.
        """
        examples: list[Counterexample] = []
        visited = step_count = 0
        for cut, seed_ops in seeds:
            if (
                not cut.start_states
                or len(cut.required_ops) > MAX_OPS_AFTER_CUT
                or self._budget.exceeded_limit()
            ):
                break
            search = self._new_search(cut)
            added: list[Operation] = []
            with suppress(RelaxedSearchLimitError):
                if self._refine_until_conflict(search, seed_ops, added, max_added):
                    examples.append(self._minimize(search, seed_ops, added))
            visited += search.visited
            step_count += search.step_count
            if (
                visited > MAX_CONFIGURATIONS
                or step_count > MAX_STEPS
                or len(examples) >= MAX_CANDIDATES
                or (examples and len(examples[-1].ops) <= SMALL_ENOUGH_OPS)
            ):
                break
        return _smallest(examples)

    def search_backwards(self, distance: int) -> Counterexample | None:
        """Search ever longer suffixes of the history for a counterexample.

        The first suffix starts `distance` calls before the operation that revealed the violation.
        The distance doubles after each attempt. Returns None if no counterexample is found.
        """
        ops = self._cuts.ops
        seed_ops = [self._last_op]
        last_index = next(i for i, op in enumerate(ops) if op.op_id == self._last_op.op_id)
        added: list[Operation] = []
        with suppress(RelaxedSearchLimitError):
            while not self._budget.exceeded_limit():
                cut = self._cuts.cut_at(
                    ops[last_index - distance].call if distance <= last_index else -1
                )
                if len(cut.required_ops) > MAX_OPS_AFTER_CUT:
                    break
                search = self._new_search(cut)
                if cut.start_states and self._refine_until_conflict(
                    search, seed_ops, added, MAX_ADDED_OPS
                ):
                    return self._minimize(search, seed_ops, added)
                if not cut.starts_mid_history:
                    break
                distance *= 2
        return None

    def _new_search(self, cut: Counterexample) -> RelaxedSearch:
        return RelaxedSearch(self._cuts.model, cut, self._cuts.is_observer)

    def _refine_until_conflict(
        self,
        search: RelaxedSearch,
        seed_ops: list[Operation],
        added: list[Operation],
        max_added: int,
    ) -> bool:
        """Add operations to a candidate counterexample until it is not linearizable.

        The candidate is `seed_ops + added`. Each step asks `search` for a linearization of the
        candidate. It then appends to `added` an operation from the history that rules out that
        linearization.

        Returns True if the candidate became non-linearizable. Returns False if that would take more
        than `max_added` operations, if no suitable operation exists, or if the budget runs out.
        """
        while (order := search.find_order(seed_ops + added)) is not None:
            refuting = (
                search.find_refuting_ops(order, seed_ops + added) if len(added) < max_added else []
            )
            if not refuting or self._budget.exceeded_limit():
                return False
            added.append(max(refuting, key=lambda op: op.ret))
        return True

    def _minimize(
        self, search: RelaxedSearch, seed_ops: list[Operation], added: list[Operation]
    ) -> Counterexample:
        """Shrink a non-linearizable set of operations to a small counterexample.

        The set is `seed_ops + added`. All of `seed_ops` are kept, and as few of `added` as
        possible. The counterexample starts as late in the history as possible. `search` tests
        whether a subset is still non-linearizable.
        """
        cuts = self._cuts
        cut = search.cut
        added = minimize_subset(added, lambda subset: search.is_nonlinearizable(seed_ops + subset))
        start_rank = min(op.call for op in seed_ops + added)
        if cut.starts_mid_history and start_rank > cut.start_rank:
            later = self._new_search(cuts.cut_at(start_rank))
            if later.cut.start_states and later.is_nonlinearizable(seed_ops + added):
                return self._minimize(later, seed_ops, added)
        example = cuts.keep_ops(cut, seed_ops + added)
        return drop_unobservable_ops(
            cuts.model, cuts.drop_irrelevant(example, example.optional_ids)
        )


def minimize_by_rechecking(
    cuts: HistoryCuts, last_op: Operation, budget: CheckBudget
) -> Counterexample:
    """Find a small counterexample by running the linearizability checker on subsets.

    `cuts.ops` is one key's history up to a violation. `last_op` revealed the violation, and is part
    of every subset. The subset takes the most recently called operations, and doubles in size until
    it is non-linearizable. Then unnecessary operations are removed from it.

    If no such subset is found, the counterexample has all relevant operations.
    """
    checker = BoundedChecker(budget, MAX_RECHECK_WORK)

    def is_sufficient(kept: Sequence[Operation]) -> bool:
        if checker.is_exhausted:
            return False
        example = build_counterexample(cuts, [*kept, last_op])
        checker.remaining_work -= len(example.ops)
        return bool(checker.is_nonlinearizable(cuts.model, example))

    others = [op for op in cuts.ops if op.is_certain and op.op_id != last_op.op_id]
    kept: list[Operation] = []
    while not is_sufficient(kept):
        if len(kept) == len(others):
            return cuts.drop_irrelevant(cuts.cut_at(-1), ())
        kept = others[-2 * len(kept) or -1 :]
    return build_counterexample(
        cuts, [*minimize_subset(kept, is_sufficient, MAX_LISTED_OPS), last_op]
    )


def build_counterexample(cuts: HistoryCuts, kept: Sequence[Operation]) -> Counterexample:
    """Build a candidate counterexample in which only the `kept` ops must take effect.

    `cuts` holds one key's history. The candidate starts just before the earliest operation in
    `kept`, provided that the object's possible states at that point are known. Otherwise the
    candidate starts at the beginning of the history.
    """
    cut = cuts.cut_at(min(op.call for op in kept))
    if not cut.start_states or cut.start_rank == cuts.ops[0].call:
        cut = cuts.cut_at(-1)
    example = cuts.keep_ops(cut, kept)
    return cuts.drop_irrelevant(
        replace(example, ops=example.relaxed_ops, optional_ids=frozenset()), ()
    )
