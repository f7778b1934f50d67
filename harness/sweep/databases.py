"""Compare the databases that a sweep has seen in containers with those that its plan knows."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from weaklink.harness.contracts.containers import DATABASE_PROTOCOLS
from weaklink.harness.contracts.steps import StepEvent, StepKind
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.applications.compose_trial import observe_project
from weaklink.harness.runner.building.resolved_plan import ResolvedPlan
from weaklink.harness.scenario.stores.ignored import IgnoreRules
from weaklink.systems.compose.system import ComposeSystem

_VOLATILE = (
    "it does not report `appendonly yes` and `appendfsync always`, so a write may be acknowledged "
    "before it is on disk"
)


def find_unknown_databases(plan: Plan, events: Sequence[StepEvent]) -> dict[str, str]:
    """Return the protocol of each service that answers queries, but has no database URL."""
    system = _build_system(plan)
    rules = IgnoreRules(plan.observe.ignore)
    servers = {(it.step.receiver, it.protocol) for it in events}
    return {
        receiver: protocol
        for receiver, protocol in sorted(servers)
        if protocol in DATABASE_PROTOCOLS
        and not is_proxy(receiver, [it for it in events if it.protocol == protocol])
        and not (system.has_database_url(receiver) or rules.is_ignored(receiver, "*"))
    }


def is_proxy(service: str, events: Sequence[StepEvent]) -> bool:
    """Return whether a service has passed requests on, including every write that it received."""
    sent = {it.step.request for it in events if it.step.sender == service != it.step.receiver}
    writes = (it for it in events if it.kind in (StepKind.WRITE, StepKind.UNCOMMITTED_WRITE))
    return bool(sent) and sent >= {it.step.request for it in writes if it.step.receiver == service}


def add_databases(plan: Plan, names: Collection[str]) -> Plan:
    """Start the project, and return its plan with the ports and logins of these databases."""
    system = _build_system(plan)
    observed = observe_project(plan)
    services = dict(plan.system.options.get("services") or {})
    for name in names:
        member = system.container_project.containers[system.services[name][0]].service
        seen = observed[member]
        key = member if member in services else name
        if seen.protocol in DATABASE_PROTOCOLS and name not in (
            plan.workload.options.get("service"),
        ):
            written = services.get(key) or {}
            if written.get("port", seen.port) == seen.port:
                services[key] = {
                    "port": seen.port,
                    "protocol": seen.protocol,
                    **(seen.login or {}),
                    **written,
                }
    options = {**plan.system.options, "services": services}
    return replace(plan, system=replace(plan.system, options=options))


def find_volatile_databases(
    events: Sequence[StepEvent], durable: Collection[str]
) -> dict[str, str]:
    """Return the Redis servers that are not known to survive a crash, each with that reason."""
    receivers = {it.step.receiver for it in events if it.protocol == "redis"}
    return dict.fromkeys(sorted(receivers - set(durable)), _VOLATILE)


def _build_system(plan: Plan) -> ComposeSystem:
    system = ResolvedPlan(plan).system
    assert isinstance(system, ComposeSystem)
    return system
