"""The ZooKeeper commands of `weaklink shell`, and the formatting of their results."""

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
from weaklink.harness.shell.command_set_interface import (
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
    CommandUsage("ls PATH", "list a znode's children"),
    CommandUsage("get PATH", "show a znode's data"),
    CommandUsage("set PATH DATA [VERSION]", "replace a znode's data, if VERSION matches"),
    CommandUsage("create [-e] [-s] PATH [DATA]", "create a znode (-e: ephemeral, -s: sequential)"),
    CommandUsage("delete PATH [VERSION]", "remove a znode without children"),
    CommandUsage("stat/exists PATH", "show whether a znode exists, and its metadata"),
    CommandUsage(
        "watch PATH [KIND]", "report the next change; KIND is exists (default), data or children"
    ),
    CommandUsage("sync", "make later reads at this node see all acknowledged writes"),
    CommandUsage(
        "multi WRITE; WRITE...", "atomic writes: multi create /a 1; set /b 2; check /c 3; delete /d"
    ),
    CommandUsage("close", "end this session and its ephemeral znodes; the next command opens one"),
)
WATCH_OPERATIONS = {"data": "getData", "exists": "exists", "children": "getChildren"}
WRITE_COMMANDS = ("create", "set", "check", "delete")  # Allowed in a multi.
EVENT_MESSAGES = {
    "created": "{path} was created",
    "changed": "the data of {path} was changed",
    "deleted": "{path} was deleted",
    "child": "the children of {path} changed",
}
ERROR_MESSAGES = {
    "no-node": "{path} does not exist",
    "node-exists": "{path} already exists",
    "bad-version": "the version is not {version}",
    "not-empty": "{path} has children",
    "no-children-for-ephemerals": "an ephemeral znode cannot have children",
    "session-expired": "the session expired because no quorum heard from the client before the "
    "session timeout; the next command opens a new one",
    "connection-lost": "the session moved to another node during the request",
    "unavailable": "no node accepted a session; check that a majority is reachable",
}


class ZooKeeperCommandSet:
    """The shell's command set for the bundled ZooKeeper (see harness.shell.command_set_interface).

    A partitioned server serves reads until the session times out, so the session timeout is long
    enough to observe this interactively. The operation timeout is short.
    """

    usages = USAGES
    has_sessions = True
    applied_heading = "applied"
    options: Mapping[str, Any] = {
        "timeout": "3s",
        "session_timeout": "30s",
        "snapshot_every": 0,  # Keeps all applied entries in the dump.
    }

    def __init__(self) -> None:
        self._session_timeout_suffix = ""  # The formatted session timeout.

    def prepare(self, system: System) -> System:
        """Configure `system` for the interactive shell, and return it.

        Its clients are changed so that they do not switch servers as long as their current server
        responds.
        """
        assert isinstance(system, BundledZooKeeper)
        system.client_type = make_sticky_client_type(system.client_type)
        self._session_timeout_suffix = f" ({format_duration(system.session_timeout)})"
        return system

    def parse(self, argv: Sequence[str]) -> ShellRequest:
        """Parse a command's arguments into a request, or raise UserError if they are invalid."""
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
                    f"{command}: expected no arguments, got {' '.join(args)!r}",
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
        """Return the text that the shell prints for a completed operation."""
        if completion.type != OK:
            return _format_failure(invocation, completion)
        if _is_watch(invocation):
            target = _describe_watch(invocation, completion)
            return f"watching {target}; {completion.node} will report the next change"
        return _RESULT_FORMATTERS[invocation.f](completion)

    def format_event(self, op: Op) -> str:
        """Return the text that the shell prints for a watch or session event."""
        origin = f"zxid {format_zxid(op.position)}, from {op.node}"
        if op.f == "watch":
            kind, path = op.value
            return f"watch: {EVENT_MESSAGES[kind].format(path=path)} ({origin})"
        if op.value in ("opened", "moved"):
            return f"session {op.session} {op.value} {_SESSION_PREPOSITIONS[op.value]} {op.node}"
        if op.value == SESSION_ABANDONED:
            return (
                f"session {op.session} was abandoned by your client; the servers keep it, and its "
                f"ephemeral znodes, until its timeout{self._session_timeout_suffix}"
            )
        return f"session {op.session} is {op.value}"

    def access_set(self, invocation: Op, completion: Op) -> AccessSet:
        """Return the paths and child lists that a successful operation read and wrote."""
        if completion.type != OK:
            return AccessSet()
        if invocation.f in ("getData", "exists", "getChildren"):
            path = invocation.value[0] if _is_watch(invocation) else invocation.value
            return AccessSet((describe_children(path) if invocation.f == "getChildren" else path,))
        if invocation.f == "multi":
            changes = []
            for (f, *arguments), result in zip(invocation.value, completion.value, strict=True):
                changes += _describe_changes(f, arguments, result)
            return AccessSet((), tuple(changes))
        return AccessSet(
            (), tuple(_describe_changes(invocation.f, invocation.value, completion.value))
        )

    def format_position(self, position: Any) -> str:
        """Format a position as "zxid EPOCH:INDEX"."""
        return f"zxid {format_zxid(position)}"

    def applied_state(self, node_state: NodeState) -> Any:
        """Return the zxid of the last entry in a node's log, or 0 if the log is empty."""
        return node_state.log[-1]["position"] if node_state.log else 0


