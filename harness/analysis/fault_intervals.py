"""When each fault was in force, as the nemesis's ops of a history tell it."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.contracts.nemesis import FAULT_KINDS, find_fault_kind
from weaklink.harness.history.history import History
from weaklink.harness.history.op import WATCH, Op

KILL_KIND = "kill"
EPOCH_KIND = "epoch"  # the kind of an interval that is no fault: who led, or was where in a chain
LEADING_ROLES = ("leader", "head", "tail")  # roles that are named in it
# not of managers
NODE_ROLES = frozenset({*LEADING_ROLES, "middle", "follower", "candidate", "spare"})


class NemesisEvent(Struct, frozen=True):
    """One nemesis op: when it was asked and done (None: it never came back), and its report.

    `state` is installed, skipped, healed or "" where the history does not say; `description` says in
    words what was done, `target` to whom it was to be done: "tail", and `nodes` who that was.
    `trigger` is what it has waited for: "n1 creates 7.snap".
    """

    f: str
    kind: str
    invoked_at: Nanos
    completed_at: Nanos | None
    state: str = ""
    package: str = ""
    description: str = ""
    reason: str = ""
    evidence: dict[str, Any] = {}
    target: str = ""
    nodes: tuple[str, ...] = ()
    trigger: str = ""


class FaultInterval(Struct, frozen=True):
    """A fault from the moment it was done until it was undone; `ended` is False where it
    lasted to the end of the history. `target` is the word of the plan: "tail"; `nodes` who that
    was; `f` the op that began it.

    `label` is for display only. `detail` is its second part: what a fault hit, or who led. `epoch`
    is its first part, if the interval is a numbered epoch. `short_labels` are alternatives for
    narrow spaces, longest first.
    """

    kind: str
    package: str
    label: str
    start: Nanos
    end: Nanos
    ended: bool
    target: str = ""
    f: str = ""
    nodes: tuple[str, ...] = ()
    detail: str = ""
    epoch: str = ""
    short_labels: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """The fault's kind, or the op that began it where a kind has several: "slow-disk"."""
        kind = next((kind for kind in FAULT_KINDS if kind.name == self.kind), None)
        return self.f if self.f and kind is not None and len(kind.start_ops) > 1 else self.kind


def nemesis_events(history: History) -> list[NemesisEvent]:
    """The nemesis's operations of a history as events, in order."""
    events = []
    for i, op in enumerate(history.ops):
        j = history.partner[i]
        if op.process == "nemesis" and not 0 <= j < i:
            events.append(_make_event(op, history.ops[j] if j > i else None))
    return events


def _make_event(invocation: Op, completion: Op | None) -> NemesisEvent:
    value = completion.value if completion is not None else invocation.value
    report = value if isinstance(value, dict) else {}
    kind = find_fault_kind(invocation.f)
    targets = report.get("targets")  # until it is done, that is the plan's word for them
    nodes = tuple(map(str, targets)) if isinstance(targets, list | tuple) else ()
    description = str(report.get("shape") or "") or " ".join(nodes)
    if value is not None and value is not report:  # a history that others recorded
        description = str(value)
    evidence = report.get("proof")
    return NemesisEvent(
        f=invocation.f,
        kind=str(report.get("fault") or (kind.name if kind else invocation.f)),
        invoked_at=invocation.time,
        completed_at=completion.time if completion is not None else None,
        state=str(report.get("state") or ""),
        package=str(report.get("package") or ""),
        description=description,
        reason=str(report.get("why") or ""),
        evidence=evidence if isinstance(evidence, dict) else {},
        target=_format_target(invocation.value),
        nodes=nodes,
        trigger=str(invocation.value.get("moment", ""))
        if isinstance(invocation.value, dict)
        else "",
    )


def _format_target(value: Any) -> str:
    """A role, a count or nodes, as the plan names them; "" for a grudge, which has no short name,
    and in a history that others recorded."""
    targets = value.get("targets") if isinstance(value, dict) else None
    if isinstance(targets, list | tuple):
        return " ".join(map(str, targets))
    return targets if isinstance(targets, str) else ""


