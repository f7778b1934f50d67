"""Describe how much smaller a shrunk plan is than the original."""

from __future__ import annotations

from collections import Counter

from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import pluralize
from weaklink.harness.build.safe_settings import flatten_options
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.random_plans.features import SPELLINGS, list_spellings
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.nemesis.episodes.visits import group_episodes


def describe_reduction(
    original: FailingRun, shrunk_plan: Plan, fault_count: int, op_count: int, run_count: int
) -> str:
    """Return the start of the summary, for a shrunk plan whose run had these counts."""
    runs = pluralize(run_count, "run")
    if shrunk_plan.has_episodes and shrunk_plan.driver is DriverMode.LIVE:  # Its counts vary.
        return (
            f"from {pluralize(_count_episodes(original.plan), 'episode')} to "
            f"{_count_episodes(shrunk_plan)}, which runs for "
            f"{format_duration(shrunk_plan.time_limit)}"
        )
    has_same_size = (fault_count, op_count) == (original.fault_count, original.op_count)
    if has_same_size and shrunk_plan.driver_options.get("schedule_choices") is None:
        return f"no smaller failing plan was found in {runs}"
    original_size = _format_size(original.fault_count, original.op_count)
    return f"from {original_size} to {_format_size(fault_count, op_count)}, in {runs}"


def _count_episodes(plan: Plan) -> int:
    return len(group_episodes(plan.nemesis))


def _format_size(fault_count: int, op_count: int) -> str:
    return f"{pluralize(fault_count, 'fault')} and {pluralize(op_count, 'operation')}"


def describe_removals(original: Plan, shrunk_plan: Plan) -> tuple[str, ...]:
    """Describe what shrinking removed, in phrases such as "2 of 3 kill faults"."""
    old_counts = Counter(fault.name for fault in original.nemesis)
    new_counts = Counter(fault.name for fault in shrunk_plan.nemesis)
    removals = [
        f"{count} of {old_counts[name]} {name} faults"
        for name, count in (old_counts - new_counts).items()
    ]
    sizes = {
        "nodes": (original.nodes, shrunk_plan.nodes),
        "clients": (original.concurrency, shrunk_plan.concurrency),
        "spellings": (len(list_spellings(original)), len(list_spellings(shrunk_plan))),
        "keys": (original.workload.options.get("keys"), shrunk_plan.workload.options.get("keys")),
    }
    for noun, (before, after) in sizes.items():
        if isinstance(before, int) and isinstance(after, int) and after < before:
            removals.append(f"{before - after} of {before} {noun}")
    options = set(original.driver_options) - {*shrunk_plan.driver_options, "schedule_depth"}
    options |= set(original.workload.options) - set(shrunk_plan.workload.options)
    system_options = flatten_options(original.system.options)
    options |= set(system_options) - {*flatten_options(shrunk_plan.system.options), SPELLINGS}
    return (*removals, *(f"the option {name}" for name in sorted(options)))
