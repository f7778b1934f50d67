"""Derive the intervals of faults from a history."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from itertools import pairwise
from typing import Any
from weakref import WeakKeyDictionary

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos, format_duration
from weaklink.harness.history.history import History
from weaklink.harness.history.nemesis_pairing import find_package_name
from weaklink.harness.history.op import WATCH, Op
from weaklink.nemesis.actions import KILL_POINT, STAYS_DOWN, FaultReport
from weaklink.nemesis.catalog import (
    CUSTOM,
    IMPORTED,
    KILL,
    PARTITION,
    STEP,
    FaultDuration,
    FaultKind,
    FaultType,
    NodeEffect,
    find_fault_kind,
    find_recorded_type,
    get_fault_name,
)
from weaklink.nemesis.recorded.imported import (
    describe_imported_value,
    find_healing_ops,
    infer_fault_kinds,
    pair_other_faults,
)
from weaklink.nemesis.recorded.labels import FaultLabel, label_fault

TENURE_KIND = "tenure"  # Not a fault: an interval in which a node was a leader, head or tail.
EPISODE_KIND = "episode"  # Nor is this, which only plots use.
LEADING_ROLES = ("leader", "head", "tail")
# The roles of replicas. Managers are excluded.
NODE_ROLES = frozenset({*LEADING_ROLES, "middle", "follower", "candidate", "spare"})
# The words for a node that cannot serve, from the least to the most severe.
_NODE_STATUSES = {
    NodeEffect.ISOLATED: "isolated",
    NodeEffect.PAUSED: "paused",
    NodeEffect.DOWN: "down",
}


class NemesisEvent(Struct, frozen=True):
    """A nemesis operation, with the report from its completion.

    Attributes:
        completed_at: None if the operation never completed.
        state: "installed", "skipped", "healed", or "" if the history does not say.
        package: The name of the nemesis package that issued the operation.
        description: What was done, for display.
        reason: Why the operation was skipped.
        evidence: Counters that show that the fault had an effect.
        target: The target as the plan names it, such as "tail".
        nodes: The nodes that `target` resolved to.
        trigger: The event that the fault waited for, such as "n1 creates 7.snap".
        hold: For how long the trigger held its node, such as " (held for 4 ms)", or "".
        step_reached_at: When the driver reached the step of a `step` fault, and disrupted it.
        delay: How long the operation waited.
        delayed_by: The package that it last waited for, "" for its own, or `KILL_POINT`.
        waited_because: Why its earlier attempts found no target, if there were any.
        remaining: The nodes that a rolling fault has yet to reach.
        groups: For a network fault with `groups`, the nodes of each group.
        holds_for: The longest time for which the fault holds a message or a sync.
        absent: The programs that the package may have removed, and that have not joined again.
        is_unconfirmed: Whether a skipped fault sent a request whose outcome is unknown.
        spread: A bound on the time between its effects on the first and the last of its nodes.
        has_error: Whether another tool recorded an error, so that it may have had no effect.
        stays_down: Whether it kills nodes that are not meant to return.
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
    hold: str = ""
    step_reached_at: Nanos | None = None
    delay: Nanos = 0
    delayed_by: str = ""
    waited_because: str = ""
    remaining: tuple[str, ...] = ()
    groups: Sequence[Sequence[str]] = ()
    holds_for: Nanos = 0
    absent: Sequence[str] = ()
    is_unconfirmed: bool = False
    spread: Nanos = 0
    has_error: bool = False
    stays_down: bool = False

    @property
    def name(self) -> str:
        """The plan's word for the fault, such as "kill" or "slow"."""
        return get_fault_name(self.kind, self.f, self.package)

    @property
    def type(self) -> FaultType:
        """The type of the fault that the operation starts or ends."""
        return find_recorded_type(self.f, self.package)

    @property
    def is_start(self) -> bool:
        """Whether the operation starts a fault of the catalog."""
        return self.f == self.type.start_op

    @property
    def lateness(self) -> str:
        """A phrase that says how late the operation was and why, or "" if it was on time."""
        cause = f"the fault {self.delayed_by}" if self.delayed_by else "its previous injection"
        if self.delayed_by == KILL_POINT:
            cause = "the program to send a message or change a file"
        if self.waited_because:
            cause = f"its target ({self.waited_because})"
        return (
            f"{format_duration(self.delay)} late, after waiting for {cause}" if self.delay else ""
        )


