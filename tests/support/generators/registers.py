"""Generate register histories of any size whose verdict is known by construction.

Each client thinks for Exp(0.1 ms). An operation lasts Exp(1 ms), and takes effect at a uniformly
random point in that interval. Reads, writes and (if enabled) compare-and-sets are equally likely.
Results come from a reference register, so each history comes with its linearization. An invalid
history also has one wrong response. oracles/register_certificate.py verifies both cases.

The wrong response is in a window of operations near the middle. There are four kinds:

- stale: write a, write b, then read a, all sequentially.
- order: write a; while b is being written, one read returns b and a later one returns a.
- refused: write a; a compare-and-set from a to b fails; read a.
- twice: write a; compare-and-sets from a to b and from a to c both succeed.

A *quiet* window overlaps no other operation, and uses the same values as the rest of the history.
In a *busy* window the other clients continue, and a, b and c are written nowhere else, so other
operations cannot explain the wrong response.
"""

from __future__ import annotations

import random
from bisect import bisect_right
from collections.abc import Callable
from heapq import heapify, heapreplace
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op

STALE_READ = "stale"
REORDERED_READS = "order"
WRONGLY_FAILED_CAS = "refused"
DOUBLE_CAS = "twice"
VIOLATION_KINDS = (STALE_READ, REORDERED_READS, WRONGLY_FAILED_CAS, DOUBLE_CAS)
MEAN_THINK_MS = 0.1
MEAN_LATENCY_MS = 1.0
QUIET_WINDOW_MS = 2.0
WINDOW_CANDIDATES = 100  # Operations, from the middle on, to try as the start of a window.


class Shape(Struct, frozen=True):
    """The parameters of a generated history.

    Attributes:
        values: The number of distinct values. None makes every written value unique.
        unknown: The fraction of operations whose response is lost. Half of them take effect.
        bad: One of VIOLATION_KINDS, or None for a valid history.
        quiet: Whether the violation is in a quiet window.
        observed: Whether a failed compare-and-set reports the value that it saw.
        aimed: The fraction of compare-and-sets that expect the current value. The others expect a
            random value.
    """

    ops: int
    clients: int
    cas: bool = False
    values: int | None = None
    unknown: float = 0.0
    bad: str | None = None
    quiet: bool = False
    observed: bool = False
    keys: int = 1
    aimed: float = 0.5
    seed: int = 1


class GeneratedOp(Struct, gc=False):
    """An operation with times in ms. `type` is ok, info, or fail (a failed compare-and-set)."""

    client: int
    call: float
    ret: float
    key: int = 0
    f: str = "read"
    value: Any = None
    type: str = OK
    result: Any = None
    observed: Any = UNSET


class GeneratedHistory(Struct, frozen=True):
    """A history together with its construction.

    Attributes:
        linearization: The indices of the operations that took effect, in order of effect.
        window: The indices of the operations in the violation. The last one has the wrong response,
            and is not in `linearization`.
    """

    shape: Shape
    operations: list[GeneratedOp]
    linearization: list[int]
    window: tuple[int, ...] = ()

    def to_ops(self) -> list[Op]:
        """Return the history's events, with times in ns."""
        incarnations: dict[int, int] = {}
        events: list[tuple[float, int, Op]] = []
        keyed = self.shape.keys > 1
        for op in self.operations:
            process = op.client + self.shape.clients * incarnations.get(op.client, 0)
            key = op.key if keyed else UNSET
            call = round(op.call * 1e6)
            ret = round(op.ret * 1e6)
            events.append((op.call, 0, Op(-1, call, process, INVOKE, op.f, op.value, UNSET, key)))
            error: Any = UNSET
            if op.type == INFO:
                incarnations[op.client] = incarnations.get(op.client, 0) + 1
                error = "timeout"
            elif op.type == FAIL:
                error = "precondition-failed"
            completion = Op(
                -1, ret, process, op.type, op.f, op.result, error, key, observed=op.observed
            )
            events.append((op.ret, 1, completion))
        events.sort(key=lambda event: event[:2])
        return [
            Op(i, o.time, o.process, o.type, o.f, o.value, o.error, o.key, observed=o.observed)
            for i, (_, _, o) in enumerate(events)
        ]

    def to_history(self) -> History:
        return History(self.to_ops())


def generate_register_history(shape: Shape) -> GeneratedHistory:
    """Generate a history. Equal shapes give equal histories."""
    assert not (shape.quiet and shape.unknown), (
        "a quiet window cannot be combined with lost responses"
    )
    assert shape.cas or shape.bad not in (WRONGLY_FAILED_CAS, DOUBLE_CAS)
    rng = random.Random(f"{shape}")
    operations, quiet_start = _schedule_ops(rng, shape)
    effect_times = [rng.uniform(op.call, op.ret) for op in operations]
    window = _ViolationWindow(shape, operations, effect_times, quiet_start) if shape.bad else None
    register = _ReferenceRegisters(rng, shape, window)
    order = sorted(range(len(operations)), key=effect_times.__getitem__)
    order = [i for i in order if register.apply(operations, i, effect_times[i])]
    return GeneratedHistory(shape, operations, order, window.indices if window else ())


