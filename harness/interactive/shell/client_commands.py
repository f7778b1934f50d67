"""The shell commands that send a request, and the formatting of their results."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct, json

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.base.text import truncate_end
from weaklink.harness.clients.stored_values import decode_stored_value
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import INFO, OK, Op


class CommandUsage(Struct, frozen=True):
    """A command's syntax, such as "set PATH DATA [VERSION]", and its description."""

    syntax: str
    description: str

    @property
    def names(self) -> tuple[str, ...]:
        """The command's names. Aliases are separated by slashes, as in "stat/exists"."""
        return tuple(self.syntax.split()[0].split("/"))


class ShellRequest(Struct, frozen=True):
    """A client operation that was parsed from a command."""

    f: str
    value: Any = None
    key: Any = UNSET


# Capitalized names are parameters. KEY is the operation's key, and the others form its value.
KNOWN_COMMANDS = (
    CommandUsage("read KEY", "read a value; keys and values are integers or strings"),
    CommandUsage("write KEY VALUE", "set a value"),
    CommandUsage(
        "cas KEY OLD NEW", "compare and set: write NEW if the value is OLD (null: no value)"
    ),
    CommandUsage("delete KEY", "delete a value"),
    CommandUsage("append KEY VALUE", "append an element to a list"),
    CommandUsage("increment KEY AMOUNT", "add to a number"),
    CommandUsage("add KEY VALUE", "add an element to a set"),
    CommandUsage("remove KEY VALUE", "remove an element from a set"),
    CommandUsage("elements KEY", "list the elements of a set"),
    CommandUsage("enqueue KEY VALUE", "add a message to a queue"),
    CommandUsage("dequeue KEY", "take a message from a queue (null if it is empty)"),
    CommandUsage("drain KEY", "take all remaining messages from a queue"),
    CommandUsage("lock KEY", "acquire a lock, and show its fencing token"),
    CommandUsage("unlock KEY", "release a lock"),
    CommandUsage(
        "write-locked KEY TOKEN VALUE", "set a value if the lock with this token is still held"
    ),
    CommandUsage("txn OP; OP...", "run a transaction: txn read x; write y 5; append z 1"),
    CommandUsage("rpc TYPE [NAME=VALUE...]", "send a message and show the reply: rpc echo echo=hi"),
    CommandUsage("add-node NODE", "add a node to the cluster's membership"),
    CommandUsage("remove-node NODE", "remove a node from the membership; it keeps running"),
    CommandUsage("transfer NODE", "transfer leadership to a node"),
    CommandUsage("begin-move FIRST LAST CHAIN", "start moving a range of key slots to a chain"),
    CommandUsage("move-range FIRST LAST CHAIN", "move a range of key slots to a chain"),
)
INTEGER_ARGUMENTS = ("AMOUNT", "TOKEN", "FIRST", "LAST", "CHAIN")
MICRO_OPS = {"read": "r", "write": "w", "append": "append"}  # The steps of a transaction.
ERROR_MESSAGES = {
    "timeout": "timed out",
    "unavailable": "unavailable",
    "connection-lost": "the connection was lost",
    "not-leader": "rejected: this node is not the leader",
    "refused": "rejected",
}
MAX_STATE_WIDTH = 40  # Characters of a node's data in the node table.


