"""Describe in plain sentences what a fault will do, to which nodes, and when."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from inspect import getdoc
from typing import Any

from msgspec import UNSET

from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.grudges import describe_grudge
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.interfaces.system import System
from weaklink.nemesis.actions import CLIENTS, QUORUM_SAFE, TRIGGER_NODE, resolve_count
from weaklink.nemesis.faults import clock, disk, membership, network, process, rolling_restart
from weaklink.nemesis.faults.leadership import TransferOptions
from weaklink.nemesis.faults.links import LinkResolver
from weaklink.nemesis.faults.maintenance import MaintenanceOptions
from weaklink.nemesis.faults.options import FaultOptions
from weaklink.nemesis.runtime.triggers import END_SUFFIX, ScheduleOptions, trigger_verb
from weaklink.nemesis.targets import (
    OTHERS,
    TARGET_KEYS,
    GroupsTarget,
    GrudgeTarget,
    NameKind,
    NodeSetTarget,
    PairsTarget,
    ShapeTarget,
    Target,
    TargetName,
    TargetNames,
    list_names,
    parse_targets,
)

_KEYWORDS = {
    "leader": "the leader",
    "follower": "a follower",
    "head": "the head",
    "middle": "a middle node",
    "tail": "the tail",
    "manager": "a manager",
    "one": "a random node",
    "primaries": "each node that claims to be a leader or head",
    QUORUM_SAFE: "a node without which a majority remains",
    CLIENTS: "the clients",
    TRIGGER_NODE: "that node",
    OTHERS: "all other nodes",
}
_SHAPES = {
    "majorities-ring": "cut links so that each node hears from a different majority",
    "bridge": "split the nodes into two random halves, with one node that still reaches both",
    "one-way": "drop either all messages to a random node, or all messages from it",
}
_PAIR_TEMPLATES = {
    "both": "between {0} and {1}",
    "outbound": "from {0} to {1}",
    "inbound": "from {1} to {0}",
}
_PREPOSITIONS = {"both": "to and from", "outbound": "from", "inbound": "to"}


class FaultDescriber:
    """Describes the faults of one plan.

    Args:
        system: The system, or None if it is user code that has not been imported.
        role_descriptions: What a role selects in this system, where its name could mislead.
        time_limit: The plan's `time_limit`, in nanoseconds.
        interval: The plan's `nemesis_interval`, in nanoseconds.
    """

    def __init__(
        self,
        system: System | None,
        role_descriptions: Mapping[str, str],
        time_limit: Nanos,
        interval: Nanos,
    ) -> None:
        self._system = system
        self._keywords = {**_KEYWORDS, **role_descriptions}
        self._time_limit = time_limit
        self._interval = interval

    def describe(
        self, options: FaultOptions, targets: Sequence[Target], default_duration: Nanos | None
    ) -> list[str]:
        """Return the lines that describe a fault.

        Args:
            options: The fault's options.
            targets: Its targets.
            default_duration: The duration that this type of fault has by default, if any.
        """
        if own_description := options.describe():
            return [own_description]
        start = self._describe_start(options)
        actions = [self._describe_action(options, target) for target in targets]
        if len(actions) == 1:
            lines = [f"{start}, {actions[0]}."]
        else:
            lines = [f"{start}, do one of the following:", *(f"- {text}" for text in actions)]
        lines.append(self._describe_end(options, default_duration))
        if options.until and (options.every or options.at is UNSET):
            lines.append(f"At {format_duration(options.until)}, the fault ends for good.")
        if options.label:
            lines.append(f"Its label is `{options.label}`.")
        return [*lines, *_list_remarks(options, targets)]

    def _describe_start(self, schedule: ScheduleOptions) -> str:
        if schedule.trigger is not UNSET or schedule.follows:
            return self._describe_trigger(schedule)
        if schedule.start_time is None:
            return (
                f"Repeatedly, after a gap of {_format_range(schedule.interval or self._interval)}"
            )
        text = (
            f"At {format_duration(schedule.start_time)}" if schedule.start_time else "At the start"
        )
        if schedule.every:
            text += f" and then every {format_duration(schedule.every)}"
        return text

    def _describe_trigger(self, schedule: ScheduleOptions) -> str:
        events = " or ".join(
            self._describe_event(text, selection)
            for _, text, selection in schedule.written_triggers()
        )
        text = f"Whenever {events}"
        if schedule.follows:
            label = schedule.follows.removesuffix(END_SUFFIX)
            verb = "started" if label == schedule.follows else "ended"
            text = f"Once `{label}` has {verb}"
            if events:
                text += f", the first time that {events}"
            if schedule.trigger_timeout:
                text += f" (waiting at most {format_duration(schedule.trigger_timeout)})"
        if schedule.not_before is not UNSET:
            text = f"The first time from {format_duration(schedule.not_before)} that {events}"
        if schedule.interval:
            text += f" (ignoring {_format_range(schedule.interval)} before each injection)"
        if schedule.trigger_delay:
            text += f", {format_duration(schedule.trigger_delay)} later"
        return text

    def _describe_event(self, text: str, selection: Mapping[str, Any]) -> str:
        event = text if trigger_verb(text) else f"reports `{text}`"
        targets: Sequence[Target] = ()
        if selection.keys() & TARGET_KEYS:
            targets = parse_targets(selection, self._system.services if self._system else {})
        if targets and not isinstance(targets[0], NodeSetTarget):
            resolver = LinkResolver(selection.get("direction", UNSET), UNSET)
            return f"a node {event} {self._describe_links(resolver, targets[0])}"
        if selection.get("clients") is False:
            event += " (except to or from a client)"
        subjects = []
        for name in list_names(targets):
            if name.word == "all":
                subjects.append(f"a node of {name.service}" if name.service else "a replica")
            else:
                subjects.append(self._describe_name(name))
        return f"{' or '.join(subjects) or 'a node'} {event}"

    def _describe_end(self, options: FaultOptions, default_duration: Nanos | None) -> str:
        """Return a sentence that says how long each injection of a fault lasts."""
        start = options.start_time
        if start is not None and start >= self._time_limit:
            return f"This never happens: the run ends at {format_duration(self._time_limit)}."
        if isinstance(options, TransferOptions):
            return "The leadership is not transferred back."
        if isinstance(options, MaintenanceOptions):
            return "This lasts until the task has finished."
        if default_duration == 0:
            return "This lasts until the command exits."

        interval = options.interval or self._interval
        is_upgrade = isinstance(options, rolling_restart.UpgradeOptions)
        duration = options.duration or default_duration
        end = min(self._time_limit, options.until or self._time_limit)
        if options.is_random and (duration is None or duration > interval):
            length = _format_range(interval)
        elif is_upgrade and not (options.duration or options.until):
            return "The upgrade is never rolled back."
        elif duration is None or (start or 0) + duration >= end:
            if end < self._time_limit:
                return f"This lasts until {format_duration(end)}."
            return f"This lasts until the end, at {format_duration(self._time_limit)}."
        else:
            length = format_duration(duration)

        if isinstance(options, rolling_restart.RollingOptions) and not is_upgrade:
            gap = format_duration(options.node_interval)
            return f"Each node is down for {length}, and the next one follows {gap} later."
        return f"This lasts {length}."

    def _describe_action(self, options: FaultOptions, target: Target) -> str:
        if isinstance(options, MaintenanceOptions):
            return f"run the task `{options.task}` on {self._describe_nodes(target.names)}"
        if not isinstance(options, network.LinkFaultOptions):
            return _describe_effect(options, self._describe_nodes(target.names))
        direction = options.direction or "both"
        has_pairs = options.links or (options.groups and direction != "both")
        if isinstance(options, network.PartitionOptions) and not has_pairs:
            return self._describe_partition(target, direction)
        traffic = self._describe_links(options.create_resolver(), target)
        return _describe_effect(options, f"the traffic {traffic}")

    def _describe_links(self, resolver: LinkResolver, target: Target) -> str:
        """Return a phrase such as "from n1 to n2" for the links that `resolver` selects."""
        template = _PAIR_TEMPLATES[resolver.direction or "both"]
        match target:
            case PairsTarget():
                pairs = [template.format(*map(self._describe_name, pair)) for pair in target.pairs]
                return join_with_conjunction(pairs, "and")
            case GroupsTarget():
                first, *rest = (f"({self._describe_nodes(group)})" for group in target.groups)
                return template.format(first, " and ".join(rest))
            case GrudgeTarget():
                pairs = [
                    f"from {self._describe_nodes(senders)} to {node}"
                    for node, senders in target.senders.items()
                ]
                return join_with_conjunction(pairs, "and")
            case ShapeTarget():
                return f"on the links that the partition `{target.name}` would cut"
        preposition = _PREPOSITIONS[resolver.direction or resolver.target_direction]
        return f"{preposition} {self._describe_nodes(target.names)}"

    def _describe_partition(self, target: Target, direction: str) -> str:
        match target:
            case GroupsTarget():
                groups = [f"({self._describe_nodes(group)})" for group in target.groups]
                return f"split the network into the groups {join_with_conjunction(groups, 'and')}"
            case GrudgeTarget():
                return f"cut links so that {describe_grudge(target.encode(), ())}"
            case ShapeTarget(name):
                shape = _SHAPES[name.word]
                return f"{shape}, within {name.service}" if name.service else shape
        nodes = self._describe_nodes(target.names)
        if direction == "inbound":
            return f"drop the messages from all other nodes to {nodes}"
        if direction == "outbound":
            return f"drop the messages from {nodes} to all other nodes"
        return f"cut off {nodes} from all other nodes"

    def _describe_nodes(self, names: TargetNames) -> str:
        phrases = []
        for index, name in enumerate(names):
            phrase = self._describe_name(name)
            if name in names[:index]:
                phrase = f"another {phrase.partition(' ')[2]}"
            phrases.append(phrase)
        return join_with_conjunction(phrases, "and")

    def _describe_name(self, name: TargetName) -> str:
        if name.kind is NameKind.REFERENCE:
            return f"the nodes of `{name.word}`"
        if name.kind in (NameKind.NODE, NameKind.UNKNOWN):
            return name.word
        service = name.service
        keyword = name.word
        suffix = f" of {service}" if service else ""
        if keyword in self._keywords:
            return self._keywords[keyword] + suffix
        if self._system is None:
            return "all nodes" if keyword == "all" else f"a random {keyword} of the nodes"
        nodes = self._system.services[service] if service else self._system.nodes
        if keyword == "all":
            return join_with_conjunction(nodes, "and")
        return pluralize(resolve_count(keyword, len(nodes)), "random node") + suffix


def _describe_effect(options: FaultOptions, subject: str) -> str:
    """Say what a fault does to `subject`. By default, quote the summary of its options."""
    match options:
        case membership.KillOptions():
            return f"kill {subject}"
        case process.PauseOptions():
            return f"pause {subject}"
        case network.PartitionOptions():
            return f"drop {subject}"
        case network.PacketOptions():
            return f"add {network.describe_effects(options.link_shape())} to {subject}"
        case rolling_restart.RestartOptions():
            return f"restart {subject} gracefully, one node at a time"
        case TransferOptions():
            return f"transfer the leadership to {subject}"
        case membership.MembershipOptions():
            return f"remove {subject} from the cluster, but keep {options.min_members} members"
        case clock.BumpClockOptions(delta=int(delta)):
            direction = "forward" if delta > 0 else "back"
            return f"set the clock of {subject} {direction} by {format_duration(abs(delta))}"
        case disk.LoseUnsyncedOptions():
            return f"cut the power of {subject}, which discards unsynced writes"
        case disk.FillDiskOptions():
            return f"fill the disk of {subject}, which may crash until there is space again"
        case disk.SlowDiskOptions():
            return f"delay each disk sync of {subject} by {format_duration(options.delay)}"
    summary = (getdoc(type(options)) or "").partition("\n")[0].rstrip(".")
    summary = summary[:1].lower() + summary[1:]
    return f"for {subject}: {summary}" if hasattr(options, "targets") else summary


def _list_remarks(options: FaultOptions, targets: Sequence[Target]) -> list[str]:
    """Return sentences about the defaults and options of a fault that are easily overlooked."""
    if isinstance(options, membership.KillOptions):
        data = "an empty disk" if options.wipe or options.silent_wipe else "its data"
        return [f"Afterwards, each killed node restarts with {data}."]
    if isinstance(options, network.LinkFaultOptions) and not options.links:
        return _describe_clients(options, targets)
    return []


def _describe_clients(options: network.LinkFaultOptions, targets: Sequence[Target]) -> list[str]:
    """Say whether a network fault affects the clients, unless it names them."""
    names = list(map(str, list_names(targets)))
    if options.clients and options.direction not in (UNSET, "both"):
        return ["The traffic of clients in that direction is affected too."]
    if CLIENTS in names and not options.clients:
        return []
    if isinstance(options, network.PartitionOptions):
        if options.clients:
            return ["Clients cannot reach the isolated nodes either."]
        if options.groups and OTHERS not in names:
            return ["Clients, and nodes that are in no group, still reach every node."]
        return ["Clients still reach every node."]
    if options.create_resolver().may_select_clients(targets):
        return ["The traffic of clients is affected too, unless you set `clients: false`."]
    if options.groups:
        return ["The traffic of clients is not affected, unless you add `clients` to a group."]
    return ["The traffic of clients is not affected."]


def _format_range(mean: Nanos) -> str:
    return f"{format_duration(mean // 2)} to {format_duration(mean * 3 // 2)}"
