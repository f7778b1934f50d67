"""Triggers: the events that a fault can wait for.

A trigger is a string. It names a role ("leader"), a state that a node enters ("joining"), a
membership change ("member-added"), or a verb and its subject ("sends installsnapshot", "creates
*.snap"). Drivers watch only for the triggers that the plan names, and report them to the generator
as observations with f "state".

A trigger may also select nodes or links. Nodes still report all its events, and the `RoleTracker`,
which knows the roles, applies its `TriggerFilter`.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from posixpath import dirname
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType

from weaklink.harness.base.errors import suggest_spelling, truncate_middle
from weaklink.harness.base.file_globs import generalize_path
from weaklink.harness.base.log_patterns import ANSI_COLOR, LogPattern
from weaklink.harness.base.options import (
    Duration,
    OptionCode,
    OptionError,
    OptionPath,
    Options,
    PositiveDuration,
    convert_options,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.state_machine import (
    CompactWal,
    Effect,
    Persist,
    PersistSnapshot,
    Send,
)
from weaklink.harness.interfaces.stdio_node import StdioSystem
from weaklink.harness.interfaces.system import StateMachineSystem, System, union_members
from weaklink.nemesis.runtime.file_operations import (
    CREATES,
    DELETES,
    RARE,
    RENAMES,
    SYNCS,
    FileOperation,
    matches_glob,
)
from weaklink.nemesis.runtime.link_selector import LinkSelector, extract_selection

# The subject is a message or record type.
SENDS = "sends"
RECEIVES = "receives"
PERSISTS = "persists"
# The subject is a regular expression or a glob.
LOGS = "logs"
WRITES = "writes"
STATE_MACHINE_VERBS = (SENDS, RECEIVES, PERSISTS)
HOLDING_VERBS = (SYNCS, RENAMES, CREATES, DELETES)  # The node waits for the fault.
FILE_VERBS = (*HOLDING_VERBS, WRITES)
PROGRAM_VERBS = (LOGS, *FILE_VERBS)
REPORTS = "reports"  # The subject is a role, a state or a membership change.
MEMBER_ADDED = "member-added"
MEMBER_REMOVED = "member-removed"
SNAPSHOT = "Snapshot"  # Matches every PersistSnapshot and CompactWal, whatever its record type.
# The subject `rare` matches the 1st, 2nd, 4th, 8th and 16th occurrence of each type of message
# or record. For files, see `TriggerSet._omit_common`.
RARE_OCCURRENCES = (1, 2, 4, 8, 16)
END_SUFFIX = ".end"  # After the label in `follows`.

# Typical log lines for snapshots, elections and membership changes.
COMMON_LOG_PATTERNS = (
    r"(?i)snapshot|compact|checkpoint|rewrit|\bsaving\b",
    r"(?i)\belect|leader|primary|master|promot|failover",
    r"(?i)\bjoin|member|\b(re)?sync|catch.?up|recover",
)
MAX_EXCERPT_LENGTH = 80  # Longer file names and log matches are truncated in descriptions.
MAX_LINE_BYTES = 1 << 16  # Bounds the buffer for an unterminated line, such as a progress bar.


EventPattern = Annotated[str, Meta(min_length=1)]


class TriggerEvent(LinkSelector):
    """An event at a node that triggers a fault. Exactly one event is required.

    Attributes:
        sends: The type of a message that the node sends, or `rare`.
        receives: The type of a message that the node receives, or `rare`.
        persists: The type of a record that the node writes to disk, or `rare`.
        logs: A regular expression that matches a line of the node's log.
        creates: A glob that matches a new file, relative to the node's data directory, or `rare`.
        writes: A glob that matches a modified file, relative to the node's data directory.
        syncs: A glob that matches a file or directory that the node is about to sync.
        renames: A glob that matches the old or new name of a file that the node renames.
        deletes: A glob that matches a file or directory that the node deletes.
        reports: A role, a state or a membership change, such as `leader`.
    """

    sends: EventPattern | UnsetType = UNSET
    receives: EventPattern | UnsetType = UNSET
    persists: EventPattern | UnsetType = UNSET
    logs: EventPattern | UnsetType = UNSET
    creates: EventPattern | UnsetType = UNSET
    writes: EventPattern | UnsetType = UNSET
    syncs: EventPattern | UnsetType = UNSET
    renames: EventPattern | UnsetType = UNSET
    deletes: EventPattern | UnsetType = UNSET
    reports: EventPattern | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error unless exactly one event is given, and for each invalid pattern."""
        if len(events := self.specified_events()) != 1:
            message = (
                "expected exactly one event, such as {sends: InstallSnapshot}; "
                "use a list for several"
            )
            yield OptionError((), message)
        for verb, pattern in events:
            yield from _check_pattern(verb, pattern, (verb,))

    def specified_events(self) -> list[tuple[str, str]]:
        """Return `(verb, pattern)` for each event that is set, such as `("logs", "elected")`."""
        verbs = (*STATE_MACHINE_VERBS, *PROGRAM_VERBS, REPORTS)
        return [(verb, pattern) for verb in verbs if (pattern := getattr(self, verb))]


