"""Randomize everything in a plan except its faults: cluster, settings, simulator and clients."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from math import floor, inf
from random import Random
from typing import Any

from weaklink.checker.zookeeper.recipes.herd_effect import MIN_ACQUIRES, HerdEffectChecker
from weaklink.harness.base.durations import MS, SECOND, US, serialize_duration
from weaklink.harness.base.rng import log_uniform
from weaklink.harness.build.components import system_defaults
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import (
    change_settings,
    find_safe_settings,
    flatten_options,
)
from weaklink.harness.build.system_config import effective_traits
from weaklink.harness.build.workload_builder import build_plan_workload
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.guarantees import SettingRange
from weaklink.harness.interfaces.system import StateMachineSystem, is_import_path
from weaklink.harness.plan.kind import STANDARD_KIND
from weaklink.harness.plan.schema import (
    DEFAULT_RATE,
    UNLIMITED_RATE,
    ComponentSpec,
    PinnedClients,
    Plan,
)
from weaklink.harness.search.random_plans import boundary_values
from weaklink.harness.search.random_plans.rotation import rotate_over_plans
from weaklink.harness.search.random_plans.system_settings import (
    find_durations,
    find_thresholds,
    get_system_options,
    is_bundled,
    list_all_durations,
)

MAX_DURATION_ATTEMPTS = 20  # Attempts to sample durations that the system accepts.
# Three nodes are the fewest that can fail over, so any two faults among them interact.
REPLICA_COUNTS = (1, *(2,) * 4, *(3,) * 9, *(4,) * 3, *(5,) * 3)
MAX_SHARD_REPLICAS = 3
FEW_CLIENTS_PROBABILITY = 0.25
_PINNABLE_FIELDS = frozenset({"nodes", "rate", "concurrency"})

# What live runs take turns with. None keeps the base plan's value.
RATE_FACTORS = (0.5, 1, 2)
# Isolation bugs need the many transactions of the default rate, but such runs take long to check.
HIGH_RATE_FACTORS = (1, 0.1, 0.1, 0.04)
CLIENT_FACTORS = (0.5, 1, 3)
DELETE_RATIOS = (None, None, 0.1, 0.3)  # A system that cannot delete keeps the base plan.
WORKLOAD_SHAPES: dict[str, Sequence[Any]] = {
    "keys": (None, 1, 2, 30),
    "writes_per_key": (None, 8, "unlimited"),
    "key_distribution": (None, "zipf"),
    "read_ratio": (None, None, 0.1, 0.8),
    "delete_ratio": DELETE_RATIOS,
    "accounts": (None, 2, 50),
}
# A list that is never replaced would make each read longer than the last.
TRANSACTION_SHAPES: dict[str, Sequence[Any]] = {
    "keys": (None, 2, 10, 200),
    "writes_per_key": (None, 2, 32),
    "key_distribution": (None, "zipf", "exponential"),
    "read_ratio": (None, None, 0.25, 0.75),
    "delete_ratio": DELETE_RATIOS,
    "max_txn_length": (None, 2, 10),
}
SHAPES_BY_WORKLOAD: dict[str, Mapping[str, Sequence[Any]]] = {
    "append": TRANSACTION_SHAPES,
    "rw-register": TRANSACTION_SHAPES,
    # Each read returns a whole set.
    "set": {"keys": (None, 4), "read_ratio": (None, 0.02), "delete_ratio": DELETE_RATIOS},
    "lease-lock": {"keys": (None, 1, 4)},  # With more locks, no client has to wait.
}


def try_changes(current: ResolvedPlan, **changes: Any) -> ResolvedPlan:
    """Return the plan with these fields changed, or `current` if the result could not run."""
    for field in current.plan.pinned_fields & _PINNABLE_FIELDS:
        changes.pop(field, None)
    variant = current.with_changes(**changes)
    return variant if is_runnable(variant) else current


def try_settings(current: ResolvedPlan, values: Mapping[str, Any], **changes: Any) -> ResolvedPlan:
    """Return the plan with other values for those settings that are not pinned, as `try_changes`.

    `changes` are other fields of the plan to change at the same time.
    """
    plan = current.plan
    unpinned = {name: value for name, value in values.items() if not plan.pins_setting(name)}
    if unpinned:
        changes["system"] = change_settings(plan.system, unpinned)
    return try_changes(current, **changes) if changes else current


def can_resize_cluster(plan: Plan) -> bool:
    """Return whether the fuzzer may safely change the number of nodes in `plan`.

    The answer is no for a user-defined system with an option that might be a quorum size. It is
    also no for a system of several services, because each service sets its own replica count.
    """
    if is_import_path(plan.system.name) and not plan.system.options:  # Defaults still apply.
        defaults = system_defaults(plan, plan.system.name).values()
        return not any(type(value) is int and 1 <= value <= plan.nodes for value in defaults)
    return not effective_traits(plan).has_services and not is_import_path(plan.system.name)


def list_cluster_sizes(base: ResolvedPlan) -> Sequence[int]:
    """Return the declared values of `nodes` for a base plan, the usual one first, if any.

    A plan file for a database keeps its `nodes`, unless it has the options of a guarantee.
    """
    plan = base.plan
    if "nodes" in plan.pinned_fields:
        return (plan.nodes,)
    if plan.fuzz.cluster_sizes:
        return plan.fuzz.cluster_sizes
    capabilities = base.system.capabilities
    if not capabilities.guarantees:
        return capabilities.cluster_sizes

    # Without the options of a guarantee, what a plan file expects may depend on its size.
    options = flatten_options({**system_defaults(plan, plan.system.name), **base.spec.options})
    for guarantee in capabilities.guarantees:
        sizes = guarantee.cluster_sizes or capabilities.cluster_sizes
        needed = flatten_options(guarantee.system_options)
        if plan.nodes in sizes and needed.items() <= options.items():
            return (plan.nodes, *(size for size in sizes if size != plan.nodes))
    return (plan.nodes,)


def list_fuzzable_settings(plan: Plan) -> list[str]:
    """Return the names of the settings that the fuzzer may change for this base plan."""
    resolved = ResolvedPlan(plan)
    names: list[str] = []
    if is_bundled(plan):
        names += _find_undeclared_thresholds(resolved)
        names += boundary_values.omit_harness_timeouts(find_durations(resolved))
    if resolved.driver is DriverKind.SIM or isinstance(resolved.system, ExternalSystem):
        names += find_safe_settings(resolved)
    return [name for name in names if not plan.pins_setting(name)]


def _has_declared_settings(current: ResolvedPlan) -> bool:
    """Return whether the system is a program or a database with settings to take turns among."""
    if not isinstance(current.system, ExternalSystem):
        return False
    return bool(current.plan.fuzz.safe_settings or current.system.capabilities.safe_settings)


def _rotate_cluster_size(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Take turns among the declared sizes, and give the usual one two turns."""
    sizes = list_cluster_sizes(current)
    size = rotate_over_plans("nodes", (sizes[0], *sizes), current.plan.seed, len(plans))
    return try_changes(current, nodes=size)