def find_fault_intervals(history: History) -> list[FaultInterval]:
    """The faults that were in force, by start. Those that were skipped are left out.

    An end op ends every open fault of its kind and package; one that names nodes only those that
    hit one of them. A fault without an end runs to the end of the history.
    """
    active: dict[tuple[str, str], list[NemesisEvent]] = {}
    faults: list[FaultInterval] = []
    for event in nemesis_events(history):
        kind = find_fault_kind(event.f)
        if kind is None or event.state == "skipped":
            continue
        key = (kind.name, event.package)
        if event.f in kind.start_ops:
            active.setdefault(key, []).append(event)
        else:
            # only the request names every package
            if event.completed_at is None and key not in active:
                key = (kind.name, "")
            end = event.completed_at if event.completed_at is not None else event.invoked_at
            nodes = set(event.nodes)
            starts = active.pop(key, [])
            active[key] = [s for s in starts if nodes and nodes.isdisjoint(s.nodes or nodes)]
            faults += [
                _make_fault_interval(start, end, True)
                for start in starts
                if start not in active[key]
            ]
    history_end = max((op.time for op in history.ops), default=0)
    faults += [
        _make_fault_interval(start, history_end, False)
        for starts in active.values()
        for start in starts
    ]
    return sorted(faults, key=lambda fault: (fault.start, fault.kind, fault.package, fault.end))


def _make_fault_interval(event: NemesisEvent, end: Nanos, ended: bool) -> FaultInterval:
    kind = find_fault_kind(event.f)
    name = kind.name if kind else event.kind
    start = event.invoked_at if event.completed_at is None else event.completed_at
    interval = FaultInterval(
        name, event.package, "", start, max(start, end), ended, event.target, event.f, event.nodes
    )
    label = f"{interval.name} {event.description}".strip()
    short_label = " ".join((interval.name, *event.nodes))
    return replace(interval, label=label, detail=event.description, short_labels=(short_label,))


class QuorumLoss(Struct, frozen=True):
    """A time in which no majority of the nodes was up and connected; `unavailable` says of each node that
    was not what it was: "down", "paused" or "cut off"."""

    start: Nanos
    end: Nanos
    unavailable: dict[str, str]

    @property
    def description(self) -> str:
        """Who was out: "n1 was down and n3 was cut off"."""
        statuses = reversed(NODE_STATUS_BY_FAULT.values())
        nodes_by_status = {
            status: [n for n in sorted(self.unavailable) if self.unavailable[n] == status]
            for status in statuses
        }
        return " and ".join(
            f"{', '.join(nodes)} {'were' if len(nodes) > 1 else 'was'} {status}"
            for status, nodes in nodes_by_status.items()
            if nodes
        )


NODE_STATUS_BY_FAULT = {  # what a fault makes of its nodes, by the op that begins it
    "start-partition": "cut off",
    "pause": "paused",
    "kill": "down",
    "lose-unsynced": "down",
    "torn-write": "down",
    "corrupt": "down",
}


def find_quorum_losses(faults: Sequence[FaultInterval], nodes: Sequence[str]) -> list[QuorumLoss]:
    """The times in which faults left no majority of the nodes, in order."""
    affected = [
        (fault, unavailable_nodes(fault, nodes))
        for fault in faults
        if fault.f in NODE_STATUS_BY_FAULT
    ]
    # who is down and cut off is down
    affected.sort(key=lambda fault_nodes: [*NODE_STATUS_BY_FAULT].index(fault_nodes[0].f))
    losses: list[QuorumLoss] = []
    for start, end in pairwise(sorted({time for f, _ in affected for time in (f.start, f.end)})):
        unavailable = {
            n: NODE_STATUS_BY_FAULT[f.f]
            for f, fault_nodes in affected
            if f.start <= start and f.end >= end
            for n in fault_nodes
        }
        if 2 * len(unavailable) < len(nodes):
            continue
        if losses and losses[-1].end == start and losses[-1].unavailable == unavailable:
            start = losses.pop().start
        losses.append(QuorumLoss(start, end, unavailable))
    return losses


