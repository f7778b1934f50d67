"""Find the pauses of a recipe's clients, which explain why a session expired."""

from __future__ import annotations

from collections.abc import Iterable

from weaklink.checker.proof.exhibits import ClientPeriod
from weaklink.harness.base.durations import format_duration
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import PAUSES_REPORT


def find_client_pauses(calls: Iterable[Call]) -> list[ClientPeriod]:
    """Return the periods during `calls` in which the workload had paused their clients."""
    periods = []
    for call in calls:
        report = call.last_op.report
        pauses = report.get(PAUSES_REPORT) if isinstance(report, dict) else None
        for pause in pauses if isinstance(pauses, list) else ():
            match pause, call.invoke.process:
                case [int(offset), int(duration)], int(process):
                    start = call.invoke.time + offset
                    label = f"paused for {format_duration(duration)}"
                    periods.append(
                        ClientPeriod(process, start, start + duration, label, is_pause=True)
                    )
    return periods
