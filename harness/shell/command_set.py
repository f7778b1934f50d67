"""A dialect: what a system says of its own commands in `weaklink shell`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from msgspec import UNSET, Struct

from weaklink.harness.contracts.system import System
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import Op

CONNECT = "connect"  # the operation by which a client goes to the node that is its value
# said of a session that its client has left, and the nodes keep for a while
SESSION_ABANDONED = "given up"
# what is said of a session that its client has no more
ENDED_SESSION_STATES = ("closed", "expired", SESSION_ABANDONED)


class CommandUsage(Struct, frozen=True):
    """A command: how it is typed ("set PATH DATA [VERSION]") and what it does."""

    syntax: str
    description: str

    @property
    def names(self) -> tuple[str, ...]:
        """The command's names; several where the form begins with "stat/exists"."""
        return tuple(self.syntax.split()[0].split("/"))


class ShellRequest(Struct, frozen=True):
    """A command as an operation of the system's clients."""

    f: str
    value: Any = None
    key: Any = UNSET


class AccessSet(Struct, frozen=True):
    """What an operation that is done has read and written, in words ("/a", "children of /")."""

    reads: tuple[str, ...] = ()
    writes: tuple[str, ...] = ()


class CommandSet(Protocol):
    """A system's part of the shell. `options` are the system's, as people want them; `applied_heading` says
    what `applied_state` is.

    Where clients have sessions, these outlive what came of their operations, and know one more:
    CONNECT, whose completion says in `node` where the client is now. Others ask the node in use.
    """

    usages: tuple[CommandUsage, ...]  # once `prepare` was called
    options: Mapping[str, Any]
    has_sessions: bool
    applied_heading: str

    def prepare(self, system: System) -> System:
        """The system with clients that suit a person."""
        ...

    def parse(self, argv: Sequence[str]) -> ShellRequest:
        """The operation that was typed; `argv` begins with the command. Raises UserError for a
        mistake."""
        ...

    def format_response(self, invocation: Op, completion: Op) -> str:
        """The outcome of an operation in words; the first line says the most."""
        ...

    def format_event(self, op: Op) -> str:
        """A line that completes nothing (core.Observe), in words."""
        ...

    def access_set(self, invocation: Op, completion: Op) -> AccessSet:
        """What an operation has read and written."""
        ...

    def format_position(self, position: Any) -> str:
        """A position in words: "zxid 1:7"."""
        ...

    def applied_state(self, node_state: NodeState) -> Any:
        """The position up to which a node that holds this has applied the log, or what it holds;
        `place` has the words."""
        ...
