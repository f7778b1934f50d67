"""Propose plans that give a failure many chances in one run.

The smallest plan often fails only with its own seed, because it names the node that happened to
lead, and lists operations that happened to hit a short window. A *variant* leaves both to each run,
and `repeat_plan` makes it recur.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos, serialize_duration
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.shrink.episodes import list_episode_excerpts
from weaklink.harness.search.shrink.explicit_faults import (
    extract_applied_faults,
    get_targets,
    omit_keys,
)
from weaklink.harness.search.shrink.failing_run import FailingRun, get_failure_time
from weaklink.harness.search.shrink.plan_times import (
    LIVE_MARGIN,
    estimate_latest_end,
    floor_to_ms,
    get_fault_end,
    get_fault_start,
    round_times,
    shift_times,
)
from weaklink.harness.search.shrink.trimming import FAILURE_SLACK, WARMUP_TIME
from weaklink.nemesis.actions import ROLE_TARGETS
from weaklink.nemesis.catalog import DataEffect, FaultDuration, Tolerance, get_fault_type
from weaklink.nemesis.recorded.intervals import parse_role_report
from weaklink.nemesis.targets import (
    OTHERS,
    TARGET_KEYS,
    GroupsTarget,
    NameKind,
    NodeSetTarget,
    TargetName,
    dump_targets,
    parse_name,
)

# The faults in this period before a failure may have made it likely, even if it can do without.
CONTEXT_TIME = 2 * SECOND
MAX_EPISODE_EXCERPTS = 2  # The likely cause, and the period around it. The variants share the time.


def list_variants(original: FailingRun, smallest: FailingRun) -> list[Plan]:
    """Return plans that `repeat_plan` can extend, the smallest first.

    With episodes, these are the failing one, and the period around it. Otherwise they are the
    remaining faults under the original workload, aimed at roles or at the same nodes, the faults
    just before the failure, and the original plan. A plan with `limits` keeps its schedule, and
    faults that destroy data are not repeated.
    """
    if original.depends_on_load:
        return []
    plan = original.plan
    if plan.has_episodes:
        plans = list(list_episode_excerpts(original))[:MAX_EPISODE_EXCERPTS]
        plans.append(smallest.plan if smallest.plan.has_episodes else plan)
        return _drop_duplicates(plans)

    plans = []
    # A schedule that the user did not write could exceed their limits without any bug.
    if not plan.limits:
        busy = replace(plan, system=smallest.plan.system, nodes=smallest.plan.nodes)
        plans += [
            _make_excerpt(busy, smallest, 0, by_role=True),
            _make_excerpt(busy, smallest, 0, by_role=False),
            _make_excerpt(plan, original, get_failure_time(original) - CONTEXT_TIME, by_role=True),
        ]
    is_chain = any("follows" in fault.options for fault in plan.nemesis)
    if is_chain and not plan.limits:
        plans.append(_make_excerpt(plan, original, 0, by_role=True))
    elif not is_chain:
        plans.append(plan)
    return _drop_duplicates([plan for plan in plans if _is_repeatable(plan)])


def _drop_duplicates(plans: list[Plan]) -> list[Plan]:
    return list({repr(plan): plan for plan in plans}.values())


def _is_repeatable(plan: Plan) -> bool:
    """Return whether a correct system that survives the plan would survive it many times."""
    if plan.ops is not None:
        return False
    for fault in plan.nemesis:
        fault_type = get_fault_type(fault.name, fault.options)
        keeps_data = fault_type.data_effect in (DataEffect.NONE, DataEffect.LOSES_UNSYNCED)
        is_undone = fault_type.duration is FaultDuration.REVERSIBLE
        is_special = fault_type.tolerance is Tolerance.SPECIAL and not fault_type.is_background
        if is_special or not (keeps_data or is_undone):
            return False
    return True


def _make_excerpt(base: Plan, run: FailingRun, since: Nanos, *, by_role: bool) -> Plan:
    """Return `base` with the faults that `run` had between `since` and its failure."""
    end = get_failure_time(run)
    faults = [
        fault
        for fault in extract_applied_faults(run.plan, run.history)
        if get_fault_start(fault) <= end and estimate_latest_end(fault) >= since
    ]
    if by_role:
        faults = [_aim_at_roles(fault, run.history) for fault in faults]

    is_simulated = base.driver.is_simulated
    warmup = WARMUP_TIME if is_simulated else LIVE_MARGIN
    start = max(since, min(map(get_fault_start, faults), default=0))
    offset = max(0, start - warmup)
    time_limit = floor_to_ms(end - offset) + (FAILURE_SLACK if is_simulated else LIVE_MARGIN)
    excerpt = shift_times(replace(base, nemesis=tuple(faults)), -offset, warmup // 2)
    return replace(round_times(excerpt), time_limit=time_limit)


def _aim_at_roles(fault: ComponentSpec, history: History) -> ComponentSpec:
    """Replace the nodes that a fault names with the roles that they had when it started."""
    roles = _find_roles(history, get_fault_start(fault))

    def to_role(name: TargetName) -> list[TargetName]:
        role = roles.get(name.word) if name.kind is NameKind.NODE else None
        return [parse_name(role) if role in ROLE_TARGETS else name]

    match get_targets(fault):
        case (NodeSetTarget() as nodes,):
            target = dump_targets([nodes.substitute(to_role)])
        case (GroupsTarget(groups=(first, second)),):
            smaller = NodeSetTarget(min(first, second, key=len)).substitute(to_role)
            target = dump_targets([GroupsTarget((smaller.names, (parse_name(OTHERS),)))])
        case _:
            return fault
    if not fault.options.keys() & TARGET_KEYS:
        return fault
    return replace(fault, options=omit_keys(fault.options, *TARGET_KEYS) | target)


def _find_roles(history: History, time: Nanos) -> Mapping[NodeId, str]:
    roles: dict[NodeId, str] = {}
    for op in history.observations("role"):
        if op.time > time or not op.node:
            continue
        if report := parse_role_report(op):
            roles[op.node] = report[0]
        else:  # It has a role that the plan does not map.
            roles.pop(op.node, None)
    return roles


def repeat_plan(plan: Plan, count: int) -> Plan:
    """Return a plan that is `count` times as long, and has the faults of `plan` in each part."""
    if count == 1:
        return plan
    period = plan.time_limit
    faults = plan.nemesis
    if not plan.has_episodes:  # Those repeat until the time limit anyway.
        faults = tuple(copy for fault in faults for copy in _repeat_fault(plan, fault, count))
    options = dict(plan.driver_options)
    if options.get("max_events"):
        options["max_events"] *= count
    return replace(plan, nemesis=faults, time_limit=count * period, driver_options=options)


def _repeat_fault(plan: Plan, fault: ComponentSpec, count: int) -> Iterator[ComponentSpec]:
    """Yield entries that inject a fault of `plan` in each of `count` periods."""
    period = plan.time_limit
    options = fault.options
    start = get_fault_start(fault)
    if start >= period:
        return
    if "not_before" in options or "until" in options:  # No schedule makes these recur.
        alone = replace(plan, nemesis=(fault,))
        for index in range(count):
            yield from shift_times(alone, index * period).nemesis
    elif "at" not in options or "every" in options:
        yield fault
    else:
        end = min(period, get_fault_end(fault)) if "duration" in options else period
        if end - start >= period:
            yield replace(fault, options=omit_keys(options, "duration"))
        else:
            schedule = {"duration": max(MS, end - start), "every": period}
            texts = {key: serialize_duration(time) for key, time in schedule.items()}
            yield replace(fault, options={**options, **texts})
