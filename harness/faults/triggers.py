"""Moments: what a fault's `trigger` can wait for. Pure.

A moment is a text: a role ("leader"), a state that a node begins ("joining"), a change of members
("member-added"), or a verb and what it is about ("sends install", "creates *.snap"). Drivers look
only for those that a plan names, and tell the generator by a line of f "state".
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Annotated, Any

from msgspec import UNSET, Meta, UnsetType

from weaklink.harness.base.errors import nearest, shortened
from weaklink.harness.base.log_patterns import LogPattern
from weaklink.harness.base.options import (
    Duration,
    OptionCode,
    OptionError,
    OptionPath,
    Options,
    PositiveDuration,
    convert_options,
)
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.state_machine import Compact, Effect, Persist, Send, Snapshot
from weaklink.harness.contracts.stdio_node import StdioSystem
from weaklink.harness.contracts.system import StateMachineSystem, System, types_in
from weaklink.harness.history.node_state import NodeId

SENDS, RECEIVES, PERSISTS = "sends", "receives", "persists"  # a type of message or record
LOGS, CREATES, WRITES = "logs", "creates", "writes"  # a regular expression, or a glob of files
OF_CORES, OF_PROGRAMS = (SENDS, RECEIVES, PERSISTS), (LOGS, CREATES, WRITES)
ADDED, REMOVED = "member-added", "member-removed"
SNAPSHOT = "Snapshot"  # is persisted by any Snapshot or Compact, whatever its record
RARE, SELDOM = "rare", (1, 2, 4, 8, 16)  # any type, when it comes for the 1st, 2nd, ... time

# What programs usually log at such moments.
LOGGED = (
    r"(?i)snapshot|compact|checkpoint|rewrit|\bsaving\b",
    r"(?i)\belect|leader|primary|master|promot|failover",
    r"(?i)\bjoin|member|\b(re)?sync|catch.?up|recover",
)
LONGEST = 80  # characters that are kept of a file's name, or of what a pattern matched
LINE = 1 << 16  # bytes that are kept of a line that does not end, such as a progress bar


EventPattern = Annotated[str, Meta(min_length=1)]


class TriggerEvent(Options):
    """An event at a node that triggers a fault. Exactly one key is required.

    Attributes:
        sends: The type of a message that the node sends, or `rare`.
        receives: The type of a message that the node receives, or `rare`.
        persists: The type of a record that the node writes to disk, or `rare`.
        logs: A regular expression that matches a line of the node's log.
        creates: A glob that matches a new file, relative to the node's data directory.
        writes: A glob that matches a modified file, relative to the node's data directory.
    """

    sends: EventPattern | UnsetType = UNSET
    receives: EventPattern | UnsetType = UNSET
    persists: EventPattern | UnsetType = UNSET
    logs: EventPattern | UnsetType = UNSET
    creates: EventPattern | UnsetType = UNSET
    writes: EventPattern | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        if len(given := self.given()) != 1:
            message = "expected exactly one event, such as {sends: Install}; use a list for several"
            yield OptionError((), message)
        for verb, pattern in given:
            yield from _check_pattern(verb, pattern, (verb,))

    def given(self) -> list[tuple[str, str]]:
        """Return the keys that are set, with their values."""
        return [(verb, it) for verb in self.__struct_fields__ if (it := getattr(self, verb))]


def _check_pattern(verb: str, pattern: str, path: OptionPath) -> Iterator[OptionError]:
    if verb == LOGS:
        try:
            re.compile(pattern)
        except (re.error, OverflowError, RecursionError) as error:
            message = f"{pattern!r} is not a regular expression: {error}"
            yield OptionError(path, message)
    if verb in (CREATES, WRITES) and pattern.startswith(("/", "{data}", "./", "../")):
        message = f"expected a path relative to the data directory, got {pattern!r}"
        yield OptionError(path, message)


Trigger = EventPattern | TriggerEvent


class ScheduleOptions(Options):
    """When a fault is injected: at random intervals, at fixed times, or on a trigger.

    Attributes:
        interval: The mean time between a start and a stop, and until the next start. The default
            is the plan's `nemesis_interval`. With a `trigger`, the mean rest between injections.
        at: The time of the first injection, from the start of the run.
        duration: How long the fault lasts once it is applied. Requires `at` or `trigger`.
        every: The time between the starts of two injections. Requires `at`.
        trigger: The event that starts the fault: a node takes a role (`leader`), enters a state
            (`joining`) or does something (`{sends: Install}`). A list means any of its entries.
        trigger_delay: The time between the trigger and the injection.
        not_before: Inject only once, on the first trigger at or after this time.
    """

    interval: PositiveDuration | UnsetType = UNSET
    at: Duration | UnsetType = UNSET
    duration: PositiveDuration | UnsetType = UNSET
    every: PositiveDuration | UnsetType = UNSET
    trigger: Trigger | Annotated[list[Trigger], Meta(min_length=1)] | UnsetType = UNSET
    trigger_delay: Duration | UnsetType = UNSET
    not_before: Duration | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        given = {key for key in SCHEDULE_KEYS if getattr(self, key) is not UNSET}
        conflicting = set()
        for key, other in _EXCLUSIVE:
            if {key, other} <= given:
                conflicting.add(key)
                message = f"cannot be combined with `{other}`"
                yield OptionError((key,), message, OptionCode.CONFLICT)
        for key, alternatives in _REQUIRES.items():
            if key in given - conflicting and given.isdisjoint(alternatives):
                message = "requires " + " or ".join(f"`{other}`" for other in alternatives)
                yield OptionError((key,), message, OptionCode.MISSING_KEY)
        for path, name in self.written_triggers():
            verb = verb_of(name)  # An event may also be written as text: "logs elected".
            yield from _check_pattern(verb, name.removeprefix(f"{verb} "), path)

    def trigger_names(self) -> list[str]:
        """Return the triggers in the form in which drivers report them."""
        names = [name for _, name in self.written_triggers()]
        return [name.lower() if verb_of(name) in OF_CORES else name for name in names]

    def written_triggers(self) -> Iterator[tuple[OptionPath, str]]:
        """Yield the path of each trigger, and its text as the user spelled it."""
        triggers = self.trigger if isinstance(self.trigger, list) else [self.trigger]
        for index, one in enumerate(triggers):
            path: OptionPath = ("trigger", index) if triggers is self.trigger else ("trigger",)
            if isinstance(one, str):
                yield path, one
            elif one:
                yield from (((*path, verb), f"{verb} {it}") for verb, it in one.given())


SCHEDULE_KEYS = frozenset(ScheduleOptions.__struct_fields__)
_EXCLUSIVE = (
    ("at", "trigger"),
    ("every", "trigger"),
    ("interval", "at"),
    ("interval", "not_before"),
)
_REQUIRES = {
    "trigger_delay": ("trigger",),
    "not_before": ("trigger",),
    "duration": ("at", "trigger"),
    "every": ("at",),
}


def moments(options: Mapping[str, Any]) -> list[str]:
    """Return the trigger names of a fault whose options are valid.

    >>> moments({"trigger": ["leader", {"sends": "Install"}, {"creates": "*.snap"}]})
    ['leader', 'sends install', 'creates *.snap']
    """
    if "trigger" not in options:
        return []
    return convert_options(ScheduleOptions, {"trigger": options["trigger"]}).trigger_names()


def verb_of(moment: str) -> str:
    """The verb that a moment begins with; "" for a role, a state or a change of members."""
    verb, _, what = moment.partition(" ")
    return verb if what and verb in (*OF_CORES, *OF_PROGRAMS) else ""


def check_triggers(options: Mapping[str, Any], system: System) -> Iterator[OptionError]:
    """Yield an error for each trigger in a fault's valid options that cannot occur in `system`."""
    if "trigger" in options:
        schedule = convert_options(ScheduleOptions, {"trigger": options["trigger"]})
        for path, name in schedule.written_triggers():
            if why := why_never(name, system):
                yield OptionError(path, why, OptionCode.UNSUPPORTED)