def format_zxid(position: int) -> str:
    """Format a zxid as "EPOCH:INDEX".

    >>> format_zxid(1 << 32 | 7)
    '1:7'
    """
    return f"{position >> 32}:{position & 0xFFFFFFFF}"


def describe_children(path: str) -> str:
    """Return the phrase "the list of children of PATH", which names what an operation used."""
    return f"the list of children of {path}"


# --- parsing


def _parse_watch(args: Sequence[str]) -> ShellRequest:
    """Parse the arguments of `watch PATH [KIND]` into a query that sets the watch."""
    _check_arg_count("watch", args, 1, 2)
    kind = args[1] if len(args) == 2 else "exists"
    if kind not in WATCH_OPERATIONS:
        raise UserError(
            f"watch: unknown kind {kind!r}: {suggest_spelling(kind, set(WATCH_OPERATIONS))}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return ShellRequest(WATCH_OPERATIONS[kind], [_parse_path("watch", args[0]), True])


def _split_multi(args: Sequence[str]) -> list[list[str]]:
    """Split the arguments of `multi` at semicolons into one argument list per write."""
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
            "multi: expected at least one write, as in: multi create /a 1; set /b 2",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return non_empty


def _parse_multi_op(argv: Sequence[str]) -> list[Any]:
    """Parse one write of a `multi` command into `[operation name, *arguments]`."""
    command, *args = argv
    if command not in WRITE_COMMANDS:
        raise UserError(
            f"multi: unknown write {command!r}: {suggest_spelling(command, set(WRITE_COMMANDS))}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return _parse_write(command, args)


def _parse_write(command: str, args: Sequence[str]) -> list[Any]:
    """Parse a write command into `[f, *arguments]`, in the order of ZooKeeper's API."""
    if command == "create":
        flags = [arg for arg in args if arg in ("-e", "-s", "-es", "-se")]
        positional = [arg for arg in args if arg not in flags]
        if positional and positional[0].startswith("-"):
            raise UserError(
                f"create: unknown option {positional[0]}; expected -e or -s",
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
    """Raise UserError with the command's syntax if it has too few or too many arguments."""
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
    """Return `path` if it is a valid znode path, or else raise UserError."""
    if not is_valid_path(path):
        suggestion = "/" + "/".join(part for part in path.split("/") if part)
        raise UserError(
            f"{command}: {path!r} is not a valid path: did you mean {suggestion!r}?",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return path


def _parse_version(command: str, args: Sequence[str]) -> int:
    """Parse the optional znode version in `args`. Without one, any version matches.

    `command` names the shell command in the error message.
    """
    try:
        return int(args[0]) if args else ANY_VERSION
    except ValueError:
        raise UserError(
            f"{command}: expected an integer version, got {args[0]!r}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        ) from None


# --- formatting


def _is_watch(invocation: Op) -> bool:
    return invocation.f in WATCH_OPERATIONS.values() and isinstance(invocation.value, (list, tuple))


def _describe_watch(invocation: Op, completion: Op) -> str:
    """Describe what a watch observes, such as "the data of /a"."""
    path = invocation.value[0]
    if invocation.f == "exists":
        return f"{path}, which {'does not exist' if completion.value is None else 'exists'}"
    return f"the {'data' if invocation.f == 'getData' else 'children'} of {path}"


def _format_failure(invocation: Op, completion: Op) -> str:
    """Return the text that the shell prints for a failed or indeterminate operation."""
    error = [] if completion.error is UNSET else completion.error
    code, *details = error if isinstance(error, (list, tuple)) else [error]
    if code == "timeout" and completion.type == INFO:
        return (
            "timed out: the write may or may not take effect.\n"
            "  The session is abandoned; the next command opens a new one"
        )
    if code == "timeout":
        return "timed out"
    index = failed_index([code, *details])
    f = invocation.f
    value = invocation.value
    if index is not None and f == "multi":
        f, *value = invocation.value[index]
    reason = _explain_error(code, f, value)

    message = f"{reason} ({code})" if reason else ", ".join(map(str, [code, *details]))
    if index is not None:
        message += f" (write {index + 1} of the multi; none was applied)"
    if completion.type == INFO:
        message += ". The write may or may not have taken effect"
    return message


def _explain_error(code: Any, f: str, value: Any) -> str:
    path, *rest = value if isinstance(value, (list, tuple)) and value else [value]
    if code == "no-node" and f == "create":
        return f"the parent {split_path(path)[0]} does not exist"
    return ERROR_MESSAGES.get(code, "").format(path=path, version=rest[-1] if rest else "this one")


def _format_data(completion: Op) -> str:
    """Format a getData result: the znode's data, its version, and the zxid that wrote it."""
    data, stat = completion.value
    if isinstance(data, bytes):  # A third-party client wrote it.
        data = data.decode(errors="backslashreplace")
    if data is None:
        text = "(no data)"
    elif str(data).strip():
        text = str(data)
    else:
        text = repr(data)  # Quotes make blank data visible.
    return f"{text}   (version {stat['version']}, written at zxid {format_zxid(stat['mzxid'])})"


def _format_stat(completion: Op) -> str:
    """Format an exists result: the znode's metadata, or a note that it does not exist."""
    stat = completion.value
    if stat is None:
        return "there is no such znode"
    zxids = ", ".join(f"{name} {format_zxid(stat[name])}" for name in ("czxid", "mzxid", "pzxid"))
    count_fields = ("version", "cversion", "dataLength", "numChildren")
    counts = ", ".join(f"{name} {stat[name]}" for name in count_fields)
    return f"{zxids}, {counts}, ephemeralOwner {stat['ephemeralOwner'] or 'none'}"


def _format_created(completion: Op) -> str:
    """Format a create result: the new znode's path, and its owner if it is ephemeral."""
    path, stat = completion.value
    owner = stat["ephemeralOwner"]
    return f"created {path}" + (f", an ephemeral znode of session {owner}" if owner else "")


_SESSION_PREPOSITIONS = {"opened": "at", "moved": "to"}
_RESULT_FORMATTERS: dict[str, Callable[[Op], str]] = {
    "getData": _format_data,
    "getChildren": lambda done: " ".join(done.value[0]) or "(no children)",
    "exists": _format_stat,
    "create": _format_created,
    "setData": lambda done: f"set: version {done.value['version']}",
    "delete": lambda done: "deleted",
    "sync": lambda done: f"done: {done.node} has all previously acknowledged writes",
    "multi": lambda done: f"applied all {len(done.value)} write(s) atomically",
    "close": lambda done: "the session is closed, and its ephemeral znodes are deleted",
    "connect": lambda done: f"at {done.node}",
}


def _describe_changes(f: str, value: Any, result: Any) -> list[str]:
    """Return names for what the ZooKeeper write `f` changed, given its arguments and result."""
    if f not in ("create", "setData", "delete"):
        return []
    path = result[0] if f == "create" else value[0]
    if f == "setData":
        return [path]
    parent, _ = split_path(path)
    return [path, describe_children(parent)]


class StickySessionLink(SessionLink):
    """A session link for interactive use, which stays at its server while the server responds.

    A normal link fails over when a reply is late, which would hide how a partitioned server
    behaves. This one moves only on CONNECT, or after silence for two thirds of the session timeout.
    """

    def connect_to(self, server: NodeId, now: Nanos) -> None:
        """Move the session to `server`. If that server rejects it, the next one is tried."""
        if self.state == CONNECTED and self.server == server:
            return
        self.server = server
        if self.state != IDLE:
            self._connect(now)

    def abandon_session(self, error_code: str, *, fail_over: bool) -> None:
        """Give up the current session because of `error_code`, without switching servers.

        The session is recorded as abandoned, not as closed. `fail_over` is ignored.
        """
        self._end_session(SESSION_ABANDONED, error_code)

    def tick(self, now: Nanos) -> None:
        """Run the session's periodic timeout checks at time `now`.

        Unlike the base class, this does not switch to another server as long as the current server
        responds.
        """
        is_server_responsive = now - self._last_heard_at < self._timeouts.session * 2 // 3
        self._pinned = self.state == CONNECTED and is_server_responsive
        super().tick(now)
        self._pinned = False


class StickySessionClient(ZkSessionClient):
    """A client with the operation CONNECT, which moves the session and confirms it with a read."""

    def _run_op(self, op: Op) -> ZkOpCoroutine:
        return self._run_connect(op) if op.f == CONNECT else super()._run_op(op)

    def _run_connect(self, op: Op) -> ZkOpCoroutine:
        """Move the session to the server in `op.value`, and confirm the move with a read."""
        link = self._link_for(op)
        assert isinstance(link, StickySessionLink)
        link.connect_to(op.value, self._now)
        yield Exists("/"), False
        return ok(op, op.value)


def make_sticky_client_type(client_type: type[ZkSessionClient]) -> type[ZkSessionClient]:
    """Return a subclass of `client_type` that stays at its server while that responds.

    Subclassing preserves any seeded bugs of `client_type`.
    """
    link_type = type("StickySessionLink", (StickySessionLink, client_type.link_type), {})
    return type("StickySessionClient", (StickySessionClient, client_type), {"link_type": link_type})
