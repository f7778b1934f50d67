"""Randomize everything in a plan except its faults: cluster, settings, simulator and clients."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from math import floor
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, US, serialize_duration
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.plan.schema import ComponentSpec, PinnedClients, Plan
from weaklink.harness.plan.tunables import REPLICAS, strip_service_prefix
from weaklink.harness.runner import build, components
from weaklink.harness.runner.resolved_plan import ResolvedPlan
from weaklink.harness.runner.system_config import effective_traits
from weaklink.harness.search.random_plans import boundary_values
from weaklink.harness.search.random_plans.boundary_values import log_uniform

MIN_TIME_LIMIT = 4 * SECOND  # Time limits are never shortened below this.
MAX_DURATION_ATTEMPTS = 20  # Attempts to sample durations that the system accepts.
# Three nodes are the fewest that can fail over, so any two faults among them interact.
FOLLOW_UP_NODE_COUNTS = (2, 3, 3, 3, 3, 3, 3, 5)
MAX_FOLLOW_UP_TIME = 15 * SECOND


def try_changes(current: ResolvedPlan, **changes: Any) -> ResolvedPlan:
    """Return the plan with these fields changed, or `current` if the result could not run."""
    variant = current.with_changes(**changes)
    return variant if build.is_runnable(variant) else current


def can_resize_cluster(plan: Plan) -> bool:
    """Return whether the fuzzer may safely change the number of nodes in `plan`.

    The answer is no for a user-defined system with an option that might be a quorum size. It is
    also no for a system of several services, because each service sets its own replica count.
    """
    if is_import_path(plan.system.name) and not plan.system.options:  # Defaults still apply.
        return not boundary_values.may_have_node_count(ResolvedPlan(plan).settings, plan.nodes)
    return not effective_traits(plan).has_services and not is_import_path(plan.system.name)


def _vary_node_count(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with a different number of nodes, preferring small clusters.

    Only state machine systems may grow or have a single node. External programs may only shrink:
    their quorums then overlap more, which is safe, whereas with more nodes they might not overlap.
    """
    plan = current.plan
    system = current.system
    if not isinstance(system, ExternalSystem) and can_resize_cluster(plan):
        return try_changes(current, nodes=rng.choice((1, 2, 2, 2, 3, 3, 4, 4, 5, 5)))
    settings = current.settings
    has_services = current.traits.has_services
    sizes = {
        name: value
        for name, value in settings.items()
        if has_services and strip_service_prefix(name) == REPLICAS
    }
    others = {name: value for name, value in settings.items() if name not in sizes}
    if is_import_path(plan.system.name) or boundary_values.may_have_node_count(
        others, max([plan.nodes, *sizes.values()])
    ):
        return current
    if not system.services:
        return try_changes(current, nodes=min(plan.nodes, boundary_values.MIN_CLUSTER_SIZE))
    smallest = {
        name: boundary_values.MIN_CLUSTER_SIZE
        for name, size in sizes.items()
        if int(size) > boundary_values.MIN_CLUSTER_SIZE
    }
    return _add_overrides(current, smallest)