class FaultInterval(Struct, frozen=True):
    """The period during which a fault was active, or a tenure or an episode.

    Attributes:
        label: The full text for display. Code must not parse it.
        ended: False if the fault lasted to the end of the history.
        target: The target as the plan names it, such as "tail".
        f: The operation that started the fault.
        nodes: The nodes that `target` resolved to.
        detail: The second part of `label`: what the fault affected. For a tenure, how it began.
        number: The number of an episode.
        short_labels: Alternatives to `label` for narrow spaces, longest first.
        is_permanent: Whether the fault is a change that was never undone, such as an upgrade. The
            interval is then the time that it took to apply.
        groups: For a network fault with `groups`, the nodes of each group.
        holds_for: The longest time for which the fault holds a message or a sync.
        invoked_at: When the injection began, if that is known. It can take effect before `start`.
        trigger: The event that the fault waited for and any hold, for display.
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
    number: str = ""
    short_labels: tuple[str, ...] = ()
    is_permanent: bool = False
    groups: Sequence[Sequence[str]] = ()
    holds_for: Nanos = 0
    invoked_at: Nanos | None = None
    trigger: str = ""

    @property
    def type(self) -> FaultType:
        """The fault's entry in the catalog."""
        fault = find_recorded_type(self.f, self.package)
        return fault if self.f == fault.start_op else IMPORTED  # Jepsen's `start` ends no kill.

    @property
    def node_status(self) -> str:
        """Why the fault's nodes cannot serve: "isolated", "paused" or "down". Otherwise ""."""
        return _NODE_STATUSES.get(self.type.node_effect, "")

    @property
    def onset(self) -> Nanos:
        """The earliest time at which the fault may have had an effect."""
        return self.start if self.invoked_at is None else min(self.start, self.invoked_at)

    @property
    def delays_end(self) -> Nanos:
        """The time by which every message and sync that the fault delayed is due."""
        return self.end + self.holds_for

    @property
    def effect_end(self) -> Nanos:
        """The time until which operations test the fault. A permanent change has no such limit."""
        if self.type.duration is FaultDuration.INSTANT:
            return self.end + SECOND
        return sys.maxsize if self.is_permanent else self.end

    @property
    def name(self) -> str:
        """The plan's word for the fault, such as "kill", "slow" or "slow-disk"."""
        return get_fault_name(self.kind, self.f, self.package)


# The checks and the summary of one run ask for these dozens of times.
_EVENTS_BY_HISTORY = WeakKeyDictionary[History, list[NemesisEvent]]()


def nemesis_events(history: History) -> list[NemesisEvent]:
    """Return the nemesis operations of a history as events, in invocation order."""
    if history not in _EVENTS_BY_HISTORY:
        _EVENTS_BY_HISTORY[history] = _parse_nemesis_events(history)
    return list(_EVENTS_BY_HISTORY[history])


def _parse_nemesis_events(history: History) -> list[NemesisEvent]:
    """Return the events. Of the attempts of a fault that waited for its target, the last counts."""
    events: dict[int, NemesisEvent] = {}  # By the position of the invocation.
    latest_by_package: dict[str, int] = {}
    for i in history.fault_positions:
        j = history.partner[i]
        if not 0 <= j < i:
            events[i] = _make_event(history.ops[i], history.ops[j] if j > i else None)
            package = find_package_name(history.ops[i])
            if events[i].waited_because and package in latest_by_package:
                del events[latest_by_package[package]]
            latest_by_package[package] = i
    return list(events.values())


def _describe_hold(report: dict[str, Any]) -> str:
    duration = report.get("node_held_for")
    if not isinstance(duration, int):
        return ""
    text = f"held for {format_duration(max(1, round(duration / MS)) * MS)}"
    if report.get("hold_expired"):
        text += ", but released before the fault"
    return f" ({text})"