def _check_pattern(verb: str, pattern: str, path: OptionPath) -> Iterator[OptionError]:
    """Yield an error at `path` if a trigger's regular expression or file glob is invalid.

    `verb` is the kind of trigger: `pattern` is a regular expression for "logs", and a glob for
    the FILE_VERBS.
    """
    if verb == LOGS:
        try:
            re.compile(pattern)
        except (re.error, OverflowError, RecursionError) as error:
            message = f"{pattern!r} is not a regular expression: {error}"
            yield OptionError(path, message)
    if verb in FILE_VERBS and pattern.startswith(("/", "{data}", "./", "../")):
        message = f"expected a path relative to the data directory, got {pattern!r}"
        yield OptionError(path, message)


Trigger = EventPattern | TriggerEvent
FailoverMultiple = Annotated[float, Meta(ge=0.01, le=100)]
LINK_DELAY = "link_delay"  # In the request that starts a fault: the delay that an episode measured.
AwaitedEffect = Literal["snapshot", "split-write"]


class ScheduleOptions(Options):
    """When a fault is injected: at random intervals, at fixed times, or on a trigger.

    Attributes:
        episode: The name of the episode that the fault is part of. Any times then count from the
            episode's start. Without a schedule, its `duration` counts from when the other nodes
            serve without its targets.
        interval: The mean time between a start and a stop, and until the next start. The default
            is the plan's `nemesis_interval`. With a `trigger`, the mean rest between injections.
        at: The time of the first injection, from the start of the run.
        duration: How long the fault lasts once it is applied. Requires `at`, `every`, `trigger`,
            `follows` or `episode`. Without it, a single injection lasts to its `until`, or to the
            run's end, and a fault of an episode lasts a second. With 0s, the next fault of an
            episode follows at once.
        every: The time between the starts of two injections, and by default until the first.
        trigger: The event that starts the fault: a node takes a role (`leader`), enters a state
            (`joining`) or does something (`{sends: InstallSnapshot}`). `{sends: Ack, targets:
            tail}` selects the node. A list means any of its entries.
        trigger_delay: The time between the trigger, or else `follows`, and the injection.
        not_before: Inject only once, on the first trigger at or after this time.
        until: The time at which the fault is healed, and after which it is not injected again.
        label: A name by which later faults refer to this one, in `follows`, `nodes(LABEL)` and
            `heals`.
        follows: Inject only once, after the fault with this label has started, or with `LABEL.end`,
            after it has ended. With a `trigger`, wait for the first event from then on.
        trigger_timeout: How long a fault that `follows` another waits for its trigger, before it
            is injected without one.
        failovers: In an episode without schedules, the fault waits for no failover, and lasts
            this multiple of the time that one has taken. Before the first, it lasts `duration`.
        awaits: In such an episode, the fault lasts until the files of a live program show this,
            but at most for `duration`: a `snapshot` of the other nodes, or a `split-write` of its
            own nodes, which a power failure can tear.
    """

    episode: str | UnsetType = UNSET
    interval: PositiveDuration | UnsetType = UNSET
    at: Duration | UnsetType = UNSET
    duration: Duration | UnsetType = UNSET
    every: PositiveDuration | UnsetType = UNSET
    trigger: Trigger | Annotated[list[Trigger], Meta(min_length=1)] | UnsetType = UNSET
    trigger_delay: Duration | UnsetType = UNSET
    not_before: Duration | UnsetType = UNSET
    until: PositiveDuration | UnsetType = UNSET
    label: str | UnsetType = UNSET
    follows: str | UnsetType = UNSET
    trigger_timeout: PositiveDuration | UnsetType = UNSET
    failovers: FailoverMultiple | UnsetType = UNSET
    awaits: AwaitedEffect | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield errors for conflicting or missing schedule keys, and for invalid triggers."""
        given = {key for key in SCHEDULE_KEYS if getattr(self, key) is not UNSET}
        conflicting = set()
        for key, other in _EXCLUSIVE_KEYS:
            if {key, other} <= given:
                conflicting.add(key)
                message = f"cannot be combined with `{other}`"
                yield OptionError((key,), message, OptionCode.CONFLICT)

        for key, alternatives in _REQUIRED_KEYS.items():
            if key in given - conflicting and given.isdisjoint(alternatives):
                message = "requires " + " or ".join(f"`{other}`" for other in alternatives)
                if key == "duration" and "interval" in given:
                    message += ". `interval` chooses random durations, so replace it with `every`"
                yield OptionError((key,), message, OptionCode.MISSING_KEY)

        yield from self._check_pacing(given)
        if self.trigger_timeout and not {"follows", "trigger"} <= given:
            message = "requires `follows` and `trigger`"
            yield OptionError(("trigger_timeout",), message, OptionCode.MISSING_KEY)
        for key, word in (("label", self.label), ("episode", self.episode)):
            if word is not UNSET and not re.fullmatch(r"[\w-]+", word):
                yield OptionError((key,), "expected only letters, digits, hyphens and underscores")
        if self.until and self.until <= (self.start_time or self.not_before or 0):
            message = "must be later than the first injection"
            yield OptionError(("until",), message, OptionCode.OUT_OF_RANGE)
        for path, name, _ in self.written_triggers():
            verb = trigger_verb(name)  # An event may also be written as text: "logs elected".
            yield from _check_pattern(verb, name.removeprefix(f"{verb} "), path)

    def _check_pacing(self, given: set[str]) -> Iterator[OptionError]:
        if self.is_paced:
            if "until" in given:
                message = "in an episode, requires a schedule such as `at`"
                yield OptionError(("until",), message, OptionCode.MISSING_KEY)
            return
        for key in sorted(given & {"failovers", "awaits"}):
            message = "applies only in an episode without schedules"
            yield OptionError((key,), message, OptionCode.CONFLICT)
        if self.duration == 0:
            message = "must be longer than 0s, except in an episode without schedules"
            yield OptionError(("duration",), message, OptionCode.OUT_OF_RANGE)

    @property
    def is_paced(self) -> bool:
        """Whether the fault has no schedule, because its episode follows the system's service."""
        has_start = any(getattr(self, key) is not UNSET for key in START_KEYS)
        return self.episode is not UNSET and not has_start

    @property
    def start_time(self) -> int | None:
        """The time of the first injection in nanoseconds, or None if it is not fixed."""
        if self.at is not UNSET:
            return self.at
        return self.every or None

    @property
    def is_random(self) -> bool:
        """Whether the fault recurs at random times."""
        waits = self.trigger is not UNSET or self.follows is not UNSET or self.episode is not UNSET
        return self.start_time is None and not waits

    def written_triggers(self) -> Iterator[tuple[OptionPath, str, Mapping[str, Any]]]:
        """Yield each trigger's location, its event as the user spelled it, and its selection."""
        triggers = self.trigger if isinstance(self.trigger, list) else [self.trigger]
        for index, trigger in enumerate(triggers):
            path: OptionPath = ("trigger", index) if triggers is self.trigger else ("trigger",)
            if isinstance(trigger, str):
                yield path, trigger, {}
            elif trigger:
                for verb, subject in trigger.specified_events():
                    text = subject if verb == REPORTS else f"{verb} {subject}"
                    yield (*path, verb), text, extract_selection(trigger)