class CommandSet:
    """One command for each operation that the system supports.

    Operations that are not in KNOWN_COMMANDS are omitted, unless `allow_unknown` is set. They then
    take an optional key and value, like the operations that a plan defines.

    Commands run one at a time, so a read must return the last acknowledged write. Other reads are
    marked as stale.
    """

    def __init__(self, operations: Collection[str], *, allow_unknown: bool) -> None:
        self.usages = [usage for usage in KNOWN_COMMANDS if usage.names[0] in operations]
        if allow_unknown:
            unknown = set(operations) - {usage.names[0] for usage in KNOWN_COMMANDS}
            for f in sorted(unknown):
                self.usages.append(CommandUsage(f"{f} [KEY] [VALUE]", "defined by the plan"))
        # For each key: the last acknowledged value, followed by later indeterminate writes.
        self._possible_values: dict[str, list[Any]] = {}

    def parse(self, argv: Sequence[str]) -> ShellRequest:
        """Parse a typed command, such as `write x 5`, into a client request."""
        f, *args = argv
        if f == "txn":
            return ShellRequest(f, _parse_micro_ops(args))
        if f == "rpc":
            return ShellRequest(f, _parse_rpc_body(args))
        syntax = next(usage.syntax for usage in self.usages if f in usage.names)
        parameters = [name.strip("[]") for name in syntax.split()[1:]]
        required_count = len(parameters) - syntax.count("[")
        if not required_count <= len(args) <= len(parameters):
            raise UserError(
                f"{f}: expected {syntax}"
                + (" (quote arguments that contain spaces)" if args else ""),
                code=ErrorCode.INVALID_SHELL_COMMAND,
            )
        parsed = {
            name: _parse_argument(f, name, arg) for name, arg in zip(parameters, args, strict=False)
        }
        key = parsed.pop("KEY", UNSET)
        values = list(parsed.values())
        return ShellRequest(f, values[0] if len(values) == 1 else values or None, key)

    def format_response(self, invocation: Op, completion: Op) -> str:
        """Format an operation's outcome for the user, with a warning if it is a stale read.

        Writes are remembered, so that later reads can be compared with them.
        """
        if completion.type != OK:
            self._record_write(invocation, completion)
            return _format_failure(invocation, completion)
        if invocation.f == "read":
            return _format_value(completion.value) + self._stale_read_note(completion)
        self._record_write(invocation, completion)
        return _RESPONSE_FORMATTERS.get(invocation.f, _format_done)(completion)

    def format_event(self, op: Op) -> str:
        """Format an event that a client received as its name followed by its value."""
        return f"{op.f} {_format_value(op.value)}"

    def summarize_data(self, node_state: NodeState) -> str:
        """Return a summary of a node's data, such as "x=1 y=2"."""
        state = node_state.state
        if isinstance(state, Mapping):  # A database, which stores values as JSON.
            pairs = [(key, _decode_stored(value)) for key, value in state.items()]
        elif isinstance(state, list) and all(
            isinstance(row, list | tuple) and row for row in state
        ):
            pairs = [(row[0], row[-1]) for row in state]
        else:
            return truncate_end(_format_value(state), MAX_STATE_WIDTH)
        return truncate_end(
            " ".join(f"{self._format_key(key)}={_format_value(value)}" for key, value in pairs),
            MAX_STATE_WIDTH,
        )

    def _format_key(self, key: Any) -> str:
        """Return a key from the database in the form in which the user typed it.

        Some clients store keys with a one-letter prefix. That prefix is removed.
        """
        name = str(key)
        unprefixed = name[1:].partition("/")[0]
        return (
            name[1:]
            if name not in self._possible_values and unprefixed in self._possible_values
            else name
        )

    def _record_write(self, invocation: Op, completion: Op) -> None:
        """Remember which values a later read may return after this write, to detect stale reads."""
        keys = (
            [micro_op[1] for micro_op in invocation.value]
            if invocation.f == "txn"
            else [invocation.key]
        )
        if invocation.f in ("write", "cas", "delete") and completion.type in (OK, INFO):
            new = _normalize_value(
                invocation.value[1] if invocation.f == "cas" else invocation.value
            )
            before = self._possible_values.get(str(invocation.key), [])
            if completion.type == OK:
                self._possible_values[str(invocation.key)] = [new]
            elif before:
                self._possible_values[str(invocation.key)] = [*before, new]
        elif completion.type in (OK, INFO):
            for key in keys:
                self._possible_values[str(key)] = []  # Unknown, so any value is accepted.

    def _stale_read_note(self, completion: Op) -> str:
        """Return a warning if a read missed the last acknowledged write, or "" otherwise."""
        possible = self._possible_values.get(str(completion.key), [])
        if not possible or _normalize_value(completion.value) in possible:
            return ""
        return (
            f"   STALE: {completion.key} was set to {_format_value(possible[0])}, but "
            f"{completion.node} has not seen that write"
        )


# Parsing


