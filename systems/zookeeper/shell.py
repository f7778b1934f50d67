"""The ZooKeeper-like service in `weaklink shell`: its commands, and its answers in words."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec import UNSET

from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.contracts.system import System
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import INFO, OK, Op, failed_index, ok
from weaklink.harness.shell.command_set import (
    CONNECT,
    SESSION_ABANDONED,
    AccessSet,
    CommandUsage,
    ShellRequest,
)
from weaklink.systems.zookeeper.client import (
    CONNECTED,
    IDLE,
    SessionLink,
    ZkOpCoroutine,
    ZkSessionClient,
)
from weaklink.systems.zookeeper.data_tree import is_valid_path, split_path
from weaklink.systems.zookeeper.message import ANY_VERSION, Exists
from weaklink.systems.zookeeper.system import BundledZooKeeper

USAGES = (
    CommandUsage("ls PATH", "the names of a znode's children"),
    CommandUsage("get PATH", "a znode's data"),
    CommandUsage("set PATH DATA [VERSION]", "new data, if the version is this one"),
    CommandUsage(
        "create [-e] [-s] PATH [DATA]", "a znode: -e goes with this session, -s is numbered"
    ),
    CommandUsage("delete PATH [VERSION]", "remove a znode without children"),
    CommandUsage("stat/exists PATH", "whether a znode is there, and its numbers"),
    CommandUsage(
        "watch PATH [KIND]", "hear once of a change; KIND is exists (default), data or children"
    ),
    CommandUsage("sync", "what this node answers next has every write acknowledged by now"),
    CommandUsage(
        "multi WRITE; WRITE...", "all or none: multi create /a 1; set /b 2; check /c 3; delete /d"
    ),
    CommandUsage("close", "end this session and its ephemeral znodes; the next command opens one"),
)
WATCH_OPERATIONS = {"data": "getData", "exists": "exists", "children": "getChildren"}
WRITE_COMMANDS = ("create", "set", "check", "delete")  # of a multi
EVENT_MESSAGES = {
    "created": "{path} was created",
    "changed": "the data of {path} was changed",
    "deleted": "{path} was deleted",
    "child": "the children of {path} changed",
}
ERROR_MESSAGES = {
    "no-node": "there is no {path}",
    "node-exists": "there is one already",
    "bad-version": "the version is not {version}",
    "not-empty": "it has children",
    "no-children-for-ephemerals": "an ephemeral znode has no children",
    "session-expired": "the session is over: the majority has not heard of it for its timeout; "
    "the next command opens another",
    "connection-lost": "the session went to another node meanwhile",
    "unavailable": "no node had a session for us: is there a majority?",
}


class ZooKeeperCommandSet:
    """A harness.shell.command_set.Dialect. A node that is cut off answers reads for a session's
    timeout, so that is long enough for a person; an operation's own is short."""

    usages = USAGES
    has_sessions = True
    applied_heading = "applied"
    options: Mapping[str, Any] = {
        "timeout": "3s",
        "session_timeout": "30s",
        "snapshot_every": 0,  # so that a dump says what was applied
    }

    def __init__(self) -> None:
        self._session_timeout_suffix = ""  # a session's timeout, in words

    def prepare(self, system: System) -> System:
        """The system with clients whose session stays at its server as long as it can."""
        assert isinstance(system, BundledZooKeeper)
        system.client_type = make_sticky_client_type(system.client_type)
        self._session_timeout_suffix = f" ({format_duration(system.session_timeout)})"
        return system

    def parse(self, argv: Sequence[str]) -> ShellRequest:
        """A command as an operation; raises UserError."""
        command, *args = argv
        if command == "watch":
            return _parse_watch(args)
        if command == "multi":
            return ShellRequest(
                "multi", [_parse_multi_op(sub_command) for sub_command in _split_multi(args)]
            )
        if command in ("sync", "close"):
            if args:
                raise UserError(
                    f"{command}: nothing comes after it, got {' '.join(args)!r}",
                    code=ErrorCode.INVALID_SHELL_COMMAND,
                )
            return ShellRequest(command)
        if command in WRITE_COMMANDS:
            f, *value = _parse_write(command, args)
            return ShellRequest(f, value)
        _check_arg_count(command, args, 1, 1)
        f = {"ls": "getChildren", "get": "getData"}.get(command, "exists")
        return ShellRequest(f, _parse_path(command, args[0]))

    def format_response(self, invocation: Op, completion: Op) -> str:
        """The outcome of an operation, in words."""
        if completion.type != OK:
            return _format_failure(invocation, completion)
        if _is_watch(invocation):
            return f"watching {_describe_watch(invocation, completion)}: one event, at {completion.node}"
        return _RESULT_FORMATTERS[invocation.f](completion)

    def format_event(self, op: Op) -> str:
        """A watch's event, or what became of a session."""
        origin = f"zxid {format_zxid(op.position)}, told by {op.node}"
        if op.f == "watch":
            kind, path = op.value
            return f"watch: {EVENT_MESSAGES[kind].format(path=path)} ({origin})"
        if op.value in ("opened", "moved"):
            return f"session {op.session} {op.value} {_SESSION_PREPOSITIONS[op.value]} {op.node}"
        if op.value == SESSION_ABANDONED:
            return (
                f"session {op.session} was given up by your client; the servers keep it, and its "
                f"ephemeral znodes, until its timeout{self._session_timeout_suffix}"
            )
        return f"session {op.session} is {op.value}"

    def access_set(self, invocation: Op, completion: Op) -> AccessSet:
        """The paths and lists of children that an operation has read and written."""
        if completion.type != OK:
            return AccessSet()
        if invocation.f in ("getData", "exists", "getChildren"):
            path = invocation.value[0] if _is_watch(invocation) else invocation.value
            return AccessSet((describe_children(path) if invocation.f == "getChildren" else path,))
        if invocation.f == "multi":
            results = zip(invocation.value, completion.value, strict=True)
            return AccessSet(
                (),
                tuple(
                    change
                    for sub_op, result in results
                    for change in _describe_changes(sub_op[0], sub_op[1:], result)
                ),
            )
        return AccessSet(
            (), tuple(_describe_changes(invocation.f, invocation.value, completion.value))
        )

    def format_position(self, position: Any) -> str:
        """A zxid in words: epoch and index."""
        return f"zxid {format_zxid(position)}"

    def applied_state(self, node_state: NodeState) -> Any:
        """The zxid of the last entry in the committed log."""
        return node_state.log[-1]["position"] if node_state.log else 0