SCHEDULE_KEYS = frozenset(ScheduleOptions.__struct_fields__)
START_KEYS = frozenset({"at", "every", "interval", "trigger", "follows"})  # Each starts a fault.
_EXCLUSIVE_KEYS = (
    ("at", "trigger"),
    ("every", "trigger"),
    ("interval", "at"),
    ("interval", "every"),
    ("interval", "not_before"),
    ("at", "follows"),
    ("every", "follows"),
    ("interval", "follows"),
    ("not_before", "follows"),
)
_REQUIRED_KEYS = {
    "trigger_delay": ("trigger", "follows"),
    "not_before": ("trigger",),
    "duration": ("at", "every", "trigger", "follows", "episode"),
}


def parse_triggers(options: Mapping[str, Any]) -> list[str]:
    """Return the events that start a fault, as normalized strings, from its valid options.

    >>> parse_triggers({"trigger": ["leader", {"sends": "InstallSnapshot"}, {"creates": "*.snap"}]})
    ['leader', 'sends installsnapshot', 'creates *.snap']
    """
    if "trigger" not in options:
        return []
    schedule = convert_options(ScheduleOptions, {"trigger": options["trigger"]})
    return [normalize_trigger(text) for _, text, _ in schedule.written_triggers()]


def normalize_trigger(text: str) -> str:
    """Return the name under which drivers report an event, such as "sends vote"."""
    return text.lower() if trigger_verb(text) in STATE_MACHINE_VERBS else text


