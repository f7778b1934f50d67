"""A history that a program of one's own records, as its threads or tasks go on."""

from __future__ import annotations

import asyncio
import threading
import time
from collections import deque
from collections.abc import Iterator, KeysView, ValuesView
from contextlib import contextmanager
from itertools import count
from typing import Any
from weakref import WeakKeyDictionary

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.harness.base.errors import UserError
from weaklink.harness.history.op import Op, fail, info, invoke, ok

READ_OPS = frozenset({"read", "get", "elements", "dequeue", "pop"})  # they answer with a value
_NO_RESULT: Any = object()


class PendingOp:
    """An operation that is being done. `value` is what it was answered: set it where that is not
    what was asked with, and always for what reads."""

    def __init__(self, value: Any) -> None:
        self.value = value
        self.error: str | None = None

    def fail(self, error: str) -> None:
        """It certainly did nothing, such as a compare-and-set that found another value
        ("precondition-failed")."""
        self.error = error


class HistoryRecorder:
    """What threads or asyncio tasks ask of a store, and what they are answered.

        history = Recording()
        with history.op("write", 5):
            store.write(5)
        with history.op("read") as op:
            op.value = store.read()
        assert check(history.ops, "register").verdict == "valid"

    An exception leaves the block as it always does, and the operation's outcome open: perhaps it
    was done. Values are kept as they are when the block begins and ends, whatever becomes of a list
    later. `ops` are the lines so far, with times in ns from when the recording was made.
    """

    def __init__(self) -> None:
        self.ops: list[Op] = []
        self._start = time.monotonic_ns()
        self._lock = threading.Lock()
        self._process_ids = count()
        # The process of each thread or task that does nothing now.
        self._idle_processes: WeakKeyDictionary[Any, int] = WeakKeyDictionary()

    @contextmanager
    def op(self, f: str, value: Any = None, *, key: Any = UNSET) -> Iterator[PendingOp]:
        """Record an operation: `f` is a word of the model ("read", "write", "cas"), `value` what it
        is asked with; `key` says of which object, where there are several. Raises UserError where a
        read ends, and nobody has said what was read."""
        caller = _current_task_or_thread()
        value, key = snapshot_value(value), snapshot_value(key)
        with self._lock:
            process = self._idle_processes.pop(caller, None)
            if process is None:
                process = next(self._process_ids)
            invocation = invoke(f, value, process=process, key=key)
            self._append(invocation)
        pending = PendingOp(_NO_RESULT if f in READ_OPS else value)
        try:
            yield pending
        except BaseException as error:
            self._record_completion(info(invocation, f"{type(error).__name__}: {error}"))
            raise
        if pending.error is not None:
            self._record_completion(fail(invocation, pending.error), caller)
        elif pending.value is _NO_RESULT:
            self._record_completion(info(invocation, "nobody said what was read"))
            raise UserError(
                f"{f}: say what was read: `with history.op({f!r}) as op: op.value = ...`"
            )
        else:
            self._record_completion(ok(invocation, snapshot_value(pending.value)), caller)

    def _record_completion(self, op: Op, caller: Any = None) -> None:
        """Add a completion; after one that leaves the outcome open, who asked is a new process."""
        with self._lock:
            self._append(op)
            if caller is not None:
                assert isinstance(op.process, int)
                self._idle_processes[caller] = op.process

    def _append(self, op: Op) -> None:
        now = time.monotonic_ns() - self._start
        self.ops.append(replace(op, index=len(self.ops), time=now))


def snapshot_value(value: Any) -> Any:
    """A value that stays as it is now: lists, dicts and sets are copied, at any depth.

    >>> replica = {"a": [1]}
    >>> read = snapshot_value([replica, replica.keys()])
    >>> replica["a"].append(2)
    >>> replica["b"] = []
    >>> read
    [{'a': [1]}, ['a']]
    """
    if isinstance(value, dict):
        return {name: snapshot_value(part) for name, part in value.copy().items()}
    if isinstance(value, list | KeysView | ValuesView):
        return [snapshot_value(part) for part in list(value)]  # at once, whatever other threads do
    if isinstance(value, tuple):
        return tuple(map(snapshot_value, value))
    return value.copy() if isinstance(value, set | bytearray | deque) else value


def _current_task_or_thread() -> Any:
    """The task or thread that this is."""
    try:
        return asyncio.current_task() or threading.current_thread()
    except RuntimeError:  # no loop runs here
        return threading.current_thread()