def format_zxid(position: int) -> str:
    """A zxid as epoch and index.

    >>> format_zxid(1 << 32 | 7)
    '1:7'
    """
    return f"{position >> 32}:{position & 0xFFFFFFFF}"


def describe_children(path: str) -> str:
    """The list of children that an `ls` reads, in words."""
    return f"the list of children of {path}"


# --- what is typed


def _parse_watch(args: Sequence[str]) -> ShellRequest:
    _check_arg_count("watch", args, 1, 2)
    kind = args[1] if len(args) == 2 else "exists"
    if kind not in WATCH_OPERATIONS:
        raise UserError(
            f"watch: unknown kind {kind!r}: {suggest_spelling(kind, set(WATCH_OPERATIONS))}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return ShellRequest(WATCH_OPERATIONS[kind], [_parse_path("watch", args[0]), True])


def _split_multi(args: Sequence[str]) -> list[list[str]]:
    """The words of a multi, parted at semicolons."""
    commands: list[list[str]] = [[]]
    for arg in args:
        stripped = arg.rstrip(";")
        if stripped:
            commands[-1].append(stripped)
        if stripped != arg:
            commands.append([])
    non_empty = [command for command in commands if command]
    if not non_empty:
        raise UserError(
            "multi: of what? such as: multi create /a 1; set /b 2",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return non_empty


def _parse_multi_op(argv: Sequence[str]) -> list[Any]:
    command, *args = argv
    if command not in WRITE_COMMANDS:
        raise UserError(
            f"multi: unknown write {command!r}: {suggest_spelling(command, set(WRITE_COMMANDS))}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return _parse_write(command, args)


def _parse_write(command: str, args: Sequence[str]) -> list[Any]:
    """The `f` of a write and its values, in ZooKeeper's order."""
    if command == "create":
        flags = [arg for arg in args if arg in ("-e", "-s", "-es", "-se")]
        positional = [arg for arg in args if arg not in flags]
        if positional and positional[0].startswith("-"):
            raise UserError(
                f"create: unknown option {positional[0]}; -e or -s",
                code=ErrorCode.INVALID_SHELL_COMMAND,
            )
        _check_arg_count(command, positional, 1, 2)
        letters = "".join(letter for letter in "es" if any(letter in flag for flag in flags))
        return [
            "create",
            _parse_path(command, positional[0]),
            positional[1] if len(positional) > 1 else None,
            letters,
        ]
    if command == "set":
        _check_arg_count(command, args, 2, 3)
        return [
            "setData",
            _parse_path(command, args[0]),
            args[1],
            _parse_version(command, args[2:]),
        ]
    _check_arg_count(command, args, 1, 2)
    if command == "delete" and args[0] == "/":
        raise UserError("delete: the root cannot be deleted", code=ErrorCode.INVALID_SHELL_COMMAND)
    return [command, _parse_path(command, args[0]), _parse_version(command, args[1:])]


def _check_arg_count(command: str, args: Sequence[str], min_args: int, max_args: int) -> None:
    if not min_args <= len(args) <= max_args:
        syntax = next(
            (usage.syntax for usage in USAGES if command in usage.names),
            f"{command} PATH [VERSION]",
        )
        raise UserError(
            f"{command}: expected {syntax}" + (" (quote data with spaces)" if args else ""),
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )


def _parse_path(command: str, path: str) -> str:
    if not is_valid_path(path):
        suggestion = "/" + "/".join(part for part in path.split("/") if part)
        raise UserError(
            f"{command}: {path!r} is no path: did you mean {suggestion!r}?",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return path


def _parse_version(command: str, args: Sequence[str]) -> int:
    try:
        return int(args[0]) if args else ANY_VERSION
    except ValueError:
        raise UserError(
            f"{command}: expected a whole number as version, got {args[0]!r}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        ) from None


# --- what is answered


def _is_watch(invocation: Op) -> bool:
    return invocation.f in WATCH_OPERATIONS.values() and isinstance(invocation.value, (list, tuple))


def _describe_watch(invocation: Op, completion: Op) -> str:
    path = invocation.value[0]
    if invocation.f == "exists":
        return f"{path}, which is {'not there' if completion.value is None else 'there'}"
    return f"the {'data' if invocation.f == 'getData' else 'children'} of {path}"


def _format_failure(invocation: Op, completion: Op) -> str:
    error = [] if completion.error is UNSET else completion.error
    code, *details = error if isinstance(error, (list, tuple)) else [error]
    if code == "timeout" and completion.type == INFO:
        return (
            "no answer in time: nobody knows whether it was done, or will be.\n"
            "  The session is given up; the next command opens another"
        )
    if code == "timeout":
        return "no answer in time"
    index = failed_index([code, *details])
    f, value = invocation.f, invocation.value
    if index is not None and f == "multi":
        f, *value = invocation.value[index]
    reason = _explain_error(code, f, value)
    multi_note = f" (write {index + 1} of the multi; none was done)" if index is not None else ""
    message = f"{reason} ({code})" if reason else ", ".join(map(str, [code, *details]))
    return (
        message
        + multi_note
        + (". Nobody knows whether it was done" if completion.type == INFO else "")
    )


def _explain_error(code: Any, f: str, value: Any) -> str:
    """Why an operation was refused, in words that name what it asked for; "" for other codes."""
    path, *rest = value if isinstance(value, (list, tuple)) and value else [value]
    if code == "no-node" and f == "create":
        return f"there is no parent {split_path(path)[0]}"
    return ERROR_MESSAGES.get(code, "").format(path=path, version=rest[-1] if rest else "this one")


def _format_data(completion: Op) -> str:
    data, stat = completion.value
    text = "(no data)" if data is None else str(data) if str(data).strip() else repr(data)
    return f"{text}   (version {stat['version']}, written at zxid {format_zxid(stat['mzxid'])})"


def _format_stat(completion: Op) -> str:
    stat = completion.value
    if stat is None:
        return "there is no such znode"
    zxids = ", ".join(f"{name} {format_zxid(stat[name])}" for name in ("czxid", "mzxid", "pzxid"))
    count_fields = ("version", "cversion", "dataLength", "numChildren")
    counts = ", ".join(f"{name} {stat[name]}" for name in count_fields)
    return f"{zxids}, {counts}, ephemeralOwner {stat['ephemeralOwner'] or 'none'}"


def _format_created(completion: Op) -> str:
    path, stat = completion.value
    owner = stat["ephemeralOwner"]
    return f"created {path}" + (f", which goes with session {owner}" if owner else "")


_SESSION_PREPOSITIONS = {"opened": "at", "moved": "to"}
_RESULT_FORMATTERS: dict[str, Callable[[Op], str]] = {
    "getData": _format_data,
    "getChildren": lambda done: " ".join(done.value[0]) or "(no children)",
    "exists": _format_stat,
    "create": _format_created,
    "setData": lambda done: f"set: version {done.value['version']}",
    "delete": lambda done: "deleted",
    "sync": lambda done: f"done: {done.node} has all that was acknowledged before",
    "multi": lambda done: f"done, all {len(done.value)} at one zxid",
    "close": lambda done: "the session is closed, its ephemeral znodes are gone",
    "connect": lambda done: f"at {done.node}",
}


def _describe_changes(f: str, value: Any, result: Any) -> list[str]:
    """What a successful write has changed, in words."""
    if f not in ("create", "setData", "delete"):
        return []
    path = result[0] if f == "create" else value[0]
    return [path] if f == "setData" else [path, describe_children(split_path(path)[0])]


class StickySessionLink(SessionLink):
    """A session for people: it stays at its server while that is heard, or until it is told to go.

    The usual one looks for another server when an answer is late. A person wants to see what a
    server does that is cut off, so here only silence of two thirds of the session's timeout, or the
    operation CONNECT, makes the session move.
    """

    def connect_to(self, server: NodeId, now: Nanos) -> None:
        """Have the session at this server; where it does not take it, at the next."""
        if self.state == CONNECTED and self.server == server:
            return
        self.server = server
        if self.state != IDLE:
            self._connect(now)

    def abandon_session(self, error_code: str, *, fail_over: bool) -> None:
        """The next session begins here too, and the line says that no server has closed this."""
        self._end_session(SESSION_ABANDONED, error_code)

    def tick(self, now: Nanos) -> None:
        """Check the timeouts; the session does not move while its server is heard."""
        is_server_responsive = now - self._last_heard_at < self._timeouts.session * 2 // 3
        self._pinned = self.state == CONNECTED and is_server_responsive
        super().tick(now)
        self._pinned = False


class StickySessionClient(ZkSessionClient):
    """A client that knows CONNECT: a small read at the server that it goes to."""

    def _run_op(self, op: Op) -> ZkOpCoroutine:
        return self._run_connect(op) if op.f == CONNECT else super()._run_op(op)

    def _run_connect(self, op: Op) -> ZkOpCoroutine:
        link = self._link_for(op)
        assert isinstance(link, StickySessionLink)
        link.connect_to(op.value, self._now)
        yield Exists("/"), False
        return ok(op, op.value)


def make_sticky_client_type(client_type: type[ZkSessionClient]) -> type[ZkSessionClient]:
    """A client's type, planted bugs and all, for people."""
    link_type = type("StickySessionLink", (StickySessionLink, client_type.link_type), {})
    return type("StickySessionClient", (StickySessionClient, client_type), {"link_type": link_type})