def _make_event(invocation: Op, completion: Op | None) -> NemesisEvent:
    """Combine the invocation and the completion of a nemesis operation into one event."""
    value = completion.value if completion is not None else invocation.value
    report = value if isinstance(value, dict) else {}
    kind = find_fault_kind(invocation.f)
    targets = report.get("targets")  # Before completion, this is the plan's target name.
    nodes = tuple(map(str, targets)) if isinstance(targets, list | tuple) else ()
    description = str(report.get("description") or "") or " ".join(nodes)
    if report.keys().isdisjoint(FaultReport.__struct_fields__):  # A history from another tool.
        description = describe_imported_value(value)
    evidence = report.get("evidence")
    remaining = report.get("remaining")
    request = invocation.value if isinstance(invocation.value, dict) else {}
    is_step = invocation.f == STEP.start_op
    delays = []
    if "package" in request and not report.get("lacks_target"):
        delays.append(request.get("delay"))
        if completion is not None:
            delays.append(report.get("delay"))

    return NemesisEvent(
        f=invocation.f,
        kind=str(report.get("fault") or (kind.name if kind else invocation.f)),
        invoked_at=invocation.time,
        completed_at=completion.time if completion is not None else None,
        state=str(report.get("state") or ""),
        package=str(report.get("package") or ""),
        description=description,
        reason=str(report.get("reason") or ""),
        evidence=evidence if isinstance(evidence, dict) else {},
        target=_format_target(invocation.value),
        nodes=nodes,
        trigger="" if is_step else str(request.get("trigger", "")),  # A step's description has it.
        hold=_describe_hold(report),
        step_reached_at=request.get("trigger_time") if is_step else None,
        delay=sum(delay for delay in delays if isinstance(delay, int)),
        delayed_by=str(report.get("delayed_by") or ""),
        waited_because=str(request.get("waited_because", "")),
        remaining=tuple(map(str, remaining)) if isinstance(remaining, list | tuple) else (),
        groups=report.get("groups", ()) if "package" in request else (),
        absent=report.get("absent", ()) if "package" in request else (),
        is_unconfirmed=bool(report.get("is_unconfirmed")),
        spread=report.get("spread", 0) if "package" in request else 0,
        holds_for=report.get("holds_for", 0) if "package" in request else 0,
        has_error="package" not in request and (completion or invocation).code is not None,
        stays_down=bool(request.get(STAYS_DOWN)),
    )


def _format_target(value: Any) -> str:
    """Return the target of a fault as written in the plan, such as "leader" or "n1 n2".

    `value` is the value of the nemesis invocation. The result is "" if the target is an explicit
    map of blocked links, or if another tool recorded the history.
    """
    targets = value.get("targets") if isinstance(value, dict) else None
    if isinstance(targets, list | tuple):
        return " ".join(map(str, targets))
    return targets if isinstance(targets, str) else ""


