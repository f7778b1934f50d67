"""The `Op` type, which represents one event of a history, and its constructors."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import UNSET, MsgspecError, Struct, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos

INVOKE = "invoke"
OK = "ok"
FAIL = "fail"
INFO = "info"
OP_TYPES = (INVOKE, OK, FAIL, INFO)

NODE_REPORT_FS = ("role", "state")  # The `f` of events in which nodes report on themselves.

NEMESIS = "nemesis"
WATCH = "watch"
MEMBERS_F = "members"  # The `f` of events that record a change of membership.
# The `f` of the events in which a node ends without a request, and in which it then starts again.
EXIT_F = "exit"
COMEBACK_F = "comeback"
PROPERTY_F = "property"  # The `f` of events that record the result of a property's query.
# The `f` of events read from nodes' files.
LOGGED_F = "logged"
ASSERTION_F = "assertion"
STUB_CALL_F = "stub-call"  # The `f` of events that record a request to a stub service.
TRACE_F = "trace"  # The `f` of a smoke run's events whose value is a line of the trace.
SMOKE_RESULT_F = "smoke-result"  # Its value is a property's name, verdict, message and remedy.
EVENT_LIMIT_F = "event-limit"  # The `f` of the event that records reaching `max_events`.
CLIENT_DIED = "client died"  # The error of an operation during which a workload crashed its client.
# The key in a completion's `report` that lists when a workload paused its client. Each pause is
# `[time since the invocation, duration]`, in nanoseconds.
PAUSES_REPORT = "pauses"
SPELLINGS_REPORT = "spellings"  # The key that lists the spellings with which a client sent it.
NO_TERM = "no term"  # In a role event: the epoch is not an election term.

ProcessId = int | str
# The fields of an `Op`, in order, as a reader found them. Those after `key` may be omitted.
OpFields = tuple[Any, ...]

JSON_DECODE_ERRORS = (MsgspecError, UnicodeDecodeError, RecursionError)


class Op(Struct, frozen=True, gc=False):
    """One event of a history: an invocation, a completion or an observation.

    The field names are Jepsen's, so its tools can read Weaklink's files. Fields that are UNSET are
    omitted from files.

    Attributes:
        index: The position in the history, or -1 until the event is recorded.
        time: Nanoseconds since the start of the run, or -1 until the event is recorded.
        process: The client's process number, "nemesis" for a fault, or "watch" for an observation.
        type: "invoke", "ok" (took effect), "fail" (did not take effect) or "info" (indeterminate).
        f: The name of the operation, such as "read", "write" or "cas".
        value: The argument of an invocation, or the result of a completion. A read is invoked with
            None, and a cas with `(old, new)`.
        error: Why the operation did not complete ok: a code, or `[code, detail]`.
        key: The key, if the workload has several objects.
        node: In an invocation, the node to send the request to. In a completion, the node that
            responded.
        session: The client's session.
        seq: The sequence number of the request in its session.
        position: The zxid, log index or version in the response.
        observed: The value that a failed compare-and-set found. In the `causal` workload, the
            position of the client's previous response.
        served: In a completion that is not ok, whether the system gave every request an answer
            that a healthy system can give, such as a rejection.
        declared: In a completion of a custom operation that is not ok, True if the plan or the
            workload's code declares this outcome, as with `fail_on` or `weaklink.Rejected`.
        report: In a completion, JSON data that the client passes to checkers and reports.
        process_name: In an invocation, the name that an imported table gives to the client.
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
    served: bool | UnsetType = UNSET
    declared: bool | UnsetType = UNSET
    report: Any = UNSET
    process_name: str | UnsetType = UNSET

    @property
    def is_client(self) -> bool:
        """Whether the event belongs to a client operation, not a fault or an observation."""
        return isinstance(self.process, int)

    @property
    def code(self) -> Any:
        """The error code, such as "timeout", without its detail. None if there is no error."""
        return None if self.error is UNSET else error_code(self.error)

    @property
    def spellings(self) -> Sequence[str]:
        """The spellings that a completion records. See `harness.interfaces.features`."""
        names = self.report.get(SPELLINGS_REPORT) if isinstance(self.report, dict) else None
        return list(map(str, names)) if isinstance(names, list) else ()


