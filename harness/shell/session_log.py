"""The log of a shell session, with stale read detection, and the shell's status output."""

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
from weaklink.harness.shell.command_set_interface import CommandSet

# Errors that the state of the cluster may explain.
AVAILABILITY_ERRORS = ("timeout", "unavailable", "connection-lost", "not-leader")
MAX_CELL_WIDTH = 60  # For commands and responses in the history table.


class SessionLogEntry(Struct, frozen=True):
    """One row of the `history` table. `command` is "" for an event that no command caused."""

    time: Nanos
    node: str
    command: str
    response: str
    position: str = ""


class ShellSessionLog:
    """Records a session's operations and events in order, and detects stale reads.

    Operations run one at a time. A read is therefore stale if an earlier write of the same item was
    acknowledged at a higher log position.
    """

    def __init__(self, command_set: CommandSet) -> None:
        self.entries: list[SessionLogEntry] = []
        self._command_set = command_set
        # The position of each item's latest acknowledged write.
        self._write_positions: dict[str, Any] = {}
        self._latest_position: Any = None
        self._pending_commands: dict[Any, str] = {}  # Each process's oldest unanswered command.

    def record_operation(
        self, command: str, invocation: Op, completion: Op, node: str, reason: str
    ) -> str:
        """Record an operation, and return the text to show to the user.

        Args:
            command: The line that the user typed.
            invocation: The operation's invocation.
            completion: The operation's completion.
            node: The node that the request was sent to.
            reason: Why that node might be unavailable, or "". It is shown if the operation failed
                with an availability error.
        """
        text = self._command_set.format_response(invocation, completion)
        accesses = self._command_set.access_set(invocation, completion)
        position = None if completion.position is UNSET else completion.position
        position_text = "" if position is None else self._command_set.format_position(position)
        remark = ""
        stale = False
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
        """Add a fault or an asynchronous event to the table that the `history` command shows.

        Only the first line of `text` is kept. `command` is "" if no command caused the event.

        `node` is the node involved and `position` is a formatted log position; either may be "".
        """
        self.entries.append(SessionLogEntry(time, node, command, text.split("\n")[0], position))

    def _check_staleness(
        self, reads: tuple[str, ...], position: Any, node: Any
    ) -> tuple[str, bool]:
        """Check whether a read missed an acknowledged write to any of the items in `reads`.

        `position` is the log position at which `node` served the read. Return a remark to show the
        user ("" if the node was up to date), and whether the read was stale.
        """
        writes = [
            (self._write_positions[item], item) for item in reads if item in self._write_positions
        ]
        written, item = max(writes, default=(None, ""))
        if written is not None and written > position:
            changed = self._command_set.format_position(written)
            return (
                f"; STALE: {item} was changed at {changed}, but {node} has not seen that write",
                True,
            )
        if reads and self._latest_position is not None and self._latest_position > position:
            latest = self._command_set.format_position(self._latest_position)
            return f"; {node} is behind: clients have already seen {latest}", False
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
        """Return lines that explain why an operation timed out or found its node unavailable.

        They give `reason`, and name any earlier request of the same client that is still pending.
        """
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
            lines.append(
                f"  a session's requests complete in order, and {earlier!r} is still pending"
            )
        if completion.type == INFO:
            self._pending_commands.pop(process, None)
        else:
            self._pending_commands.setdefault(process, command)
        return lines

    def format_history(self) -> str:
        """Format the commands and events of this shell session as a table, in order of time."""
        if not self.entries:
            return "no commands yet"
        rows = [("time", "node", "command", "response", "at")]
        for entry in sorted(self.entries, key=lambda entry: entry.time):
            command = truncate_end(entry.command, MAX_CELL_WIDTH) or "*"
            response = truncate_end(entry.response, MAX_CELL_WIDTH)
            rows.append(
                (f"{entry.time / SECOND:.1f} s", entry.node, command, response, entry.position)
            )
        return format_table(rows)


def format_table(rows: Sequence[tuple[str, ...]]) -> str:
    """Format rows as aligned columns. The first row has the headings.

    Columns whose other cells are all empty or "?" are omitted.
    """
    nonempty = [
        column
        for column in range(len(rows[0]))
        if any(row[column] not in ("", "?") for row in rows[1:])
    ]
    rows = [tuple(row[column] for column in nonempty) for row in rows]
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    lines = [
        "  ".join(f"{text:<{width}}" for text, width in zip(row, widths, strict=True))
        for row in rows
    ]
    return "\n".join(line.rstrip() for line in lines)


