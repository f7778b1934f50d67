"""An operation: what a client asked or was told, one line of a history."""

from __future__ import annotations

from typing import Any

from msgspec import UNSET, MsgspecError, Struct, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos

INVOKE = "invoke"
OK = "ok"
FAIL = "fail"
INFO = "info"
OP_TYPES = (INVOKE, OK, FAIL, INFO)

NODE_REPORT_FS = ("role", "state")  # the f of lines in which nodes speak of themselves

NEMESIS = "nemesis"
WATCH = "watch"
PROPERTY_F = "promise"  # the f of lines in which a question is answered that a promise depends on
LOGGED_F, ASSERTION_F = "logged", "assertion"  # the f of lines with what nodes wrote to their files
NO_TERM = "no term"  # in the value of a role: nobody was elected for its epoch

ProcessId = int | str

JSON_DECODE_ERRORS = (MsgspecError, UnicodeDecodeError, RecursionError)  # of a line of JSON


class Op(Struct, frozen=True, gc=False):
    """One line of a history. Field names are Jepsen's, so its tools can read our files.

    `index` and `time` (ns since the run's start) are -1 until the interpreter records the line.
    `type` is invoke, ok (must have taken effect), fail (must not) or info (either way). A read
    invokes with value None, a cas with (old, new). Fields that are UNSET are left out of files:
    `key`, `node` (at an invocation: ask this one; at a completion: who answered), `session`, `seq`,
    `position` (zxid, log index or version of the reply) and `observed` (what a refused
    compare-and-set saw; in the workload `causal` the position of the client's last answer before).
    """

    index: int
    time: Nanos
    process: ProcessId
    type: str
    f: str
    value: Any = None
    error: Any = UNSET
    key: Any = UNSET
    node: str | UnsetType = UNSET
    session: int | str | UnsetType = UNSET
    seq: int | UnsetType = UNSET
    position: Any = UNSET
    observed: Any = UNSET

    @property
    def is_client(self) -> bool:
        """Whether a client process did this, not the nemesis nor a watch."""
        return isinstance(self.process, int)

    @property
    def code(self) -> Any:
        """The code of the error; None where there is no error."""
        return error_code(self.error)


_FAILED_INDEX_PREFIX = "operation "  # Part of the history format: it must not be reworded.


def multi_error(code: str, index: int) -> list[str]:
    """Return the error of a multi-operation whose part at `index` failed."""
    return [code, f"{_FAILED_INDEX_PREFIX}{index}"]


def failed_index(error: Any) -> int | None:
    """Return the index of the part of a multi-operation that failed, if the error names one.

    >>> failed_index(multi_error("no-node", 2)), failed_index("no-node")
    (2, None)
    """
    detail = str(error[1]) if isinstance(error, (list, tuple)) and len(error) > 1 else ""
    index = detail.removeprefix(_FAILED_INDEX_PREFIX)
    return int(index) if index != detail and index.isdecimal() else None


def error_code(error: Any) -> Any:
    """The code of an error, which is the code alone or [code, detail].

    >>> error_code(["no-node", "operation 2"]), error_code("timeout"), error_code(UNSET)
    ('no-node', 'timeout', None)
    """
    if isinstance(error, (list, tuple)) and error:
        return error[0]
    return None if error is UNSET else error


def invoke(
    f: str,
    value: Any = None,
    *,
    process: ProcessId = -1,
    key: Any = UNSET,
    node: str | UnsetType = UNSET,
    time: Nanos = -1,
) -> Op:
    """An invocation that is not in a history yet.

    A generator leaves `process` -1 for "any free process", which the interpreter then fills in.
    """
    return Op(-1, time, process, INVOKE, f, value, UNSET, key, node)


def ok(op: Op, value: Any = None, **fields: Any) -> Op:
    """The completion of `op`: it took effect, with this value (the reply of a read)."""
    return replace(op, type=OK, value=value, **fields)


def fail(op: Op, error: Any, **fields: Any) -> Op:
    """The completion of `op`: it certainly did not take effect, and `error` says why."""
    return replace(op, type=FAIL, error=error, **fields)


def observation(f: str, value: Any, **fields: Any) -> Op:
    """A line that completes nothing: f "watch" with value [type, path], type one of created,
    deleted, changed, child; f "session" with value opened, moved, closed or expired; f "role" with
    what a node says it is, and under which epoch: ["leader", 3]; or f "state" with what it begins,
    such as "joining", or another moment (harness/faults/triggers.py), which generators hear and no
    history has; f "promise" with {"promise": its sentence, "asked": when (ns), "answer": ...} or,
    where there was none, "error"; f "logged" and "assertion" as harness/runner/log_monitor.py makes
    them. Give `session`, `node` and `position` where they are known."""
    return Op(-1, -1, WATCH, INFO, f, value, **fields)


def info(op: Op, error: Any, **fields: Any) -> Op:
    """The completion of `op`: nobody knows whether it took effect; its process retires."""
    return replace(op, type=INFO, error=error, **fields)
