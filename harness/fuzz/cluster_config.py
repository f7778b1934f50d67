"""What is drawn beside the faults: the cluster, its settings, its machines and its clients."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from math import floor
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, US, serialize_duration
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.system import is_own
from weaklink.harness.fuzz import boundary_values
from weaklink.harness.fuzz.boundary_values import between
from weaklink.harness.plan.renames import original_system_key
from weaklink.harness.plan.schema import Named, PinnedClients, Plan
from weaklink.harness.plan.tunables import REPLICAS, own_name
from weaklink.harness.runner import build, components, plan_info
from weaklink.harness.runner.system_config import effective_traits

SHORTEST = 4 * SECOND  # of a run that is drawn shorter
TRIES = 20  # for times that go together


def if_valid(plan: Plan, otherwise: Plan) -> Plan:
    """The plan, unless something is wrong with it."""
    return otherwise if not build.is_runnable(plan) else plan


def takes_any_nodes(plan: Plan) -> bool:
    """Whether the system is sure to promise the same with more or fewer nodes: an option of the
    user's own may say how many are a quorum, and each of several services says how many it has."""
    if is_own(plan.system.name) and not plan.system.options:  # but it has their defaults
        return not boundary_values.count_nodes(plan_info.settings_of(plan), plan.nodes)
    return not effective_traits(plan).has_services and not is_own(plan.system.name)


