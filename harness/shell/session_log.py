"""A journal: what was asked and answered in a shell, and what of it is known to be acknowledged."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.contracts.nemesis import ClusterView
from weaklink.harness.history.formatting import truncate_end
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op
from weaklink.harness.shell.command_set import CommandSet

# errors with a reason
AVAILABILITY_ERRORS = ("timeout", "unavailable", "connection-lost", "not-leader")
MAX_CELL_WIDTH = 60  # of a command or an answer in the table


class SessionLogEntry(Struct, frozen=True):
    """One line: when, who answered, what was typed (or ""), what came of it, and where."""

    time: Nanos
    node: str
    command: str
    response: str
    position: str = ""


class ShellSessionLog:
    """Fed with all that happens, in order; says which answers are old.

    An answer is stale where a write of the same thing was acknowledged, at a higher position,
    before it was asked for: an operation is over here before the next one begins.
    """

    def __init__(self, command_set: CommandSet) -> None:
        self.entries: list[SessionLogEntry] = []
        self._command_set = command_set
        # what, and the position of its newest known write
        self._write_positions: dict[str, Any] = {}
        self._latest_position: Any = None
        self._pending_commands: dict[Any, str] = {}  # process, and what it waits for still

    def record_operation(
        self, command: str, invocation: Op, completion: Op, node: str, reason: str
    ) -> str:
        """Take in an operation that `node` was asked; what to tell who asked. `reason` is what is
        known of a node that gave no answer."""
        text = self._command_set.format_response(invocation, completion)
        accesses = self._command_set.access_set(invocation, completion)
        position = None if completion.position is UNSET else completion.position
        position_text = "" if position is None else self._command_set.format_position(position)
        remark, stale = "", False
        if position is not None:
            remark, stale = self._check_staleness(accesses.reads, position, completion.node)
            self._record_writes(accesses.writes, position)
        text = "\n".join([text, *self._explain_failure(command, invocation, completion, reason)])
        node = node if completion.node is UNSET else str(completion.node)
        summary = ("STALE: " if stale else "") + text.split("\n")[0]
        self.entries.append(SessionLogEntry(invocation.time, node, command, summary, position_text))
        footer = f"  {node}, {position_text}{remark}" if position_text else ""
        return f"{text}\n{footer}" if footer else text

    def record_event(
        self, time: Nanos, command: str, text: str, node: str = "", position: str = ""
    ) -> None:
        """Take in a fault, or an event."""
        self.entries.append(SessionLogEntry(time, node, command, text.split("\n")[0], position))

    def _check_staleness(
        self, reads: tuple[str, ...], position: Any, node: Any
    ) -> tuple[str, bool]:
        """How old an answer is, in words, and whether it is stale."""
        writes = [
            (self._write_positions[item], item) for item in reads if item in self._write_positions
        ]
        written, item = max(writes, default=(None, ""))
        if written is not None and written > position:
            changed = self._command_set.format_position(written)
            return f"; STALE: {item} was changed at {changed}, and {node} does not know", True
        if reads and self._latest_position is not None and self._latest_position > position:
            return (
                f"; {node} is behind: {self._command_set.format_position(self._latest_position)} is acknowledged",
                False,
            )
        return "", False

    def _record_writes(self, writes: tuple[str, ...], position: Any) -> None:
        for item in writes:
            self._write_positions[item] = max(position, self._write_positions.get(item, position))
            self._latest_position = (
                position if self._latest_position is None else max(position, self._latest_position)
            )

    def _explain_failure(
        self, command: str, invocation: Op, completion: Op, reason: str
    ) -> list[str]:
        """The reasons why there was no answer: the state of the node, and an earlier request of
        this client that has had none either."""
        process = invocation.process
        is_unavailable = completion.type != OK and completion.code in AVAILABILITY_ERRORS
        lines = [f"  {reason}"] if reason and is_unavailable else []
        if (
            not self._command_set.has_sessions
            or completion.type == OK
            or completion.code != "timeout"
        ):
            self._pending_commands.pop(process, None)
            return lines
        if process in self._pending_commands:
            earlier = self._pending_commands[process]
            lines.append(f"  answers come in the order of a session, and {earlier!r} still waits")
        if completion.type == INFO:
            self._pending_commands.pop(process, None)
        else:
            self._pending_commands.setdefault(process, command)
        return lines

    def format_history(self) -> str:
        """All entries, a line each, in order of time."""
        if not self.entries:
            return "nothing was asked yet"
        rows = [("time", "node", "command", "answer", "at")]
        for e in sorted(self.entries, key=lambda entry: entry.time):
            command, response = (
                truncate_end(e.command, MAX_CELL_WIDTH) or "*",
                truncate_end(e.response, MAX_CELL_WIDTH),
            )
            rows.append((f"{e.time / SECOND:.1f} s", e.node, command, response, e.position))
        return format_table(rows)


def format_table(rows: Sequence[tuple[str, ...]]) -> str:
    """Rows as a table, each column as wide as its widest; the last as it is. Columns that say
    nothing below their heading are left out."""
    nonempty = [i for i in range(len(rows[0])) if any(row[i] not in ("", "?") for row in rows[1:])]
    rows = [tuple(row[i] for i in nonempty) for row in rows]
    widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
    lines = ["  ".join(f"{text:<{w}}" for text, w in zip(row, widths, strict=True)) for row in rows]
    return "\n".join(line.rstrip() for line in lines)


class ShellClientState(Struct, frozen=True):
    """The client whose home is a node: the node where its session is now, and the last position
    that it has seen."""

    home_node: NodeId
    node: NodeId
    session: Any = ""
    last_position: Any = None

    def updated_by(self, op: Op, ended_sessions: Container[Any] = ()) -> ShellClientState:
        """The seat after a completion, or a line about its session; a session among those that have
        `ended_sessions` is dropped."""
        node = self.node if op.node is UNSET else op.node
        session = self.session if op.session is UNSET else op.session
        last = self.last_position
        if op.position is not UNSET and (last is None or session != self.session):
            last = op.position
        elif op.position is not UNSET:
            last = max(last, op.position)
        return replace(
            self,
            node=node,
            session="" if session in ended_sessions else session,
            last_position=last,
        )


def format_prompt(client: ShellClientState) -> str:
    """What stands before the cursor.

    >>> format_prompt(ShellClientState("n1", "n1")), format_prompt(ShellClientState("n3", "n2"))
    ('n1> ', 'n3 (session at n2)> ')
    """
    suffix = f" (session at {client.node})" if client.node != client.home_node else ""
    return f"{client.home_node}{suffix}> "


def describe_client(client: ShellClientState, command_set: CommandSet) -> str:
    """The seat in words."""
    last = (
        ""
        if client.last_position is None
        else f", last {command_set.format_position(client.last_position)}"
    )
    return f"you talk to {client.node}, session {client.session or 'not open yet'}{last}"


def format_node_table(
    view: ClusterView,
    clients: Sequence[ShellClientState],
    applied: Mapping[NodeId, Any],
    command_set: CommandSet,
    partition: str,
) -> str:
    """The nodes: alive, role, term, what they have applied or hold, and the sessions that are
    there."""
    rows = [("node", "state", "role", "epoch", command_set.applied_heading, "sessions")]
    for node in (*view.nodes, *view.managers):
        sessions = " ".join(
            str(client.session) for client in clients if client.node == node and client.session
        )
        role, epoch = _format_role(node, view)
        position = (
            command_set.format_position(applied[node])
            if node in applied
            else "?"
            if node in view.nodes
            else ""
        )
        rows.append((node, _node_status(node, view), role, epoch, position, sessions))
    return format_table(rows) + (f"\npartition: {partition}" if partition else "")


def _node_status(node: NodeId, view: ClusterView) -> str:
    if node not in view.up:
        return "down"
    return "paused" if node in view.paused else "up"


def _format_role(node: NodeId, view: ClusterView) -> tuple[str, str]:
    """A node's role and epoch in words; a leader that others have replaced only thinks it leads."""
    role = view.roles.get(node)
    if role is None:
        return ("manager", "") if node in view.managers else ("?", "?")
    if role.name == "leader" and node not in view.nodes_with_role("leader"):
        return "leader, it thinks", str(role.epoch)
    return role.name, str(role.epoch)


def suggest_leader(view: ClusterView, *, has_roles: bool) -> str:
    """Whom to ask where a node says that it does not lead; `has_roles`: nodes say who does."""
    if not has_roles:
        return "try another node with `use`: the plan has no `role`, which would say who leads"
    leaders = view.nodes_with_role("leader")
    return f"{leaders[0]} leads: `use {leaders[0]}`" if leaders else "nobody leads now: `wait 1`"


def explain_no_response(node: NodeId, view: ClusterView, partition: str) -> str:
    """Why a node may have given no answer; "" where nothing is known."""
    if node not in view.up:
        return f"{node} is down: `start {node}`"
    if node in view.paused:
        return f"{node} is paused: `resume {node}`"
    if partition:
        return f"links are cut, {partition}: what needs the leader or a majority waits for `heal`"
    if len((view.up - view.paused) & set(view.nodes)) * 2 <= len(view.nodes):
        return "no majority is up"
    has_leaders = any(role.name == "follower" for role in view.roles.values())
    return "nobody leads now" if has_leaders and not view.nodes_with_role("leader") else ""
