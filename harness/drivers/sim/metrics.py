"""The metrics of a simulated run."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.drivers.sim.cluster import Node
from weaklink.harness.drivers.sim.simulator import Simulator


def collect_metrics(
    sim: Simulator, nodes: Collection[Node], *, end: Nanos, invariant_checks: int
) -> dict[str, Any]:
    """Return the run's totals, and the load of each node that has service times."""
    metrics: dict[str, Any] = {
        "messages": sim.messages,
        "events": sim.events,
        "simulated_end": end,
        "trace_hash": sim.trace_hash(),
        "invariants_checked": invariant_checks,
    }
    if loads := {node.name: node.work for node in nodes if node.work is not None}:
        metrics["busy_s"] = {name: work.busy / SECOND for name, work in loads.items()}
        metrics["longest_queue"] = {name: work.longest for name, work in loads.items()}
    return metrics
