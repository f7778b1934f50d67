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

from weaklink.checker.base.op_queries import Unfit, name_of
from weaklink.checker.linearizability.dispatch.portfolio import now
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.explain.messages.phrases import say_at
from weaklink.checker.models.base import Model
from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.contracts.checker import Alarm
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INVOKE, OK, Op

LEAST = 8  # completions of a key between two looks at it
PART = 64  # of what a key has, by which it is to have grown
SLICES = 64  # of work for one look
BYTES = 256 << 20  # that a look may remember


class _Key(Struct):
    """The lines of a key, and how many more completions it takes until it is looked at."""

    ops: list[Op]
    wait: int


class Online:
    """Judges a history as it is recorded: `feed` it every line. `alarm` is there once some key is
    not linearizable; `left` counts the looks at a key that took too long."""

    def __init__(self, model: Model, split: str | None = "key") -> None:
        self._model = model
        self._split = None if model.keyed else split  # all keys are one object
        self._keys: dict[Hashable, _Key] = {}
        self._open: dict[int, Hashable] = {}  # by process: the key of what it has open
        self._due: dict[Hashable, Nanos] = {}  # keys to be looked at, and their last completion
        self.alarm: Alarm | None = None
        self.left = 0

    def feed(self, op: Op) -> None:
        """Take the next line of the history."""
        if self._due and op.time > next(iter(self._due.values())):
            for name, time in self._due.items():
                self.alarm = self.alarm or self._judge(self._keys[name], time)
            self._due.clear()
        if self.alarm is not None or not isinstance(op.process, int):
            return
        if op.type == INVOKE:
            name = self._open[op.process] = name_of(op.key) if self._split else None
        else:
            name = self._open.pop(op.process)
        key = self._keys.setdefault(name, _Key([], LEAST))
        key.ops.append(op)
        if op.type in (OK, FAIL):
            key.wait -= 1
            if key.wait <= 0:
                self._due[name] = op.time

    def close(self) -> None:
        """Nothing is left to do: keys are judged as their lines come."""

    def _judge(self, key: _Key, time: Nanos) -> Alarm | None:
        """Judge a key's history up to this time."""
        history = History(key.ops)
        key.wait = max(LEAST, len(key.ops) // (2 * PART))
        try:
            encoded = encode(history, self._model, self._split)
        except Unfit:
            return None  # which is said at the end
        if not encoded.tasks:
            return None
        verdict, _ = now(self._model, encoded.tasks[0], SLICES, BYTES)
        if verdict is None:
            self.left += 1
            key.wait *= 8
        elif not verdict.valid:
            what = say_at(history, verdict.at).whole
            return Alarm(time, f"not linearizable since {show(time)}: {what}")
        return None