def unavailable_nodes(fault: FaultInterval, nodes: Sequence[str]) -> list[str]:
    """The replicas that a fault took out; of a partition the smaller side, and nobody where there
    are no sides."""
    targets = [node for node in nodes if node in fault.nodes]
    if fault.f != "start-partition":
        return targets
    return [n for n in nodes if n not in targets] if 2 * len(targets) > len(nodes) else targets


def find_epoch_intervals(history: History) -> list[FaultInterval]:
    """An interval for each epoch of each group: who led, or was head and tail of a chain, as nodes
    reported it. Nodes that tell no epoch get one for each change of who says that it leads."""
    reports = [(op, role) for op in history.ops if (role := parse_role_report(op)) is not None]
    if not any(epoch for _, (_, epoch, _) in reports):
        return _find_role_intervals(history, [(op, name) for op, (name, _, _) in reports])
    groups = {group for _, (_, _, group) in reports}
    unit = "group" if any(name == "leader" for _, (name, _, _) in reports) else "chain"
    prefixes = {group: f"{unit} {group}, " if len(groups) > 1 else "" for group in groups}
    epochs: list[FaultInterval] = []
    current: dict[int, tuple[int, Nanos, dict[str, str]]] = {}  # of a group: epoch, since, roles
    for op, (name, epoch, group) in reports:
        previous = current.get(group)
        if previous is None or epoch > previous[0]:
            epochs += (
                [_make_epoch_interval(group, prefixes[group], previous, op.time)]
                if previous
                else []
            )
            previous = current[group] = (epoch, op.time, {})
        if epoch == previous[0] and name in LEADING_ROLES:
            previous[2].setdefault(name, str(op.node))
    epochs += [
        _make_epoch_interval(group, prefixes[group], last, history.end_time)
        for group, last in current.items()
    ]
    return sorted(epochs, key=lambda interval: (interval.start, interval.package))


def _find_role_intervals(history: History, roles: Sequence[tuple[Op, str]]) -> list[FaultInterval]:
    """Who said that it leads, from when to when. A node that is killed says nothing more: its claim
    ends there, and goes on after its restart unless it has another role by then."""
    if not roles:
        return []
    downtimes = [
        fault
        for fault in find_fault_intervals(history)
        if NODE_STATUS_BY_FAULT.get(fault.f) == "down"
    ]
    times = {op.time for op, _ in roles} | {
        t for downtime in downtimes for t in (downtime.start, downtime.end)
    }
    intervals: list[FaultInterval] = []
    latest_role: dict[str, str] = {}
    i = 0
    for start, end in pairwise(sorted({*times, history.end_time})):
        while i < len(roles) and roles[i][0].time <= start:
            latest_role[str(roles[i][0].node)] = roles[i][1]
            i += 1
        down_nodes = {
            node
            for downtime in downtimes
            if downtime.start <= start < downtime.end
            for node in downtime.nodes
        }
        for node in down_nodes & latest_role.keys():
            if any(
                latest_role[other] == latest_role[node] for other in latest_role if other != node
            ):
                del latest_role[node]  # it has been replaced
        up_nodes = sorted(node for node in latest_role if node not in down_nodes)
        label = ", ".join(
            f"{role}{'s' * (len(nodes) > 1)} {' and '.join(nodes)}"
            for role in LEADING_ROLES
            if (nodes := [node for node in up_nodes if latest_role[node] == role])
        )
        if intervals and intervals[-1].end == start and intervals[-1].label == label:
            start = intervals.pop().start
        if label:
            intervals.append(FaultInterval(EPOCH_KIND, "0", label, start, end, True, detail=label))
    return intervals


def parse_role_report(op: Op) -> tuple[str, int, int] | None:
    """The role, epoch and group that a line reports of a node; None for other lines, and for
    managers."""
    if op.process != WATCH or op.f != "role" or not isinstance(op.value, list):
        return None
    name, epoch, group = [*op.value, 0][:3] if len(op.value) > 1 else ("", 0, 0)
    is_well_formed = isinstance(epoch, int) and isinstance(group, int) and isinstance(name, str)
    return (name, epoch, group) if is_well_formed and name in NODE_ROLES else None


