"""Find a small counterexample for a violation that a search found.

A candidate consists of a cut (see start_states.py) and a few *kept* operations after it. All other
updates are optional, and all other observers are dropped. Any linearization of the history yields
one of the candidate, so a non-linearizable candidate proves that the history is not linearizable.

Keeping more operations never removes a contradiction. Operations are therefore added until they
contradict each other, and `minimize_subset` then removes the unnecessary ones. The relaxed search
is tried first: it is fast at any concurrency, and its linearizations show which operation to keep
next. It cannot handle objects with many states, such as queues. For those, each candidate is
rechecked with the regular algorithms.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.explain.bounded_check import BoundedChecker
from weaklink.checker.linearizability.explain.counterexample import MAX_LISTED_OPS, Counterexample
from weaklink.checker.linearizability.explain.relaxed_search import (
    RelaxedSearch,
    RelaxedSearchLimitError,
)
from weaklink.checker.linearizability.explain.start_states import HistoryCuts
from weaklink.checker.linearizability.explain.string_abstraction import drop_unobservable_ops
from weaklink.harness.contracts.checker import CheckBudget

SHORT_HISTORY_OPS = 300  # Up to this length, a counterexample may start at the beginning.
MAX_OPS_AFTER_CUT = 3_000  # Completed operations, for the relaxed search.
# Operations added to a candidate, without and with an anchor.
MAX_ADDED_OPS, MAX_ADDED_OPS_WITH_ANCHOR = (40, 12)
MAX_PAIRS = 150  # Applies separately to operations that precede and that overlap the last one.
MAX_CONFIGURATIONS = 20_000  # Applies separately to all pairs and to all anchors.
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
        from_start = (
            finder.search_backwards(len(cuts.ops)) if len(cuts.ops) <= SHORT_HISTORY_OPS else None
        )
        example = _smallest(
            [from_start, finder.find_smallest(finder.pair_seeds(), 0) or finder.search_backwards(1)]
        )
    return example or minimize_by_rechecking(cuts, last_op, budget)


def _smallest(examples: Iterable[Counterexample | None]) -> Counterexample | None:
    """Return the counterexample with the fewest operations, or None if there is none."""
    return min(filter(None, examples), key=lambda example: len(example.ops), default=None)


class CounterexampleFinder:
    """Finds counterexamples with the relaxed search."""

    def __init__(self, cuts: HistoryCuts, last_op: Operation, budget: CheckBudget) -> None:
        """Prepare to search `cuts.ops`, a key's operations up to a violation, for counterexamples.

        `last_op` is the operation whose return revealed the violation.
        """
        self._cuts, self._last_op, self._budget = cuts, last_op, budget

    def pair_seeds(self) -> Iterator[SeedCandidate]:
        """Yield starting points for a counterexample: the failing operation plus one other.

        Each comes with the history suffix that contains both. Operations that precede the failing
        one are tried first, then those that overlap it; within each group, the latest return first.
        """
        cuts, last_op = self._cuts, self._last_op
        for offset in (cuts.count_unreturned(last_op.call), 0):
            for op in cuts.by_return[offset : offset + MAX_PAIRS]:
                if op.is_certain and op.op_id != last_op.op_id:
                    yield cuts.cut_at(min(op.call, last_op.call)), [last_op, op]

    def anchor_seeds(self) -> Iterator[SeedCandidate]:
        """Yield starting points for a counterexample: the failing operation plus an anchor.

        An anchor is an earlier operation that pins down the object's state, such as a read of a
        whole string. Each comes with the history suffix that starts there. The last starting point
        is the failing operation alone, with the whole history.
        """
        for cut in self._cuts.anchor_cuts(self._last_op):
            yield cut, [cut.anchor, self._last_op] if cut.anchor else [self._last_op]

    def find_smallest(
        self, seeds: Iterable[SeedCandidate], max_added: int
    ) -> Counterexample | None:
        """Extend each seed with up to `max_added` operations until it is non-linearizable.

        A seed is a history suffix and a few required operations. Returns the smallest of the first
        few counterexamples found this way, or None.
        """
        examples: list[Counterexample] = []
        visited = 0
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
            if (
                visited > MAX_CONFIGURATIONS
                or len(examples) >= MAX_CANDIDATES
                or (examples and len(examples[-1].ops) <= SMALL_ENOUGH_OPS)
            ):
                break
        return _smallest(examples)

    def search_backwards(self, distance: int) -> Counterexample | None:
        """Look for a counterexample in ever longer suffixes of the history; None if none is found.

        The first suffix starts `distance` calls before the failing operation, and the distance
        doubles each time.
        """
        ops, seed_ops = self._cuts.ops, [self._last_op]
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
        """Create a fast, approximate linearization search over the history suffix `cut`."""
        return RelaxedSearch(self._cuts.model, cut, self._cuts.is_observer)

    def _refine_until_conflict(
        self,
        search: RelaxedSearch,
        seed_ops: list[Operation],
        added: list[Operation],
        max_added: int,
    ) -> bool:
        """Append operations to `added` until they and `seed_ops` are not linearizable.

        Each step asks `search` for a linearization, and adds an operation that rules it out.
        Returns whether a contradiction was reached before `added` grew beyond `max_added`
        operations.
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
        """Shrink the contradictory `seed_ops + added` to a counterexample.

        It keeps as few of `added` as possible, and starts as late in the history as possible.
        """
        cuts, cut = self._cuts, search.cut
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
    """Shrink a violation to a counterexample by running the regular checker on subsets.

    Besides `last_op`, which revealed the violation, the most recently called of `cuts.ops` are
    kept, twice as many each time, until they contradict each other. That set is then minimized. If
    this fails, all relevant operations are returned.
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
    """Build a candidate counterexample from `cuts.ops` in which only `kept` must take effect.

    It starts just before the first of `kept` if the object's possible states there are known, and
    otherwise at the start of the history.
    """
    cut = cuts.cut_at(min(op.call for op in kept))
    if not cut.start_states or cut.start_rank == cuts.ops[0].call:
        cut = cuts.cut_at(-1)
    example = cuts.keep_ops(cut, kept)
    return cuts.drop_irrelevant(
        replace(example, ops=example.relaxed_ops, optional_ids=frozenset()), ()
    )
