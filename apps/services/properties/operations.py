"""The state of each client operation at the time of a query."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import INFO, INVOKE, NEMESIS, Op, ProcessId
from weaklink.nemesis.catalog import RESTORE

Fields = Mapping[str, Any]


class OperationStates(Struct, frozen=True):
    """The fields of the operations with one name, by their state during a query.

    Attributes:
        acknowledged: Operations that succeeded before the query began.
        open: Operations with an unknown outcome, or in progress during the query.
        rejected: Operations that failed before the query began.
        succeeded: All operations that succeeded, at any time.
    """

    acknowledged: list[Fields]
    open: list[Fields]
    rejected: list[Fields]
    succeeded: list[Fields]


class OperationLog:
    """The client operations of a run, by name."""

    def __init__(self) -> None:
        self._calls: dict[str, list[Call]] = {}
        self._pending: dict[ProcessId, tuple[str, int]] = {}
        self._backup_start: Nanos | None = None

    def add(self, op: Op) -> None:
        """Record an invocation or a completion, and apply the restore of a backup."""
        if op.process == NEMESIS and op.f in (RESTORE.start_op, RESTORE.stop_op):
            self._follow_backup(op)
        if not op.is_client:
            return
        if op.type == INVOKE:
            calls = self._calls.setdefault(op.f, [])
            self._pending[op.process] = op.f, len(calls)
            calls.append(Call(op, None))
        elif op.process in self._pending:
            name, index = self._pending.pop(op.process)
            self._calls[name][index] = Call(self._calls[name][index].invoke, op)

    def _follow_backup(self, op: Op) -> None:
        """Make the operations indeterminate that a restore may undo."""
        state = op.value.get("state") if isinstance(op.value, dict) else None
        if op.f == RESTORE.start_op:
            if state != "installed":
                self._backup_start = None if state else op.time
        elif self._backup_start is not None:
            for calls in self._calls.values():
                for index, call in enumerate(calls):
                    if call.is_ok and call.end_time >= self._backup_start:
                        calls[index] = Call(call.invoke, replace(call.last_op, type=INFO))
            if state:
                self._backup_start = None

    def calls(self, name: str) -> list[Call]:
        """Return the operations with this name, in the order of their invocation."""
        return self._calls.get(name, [])

    def classify(self, name: str, asked: Nanos, returned: Nanos) -> OperationStates:
        """Group the operations called `name` by their status during a query.

        The query started at time `asked`, and ended at time `returned`. An operation that ended
        before the query counts as acknowledged or rejected. One that overlaps the query, or has an
        unknown outcome, counts as open.
        """
        states = OperationStates([], [], [], [])
        for call in self.calls(name):
            fields = get_fields(call)
            if call.is_ok:
                states.succeeded.append(fields)
            if call.invoke.time > returned:
                continue
            if call.is_indeterminate or call.end_time > asked:
                states.open.append(fields)
            else:
                (states.acknowledged if call.is_ok else states.rejected).append(fields)
        return states


def get_fields(call: Call) -> Fields:
    """Return the fields of an operation's invocation, merged with those of its completion.

    A completion adds the values that were captured from the response, and those that a Python
    operation recorded.
    """
    sent = call.invoke.value if isinstance(call.invoke.value, dict) else {}
    return sent | call.result if isinstance(call.result, dict) else sent


def select_field(operations: list[Fields], field: str) -> list[Any]:
    """Return the value of a field in each operation that has one."""
    return [fields[field] for fields in operations if fields.get(field) is not None]