def _schedule_ops(rng: random.Random, shape: Shape) -> tuple[list[GeneratedOp], float]:
    """Return the operations sorted by call time, and the start of the quiet window."""
    free_clients = [(0.0, client) for client in range(shape.clients)]
    quiet_start = 0.0
    operations = []
    window_intervals = _QUIET_INTERVALS[shape.bad] if shape.bad and shape.quiet else ()
    for n in range(shape.ops - len(window_intervals)):
        if window_intervals and n == shape.ops // 2:
            quiet_start = max(free_clients)[0]
            operations += [
                GeneratedOp(c % shape.clients, quiet_start + a, quiet_start + b)
                for c, a, b in window_intervals
            ]
            free_clients = [(quiet_start + QUIET_WINDOW_MS, client) for _, client in free_clients]
            heapify(free_clients)
        start, client = free_clients[0]
        call = start + rng.expovariate(1 / MEAN_THINK_MS)
        ret = call + rng.expovariate(1 / MEAN_LATENCY_MS)
        heapreplace(free_clients, (ret, client))
        operations.append(GeneratedOp(client, call, ret, rng.randrange(shape.keys)))
    operations.sort(key=lambda op: op.call)
    return operations, quiet_start


# (client, call, return) for each operation of a quiet window, in ms from the window's start.
_QUIET_INTERVALS: dict[str | None, tuple[tuple[int, float, float], ...]] = {
    STALE_READ: ((0, 0.2, 0.4), (1, 0.6, 0.8), (2, 1.0, 1.2)),
    REORDERED_READS: ((0, 0.2, 0.4), (1, 0.6, 1.8), (2, 0.8, 1.0), (3, 1.2, 1.4)),
    WRONGLY_FAILED_CAS: ((0, 0.2, 0.4), (1, 0.6, 0.8), (2, 1.0, 1.2)),
    DOUBLE_CAS: ((0, 0.2, 0.4), (1, 0.6, 0.8), (2, 0.65, 0.85)),
}


class _ViolationWindow:
    """The operations that form the violation, and the times at which they take effect.

    The last of `indices` has the wrong response. No other operation changes the register during
    `stable_interval`, although updates may be pending.
    """

    def __init__(
        self,
        shape: Shape,
        operations: list[GeneratedOp],
        effect_times: list[float],
        quiet_start: float,
    ) -> None:
        self.kind = shape.bad
        self._operations = operations
        self._calls = [op.call for op in operations]
        if shape.quiet:
            first = bisect_right(self._calls, quiet_start)
            indices: tuple[int, ...] = tuple(range(first, first + len(_QUIET_INTERVALS[shape.bad])))
        else:
            middle = len(operations) // 2
            candidates = [
                candidate
                for i in range(middle, middle + WINDOW_CANDIDATES)
                if (candidate := self._find_window(i))
            ]
            indices = min(
                candidates,
                key=lambda candidate: (
                    operations[candidate[-1]].call - operations[candidate[0]].call
                ),
            )
        for i in indices:
            operations[i].key = 0
        if self.kind == WRONGLY_FAILED_CAS:
            indices = (indices[0], indices[2], indices[1])
        if self.kind == REORDERED_READS:  # b is written just before it is seen
            effect_times[indices[1]] = effect_times[indices[2]] - 1e-9
        self.indices = indices
        last = {WRONGLY_FAILED_CAS: 1, DOUBLE_CAS: 1}.get(self.kind or "", 0)
        self.stable_interval = (effect_times[indices[0]], effect_times[indices[last]])
        if self.kind == REORDERED_READS:
            self.stable_interval = (effect_times[indices[1]], effect_times[indices[2]])

    def _first_call_after(self, time: float) -> int:
        """Return the index of the first operation called after `time`."""
        return bisect_right(self._calls, time)

    def _find_window(self, i: int) -> tuple[int, ...] | None:
        """Find a window that starts with operation `i`, ordered as in the module docstring."""
        operations = self._operations
        end = len(self._operations)
        j = self._first_call_after(operations[i].ret)
        if j >= end:
            return None
        if self.kind == REORDERED_READS:
            first_read = j + 1
            second_read = (
                self._first_call_after(operations[first_read].ret) if first_read < end else end
            )
            fits = (
                second_read < end
                and operations[second_read].call < operations[j].ret
                and operations[second_read].ret < operations[j].ret
            )
            return (i, j, first_read, second_read) if fits else None
        k = j + 1 if self.kind == DOUBLE_CAS else self._first_call_after(operations[j].ret)
        return (i, j, k) if k < end else None


