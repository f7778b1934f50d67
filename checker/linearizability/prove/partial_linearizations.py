"""Find the longest partial linearizations of a counterexample, and why each one is stuck.

Like the frontier search, this search advances from one return to the next, and it keeps a short
path to each configuration. It uses two pruning rules of that search that are easy for a reader to
follow. An observer is linearized as soon as it is legal (R1). Among pending operations of one
class, the first to return is chosen (R2).

A configuration is also pruned if another differs only in having used fewer indeterminate
operations. The search therefore does not find all linearizations. It does find every state in which
the next required operation is illegal, each with a shortest path to it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Hashable, Iterator, Sequence
from itertools import pairwise
from typing import Any

from msgspec.structs import replace

from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.encode.operations import Operation, classify_ops, take_prefix
from weaklink.checker.linearizability.prove.counterexample import (
    Counterexample,
    LinearizationPath,
    make_observer_predicate,
)
from weaklink.checker.linearizability.prove.messages.generic import (
    describe_dead_end,
    describe_illegal_op,
)
from weaklink.checker.models.base import Model
from weaklink.checker.proof.exhibits import IllegalNextOp, LinearizationStep, PartialLinearization
from weaklink.harness.history.history import History
from weaklink.harness.history.values import value_key

MAX_LINEARIZATIONS = 5  # Reported per anomaly.
MAX_EARLIER_DEAD_ENDS = 50  # Dead ends retained from earlier returns.
MAX_OPS = 2_000  # Nothing longer is searched, because the bit masks need quadratic memory.
COMPARISONS_PER_VISIT = 64  # This many comparisons cost as much as visiting one configuration.
BUDGET_POLL_INTERVAL = 100  # In configurations.
MAX_CONFIGURATIONS = 10_000  # Beyond this, nothing is reported.
# Limits for linearizing the full prefix in addition to the counterexample.
MAX_FULL_PREFIX_OPS = 300
MAX_FULL_PREFIX_CONFIGURATIONS = 2_000
MAX_ILLEGAL_OPS = 12
MAX_SHOWN_STEPS = 60  # Only the last steps of a linearization are shown.


# An operation that must come next, and a partial linearization after which it is illegal.
StuckOrder = tuple[Operation, LinearizationPath]


def find_partial_linearizations(
    history: History,
    model: Model,
    ops: Sequence[Operation],
    end_rank: int,
    example: Counterexample | None,
    budget: CheckBudget,
    *,
    is_story: bool = False,
) -> tuple[PartialLinearization, ...]:
    """Return the longest legal orderings of `ops`, to show why no ordering is complete.

    Each ordering ends where the model rejects the operation that must come next. The result is
    empty if the search takes too long.

    The search prefers the operations of `example`, because fewer operations are easier to follow.
    An example with only one update is not used, because it does not show what the value was
    instead. For a short history, the longest ordering of all operations is added to the result.

    Args:
        history: The history that contains the operations.
        model: The specification of the object.
        ops: The operations, sorted by call.
        end_rank: The number of the last call or return event to consider.
        example: A small non-linearizable subset of `ops`, or None. The subset must contain every
            update that affects why an ordering ends, or the reported reasons would be false.
        budget: The time and memory limits.
        is_story: Whether `example` is a story (see story.py), for which one update is enough.
    """
    min_updates = 1 if is_story else 2
    count = bisect_right(ops, end_rank, key=lambda op: op.call)
    linearizations: tuple[PartialLinearization, ...] = ()
    if (
        example is not None
        and len(example.ops) <= MAX_OPS
        and (example.starts_mid_history or _count_updates(model, example.ops) >= min_updates)
    ):
        linearizations = _PartialLinearizationSearch(
            model, example, MAX_CONFIGURATIONS, budget
        ).find_longest(history)
        if linearizations and not len(example.ops) < count <= MAX_FULL_PREFIX_OPS:
            return linearizations
    if count > MAX_OPS:
        return linearizations

    full_prefix = Counterexample(list(take_prefix(ops[:count], end_rank)), [model.initial()])
    extra = _PartialLinearizationSearch(
        model,
        full_prefix,
        MAX_FULL_PREFIX_CONFIGURATIONS if linearizations else MAX_CONFIGURATIONS,
        budget,
    ).find_longest(history)
    known_steps = {partial.steps for partial in linearizations}
    extra = extra[: 1 if linearizations else MAX_LINEARIZATIONS]
    new = [
        replace(candidate, covers_full_prefix=True)
        for candidate in extra
        if candidate.steps not in known_steps
    ]
    return (*linearizations, *new)


def _count_updates(model: Model, ops: Sequence[Operation]) -> int:
    return len(ops) - sum(map(make_observer_predicate(model, ops), ops))


class _PartialLinearizationSearch:
    """Searches a counterexample, visiting at most `max_visits` configurations per start state."""

    def __init__(
        self, model: Model, example: Counterexample, max_visits: int, budget: CheckBudget
    ) -> None:
        self._model = model
        self._example = example
        self._max_visits = max_visits
        self._budget = budget
        ops = example.relaxed_ops
        self._is_observer = make_observer_predicate(model, ops)
        self._class_by_id = dict(zip((op.op_id for op in ops), classify_ops(ops)[1], strict=True))
        self._bit_by_id = bit = {op.op_id: 1 << i for i, op in enumerate(ops)}
        self._required_mask = sum(bit[op.op_id] for op in ops if op.is_certain)
        # An operation is unavailable once it is linearized, or once one that follows it in real
        # time is.
        self._too_late_mask = bit | {
            op.op_id: bit[op.op_id] + sum(bit[other.op_id] for other in ops if other.call > op.ret)
            for op in example.ops
            if op.op_id in example.optional_ids
        }
        useful = (op for op in ops if op.is_certain or not self._is_observer(op))
        self._ops = sorted(useful, key=lambda op: (op.ret, op.call))
        self._visits = 0.0

    def find_longest(self, history: History) -> tuple[PartialLinearization, ...]:
        """Return the legal orderings of operations that get furthest before they are stuck.

        An ordering is stuck if the model rejects the operation that must come next. Of the
        orderings that are stuck at the same operation in the same state, only one is returned.

        Returns an empty tuple if a complete linearization exists or the search takes too long.
        """
        dead_ends: list[StuckOrder] = []
        for start in self._example.start_states:
            if not (found := self._find_dead_ends(start)):
                return ()
            dead_ends += found

        distinct: dict[Hashable, StuckOrder] = {}
        for goal, order in sorted(
            dead_ends, key=lambda dead_end: (-dead_end[0].ret, _order_length(dead_end[1]))
        ):
            distinct.setdefault((goal.op_id, value_key(order.state)), (goal, order))
        return tuple(
            self._describe_dead_end(history, *dead_end)
            for dead_end in list(distinct.values())[:MAX_LINEARIZATIONS]
        )

    # Finding dead ends.

    def _find_dead_ends(self, start: Any) -> list[StuckOrder]:
        """Search from the model state `start` for linearizations that cannot be completed.

        Each result is a pair: the operation that must come next but is illegal, and the partial
        linearization before that operation. The linearizations that got furthest come first.

        The list is empty if a complete linearization exists, or if the search reaches a limit.
        """
        self._visits = 0
        frontier = [LinearizationPath(start)]
        dead_ends: list[StuckOrder] = []
        for i, goal in enumerate(op for op in self._ops if op.is_certain):
            open_ops = [op for op in self._ops[i:] if op.call < goal.ret]
            frontier, stuck = self._advance_frontier(goal, frontier, open_ops)
            if self._visits > self._max_visits or self._budget.exceeded_limit():
                return []
            dead_ends = [*((goal, order) for order in stuck), *dead_ends[:MAX_EARLIER_DEAD_ENDS]]
            if not frontier:
                return dead_ends
        return []

    def _advance_frontier(
        self, goal: Operation, frontier: Sequence[LinearizationPath], open_ops: Sequence[Operation]
    ) -> tuple[list[LinearizationPath], list[LinearizationPath]]:
        """Extend each partial linearization in `frontier` until it includes the operation `goal`.

        `open_ops` are the operations that may be appended: those in progress when `goal` returns.
        Returns the partial linearizations that include `goal`, and those that cannot be extended to
        it.
        """
        queue: list[LinearizationPath] = []
        predecessors: dict[int, list[int]] = {}  # By index in `queue`.
        known: dict[Hashable, list[int]] = {}

        def enqueue(order: LinearizationPath) -> int:
            """Return the index of a path that subsumes `order`, queuing it if none does."""
            similar = known.setdefault(
                (order.done_mask & self._required_mask, value_key(order.state)), []
            )
            self._visits += len(similar) / COMPARISONS_PER_VISIT
            for i in similar:
                if not queue[i].done_mask & ~order.done_mask:
                    return i
            similar.append(len(queue))
            queue.append(order)
            return similar[-1]

        for order in sorted(
            (self._apply_observers(order, open_ops) for order in frontier), key=_order_length
        ):
            enqueue(order)
        at_goal = []
        for i, order in enumerate(queue):  # The list grows during iteration.
            self._visits += 1
            if self._visits > self._max_visits or (
                i % BUDGET_POLL_INTERVAL == 0 and self._budget.exceeded_limit()
            ):
                return [], []
            if order.done_mask & self._bit_by_id[goal.op_id]:
                at_goal.append(i)
            else:
                for successor in self._successors(order, open_ops):
                    predecessors.setdefault(enqueue(successor), []).append(i)
        viable = set(at_goal)
        pending = list(at_goal)
        for i in pending:  # The list grows during iteration.
            pending += set(predecessors.get(i, ())) - viable
            viable.update(predecessors.get(i, ()))
        return [queue[i] for i in at_goal], [
            stuck for i, stuck in enumerate(queue) if i not in viable
        ]

    def _successors(
        self, order: LinearizationPath, open_ops: Sequence[Operation]
    ) -> Iterator[LinearizationPath]:
        """Yield each way to extend the partial linearization `order` by one of `open_ops`.

        Any read-only operations that become legal are appended too.
        """
        first_by_class: dict[int, Operation] = {}
        for op in self._remaining_ops(order, open_ops):
            first_by_class.setdefault(self._class_by_id[op.op_id], op)
        for op in first_by_class.values():
            if (next_state := self._step(order.state, op)) is not None:
                yield self._apply_observers(
                    LinearizationPath(
                        next_state, order.done_mask | self._bit_by_id[op.op_id], op, order
                    ),
                    open_ops,
                )

    def _apply_observers(
        self, order: LinearizationPath, open_ops: Sequence[Operation]
    ) -> LinearizationPath:
        """Return the partial linearization `order`, extended by the reads that are now legal.

        The reads are taken from `open_ops`, the operations that are in progress.
        """
        for op in self._remaining_ops(order, open_ops):
            if self._is_observer(op) and self._step(order.state, op) is not None:
                order = LinearizationPath(
                    order.state, order.done_mask | self._bit_by_id[op.op_id], op, order
                )
        return order

    def _remaining_ops(self, order: LinearizationPath, ops: Sequence[Operation]) -> list[Operation]:
        """Return those of `ops` that may still be appended to the partial linearization `order`."""
        return [op for op in ops if not order.done_mask & self._too_late_mask[op.op_id]]

    def _step(self, state: Any, op: Operation) -> Any:
        return self._model.step(state, op.f, op.value, op.result)

    # Describing dead ends.

    def _describe_dead_end(
        self, history: History, goal: Operation, order: LinearizationPath
    ) -> PartialLinearization:
        """Build the explanation of a partial linearization that cannot be completed.

        `order` is the partial linearization. `goal` is the operation that must come next, but that
        the model rejects. The result lists the last steps of `order`, and the reason why each
        possible next operation fails.
        """
        all_prefixes = order.prefixes()
        orders = all_prefixes[-1 - MAX_SHOWN_STEPS :]
        state_texts = [self._model.format_state(order.state) for order in orders]
        changes = zip(orders[1:], pairwise(state_texts), strict=True)
        steps = tuple(
            LinearizationStep(history.op_index(order.op.op_id), *change)
            for order, change in changes
        )

        at_end = [
            IllegalNextOp(history.op_index(op.op_id), reason, len(steps))
            for op, reason in self._explain_next_ops(goal, order)
        ]
        before = [
            IllegalNextOp(at_end[0].op, describe_illegal_op(self._model, orders[i].state, goal), i)
            for i in self._earlier_illegal_positions(goal, orders)
        ]
        refusals = (*at_end[:MAX_ILLEGAL_OPS], *before[:MAX_ILLEGAL_OPS])
        omitted = len(all_prefixes) - len(orders)
        return PartialLinearization(
            state_texts[0],
            steps,
            refusals,
            omitted,
            self._example.starts_mid_history and not omitted,
        )

    def _explain_next_ops(
        self, goal: Operation, order: LinearizationPath
    ) -> Iterator[tuple[Operation, str]]:
        """Yield `(operation, reason)` for each operation that fails as the next step of `order`.

        `order` is a partial linearization. The first operation is `goal`, which must be linearized
        next but is illegal. The others are concurrent with it, and are either illegal too or leave
        `goal` illegal.
        """
        model = self._model
        state = order.state
        others = [
            op
            for op in self._remaining_ops(order, self._ops)
            if op.call < goal.ret and op is not goal
        ]
        outcomes = [(op, self._step(state, op)) for op in others]
        yield goal, describe_illegal_op(model, state, goal)
        for op, next_state in outcomes:
            if next_state is None:
                yield op, describe_illegal_op(model, state, op)
        for op, next_state in outcomes:
            if next_state is not None:
                yield op, describe_dead_end(model, state, next_state)

    def _earlier_illegal_positions(
        self, goal: Operation, orders: Sequence[LinearizationPath]
    ) -> Iterator[int]:
        """Yield each earlier position in a linearization at which `goal` is illegal too.

        `goal` is an operation that cannot be appended to the linearization. The positions show that
        moving `goal` earlier does not help. A position is an index into `orders`, the
        linearization's prefixes.

        Only positions that real-time order allows are considered. Consecutive positions with the
        same state are reported once.
        """
        first = max((i for i, order in enumerate(orders) if order.op.ret < goal.call), default=0)
        for position in range(first, len(orders) - 1):
            is_new = position == first or value_key(orders[position].state) != value_key(
                orders[position - 1].state
            )
            if is_new and self._step(orders[position].state, goal) is None:
                yield position


def _order_length(order: LinearizationPath) -> int:
    return order.done_mask.bit_count()