def find_fault_intervals(history: History, *, for_display: bool = False) -> list[FaultInterval]:
    """Return the time interval of each fault in a history, sorted by start time.

    A fault lasts from the nemesis operation that starts it to the one that heals it. A healing
    operation ends all active faults of the same kind from the same nemesis package. If that
    operation names nodes, it ends only the faults on those nodes. If it finds nothing to heal,
    another fault has ended them, as a kill ends a pause.

    A fault that is never healed lasts to the end of the history, unless its kind needs no heal.

    With `for_display`, the faults of another tool's history are also inferred from the names of
    their operations. That is a guess, on which no verdict may depend.
    """
    events = nemesis_events(history)
    kinds = {event.f: find_fault_kind(event.f) for event in events}
    other_events = []
    if for_display and not any(event.state or event.package for event in events):
        if all(first.f != second.f for first, second in pairwise(history.faults)):
            events = [_make_event(op, None) for op in history.faults]  # One entry per operation.
        kinds = infer_fault_kinds([event.f for event in events])
        other_events = [event for event in events if kinds[event.f] is None]

    active: dict[tuple[FaultKind, str], list[NemesisEvent]] = {}
    faults: list[FaultInterval] = []
    for event in events:
        kind = kinds[event.f]
        if kind is None:
            continue
        if event.state == "skipped" and (
            event.f in kind.start_ops or not event.type.duration.needs_heal
        ):
            continue
        key = (kind, event.package)
        if event.f in kind.start_ops:
            active.setdefault(key, []).append(event)
        elif not event.has_error:
            # The invocation of an end operation may name a package that started no fault.
            if event.completed_at is None and key not in active:
                key = (kind, "")
            end = event.completed_at if event.completed_at is not None else event.invoked_at
            nodes = set(event.nodes)
            starts = active.pop(key, [])
            # A fault stays active only if both operations name nodes, and have none in common.
            active[key] = [
                start for start in starts if nodes and start.nodes and nodes.isdisjoint(start.nodes)
            ]
            faults += [
                _make_fault_interval(start, kind, end, True)
                for start in starts
                if start not in active[key]
            ]

    history_end = history.end_time if history.is_time_ordered else max(history.times)
    faults += [
        _make_unhealed_interval(start, kind, history_end)
        for (kind, _), starts in active.items()
        for start in starts
    ]
    faults += _make_other_intervals(other_events, history_end)
    return sorted(faults, key=lambda fault: (fault.start, fault.kind, fault.package, fault.end))


def _make_other_intervals(events: list[NemesisEvent], history_end: Nanos) -> list[FaultInterval]:
    """Return the intervals of another tool's nemesis operations that follow no convention."""
    healing_ops = find_healing_ops([event.f for event in events])
    events = [event for event in events if not (event.has_error and event.f in healing_ops)]
    intervals = []
    for first, last in pair_other_faults([event.f for event in events]):
        event = events[first]
        end = history_end if last is None else events[last].completed_at or events[last].invoked_at
        interval = _make_fault_interval(event, FaultKind(event.f, (), ()), end, last is not None)
        if first == last:
            interval = replace(interval, start=event.invoked_at)
        intervals.append(interval)
    return intervals


def _make_unhealed_interval(
    event: NemesisEvent, kind: FaultKind, history_end: Nanos
) -> FaultInterval:
    if event.type.duration.needs_heal or event.completed_at is None:
        return _make_fault_interval(event, kind, history_end, False)
    applied = _make_fault_interval(event, kind, event.completed_at, True)
    return replace(applied, start=event.invoked_at, is_permanent=True)


def is_disturbing(event: NemesisEvent) -> bool:
    """Return whether a nemesis operation may have acted on the system."""
    if find_fault_kind(event.f) is None:
        return False
    is_attempt = event.is_start and event.type.disturbs_if_skipped
    return event.state != "skipped" or event.is_unconfirmed or is_attempt


def find_fault_attempts(history: History) -> list[FaultInterval]:
    """Return the injections that may have acted on the system, although they did not succeed."""
    attempts = []
    for event in nemesis_events(history):
        kind = find_fault_kind(event.f)
        if kind and event.state == "skipped" and is_disturbing(event):
            attempts.append(_make_fault_interval(event, kind, event.invoked_at, True))
    return attempts


def find_disturbed_periods(history: History) -> list[tuple[Nanos, Nanos]]:
    """Return the `(start, end)` of each period in which a fault was applied, active or healed.

    The periods are sorted by their start, and may overlap.
    """
    periods = [
        (fault.start, fault.end)
        for fault in find_fault_intervals(history)
        if fault.type.duration is not FaultDuration.LASTING
    ]
    for event in nemesis_events(history):
        if is_disturbing(event):
            start = event.invoked_at if event.step_reached_at is None else event.step_reached_at
            end = history.end_time if event.completed_at is None else event.completed_at
            periods.append((start, end))
    return sorted(periods)