class _ReferenceRegisters:
    """The reference registers, one per key, that determine the results."""

    def __init__(self, rng: random.Random, shape: Shape, window: _ViolationWindow | None) -> None:
        self._rng = rng
        self._shape = shape
        self._window = window
        self._operations = ("read", "write", "cas") if shape.cas else ("read", "write")
        self._last_value = 0
        self._states: list[Any] = [None] * shape.keys
        self._recent: list[list[Any]] = [[] for _ in range(shape.keys)]
        self._script = dict(zip(window.indices, self._make_script(), strict=True)) if window else {}

    def apply(self, operations: list[GeneratedOp], i: int, effect_time: float) -> bool:
        """Choose and execute operation `i`, and return whether it is in the linearization."""
        scripted_step = self._script.get(i)
        if scripted_step is not None:
            return scripted_step(operations[i])
        op = operations[i]
        rng = self._rng
        window = self._window
        op.f = rng.choice(self._operations)
        is_lost = rng.random() < self._shape.unknown
        if is_lost:
            op.type = INFO
        if op.f == "read":
            op.result = None if is_lost else self._states[op.key]
            return not is_lost
        is_stable = (
            window is not None
            and op.key == 0
            and window.stable_interval[0] <= effect_time <= window.stable_interval[1]
        )
        if is_stable and op.f == "write":
            op.f = "read"
            op.result = None if is_lost else self._states[op.key]
            return not is_lost
        self._choose_arguments(op, is_stable)
        if is_lost and (is_stable or rng.random() < 0.5):
            return False
        return self._update(op, is_lost)

    def _choose_arguments(self, op: GeneratedOp, is_stable: bool) -> None:
        """Choose the value to write and, for a compare-and-set, the expected value."""
        rng = self._rng
        state = self._states[op.key]
        new = self._new_value()
        if op.f == "write":
            op.value = op.result = new
            return
        old = state
        if is_stable or rng.random() >= self._shape.aimed:
            old = self._random_expected_value(op.key)
            while is_stable and old == state:
                old = self._random_expected_value(op.key)
        op.value = op.result = [old, new]

    def _update(self, op: GeneratedOp, is_lost: bool) -> bool:
        state = self._states[op.key]
        if op.f == "cas" and op.value[0] != state:
            if is_lost:
                return False
            op.type = FAIL
            op.observed = state if self._shape.observed else UNSET
            return True
        self._set(op.key, op.value[1] if op.f == "cas" else op.value)
        return True

    def _set(self, key: int, value: Any) -> None:
        self._states[key] = value
        recent = self._recent[key]
        recent.append(value)
        if len(recent) > 8:
            del recent[0]

    def _new_value(self) -> int:
        if self._shape.values is not None:
            return self._rng.randrange(self._shape.values)
        self._last_value += 1
        return self._last_value

    def _random_expected_value(self, key: int) -> Any:
        """Return a random or recently written value, which may be the current one."""
        if self._shape.values is not None:
            return self._rng.randrange(self._shape.values)
        return self._rng.choice([None, *self._recent[key]])

    def _make_script(self) -> list[Callable[[GeneratedOp], bool]]:
        """Return one function per window operation, in the order of `window.indices`."""
        values = self._shape.values
        a = -1
        b = -2
        c = -3
        if values is not None and self._shape.quiet:
            a, b, c = self._rng.sample(range(values), 3)
        elif values is None:
            a = self._new_value()
            b = self._new_value()
            c = self._new_value()
        kind = self._window.kind if self._window else None
        if kind == STALE_READ:
            return [_scripted_write(self, a), _scripted_write(self, b), _scripted_read(a)]
        if kind == REORDERED_READS:
            return [
                _scripted_write(self, a),
                _scripted_write(self, b),
                _scripted_read(b, True),
                _scripted_read(a),
            ]
        if kind == WRONGLY_FAILED_CAS:
            observed = b if self._shape.observed else UNSET
            return [
                _scripted_write(self, a),
                _scripted_read(a, True),
                _scripted_cas(self, a, b, FAIL, observed),
            ]
        return [
            _scripted_write(self, a),
            _scripted_cas(self, a, b),
            _scripted_cas(self, a, c, is_wrong=True),
        ]


def _scripted_write(register: _ReferenceRegisters, value: Any) -> Callable[[GeneratedOp], bool]:
    def apply(op: GeneratedOp) -> bool:
        op.f = "write"
        op.value = value
        op.result = value
        register._set(0, value)
        return True

    return apply


def _scripted_read(value: Any, is_correct: bool = False) -> Callable[[GeneratedOp], bool]:
    def apply(op: GeneratedOp) -> bool:
        op.f = "read"
        op.value = None
        op.result = value
        return is_correct

    return apply


def _scripted_cas(
    register: _ReferenceRegisters,
    old: Any,
    new: Any,
    type_: str = OK,
    observed: Any = UNSET,
    is_wrong: bool = False,
) -> Callable[[GeneratedOp], bool]:
    def apply(op: GeneratedOp) -> bool:
        op.f = "cas"
        op.value = [old, new]
        op.result = [old, new]
        op.type = type_
        op.observed = observed
        if type_ == FAIL or is_wrong:
            return False
        register._set(0, new)
        return True

    return apply
