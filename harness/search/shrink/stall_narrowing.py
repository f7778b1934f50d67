"""The shrink pass that narrows thread stalls down to one node and a short period."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos, serialize_duration
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults, get_targets
from weaklink.harness.search.shrink.failing_run import FailingRun, get_failure_time
from weaklink.harness.search.shrink.plan_times import floor_to_ms, get_fault_end, get_fault_start
from weaklink.nemesis.catalog import STALL
from weaklink.nemesis.targets import NodeSetTarget, dump_targets, list_names, name_nodes

MIN_STALL_PERIOD = 50 * MS  # Another schedule would mostly miss a shorter one.


def narrow_stalls(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Propose the run's plan with one stall fault narrowed. Each miss selects the next variant."""
    if not run.stalled_nodes:
        return None
    faults = extract_applied_faults(run.plan, run.history)
    variants = []
    for index, fault in enumerate(faults):
        if fault.name == STALL.name:
            for options in (*_list_single_nodes(run, fault), *_list_periods(run, fault)):
                narrowed = replace(fault, options={**fault.options, **options})
                variants.append((*faults[:index], narrowed, *faults[index + 1 :]))
    if not variants:
        return None
    return replace(run.plan, nemesis=variants[misses % len(variants)])


def _list_single_nodes(run: FailingRun, fault: ComponentSpec) -> Iterator[dict[str, Any]]:
    """Yield the options for each of several targets, first those that the failure ended at."""
    nodes = [str(name) for name in list_names(get_targets(fault))]
    if len(nodes) < 2:
        return
    suspects = [run.history.calls[i].served_by for i in sorted(run.counterexample, reverse=True)]
    for node in dict.fromkeys((*suspects, *nodes)):
        if node in nodes:
            yield dump_targets([NodeSetTarget(name_nodes([node]))])


def _list_periods(run: FailingRun, fault: ComponentSpec) -> Iterator[dict[str, Any]]:
    """Yield the options for a quarter and a half of the period until the failure, at either end."""
    if "at" not in fault.options:  # It has a trigger.
        return
    start = get_fault_start(fault)
    end = min(get_fault_end(fault), floor_to_ms(get_failure_time(run)) + MS)
    if MIN_STALL_PERIOD <= end - start and end + MIN_STALL_PERIOD < get_fault_end(fault):
        yield _make_schedule(start, end - start)
    for divisor in (4, 2):
        length = floor_to_ms((end - start) // divisor)
        if length >= MIN_STALL_PERIOD:
            yield _make_schedule(end - length, length)
            yield _make_schedule(start, length)


def _make_schedule(start: Nanos, length: Nanos) -> dict[str, Any]:
    return {"at": serialize_duration(start), "duration": serialize_duration(length)}