def get_trigger_name(event: Op) -> str:
    """Return the trigger that a "role" or "state" observation fires."""
    return str(event.value[0] if event.f == "role" else event.value)


def describe_event(event: Op) -> str:
    """Say what the node of a "role" or "state" observation did, such as "becomes leader"."""
    if event.f == "role":
        return f"becomes {get_trigger_name(event)}"
    return str(event.observed or f"says {get_trigger_name(event)}")


def describe_file_operation(operation: FileOperation) -> str:
    """Say what a node does to a file, such as "renames 7.tmp to 7.snap"."""
    paths = filter(None, (operation.old_path, operation.path))
    subject = " to ".join(truncate_middle(path, MAX_EXCERPT_LENGTH) for path in paths)
    return f"{operation.verb} {subject}"


def trigger_verb(trigger: str) -> str:
    """Return a fault trigger's leading verb, such as "sends" or "logs".

    The result is "" if the trigger names a role, a state or a membership change.
    """
    verb, _, subject = trigger.partition(" ")
    return verb if subject and verb in (*STATE_MACHINE_VERBS, *PROGRAM_VERBS) else ""


def check_triggers(options: Mapping[str, Any], system: System) -> Iterator[OptionError]:
    """Yield an error for each trigger in a fault's valid options that cannot occur in `system`."""
    if "trigger" in options:
        schedule = convert_options(ScheduleOptions, {"trigger": options["trigger"]})
        for path, name, _ in schedule.written_triggers():
            if reason := impossible_trigger_reason(name, system):
                yield OptionError(path, reason, OptionCode.UNSUPPORTED)


def impossible_trigger_reason(trigger: str, system: System) -> str:
    """Return why `trigger` can never occur in `system`, or "" if it can."""
    verb = trigger_verb(trigger)
    names = _type_names_by_verb(system)
    if not verb:
        reportable = {*system.roles, *system.capabilities.states}
        if names:
            reportable |= {MEMBER_ADDED, MEMBER_REMOVED}
        if trigger in reportable:
            return ""

        hint = (
            suggest_spelling(trigger, reportable)
            if reportable
            else "try {logs: PATTERN} or {creates: FILE}"
        )
        for verb, type_names in names.items():
            if trigger.lower() in map(str.lower, type_names):
                hint = f"did you mean {{{verb}: {trigger}}}?"
                break
        return f"no node of {system.name!r} reports the role or state {trigger!r}: {hint}"

    supported_verbs = (
        (SENDS, RECEIVES, *PROGRAM_VERBS)
        if isinstance(system, StdioSystem)
        else tuple(names) or PROGRAM_VERBS
    )
    if verb not in supported_verbs:
        return (
            f"`{verb}` triggers are not supported for {system.name!r}: use "
            f"{suggest_spelling('', supported_verbs)}"
        )

    subject = trigger.removeprefix(f"{verb} ")
    if names and subject.lower() not in (RARE, *map(str.lower, names[verb])):
        hint = suggest_spelling(subject.title(), names[verb])
        return f"no node of {system.name!r} ever {trigger}: {hint}"
    return ""


def candidate_triggers(system: System) -> list[Any]:
    """Return the list from which the fuzzer samples a fault's `trigger` for `system`.

    A trigger is an event that starts a fault, such as a node becoming leader or sending a message.
    The list contains duplicates, so that each category of trigger is about equally likely.
    Otherwise the many message types would crowd out the few roles.
    """
    groups: list[Sequence[Any]] = [
        sorted(_changeable_roles(system)),
        sorted(system.capabilities.states),
    ]
    if names := _type_names_by_verb(system):
        if "add-node" in system.supports:
            groups[0] = [*groups[0], MEMBER_ADDED, MEMBER_REMOVED]
        groups.append([{verb: name} for verb in (SENDS, RECEIVES) for name in names[verb]])
        groups.append([{PERSISTS: name} for name in names[PERSISTS]])
        groups += [rare_triggers(system), [{RECEIVES: RARE}]]
    else:
        groups += [
            [{CREATES: "*"}, {WRITES: "*"}],
            [{LOGS: pattern} for pattern in COMMON_LOG_PATTERNS],
        ]

    max_size = max(map(len, groups))
    candidates: list[Any] = []
    for group in filter(None, groups):
        copies = round(max_size / len(group))
        candidates += list(group) * copies
    return candidates


