"""Find the evidence in a history that faults were injected at the events of their triggers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from weaklink.harness.analysis.event_coverage import AimedFault, RoleHistory
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.system import StateMachineSystem, System
from weaklink.harness.plan.schema import Plan, list_package_names
from weaklink.nemesis.catalog import NodeEffect, get_declared_name
from weaklink.nemesis.recorded.intervals import FaultInterval
from weaklink.nemesis.runtime.file_operations import RARE
from weaklink.nemesis.runtime.triggers import normalize_trigger, parse_triggers


def find_trigger_hits(
    plan: Plan, history: History, faults: Sequence[FaultInterval], system: System
) -> frozenset[AimedFault]:
    """Return the triggered faults that took effect without waiting for another fault.

    Only state machines declare their events, so the result is empty for other systems.
    """
    if not isinstance(system, StateMachineSystem):
        return frozenset()
    entries = dict(zip(list_package_names(plan), plan.nemesis, strict=True))
    names = {
        package: get_declared_name(entry.name, entry.options) for package, entry in entries.items()
    }
    stops = [
        fault for fault in faults if fault.type.node_effect in (NodeEffect.DOWN, NodeEffect.ABSENT)
    ]
    roles = RoleHistory(history, stops, system)

    hits = set()
    for request, report in _list_triggered_injections(history):
        package = request.get("package", "")
        if package not in entries or report.get("delayed_by") in entries:
            continue
        triggers = parse_triggers(entries[package].options)
        if len(triggers) != 1:  # The history does not say which of them fired.
            continue

        event = triggers[0]
        node, *description = request["trigger"].split()
        if event.partition(" ")[2] == RARE:
            event = normalize_trigger(" ".join(description[:2]))
        role = roles.find_role(node, request["trigger_time"])
        hits.add(AimedFault(event, role, names[package]))
    return frozenset(hits)


def _list_triggered_injections(
    history: History,
) -> Iterator[tuple[Mapping[str, Any], Mapping[str, Any]]]:
    """Yield the request and the report of each triggered injection that took effect."""
    for position in history.fault_positions:
        completion = history.partner[position]
        if completion <= position:
            continue
        request = history.ops[position].value
        report = history.ops[completion].value
        if not (isinstance(request, dict) and isinstance(report, dict)):
            continue
        if report.get("state") == "installed" and "trigger_time" in request:
            yield request, report
