"""Turn the faults that a run applied into plan entries with fixed times and targets."""

from __future__ import annotations

import re
from collections.abc import Mapping
from fnmatch import fnmatchcase
from posixpath import basename, dirname, join
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import MS, US, Nanos, parse_duration, serialize_duration
from weaklink.harness.base.file_globs import generalize_path
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.schema import ComponentSpec, Plan, list_package_names
from weaklink.harness.search.shrink.plan_times import (
    LIVE_MARGIN,
    TRIGGER_SLACK,
    floor_to_ms,
    get_fault_start,
)
from weaklink.nemesis.actions import TRIGGER_NODE
from weaklink.nemesis.catalog import CORRUPT_FILE, FaultDuration, get_fault_type
from weaklink.nemesis.recorded.intervals import LEADING_ROLES, is_disturbing, nemesis_events
from weaklink.nemesis.runtime.file_operations import RARE
from weaklink.nemesis.runtime.triggers import (
    FILE_VERBS,
    LINK_DELAY,
    PROGRAM_VERBS,
    SCHEDULE_KEYS,
    parse_triggers,
    trigger_verb,
)
from weaklink.nemesis.targets import (
    GrudgeTarget,
    NodeSetTarget,
    Target,
    decode_target,
    dump_targets,
    name_nodes,
    parse_name,
    parse_targets,
)

SEGMENT_NUMBER = re.compile(r"\b0*\d{1,2}\b")  # A short run fills fewer than a hundred.


class _RecordedInjection(Struct, frozen=True):
    """The start of a fault in a history. `options` repeat its targets and its trigger."""

    invoked_at: Nanos
    applied_at: Nanos
    options: dict[str, Any]


def extract_applied_faults(plan: Plan, history: History) -> tuple[ComponentSpec, ...]:
    """Return plan entries that repeat exactly the faults recorded in `history`.

    Each entry has a fixed time and fixed target nodes. A fault that targeted a role, such as
    "leader", still targets that role.

    In simulation, these entries produce the same history as the original random schedule, so rare
    failures are preserved. In a live run, a burst of requests keeps its schedule.
    """
    entries = dict(zip(list_package_names(plan), plan.nemesis, strict=True))
    bursts = [entries.pop(name) for name in _find_live_bursts(plan, history)]
    faults = [(get_fault_start(burst), burst) for burst in bursts]
    active: dict[str, _RecordedInjection] = {}
    invoke_times: dict[str, Nanos] = {}
    requested_targets: dict[str, Target] = {}  # The alternative that was chosen.
    trigger_times: dict[str, Nanos | None] = {}  # When the fault's trigger occurred.
    trigger_events: dict[str, str] = {}  # What it was, such as "n1 creates 7.snap".
    delays: dict[str, dict[str, str]] = {}

    for op in history.ops:
        if op.process != "nemesis" or not isinstance(op.value, dict):
            continue
        name = str(op.value.get("package") or op.value.get("fault"))
        state = op.value.get("state")
        if state is None:  # This is the invocation of a start or a stop.
            invoke_times[name] = op.time
            requested_targets[name] = decode_target(op.value)
            trigger_times[name] = op.value.get("trigger_time")
            trigger_events[name] = str(op.value.get("trigger", ""))
            delays[name] = _pin_delay(op.value)
        elif state == "installed" and name in entries:
            start = invoke_times.get(name, op.time)
            if name in active:  # The previous stop had nothing to heal.
                faults.append(_make_explicit_fault(entries[name], active.pop(name), start))
            requested = requested_targets.get(name)
            if requested and (
                isinstance(requested, GrudgeTarget) or requested.encode() in LEADING_ROLES
            ):
                targets = dump_targets([requested])
            else:
                targets = _extract_targets(entries[name], op.value)
            trigger = _pin_trigger(
                entries[name], trigger_times.get(name), is_live=not plan.driver.is_simulated
            )
            if trigger:
                trigger |= _name_rare_file(entries[name], trigger_events[name])
            files = _narrow_damaged_files(entries[name], op.value)
            active[name] = _RecordedInjection(
                start, op.time, targets | trigger | files | delays.get(name, {})
            )
        elif op.value.get("is_unconfirmed") and name in entries and not plan.driver.is_simulated:
            # A task that another fault has interrupted may be what caused the failure.
            requested = requested_targets.get(name)
            targets = dump_targets([requested]) if requested and requested.names else {}
            attempt = _RecordedInjection(invoke_times.get(name, op.time), op.time, targets)
            faults.append(_make_explicit_fault(entries[name], attempt, op.time + MS))
        elif state == "healed" and name in active:
            end = invoke_times.get(name, op.time)
            faults.append(_make_explicit_fault(entries[name], active.pop(name), end))

    for name, injection in active.items():
        is_over = _is_instant(entries[name]) and not plan.driver.is_simulated
        end = injection.applied_at + MS if is_over else history.end_time
        faults.append(_make_explicit_fault(entries[name], injection, end))
    return tuple(fault for _, fault in sorted(faults, key=lambda pair: pair[0]))


def get_targets(fault: ComponentSpec) -> tuple[Target, ...]:
    """Return the targets of a fault. A user's fault has none, whatever its options are called."""
    return () if is_import_path(fault.name) else parse_targets(fault.options)


def _is_instant(fault: ComponentSpec) -> bool:
    return get_fault_type(fault.name).duration is FaultDuration.INSTANT