def why_never(moment: str, system: System) -> str:
    """Why this moment cannot come in this system; "" where it can."""
    verb, names = verb_of(moment), _names(system)
    if not verb:
        words = {*system.roles, *system.capabilities.states, *((ADDED, REMOVED) if names else ())}
        if moment in words:
            return ""
        hint = nearest(moment, words) if words else "try {logs: PATTERN} or {creates: FILE}"
        for verb, known in names.items():
            if moment.lower() in map(str.lower, known):
                hint = f"did you mean {{{verb}: {moment}}}?"
                break
        return f"no node of {system.name!r} ever says {moment!r}: {hint}"
    able = (
        (SENDS, RECEIVES, *OF_PROGRAMS)
        if isinstance(system, StdioSystem)
        else (*names,) or OF_PROGRAMS
    )
    if verb not in able:
        return f"`{verb}` cannot be seen in {system.name!r}: use {nearest('', able)}"
    what = moment.removeprefix(f"{verb} ")
    if names and what.lower() not in (RARE, *map(str.lower, names[verb])):
        return f"no node of {system.name!r} ever {moment}: {nearest(what.title(), names[verb])}"
    return ""


def moments_of(built: System) -> list[Any]:
    """The values for `trigger` that are worth drawing for this system. Some come several times, so
    that a few roles are drawn as often as many types of messages."""
    kinds: list[Sequence[Any]] = [sorted(_changing(built)), sorted(built.capabilities.states)]
    if names := _names(built):
        if "add-node" in built.supports:
            kinds[0] = [*kinds[0], ADDED, REMOVED]
        kinds.append([{verb: name} for verb in (SENDS, RECEIVES) for name in names[verb]])
        kinds.append([{PERSISTS: name} for name in names[PERSISTS]])
        kinds += [rare_moments(built), [{RECEIVES: RARE}]]
    else:
        kinds += [[{CREATES: "*"}, {WRITES: "*"}], [{LOGS: pattern} for pattern in LOGGED]]
    most = max(map(len, kinds))
    return [one for kind in kinds if kind for one in [*kind] * round(most / len(kind))]


