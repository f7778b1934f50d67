"""Check linearizability during a run, so that a violation can stop the run early.

Linearizability is prefix-closed if pending operations are treated as indeterminate. A prefix can
therefore be checked at any time, and if it is not linearizable, no extension of it is. The prefix
must end between two timestamps: a call with the same time as a return counts as earlier, so each
check waits for an op with a later time. Ops must arrive in time order.

A key is rechecked with the regular algorithms whenever its history has grown by a small fraction,
so all checks together cost as much as a few dozen checks of the whole history. A key that is not
decided with little work is left for the final check.
"""

from __future__ import annotations

from collections.abc import Hashable

from msgspec import Struct

from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.interface import ViolationAlarm
from weaklink.checker.linearizability.decide.portfolio import decide_bounded
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.prove.messages.phrases import describe_op_at
from weaklink.checker.models.base import Model
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INVOKE, OK, Op
from weaklink.harness.history.values import value_key

MIN_COMPLETIONS_PER_CHECK = 8  # Per key.
GROWTH_DIVISOR = 64  # A key is rechecked after growing by 1/GROWTH_DIVISOR.
SLICES_PER_CHECK = 64
MEMORY_LIMIT_BYTES = 256 << 20  # Per check.


class _KeyBuffer(Struct):
    """The recorded ops of one key, and the countdown to its next check."""

    ops: list[Op]
    completions_until_check: int


class OnlineLinearizabilityChecker:
    """Checks a history while it is recorded. Pass every op to `feed`.

    Attributes:
        alarm: The first violation found, or None.
        undecided_count: The number of checks that ran out of work.
    """

    def __init__(self, model: Model, split: str | None = "key") -> None:
        self._model = model
        self._split = None if model.multi_key else split  # A multi-key model is one object.
        self._buffers: dict[Hashable, _KeyBuffer] = {}
        self._key_by_process: dict[int, Hashable] = {}  # The key of each pending operation.
        self._due: dict[Hashable, Nanos] = {}  # Keys to check, with their last completion time.
        self.alarm: ViolationAlarm | None = None
        self.undecided_count = 0

    def feed(self, op: Op) -> None:
        """Record the next op of the history, and run any checks that are due."""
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
        """Do nothing, because this checker holds no resources."""

    def _check_key(self, buffer: _KeyBuffer, time: Nanos) -> ViolationAlarm | None:
        """Check whether the operations recorded so far for one key are linearizable.

        `buffer` holds the operations, and `time` is the current time. Returns an alarm that
        describes the violation, or None if no violation was found.
        """
        history = History(buffer.ops)
        buffer.completions_until_check = max(
            MIN_COMPLETIONS_PER_CHECK, len(buffer.ops) // (2 * GROWTH_DIVISOR)
        )
        try:
            encoded = encode_history(history, self._model, self._split)
        except MalformedHistoryError:
            return None  # The final check reports this.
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
