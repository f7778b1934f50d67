"""Shrink a run of episodes to the visit in which it failed, and to faults on timers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.harness.search.shrink.plan_times import MIN_TIME_LIMIT, floor_to_ms
from weaklink.nemesis.episodes.visits import group_episodes
from weaklink.nemesis.recorded.episodes import (
    RecordedEpisode,
    find_episode_at,
    find_episodes,
    find_origin,
)

EXCERPT_ROUNDS = 3


def list_episode_excerpts(run: FailingRun) -> Iterator[Plan]:
    """Yield plans with only the failing episode, and then with more and more of those before it.

    Each gets the time for several repetitions, within the plan's time limit.
    """
    recorded = find_episodes(run.history)
    if not recorded:
        return
    time = run.failure_time or run.history.end_time
    failing = find_episode_at(recorded, time) or recorded[-1]
    episodes = group_episodes(run.plan.nemesis)
    names = [name for name, _ in episodes]
    last = names.index(failing.header.name)
    spans = [(last, last), (max(0, last - 1), last), (0, last)]
    evidence = [run.history.calls[index] for index in run.counterexample]
    if origin := find_origin(recorded, time, evidence):
        first = names.index(origin.header.name)
        spans.insert(0, (first, first))
    for first, last in dict.fromkeys(spans):
        entries = [index for _, indexes in episodes[first : last + 1] for index in indexes]
        if len(entries) < len(run.plan.nemesis):
            excerpt = _with_faults(run.plan, [run.plan.nemesis[index] for index in entries])
            length = _measure_one_round(recorded, names[first : last + 1])
            time_limit = max(MIN_TIME_LIMIT, floor_to_ms(EXCERPT_ROUNDS * length))
            yield replace(excerpt, time_limit=min(excerpt.time_limit, time_limit))


def _measure_one_round(recorded: Sequence[RecordedEpisode], names: Sequence[str]) -> Nanos:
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
    return replace(plan, nemesis=tuple(faults), excluded_episodes={}, unavailable_episodes={})
