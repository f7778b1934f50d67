"""List the changes of roles and membership in a history, one for each event that a reader counts.

Every node reports a failover or a new chain, but each is a single change:

- A node becomes the leader or the active manager, or wins another term. The first holder of a role
  belongs to the start-up. A node that gives up such a role is listed only if none follows it.
- The members of a replica group or a chain change. This includes the chain's new head or tail.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from string import digits

from msgspec import Struct, ValidationError, convert

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import MembershipChange, NodeId
from weaklink.harness.history.op import MEMBERS_F, NO_TERM, Op
from weaklink.nemesis.recorded.intervals import LEADING_ROLES


class RoleChange(Struct, frozen=True):
    """A change of roles or membership.

    Attributes:
        time_ns: When it was first reported, since the start of the run.
        role: The role, such as "leader", or "member" for a change of membership.
        gained_by: The nodes that took the role, or were added.
        lost_by: The previous holder of the role, or the nodes that were removed.
        description: What happened, with the reason if the system gave one.
    """

    time_ns: Nanos
    role: str
    gained_by: tuple[NodeId, ...]
    lost_by: tuple[NodeId, ...]
    description: str

    def __str__(self) -> str:
        return f"{self.time_ns / SECOND:.1f} s: {self.description}"


class _ReportedRole(Struct, frozen=True):
    """A parsed "role" observation. `term` is the epoch if that is an election term, or else 0."""

    time: Nanos
    node: NodeId
    role: str
    epoch: int
    term: int
    group: int
    reason: str

    @property
    def position(self) -> tuple[str, int, str]:
        """The service, group and role. Nodes with the same position replace each other."""
        return self.node.rstrip(digits), self.group, self.role


def find_role_changes(
    history: History, node_kinds: Mapping[str, str] = {}
) -> tuple[RoleChange, ...]:
    """Return the changes of roles and membership after the start-up, in time order.

    `node_kinds` says what the nodes other than replicas are, by the prefix of their names.
    """
    changes = []
    roles = {*LEADING_ROLES, "manager"}
    for op in history.observations(MEMBERS_F):
        try:
            membership = convert(op.value, MembershipChange)
        except ValidationError:  # The history may come from another tool.
            continue
        changes.append(_describe_membership(op.time, membership))
        if membership.chain:
            roles -= {"head", "tail"}
    changes += _find_successions(history, roles, node_kinds)
    return tuple(sorted(changes, key=lambda change: change.time_ns))


def _find_successions(
    history: History, roles: set[str], node_kinds: Mapping[str, str]
) -> Iterator[RoleChange]:
    """Yield a change whenever one of `roles` passes on, or is given up for good."""
    fault_events = history.fault_positions
    first_fault_time = history.ops[fault_events[0]].time if fault_events else history.end_time
    last_reports: dict[NodeId, _ReportedRole] = {}
    holders: dict[tuple[str, int, str], _ReportedRole] = {}
    vacated_at: dict[tuple[str, int, str], Nanos] = {}
    for report in _parse_reports(history.observations("role")):
        previous = last_reports.get(report.node)
        last_reports[report.node] = report
        if previous and previous.role in roles and holders.get(previous.position) is previous:
            vacated_at[previous.position] = report.time
        if report.role not in roles:
            continue

        holder = holders.get(report.position)
        is_start_up = previous is None and report.time <= first_fault_time
        if holder and not is_start_up:
            if _is_succession(report, previous, holder):
                yield _describe_succession(report, holder.node, node_kinds)
            elif holder.node != report.node:
                continue
        holders[report.position] = report
        vacated_at.pop(report.position, None)

    for position, time in vacated_at.items():
        holder = holders[position]
        description = f"{_name_node(holder, node_kinds)} stopped being {holder.role}"
        yield RoleChange(time, holder.role, (), (holder.node,), description)


def _is_succession(
    report: _ReportedRole, previous: _ReportedRole | None, holder: _ReportedRole
) -> bool:
    """Return whether a node takes a role, given its `previous` report and the last `holder`."""
    if previous is None or previous.position != report.position:
        return True
    # A node that is polled, or was down, may never have reported that it lost the role.
    if report.node == holder.node:
        return 0 < holder.term < report.term
    return report.epoch > max(previous.epoch, holder.epoch)


def _parse_reports(observations: Sequence[Op]) -> Iterator[_ReportedRole]:
    for op in observations:
        match op.value:
            case [str(role), int(epoch), *details]:
                group = details[0] if details and isinstance(details[0], int) else 0
                term = epoch if role == "leader" and NO_TERM not in details else 0
                reason = op.observed if isinstance(op.observed, str) else ""
                yield _ReportedRole(op.time, str(op.node), role, epoch, term, group, reason)


def _name_node(report: _ReportedRole, node_kinds: Mapping[str, str]) -> str:
    kind = node_kinds.get(report.node.rstrip(digits))
    return f"{report.node} ({kind})" if kind and report.role != "manager" else report.node


def _describe_succession(
    report: _ReportedRole, predecessor: NodeId, node_kinds: Mapping[str, str]
) -> RoleChange:
    name = _name_node(report, node_kinds)
    replaced = () if predecessor == report.node else (predecessor,)
    if replaced and not report.epoch:  # Without epochs, the predecessor may hold the role too.
        description = f"{name} became {report.role}"
    elif replaced:
        description = f"{name} replaced {predecessor} as {report.role}"
    else:
        description = f"{name} became {report.role} again"
    if report.term:
        description += f" in term {report.term}"
    if report.reason:
        description += f", {report.reason}"
    return RoleChange(report.time, report.role, (report.node,), replaced, description)


def _describe_membership(time: Nanos, change: MembershipChange) -> RoleChange:
    added = tuple(node for node in change.after if node not in change.before)
    removed = tuple(node for node in change.before if node not in change.after)
    actions = []
    for node in (*removed, *added):
        action = f"added {node}" if node in added else f"removed {node}"
        if reason := change.reasons.get(node):
            action += f", {reason}"
        actions.append(action)
    summary = ", and ".join(actions) or "reordered the nodes"
    members = " ".join(change.after) or "none"
    if change.chain:
        description = f"the manager {summary} ({change.chain}: {members})"
    else:
        description = f"the cluster {summary} (voters: {members})"
    return RoleChange(time, "member", added, removed, description)