def _make_fault_interval(
    event: NemesisEvent, kind: FaultKind, end: Nanos, ended: bool
) -> FaultInterval:
    """Build the labeled interval of the fault that `event` started.

    `ended` is False if the fault was never healed, in which case `end` is the end of the history.
    """
    start = event.invoked_at if event.completed_at is None else event.completed_at
    interval = FaultInterval(
        kind.name,
        event.package,
        "",
        start,
        max(start, end),
        ended,
        event.target,
        event.f,
        event.nodes,
    )
    label = FaultLabel(f"{interval.name} {event.description}".strip(), event.description)
    if event.state:  # Otherwise another tool recorded it, or it never completed.
        label = label_fault(
            event.type, interval.name, event.description, event.nodes, has_groups=bool(event.groups)
        )
    short_label = " ".join((interval.name, *event.nodes))
    return replace(
        interval,
        label=label.text,
        detail=label.affected,
        short_labels=(short_label,),
        groups=event.groups,
        holds_for=event.holds_for,
        invoked_at=event.invoked_at,
        trigger=event.trigger + event.hold,
    )


class QuorumLoss(Struct, frozen=True):
    """A period in which no majority of the nodes was up and connected.

    `unavailable` maps each unavailable node to its `node_status`.
    """

    start: Nanos
    end: Nanos
    unavailable: dict[str, str]

    @property
    def description(self) -> str:
        """The unavailable nodes as a phrase, such as "n1 was down and n3 was paused"."""
        statuses = reversed(_NODE_STATUSES.values())
        nodes_by_status = {
            status: [n for n in sorted(self.unavailable) if self.unavailable[n] == status]
            for status in statuses
        }
        return " and ".join(
            f"{', '.join(nodes)} {'were' if len(nodes) > 1 else 'was'} {status}"
            for status, nodes in nodes_by_status.items()
            if nodes
        )


def find_quorum_losses(faults: Sequence[FaultInterval], nodes: Sequence[str]) -> list[QuorumLoss]:
    """Return the periods in which faults left no majority of `nodes`, in time order."""
    affected = [(fault, unavailable_nodes(fault, nodes)) for fault in faults if fault.node_status]
    # Later entries win, so a node that is both down and partitioned counts as down.
    affected.sort(
        key=lambda fault_nodes: list(_NODE_STATUSES).index(fault_nodes[0].type.node_effect)
    )
    losses: list[QuorumLoss] = []
    boundaries = {time for fault, _ in affected for time in (fault.start, fault.end)}
    for start, end in pairwise(sorted(boundaries)):
        unavailable = {
            node: fault.node_status
            for fault, fault_nodes in affected
            if fault.start <= start and fault.end >= end
            for node in fault_nodes
        }
        if 2 * len(unavailable) < len(nodes):
            continue
        if losses and losses[-1].end == start and losses[-1].unavailable == unavailable:
            start = losses.pop().start
        losses.append(QuorumLoss(start, end, unavailable))
    return losses


def unavailable_nodes(fault: FaultInterval, nodes: Sequence[str]) -> list[str]:
    """Return the members of `nodes` that a fault made unavailable.

    For a partition that splits the cluster in two, these are the nodes on the smaller side. For one
    with `groups`, they are those that cannot reach a majority. Other partitions, such as a ring,
    make no node unavailable.
    """
    if fault.groups:
        groups = [[node for node in nodes if node in group] for group in fault.groups]
        ungrouped = len(nodes) - sum(map(len, groups))
        minorities = [group for group in groups if 2 * (len(group) + ungrouped) <= len(nodes)]
        return [node for group in minorities for node in group]
    targets = [node for node in nodes if node in fault.nodes]
    if fault.type.node_effect is NodeEffect.ISOLATED and 2 * len(targets) > len(nodes):
        return [node for node in nodes if node not in targets]
    return targets


def parse_role_report(op: Op) -> tuple[str, int, int] | None:
    """Return `(role, epoch, group)` if `op` is a replica's role report, and otherwise None."""
    if op.process != WATCH or op.f != "role" or not isinstance(op.value, list):
        return None
    name, epoch, group = [*op.value, 0][:3] if len(op.value) > 1 else ("", 0, 0)
    is_well_formed = isinstance(epoch, int) and isinstance(group, int) and isinstance(name, str)
    return (name, epoch, group) if is_well_formed and name in NODE_ROLES else None