def _find_live_bursts(plan: Plan, history: History) -> list[str]:
    """Return the packages that repeated a request in quick succession, and reached a node with it.

    A burst is meant to hit a short window, such as a join. In another live run, that window
    opens at another time, so the single request that hit it would miss it.
    """
    if plan.driver.is_simulated:
        return []
    events = filter(is_disturbing, nemesis_events(history))
    applied = {event.package or event.kind for event in events}
    return [
        name
        for name, entry in zip(list_package_names(plan), plan.nemesis, strict=True)
        if name in applied
        and _is_instant(entry)
        and {"at", "every", "until"} <= entry.options.keys()
        and parse_duration(entry.options["every"]) < LIVE_MARGIN
    ]


def _pin_delay(request: Mapping[str, Any]) -> dict[str, str]:
    """Return the option for the delay that an episode gave to a fault, if it measured one."""
    return {"delay": serialize_duration(request[LINK_DELAY])} if LINK_DELAY in request else {}


def _make_explicit_fault(
    entry: ComponentSpec, injection: _RecordedInjection, end: Nanos
) -> tuple[Nanos, ComponentSpec]:
    """Return `(start time, plan entry)` for repeating one recorded fault injection."""
    options = omit_keys(entry.options, *SCHEDULE_KEYS, "targets", "delay_failovers")
    options |= injection.options
    duration = serialize_duration(max(1, end - injection.applied_at))
    if "not_before" not in injection.options:  # Otherwise the fault keeps its trigger.
        options["at"] = serialize_duration(injection.invoked_at)
        options["duration"] = duration
    elif "follows" in entry.options:  # Outside a chain, a trigger requires a duration.
        options.setdefault("duration", duration)
    return injection.invoked_at, ComponentSpec(entry.name, options)


def _pin_trigger(
    entry: ComponentSpec, trigger_time: Nanos | None, *, is_live: bool
) -> dict[str, Any]:
    """Return plan options that make a fault fire on the same event as in a past run.

    `entry` is the fault as written in the plan. `trigger_time` is the time of the event that
    triggered the fault. The options keep the trigger, but ignore earlier events.

    The result is empty if a fixed time can replace the trigger. It cannot replace a program's log
    or file activity, because no simulated time passes between two statements. A follow-up fault,
    which fires once, keeps its trigger too: most removals move the election that it follows.
    So does every fault of a live run, whose events come at another time and node in each run.
    """
    if trigger_time is None:
        return {}
    options = {
        name: value
        for name, value in entry.options.items()
        if name in ("trigger", "trigger_delay", "duration")
    }
    verbs = map(trigger_verb, parse_triggers(entry.options))
    if not is_live and any(verb in PROGRAM_VERBS for verb in verbs):
        # The trigger may occur a nanosecond earlier in the next run.
        return {**options, "not_before": serialize_duration(max(0, trigger_time - US))}
    if not is_live and "not_before" not in entry.options:
        return {}
    not_before = max(get_fault_start(entry), floor_to_ms(trigger_time - TRIGGER_SLACK))
    if get_targets(entry) == (NodeSetTarget((parse_name(TRIGGER_NODE),)),):
        options["targets"] = TRIGGER_NODE
    return {**options, "not_before": serialize_duration(not_before)}


def _name_rare_file(entry: ComponentSpec, event: str) -> dict[str, Any]:
    """Return a trigger for the kind of file in `event`, if a `rare` file operation fired it.

    With fewer faults, other operations would be the rare ones.
    """
    triggers = parse_triggers(entry.options)
    if not any(f"{verb} {RARE}" in triggers for verb in FILE_VERBS):
        return {}
    node, verb, *words = event.split(" ")
    if verb not in FILE_VERBS:
        return {}
    path = words[-1]
    glob = generalize_path(basename(path) if "..." in words or "..." in path else path)
    return {"trigger": {verb: glob, "targets": node}} if glob else {}


def _narrow_damaged_files(entry: ComponentSpec, report: dict[str, Any]) -> dict[str, str]:
    """Return plan options that damage the same file as in a recorded run, if it had one."""
    if entry.name != CORRUPT_FILE.name:
        return {}
    evidence = report.get("evidence", {})
    globs = {
        _make_recurring_glob(evidence[node]["file"])
        for node in report["targets"]
        if node in evidence
    }
    glob = globs.pop() if len(globs) == 1 else ""
    allowed = entry.options.get("files", "*")
    if glob and (fnmatchcase(glob, allowed) or fnmatchcase(basename(glob), allowed)):
        return {"files": glob}
    return {}


def _make_recurring_glob(path: str) -> str:
    """Return a glob for the file that takes the place of `path` in another run, or "".

    A log segment keeps its number, which is the same in each run, because a failure may need a
    full segment or the last one. Offsets, times and random names do not recur.

    >>> _make_recurring_glob("s-4f9a01/msgs/3.blk"), _make_recurring_glob("v/snapshot.4521")
    ('s-*/msgs/3.blk', 'v/snapshot.*')
    """
    glob = generalize_path(path)
    name = basename(path)
    if basename(glob) == SEGMENT_NUMBER.sub("*", name, count=1):
        return join(dirname(glob), name)
    return glob


def _extract_targets(entry: ComponentSpec, report: dict[str, Any]) -> dict[str, Any]:
    """Return plan options that aim a fault at the same targets as in a recorded run."""
    if "links" in entry.options:
        return {}
    if groups := report.get("groups"):
        return {"groups": [list(group) for group in groups]}
    if (blocked := report.get("blocked")) and entry.options.get("direction", "both") == "both":
        return {"targets": {node: list(sources) for node, sources in blocked.items()}}
    if nodes := report.get("targets"):
        return dump_targets([NodeSetTarget(name_nodes(nodes))])
    return {}


def omit_keys(options: Mapping[str, Any], *names: str) -> dict[str, Any]:
    """Return a copy of `options` without some keys."""
    return {name: value for name, value in options.items() if name not in names}
