"""Draw what the scenarios of a run share, once its cluster and its length are chosen."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, parse_duration
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.search.random_plans.system_settings import (
    estimate_failover_ms,
    list_all_durations,
)
from weaklink.nemesis.catalog import CORRUPT_FILE, FAULT_ALIASES
from weaklink.nemesis.scenarios.tolerated_faults import (
    RECONFIGURATIONS,
    find_tolerated_faults,
    is_reusable,
    sample_declared_fault,
)
from weaklink.nemesis.scenarios.traits import FaultMix, RunTraits, Traffic

MAX_FAILOVERS = 60  # Per run.
MIN_FORMATION_MS = 500
EARLY_START_PROBABILITY = 0.15
# Programs take longer than state machines to start and to time out.
FAULT_DURATIONS_MS = {
    DriverKind.SIM: (20, 3000),
    DriverKind.PROCESS_SIM: (300, 8000),
    DriverKind.LIVE: (1000, 8000),
    DriverKind.VM: (1000, 8000),
}
UNKNOWN_TRAFFIC = Traffic()

# Describes an application's recorded traffic for its system, whose settings differ between runs.
TrafficSource = Callable[[System], Traffic]


def draw_traits(
    resolved: ResolvedPlan,
    base_faults: Sequence[ComponentSpec],
    rng: Random,
    *,
    failover_ms: float | None = None,
    early_start_probability: float = EARLY_START_PROBABILITY,
    traffic: Traffic = UNKNOWN_TRAFFIC,
) -> RunTraits:
    """Return the traits of a run.

    Args:
        resolved: The run's plan, with the faults that it keeps from its base plan.
        base_faults: The faults that the system is known to tolerate in some base plan.
        rng: The source of the choices.
        failover_ms: The measured failover time. By default, it is estimated from the settings.
        early_start_probability: How likely the faults are to begin while the cluster forms.
        traffic: What the system did in a run without faults.
    """
    system = resolved.system
    length_ms = resolved.plan.time_limit / MS
    if failover_ms is None:
        # A system may be slower than its settings suggest, so a long run has longer faults.
        failover_ms = max(estimate_failover_ms(resolved), length_ms / MAX_FAILOVERS)
    mix = _draw_mix(resolved, base_faults, traffic, rng)
    reconfigurations = [fault for fault in mix.base_faults if fault.name in RECONFIGURATIONS]
    if declared := system.capabilities.tolerated_faults:
        names = [name for name in ("membership", *RECONFIGURATIONS) if name in declared]
        reconfigurations = [sample_declared_fault(name, system, failover_ms, rng) for name in names]
    return RunTraits(
        system=system,
        failover_ms=failover_ms,
        timeouts=[time / MS / failover_ms for time in list_all_durations(resolved)],
        length=length_ms / failover_ms,
        formation_time=max(2, MIN_FORMATION_MS / failover_ms),
        starts_early=rng.random() < early_start_probability,
        kinds=frozenset(_list_kinds(resolved, base_faults) | traffic.step_kinds),
        reconfigurations=reconfigurations,
        mix=mix,
    )


def _list_kinds(resolved: ResolvedPlan, base_faults: Sequence[ComponentSpec]) -> set[str]:
    """Return the faults that the system tolerates at any nodes, however they overlap."""
    tolerated = find_tolerated_faults(resolved.system, base_faults)
    kinds = {name for name, limit in tolerated.items() if not limit.minority_only}
    kinds.discard(CORRUPT_FILE.name)
    if not resolved.system.capabilities.tolerated_faults:
        # An application gets the cluster operations of its services only if its plan has them.
        kinds -= {"membership", "transfer", "maintenance"} - {fault.name for fault in base_faults}
    # A replacement would destroy another copy of the data, in addition to the corrupted ones.
    if any(fault.name == CORRUPT_FILE.name for fault in resolved.plan.nemesis):
        kinds.discard("replace")
    return kinds


def _draw_mix(
    resolved: ResolvedPlan, base_faults: Sequence[ComponentSpec], traffic: Traffic, rng: Random
) -> FaultMix:
    plan = resolved.plan
    tolerated = find_tolerated_faults(resolved.system, base_faults)
    targets = _list_targets(resolved.system, traffic)
    fsync = plan.driver_options.get("fsync")
    return FaultMix(
        base_faults=[
            replace(fault, name=FAULT_ALIASES.get(fault.name, fault.name))
            for fault in base_faults
            if is_reusable(fault, tolerated)
        ],
        targets=targets,
        focus=rng.choice(targets),
        focus_probability=rng.choice((0.3, 0.9)),
        durations_ms=FAULT_DURATIONS_MS[resolved.driver],
        fsync_ms=(SimOptions().fsync if fsync is None else parse_duration(fsync)) / MS,
        can_duplicate=plan.driver.is_simulated,  # A live run would need netem.
        traffic=traffic,
    )


def _list_targets(system: System, traffic: Traffic) -> list[str]:
    """Return the nodes and roles, or else the services that had traffic and their nodes."""
    if not system.services:
        return [*system.nodes, *sorted(system.roles)]
    active = [name for name in system.services if name in traffic.services] or system.services
    one_of_service = [f"{name}.one" for name in active if len(system.services[name]) > 1]
    idle = {node for name, nodes in system.services.items() if name not in active for node in nodes}
    return [*active, *one_of_service, *(node for node in all_node_ids(system) if node not in idle)]