def select_faults(intervals: Sequence[FaultInterval]) -> list[FaultInterval]:
    """Return only the intervals of real faults, without those of tenures and episodes."""
    return [interval for interval in intervals if interval.kind not in (TENURE_KIND, EPISODE_KIND)]


def format_fault_context(
    intervals: Sequence[FaultInterval],
    start: Nanos,
    end: Nanos,
    since: Nanos | None = None,
    node: str | UnsetType = UNSET,
    *,
    timed: bool = True,
) -> str:
    """Describe which faults preceded an anomaly, as in "; 2 s after kill n1".

    The text names up to three events: the latest fault that was active during the anomaly,
    preferably one that affected `node`; the last node restart after `since`, which may have lost
    data; and the last tenure that began after `since`.

    Args:
        intervals: The faults and the tenures.
        start: The start of the anomaly.
        end: The end of the anomaly.
        since: Earlier restarts and tenures are ignored. Defaults to `start`.
        node: The node that served the operation.
        timed: If false, the times are line numbers, so the text has no durations.

    Returns:
        Text to append to a sentence, or "" if there is no such event.
    """
    overlapping = [
        fault for fault in select_faults(intervals) if fault.onset <= end and fault.end >= start
    ]
    fault = max(overlapping, key=lambda fault: (node in fault.nodes, fault.start), default=None)
    since = start if since is None else since
    restarts = [
        fault
        for fault in intervals
        if fault.kind == KILL.kind and fault.ended and since < fault.end <= end
    ]
    restart = max(restarts, key=lambda fault: fault.end, default=None)
    new_tenures = [
        interval
        for interval in intervals
        if interval.kind == TENURE_KIND and since < interval.start <= end
    ]
    tenure = max(new_tenures, key=lambda tenure: tenure.start, default=None)

    events = []
    if fault and fault != restart:
        events.append(_describe_fault_start(fault, end))
    if restart:
        events.append((restart.end, f"the restart of {restart.detail or 'a node'}"))
    if tenure:
        events.append((tenure.start, tenure.detail))
    phrases = [
        f"{format_duration(end - time)} after {event}" if timed else f"after {event}"
        for time, event in events
    ]
    return f"; {', '.join(phrases)}" if phrases else ""


def format_faults_around_ack(
    intervals: Sequence[FaultInterval], time: Nanos, node: str | UnsetType = UNSET
) -> tuple[str, Nanos | None]:
    """Format a clause that relates a lost write, acknowledged at `time`, to nearby faults.

    The clause names the fault that was active and the next one, since either may be the cause.

    Returns:
        The text to append to a sentence (or ""), and the start of the next fault (or None).
    """
    faults = select_faults(intervals)
    active = [fault for fault in faults if fault.start <= time <= fault.end]
    fault = max(active, key=lambda fault: (node in fault.nodes, fault.start), default=None)
    later = [fault for fault in faults if fault.start > time]
    next_fault = min(later, key=lambda fault: fault.start, default=None)

    phrases = []
    if fault:
        start, event = _describe_fault_start(fault, time)
        phrases.append(f"{format_duration(time - start)} after {event}")
    if next_fault:
        phrases.append(f"{format_duration(next_fault.start - time)} before {next_fault.label}")
    clause = f", {' and '.join(phrases)}" if phrases else ""
    return clause, next_fault.start if next_fault else None


def _describe_fault_start(fault: FaultInterval, now: Nanos) -> tuple[Nanos, str]:
    """Return when a fault began, as seen at `now`, and a phrase for that moment."""
    if now < fault.start:
        return fault.onset, f"the request for {fault.label}"
    if fault.kind in (KILL.kind, STEP.kind, CUSTOM.kind):  # These labels name a moment already.
        return fault.start, fault.label
    article = "the " if fault.type is PARTITION else ""
    return fault.start, f"the start of {article}{fault.label}"
