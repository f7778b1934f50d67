"""Read, shift and cut the times of a plan's faults and operations."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos, parse_duration, serialize_duration
from weaklink.harness.plan.schema import ComponentSpec, Plan

MIN_TIME_LIMIT = SECOND // 2  # A cluster needs about this long to elect its first leader.
TRIGGER_SLACK = SECOND // 2  # How much earlier the trigger of a follow-up fault may occur.
LIVE_MARGIN = 3 * SECOND  # The workload that a live run keeps around its faults and its failure.


def get_fault_start(fault: ComponentSpec) -> Nanos:
    """Return the earliest time at which a fault may start."""
    return parse_duration(fault.options.get("at", fault.options.get("not_before", 0)))


def get_fault_end(fault: ComponentSpec) -> Nanos:
    """Return when a fault ends if it starts as early as it may."""
    return get_fault_start(fault) + parse_duration(fault.options.get("duration", 0))


def estimate_latest_end(fault: ComponentSpec) -> float:
    """Return the time by which a fault has probably ended, or infinity if it recurs."""
    if "not_before" in fault.options:
        return get_fault_end(fault) + TRIGGER_SLACK
    return get_fault_end(fault) if "at" in fault.options else inf


def floor_to_ms(time: Nanos) -> Nanos:
    """Round a time down to whole milliseconds."""
    return time // MS * MS


def round_times(plan: Plan) -> Plan:
    """Round the times of all faults and operations down to whole milliseconds."""
    return _map_times(plan, floor_to_ms)


def shift_times(plan: Plan, offset: Nanos, earliest: Nanos = 0) -> Plan:
    """Add `offset` to all times. A negative offset moves no time to before `earliest`."""
    return _map_times(plan, lambda time: max(min(time, earliest), time + offset))


def _map_times(plan: Plan, map_time: Callable[[Nanos], Nanos]) -> Plan:
    """Return the plan with `map_time` applied to the times of its faults and operations."""

    def retime_fault(fault: ComponentSpec) -> ComponentSpec:
        at = map_time(get_fault_start(fault))
        options = dict(fault.options)
        if "until" in options:
            until = max(at + MS, map_time(parse_duration(options["until"])))
            options["until"] = serialize_duration(until)
        if "not_before" in options:
            options["not_before"] = serialize_duration(at)
        elif "at" in options:
            options["at"] = serialize_duration(at)
            if "duration" in options:
                options["duration"] = serialize_duration(
                    max(MS, map_time(get_fault_end(fault)) - at)
                )
        return replace(fault, options=options)

    ops = plan.ops and tuple(replace(op, at=map_time(op.at)) for op in plan.ops)
    return replace(plan, nemesis=tuple(map(retime_fault, plan.nemesis)), ops=ops)


def truncate_plan(plan: Plan, limit: Nanos) -> Plan:
    """Return `plan` with `limit` as its time limit, dropping later faults and operations."""
    ops = plan.ops and tuple(op for op in plan.ops if op.at < limit)
    faults = tuple(fault for fault in plan.nemesis if get_fault_start(fault) < limit)
    return replace(plan, time_limit=limit, nemesis=faults, ops=ops)
