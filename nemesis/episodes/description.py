"""Describe the episodes of a plan in plain sentences, for `weaklink validate --explain`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import NO_FAULT, ComponentSpec, Plan
from weaklink.nemesis.episodes.expansion import find_standard_episodes
from weaklink.nemesis.episodes.summaries import EPISODE_SUMMARIES
from weaklink.nemesis.episodes.visits import EpisodeVisit, group_episodes, list_visits
from weaklink.nemesis.targets import BUSIEST, TARGET_KEYS, TOGETHER


def describe_episodes(plan: Plan, system: System | None, *, verbose: bool = False) -> Iterator[str]:
    """Yield the lines about a valid plan's episodes. `system` is None if it is not imported.

    A standard episode gets a sentence in place of its faults, unless `verbose` is set.
    """
    if system is None:
        yield "The episodes depend on your system, which is not imported until the plan runs."
        return
    visits = list_visits(plan, system)
    episodes = group_episodes(plan.nemesis)
    yield f"The test has {pluralize(len(episodes), 'episode')}:"
    width = max(len(name) for name, _ in episodes)
    summarized = set() if verbose else find_standard_episodes(plan, system) & set(EPISODE_SUMMARIES)
    for name, entries in episodes:
        targets = [visit.target_text for visit in visits if visit.name == name]
        if name in summarized:
            text = EPISODE_SUMMARIES[name]
        else:
            text = _describe_steps([plan.nemesis[index] for index in entries], targets)
        yield f"  {name:{width}}  {text}"
    if len(visits) > len(episodes):
        yield (
            "Some episodes are aimed at several nodes in turn. Each turn is called a visit, and "
            f"all episodes together have up to {len(visits)} visits."
        )
    if summarized:
        if any(BUSIEST in visit.target_text for visit in visits):
            yield "The nodes report no roles, so the busiest one is treated as the leader."
        yield "A failover is the time that the other nodes need to take over from a lost one."
        yield "Add -v to see the faults of each episode, with their nodes and durations."
    yield from _explain_steps([visit for visit in visits if visit.name not in summarized])
    yield "The faults are healed after each episode, and the system must then answer again."
    time_limit = format_duration(plan.time_limit)
    yield f"If all episodes are over within {time_limit}, they are repeated until then."
    for name, reason in plan.excluded_episodes.items():
        yield f"The episode {name} is excluded: {reason}"
    for name, reason in plan.unavailable_episodes.items():
        yield f"The episode {name} cannot run in full, which is a gap: {reason}"


def _describe_steps(steps: Sequence[ComponentSpec], targets: Sequence[str]) -> str:
    faults = ", then ".join(
        _describe_fault(step, is_first=index == 0) for index, step in enumerate(steps)
    )
    named = list(filter(None, targets))
    return f"on {join_with_conjunction(named, 'and')}: {faults}" if named else faults


def _explain_steps(visits: Sequence[EpisodeVisit]) -> Iterator[str]:
    """Yield what a reader needs to know about the targets and the options of these visits."""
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