class ShellClientState(Struct, frozen=True):
    """The state of the shell's client for one home node.

    Attributes:
        home_node: The node that the user selected with `use`.
        node: The node that the client is connected to now.
        session: The session ID, or "" if no session is open.
        last_position: The latest log position that the session has seen, or None.
    """

    home_node: NodeId
    node: NodeId
    session: Any = ""
    last_position: Any = None

    def updated_by(self, op: Op, ended_sessions: Container[Any] = ()) -> ShellClientState:
        """Return a copy with the node, session ID and log position that `op` reports.

        `op` is a completion or a session event. The session ID is cleared if it is in
        `ended_sessions`.
        """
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
    """Return the shell's prompt.

    >>> format_prompt(ShellClientState("n1", "n1")), format_prompt(ShellClientState("n3", "n2"))
    ('n1> ', 'n3 (session at n2)> ')
    """
    suffix = f" (session at {client.node})" if client.node != client.home_node else ""
    return f"{client.home_node}{suffix}> "


def describe_client(client: ShellClientState, command_set: CommandSet) -> str:
    """Describe a client's node, session and last seen position."""
    last = (
        ""
        if client.last_position is None
        else f", last {command_set.format_position(client.last_position)}"
    )
    return f"using {client.node}, session {client.session or 'not open yet'}{last}"


def format_node_table(
    view: ClusterView,
    clients: Sequence[ShellClientState],
    applied: Mapping[NodeId, Any],
    command_set: CommandSet,
    partition: str,
) -> str:
    """Format a table of each node's state, role, epoch, applied data and sessions.

    `applied` maps nodes to the results of `command_set.applied_state`. `partition` describes the
    active partition, or is "".
    """
    rows = [("node", "state", "role", "epoch", command_set.applied_heading, "sessions")]
    for node in (*view.nodes, *view.managers):
        sessions = " ".join(
            str(client.session) for client in clients if client.node == node and client.session
        )
        role, epoch = _format_role(node, view)
        if node in applied:
            position = command_set.format_position(applied[node])
        else:
            position = "?" if node in view.nodes else ""
        rows.append((node, _node_status(node, view), role, epoch, position, sessions))
    return format_table(rows) + (f"\npartition: {partition}" if partition else "")


def _node_status(node: NodeId, view: ClusterView) -> str:
    """Return "up", "paused" or "down" for a node."""
    if node not in view.up:
        return "down"
    return "paused" if node in view.paused else "up"


def _format_role(node: NodeId, view: ClusterView) -> tuple[str, str]:
    """Return a node's role and epoch for display. A superseded leader is marked as stale."""
    role = view.roles.get(node)
    if role is None:
        return ("manager", "") if node in view.managers else ("?", "?")
    if role.name == "leader" and node not in view.nodes_with_role("leader"):
        return "stale leader", str(role.epoch)
    return role.name, str(role.epoch)


def suggest_leader(view: ClusterView, *, has_roles: bool) -> str:
    """Suggest what to do after a "not-leader" error.

    `has_roles` is whether the nodes' roles are known.
    """
    if not has_roles:
        return "try another node with `use`; the leader is unknown, because the plan has no `role`"
    leaders = view.nodes_with_role("leader")
    if not leaders:
        return "there is no leader now; try again after `wait 1`"
    return f"{leaders[0]} is the leader: `use {leaders[0]}`"


def explain_no_response(node: NodeId, view: ClusterView, partition: str) -> str:
    """Return a likely reason why a node did not respond, or "" if none is known.

    `partition` describes the active partition, or is "".
    """
    if node not in view.up:
        return f"{node} is down; restart it with `start {node}`"
    if node in view.paused:
        return f"{node} is paused; continue it with `resume {node}`"
    if partition:
        return (
            f"partition {partition} is active: requests that need the leader or a majority may "
            "block until `heal`"
        )
    if len((view.up - view.paused) & set(view.nodes)) * 2 <= len(view.nodes):
        return "no majority is up"
    has_leaders = any(role.name == "follower" for role in view.roles.values())
    return "there is no leader now" if has_leaders and not view.nodes_with_role("leader") else ""