def rare_triggers(system: System) -> list[Any]:
    """Return the fault triggers that fire on rare events, such as `{"sends": "rare"}`.

    A `rare` trigger fires on a few early occurrences of each message or record type, so it favors
    uncommon types. The result has one trigger for each verb (sends, receives, persists) that
    `system` supports.
    """
    names = _type_names_by_verb(system)
    return [{verb: RARE} for verb, types in names.items() if types]


def _type_names_by_verb(system: System) -> dict[str, list[str]]:
    """Return the type names that "sends", "receives" and "persists" triggers can name.

    The result is keyed by verb, and is empty unless `system` consists of state machines.
    """
    if not isinstance(system, StateMachineSystem):
        return {}
    messages, records = (
        sorted({cls.__name__ for cls in union_members(union) if hasattr(cls, "__name__")})
        for union in (system.message, system.record)
    )
    return {SENDS: messages, RECEIVES: messages, PERSISTS: records and [*records, SNAPSHOT]}


def _changeable_roles(system: System) -> set[str]:
    """Return the roles, such as leader, that a node can take on during a run."""
    if not (isinstance(system, ExternalSystem) and system.services):
        return set(system.roles)
    replicated = [nodes[0] for nodes in system.services.values() if len(nodes) > 1]
    return {role for node in replicated for role in system.service_of(node).roles}