def _make_epoch_interval(
    group: int, prefix: str, epoch_state: tuple[int, Nanos, dict[str, str]], end: Nanos
) -> FaultInterval:
    epoch, since, roles = epoch_state
    holders = (
        ", ".join(f"{name} {roles[name]}" for name in LEADING_ROLES if name in roles)
        or "nobody leads"
    )
    name, number = f"{prefix}epoch {epoch}", f"{prefix}{epoch}"
    short_labels = (f"{number}: {roles.get('leader', holders)}", number)
    interval = FaultInterval(EPOCH_KIND, str(group), f"{name}: {holders}", since, end, True)
    return replace(interval, detail=holders, epoch=name, short_labels=short_labels)


def find_fault_and_epoch_intervals(history: History) -> list[FaultInterval]:
    """The intervals to see an anomaly against: faults, and who led."""
    return [*find_fault_intervals(history), *find_epoch_intervals(history)]


def exclude_epochs(intervals: Sequence[FaultInterval]) -> list[FaultInterval]:
    """The intervals of faults, without those of epochs."""
    return [interval for interval in intervals if interval.kind != EPOCH_KIND]


def format_fault_context(
    intervals: Sequence[FaultInterval],
    start: Nanos,
    end: Nanos,
    since: Nanos | None = None,
    node: str | UnsetType = UNSET,
) -> str:
    """The end of a sentence about what was wrong from `start` to `end`, with an operation through
    `node`: the fault in force then that began last, if possible one that hit this node, the last
    restart of a node after `since`, which may have lost what it held, and the last epoch that began
    after `since`; "" for none."""
    overlapping = [iv for iv in exclude_epochs(intervals) if iv.start <= end and iv.end >= start]
    fault = max(overlapping, key=lambda iv: (node in iv.nodes, iv.start), default=None)
    since = start if since is None else since
    restarts = [
        iv for iv in intervals if iv.kind == KILL_KIND and iv.ended and since < iv.end <= end
    ]
    restart = max(restarts, key=lambda iv: iv.end, default=None)
    new_epochs = [iv for iv in intervals if iv.kind == EPOCH_KIND and since < iv.start <= end]
    epoch = max(new_epochs, key=lambda iv: iv.start, default=None)
    phrases = (
        [f"{format_duration(end - fault.start)} after {fault.label}"]
        if fault and fault != restart
        else []
    )
    if restart:
        nodes = restart.detail or "a node"
        phrases.append(f"{format_duration(end - restart.end)} after the restart of {nodes}")
    phrases += (
        [f"{format_duration(end - epoch.start)} after {_describe_epoch_start(epoch)}"]
        if epoch
        else []
    )
    return f"; {', '.join(phrases)}" if phrases else ""


def format_faults_around_ack(
    intervals: Sequence[FaultInterval], time: Nanos, node: str | UnsetType = UNSET
) -> tuple[str, Nanos | None]:
    """The end of a sentence about something that was acknowledged at this time, and then lost: the
    fault in force then and the next one, since either may be the cause; and when the next began."""
    faults = exclude_epochs(intervals)
    active = [iv for iv in faults if iv.start <= time <= iv.end]
    fault = max(active, key=lambda iv: (node in iv.nodes, iv.start), default=None)
    next_fault = min(
        (iv for iv in faults if iv.start > time), key=lambda iv: iv.start, default=None
    )
    phrases = [f"{format_duration(time - fault.start)} after {fault.label}"] if fault else []
    phrases += (
        [f"{format_duration(next_fault.start - time)} before {next_fault.label}"]
        if next_fault
        else []
    )
    return f", {' and '.join(phrases)}" if phrases else "", next_fault.start if next_fault else None


def _describe_epoch_start(interval: FaultInterval) -> str:
    """Describe the start of an epoch, as in "epoch 4 began (leader n2)"."""
    event = f"{interval.epoch} began" if interval.epoch else "the roles changed"
    return f"{event} ({interval.detail})"
