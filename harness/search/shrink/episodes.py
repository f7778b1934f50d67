"""Shrink a run of episodes to the visit in which it failed, and to faults on timers."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.plan.schema import ComponentSpec, Plan, ShortWaits
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.harness.search.shrink.plan_times import MIN_TIME_LIMIT, floor_to_ms
from weaklink.nemesis.catalog import NodeEffect, get_fault_type
from weaklink.nemesis.recorded.episodes import (
    RecordedEpisode,
    find_episode_at,
    find_episodes,
    find_origin,
)

EXCERPT_ROUNDS = 3  # An excerpt has another timing than the original, so it gets several chances.


def list_episode_excerpts(run: FailingRun) -> Iterator[Plan]:
    """Yield plans with only the episodes that are suspected of the failure, and then with more.

    Each gets the time for several repetitions, within the plan's time limit.
    """
    recorded = find_episodes(run.history)
    if not recorded:
        return
    for names in dict.fromkeys(_list_suspects(run, recorded)):
        faults = [fault for fault in run.plan.nemesis if fault.options["episode"] in names]
        if len(faults) < len(run.plan.nemesis):
            length = _measure_one_round(recorded, names)
            time_limit = max(MIN_TIME_LIMIT, floor_to_ms(EXCERPT_ROUNDS * length))
            excerpt = _with_faults(run.plan, faults)
            yield replace(excerpt, time_limit=min(excerpt.time_limit, time_limit))


def _list_suspects(run: FailingRun, recorded: Sequence[RecordedEpisode]) -> list[frozenset[str]]:
    """Return sets of episodes that may suffice for the failure, the most promising first.

    The damage was done between the evidence for an anomaly and the read that showed it. The first
    crash in that period is its most likely cause.
    """
    time = run.failure_time or run.history.end_time
    failing = find_episode_at(recorded, time) or recorded[-1]
    evidence = [run.history.calls[index] for index in run.counterexample]
    origin = find_origin(recorded, time, evidence) or failing
    names = [episode.header.name for episode in recorded[: recorded.index(failing) + 1]]
    period = names[recorded.index(origin) :]
    crashes = find_crash_episodes(run.plan)
    earlier = names[: names.index(origin.header.name)]
    cause = next((name for name in period if name in crashes), period[0])
    suspects = [[cause], period, period[-1:], earlier[-1:] + period, earlier + period]
    return list(map(frozenset, suspects))


def find_crash_episodes(plan: Plan) -> set[str]:
    """Return the names of the episodes that stop a node."""
    return {
        fault.options["episode"]
        for fault in plan.nemesis
        if get_fault_type(fault.name, fault.options).node_effect is NodeEffect.DOWN
    }


def _measure_one_round(recorded: Sequence[RecordedEpisode], names: Collection[str]) -> Nanos:
    """Return how long the visits of some episodes took, before they began to repeat."""
    return sum(
        episode.end - episode.start
        for episode in recorded
        if episode.header.name in names and episode.header.number <= episode.header.total
    )


def replace_episodes_with_timers(run: FailingRun) -> Plan:
    """Return a plan that injects the faults of a run at their times, without checks in between."""
    end = max((episode.end for episode in find_episodes(run.history)), default=run.plan.time_limit)
    plan = _with_faults(run.plan, extract_applied_faults(run.plan, run.history))
    return replace(plan, time_limit=floor_to_ms(end) + MS)


def _with_faults(plan: Plan, faults: Sequence[ComponentSpec]) -> Plan:
    """Return a plan with other faults. It may pass, so its waits have their full length again."""
    return replace(
        plan,
        nemesis=tuple(faults),
        excluded_episodes={},
        unavailable_episodes={},
        short_waits=ShortWaits(),
    )
