"""Find the events of one live run, what provoked them, and which of them its faults hit."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import groupby, islice
from pathlib import Path
from statistics import median_low
from typing import NamedTuple

from msgspec.structs import replace

from weaklink.harness.analysis.event_coverage import STARTING, AimedFault, NodeMoment
from weaklink.harness.analysis.fault_intervals import FaultInterval, find_fault_intervals
from weaklink.harness.analysis.file_kinds import generalize_path
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.checker import CheckResult
from weaklink.harness.contracts.nemesis import CORRUPT_FILE, ROLE_TARGETS
from weaklink.harness.contracts.system import System, all_node_ids
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.injection.file_operations import SYNCS
from weaklink.harness.injection.triggers import LOGS, parse_triggers, trigger_verb
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.building.resolved_plan import ResolvedPlan
from weaklink.harness.runner.checking.trigger_hits import InjectedFaults, label_fault
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.search.learning.aiming import is_aimed
from weaklink.harness.search.learning.event_names import generalize_log_line
from weaklink.harness.store.file_events import read_file_events
from weaklink.harness.store.learned_events import NO_CAUSE, EventCause, LearnedEvents
from weaklink.harness.store.node_logs import read_all_logs
from weaklink.nemesis.target import split_service

BOOT_TIME = SECOND  # Earlier events are the end of the first start, which no fault can hit.
REACTION_TIME = 2 * SECOND  # How long after its end a fault may still provoke an event.
SAME_MOMENT = 300 * MS
STEADY_SHARE = 0.5  # An event that occurs in this share of a run's seconds needs no fault.
MAX_SYNC_SERIES = 8  # More kinds of file in a row are a pass over the whole directory.
MAX_LOG_LINES = 50_000
MAX_LOG_EVENTS = 1000
_ZERO_DIGITS = str.maketrans("123456789", "0" * 9)


class EventOccurrence(NamedTuple):
    """An event at one node and time."""

    node: NodeId
    time: Nanos
    event: str


class EventCollector:
    """Reads a run's events after its checks, before the files of a passing run are deleted.

    Attributes:
        events: The result, or None if the run records no events or was not checked.
    """

    def __init__(self, plan: Plan) -> None:
        self.events: LearnedEvents | None = None
        self._plan = plan
        self._run_dir: Path | None = None

    def attach(self, options: RunOptions) -> RunOptions:
        """Return `options` with this collector's callbacks, if the plan records its events."""
        if not self._plan.driver_options.get("record_file_events"):
            return options
        return replace(options, on_directory=self._set_directory, on_checked=self._collect)

    def _set_directory(self, run_dir: Path) -> None:
        self._run_dir = run_dir

    def _collect(self, history: History, results: Mapping[str, CheckResult]) -> None:
        if self._run_dir:
            self.events = extract_events(self._plan, history, self._run_dir)


def extract_events(plan: Plan, history: History, run_dir: Path) -> LearnedEvents:
    """Return what the history, the logs and the files of a finished run show about its events."""
    system = ResolvedPlan(plan).system
    nodes = all_node_ids(system)
    faults = InjectedFaults(plan, history, find_fault_intervals(history), system)
    learned = LearnedEvents()

    # What follows damage to a file cannot be provoked, because aimed runs damage none.
    damage_times = [fault.onset for fault, label in faults.intervals if label == CORRUPT_FILE]
    end = min(plan.time_limit, history.end_time, *damage_times)
    lines = _drop_repetitions(_read_log_events(run_dir, nodes, end))
    redundant = find_redundant_events(lines)
    learned.redundant.update(redundant)
    learned.distinct.update({line.event for line in lines} - redundant)

    redact = SecretRedactor(plan).redact
    calls = _drop_repetitions(
        EventOccurrence(call.node, call.time, f"{call.verb} {glob}")
        for call in read_file_events(run_dir)
        if BOOT_TIME < call.time < end and (glob := generalize_path(redact(call.path), nodes))
    )
    _count_sightings(learned, [*lines, *shorten_sync_series(calls)], faults, end)

    hits = faults.find_hits()
    learned.hits.update(hits)
    learned.misses.update(set(_list_aims(faults, system)) - hits)
    return learned


def _read_log_events(
    run_dir: Path, nodes: Collection[NodeId], end: Nanos
) -> Iterator[EventOccurrence]:
    # No pattern contains a digit, so lines that differ only in their digits share the work.
    generalize = cache(partial(generalize_log_line, names=nodes))
    lines = (line for line in read_all_logs(run_dir) if BOOT_TIME < line.time < end)
    patterns = set()
    for line in islice(lines, MAX_LOG_LINES):
        if pattern := generalize(line.text.translate(_ZERO_DIGITS)):
            patterns.add(pattern)
            if len(patterns) > MAX_LOG_EVENTS:
                return
            yield EventOccurrence(line.node, line.time, f"{LOGS} {pattern}")


