"""The log of a shell session, and the shell's status output."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import UNSET, Struct

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.text import truncate_end
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op
from weaklink.harness.interactive.shell.client_commands import CommandSet
from weaklink.nemesis.actions import ClusterView

# Errors that the state of the cluster may explain.
AVAILABILITY_ERRORS = ("timeout", "unavailable", "connection-lost", "not-leader")
MAX_CELL_WIDTH = 60  # For commands and responses in the history table.


class SessionLogEntry(Struct, frozen=True):
    """One row of the `history` table. `command` is "" for an event that no command caused."""

    time: Nanos
    node: str
    command: str
    response: str


class ShellSessionLog:
    """Records a session's operations and events in order."""

    def __init__(self, command_set: CommandSet) -> None:
        self.entries: list[SessionLogEntry] = []
        self._command_set = command_set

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
        node = node if completion.node is UNSET else str(completion.node)
        self.record_event(invocation.time, command, text, node)
        if reason and completion.type != OK and completion.code in AVAILABILITY_ERRORS:
            return f"{text}\n  {reason}"
        return text

    def record_event(self, time: Nanos, command: str, text: str, node: str = "") -> None:
        """Add a row to the table that the `history` command shows.

        Only the first line of `text` is kept. `command` is "" if no command caused the event.
        """
        self.entries.append(SessionLogEntry(time, node, command, text.split("\n")[0]))

    def format_history(self) -> str:
        """Format the commands and events of this shell session as a table, in order of time."""
        if not self.entries:
            return "no commands yet"
        rows = [("time", "node", "command", "response")]
        for entry in sorted(self.entries, key=lambda entry: entry.time):
            command = truncate_end(entry.command, MAX_CELL_WIDTH) or "*"
            response = truncate_end(entry.response, MAX_CELL_WIDTH)
            rows.append((f"{entry.time / SECOND:.1f} s", entry.node, command, response))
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


def format_node_table(view: ClusterView, data: Mapping[NodeId, str], partition: str) -> str:
    """Format a table of each node's state, role, epoch and data.

    `data` has a summary for each node that reported its data. `partition` describes the active
    partition, or is "".
    """
    rows = [("node", "state", "role", "epoch", "data")]
    for node in (*view.nodes, *view.managers):
        role, epoch = _format_role(node, view)
        summary = data.get(node, "?" if node in view.nodes else "")
        rows.append((node, _node_status(node, view), role, epoch, summary))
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
        return f"{partition}, so requests that need the leader or a majority may block until `heal`"
    if len((view.up - view.paused) & set(view.nodes)) * 2 <= len(view.nodes):
        return "no majority is up"
    has_leaders = any(role.name == "follower" for role in view.roles.values())
    return "there is no leader now" if has_leaders and not view.nodes_with_role("leader") else ""