_FAILED_INDEX_PREFIX = "operation "  # Part of the history format: it must not be reworded.


def multi_error(code: str, index: int) -> list[str]:
    """Return the `[code, detail]` error for a `multi` request whose step `index` failed."""
    return [code, f"{_FAILED_INDEX_PREFIX}{index}"]


def failed_index(error: Any) -> int | None:
    """Return which step of a `multi` request failed, or None if `error` does not say.

    >>> failed_index(multi_error("no-node", 2)), failed_index("no-node")
    (2, None)
    """
    detail = str(error[1]) if isinstance(error, (list, tuple)) and len(error) > 1 else ""
    index = detail.removeprefix(_FAILED_INDEX_PREFIX)
    return int(index) if index != detail and index.isdecimal() else None


def error_code(error: Any) -> Any:
    """Return the code of an op's error, which is either a code or `[code, detail]`.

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
    """Create an invocation.

    Args:
        f: The name of the operation, such as "read".
        value: The argument.
        process: The client process. With -1, the interpreter assigns any free process.
        key: The key, if the workload has several objects.
        node: The node to send the request to. The default is the client's home node.
        time: The time in nanoseconds. With -1, it is set when the event is recorded.

    Returns:
        An op of type "invoke", with index -1.
    """
    return Op(-1, time, process, INVOKE, f, value, UNSET, key, node)


def ok(op: Op, value: Any = None, **fields: Any) -> Op:
    """Create the completion of an operation that took effect.

    Args:
        op: The invocation.
        value: The result, such as the value that was read.
        **fields: Other `Op` fields to set, such as `node` or `position`.

    Returns:
        A copy of `op` with type "ok".
    """
    return replace(op, type=OK, value=value, **fields)


def fail(op: Op, error: Any, **fields: Any) -> Op:
    """Create the completion of an operation that certainly did not take effect.

    Args:
        op: The invocation.
        error: The reason: a code such as "not-leader", or `[code, detail]`.
        **fields: Other `Op` fields to set, such as `node` or `observed`.

    Returns:
        A copy of `op` with type "fail".
    """
    return replace(op, type=FAIL, error=error, **fields)


def observation(f: str, value: Any, **fields: Any) -> Op:
    """Create an event that completes no operation.

    The value depends on `f`:

    - "watch": `[type, path]`, where the type is "created", "deleted", "changed" or "child".
    - "session": "opened", "moved", "closed" or "expired".
    - "role": a node's role and epoch, such as `["leader", 3]`. `observed` may give a reason.
    - `MEMBERS_F`: the fields of a `MembershipChange`.
    - "state": a state such as "joining", or another trigger. Generators see it; it is not recorded.
    - `PROPERTY_F`: an evaluation of a property, in the format of apps/docs/reference/properties.md.
    - `STUB_CALL_F`: a request to a stub service; see apps/services/stubs/calls.py.
    - `EVENT_LIMIT_F`: the number of events that the simulator has handled. Generators see it.
    - "backlog": a node or link that had no rest; see harness/analysis/backlogs.py.
    - "logged" and "assertion": see harness/run/log_monitor.py.

    Set `session`, `node` and `position` in `fields` if they are known.
    """
    return Op(-1, -1, WATCH, INFO, f, value, **fields)


def info(op: Op, error: Any, **fields: Any) -> Op:
    """Create the completion of an operation whose outcome is unknown.

    The operation may take effect at any later time, so its process is not used again.

    Args:
        op: The invocation.
        error: The reason: a code such as "timeout", or `[code, detail]`.
        **fields: Other `Op` fields to set, such as `node`.

    Returns:
        A copy of `op` with type "info".
    """
    return replace(op, type=INFO, error=error, **fields)
