"""The operations of one register, by the values that they stored or found."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Sequence
from typing import Any

from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.models.base import UNKNOWN
from weaklink.harness.history.values import value_key

BEFORE_HISTORY = -1  # The rank at which the initial value was stored.


def get_found_value(op: Operation) -> Any:
    """Return the value that an operation certainly found in its register, or else UNKNOWN."""
    if not op.is_certain or op.f == "write":
        return UNKNOWN
    return op.value[0] if op.f == "cas" else op.result


class RegisterIndex:
    """Says who stored and who found each value of a register. A delete is a write of null.

    Attributes:
        ops: The operations, in the order of their calls.
        updates: The writes and compare-and-sets that took effect, or may have.
    """

    def __init__(self, ops: Sequence[Operation], initial: Any) -> None:
        self.ops = ops
        self.updates = [op for op in ops if op.f in ("write", "cas")]
        self._initial = value_key(initial)
        self._writers = defaultdict[Hashable, list[Operation]](list)
        self._finders = defaultdict[Hashable, list[Operation]](list)
        for op in self.updates:
            self._writers[value_key(op.written_value)].append(op)
        for op in ops:
            if (value := get_found_value(op)) is not UNKNOWN:
                self._finders[value_key(value)].append(op)

    def is_initial(self, value: Any) -> bool:
        """Return whether the register began with `value`."""
        return value_key(value) == self._initial

    def list_writers(self, value: Any, end_rank: int = FOREVER) -> list[Operation]:
        """Return the updates that may have stored `value` before `end_rank`."""
        return [op for op in self._writers.get(value_key(value), ()) if op.call < end_rank]

    def list_finders(self, value: Any) -> list[Operation]:
        """Return the operations that found `value`."""
        return self._finders.get(value_key(value), [])

    def has_source(self, value: Any, end_rank: int) -> bool:
        """Return whether `value` is the initial one, or may have been stored before `end_rank`."""
        return self.is_initial(value) or bool(self.list_writers(value, end_rank))

    def has_single_source(self, value: Any, end_rank: int) -> bool:
        """Return whether the register can have got `value` only once before `end_rank`."""
        source_count = len(self.list_writers(value, end_rank))
        return source_count == (0 if self.is_initial(value) else 1)

    def find_settling_op(self, value: Any, end_rank: int) -> Operation | None:
        """Return the operation after whose return `value` cannot have been stored any more.

        Only updates that were called before `end_rank` count. Without any, the result is None. A
        write without an answer may take effect at any time, unless its value has been found.
        """
        writers = self.list_writers(value, end_rank)
        if not writers:
            return None
        if self.has_single_source(value, end_rank):
            finders = [op for op in self.list_finders(value) if op.ret > writers[0].call]
            return min((*writers, *finders), key=lambda op: op.ret)
        return max(writers, key=lambda op: op.ret)
