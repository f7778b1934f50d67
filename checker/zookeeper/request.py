"""A client's request to a ZooKeeper-like service and its answer, and the words for one."""

from __future__ import annotations

from bisect import bisect
from collections.abc import Sequence
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.op_queries import is_list, name_of
from weaklink.checker.base.violation import Violation
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import FAIL, INFO, OK, Op, code_of

READ, WRITE, SYNC = range(3)
READS = frozenset({"exists", "getData", "getChildren", "read"})
WRITES = frozenset({"create", "delete", "setData", "multi", "close", "write"})
PARTS = frozenset({"create", "setData", "delete", "check"})  # what a multi is made of
KNOWN = READS | WRITES | {"sync", "cas"}
ADMINISTRATION = frozenset({"add-node", "remove-node", "transfer"})
SHAPES = {
    "create": '[path, data] or [path, data, flags], flags of "e" (ephemeral) and "s" (sequential)',
    "setData": "[path, data, version], version -1 for any",
    "delete": "[path, version], version -1 for any",
    **dict.fromkeys(READS - {"read"}, "a path, or [path, true] to leave a watch"),
    "multi": '[["check", path, version], ["create", path, data], ...]',
    "cas": "[old, new]",
}

# Refusals by the tree, at the write's place in the log.
BY_TREE = frozenset(
    {"no-node", "node-exists", "bad-version", "not-empty", "no-children-for-ephemerals"}
)
AT_ITS_PLACE = BY_TREE | {"refused", "too-large", "no-memory"}
COMPARED = frozenset({"precondition-failed", "busy"})  # a cas that got no further than its read


class Request(Call, frozen=True, gc=False):
    """A call, with what the rules ask of it millions of times at hand.

    `at` and `done` are places in the history's ops (done: -1, nobody was told). `call` and `ret`
    are in ns: a before b in real time exactly if a.ret < b.call. `position` (zxid) is None where
    none was told, or where it is not that of the request.
    """

    at: int
    done: int
    f: str
    kind: int
    value: Any
    call: int
    ret: int
    code: str | None
    node: str | None
    session: str | None
    seq: int | None
    position: int | None

    @property
    def key(self) -> Any:
        """The register that was asked for; None where there is none."""
        return None if self.invoke.key is UNSET else self.invoke.key

    @property
    def path(self) -> str | None:
        """The znode that was asked for; None where there is none, or several."""
        if self.f in ("read", "write", "cas"):
            return f"/k{self.key}"
        value = self.value
        if is_list(value) and value and self.f != "multi":
            value = value[0]
        return value if isinstance(value, str) else None

    @property
    def watches(self) -> bool:
        """Whether it was to leave a watch."""
        return self.kind == READ and is_list(self.value, 2) and self.value[1] is True

    @property
    def seen(self) -> Any:
        """What a read or a refused cas saw in its register; UNSET where it does not say."""
        if self.is_ok:
            return self.result
        return self.last.observed if self.code == "precondition-failed" else UNSET

    @property
    def update(self) -> tuple[str, Any]:
        """Type and value of a write, as a tree takes them."""
        if self.f == "close":
            return "closeSession", self.session
        if self.f in ("write", "cas"):
            return "put", [self.path, self.value if self.f == "write" else self.value[1]]
        return self.f, self.value


def requests(history: History) -> list[Request]:
    """The history's operations that this service knows, and that are asked as they should be."""
    ops = history.ops
    known = (at for at in history.invoked if ops[at].f in KNOWN and fits(ops[at].f, ops[at].value))
    return [_request(ops, at, history.partner[at]) for at in known]


def fits(f: str, value: Any) -> bool:
    """Whether this is what the operation takes, as SHAPES says it in words.

    >>> fits("create", ["/a", 1]), fits("setData", ["/a", 1]), fits("multi", [["check", "/a", 0]])
    (True, False, True)
    """
    match f, value:
        case "exists" | "getData" | "getChildren", str() | [str(), bool()]:
            return True
        case ("create", [str(), _] | [str(), _, str() | None]) | ("cas", [_, _]):
            return True
        case ("setData", [str(), _, version]) | ("delete" | "check", [str(), version]):
            return type(version) is int
        case "multi", [*ops]:
            return all(is_list(p) and p and str(p[0]) in PARTS and fits(p[0], p[1:]) for p in ops)
    return f not in SHAPES and f != "check"


def is_same(one: Any, other: Any) -> bool:
    """Whether two values are equal, where a tuple is as good as a list."""
    return bool(one == other) or name_of(one) == name_of(other)


def _request(ops: Sequence[Op], at: int, j: int) -> Request:
    op, done = ops[at], ops[j] if j >= 0 else None
    code = node = session = seq = position = None
    ret = FOREVER
    kind = READ if op.f in READS else SYNC if op.f == "sync" else WRITE
    if done is not None:
        code = why if isinstance(why := code_of(done.error), str) else None
        node = None if done.node is UNSET else done.node
        session = None if done.session is UNSET else str(done.session)
        seq = None if done.seq is UNSET else done.seq
        ret = FOREVER if done.type == INFO else done.time
        is_placed = done.type == OK or (done.type == FAIL and code in AT_ITS_PLACE | COMPARED)
        if is_placed and type(done.position) is int and done.position >= 0:
            position = done.position
        if op.f == "cas" and done.type == FAIL and code in COMPARED:
            kind = READ
    if op.index < 0:  # pictures call an operation by its index
        op = replace(op, index=at)
    return Request(
        op, done, at, j, op.f, kind, op.value, op.time, ret, code, node, session, seq, position
    )


def last_line(*requests: Request) -> int:
    """The line at which the last of these was over."""
    return max(max(r.done, r.at) for r in requests)


def what(r: Request) -> str:
    """What was asked: "getData /a", "setData /a to 5"."""
    asked = formatting.say(r).asked
    if r.f in ("write", "cas"):
        return f"{asked} at {r.path}"
    return f"{r.f} {r.path}" if r.f in ("read", "sync") and r.path else str(asked)


def who(r: Request) -> str:
    """Whose it was: "getData /a by process 3 through n2"."""
    through = f" through {r.node}" if r.node else ""
    return f"{what(r)} by process {r.invoke.process}{through}"


def shown(violation: Violation, requests: Sequence[Request]) -> Violation:
    """A violation as it is drawn: named, among the requests for all znodes, and with their zxids.
    Where no request is to blame, the last one before its line stands in."""
    at = violation.at or requests[max(bisect(requests, violation.line, key=lambda r: r.at) - 1, 0)]
    core = {r.invoke.index: r for r in (*violation.core, violation.at) if r}
    told = ((i, r.position) for i, r in core.items() if r.position is not None and not r.is_unsure)
    places = [(i, f"zxid {zxid(position)}") for i, position in told]
    in_order = [core[i] for i in sorted(core)]
    return replace(violation.named, at=at, core=in_order, places=places, all_keys=True)
