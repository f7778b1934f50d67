"""The metrics of a simulated run."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.drivers.sim.state import SimNode


def collect_metrics(
    sim: StateMachineSimulator, nodes: Collection[SimNode], *, end: Nanos, invariant_checks: int
) -> dict[str, Any]:
    """Return the message and event totals and the trace hash of a simulated run.

    For nodes with simulated service times, also include busy time and maximum queue length. `end`
    is the simulated time at which the run ended, and `invariant_checks` is how often the invariants
    were checked.
    """
    metrics: dict[str, Any] = {
        "messages": sim.message_count,
        "events": sim.event_count,
        "simulated_end": end,
        "trace_hash": sim.trace_hash(),
        "invariants_checked": invariant_checks,
    }
    if loads := {node.name: node.service for node in nodes if node.service is not None}:
        metrics["busy_s"] = {name: service.busy_time / SECOND for name, service in loads.items()}
        metrics["longest_queue"] = {
            name: service.max_queue_length for name, service in loads.items()
        }
    return metrics
