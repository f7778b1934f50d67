"""The interface through which a system defines its commands in `weaklink shell`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from msgspec import UNSET, Struct

from weaklink.harness.contracts.system import System
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import Op

CONNECT = "connect"  # The operation that moves a client to the node given as its value.
# The state of a session that its client has left, but that the nodes have not yet expired.
SESSION_ABANDONED = "given up"
# The states of a session that its client can no longer use.
ENDED_SESSION_STATES = ("closed", "expired", SESSION_ABANDONED)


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


class AccessSet(Struct, frozen=True):
    """The items that a completed operation read and wrote, such as "/a" or "children of /"."""

    reads: tuple[str, ...] = ()
    writes: tuple[str, ...] = ()


class CommandSet(Protocol):
    """The system-specific commands and output of the shell.

    Attributes:
        usages: The available commands. Valid after `prepare` has been called.
        options: System options that suit interactive use.
        has_sessions: Whether clients have sessions. Such clients survive indeterminate operations,
            and support CONNECT, whose completion has the new `node`. Other clients send each
            request to the selected node.
        applied_heading: The heading of the `applied_state` column in the node table.
    """

    usages: tuple[CommandUsage, ...]
    options: Mapping[str, Any]
    has_sessions: bool
    applied_heading: str

    def prepare(self, system: System) -> System:
        """Return the system, with its clients adapted for interactive use."""
        ...

    def parse(self, argv: Sequence[str]) -> ShellRequest:
        """Parse a command. `argv[0]` is the command's name.

        Raises:
            UserError: If the arguments are invalid.
        """
        ...

    def format_response(self, invocation: Op, completion: Op) -> str:
        """Format an operation's outcome. The first line must be usable as a summary."""
        ...

    def format_event(self, op: Op) -> str:
        """Format an event that a client received unprompted, such as a watch notification."""
        ...

    def access_set(self, invocation: Op, completion: Op) -> AccessSet:
        """Return the items that an operation read and wrote, for detecting stale reads."""
        ...

    def format_position(self, position: Any) -> str:
        """Format a position in the replicated log for display, such as "zxid 1:7".

        This also formats the values that `applied_state` returns.
        """
        ...

    def applied_state(self, node_state: NodeState) -> Any:
        """Return the log position that a node has applied, or a summary of its data.

        The result is displayed with `format_position`.
        """
        ...
