"""Find a linearization of a valid history, and verify it against the model.

The monitors and the pruned searches prove that a linearization exists without constructing one, so
this module runs a depth-first search that keeps its path. Such a search can take exponential time
to undo an early wrong choice. When it stalls, it therefore asks the regular algorithms which prefix
of its path can still be completed, and backtracks to that prefix at once.

The search affects only whether a linearization is found. `is_linearization` decides whether it is
reported.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from math import inf
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.portfolio import decide_bounded
from weaklink.checker.linearizability.decide.search.common import CONFIGS_PER_SLICE, EventScan
from weaklink.checker.linearizability.decide.search.lazy_insert import PUT_OPERATIONS
from weaklink.checker.linearizability.decide.search.state_table import ILLEGAL
from weaklink.checker.linearizability.encode.operations import FOREVER, EncodedHistory, Operation
from weaklink.checker.models.base import OBSERVER, UNKNOWN, Model, as_model
from weaklink.checker.models.register import CasRegisterModel, RegisterModel
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import to_json_data, value_key

MIN_STALL_CONFIGS = 200  # The search has stalled after this many configurations without progress.
SLICES_PER_PREFIX_CHECK = 200


class LinearizationStep(Struct, frozen=True):
    """One operation of a linearization.

    Attributes:
        index: The position of its invocation in the history.
        line: The line of its invocation in the file.
        process: The process that invoked it.
        client: How messages name that process.
        outcome: "ok", "info", or "fail" for a failure that observed the state.
        description: The operation and its result.
        state: The state of the model after the operation, as the model formats it.
    """

    index: int
    line: int
    process: int | str
    client: str
    outcome: str
    description: str
    state: str


class KeyLinearization(Struct, frozen=True):
    """A verified linearization of one key. `steps` is None if none was found within the limits."""

    key: Any
    steps: list[LinearizationStep] | None


def find_linearizations(
    history: History, model: Model, encoded: EncodedHistory, budget: CheckBudget
) -> list[KeyLinearization]:
    """Find and verify a linearization of each key of a valid history, within `budget`."""
    linearizations = []
    for key, table in zip(encoded.keys, encoded.ops_by_key, strict=True):
        order = find_linearization(model, table, budget)
        steps = None if order is None else list(_describe_steps(history, model, order))
        linearizations.append(KeyLinearization(to_json_data(key), steps))
    return linearizations


def find_linearization(
    model: Model, ops: Sequence[Operation], budget: CheckBudget, max_configs: float = inf
) -> list[Operation] | None:
    """Return a verified linearization of one key, or None if none was found within the limits."""
    specialized = as_model(model.specialize({op.f for op in ops}))
    order = _PathSearch(specialized, ops).run(budget, max_configs)
    return order if order is not None and is_linearization(model, ops, order) else None


def is_linearization(model: Model, ops: Sequence[Operation], order: Sequence[Operation]) -> bool:
    """Return whether `order` is a linearization of `ops`, by the definition.

    It must contain each completed operation once and each indeterminate one at most once, respect
    real time, and be legal when the model executes it.
    """
    unused = {op.op_id: op for op in ops}
    state = model.initial()
    latest_call = -1
    for op in order:
        if unused.pop(op.op_id, None) != op or op.ret < latest_call:
            return False
        latest_call = max(latest_call, op.call)
        if (state := model.step(state, op.f, op.value, op.result)) is None:
            return False
    return not any(op.is_certain for op in unused.values())


def _describe_steps(
    history: History, model: Model, order: Sequence[Operation]
) -> Iterator[LinearizationStep]:
    state = model.initial()
    for op in order:
        state = model.step(state, op.f, op.value, op.result)
        end = history.partner[op.op_id]
        call = Call(history.ops[op.op_id], history.ops[end] if end >= 0 else None)
        yield LinearizationStep(
            op.op_id,
            history.line_number(op.op_id),
            call.invoke.process,
            formatting.format_client(call.invoke),
            call.outcome,
            formatting.format_call_label(call, max_width=60, max_parts=10),
            model.format_state(state),
        )


class _Config(NamedTuple):
    """The number of returns passed, the state ID, and the mask of linearized open operations."""

    step: int
    state: int
    done: int


class _PathSearch:
    """A depth-first search for a linearization of one key that returns the order it found."""

    def __init__(self, model: Model, ops: Sequence[Operation]) -> None:
        self._model = model
        self._scan = EventScan(model, ops)
        self._put = PUT_OPERATIONS.get(type(model))
        self._removals = self._find_removals() if self._put else {}
        is_register = type(model) in (RegisterModel, CasRegisterModel)
        self._last_uses = self._find_last_uses() if is_register else {}

    def run(self, budget: CheckBudget, max_configs: float) -> list[Operation] | None:
        """Return a linearization, or None if there is none or a limit was reached."""
        scan = self._scan
        config = _Config(0, 0, 0)
        path: list[int] = []
        stack = [self._moves(config)]
        seen = {config}
        base_limit = stall_limit = max(MIN_STALL_CONFIGS, len(scan.ops))
        deepest = 0  # The furthest step since the last restart.
        stalled = 0  # The configurations visited since that step was reached.
        viable = 0  # The length of a prefix of `path` that can be completed.
        while config.step < len(scan.returns):
            if not stack or (len(seen) % CONFIGS_PER_SLICE == 1 and budget.exceeded_limit()):
                return None
            if len(seen) > max_configs:
                return None
            if stalled > stall_limit:
                viable = self._longest_viable_prefix(path, viable, budget)
                stall_limit = base_limit if viable < len(path) else 2 * stall_limit
                del path[viable:], stack[viable + 1 :]
                deepest = stalled = 0

            move = next(stack[-1], None)
            if move is None:
                del stack[-1], path[-1:]
                viable = min(viable, len(path))
            elif move[1] not in seen:
                index, config = move
                seen.add(config)
                path.append(index)
                stack.append(self._moves(config))
                stalled = 0 if config.step > deepest else stalled + 1
                deepest = max(deepest, config.step)
        return [scan.ops[i] for i in path]

    def _moves(self, config: _Config) -> Iterator[tuple[int, _Config]]:
        """Yield each operation that can come next and the configuration after it, best first."""
        scan = self._scan
        (step, state, done) = config
        first_by_class: dict[int, int] = {}  # Of equal operations, the first to return goes first.
        for i in sorted(scan.open_ops(step), key=lambda i: scan.ops[i].ret):
            if not done & scan.bits[i]:
                first_by_class.setdefault(scan.class_of[i], i)
        legal = {
            i: after
            for op_class, i in first_by_class.items()
            if (after := scan.table.next(state, op_class)) != ILLEGAL
        }
        # A legal read changes nothing, so delaying it cannot help.
        candidates = [i for i in legal if scan.table.kinds[scan.class_of[i]] == OBSERVER][:1]
        if not candidates and self._last_uses.get(state, -1) < scan.return_rank(step):
            candidates = sorted(legal, key=lambda i: self._priority(i, legal[i], step))
        for i in candidates:
            next_step = step
            next_done = done | scan.bits[i]
            while next_step < len(scan.returns) and next_done & scan.bits[scan.returns[next_step]]:
                next_done &= ~scan.bits[scan.returns[next_step]]
                next_step += 1
            yield i, _Config(next_step, legal[i], next_done)

    def _priority(self, i: int, next_state: int, step: int) -> tuple[int, int]:
        """Return a sort key that is low if operation `i` is likely to be the right next choice.

        The default is to delay each operation until its return forces it.
        """
        scan = self._scan
        op = scan.ops[i]
        returning = scan.ops[scan.returns[step]]
        if op.is_certain and self._last_uses.get(next_state, FOREVER) < returning.ret:
            return 0, op.ret  # All the reads of this write can follow it at once.
        if self._put and op.f != self._put and op.is_certain:
            return 0, op.ret
        if op.f == self._put and op is not returning:
            never = FOREVER, FOREVER
            start, end = self._removals.get(value_key(op.value), never)
            if returning.f != self._put:
                return 2, -end if self._put == "push" else end
            other_start, other_end = self._removals.get(value_key(returning.value), never)
            if self._put == "push" and other_end < start and op.ret < other_start:
                return 0, -start
            if self._put in ("enqueue", "append") and end < other_start:
                return 0, end
        return (1 if op is returning else 3), op.ret

    def _find_removals(self) -> dict[Hashable, tuple[int, int]]:
        """Return the interval in which each element is removed, or its position in a list."""
        ops = [op for op in self._scan.ops if op.f != self._put and op.result is not UNKNOWN]
        if self._put != "append":
            return {value_key(op.result): (op.call, op.ret) for op in ops}
        longest = max((op.result for op in ops if type(op.result) is tuple), key=len, default=())
        return {value_key(element): (i, i) for i, element in enumerate(longest)}

    def _find_last_uses(self) -> dict[int, int]:
        """Return the last call that needs each register state that occurs only once, or else -1.

        Such a state must not be overwritten before that call.
        """
        scan = self._scan
        written = (op.written_value for op in scan.ops if op.f == "cas")
        writes = Counter([0, *(scan.table.intern_state((value,)) for value in written)])
        writes.update(scan.table.intern_state((op.value,)) for op in scan.ops if op.f == "write")
        last_uses = {state: -1 for state, count in writes.items() if count == 1}
        for op in scan.ops:
            if op.is_certain and op.f in ("read", "cas") and op.result is not UNKNOWN:
                state = scan.table.intern_state((op.value[0] if op.f == "cas" else op.result,))
                if state in last_uses:
                    last_uses[state] = op.call
        return last_uses

    def _longest_viable_prefix(self, path: list[int], viable: int, budget: CheckBudget) -> int:
        """Return the length of the longest prefix of `path` that may extend to a linearization.

        The first `viable` operations are known to be such a prefix.
        """
        return viable + bisect_left(
            range(viable + 1, len(path) + 1),
            True,
            key=lambda size: not budget.exceeded_limit() and self._is_dead_end(path[:size]),
        )

    def _is_dead_end(self, prefix: list[int]) -> bool:
        """Return whether the regular algorithms rule out every linearization with this prefix."""
        scan = self._scan
        placed = set(prefix)
        shift = 2 * len(prefix)
        ops = []
        state = 0
        for position, i in enumerate(prefix):
            op = scan.ops[i] if scan.ops[i].is_certain else self._complete(scan.ops[i], state)
            state = scan.table.next(state, scan.class_of[i])
            ret = FOREVER if op is None else 2 * position + 1
            ops.append(replace(op or scan.ops[i], call=2 * position, ret=ret))
        ops += [
            replace(op, call=op.call + shift, ret=min(op.ret + shift, FOREVER))
            for i, op in enumerate(scan.ops)
            if i not in placed
        ]
        verdict, _ = decide_bounded(self._model, ops, SLICES_PER_PREFIX_CHECK + len(ops) // 100)
        return verdict is not None and not verdict.valid

    def _complete(self, op: Operation, state_id: int) -> Operation | None:
        """Give an indeterminate operation the result that it has in a state, or return None.

        The regular algorithms require a result for each operation that returns.
        """
        if not self._put and not self._last_uses:
            return None
        state = self._scan.table.states[state_id]
        is_removal = self._put and op.f != self._put
        results = (
            [other.value for other in self._scan.ops if other.f == self._put] if is_removal else []
        )
        for result in (*results, None) if is_removal else (op.value,):
            if self._model.step(state, op.f, op.value, result) is not None:
                return replace(op, result=result)
        return None