def _drop_repetitions(occurrences: Iterable[EventOccurrence]) -> list[EventOccurrence]:
    kept = []
    last_times: dict[tuple[NodeId, str], Nanos] = {}
    for occurrence in occurrences:
        key = (occurrence.node, occurrence.event)
        if key not in last_times or occurrence.time - last_times[key] > SAME_MOMENT:
            last_times[key] = occurrence.time
            kept.append(occurrence)
    return kept


def shorten_sync_series(calls: Sequence[EventOccurrence]) -> list[EventOccurrence]:
    """Keep only the first and the last sync where a node syncs many kinds of file in a row.

    Some servers sync every file when they start. Each would otherwise be a separate event, and
    these would take most of the turns. `calls` must be in order of time.
    """
    kept: list[EventOccurrence] = []
    by_node = sorted(calls, key=lambda call: call.node)
    for (_, verb), group in groupby(by_node, lambda call: (call.node, trigger_verb(call.event))):
        for series in _split_at_pauses(group):
            is_long = len({call.event for call in series}) > MAX_SYNC_SERIES
            kept += [series[0], series[-1]] if verb == SYNCS and is_long else series
    return kept


def _split_at_pauses(occurrences: Iterable[EventOccurrence]) -> list[list[EventOccurrence]]:
    parts: list[list[EventOccurrence]] = []
    for occurrence in occurrences:
        if not parts or occurrence.time - parts[-1][-1].time > SAME_MOMENT:
            parts.append([])
        parts[-1].append(occurrence)
    return parts


def find_redundant_events(occurrences: Sequence[EventOccurrence]) -> set[str]:
    """Return the events that occur whenever an earlier event does, and at no other time.

    A series of lines that always come together thus counts as its first line, and the first after
    each pause. `occurrences` must be in order of time.
    """
    by_event = defaultdict(list)
    for occurrence in occurrences:
        by_event[occurrence.event].append(occurrence)

    redundant = set()
    times_by_nodes: dict[tuple[NodeId, ...], list[Sequence[Nanos]]] = defaultdict(list)
    for event, group in by_event.items():
        nodes, times, _ = zip(*sorted(group), strict=True)
        for earlier in reversed(times_by_nodes[nodes]):
            gaps = [abs(time - other) for time, other in zip(times, earlier, strict=True)]
            if median_low(gaps) <= SAME_MOMENT:  # A busy machine adds pauses at random.
                redundant.add(event)
                break
        times_by_nodes[nodes].append(times)
    return redundant


def _count_sightings(
    learned: LearnedEvents,
    occurrences: Sequence[EventOccurrence],
    faults: InjectedFaults,
    end: Nanos,
) -> None:
    """Credit each event to all faults that may have provoked it. Many runs reveal the right one."""
    causes = [
        (fault, EventCause(label, _describe_target(fault, faults)))
        for fault, label in faults.intervals
        if fault.onset < end
    ]
    learned.causes.update([NO_CAUSE, *(cause for _, cause in causes)])

    seconds = defaultdict(set)
    provoked: set[tuple[NodeMoment, EventCause, Nanos]] = set()
    unprovoked = set()
    for node, time, event in occurrences:
        if faults.roles.is_stopping(node, time):  # No other fault can interrupt a shutdown.
            continue
        moment = faults.roles.find_moment(event, node, time)
        if stop := faults.roles.find_stop(node, time):
            suspects = [(fault, cause) for fault, cause in causes if fault is stop]
        else:
            seconds[moment].add(time // SECOND)
            suspects = [
                (fault, cause)
                for fault, cause in causes
                if fault.onset <= time <= fault.end + REACTION_TIME
            ]
        provoked.update((moment, cause, fault.onset) for fault, cause in suspects)
        if not suspects:
            unprovoked.add(moment)

    steady = {moment for moment in seconds if len(seconds[moment]) * SECOND >= STEADY_SHARE * end}
    learned.sightings.update((moment, NO_CAUSE) for moment in unprovoked | steady)
    learned.sightings.update(
        (moment, cause) for moment, cause, _ in provoked if moment not in steady
    )


def _describe_target(fault: FaultInterval, faults: InjectedFaults) -> str:
    if split_service(fault.target)[1] == "all":
        return "all"
    roles = {faults.roles.find_role(node, fault.onset) for node in fault.nodes}
    return next((role for role in ROLE_TARGETS if role in roles), "one")


def _list_aims(faults: InjectedFaults, system: System) -> Iterator[AimedFault]:
    """Yield what the plan's faults were aimed at. A starting node is selected by its name."""
    for entry in filter(is_aimed, faults.entries.values()):
        event = parse_triggers(entry.options)[0]
        selection = entry.options["trigger"]["targets"]
        service, role = split_service(selection)
        if selection in all_node_ids(system):
            moment = NodeMoment(event, STARTING, faults.roles.get_service(selection))
        else:
            moment = NodeMoment(event, role if role in ROLE_TARGETS else "", service)
        yield AimedFault(moment, label_fault(entry))
