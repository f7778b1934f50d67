"""Select short excerpts of a live run's faults, because there is time for only a dozen runs."""

from __future__ import annotations

from itertools import pairwise

from msgspec.structs import replace

from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.shrink.explicit_faults import get_targets
from weaklink.harness.search.shrink.failing_run import FailingRun, get_failure_time
from weaklink.harness.search.shrink.plan_times import (
    LIVE_MARGIN,
    MIN_TIME_LIMIT,
    floor_to_ms,
    get_fault_end,
    get_fault_start,
    round_times,
    shift_times,
)
from weaklink.harness.search.shrink.shrinker import Shrinker
from weaklink.harness.search.shrink.trimming import truncate_after_failure
from weaklink.nemesis.catalog import CORRUPT_FILE, MAINTENANCE
from weaklink.nemesis.targets import NodeSetTarget, name_nodes

RECENT_FAULTS = 3  # How many of the faults before a live failure are tried first.


def try_excerpts(shrinker: Shrinker, run: FailingRun) -> None:
    """Narrow a live run down to a few faults. The plan of `run` lists those that were applied."""
    plan = truncate_live_run(run)
    excerpts = list_excerpts(plan)
    half_length = max(MIN_TIME_LIMIT, run.plan.time_limit // 2)
    fault_free = replace(plan, nemesis=(), time_limit=min(plan.time_limit, half_length))
    candidates = list_damage_excerpts(plan, run)
    candidates += [*excerpts[:1], fault_free, *split_tasks_from_faults(plan)]
    candidates += [*excerpts[1:], plan]
    while shrinker.try_plans(*candidates):
        plan = truncate_live_run(shrinker.current)
        candidates = list_damage_excerpts(plan, shrinker.current) + list_excerpts(plan)
        candidates = [candidate for candidate in candidates if not shrinker.has_tried(candidate)]


def truncate_live_run(run: FailingRun) -> Plan:
    """Return the plan with no faults after the failure, and only a margin of the workload."""
    plan = truncate_after_failure(run, LIVE_MARGIN) or run.plan
    faults = [fault for fault in plan.nemesis if get_fault_start(fault) <= get_failure_time(run)]
    return replace(plan, nemesis=tuple(faults))


def list_damage_excerpts(plan: Plan, run: FailingRun) -> list[Plan]:
    """Return plans that have only the faults of one damaged node, until its last damage.

    No heal undoes damage to a file, so it is the first suspect. The earlier faults of its node may
    have written the file. Each plan comes twice: it ends after the damage, or it leaves the node
    as long as before to act on it. The nodes in the counterexample of `run` come first.
    """
    faults = sorted(plan.nemesis, key=get_fault_start)
    suspects = [run.history.calls[index].served_by for index in run.counterexample]
    suspect_targets = [(NodeSetTarget(name_nodes([node])),) for node in suspects if node]
    last_damages = {
        get_targets(fault): fault for fault in faults if fault.name == CORRUPT_FILE.name
    }
    damages = sorted(
        last_damages.values(), key=lambda damage: get_targets(damage) not in suspect_targets
    )

    excerpts = []
    for damage in damages:
        targets = get_targets(damage)
        earlier = faults[: faults.index(damage) + 1]
        kept = tuple(fault for fault in earlier if get_targets(fault) == targets)
        for end in (min(plan.time_limit, get_fault_end(damage) + LIVE_MARGIN), plan.time_limit):
            is_smaller = len(kept) < len(faults) or end < plan.time_limit
            excerpt = round_times(replace(plan, nemesis=kept, time_limit=floor_to_ms(end)))
            if is_smaller and excerpt not in excerpts:
                excerpts.append(excerpt)
    return excerpts


def split_tasks_from_faults(plan: Plan) -> list[Plan]:
    """Return `plan` without its maintenance tasks, and with only those, if it has both kinds."""
    tasks = tuple(fault for fault in plan.nemesis if fault.name == MAINTENANCE.name)
    others = tuple(fault for fault in plan.nemesis if fault.name != MAINTENANCE.name)
    if not (tasks and others):
        return []
    return [replace(plan, nemesis=others), replace(plan, nemesis=tasks)]


def list_excerpts(plan: Plan) -> list[Plan]:
    """Return plans with some of the explicit faults of `plan`, the most promising first.

    They have the last few faults, either half, or all but a quarter. The early faults matter if
    they did damage that only the final reads show.
    """
    faults = sorted(plan.nemesis, key=get_fault_end)
    count = len(faults)
    selections = [faults[-RECENT_FAULTS:], faults[count // 2 :], faults[: count // 2]]
    bounds = [count * quarter // 4 for quarter in range(5)]
    selections += [faults[:first] + faults[last:] for first, last in pairwise(bounds)]

    excerpts: list[Plan] = []
    for selected in selections:
        if not 0 < len(selected) < count:
            continue
        end = plan.time_limit
        if selected[-1] is not faults[-1]:
            end = min(end, get_fault_end(selected[-1]) + LIVE_MARGIN)
        kept = tuple(sorted(selected, key=get_fault_start))
        offset = max(0, min(end, get_fault_start(kept[0])) - LIVE_MARGIN)
        if any(fault.name == CORRUPT_FILE.name for fault in kept):
            offset = 0  # The earlier workload fills the files.
        shifted = shift_times(replace(plan, nemesis=kept), -offset)
        excerpt = replace(round_times(shifted), time_limit=floor_to_ms(end - offset))
        if excerpt not in excerpts:
            excerpts.append(excerpt)
    return excerpts
