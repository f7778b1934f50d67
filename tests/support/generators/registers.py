"""Histories of a register of any size, with verdicts that need no checker.

As in ../shared/histories/README.md: every client thinks for Exp(0.1 ms), an operation lasts
Exp(1 ms) and takes effect at a moment drawn uniformly from within; half of them read and half
write, or a third each with compare-and-set. The register that they are done to says what they
return, so a history comes with the order in which its operations took effect. A bad one has one
answer more that is wrong; `certificate` proves both.

The wrong answer is given in a window near the middle, of one of four kinds:

stale    write a, write b, read of a, one after the other
order    write a; while b is being written one read sees b, and a later one sees a
refused  write a; a compare-and-set of a to b is refused; read of a
twice    write a; two compare-and-sets of a, to b and to c, both succeed

In a *quiet* window nobody else does anything, all before has returned, and the values are such as
the rest of the history uses. In a *busy* one everybody else goes on, and a, b and c are written
nowhere else, so that what the others do cannot excuse the answer.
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

STALE_READ, REORDERED_READS, WRONGLY_FAILED_CAS, DOUBLE_CAS = VIOLATION_KINDS = (
    "stale",
    "order",
    "refused",
    "twice",
)
MEAN_THINK_MS, MEAN_LATENCY_MS, QUIET_WINDOW_MS = 0.1, 1.0, 2.0  # means and a length, in ms
WINDOW_CANDIDATES = 100  # of the operations from the middle on may be a window's first


class Shape(Struct, frozen=True):
    """What to generate. `values` None writes no value twice, 5 writes 0 to 4; `unknown` is the
    share of operations whose answer is lost (half of them took effect); `bad` one of KINDS;
    `observed` whether a refused compare-and-set says what it saw; `aimed` the share of
    compare-and-sets that expect what is there, the others expect a value at random."""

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
    """An operation: by whom, when (ms), of which key, what was asked and what was answered (type
    ok, fail for a refused compare-and-set, or info)."""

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
    """A history as it came about. `linearization` are the places of the operations that took
    effect, by when they did; `window` those of a bad window's operations, the last of which is
    answered wrongly and is not in the order."""

    shape: Shape
    operations: list[GeneratedOp]
    linearization: list[int]
    window: tuple[int, ...] = ()

    def to_ops(self) -> list[Op]:
        """The lines of its history, times in ns."""
        incarnations: dict[int, int] = {}
        events: list[tuple[float, int, Op]] = []
        keyed = self.shape.keys > 1
        for op in self.operations:
            process = op.client + self.shape.clients * incarnations.get(op.client, 0)
            key = op.key if keyed else UNSET
            call, ret = round(op.call * 1e6), round(op.ret * 1e6)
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
        """Its history."""
        return History(self.to_ops())


def generate_register_history(shape: Shape) -> GeneratedHistory:
    """The history of a shape: the same one for the same shape."""
    assert not (shape.quiet and shape.unknown), "what has no answer is never quiet"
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
    """When who does something, by call, and when a quiet window begins."""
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


# a quiet window's operations: client, call and return in ms from when all have returned
_QUIET_INTERVALS: dict[str | None, tuple[tuple[int, float, float], ...]] = {
    STALE_READ: ((0, 0.2, 0.4), (1, 0.6, 0.8), (2, 1.0, 1.2)),
    REORDERED_READS: ((0, 0.2, 0.4), (1, 0.6, 1.8), (2, 0.8, 1.0), (3, 1.2, 1.4)),
    WRONGLY_FAILED_CAS: ((0, 0.2, 0.4), (1, 0.6, 0.8), (2, 1.0, 1.2)),
    DOUBLE_CAS: ((0, 0.2, 0.4), (1, 0.6, 0.8), (2, 0.65, 0.85)),
}


class _ViolationWindow:
    """Which operations are the bad window, and when they take effect.

    `indices` has the one that is answered wrongly last. From `calm[0]` to `calm[1]` nothing else
    changes the register, though it may be being asked to.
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
        """The first operation that is called after a time."""
        return bisect_right(self._calls, time)

    def _find_window(self, i: int) -> tuple[int, ...] | None:
        """A window that begins with operation i, in the order of the module's list."""
        operations, end = self._operations, len(self._operations)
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
    """The registers, one a key, that everything is done to."""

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
        """Do operation i; whether it takes effect."""
        scripted_step = self._script.get(i)
        if scripted_step is not None:
            return scripted_step(operations[i])
        op, rng, window = operations[i], self._rng, self._window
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
            op.f, op.result = "read", None if is_lost else self._states[op.key]
            return not is_lost
        self._choose_arguments(op, is_stable)
        if is_lost and (is_stable or rng.random() < 0.5):
            return False
        return self._update(op, is_lost)

    def _choose_arguments(self, op: GeneratedOp, is_stable: bool) -> None:
        """Choose what to write, and what to compare with."""
        rng, state = self._rng, self._states[op.key]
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
        """A value to compare with, there or not: any, or one that was there a while ago."""
        if self._shape.values is not None:
            return self._rng.randrange(self._shape.values)
        return self._rng.choice([None, *self._recent[key]])

    def _make_script(self) -> list[Callable[[GeneratedOp], bool]]:
        """What the operations of the window do, by their places in it."""
        values = self._shape.values
        a, b, c = -1, -2, -3
        if values is not None and self._shape.quiet:
            a, b, c = self._rng.sample(range(values), 3)
        elif values is None:
            a, b, c = self._new_value(), self._new_value(), self._new_value()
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
        op.f, op.value, op.result = "write", value, value
        register._set(0, value)
        return True

    return apply


def _scripted_read(value: Any, is_correct: bool = False) -> Callable[[GeneratedOp], bool]:
    def apply(op: GeneratedOp) -> bool:
        op.f, op.value, op.result = "read", None, value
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
        op.f, op.value, op.result = "cas", [old, new], [old, new]
        op.type, op.observed = type_, observed
        if type_ == FAIL or is_wrong:
            return False
        register._set(0, new)
        return True

    return apply
