"""Checking while a run goes on, so that a violation can end it.

A history that is cut short stays linearizable if it was: what had not returned may or may not have
happened. So the beginning of a history can be judged at any time, and once it is not linearizable
no continuation is. (At any time, not at any line: what is called at the very time at which another
operation returns counts as called before, so a look waits for the lines of a later time. They must
come in the order of their times.)

Each key is judged again as soon as it has grown by a small part of what it was (so all looks
together cost as much as a few dozen at the whole), by whatever decides it at the end. A key that is
not decided with little work is left for the end.
"""

from __future__ import annotations

from collections.abc import Hashable

from msgspec import Struct

from weaklink.checker.base.op_queries import MalformedHistoryError, value_key
from weaklink.checker.linearizability.dispatch.portfolio import decide_bounded
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.explain.messages.phrases import describe_op_at
from weaklink.checker.models.base import Model
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.contracts.checker import ViolationAlarm
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INVOKE, OK, Op

MIN_COMPLETIONS_PER_CHECK = 8  # completions of a key between two looks at it
GROWTH_DIVISOR = 64  # of what a key has, by which it is to have grown
SLICES_PER_CHECK = 64  # of work for one look
MEMORY_LIMIT_BYTES = 256 << 20  # that a look may remember


class _KeyBuffer(Struct):
    """The lines of a key, and how many more completions it takes until it is looked at."""

    ops: list[Op]
    completions_until_check: int


class OnlineLinearizabilityChecker:
    """Judges a history as it is recorded: `feed` it every line. `alarm` is there once some key is
    not linearizable; `undecided_count` counts the looks at a key that took too long."""

    def __init__(self, model: Model, split: str | None = "key") -> None:
        self._model = model
        self._split = None if model.multi_key else split  # all keys are one object
        self._buffers: dict[Hashable, _KeyBuffer] = {}
        self._key_by_process: dict[int, Hashable] = {}  # by process: the key of what it has open
        self._due: dict[Hashable, Nanos] = {}  # keys to be looked at, and their last completion
        self.alarm: ViolationAlarm | None = None
        self.undecided_count = 0

    def feed(self, op: Op) -> None:
        """Take the next line of the history."""
        if self._due and op.time > next(iter(self._due.values())):
            for key, time in self._due.items():
                self.alarm = self.alarm or self._check_key(self._buffers[key], time)
            self._due.clear()
        if self.alarm is not None or not isinstance(op.process, int):
            return
        if op.type == INVOKE:
            key = self._key_by_process[op.process] = value_key(op.key) if self._split else None
        else:
            key = self._key_by_process.pop(op.process)
        buffer = self._buffers.setdefault(key, _KeyBuffer([], MIN_COMPLETIONS_PER_CHECK))
        buffer.ops.append(op)
        if op.type in (OK, FAIL):
            buffer.completions_until_check -= 1
            if buffer.completions_until_check <= 0:
                self._due[key] = op.time

    def close(self) -> None:
        """Nothing is left to do: keys are judged as their lines come."""

    def _check_key(self, buffer: _KeyBuffer, time: Nanos) -> ViolationAlarm | None:
        """Judge a key's history up to this time."""
        history = History(buffer.ops)
        buffer.completions_until_check = max(
            MIN_COMPLETIONS_PER_CHECK, len(buffer.ops) // (2 * GROWTH_DIVISOR)
        )
        try:
            encoded = encode_history(history, self._model, self._split)
        except MalformedHistoryError:
            return None  # which is said at the end
        if not encoded.ops_by_key:
            return None
        verdict, _ = decide_bounded(
            self._model, encoded.ops_by_key[0], SLICES_PER_CHECK, MEMORY_LIMIT_BYTES
        )
        if verdict is None:
            self.undecided_count += 1
            buffer.completions_until_check *= 8
        elif not verdict.valid:
            op_text = describe_op_at(history, verdict.op_id).full_text
            return ViolationAlarm(
                time, f"not linearizable since {format_duration(time)}: {op_text}"
            )
        return None