def _parse_argument(f: str, parameter: str, text: str) -> Any:
    """Parse an argument of the command `f` as an integer, None (for "null") or a string."""
    is_number = re.fullmatch(r"-?(0|[1-9]\d{0,17})", text) is not None
    if parameter in INTEGER_ARGUMENTS and not is_number:
        raise UserError(
            f"{f}: {parameter}: expected an integer, got {text!r}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    if parameter == "NODE":
        return text
    if is_number:
        return int(text)
    return None if text == "null" else text


def _parse_micro_ops(args: Sequence[str]) -> list[list[Any]]:
    """Parse "read x; write y 5" into `[["r", "x", None], ["w", "y", 5]]`."""
    micro_ops = []
    for part in re.split(r"\s*;\s*", " ".join(args).strip("; ")):
        f, *rest = part.split() or [""]
        if f not in MICRO_OPS:
            problem = (
                f"unknown operation {f!r}: {suggest_spelling(f, set(MICRO_OPS))}"
                if f
                else "missing operation"
            )
            raise UserError(
                f"txn: {problem}; example: txn read x; write y 5",
                code=ErrorCode.INVALID_SHELL_COMMAND,
            )
        if len(rest) != (1 if f == "read" else 2):
            raise UserError(
                f"txn: expected {f} KEY{'' if f == 'read' else ' VALUE'}, got {part!r}",
                code=ErrorCode.INVALID_SHELL_COMMAND,
            )
        key = _parse_argument("txn", "KEY", rest[0])
        value = None if f == "read" else _parse_argument("txn", "VALUE", rest[1])
        micro_ops.append([MICRO_OPS[f], key, value])
    return micro_ops


def _parse_rpc_body(args: Sequence[str]) -> dict[str, Any]:
    """Parse the arguments "add delta=3" into `{"type": "add", "delta": 3}`."""
    pairs = [arg.partition("=") for arg in args[1:]]
    if not args or "=" in args[0] or not all(equals for _, equals, _ in pairs):
        raise UserError(
            "rpc: expected rpc TYPE [NAME=VALUE...], such as: rpc echo echo=hi",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return {
        "type": args[0],
        **{name: decode_stored_value(text.encode()) for name, _, text in pairs},
    }


# Formatting


def _format_value(value: Any) -> str:
    """Format a value as the user would type it.

    >>> _format_value("a"), _format_value(" "), _format_value([1, "b"]), _format_value(None)
    ('a', '" "', '[1,"b"]', 'null')
    """
    if isinstance(value, bytes):  # A third-party client wrote it.
        value = value.decode(errors="backslashreplace")
    return value if isinstance(value, str) and value.strip() else json.encode(value).decode()


def _normalize_value(value: Any) -> Any:
    """Normalize a value for comparison, because some systems return "5" as 5."""
    return decode_stored_value(value.encode() if isinstance(value, str) else json.encode(value))


def _decode_stored(stored: Any) -> Any:
    """Decode a value, or a list of values, from a database's stored JSON."""
    if isinstance(stored, list):
        return [_decode_stored(value) for value in stored]
    return decode_stored_value(stored.encode()) if isinstance(stored, str) else stored


def _format_failure(invocation: Op, completion: Op) -> str:
    """Describe why an operation failed, and whether it may still have taken effect."""
    error = [] if completion.error is UNSET else completion.error
    code, *details = error if isinstance(error, list | tuple) and error else [error]
    if code == "precondition-failed":
        actual = (
            "has another value"
            if completion.observed is UNSET
            else f"is {_format_value(completion.observed)}"
        )
        return f"failed: {invocation.key} {actual}"
    message = ERROR_MESSAGES.get(code, f"rejected: {code}")
    if completion.type == INFO:
        message += "; the operation may or may not have taken effect"
    if any(details):
        message += f" ({'; '.join(map(str, details))})"
    return message


def _format_done(completion: Op) -> str:
    return "done"


def _format_txn(completion: Op) -> str:
    """Format a successful transaction with the values that it read, as in "done, x is 5"."""
    reads = [f"{key} is {_format_value(value)}" for f, key, value in completion.value if f == "r"]
    return ", ".join(["done", *reads])


_RESPONSE_FORMATTERS: dict[str, Callable[[Op], str]] = {
    "increment": lambda completion: _format_value(completion.value),
    "elements": lambda completion: " ".join(map(_format_value, completion.value)) or "(none)",
    "dequeue": lambda completion: _format_value(completion.value),
    "drain": lambda completion: " ".join(map(_format_value, completion.value)) or "(none)",
    "lock": lambda completion: f"acquired; token {_format_value(completion.value['token'])}",
    "txn": _format_txn,
    "rpc": lambda completion: _format_value(completion.value),
    "add-node": lambda completion: f"done; members: {' '.join(completion.value)}",
    "remove-node": lambda completion: f"done; members: {' '.join(completion.value)}",
}
