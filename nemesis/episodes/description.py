"""Describe the episodes of a plan in plain sentences, for `weaklink validate --explain`."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import NO_FAULT, ComponentSpec, Plan
from weaklink.nemesis.episodes.visits import group_episodes, list_visits
from weaklink.nemesis.targets import BUSIEST, TARGET_KEYS, TOGETHER


def describe_episodes(plan: Plan, system: System | None) -> Iterator[str]:
    """Yield the lines about a valid plan's episodes. `system` is None if it is not imported."""
    if system is None:
        yield "The episodes depend on your system, which is not imported until the plan runs."
        return
    visits = list_visits(plan, system)
    episodes = group_episodes(plan.nemesis)
    yield f"The run has {pluralize(len(episodes), 'episode')}:"
    width = max(len(name) for name, _ in episodes)
    for name, entries in episodes:
        targets = [
            visit.target_text for visit in visits if visit.name == name and visit.target_text
        ]
        faults = ", then ".join(
            _describe_fault(plan.nemesis[index], is_first=index == entries[0]) for index in entries
        )
        where = f"on {join_with_conjunction(targets, 'and')}: " if targets else ""
        yield f"  {name:{width}}  {where}{faults}"
    if len(visits) > len(episodes):
        yield f"An episode runs once for each of its targets, which makes {len(visits)} visits."
    if any(BUSIEST in visit.target_text for visit in visits):
        yield (
            "`busiest` is the node with the most traffic, which is usually the leader. "
            "`second-node` and `third-node` are two other nodes."
        )
    if any(visit.has_schedules for visit in visits):
        yield "The times of a schedule count from the start of each visit."
    if not all(visit.has_schedules for visit in visits):
        yield (
            "A fault that stops or isolates nodes lasts until the other nodes accept a write, and "
            "then for its `duration`."
        )
    yield "After each visit, the faults are healed, and the system must answer requests again."
    yield f"If the episodes take less than {format_duration(plan.time_limit)}, they repeat."
    for name, reason in plan.excluded_episodes.items():
        yield f"The episode {name} is excluded: {reason}"
    for name, reason in plan.unavailable_episodes.items():
        yield f"The episode {name} cannot run in full, which is a gap: {reason}"


def _describe_fault(fault: ComponentSpec, *, is_first: bool) -> str:
    hidden = ("episode", *TARGET_KEYS) if is_first else ("episode",)
    options = [
        f"{key}: {_format_value(value)}"
        for key, value in fault.options.items()
        if key not in hidden
    ]
    name = "no fault" if fault.name == NO_FAULT else fault.name
    return f"{name} ({', '.join(options)})" if options else name


def _format_value(value: object) -> str:
    if isinstance(value, dict) and TOGETHER in value:
        return join_with_conjunction(value[TOGETHER], "and")
    if isinstance(value, list | tuple):
        return join_with_conjunction(list(map(str, value)), "and")
    return str(value).lower() if isinstance(value, bool) else str(value)
