"""Build the history rows of faults, episodes and stages. Times are in milliseconds."""

from __future__ import annotations

from typing import Any

from tests.support.builders.histories import fault_op
from weaklink.harness.base.durations import MS
from weaklink.harness.history.op import WATCH
from weaklink.harness.interfaces.service_check import STAGE_F, RunStage
from weaklink.nemesis.catalog import get_fault_type
from weaklink.nemesis.recorded.episodes import EPISODE_END_F, EPISODE_START_F


def fault_rows(name: str, start: float, end: float, *nodes: str, package: str = "") -> list[Any]:
    """Return the operations that inject and heal a fault."""
    fault = get_fault_type(name)
    report = {"fault": fault.kind, "package": package or name, "targets": list(nodes)}
    return [
        *fault_op(start, fault.start_op, state="installed", **report),
        *fault_op(end, fault.stop_op, state="healed", **report),
    ]


def stage_row(time: float, stage: RunStage) -> list[Any]:
    """Return the mark with which a stage begins."""
    return [(time, WATCH, "info", STAGE_F, stage.value)]


def episode_rows(
    label: str, start: float, end: float | None, number: int = 1, total: int = 1, **outcome: Any
) -> list[Any]:
    """Return the records of an episode such as "pause n1". Without an `end`, it never ends."""
    name, target = label.split()
    header = {"name": name, "target": target, "number": number, "total": total}
    rows: list[Any] = [(start, WATCH, "info", EPISODE_START_F, header)]
    if end is not None:
        defaults = {
            "nodes": [target],
            "skipped_faults": [],
            "failover": "served",
            "healed_at": round(end * MS),
            "recovery_time": 0,
            "replicas": "equal",
        }
        rows.append((end, WATCH, "info", EPISODE_END_F, defaults | outcome))
    return rows
