"""Compare the databases that a sweep has seen in containers with those that its plan knows."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from weaklink.apps.compose.compose_trial import observe_project
from weaklink.apps.compose.container_spec import DATABASE_PROTOCOLS
from weaklink.apps.compose.system import ComposeSystem
from weaklink.apps.intercept.steps import StepEvent, StepKind
from weaklink.apps.plan_sections import SweepSection
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.plan.schema import Plan

_VOLATILE = (
    "it does not report `appendonly yes` and `appendfsync always`, so a write may be acknowledged "
    "before it is on disk"
)


def find_unknown_databases(plan: Plan, events: Sequence[StepEvent]) -> dict[str, str]:
    """Return the protocol of each service that answers queries, but has no database URL."""
    system = _build_system(plan)
    rules = IgnoreRules(plan.get_section(SweepSection).observe.ignore)
    servers = {(event.step.receiver, event.protocol) for event in events}
    return {
        receiver: protocol
        for receiver, protocol in sorted(servers)
        if protocol in DATABASE_PROTOCOLS
        and not is_proxy(receiver, [event for event in events if event.protocol == protocol])
        and not (system.has_database_url(receiver) or rules.is_ignored(receiver, "*"))
    }


def is_proxy(service: str, events: Sequence[StepEvent]) -> bool:
    """Return whether a service has passed requests on, including every write that it received."""
    sent = set()
    received_writes = set()
    for event in events:
        step = event.step
        if step.sender == service and step.receiver != service:
            sent.add(step.request)
        if step.receiver == service and event.kind in (StepKind.WRITE, StepKind.UNCOMMITTED_WRITE):
            received_writes.add(step.request)
    return bool(sent) and received_writes <= sent


def add_databases(plan: Plan, names: Collection[str]) -> Plan:
    """Start the project, and return its plan with the ports and logins of these databases."""
    system = _build_system(plan)
    observed = observe_project(plan)
    services = dict(plan.system.options.get("services") or {})
    entry_service = plan.workload.options.get("service")
    for name in names:
        first_node = system.services[name][0]
        compose_name = system.container_project.containers[first_node].service
        seen = observed[compose_name]
        if seen.protocol not in DATABASE_PROTOCOLS or name == entry_service:
            continue

        # The settings that the user has written take precedence over the observed ones.
        key = compose_name if compose_name in services else name
        written = services.get(key) or {}
        if written.get("port", seen.port) == seen.port:
            login = seen.login or {}
            services[key] = {"port": seen.port, "protocol": seen.protocol, **login, **written}

    options = {**plan.system.options, "services": services}
    return replace(plan, system=replace(plan.system, options=options))


def find_volatile_databases(
    events: Sequence[StepEvent], durable: Collection[str]
) -> dict[str, str]:
    """Return the Redis servers that are not known to survive a crash, each with that reason."""
    receivers = {event.step.receiver for event in events if event.protocol == "redis"}
    return dict.fromkeys(sorted(receivers - set(durable)), _VOLATILE)


def _build_system(plan: Plan) -> ComposeSystem:
    system = ResolvedPlan(plan).system
    assert isinstance(system, ComposeSystem)
    return system