def _vary_thresholds(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with random low values for count limits, such as a log size.

    A low limit makes a rare event, such as a snapshot, happen within a short run. `plans` is
    unused.
    """
    return _add_overrides(current, boundary_values.sample_low_thresholds(current.settings, rng))


def _vary_durations(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Randomize the system's durations.

    Simulated bundled systems reject unsafe combinations, so their durations may change a lot. Other
    systems get only small changes.
    """
    plan = current.plan
    system, settings = plan.system.name, current.settings
    is_bundled = not (isinstance(current.system, ExternalSystem) or is_import_path(system))
    if not is_bundled or not plan.driver.deterministic:
        return _add_overrides(current, boundary_values.perturb_durations(settings, rng))
    candidates = (
        current.with_changes(
            overrides={**boundary_values.resample_durations(settings, rng), **plan.overrides}
        )
        for _ in range(MAX_DURATION_ATTEMPTS)
    )
    return next((candidate for candidate in candidates if build.is_runnable(candidate)), current)


def _add_overrides(current: ResolvedPlan, overrides: Mapping[str, Any]) -> ResolvedPlan:
    """Add `overrides` to the plan, giving precedence to those that it already has."""
    if not overrides:
        return current
    return try_changes(current, overrides={**overrides, **current.plan.overrides})


def _shorten_time_limit(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Shorten the run, because several short runs cover more than one long run."""
    plan = current.plan
    limit = max(
        MIN_TIME_LIMIT, round(plan.time_limit * log_uniform(rng, 0.2, 0.7)) // SECOND * SECOND
    )
    return try_changes(current, time_limit=min(plan.time_limit, limit))


def _add_pinned_clients(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with extra clients that keep sending requests to faulty nodes.

    The extra clients are readers or writers. Readers are added only if reads have the same
    guarantee at every node. `plans` is unused.

    The number of keys may change too. Readers see stale values soonest with few keys. Writers need
    many keys, because a write with an unknown outcome can hide anomalies on its key.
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
    if rng.random() < 0.6:
        if (variant := _set_workload_option(current, "keys", keys, **changes)) is not current:
            return variant
    return try_changes(current, **changes)


def _scale_load(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with its client count and request rate scaled by a factor from 0.5 to 2."""
    plan = current.plan
    factor = log_uniform(rng, 0.5, 2)
    return try_changes(
        current, concurrency=round(plan.concurrency * factor), rate=round(plan.rate * factor)
    )


def _enable_bursts(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with a burst of requests after each role change, if nodes have roles."""
    if current.plan.burst_on_role_change or not current.system.roles:
        return current
    return try_changes(current, burst_on_role_change=rng.choice((10, 30)))


def _multiply_clients(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Add clients at the same total rate, so that some stay active while others are blocked."""
    plan = current.plan
    if not plan.rate:
        return current
    return try_changes(current, concurrency=plan.concurrency * rng.choice((2, 3, 6)))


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
    same_checkers = [
        p for p in plans if components.build_workload(p).checkers.keys() == workload.checkers.keys()
    ]
    names = {name for other in plans for name in other.system.options}
    for name in sorted(names):
        if rng.random() < 0.7:
            is_set = name in plan.system.options or name in workload.system_options
            candidates = [
                other.system.options.get(name) for other in (same_checkers if is_set else plans)
            ]
            value = rng.choice([*{repr(value): value for value in candidates}.values()])
            options = {**plan.system.options, name: value}
            options = {name: value for name, value in options.items() if value is not None}
            if options != plan.system.options:
                current = try_changes(current, system=ComponentSpec(plan.system.name, options))
                plan = current.plan
    return current


def _vary_key_count(current: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> ResolvedPlan:
    """Return the plan with a random number of keys in its workload."""
    return _set_workload_option(current, "keys", rng.choice((1, 2, 6, 20)))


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
    settings = {**current.settings, **plan.overrides}
    skew = serialize_duration(round(log_uniform(rng, 100, 10_000)) * MS)
    options: dict[str, Any] = {}
    if not is_import_path(plan.system.name):
        max_drift = float(settings.get("drift", 0))  # Between two clocks.
        options = {
            "clock_drift": floor(1000 * max_drift / (2 + max_drift)) / 1000,
            "clock_skew": skew,
        }
    options["check_every"] = 20
    shortest = min([SECOND, *boundary_values.find_system_durations(plan, settings)]) / US
    # A disk must be able to serve all clients within the system's shortest duration.
    for name, max_us in (("latency", shortest / 4), ("fsync", shortest / plan.concurrency)):
        options[name] = serialize_duration(round(log_uniform(rng, 50, min(max_us, 10_000))) * US)
    chosen = {
        n: value
        for n, value in options.items()
        if (n == "clock_skew" or rng.random() < 0.5) and value
    }
    return try_changes(current, driver_options={**plan.driver_options, **chosen})


def _set_workload_option(
    current: ResolvedPlan, name: str, value: Any, **changes: Any
) -> ResolvedPlan:
    workload = current.plan.workload
    return try_changes(
        current, workload=ComponentSpec(workload.name, {**workload.options, name: value}), **changes
    )


# Options of a workload that do not change what the system guarantees.
FUZZABLE_WORKLOAD_OPTIONS = frozenset(
    {"keys", "read_ratio", "round_robin_reads", "random_node_ratio", "readers"}
)
# Each entry is (probability, variation, whether it is limited to the `sim` driver). A real
# database's guarantees depend on its options, and on which nodes serve reads.
CONFIG_VARIATIONS: tuple[
    tuple[float, Callable[[ResolvedPlan, Sequence[Plan], Random], ResolvedPlan], bool], ...
] = (
    (1.0, _shorten_time_limit, True),
    (0.6, _vary_node_count, False),
    (0.8, _vary_system_options, True),
    (0.5, _vary_thresholds, False),
    (0.8, _vary_durations, False),
    (0.5, _scale_load, False),
    (0.5, _multiply_clients, True),
    (0.5, _enable_bursts, False),
    (0.6, _vary_key_count, False),
    (0.3, _vary_read_ratio, False),
    (0.3, _enable_round_robin_reads, True),
    (0.6, _add_pinned_clients, False),
    (0.9, _vary_driver_options, True),
)


def randomize_config(
    current: ResolvedPlan, plans: Sequence[Plan], rng: Random, *, maximize_observation: bool
) -> ResolvedPlan:
    """Return the plan with random changes to its cluster size, settings, clients and workload.

    With `maximize_observation`, it always tries the changes that help clients to notice a bug: more
    clients, clients pinned to faulty nodes, and bursts of requests. `plans` are the fuzzer's base
    plans, from which some option values are borrowed.
    """
    driver = current.driver
    for probability, vary, sim_only in CONFIG_VARIATIONS:
        is_forced = maximize_observation and vary in (
            _add_pinned_clients,
            _multiply_clients,
            _enable_bursts,
        )
        if (driver is DriverKind.SIM or not sim_only) and (is_forced or rng.random() < probability):
            current = vary(current, plans, rng)
    return current


def configure_for_follow_ups(current: ResolvedPlan, rng: Random) -> ResolvedPlan:
    """Return the plan with a small cluster, in which even a short outage needs a snapshot."""
    plan = current.plan
    current = current.with_changes(time_limit=min(plan.time_limit, MAX_FOLLOW_UP_TIME))
    if can_resize_cluster(plan):
        current = try_changes(current, nodes=rng.choice(FOLLOW_UP_NODE_COUNTS))
    return _vary_thresholds(current, (), rng)