class TriggerSet:
    """Matches events at nodes against the triggers that a run's faults wait for.

    On each match, `on_trigger` is called with the node, the trigger, and a description of the
    event, such as "creates 7.snap". For a message or a record, a fourth argument is the peer.
    """

    def __init__(self, triggers: Iterable[str], on_trigger: Callable[..., object]) -> None:
        self._triggers = dict.fromkeys(triggers)
        self._on_trigger = on_trigger
        # The number of events of each type. Only counted for `rare` triggers.
        self._occurrences = Counter[tuple[str, str]]()
        # The type of the last message that each node received.
        self._last_received: dict[NodeId, str] = {}
        # The kind of the last operation in each directory, and the pairs that each node has had.
        self._last_file_kinds: dict[tuple[NodeId, str], str] = {}
        self._file_transitions: set[tuple[NodeId, str, str]] = set()
        self._partial_lines: dict[NodeId, bytes] = {}  # The unterminated last line of each log.
        self._patterns: dict[str, LogPattern] = {}

    def has_verb(self, *verbs: str) -> bool:
        """Return whether any fault waits for an event with one of `verbs`, such as "logs"."""
        return any(trigger_verb(trigger) in verbs for trigger in self._triggers)

    def list_triggers(self, *verbs: str) -> list[str]:
        """Return the awaited triggers that have one of `verbs`."""
        return [trigger for trigger, _, _ in self._triggers_with_verbs(verbs)]

    def select_verbs(self, *verbs: str) -> TriggerSet:
        """Return a set with the same callback, and only the triggers that have one of `verbs`."""
        return TriggerSet(self.list_triggers(*verbs), self._on_trigger)

    def on_membership_change(self, node: NodeId, change: str) -> None:
        """Notify the faults that wait for a cluster membership change, if there are any.

        `change` says what happened to `node`: MEMBER_ADDED or MEMBER_REMOVED.
        """
        if change in self._triggers:
            self._on_trigger(node, change, f"is {change.removeprefix('member-')} as a member")

    def on_typed_event(self, node: NodeId, verb: str, type_name: str, peer: NodeId = "") -> None:
        """Fire the fault triggers that match a node's message or disk write.

        `verb` is "sends", "receives" or "persists". `type_name` is the class name of the message or
        of the persisted record. `peer` is the node or client at the other end of a message.

        A `rare` trigger fires on a few early occurrences of each type. Persisted records are
        counted separately for each type of message that the node last received. A snapshot from
        another node is therefore rare even if local snapshots are common.
        """
        if verb == RECEIVES:
            self._last_received[node] = type_name

        trigger = f"{verb} {type_name.lower()}"
        if trigger in self._triggers:
            self._on_trigger(node, trigger, f"{verb} {type_name}", peer)

        rare = f"{verb} {RARE}"
        if rare in self._triggers:
            cause = self._last_received.get(node, "") if verb == PERSISTS else ""
            key = (trigger, cause)
            self._occurrences[key] += 1
            if self._occurrences[key] in RARE_OCCURRENCES:
                self._on_trigger(node, rare, f"{verb} {type_name}", peer)

    def on_effect(self, node: NodeId, effect: Effect) -> None:
        """Fire the fault triggers that match an action of a node's state machine.

        An `effect` that sends a message can fire `sends` triggers. An `effect` that writes to disk
        can fire `persists` triggers.
        """
        if isinstance(effect, Send):
            self.on_typed_event(node, SENDS, type(effect.message).__name__, effect.to)
        elif isinstance(effect, Persist | PersistSnapshot | CompactWal):
            self.on_typed_event(node, PERSISTS, type(effect.record).__name__)
            if not isinstance(effect, Persist):
                self.on_typed_event(node, PERSISTS, SNAPSHOT)

    def on_file_operation(self, node: NodeId, operation: FileOperation) -> None:
        """Fire the triggers that match an intercepted sync, rename, creation or deletion."""
        triggers = list(filter(operation.fires, self._triggers))
        for trigger in self._omit_common(triggers, node, operation.verb, operation.path):
            self._on_trigger(node, trigger, describe_file_operation(operation))

    def on_file_change(self, node: NodeId, path: str, *, is_new: bool) -> None:
        """Match a changed file against the `creates` and `writes` triggers.

        `path` is relative to the node's data directory. `is_new` means that the file was created or
        renamed into place. A glob may match the whole path or only the file name.
        """
        verbs = (CREATES, WRITES) if is_new else (WRITES,)
        triggers = [
            trigger
            for trigger, _, glob in self._triggers_with_verbs(verbs)
            if matches_glob(path, glob)
        ]
        for trigger in self._omit_common(triggers, node, verbs[0], path):
            excerpt = truncate_middle(path, MAX_EXCERPT_LENGTH)
            self._on_trigger(node, trigger, f"{trigger_verb(trigger)} {excerpt}")

    def _omit_common(self, triggers: list[str], node: NodeId, verb: str, path: str) -> list[str]:
        """Return the triggers that match a file operation, without `rare` ones unless it is new.

        An operation is new if its kind has not yet followed that of the previous operation in its
        directory. A snapshot from another node is therefore new even if local ones are common.
        Other directories do not count, because independent threads would make every pair occur.
        """
        specific = [trigger for trigger in triggers if trigger.partition(" ")[2] != RARE]
        if specific == triggers:
            return triggers
        kind = f"{verb} {generalize_path(path)}"
        directory = node, dirname(path)
        transition = node, self._last_file_kinds.get(directory, ""), kind
        self._last_file_kinds[directory] = kind
        if transition in self._file_transitions:
            return specific
        self._file_transitions.add(transition)
        return triggers

    def on_log_output(self, node: NodeId, data: bytes) -> None:
        """Match the complete lines in new log output against the `logs` triggers.

        Raises:
            PatternTimeoutError: If matching a pattern takes too long.
        """
        *lines, partial = (self._partial_lines.get(node, b"") + data).split(b"\n")
        self._partial_lines[node] = partial[:MAX_LINE_BYTES]
        texts = [ANSI_COLOR.sub("", line.decode(errors="replace")) for line in lines]
        for trigger, _, pattern in self._triggers_with_verbs((LOGS,)):
            if pattern not in self._patterns:
                self._patterns[pattern] = LogPattern(pattern)
            search = self._patterns[pattern].search
            for text in texts:
                match = search(text)
                if match is not None:
                    excerpt = truncate_middle(match, MAX_EXCERPT_LENGTH)
                    self._on_trigger(node, trigger, f"logs {excerpt!r}")
                    break

    def _triggers_with_verbs(self, verbs: Sequence[str]) -> Iterator[tuple[str, str, str]]:
        """Yield `(trigger, verb, subject)` for each awaited trigger that uses one of `verbs`."""
        for trigger in self._triggers:
            verb, _, subject = trigger.partition(" ")
            if verb in verbs and subject:
                yield trigger, verb, subject
