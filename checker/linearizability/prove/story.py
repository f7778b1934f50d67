"""Choose the operations that tell how a register went wrong.

The smallest proof ignores results that it does not need, so it can show a read without its write,
or a correct read that looks stale. A *story* is a set of operations with three properties:

1. Without the marked operation, it is linearizable from the initial state. It therefore contains
   the write behind each value that its other operations saw.
2. With the marked operation, it is not linearizable.
3. That stays so if any omitted operations are added, each within its own interval.

A story is needed only if no cycle proves the violation (see cycle.py). `StoryFinder` starts from a
*core* that has the last two properties: the latest update and the marked operation if they suffice,
or else a minimized counterexample. The writes behind them come from a linearization of the history
before the violation. There is no story unless `is_story` confirms it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove import verify
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    Counterexample,
    find_writes_of,
    observed_values,
    stores_value,
)
from weaklink.checker.linearizability.prove.irrelevant_ops import get_resulting_state
from weaklink.checker.linearizability.prove.start_states import HistoryCuts
from weaklink.checker.linearizability.prove.subset.windows import MAX_WINDOW_OPS, WindowedFinder
from weaklink.checker.linearizability.witness import find_linearization
from weaklink.checker.models.base import BLIND, Model

# How many operations before a core are searched for the writes behind it.
LOOK_BACK_OPS = 100
MAX_CONFIGURATIONS = 5_000  # Of that search.
MAX_CHECKED_OPS = 60  # For one brute-force check of a core.
MAX_SHOWN_CANDIDATES = 4


def is_valid_without(model: Model, ops: Sequence[Operation], marked: Operation) -> bool:
    """Return whether a search confirms that `ops` are linearizable without the `marked` one."""
    others = [op for op in ops if op.op_id != marked.op_id]
    return verify.is_nonlinearizable(model, others) is False


def is_story(model: Model, ops: Sequence[Operation], marked: Operation) -> bool:
    """Check the first two properties. `ops` have their recorded outcomes, and include `marked`."""
    return is_valid_without(model, ops, marked) and bool(verify.is_nonlinearizable(model, ops))


class RegisterStory(Struct, frozen=True):
    """Operations with the three properties in the module's docstring.

    Attributes:
        ops: The operations, sorted by call, with their recorded outcomes.
        newer_op: The last of `ops` that precedes the marked operation, and leaves a value with
            which that is illegal. None if there is no such operation.
        candidates: The writes of a value that would suit the marked operation, unless they precede
            `newer_op`. They are among `ops` if they are few, and fit into the story.
    """

    ops: list[Operation]
    newer_op: Operation | None
    candidates: list[Operation]


class StoryFinder:
    """Finds the story of the violation that `last_op` revealed.

    `cuts` has a register's history up to then. `recorded_ops` has all its operations, with the
    outcomes of those that were still pending.
    """

    def __init__(
        self,
        cuts: HistoryCuts,
        recorded_ops: Sequence[Operation],
        last_op: Operation,
        budget: CheckBudget,
    ) -> None:
        self._cuts = cuts
        self._model = cuts.model
        self._recorded_ops = recorded_ops
        self._last_op = last_op
        self._budget = budget
        self._windows = WindowedFinder(cuts, last_op, budget)
        self._start_rank = last_op.call  # The earliest call of the core.

    def find(self, find_core: Callable[[], Sequence[Operation]]) -> RegisterStory | None:
        """Return a story, or None. `find_core` is called only if no single operation conflicts."""
        core = next(filter(self._is_conflict, self._propose_cores(find_core)), None)
        if core is None:
            return None
        self._start_rank = min(op.call for op in (*core, self._last_op))
        ops = self._add_sources(self._simplify(core))
        if not self._is_story(ops):
            return None

        # A reader would ask about these writes, so show that they do not help.
        candidates = self._find_candidates(self._find_newer_op(ops)) or self._find_only_write()
        if len(candidates) <= MAX_SHOWN_CANDIDATES:
            extended = self._add_sources([*ops, *candidates])
            if self._is_story(extended):
                ops = extended
        newer_op = self._find_newer_op(ops)
        return RegisterStory(
            self._get_recorded([*ops, self._last_op]),
            newer_op,
            self._find_candidates(newer_op),
        )

    def _propose_cores(
        self, find_core: Callable[[], Sequence[Operation]]
    ) -> Iterator[list[Operation]]:
        """Yield operations that may conflict with the marked one, the plainest first."""
        cuts = self._cuts
        first = cuts.count_unreturned(self._last_op.call)
        predecessors = cuts.by_return[first : first + LOOK_BACK_OPS]
        updates = [op for op in predecessors if not cuts.is_observer(op)]
        reads = [op for op in predecessors if op.f == "read"]
        for ops in (updates, reads):
            if newer_op := self._find_newer_op(ops):
                yield [newer_op]
        others = [op for op in find_core() if op.op_id != self._last_op.op_id]
        if len(others) < MAX_LISTED_OPS:
            yield others

    def _is_conflict(self, ops: Sequence[Operation]) -> bool:
        """Return whether `ops` contradict the marked operation, whichever others take effect."""
        newer_op = self._find_newer_op(ops)
        if newer_op and not self._find_candidates(newer_op):
            return True
        for example in self._add_optional_updates([*ops, self._last_op]):
            if len(example.ops) > MAX_CHECKED_OPS or self._budget.exceeded_limit():
                continue
            if verify.is_nonlinearizable(
                self._model, example.ops, example.start_states, example.optional_ids
            ):
                return True
        return False

    def _add_optional_updates(self, kept: Sequence[Operation]) -> Iterator[Counterexample]:
        """Yield `kept` with the updates that may help: from any state, and from the initial one."""
        cuts = self._cuts
        start_rank = min(op.call for op in kept)
        if cuts.count_unreturned(start_rank) <= MAX_WINDOW_OPS:
            example = cuts.keep_ops(cuts.cut_at(start_rank), kept)
            yield cuts.drop_irrelevant(example, example.optional_ids)
        # Unless a plain write comes first, the first window reaches back to the start.
        first = min(kept, key=lambda op: op.ret)
        if len(cuts.ops) <= MAX_WINDOW_OPS or self._is_blind(first):
            yield self._windows.build_candidate(kept)

    def _is_blind(self, op: Operation) -> bool:
        return self._model.kind(op.f, op.value, op.result) == BLIND

    def _is_story(self, ops: Sequence[Operation]) -> bool:
        if len(ops) >= MAX_LISTED_OPS:
            return False
        return is_story(self._model, [*self._get_recorded(ops), self._last_op], self._last_op)

    def _get_recorded(self, ops: Iterable[Operation]) -> list[Operation]:
        recorded = []
        for op in sorted(ops, key=_get_call):
            row = bisect_left(self._recorded_ops, op.call, key=_get_call)
            while self._recorded_ops[row].op_id != op.op_id:  # Calls can share a rank.
                row += 1
            recorded.append(self._recorded_ops[row])
        return recorded

    def _simplify(self, core: list[Operation]) -> list[Operation]:
        """Drop each operation, or replace it by the write that it saw, if the conflict remains."""
        for op in sorted(core, key=lambda op: (op.f != "refused", op.f != "read")):
            rest = [other for other in core if other.op_id != op.op_id]
            alternatives = [rest]
            if self._cuts.is_observer(op):
                alternatives.append([*rest, *self._find_source(op)])
            for simpler in alternatives:
                if self._is_conflict(self._add_sources(simpler)):
                    core = simpler
                    break
        return core

    def _find_newer_op(self, ops: Iterable[Operation]) -> Operation | None:
        newer = []
        for op in ops:
            state = (op.result,) if op.f == "read" else get_resulting_state(self._model, op)
            if op.ret < self._last_op.call and state is not None and not self._suits(state):
                newer.append(op)
        return max(newer, key=_get_call, default=None)

    def _find_candidates(self, newer_op: Operation | None) -> list[Operation]:
        count = self._cuts.count_unreturned(newer_op.call if newer_op else -1)
        candidates = []
        for op in self._cuts.by_return[:count]:
            # Unlike `get_resulting_state`, include a compare-and-set from a value to itself.
            state = (op.written_value,) if op.f == "cas" else get_resulting_state(self._model, op)
            if op.op_id != self._last_op.op_id and state is not None and self._suits(state):
                candidates.append(op)
        return candidates

    def _find_only_write(self) -> list[Operation]:
        """Return the writes of the value that the marked operation saw, unless it has several.

        If it has none, a refused compare-and-set that tried to write it counts.
        """
        value = observed_values(self._last_op)[-1]
        writes = find_writes_of(self._cuts.ops, value)
        if not writes:
            refusals = (op for op in self._cuts.ops if op.f == "refused")
            writes = [op for op in refusals if stores_value("cas", op.value, value)]
        return writes if len(writes) == 1 and writes[0].op_id != self._last_op.op_id else []

    def _suits(self, state: object) -> bool:
        """Return whether the marked operation is legal in `state`."""
        op = self._last_op
        return self._model.step(state, op.f, op.value, op.result) is not None

    def _add_sources(self, ops: Iterable[Operation]) -> list[Operation]:
        """Add the write that each operation saw, and so on back to a plain write or the start."""
        found: dict[int, Operation] = {}
        pending = list(ops)
        while pending:
            op = pending.pop()
            if op.op_id not in found:
                found[op.op_id] = op
                pending += self._find_source(op)
        return sorted(found.values(), key=_get_call)

    def _find_source(self, op: Operation) -> list[Operation]:
        """Return the write whose value `op` saw as a list, which is empty if there is none."""
        if self._is_blind(op) or op.op_id not in self._sources:
            return []
        return [self._sources[op.op_id]]

    @cached_property
    def _sources(self) -> dict[int, Operation]:
        """The update before each operation, by ID, in a linearization of the recent history."""
        cuts = self._cuts
        first = bisect_left(cuts.ops, self._start_rank, key=_get_call) - LOOK_BACK_OPS
        rank = cuts.ops[max(first, 0)].call
        # Of the earlier history, keep only the updates that can still be visible at `rank`.
        finished = islice(cuts.by_return, cuts.count_unreturned(rank), None)
        since = next((op.call for op in finished if not cuts.is_observer(op)), -1)
        by_id = {op.op_id: op for op in cuts.by_return[: cuts.count_unreturned(since)]}
        del by_id[self._last_op.op_id]
        ops = []
        for op in sorted(by_id.values(), key=_get_call):
            if op.call >= rank:
                ops.append(op)
            elif not cuts.is_observer(op):
                needs_history = op.f == "cas" and op.is_certain
                ops.append(replace(op, f="write", value=op.written_value) if needs_history else op)

        sources = {}
        last_update = None
        for op in find_linearization(self._model, ops, self._budget, MAX_CONFIGURATIONS) or ():
            if last_update is not None:
                sources[op.op_id] = last_update
            if not cuts.is_observer(op):
                last_update = by_id[op.op_id]
        return sources


def _get_call(op: Operation) -> int:
    return op.call
