"""Generate small random histories of any model, using only the model's own methods.

Arguments are chosen by operation name. A correct result is found by testing candidates against the
model, and a corrupted result may be any candidate. Newly registered models are therefore covered
automatically.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.linearizability.encode.encode import attach_key
from weaklink.checker.models.base import UNKNOWN, Model
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op
from weaklink.harness.history.values import freeze

OPS_WITHOUT_ARGUMENT = frozenset(
    ("read", "get", "dequeue", "pop", "extract-min", "generate", "delete", "take", "peek")
)
OPS_WITH_OPTIONAL_NUMBER = frozenset(("acquire", "release"))  # None, a permit count or a token.
KEYS = ("x", "y")


class ModelHistoryGenerator:
    """A generator of histories for one model.

    Histories have unique or repeated values, equal timestamps, lost responses and rejected
    operations. Some also have corrupted results.
    """

    def __init__(self, rng: random.Random, model: Any) -> None:
        self.rng = rng
        self.model = model
        self.aliases = dict(model.aliases)
        names = sorted({*model.operations, *(rng.choice((list(self.aliases), [])))})
        names = names if rng.random() < 0.6 else rng.sample(names, rng.randint(1, len(names)))
        self.operations = names + [f for f in names if f == "cas"]  # Generate cas twice as often.
        self.multi_key = bool(model.multi_key)
        self.takes_process = bool(model.takes_process)
        self.error_codes = sorted(model.informative_errors)
        self.echo_ops = (model.single_key_model or model).echo_ops
        self.value_count = rng.randint(1, 4)
        self.has_unique_values = rng.random() < 0.4
        self.last_value = 0
        self.loss_probability = rng.choice((0.0, 0.1, 0.4))
        self.corruption_probability = rng.choice((0.0, 0.2, 0.5, 0.9))
        # How often a failure reports the observed state.
        self.observed_probability = rng.choice((0.0, 0.5, 1.0))
        self.state = model.initial()

    def generate(self, max_ops: int = 8) -> History:
        """Generate a history of up to `max_ops` operations."""
        rng = self.rng
        intervals = self._random_intervals(rng.randint(1, max_ops), rng.randint(1, 4))
        linearization_points = sorted(
            (rng.uniform(call, ret), i) for i, (_, call, ret, _) in enumerate(intervals)
        )
        events = {}
        for _, i in linearization_points:
            process, call, ret, is_lost = intervals[i]
            events[i] = self._generate_op(process, call, ret, is_lost)
        queues: dict[int, list[Op]] = {}
        for i, (process, *_) in enumerate(intervals):
            queues.setdefault(process % 100, []).extend(events[i])
        ops: list[Op] = []
        while any(queues.values()):
            earliest = min(queue[0].time for queue in queues.values() if queue)
            candidates = [p for p in sorted(queues) if queues[p] and queues[p][0].time == earliest]
            ops.append(queues[rng.choice(candidates)].pop(0))
        return History([replace(op, index=i) for i, op in enumerate(ops)])

    def _random_intervals(self, count: int, processes: int) -> list[tuple[int, int, int, bool]]:
        """Return (process, call time, return time, response is lost) for each operation.

        A process whose response is lost is replaced by a new process.
        """
        rng = self.rng
        width = rng.choice((3, 6, 12, 25))
        free_at = {p: rng.randint(0, width // 2) for p in range(processes)}
        incarnations = dict.fromkeys(range(processes), 0)
        intervals = []
        for _ in range(count):
            p = rng.randrange(processes)
            call = free_at[p] + rng.choice((0, 0, 1, 2))
            free_at[p] = call + rng.choice((0, 1, 2, width // 2))
            is_lost = rng.random() < self.loss_probability
            intervals.append((p + 100 * incarnations[p], call, free_at[p], is_lost))
            if is_lost:
                incarnations[p] += 1
        return intervals

    def _generate_op(self, process: int, call: int, ret: int, is_lost: bool) -> list[Op]:
        """Generate the next operation in linearization order, and return its events."""
        rng = self.rng
        key = rng.choice(KEYS) if self.multi_key else UNSET
        f, value = self._random_op(process, key)
        if f == "txn":
            key = UNSET
        invocation = Op(-1, call, process, INVOKE, f, value, key=key)
        if rng.random() < 0.04 and not is_lost:
            return [invocation, replace(invocation, time=ret, type=FAIL, error="busy")]
        if is_lost:
            after = self._next_state(invocation, UNKNOWN)
            if after is not None and rng.random() < 0.6:
                self.state = after
            completion = replace(invocation, time=ret, type=INFO, error="timeout")
            return [invocation] if rng.random() < 0.3 else [invocation, completion]
        return [invocation, self._complete_op(replace(invocation, time=ret))]

    def _complete_op(self, invocation: Op) -> Op:
        """Return a correct or corrupted completion, and update the state."""
        rng = self.rng
        results = [
            result
            for result in self._candidate_results(invocation)
            if self._is_well_formed(invocation, result)
        ]
        rng.shuffle(results)
        is_corrupted = rng.random() < self.corruption_probability
        correct = next(
            (result for result in results if self._next_state(invocation, result) is not None),
            UNSET,
        )
        if not results:
            return replace(invocation, type=FAIL, error="busy")
        if is_corrupted and rng.random() < 0.6:  # A wrong result, with or without the effect.
            wrong = [result for result in results if self._next_state(invocation, result) is None]
            if correct is not UNSET and rng.random() < 0.5:
                self.state = self._next_state(invocation, correct)
            return replace(invocation, type=OK, value=rng.choice(wrong or results))
        if correct is UNSET or rng.random() < 0.05:
            failure = self._random_failure(invocation, is_corrupted)
            if failure is not None:
                return failure
        if correct is UNSET:
            if not is_corrupted:
                return replace(invocation, type=FAIL, error="busy")
            return replace(invocation, type=OK, value=rng.choice(results))
        if not is_corrupted:  # Otherwise, report success without applying the operation.
            self.state = self._next_state(invocation, correct)
        return replace(invocation, type=OK, value=correct)

    def _random_failure(self, invocation: Op, is_corrupted: bool) -> Op | None:
        """Return an informative failure, or None if the model has no suitable one."""
        rng = self.rng
        interpret_failure = self.model.interpret_failure
        if not self.model.overrides(Model.interpret_failure):
            return None
        candidates = [*self._state_scalars(self.state), _to_history_value(self.state), UNSET]
        rng.shuffle(candidates)
        for observed in candidates if rng.random() < self.observed_probability else [UNSET]:
            model_op = interpret_failure(
                self._canonical_f(invocation),
                freeze(invocation.value),
                UNKNOWN if observed is UNSET else freeze(observed),
            )
            if model_op is None:
                return None
            model_op = attach_key(invocation.key, model_op) if self.multi_key else model_op
            if self.model.validate_op(*model_op):
                continue  # Not a valid observation for this model.
            if is_corrupted or self.model.step(self.state, *model_op) is not None:
                code = rng.choice(self.error_codes)
                return replace(invocation, type=FAIL, error=code, observed=observed)
        return None

    def _canonical_f(self, op: Op) -> str:
        return self.aliases.get(op.f, op.f)

    def _to_model_op(self, op: Op, raw_result: Any) -> tuple[str, Any, Any]:
        """Convert an operation to the (f, value, result) arguments of `Model.step`."""
        value = freeze(op.value)
        result = raw_result if raw_result is UNKNOWN else freeze(raw_result)
        model_op = (
            self._canonical_f(op),
            (op.process, value) if self.takes_process else value,
            result,
        )
        return attach_key(op.key, model_op) if self.multi_key else model_op

    def _is_well_formed(self, op: Op, result: Any) -> bool:
        """Return whether the model can interpret this result, even if it is wrong."""
        f = self._canonical_f(op)
        if f in self.echo_ops and op.value is not None and result is not UNKNOWN:
            return bool(result == op.value)
        return not self.model.validate_op(*self._to_model_op(op, result))

    def _next_state(self, op: Op, result: Any) -> Any:
        """Return the state after `op` returns `result`, or None if that is illegal."""
        return self.model.step(self.state, *self._to_model_op(op, result))

    def _random_op(self, process: int, key: Any) -> tuple[str, Any]:
        """Return a random (f, value), preferring operations that are legal in this state."""
        attempts_left = self.rng.randint(1, 2)
        while True:
            f = self.rng.choice(self.operations)
            value = self._random_argument(self.aliases.get(f, f), key)
            invocation = Op(-1, 0, process, INVOKE, f, value, key=key if f != "txn" else UNSET)
            if self._is_well_formed(invocation, UNKNOWN):
                attempts_left -= 1
                if attempts_left <= 0 or self._next_state(invocation, UNKNOWN) is not None:
                    return f, value

    def _random_argument(self, f: str, key: Any) -> Any:
        rng = self.rng
        if f in OPS_WITHOUT_ARGUMENT:
            return None
        if f in OPS_WITH_OPTIONAL_NUMBER:
            return rng.choice((None, None, 1, 2, *self._state_integers()))
        if f == "txn":
            keys = [rng.choice(KEYS) for _ in range(rng.randint(1, 3))]
            names = sorted(self.model.operations - {"txn"})
            return [
                [g, k, self._random_argument(self.aliases.get(g, g), k)]
                for k in keys
                for g in (rng.choice(names),)
            ]
        if f == "increment":
            return rng.choice((1, 1, 2, -1, 0))
        if f == "cas":
            current_values = self._state_scalars(self.state)
            old = (
                rng.choice(current_values)
                if current_values and rng.random() < 0.6
                else self._random_value(f)
            )
            return [old, self._random_value(f)]
        if f == "insert" and rng.random() < 0.3:
            return [rng.randrange(2), self._random_value(f)]
        return self._shape_argument(f, key, self._random_value(f))

    def _shape_argument(self, f: str, key: Any, value: Any) -> Any:
        """Return `value` if `f` accepts it, or else None, a string or a pair."""

        def is_accepted(argument: Any) -> bool:
            return self._is_well_formed(Op(-1, 0, 0, INVOKE, f, argument, key=key), UNKNOWN)

        for argument in (value, None, str(value)):
            if is_accepted(argument):
                return argument
        pair = [value, self._random_value(f)]
        assert is_accepted(pair), f"add the argument of {f!r} to `_random_argument`"
        return pair

    def _random_value(self, f: str) -> Any:
        """Return a value to write or insert."""
        self.last_value += 1
        number = self.last_value if self.has_unique_values else self.rng.randrange(self.value_count)
        return chr(ord("a") + number) if self._uses_strings(f) else number

    def _uses_strings(self, f: str) -> bool:
        return isinstance(self.model.initial(), str)

    def _candidate_results(self, invocation: Op) -> Iterator[Any]:
        """Yield plausible results, both correct and incorrect."""
        if invocation.f == "txn":
            yield from self._candidate_txn_results(invocation.value)
            return
        yield from (invocation.value, None, True, False, self.last_value + 1)
        yield _to_history_value(self.state)
        yield from self._state_scalars(self.state)
        after = self._next_state(invocation, UNKNOWN)
        if after is not None and after != self.state:
            yield _to_history_value(after)
            yield from self._state_scalars(after)
        if isinstance(self.state, (tuple, frozenset)) and self.state:
            elements = _to_history_value(self.state)
            yield from (elements[:-1], elements[::-1], [*elements, self.last_value + 1])
        yield self._random_value(invocation.f)
        yield from (0, 1)

    def _candidate_txn_results(self, micro_ops: list[Any]) -> Iterator[Any]:
        """Yield results that fill in the reads with values from the state or the writes."""
        candidates = [
            None,
            *self._state_scalars(self.state),
            *(p[2] for p in micro_ops if not _is_list(p[2])),
        ]
        for _ in range(30):
            yield [
                [f, k, v if v is not None else self.rng.choice(candidates)] for f, k, v in micro_ops
            ]

    def _state_integers(self) -> list[int]:
        return [value for value in self._state_scalars(self.state) if type(value) is int]

    def _state_scalars(self, state: Any) -> list[Any]:
        """Return the distinct scalar values in a state, excluding keys."""
        scalars: dict[Any, None] = {}
        _collect_scalars(state, scalars)
        return [value for value in scalars if not (self.multi_key and value in KEYS)]


def _is_list(value: Any) -> bool:
    return isinstance(value, (list, tuple))


def _unwrap_state(state: Any) -> Any:
    """Convert a set-valued or multi-key state to a list."""
    state = getattr(state, "states", state)
    if isinstance(state, dict):
        return list(state.items())
    return sorted(state, key=repr) if isinstance(state, frozenset) else state


def _collect_scalars(state: Any, scalars: dict[Any, None]) -> None:
    state = _unwrap_state(state)
    if _is_list(state):
        for element in state:
            _collect_scalars(element, scalars)
    elif not isinstance(state, (bool, type)):
        scalars[state] = None


def _to_history_value(state: Any) -> Any:
    """Convert a model state to the form that it would have in a history."""
    state = _unwrap_state(state)
    return [_to_history_value(value) for value in state] if _is_list(state) else state
