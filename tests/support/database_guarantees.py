"""Build plans from what the built-in databases declare."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import change_settings, flatten_options
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues, SettingRange
from weaklink.harness.interfaces.system import SystemCapabilities
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.systems import EXTERNAL_SYSTEMS

DATABASES = sorted(set(EXTERNAL_SYSTEMS) - {"program", "services", "compose"})


def make_guarantee_plan(
    database: str, guarantee: Guarantee, nodes: int, settings: Mapping[str, Any]
) -> Plan:
    """Return the plan of a guarantee, with those of `settings` that it does not fix."""
    values = {**settings, **flatten_options(guarantee.system_options)}
    return Plan(
        name=database,
        system=change_settings(ComponentSpec(database, {}), values),
        workload=ComponentSpec(guarantee.workload, guarantee.workload_options),
        driver=DriverMode.LIVE,
        nodes=nodes,
    )


def get_declaration(plan: Plan) -> SystemCapabilities:
    return ResolvedPlan(plan).system.capabilities


def list_configurations(database: str, **options: Any) -> Iterator[tuple[Guarantee, int]]:
    """Yield each guarantee of a database, with each of its cluster sizes."""
    declared = get_declaration(make_guarantee_plan(database, Guarantee(workload="set"), 1, options))
    for guarantee in declared.guarantees:
        for nodes in guarantee.cluster_sizes or declared.cluster_sizes:
            yield guarantee, nodes


def list_values(values: SafeValues) -> Sequence[Any]:
    return (values.min, values.max) if isinstance(values, SettingRange) else values


def choose_settings(declared: SystemCapabilities, index: int) -> dict[str, Any]:
    """Return the value of every safe setting at `index`, which wraps around."""
    choices = {name: list_values(values) for name, values in declared.safe_settings.items()}
    return {name: values[index % len(values)] for name, values in choices.items()}
