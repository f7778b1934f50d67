"""A brute-force oracle for bounded staleness, which tries every order and time of updates."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.models.base import UNKNOWN
from weaklink.checker.models.kv import KvModel
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op
from weaklink.harness.history.values import freeze

MAX_TIME = 9  # The latest time of any event.


def is_within_staleness_bounds(
    history: History, max_staleness: int | None, max_versions: int | None
) -> bool:
    """Return whether, for each bound separately, some schedule of updates explains all reads.

    A schedule gives each update an integer effect time within its interval. Under the time bound, a
    read returns a version that was current between `max_staleness` before its call and its return.
    Under the version bound, it is at most `max_versions` behind a version that was current during
    the read.
    """
    calls = history.calls
    model = KvModel().specialize([call.invoke.f for call in calls])
    updates = []
    for call in calls:
        op = call.invoke
        completion = call.completion
        if op.f == "read" or (completion is not None and completion.type == FAIL):
            continue
        is_definite = completion is not None and completion.type == OK
        end = completion.time if completion is not None and is_definite else MAX_TIME
        result = freeze(completion.value) if completion is not None and is_definite else UNKNOWN
        updates.append((op.f, freeze(op.value), result, op.time, end, is_definite))
    reads = [c for c in calls if c.invoke.f == "read" and c.completion and c.completion.type == OK]
    failed_cas = [
        c for c in calls if c.completion is not None and c.completion.observed is not UNSET
    ]
    rules = [_time_bound_rule(max_staleness)]
    if max_versions is not None:
        rules.append(_version_bound_rule(max_versions))
    for rule in rules:
        if not any(
            all(_is_failed_cas_valid(effect_times, states, model, call) for call in failed_cas)
            and all(rule(effect_times, states, model, call) for call in reads)
            for effect_times, states in _enumerate_schedules(model, (model.initial(),), (), updates)
        ):
            return False
    return True


def _enumerate_schedules(
    model: Any, states: tuple[Any, ...], effect_times: tuple[int, ...], remaining: list[Any]
) -> Iterator[tuple[tuple[int, ...], tuple[Any, ...]]]:
    """Yield (effect times, states) for every legal schedule of the remaining updates."""
    if not any(update[5] for update in remaining):
        yield effect_times, states
    for i, (f, value, result, call, end, _) in enumerate(remaining):
        next_state = model.step(states[-1], f, value, result)
        if next_state is None:
            continue
        for time in range(max(call, effect_times[-1] if effect_times else 0), end + 1):
            rest = remaining[:i] + remaining[i + 1 :]
            if all(not is_definite or last >= time for *_, last, is_definite in rest):
                yield from _enumerate_schedules(
                    model, (*states, next_state), (*effect_times, time), rest
                )


def _latest_versions(effect_times: tuple[int, ...], t: int) -> range:
    """Return the versions that are current at time `t`: several if updates happen at `t`."""
    return range(sum(m < t for m in effect_times), sum(m <= t for m in effect_times) + 1)


def _read_matches(model: Any, state: Any, call: Any) -> bool:
    return model.step(state, "read", None, freeze(call.completion.value)) is not None


def _time_bound_rule(max_staleness: int | None) -> Any:
    def rule(effect_times: Any, states: Any, model: Any, call: Any) -> bool:
        start = -1 if max_staleness is None else call.invoke.time - max_staleness
        return any(
            _read_matches(model, states[i], call)
            for t in range(start, call.completion.time + 1)
            for i in _latest_versions(effect_times, t)
        )

    return rule


def _version_bound_rule(max_versions: int) -> Any:
    def rule(effect_times: Any, states: Any, model: Any, call: Any) -> bool:
        return any(
            _read_matches(model, states[i], call)
            for t in range(call.invoke.time, call.completion.time + 1)
            for j in _latest_versions(effect_times, t)
            for i in range(max(0, j - max_versions), j + 1)
        )

    return rule


def _is_failed_cas_valid(effect_times: Any, states: Any, model: Any, call: Any) -> bool:
    """Return whether a failed compare-and-set saw a current value that it did not expect."""
    observed = freeze(call.completion.observed)
    return observed != call.invoke.value[0] and any(
        states[i] == (observed,)
        for t in range(call.invoke.time, call.completion.time + 1)
        for i in _latest_versions(effect_times, t)
    )


class StaleHistoryGenerator:
    """A generator of small single-key histories with stale or wrong reads."""

    def __init__(self, rng: random.Random, kind: str) -> None:
        self.rng = rng
        self.kind = kind
        self.last_value = 0

    def generate(self) -> History:
        """Generate up to four updates and four reads, each from a different process.

        In some histories, completions include a log position.
        """
        rng = self.rng
        updates = rng.randint(1, 4)
        reads = rng.randint(1, 4)
        intervals = []
        for i in range(updates + reads):
            call = rng.randint(0, MAX_TIME - 1)
            intervals.append((call, min(MAX_TIME, call + rng.choice((0, 1, 2, 4))), i < updates))
        linearization_points = sorted(
            (rng.uniform(a, b), i) for i, (a, b, _) in enumerate(intervals)
        )
        model: Any = KvModel()
        states = [model.initial()]
        ops: list[tuple[int, int, Op]] = []
        has_positions = rng.random() < 0.7
        for _, i in linearization_points:
            call, ret, is_update = intervals[i]
            invocation, completion = (
                self._generate_update(model, states, i)
                if is_update
                else self._generate_read(states, i)
            )
            if completion is not None and has_positions and completion.type != INFO:
                completion = replace(completion, position=self._find_position(states, completion))
            ops.append((call, 0, replace(invocation, time=call)))
            if completion is not None:
                ops.append((ret, 1, replace(completion, time=ret)))
        ops.sort(key=lambda op: op[:2])
        return History([replace(op, index=i) for i, (_, _, op) in enumerate(ops)])

    def _find_position(self, states: list[Any], completion: Op) -> int:
        value = (
            completion.value[1]
            if completion.f == "cas" and completion.type == OK
            else completion.value
        )
        value = completion.observed if completion.observed is not UNSET else value
        matches = [i for i, state in enumerate(states) if state == (freeze(value),)]
        return matches[0] if matches else len(states) - 1

    def _generate_update(self, model: Any, states: list[Any], process: int) -> tuple[Op, Op | None]:
        rng = self.rng
        self.last_value += 1
        f, value = {
            "register": ("write", self.last_value),
            "cas-register": ("cas", [states[-1][0], self.last_value]),
            "list": ("append", self.last_value),
            "counter": ("increment", 1),
        }[self.kind]
        if f == "cas":
            f, value = rng.choice((("write", self.last_value), (f, value), (f, value)))
            if f == "cas" and rng.random() < 0.3:
                value = [rng.choice(states)[0], self.last_value]
        invocation = Op(-1, -1, process, INVOKE, f, value)
        next_state = model.step(states[-1], f, freeze(value), UNKNOWN)
        if next_state is None:
            observed = states[-1][0] if rng.random() < 0.8 else rng.choice(states)[0]
            code = "precondition-failed"
            return invocation, Op(-1, -1, process, FAIL, f, value, code, observed=observed)
        is_lost = rng.random() < 0.3
        if not is_lost or rng.random() < 0.6:
            states.append(next_state)
        result = next_state[0] if f == "increment" else value
        if f == "increment" and rng.random() < 0.05:
            result += 1
        completion = Op(-1, -1, process, INFO if is_lost else OK, f, result)
        return invocation, None if is_lost and rng.random() < 0.5 else completion

    def _generate_read(self, states: list[Any], process: int) -> tuple[Op, Op | None]:
        rng = self.rng
        lag = rng.choice((1, 1, 2, 2, 3, 4))
        value = states[max(0, len(states) - lag)][0]
        if rng.random() < 0.05:
            value = [*value, 77] if isinstance(value, tuple) else 77
        value = list(value) if isinstance(value, tuple) else value
        return Op(-1, -1, process, INVOKE, "read"), Op(-1, -1, process, OK, "read", value)