def rotate_safe_settings(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Give each declared setting the next of its values, which include the base plan's."""
    for name, declared in find_safe_settings(current).items():
        values = (None, *boundary_values.sample_safe_values(declared, rng))
        value = rotate_over_plans(name, values, current.plan.seed, len(plans))
        if value is not None:
            current = try_settings(current, {name: value})
    return current


def set_lowest_settings(current: ResolvedPlan) -> ResolvedPlan:
    """Give each setting with a declared range its lowest value, such as the shortest timeout."""
    for name, declared in find_safe_settings(current).items():
        if isinstance(declared, SettingRange):
            current = try_settings(current, {name: declared.min})
    return current


def set_safe_thresholds(current: ResolvedPlan, rng: Random) -> ResolvedPlan:
    """Give a declared value to each count, size or duration that has its default.

    Most such values make a rare event frequent, such as a snapshot or the start of a new file.
    Other settings switch features on, and a bug in one of those would end every run.
    """
    for name, declared in find_safe_settings(current).items():
        value = rng.choice(boundary_values.sample_safe_values(declared, rng))
        if str(value)[:1].isdigit() and name not in flatten_options(current.plan.system.options):
            current = try_settings(current, {name: value})
    return current


def _rotate_load(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Take turns among low and high rates, and few and many clients."""
    plan = current.plan
    rate = plan.resolve_rate(current.workload.rate)
    factors = HIGH_RATE_FACTORS if plan.rate is None and rate > DEFAULT_RATE else RATE_FACTORS
    rate *= rotate_over_plans("rate", factors, plan.seed, len(plans))
    current = try_changes(current, rate=rate)

    clients = plan.concurrency * rotate_over_plans("clients", CLIENT_FACTORS, plan.seed, len(plans))
    return try_changes(current, concurrency=max(round(clients), len(current.nodes)))


def _rotate_workload_shape(
    current: ResolvedPlan, plans: Sequence[Plan], rng: Random
) -> ResolvedPlan:
    """Take turns among the values of those shaping options that the workload has."""
    plan = current.plan
    for name, values in SHAPES_BY_WORKLOAD.get(plan.workload.name, WORKLOAD_SHAPES).items():
        if plan.workload.options.get(name) == "unlimited":  # The program may have fixed keys.
            continue
        value = rotate_over_plans(name, values, plan.seed, len(plans))
        if value is not None:
            current = _set_workload_option(current, name, value)
    return current


def _vary_node_count(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with a different number of nodes, preferring small clusters.

    A program's command may depend on its number of nodes, so it changes only to declared sizes.
    """
    system = current.system
    if isinstance(system, ExternalSystem) or not can_resize_cluster(current.plan):
        return current
    replicas = rng.choice(REPLICA_COUNTS)
    shards = system.capabilities.shards or 1
    if shards > 1:
        return try_changes(current, nodes=rng.randint(shards + 1, shards * MAX_SHARD_REPLICAS))
    return try_changes(current, nodes=replicas)


def _vary_thresholds(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with random low values for a bundled system's thresholds.

    A low threshold makes a rare event, such as a snapshot, happen within a short run. `plans` is
    unused.
    """
    thresholds = _find_undeclared_thresholds(current)
    return try_settings(current, boundary_values.sample_low_thresholds(thresholds, rng))


def _find_undeclared_thresholds(current: ResolvedPlan) -> dict[str, int]:
    declared = current.system.capabilities.safe_settings
    return {name: value for name, value in find_thresholds(current).items() if name not in declared}


def _vary_safe_settings(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Give about half of the system's internal constants one of their declared values.

    FoundationDB randomizes its tuning parameters in the same way (Zhou et al., SIGMOD 2021,
    section 4).
    """
    chosen = {
        name: rng.choice(boundary_values.sample_safe_values(values, rng))
        for name, values in find_safe_settings(current).items()
        if rng.random() < 0.5
    }
    return try_settings(current, chosen)


def _vary_durations(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Randomize a bundled system's durations.

    It rejects unsafe combinations, so in a simulation its durations may change a lot. A live run
    gets only small changes.
    """
    plan = current.plan
    durations = find_durations(current) if is_bundled(plan) else {}
    if not is_bundled(plan) or not plan.driver.is_simulated:
        return try_settings(current, boundary_values.perturb_durations(durations, rng))
    for _ in range(MAX_DURATION_ATTEMPTS):
        values = boundary_values.resample_durations(durations, rng)
        variant = try_settings(current, values)
        if variant is not current or not values:
            return variant
    return current


def _add_pinned_clients(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with extra clients that keep sending requests to faulty nodes.

    The extra clients are readers or writers. Readers are added only if reads have the same
    guarantee at every node. `plans` is unused.

    In a simulation, the number of keys may change too. Readers see stale values soonest with few
    keys. Writers need many, because a write with an unknown outcome can hide anomalies on its key.
    """
    plan = current.plan
    system = current.system
    has_slow_clients = isinstance(system, ExternalSystem) and system.client_settings.slow_start
    readers, writers = rng.choice(((2, 0), (4, 0), (0, 4), (0, 12), (2, 4), (3, 8), (3, 16)))
    if plan.pinned_clients or plan.ops or has_slow_clients:
        return current
    pinned = PinnedClients(readers if system.capabilities.reads_anywhere else 0, writers)
    changes = {"pinned_clients": pinned, "concurrency": plan.concurrency + len(pinned)}
    keys = rng.choice((20, 50) if pinned.writers else (1, 2))
    if rng.random() < 0.6 and _allows_idle_keys(current) and plan.driver.is_simulated:
        variant = _set_workload_option(current, "keys", keys, **changes)
        if variant is not current:
            return variant
    return try_changes(current, **changes)


def _scale_load(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with its client count and request rate scaled by a factor from 0.5 to 2."""
    plan = current.plan
    factor = log_uniform(rng, 0.5, 2)
    rate = plan.rate
    if rate and rate != UNLIMITED_RATE:
        rate = round(rate * factor) or rate  # A rate of 0 is invalid.
    return try_changes(current, concurrency=round(plan.concurrency * factor), rate=rate)


def _enable_bursts(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with a burst of requests after each role change, if nodes have roles."""
    if current.plan.burst_on_role_change or not current.system.roles:
        return current
    return try_changes(current, burst_on_role_change=rng.choice((10, 30)))


def _vary_client_count(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Change the number of clients at the same total rate.

    Among many clients, some stay active while others are blocked. Each of a few clients is busy,
    so late messages about one of its requests meet the next one.
    """
    plan = current.plan
    if current.workload.supports_op_list and rng.random() < FEW_CLIENTS_PROBABILITY:
        return try_changes(current, concurrency=rng.randint(2, 4))
    factors = (2, 3, 6) if current.workload.supports_pinned_clients else (1, 2, 3)
    return try_changes(current, concurrency=plan.concurrency * rng.choice(factors))


def _vary_system_options(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with some system options copied at random from other `plans`.

    The guarantees of the plan may depend on an option that the plan already sets. Such an option is
    therefore copied only from plans that have the same checkers.

    A user-defined system is left unchanged, because the fuzzer cannot know which options are
    compatible.
    """
    plan = current.plan
    if is_import_path(plan.system.name):
        return current
    workload = current.workload
    names = {name for other in plans for name in other.system.options}
    for name in sorted(names):
        is_set = name in plan.system.options or name in workload.system_options
        if rng.random() < (0.25 if is_set else 0.8):  # The plan was written for its own options.
            donor_plans = _select_plans_with_checkers(plans, workload.checkers) if is_set else plans
            donors = [other.system.options for other in donor_plans]
            donor_by_value = {repr(options.get(name)): options for options in donors}
            donor = rng.choice(list(donor_by_value.values()))
            current = _copy_system_option(current, name, donor)
            plan = current.plan
    return current


def _select_plans_with_checkers(plans: Sequence[Plan], names: Collection[str]) -> list[Plan]:
    return [plan for plan in plans if build_plan_workload(plan).checkers.keys() == set(names)]


def _vary_options_with_few_managers(
    current: ResolvedPlan, plans: Sequence[Plan], rng: Random
) -> ResolvedPlan:
    """Vary the system's options, preferring few managers. Their heartbeats dominate a short run."""
    attempts = 2 if current.system.managers else 1
    variants = [_vary_system_options(current, plans, rng) for _ in range(attempts)]
    return min(variants, key=lambda variant: len(variant.system.managers))


def _copy_system_option(current: ResolvedPlan, name: str, donor: Mapping[str, Any]) -> ResolvedPlan:
    """Copy one of the `donor` options, along with the others if it is invalid without them."""
    system = current.plan.system
    if donor.get(name) == system.options.get(name):
        return current
    unset = {
        key: value for key, value in donor.items() if key not in current.workload.system_options
    }
    for companions in ({}, unset):
        options = {**companions, **system.options, name: donor.get(name)}
        options = {key: value for key, value in options.items() if value is not None}
        variant = try_changes(current, system=ComponentSpec(system.name, options))
        if variant is not current:
            break
    return variant


def _vary_key_count(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with a random number of keys in its workload."""
    counts = (1, 2, 6, 20) if _allows_idle_keys(current) else (1, 2)
    return _set_workload_option(current, "keys", rng.choice(counts))


def _allows_idle_keys(current: ResolvedPlan) -> bool:
    """Return whether many keys are safe. Some checkers need operations on each for a verdict."""
    return current.driver is not DriverKind.SIM or current.workload.supports_op_list


def _vary_operation_mix(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with extreme values for some options of the `tree` workload."""
    if current.workload.name != "tree":
        return current
    for name, values in OPERATION_MIXES.items():
        if name == "syncs" and isinstance(current.system, ExternalSystem):
            continue  # What a sync guarantees depends on the server.
        if rng.random() < 0.5:
            current = _set_workload_option(current, name, rng.choice(values))
    return current


def _watch_for_stale_reads(current: ResolvedPlan, rng: Random) -> ResolvedPlan:
    """Return the plan with readers at the faulty nodes, and many writers of their key elsewhere."""
    if not current.system.capabilities.reads_anywhere or current.plan.ops:
        return current
    pinned = PinnedClients(rng.choice((4, 8)))
    concurrency = max(current.plan.concurrency, 30)
    return _set_workload_option(current, "keys", 1, pinned_clients=pinned, concurrency=concurrency)


def ensure_lock_contention(current: ResolvedPlan) -> ResolvedPlan:
    """Return the plan with enough acquires for the `herd` check, however short the run is."""
    if HerdEffectChecker.name not in current.workload.checkers:
        return current
    return _set_workload_option(current, "min_acquires", MIN_ACQUIRES)


def _vary_read_ratio(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with a random fraction of reads in its workload."""
    return _set_workload_option(current, "read_ratio", rng.choice((0.1, 0.3, 0.7, 0.9)))


def _enable_round_robin_reads(
    current: ResolvedPlan, plans: Sequence[Plan], rng: Random
) -> ResolvedPlan:
    """Return the plan with a workload that sends its reads to each node in turn."""
    return _set_workload_option(current, "round_robin_reads", True)


def _vary_driver_options(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Randomize clock drift and skew, disk and link latency, and how often invariants are checked.

    Clock drift stays within what a bundled system's `drift` setting tolerates.
    """
    plan = current.plan
    skew = serialize_duration(round(log_uniform(rng, 100, 10_000)) * MS)
    options: dict[str, Any] = {}
    if not is_import_path(plan.system.name):
        max_drift = float(get_system_options(current).get("drift", 0))  # Between two clocks.
        options = {
            "clock_drift": floor(1000 * max_drift / (2 + max_drift)) / 1000,
            "clock_skew": skew,
        }
    options["check_every"] = 20
    options["resume_order"] = rng.choice(("messages-first", "messages-first", "timers-first"))

    shortest = min([SECOND, *list_all_durations(current)]) / US
    healthy_us = _find_longest_healthy_delay(current) / US
    # A disk must be able to serve all clients within the system's shortest duration.
    for name, max_us in (("latency", shortest / 4), ("fsync", shortest / plan.concurrency)):
        delay_us = min(log_uniform(rng, 50, min(max_us, 10_000)), healthy_us)
        options[name] = serialize_duration(floor(delay_us) * US)

    chosen = {
        name: value
        for name, value in options.items()
        if (name in ("clock_skew", "check_every") or rng.random() < 0.5) and value
    }
    return try_changes(current, driver_options={**plan.driver_options, **chosen})


def _find_longest_healthy_delay(current: ResolvedPlan) -> float:
    """Return the largest latency with which the `liveness` check applies, in nanoseconds.

    Slower links and disks are generated as faults, so that they heal before the end of the run.
    """
    assert isinstance(current.system, StateMachineSystem)
    rule = current.system.liveness()
    if rule is None:
        return inf
    return max(US, rule.max_delay - SimOptions().jitter)


def _set_workload_option(
    current: ResolvedPlan, name: str, value: Any, **changes: Any
) -> ResolvedPlan:
    if f"workload.{name}" in current.plan.pinned_fields:
        return try_changes(current, **changes)
    workload = current.plan.workload
    return try_changes(
        current, workload=ComponentSpec(workload.name, {**workload.options, name: value}), **changes
    )


OPERATION_MIXES: dict[str, Sequence[float]] = {
    "pipeline": (1, 3, 6),
    "watches": (0.2, 0.9),
    "syncs": (0, 0.6),
    "closes": (0, 0.02, 0.2),
    "random_node_ratio": (0, 0.3),
}
# Options of a workload that do not change what the system guarantees.
FUZZABLE_WORKLOAD_OPTIONS = frozenset(
    {
        "round_robin_reads",
        "readers",
        "min_acquires",
        *OPERATION_MIXES,
        *WORKLOAD_SHAPES,
        *TRANSACTION_SHAPES,
    }
)
ConfigVariation = Callable[[ResolvedPlan, Sequence[Plan], Random], ResolvedPlan]
# The probability of each variation, in the order in which they apply. A real database's guarantees
# depend on its options, and on which nodes serve reads, so those vary only in `sim`.
PROCESS_VARIATIONS: dict[ConfigVariation, float] = {
    _vary_node_count: 0.6,
    _vary_thresholds: 0.5,
    _vary_durations: 0.8,
    _scale_load: 0.5,
    _enable_bursts: 0.5,
    _vary_key_count: 0.6,
    _vary_read_ratio: 0.3,
    _add_pinned_clients: 0.6,
}
SIM_VARIATIONS: dict[ConfigVariation, float] = {
    _vary_options_with_few_managers: 0.9,
    _vary_node_count: 0.85,
    _vary_safe_settings: 0.7,
    _vary_thresholds: 0.75,
    _vary_durations: 0.92,
    _vary_client_count: 0.8,
    _enable_bursts: 0.6,
    _vary_key_count: 0.6,
    _vary_read_ratio: 0.4,
    _vary_operation_mix: 1,
    _enable_round_robin_reads: 0.3,
    _add_pinned_clients: 0.6,
    _vary_driver_options: 0.9,
}


def _select_variations(base: ResolvedPlan) -> dict[ConfigVariation, float]:
    """Return the variations for a plan. Rotations replace random choices wherever they apply."""
    random_choices = dict(SIM_VARIATIONS if base.driver is DriverKind.SIM else PROCESS_VARIATIONS)
    rotations: list[ConfigVariation] = []
    replaced: list[ConfigVariation] = []
    if list_cluster_sizes(base):
        rotations.append(_rotate_cluster_size)
        replaced.append(_vary_node_count)
    if _has_declared_settings(base):
        rotations.append(rotate_safe_settings)
        replaced += [_vary_thresholds, _vary_durations]
    has_custom_workload = base.plan.kind != STANDARD_KIND or is_import_path(base.plan.workload.name)
    if not base.plan.driver.is_simulated and not has_custom_workload:
        rotations += [_rotate_load, _rotate_workload_shape, _vary_operation_mix]
        replaced += [_scale_load, _vary_key_count, _vary_read_ratio]
    for variation in replaced:
        del random_choices[variation]
    return {**dict.fromkeys(rotations, 1.0), **random_choices}


def randomize_config(
    current: ResolvedPlan, plans: Sequence[Plan], rng: Random, *, maximize_observation: bool
) -> ResolvedPlan:
    """Return the plan with random changes to its cluster size, settings, clients and workload.

    With `maximize_observation`, it always tries the changes that help clients to notice a bug:
    clients pinned to faulty nodes, and bursts of requests. `plans` are the fuzzer's base
    plans, from which some option values are borrowed.
    """
    for vary, probability in _select_variations(current).items():
        is_forced = maximize_observation and vary in (_add_pinned_clients, _enable_bursts)
        if is_forced or rng.random() < probability:
            current = vary(current, plans, rng)
    if maximize_observation and current.driver is DriverKind.SIM and rng.random() < 0.7:
        return _watch_for_stale_reads(current, rng)
    return current
