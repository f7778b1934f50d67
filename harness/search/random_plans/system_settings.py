"""Read the options of a system that generated and shrunk plans depend on, or may change.

A search changes only the settings that are declared safe. The bundled systems are the exception:
they reject unsafe combinations, so their durations and thresholds may change too.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from weaklink.harness.base.durations import MS, Nanos, parse_duration
from weaklink.harness.base.options import is_duration_option, options_type
from weaklink.harness.build.components import system_defaults, system_factory
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.plan.schema import PROGRAM, SERVICES, Plan
from weaklink.harness.search.random_plans.boundary_values import omit_harness_timeouts
from weaklink.systems import EXTERNAL_SYSTEMS, STATE_MACHINE_SYSTEMS

# The options of the bundled systems that say how much is collected for a snapshot or a message.
THRESHOLD_OPTIONS = frozenset({"snapshot_every", "append_batch", "resend_batch"})
MIN_FUZZED_THRESHOLD = 10  # A smaller value is reached anyway.
FAILOVER_RANGE_MS = (20, 1600)
DEFAULT_FAILOVER_MS = 300


def is_bundled(plan: Plan) -> bool:
    """Return whether the plan's system is one of Weaklink's own state machines."""
    return plan.system.name in STATE_MACHINE_SYSTEMS


def get_system_options(resolved: ResolvedPlan) -> dict[str, Any]:
    """Return the system's options with their defaults, except those that the workload controls."""
    spec = resolved.spec
    options = {**system_defaults(resolved.plan, spec.name), **spec.options}
    controlled = resolved.workload.system_options
    return {name: value for name, value in options.items() if name not in controlled}


def find_durations(resolved: ResolvedPlan) -> dict[str, Nanos]:
    """Return the system's own options of the type `Duration` that are not zero, by name."""
    return _select_durations(resolved.spec.name, get_system_options(resolved))


def estimate_failover_ms(resolved: ResolvedPlan) -> float:
    """Return the longest plausible timeout for the failure of a node, in milliseconds."""
    durations = omit_harness_timeouts(find_durations(resolved))
    # A session's timeout concerns the failure of a client.
    times = (time / MS for name, time in durations.items() if "session" not in name)
    low, high = FAILOVER_RANGE_MS
    return max((time for time in times if low <= time <= high), default=DEFAULT_FAILOVER_MS)


def list_all_durations(resolved: ResolvedPlan) -> list[Nanos]:
    """Return the distinct durations in the options of the system and its services, sorted."""
    durations = set(find_durations(resolved).values())
    if resolved.spec.name == SERVICES:
        for service in resolved.spec.options["services"].values():
            for name, options in _list_service_systems(service).items():
                options = {**system_defaults(resolved.plan, name), **options}
                durations.update(_select_durations(name, options).values())
    return sorted(durations)


def _list_service_systems(service: str | Mapping[str, Any]) -> dict[str, Mapping[str, Any]]:
    """Return the options of a service by the name of its system, or {} for other services."""
    if isinstance(service, str):
        return {service: {}}
    if "command" in service:
        return {PROGRAM: service}
    return {name: options or {} for name, options in service.items() if name in EXTERNAL_SYSTEMS}


def _select_durations(system: str, options: Mapping[str, Any]) -> dict[str, Nanos]:
    struct = options_type(system_factory(system))
    durations = {
        name: parse_duration(value)
        for name, value in options.items()
        if struct and value is not None and is_duration_option(struct, name)
    }
    return {name: time for name, time in durations.items() if time > 0}


def find_thresholds(resolved: ResolvedPlan) -> dict[str, int]:
    """Return the thresholds of a bundled system that are high enough to be lowered, by name."""
    if not is_bundled(resolved.plan):
        return {}
    return {
        name: value
        for name, value in get_system_options(resolved).items()
        if name in THRESHOLD_OPTIONS and value >= MIN_FUZZED_THRESHOLD
    }


def list_tuning_options(resolved: ResolvedPlan) -> list[str]:
    """Return the settings that leave the guarantees intact if a plan omits them.

    A plan's own declaration does not count, because it says nothing about the default value.
    """
    plan = resolved.plan
    names = list(resolved.system.capabilities.safe_settings)
    if is_bundled(plan):
        defaults = system_defaults(plan, plan.system.name)
        names += [name for name in defaults if name in THRESHOLD_OPTIONS]
        names += _select_durations(plan.system.name, defaults)
    return list(dict.fromkeys(names))