def rare_moments(built: System) -> list[Any]:
    """The values for `trigger` that stand for whatever the nodes of this system seldom do."""
    names = _names(built)
    return [{verb: RARE} for verb, types in names.items() if types]


def _names(system: System) -> dict[str, list[str]]:
    """Return the message and record types that each verb accepts; empty for programs."""
    if not isinstance(system, StateMachineSystem):
        return {}
    messages, records = (
        sorted({one.__name__ for one in types_in(union) if hasattr(one, "__name__")})
        for union in (system.message, system.record)
    )
    return {SENDS: messages, RECEIVES: messages, PERSISTS: records and [*records, SNAPSHOT]}


def _changing(built: System) -> set[str]:
    """The roles that nodes may come to have. The only node of a service always has the same."""
    if not (isinstance(built, ExternalSystem) and built.services):
        return {*built.roles}
    several = [nodes[0] for nodes in built.services.values() if len(nodes) > 1]
    return {role for node in several for role in built.service_of(node).roles}


class Awaited:
    """The moments that a run's faults wait for, for whoever watches nodes. Each one that comes goes
    to `tell`: the node, the moment, and what happened in words ("creates 7.snap")."""

    def __init__(self, awaited: Iterable[str], tell: Callable[[NodeId, str, str], object]) -> None:
        self._moments, self._tell = dict.fromkeys(awaited), tell
        self._times = Counter[tuple[str, str]]()  # of each type, where a fault waits for rare ones
        self._heard: dict[NodeId, str] = {}  # the type of the last message that each node received
        self._unfinished: dict[NodeId, bytes] = {}  # the last line of each log
        self._patterns: dict[str, LogPattern] = {}

    def has(self, *verbs: str) -> bool:
        """Whether a fault waits for a moment with one of these verbs."""
        return any(verb_of(moment) in verbs for moment in self._moments)

    def member(self, node: NodeId, change: str) -> None:
        """A node was ADDED to the members, or REMOVED."""
        if change in self._moments:
            self._tell(node, change, f"is {change.removeprefix('member-')} as a member")

    def named(self, node: NodeId, verb: str, name: str) -> None:
        """A node SENDS, RECEIVES or PERSISTS something of the type with this name. A record is
        rare also where it seldom follows the last message: a snapshot from another node, say."""
        if verb == RECEIVES:
            self._heard[node] = name
        if (moment := f"{verb} {name.lower()}") in self._moments:
            self._tell(node, moment, f"{verb} {name}")
        if (rare := f"{verb} {RARE}") in self._moments:
            kind = moment, self._heard.get(node, "") if verb == PERSISTS else ""
            self._times[kind] += 1
            if self._times[kind] in SELDOM:
                self._tell(node, rare, f"{verb} {name}")

    def effect(self, node: NodeId, effect: Effect) -> None:
        """A node carries out an effect."""
        if isinstance(effect, Send):
            self.named(node, SENDS, type(effect.message).__name__)
        elif isinstance(effect, Persist | Snapshot | Compact):
            self.named(node, PERSISTS, type(effect.record).__name__)
            if not isinstance(effect, Persist):
                self.named(node, PERSISTS, SNAPSHOT)

    def file(self, node: NodeId, path: str, *, is_new: bool) -> None:
        """A file has changed, at this path from the node's data folder. One that `is_new` was
        created or renamed into place. A glob fits the whole path, or the file's name."""
        for moment, verb, glob in self._with((CREATES, WRITES) if is_new else (WRITES,)):
            if fnmatchcase(path, glob) or fnmatchcase(path.rpartition("/")[2], glob):
                self._tell(node, moment, f"{verb} {shortened(path, LONGEST)}")

    def log(self, node: NodeId, more: bytes) -> None:
        """A node's log has grown by these bytes. Only whole lines count. Raises PatternTimeout."""
        *lines, rest = (self._unfinished.get(node, b"") + more).split(b"\n")
        self._unfinished[node] = rest[:LINE]
        for moment, _, pattern in self._with((LOGS,)):
            if pattern not in self._patterns:
                self._patterns[pattern] = LogPattern(pattern)
            search = self._patterns[pattern].search
            found = (search(line.decode(errors="replace")) for line in lines)
            if (match := next((text for text in found if text is not None), None)) is not None:
                self._tell(node, moment, f"logs {shortened(match, LONGEST)!r}")

    def _with(self, verbs: Sequence[str]) -> Iterator[tuple[str, str, str]]:
        for moment in self._moments:
            verb, _, what = moment.partition(" ")
            if verb in verbs and what:
                yield moment, verb, what