def _nodes(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Mostly the smallest cluster. Only cores may also have one node, or more than they had: fewer
    nodes than a program expects make its quorums overlap more, and more nodes less."""
    system = plan_info.system_of(plan)
    if not isinstance(system, ExternalSystem) and takes_any_nodes(plan):
        return replace(plan, nodes=rng.choice((1, 2, 2, 2, 3, 3, 4, 4, 5, 5)))
    settings = plan_info.settings_of(plan)
    is_services = effective_traits(plan).has_services
    sizes = {
        name: it for name, it in settings.items() if is_services and own_name(name) == REPLICAS
    }
    others = {name: value for name, value in settings.items() if name not in sizes}
    if is_own(plan.system.name) or boundary_values.count_nodes(
        others, max([plan.nodes, *sizes.values()])
    ):
        return plan
    if not system.services:
        return replace(plan, nodes=min(plan.nodes, boundary_values.SMALLEST))
    smallest = {
        name: boundary_values.SMALLEST
        for name, size in sizes.items()
        if int(size) > boundary_values.SMALLEST
    }
    return _tuned(plan, smallest)


def _thresholds(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _tuned(plan, boundary_values.thresholds(plan_info.settings_of(plan), rng))


def _times(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Bundled cores refuse times that do not go together, so these may be far from the usual."""
    system, settings = plan.system.name, plan_info.settings_of(plan)
    is_bundled = not (isinstance(plan_info.system_of(plan), ExternalSystem) or is_own(system))
    if not is_bundled or not plan.driver.deterministic:
        return _tuned(plan, boundary_values.times(settings, rng))
    tries = (_tuned(plan, boundary_values.other_times(settings, rng)) for _ in range(TRIES))
    return next((one for one in tries if build.is_runnable(one)), plan)


def _tuned(plan: Plan, tune: Mapping[str, Any]) -> Plan:
    """What the plan tunes itself stays."""
    return replace(plan, overrides={**tune, **plan.overrides})


def _shorter(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Several short runs meet more than one long run."""
    limit = max(SHORTEST, round(plan.time_limit * between(rng, 0.2, 0.7)) // SECOND * SECOND)
    return replace(plan, time_limit=min(plan.time_limit, limit))


def _witnesses(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """More clients, that stay where something goes wrong. Readers only where a read promises the
    same at every node. Readers see an old value soonest among few keys. Writers need many: a write
    that is never answered excuses much of what happens to its key."""
    system = plan_info.system_of(plan)
    has_slow_clients = isinstance(system, ExternalSystem) and system.client_settings.slow_start
    readers, writers = rng.choice(((2, 0), (4, 0), (0, 4), (0, 12), (2, 4), (3, 8), (3, 16)))
    if plan.pinned_clients or plan.ops or has_slow_clients:
        return plan
    more = PinnedClients(readers if system.capabilities.reads_anywhere else 0, writers)
    plan = replace(plan, pinned_clients=more, concurrency=plan.concurrency + len(more))
    keys = rng.choice((20, 50) if more.writers else (1, 2))
    return if_valid(_with_option(plan, "keys", keys), plan) if rng.random() < 0.6 else plan


def _clients(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    times = between(rng, 0.5, 2)
    return replace(plan, concurrency=round(plan.concurrency * times), rate=round(plan.rate * times))


def _burst(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    if plan.burst_on_role_change or not plan_info.system_of(plan).roles:
        return plan
    return replace(plan, burst_on_role_change=rng.choice((10, 30)))


def _crowd(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """So many clients, at the same rate, that some go on while others wait for an answer."""
    if not plan.rate:
        return plan
    return replace(plan, concurrency=plan.concurrency * rng.choice((2, 3, 6)))


def _options(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Some of the system's options as other plans have them. One that the plan has is only changed
    as in plans that judge by the same checkers: its promise may rest on it. Which options go
    together in a system of the user's own, nobody knows."""
    if is_own(plan.system.name):
        return plan
    load = components.build_workload(plan)
    alike = [
        p for p in plans if components.build_workload(p).checkers.keys() == load.checkers.keys()
    ]
    names = {name for other in plans for name in other.system.options}
    # Renaming an option must not change the plan that a seed generates.
    for name in sorted(names, key=partial(original_system_key, plan.system.name)):
        if rng.random() < 0.7:
            has_it = name in plan.system.options or name in load.system_options
            given = [other.system.options.get(name) for other in (alike if has_it else plans)]
            value = rng.choice([*{repr(value): value for value in given}.values()])
            options = {**plan.system.options, name: value}
            options = {name: value for name, value in options.items() if value is not None}
            plan = if_valid(replace(plan, system=Named(plan.system.name, options)), plan)
    return plan


def _keys(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _with_option(plan, "keys", rng.choice((1, 2, 6, 20)))


def _reads(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _with_option(plan, "read_ratio", rng.choice((0.1, 0.3, 0.7, 0.9)))


def _spread(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _with_option(plan, "round_robin_reads", True)


def _machines(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Clocks that differ, as far as a bundled system's setting `drift` allows; slower disks and
    links; a closer look at the invariants."""
    settings = {**plan_info.settings_of(plan), **plan.overrides}
    skew = serialize_duration(round(between(rng, 100, 10_000)) * MS)
    drawn: dict[str, Any] = {}
    if not is_own(plan.system.name):
        allowed = float(settings.get("drift", 0))  # between two clocks
        drawn = {"clock_drift": floor(1000 * allowed / (2 + allowed)) / 1000, "clock_skew": skew}
    drawn["check_every"] = 20
    shortest = min([SECOND, *boundary_values.own_times(plan, settings)]) / US
    # In that time, a disk has to get through the requests of all clients.
    for name, most in (("latency", shortest / 4), ("fsync", shortest / plan.concurrency)):
        drawn[name] = serialize_duration(round(between(rng, 50, min(most, 10_000))) * US)
    chosen = {n: it for n, it in drawn.items() if (n == "clock_skew" or rng.random() < 0.5) and it}
    return replace(plan, driver_options={**plan.driver_options, **chosen})


def _with_option(plan: Plan, name: str, value: Any) -> Plan:
    workload = plan.workload
    return replace(plan, workload=Named(workload.name, {**workload.options, name: value}))


# Options of a workload that do not change what the system guarantees.
VARIED = frozenset({"keys", "read_ratio", "round_robin_reads", "random_node_ratio", "readers"})
# In which share of the runs each is drawn, and whether only for simulated cores: a database
# promises what it does with its own options, and for reads at some nodes.
CHANGES: tuple[tuple[float, Callable[[Plan, Sequence[Plan], Random], Plan], bool], ...] = (
    (1.0, _shorter, True),
    (0.6, _nodes, False),
    (0.8, _options, True),
    (0.5, _thresholds, False),
    (0.8, _times, False),
    (0.5, _clients, False),
    (0.5, _crowd, True),
    (0.5, _burst, False),
    (0.6, _keys, False),
    (0.3, _reads, False),
    (0.3, _spread, True),
    (0.6, _witnesses, False),
    (0.9, _machines, True),
)


def changed(plan: Plan, plans: Sequence[Plan], rng: Random, *, watches: bool) -> Plan:
    """The plan with some of the CHANGES. One that `watches` gets all that let clients see more."""
    driver = plan_info.driver_kind(plan)
    for share, change, sim_only in CHANGES:
        is_needed = watches and change in (_witnesses, _crowd, _burst)
        if (driver is DriverKind.SIM or not sim_only) and (is_needed or rng.random() < share):
            plan = if_valid(change(plan, plans, rng), plan)
    return plan
