"""Describe in plain sentences what a run of a plan will do, for `weaklink validate --explain`."""

from __future__ import annotations

from collections.abc import Iterator
from string import digits

from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.options import convert_options, options_type
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.build.packages import RunPackages
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import PROGRAM, SERVICES, UNLIMITED_RATE, Plan, format_hosts
from weaklink.nemesis.episodes.description import describe_episodes
from weaklink.nemesis.faults import REGISTRY as FAULTS
from weaklink.nemesis.faults.description import FaultDescriber
from weaklink.nemesis.faults.options import FaultOptions
from weaklink.nemesis.targets import parse_targets
from weaklink.systems import get_system_traits

_OWN_SYSTEMS = {PROGRAM: "Your program runs", SERVICES: "Your services run"}


def describe_plan(plan: Plan, *, verbose: bool = False) -> list[str]:
    """Return the lines that describe a valid plan. No user code is imported.

    With `verbose`, they list the faults of the standard episodes.
    """
    resolved = ResolvedPlan(plan, imports_plugins=False)
    return [
        *_describe_cluster(resolved),
        _describe_clients(resolved),
        *_describe_faults(resolved, verbose=verbose),
        *_describe_checks(resolved),
    ]


def _describe_cluster(resolved: ResolvedPlan) -> Iterator[str]:
    plan = resolved.plan
    if plan.driver.is_simulated:
        place = "in the simulator"
    elif plan.driver is DriverMode.VM:
        place = "in a deterministic virtual machine"
    elif isinstance(plan.hosts, str):
        place = "as real processes on this machine"
    else:
        place = f"as real processes on {format_hosts(plan.hosts)}"
    system = _OWN_SYSTEMS.get(plan.system.name, f"The system `{plan.system.name}` runs")
    if resolved.valid_system is None:
        yield f"{system} {place}."
        return
    node_kinds = get_system_traits(plan.system.name).node_kinds
    nodes_by_kind: dict[str, list[str]] = {}
    for node in all_node_ids(resolved.valid_system):
        nodes_by_kind.setdefault(node_kinds.get(node.rstrip(digits), "node"), []).append(node)
    parts = [
        f"{pluralize(len(nodes), kind)} ({' '.join(nodes)})"
        for kind, nodes in nodes_by_kind.items()
    ]
    yield f"{system} {place}, with {join_with_conjunction(parts, 'and')}."
    if packages := RunPackages([resolved.valid_system]).list_installations():
        yield f"The first run downloads {join_with_conjunction(packages, 'and')} into your cache."


def _describe_clients(resolved: ResolvedPlan) -> str:
    plan = resolved.plan
    if description := resolved.workload_builder.describe_clients():
        return description
    workload = resolved.valid_workload
    rate = plan.resolve_rate(workload.rate if workload else 0)
    if plan.ops is not None:
        pace = f"performing {pluralize(len(plan.ops), 'listed operation')}"
    elif workload is None and not plan.rate:
        pace = "at its default rate"
    elif rate == UNLIMITED_RATE:
        pace = "as fast as possible"
    else:
        pace = f"at up to {rate:g} operations per second in total"
    length = f"for {format_duration(plan.time_limit)}"
    if plan.has_episodes:
        length = "until the last episode ends,"
    return (
        f"The workload `{plan.workload.name}` runs {length} with "
        f"{pluralize(plan.concurrency, 'client')}, {pace}."
    )


def _describe_faults(resolved: ResolvedPlan, *, verbose: bool) -> Iterator[str]:
    plan = resolved.plan
    if not plan.nemesis:
        yield "No fault is injected."
        return
    if plan.has_episodes:
        yield from describe_episodes(plan, resolved.valid_system, verbose=verbose)
        return
    roles = get_system_traits(plan.system.name).role_descriptions
    describer = FaultDescriber(resolved.valid_system, roles, plan.time_limit, plan.nemesis_interval)
    for number, fault in enumerate(plan.nemesis, 1):
        yield f"Fault {number}, {fault.name}:"
        factory = FAULTS.get(fault.name)
        if factory is None:
            yield "  This is your own code, which is not imported until the plan runs."
            continue
        struct = options_type(factory)
        assert struct is not None and issubclass(struct, FaultOptions)
        options = convert_options(struct, fault.options)
        targets = parse_targets(fault.options, resolved.services or {})
        default_duration = factory(options).default_duration
        for line in describer.describe(options, targets, default_duration):
            yield f"  {line}"
    yield "Roles and random nodes are chosen at the start of each injection."
    yield f"At {format_duration(plan.time_limit)}, all faults are healed."


def _describe_checks(resolved: ResolvedPlan) -> Iterator[str]:
    plan = resolved.plan
    names = list(resolved.valid_workload.checkers) if resolved.valid_workload else []
    names += [*plan.checkers, *sorted(plan.declared_checks)]
    if plan.limits:
        names.append("limits")
    if names:
        quoted = [f"`{name}`" for name in dict.fromkeys(names)]
        yield f"The checks include {join_with_conjunction(quoted, 'and')}."
    for name, verdict in plan.expect.items():
        if isinstance(verdict, tuple):
            yield f"The run passes only if `{name}` finds {join_with_conjunction(verdict, 'and')}."
        elif verdict != Verdict.VALID:
            yield f"The run passes only if `{name}` is {verdict}."
