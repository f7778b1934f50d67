"""Parse and format the requests of a ZooKeeper-like service and their replies."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.op_queries import is_list
from weaklink.checker.base.violation import Violation
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_client
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import FAIL, INFO, OK, Op, error_code

READ, WRITE, SYNC = range(3)
READ_OPS = frozenset({"exists", "getData", "getChildren", "read"})
WRITE_OPS = frozenset({"create", "delete", "setData", "multi", "close", "write"})
# The operations allowed in a multi.
MULTI_SUB_OPS = frozenset({"create", "setData", "delete", "check"})
SUPPORTED_OPS = READ_OPS | WRITE_OPS | {"sync", "cas"}
ADMIN_OPS = frozenset({"add-node", "remove-node", "transfer"})
ARGUMENT_FORMATS = {
    "create": '[path, data] or [path, data, flags], flags of "e" (ephemeral) and "s" (sequential)',
    "setData": "[path, data, version], version -1 for any",
    "delete": "[path, version], version -1 for any",
    **dict.fromkeys(READ_OPS - {"read"}, "a path, or [path, true] to set a watch"),
    "multi": '[["check", path, version], ["create", path, data], ...]',
    "cas": "[old, new]",
}

# Errors that the tree returns when the write is applied at its position in the log.
TREE_ERRORS = frozenset(
    {"no-node", "node-exists", "bad-version", "not-empty", "no-children-for-ephemerals"}
)
LOGGED_ERRORS = TREE_ERRORS | {"refused", "too-large", "no-memory"}
# Errors of a compare-and-set that stopped after its read.
CAS_READ_ERRORS = frozenset({"precondition-failed", "busy"})


class ZooKeeperCall(Call, frozen=True, gc=False):
    """A call, with the fields that the rules access most often precomputed.

    Attributes:
        invoke_line: The index of the invocation in `history.ops`.
        completion_line: The index of the completion, or -1 if there is none.
        kind: READ, WRITE or SYNC.
        call_time: The invocation time, in nanoseconds.
        return_time: The completion time, or FOREVER if the call is indeterminate. `a` precedes `b`
            in real time if and only if `a.return_time < b.call_time`.
        code: The error code, if any.
        seq: The request's sequence number in its session.
        position: The zxid. None if the reply has none, or if it does not apply to the request.
    """

    invoke_line: int
    completion_line: int
    f: str
    kind: int
    value: Any
    call_time: int
    return_time: int
    code: str | None
    node: str | None
    session: str | None
    seq: int | None
    position: int | None

    @property
    def key(self) -> Any:
        """The key that a read, write or compare-and-set of a register names, or None."""
        return None if self.invoke.key is UNSET else self.invoke.key

    @property
    def path(self) -> str | None:
        """The path of the znode, or None if the request names no path or several."""
        if self.f in ("read", "write", "cas"):
            return f"/k{self.key}"
        value = self.value
        if is_list(value) and value and self.f != "multi":
            value = value[0]
        return value if isinstance(value, str) else None

    @property
    def sets_watch(self) -> bool:
        """Whether this is a read that asks to set a watch."""
        return self.kind == READ and is_list(self.value, 2) and self.value[1] is True

    @property
    def observed_value(self) -> Any:
        """The register value that a read or a failed compare-and-set saw, or UNSET."""
        if self.is_ok:
            return self.result
        return self.last_op.observed if self.code == "precondition-failed" else UNSET

    @property
    def update(self) -> tuple[str, Any]:
        """This write as `(type, arguments)`, in the form in which it appears in the log."""
        if self.f == "close":
            return "closeSession", self.session
        if self.f in ("write", "cas"):
            return "put", [self.path, self.value if self.f == "write" else self.value[1]]
        return self.f, self.value


def parse_requests(history: History) -> list[ZooKeeperCall]:
    """Return the well-formed ZooKeeper requests in a history, skipping other operations."""
    ops = history.ops
    supported = (
        i
        for i in history.invocation_indices
        if ops[i].f in SUPPORTED_OPS and has_valid_args(ops[i].f, ops[i].value)
    )
    return [_parse_request(ops, i, history.partner[i]) for i in supported]


def has_valid_args(f: str, value: Any) -> bool:
    """Return whether `value` has the format that `ARGUMENT_FORMATS` describes for `f`.

    >>> has_valid_args("create", ["/a", 1]), has_valid_args("setData", ["/a", 1])
    (True, False)
    >>> has_valid_args("multi", [["check", "/a", 0]])
    True
    """
    match f, value:
        case "exists" | "getData" | "getChildren", str() | [str(), bool()]:
            return True
        case ("create", [str(), _] | [str(), _, str() | None]) | ("cas", [_, _]):
            return True
        case ("setData", [str(), _, version]) | ("delete" | "check", [str(), version]):
            return type(version) is int
        case "multi", [*ops]:
            return all(
                is_list(op) and op and str(op[0]) in MULTI_SUB_OPS and has_valid_args(op[0], op[1:])
                for op in ops
            )
    return f not in ARGUMENT_FORMATS and f != "check"


def _parse_request(ops: Sequence[Op], invoke_line: int, completion_line: int) -> ZooKeeperCall:
    """Build a request from the invocation and completion at these indexes of `ops`.

    `completion_line` is -1 if the request never completed.
    """
    op = ops[invoke_line]
    completion = ops[completion_line] if completion_line >= 0 else None
    code = node = session = seq = position = None
    return_time = FOREVER
    if op.f == "sync":
        kind = SYNC
    else:
        kind = READ if op.f in READ_OPS else WRITE
    if completion is not None:
        error = error_code(completion.error)
        code = error if isinstance(error, str) else None
        node = None if completion.node is UNSET else completion.node
        session = None if completion.session is UNSET else str(completion.session)
        seq = None if completion.seq is UNSET else completion.seq
        return_time = FOREVER if completion.type == INFO else completion.time
        has_position = completion.type == OK or (
            completion.type == FAIL and code in LOGGED_ERRORS | CAS_READ_ERRORS
        )
        if has_position and type(completion.position) is int and completion.position >= 0:
            position = completion.position
        if op.f == "cas" and completion.type == FAIL and code in CAS_READ_ERRORS:
            kind = READ
    if op.index < 0:  # Plots identify an operation by its index.
        op = replace(op, index=invoke_line)
    return ZooKeeperCall(
        op,
        completion,
        invoke_line,
        completion_line,
        op.f,
        kind,
        op.value,
        op.time,
        return_time,
        code,
        node,
        session,
        seq,
        position,
    )


def last_completion_line(*requests: ZooKeeperCall) -> int:
    """Return the last index in `history.ops` that belongs to any of the requests."""
    return max(max(req.completion_line, req.invoke_line) for req in requests)


def format_request(req: ZooKeeperCall) -> str:
    """Format a request, such as "getData /a" or "setData /a to 5"."""
    description = formatting.describe_call(req).request
    if req.f in ("write", "cas"):
        return f"{description} at {req.path}"
    return f"{req.f} {req.path}" if req.f in ("read", "sync") and req.path else str(description)


def format_request_origin(req: ZooKeeperCall) -> str:
    """Format a request with its client and server: "getData /a by process 3 through n2"."""
    through = f" through {req.node}" if req.node else ""
    return f"{format_request(req)} by {format_client(req.invoke)}{through}"


def prepare_for_plot(violation: Violation) -> Violation:
    """Return a copy of a ZooKeeper violation that names its rule, and that spans all znodes."""
    return replace(violation.with_rule_name, all_keys=True)
