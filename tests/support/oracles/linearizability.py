"""A brute-force linearizability oracle that tries every order of the recorded operations.

Its only optimization is to skip configurations (remaining operations, state) that already failed.
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from typing import Any

from msgspec import UNSET

from weaklink import UNKNOWN
from weaklink.checker.linearizability.encode.operations import Operation, find_sequential_ties
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op
from weaklink.harness.history.values import freeze, value_key

GENERATED_MODELS = (
    "register",
    "cas-register",
    "kv-append",
    "mutex",
    "append-list",
    "counter",
    "kv",
)
GROWING_MODEL_OPS = {"append-list": "append", "counter": "increment"}

# (f, argument, result, call, return, is definite)
OracleOp = tuple[str, Any, Any, float, float, bool]


def to_oracle_ops(history: History, model: Any = None) -> list[OracleOp]:
    """Return the operations to linearize, omitting those that carry no information."""
    operations: list[OracleOp] = []
    multi_key = getattr(model, "multi_key", False)
    takes_process = getattr(model, "takes_process", False)
    aliases = getattr(model, "aliases", {})
    interpret_failure = getattr(model, "interpret_failure", _interpret_failed_cas)
    informative_errors = getattr(model, "informative_errors", ("precondition-failed",))
    ranks = _rank_events(history)
    for call in history.calls:
        op = call.invoke
        completion = call.completion
        f = aliases.get(op.f, op.f)
        value = freeze(op.value)
        value = (op.process, value) if takes_process else value
        key = None if op.key is UNSET else freeze(op.key)
        is_definite = completion is not None and completion.type != INFO
        if completion is None or completion.type == INFO:
            model_op: Any = (f, value, UNKNOWN) if f not in ("read", "get") else None
        elif completion.type == OK:
            model_op = f, value, freeze(completion.value)
        else:
            observed = UNKNOWN if completion.observed is UNSET else freeze(completion.observed)
            model_op = (
                interpret_failure(f, value, observed)
                if completion.error in informative_errors
                else None
            )
        if model_op is not None:
            f, value, result = model_op
            if multi_key:
                value = (key, value)
                result = result if result is UNKNOWN else (key, result)
            end = ranks[id(completion)] if is_definite else float("inf")
            operations.append((f, value, result, ranks[id(op)], end, is_definite))
    return operations


def _rank_events(history: History) -> dict[int, int]:
    """Return each event's rank in time order, keyed by `id(op)`.

    Among equal timestamps, calls come first, then events that are known to be sequential, and then
    the remaining returns.
    """
    sequential_ties = find_sequential_ties(
        (i, op.time, None, op.process, op.type == INVOKE)
        for i, op in enumerate(history.ops)
        if op.is_client and op.type != INFO
    )

    def rank_among_ties(i: int) -> int:
        if i in sequential_ties:
            return 1
        return 0 if history.ops[i].type == INVOKE else 2

    events = [(op.time, rank_among_ties(i), i) for i, op in enumerate(history.ops)]
    return {id(history.ops[i]): rank for rank, (_, _, i) in enumerate(sorted(events))}


def _interpret_failed_cas(f: str, value: Any, observed: Any) -> Any:
    """Return the model operation for a failed compare-and-set, and None for others."""
    return ("refused", value, observed) if f == "cas" else None


def is_linearizable(model: Any, history: History, last: Op | None = None) -> bool:
    """Return whether some order of the operations is legal and respects real time.

    If `last` is given, check only the prefix that ends with that completion. Operations that are
    still pending at that point are indeterminate.
    """
    ops = to_oracle_ops(history, model)
    if last is not None:
        end = _rank_events(history)[id(last)]
        invoked = [op for op in ops if op[3] <= end]
        ops = [op if op[4] <= end else (*op[:4], float("inf"), False) for op in invoked]
    model = model.specialize([op[0] for op in ops])
    return has_linearization(model, model.initial(), ops)


def are_ops_linearizable(model: Any, ops: Iterable[Operation], state: Any = UNSET) -> bool:
    """Return whether `ops` are linearizable from `state` (default: the initial state)."""
    oracle_ops: list[OracleOp] = [
        (op.f, op.value, op.result, op.call, op.ret, op.is_certain) for op in ops
    ]
    return has_linearization(model, model.initial() if state is UNSET else state, oracle_ops)


def has_linearization(model: Any, state: Any, ops: list[OracleOp]) -> bool:
    """Return whether `ops` are linearizable from `state`. Indeterminate ops are optional."""
    return _search(model, state, tuple(range(len(ops))), ops, set())


def _search(
    model: Any, state: Any, remaining: tuple[int, ...], ops: list[OracleOp], dead_ends: set[Any]
) -> bool:
    """Search the operations with indices `remaining`, caching failures in `dead_ends`.

    The cache is sound because the result depends only on `remaining` and `state`.
    """
    if not any(ops[i][5] for i in remaining):
        return True
    configuration = remaining, value_key(state)
    if configuration in dead_ends:
        return False
    earliest_return = min(ops[i][4] for i in remaining if ops[i][5])
    for i in remaining:
        f, value, result, call, _, _ = ops[i]
        if call > earliest_return:
            continue  # A definite operation returned before this one was called.
        next_state = model.step(state, f, value, result)
        if next_state is not None:
            rest = tuple(j for j in remaining if j != i)
            if _search(model, next_state, rest, ops, dead_ends):
                return True
    dead_ends.add(configuration)
    return False


class SmallHistoryGenerator:
    """A generator of small valid and invalid histories of one object, with many time ties."""

    def __init__(self, rng: random.Random, model: Any, model_name: str) -> None:
        self.rng = rng
        self.model = model
        self.model_name = model_name
        self.value_count = rng.randint(1, 4)
        self.last_value = 0
        self.has_unique_values = rng.random() < 0.4

    def generate(self, max_ops: int = 8) -> History:
        """Generate a history of up to `max_ops` operations."""
        rng = self.rng
        count = rng.randint(1, max_ops)
        time_range = rng.choice((3, 6, 12, 25))
        intervals = self._random_intervals(count, rng.randint(1, 4), time_range)
        linearization_points = sorted(
            (rng.uniform(call, ret), i) for i, (_, call, ret) in enumerate(intervals)
        )
        state = self.model.initial()
        op_pairs: dict[int, tuple[Op, Op | None]] = {}
        loss_probability = rng.choice((0.0, 0.1, 0.4))
        corruption_probability = rng.choice(
            (0.0, 0.5, 1.0) if self.model_name == "mutex" else (0.0, 0.3, 0.6)
        )
        for _, i in linearization_points:
            process, call, ret = intervals[i]
            state, op_pairs[i] = self._generate_op(
                state, process, call, ret, loss_probability, rng.random() < corruption_probability
            )
        return self._interleave(intervals, op_pairs)

    def _random_intervals(
        self, count: int, processes: int, time_range: int
    ) -> list[tuple[int, int, int]]:
        """Return (process, call, return) triples that are sequential within each process."""
        rng = self.rng
        free_at = {p: rng.randint(0, time_range // 2) for p in range(processes)}
        intervals = []
        for _ in range(count):
            p = rng.randrange(processes)
            call = free_at[p] + rng.choice((0, 0, 1, 2))
            ret = call + rng.choice((0, 1, 2, time_range // 2))
            free_at[p] = ret
            intervals.append((p, call, ret))
        return intervals

    def _interleave(
        self, intervals: list[tuple[int, int, int]], op_pairs: dict[int, tuple[Op, Op | None]]
    ) -> History:
        """Merge events by time, breaking ties at random but preserving process order."""
        rng = self.rng
        queues: dict[int, list[Op]] = {}
        for i in range(len(intervals)):
            p = intervals[i][0]
            invocation, completion = op_pairs[i]
            process_offset = 100 * sum(1 for op in queues.get(p, []) if op.type == INFO)
            events = [op for op in (invocation, completion) if op is not None]
            queues.setdefault(p, []).extend(
                _with_process(op, op.process + process_offset) for op in events
            )
            if completion is None:
                queues[p].append(Op(-1, -1, "skip", INFO, ""))
        ops: list[Op] = []
        while any(queues.values()):
            candidates = [p for p in sorted(queues) if queues[p]]
            for p in candidates:
                while queues[p] and queues[p][0].process == "skip":
                    queues[p].pop(0)
                    queues[p] = [
                        op if op.process == "skip" else _with_process(op, op.process + 1000)
                        for op in queues[p]
                    ]
            candidates = [p for p in candidates if queues[p]]
            if not candidates:
                break
            earliest = min(queues[p][0].time for p in candidates)
            p = rng.choice([p for p in candidates if queues[p][0].time == earliest])
            ops.append(queues[p].pop(0))
        return History([_with_index(op, i) for i, op in enumerate(ops)])

    def _next_value(self) -> Any:
        if self.has_unique_values:
            self.last_value += 1
            return self.last_value
        return self.rng.randrange(self.value_count)

    def _random_value(self) -> Any:
        top = max(self.value_count, self.last_value + 1)
        return self.rng.choice([None, *range(top)])

    def _random_op(self) -> tuple[str, Any]:
        rng = self.rng
        if self.model_name == "mutex":
            return rng.choice(("acquire", "release")), None
        if self.model_name == "kv-append":
            f = rng.choice(("get", "get", "put", "append", "append"))
            return f, None if f == "get" else rng.choice("abc"[: self.value_count] + "a")
        if self.model_name in GROWING_MODEL_OPS:
            f = rng.choice(("read", GROWING_MODEL_OPS[self.model_name]))
            if f == "append":
                self.last_value += 1
            is_duplicate = self.model_name == "append-list" and rng.random() < 0.02
            appended = (
                self.last_value
                if self.has_unique_values and not is_duplicate
                else self._next_value()
            )
            amount = 1 if self.has_unique_values else rng.choice((1, 1, 2, -1, 0))
            if f == "read":
                return f, None
            return f, amount if f == "increment" else appended
        if self.model_name == "kv":
            f = rng.choice(("read", "write", "cas", "increment", "increment"))
            old = self._random_value()
            value = [old, self._next_value()] if f == "cas" else rng.choice((1, 2))
            return f, None if f == "read" else value
        operations = (
            ("read", "write") if self.model_name == "register" else ("read", "write", "cas")
        )
        f = rng.choice(operations)
        if f == "cas":
            return f, [self._random_value(), self._next_value()]
        return f, None if f == "read" else self._next_value()

    def _generate_op(
        self, state: Any, process: int, call: int, ret: int, loss_probability: float, is_wrong: bool
    ) -> tuple[Any, tuple[Op, Op | None]]:
        rng = self.rng
        f, value = self._random_op()
        invocation = Op(-1, call, process, INVOKE, f, value)
        if rng.random() < loss_probability and f not in ("read", "get"):
            next_state = self.model.step(state, f, freeze(value), UNKNOWN)
            happened = next_state is not None and rng.random() < 0.6
            completion = (
                Op(-1, ret, process, INFO, f, value, "timeout") if rng.random() < 0.7 else None
            )
            return (next_state if happened else state), (invocation, completion)
        if rng.random() < 0.05:
            return state, (invocation, Op(-1, ret, process, FAIL, f, value, "busy"))
        return self._complete_op(state, invocation, ret, is_wrong)

    def _complete_op(
        self, state: Any, invocation: Op, ret: int, is_wrong: bool
    ) -> tuple[Any, tuple[Op, Op | None]]:
        rng = self.rng
        f = invocation.f
        value = invocation.value
        process = invocation.process
        if f in ("read", "get"):
            result = state[0] if isinstance(state, tuple) and state else state
            if self.model_name in GROWING_MODEL_OPS:
                return self._complete_growing_read(state, invocation, ret, is_wrong)
            if is_wrong:
                result = (
                    rng.choice(("", "a", "ab", "b", "aa")) if f == "get" else self._random_value()
                )
            return state, (invocation, Op(-1, ret, process, OK, f, result))
        if f == "increment":
            return self._complete_increment(state, invocation, ret, is_wrong)
        next_state = self.model.step(state, f, freeze(value), None)
        if is_wrong and next_state is None and (self.model_name == "mutex" or rng.random() < 0.5):
            next_state = state  # Report success for an illegal operation.
        if next_state is not None:
            return next_state, (invocation, Op(-1, ret, process, OK, f, value))
        if f != "cas":
            return state, (invocation, Op(-1, ret, process, FAIL, f, value, "refused"))
        observed: Any = UNSET
        if rng.random() < 0.6:
            observed = state[0] if not is_wrong else self._random_value()
        completion = Op(-1, ret, process, FAIL, f, value, "precondition-failed", observed=observed)
        return state, (invocation, completion)

    def _complete_growing_read(
        self, state: Any, invocation: Op, ret: int, is_wrong: bool
    ) -> tuple[Any, tuple[Op, Op | None]]:
        """Complete a read of a list or counter. A wrong result is stale or fabricated."""
        rng = self.rng
        observed = list(state) if isinstance(state, tuple) else state
        if is_wrong and isinstance(observed, list):
            corruptions = [
                observed[:-1],
                [*observed, self.last_value + 1],
                [*observed, self.last_value],
                observed[::-1],
            ]
            observed = rng.choice(corruptions)
        elif is_wrong:
            observed += rng.choice((-1, 1, 1, 2))
        result = observed if observed or rng.random() < 0.5 else None
        return state, (invocation, Op(-1, ret, invocation.process, OK, "read", result))

    def _complete_increment(
        self, state: Any, invocation: Op, ret: int, is_wrong: bool
    ) -> tuple[Any, tuple[Op, Op | None]]:
        """Complete an increment. A wrong one returns another number, or is applied twice."""
        rng = self.rng
        value = invocation.value
        process = invocation.process
        next_state = self.model.step(state, "increment", value, UNKNOWN)
        number = next_state[0] if isinstance(next_state, tuple) else next_state
        if is_wrong and rng.random() < 0.5:
            next_state = self.model.step(next_state, "increment", value, UNKNOWN)
        elif is_wrong:
            number += rng.choice((-1, 1))
        return next_state, (invocation, Op(-1, ret, process, OK, "increment", number))


def _with_process(op: Op, process: Any) -> Op:
    from msgspec.structs import replace

    return replace(op, process=process)


def _with_index(op: Op, index: int) -> Op:
    from msgspec.structs import replace

    return replace(op, index=index)
