"""Histories of runs on registers, which end with reads through each node."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, WATCH, Op
from weaklink.harness.interfaces.service_check import (
    MIN_LOSS_AGE,
    SERVICE_REPORT_F,
    STAGE_F,
    RunStage,
    ServiceReport,
)
from weaklink.nemesis.recorded.episodes import EPISODE_START_F


class RunRecorder:
    """Records one event each millisecond. Every operation has a process of its own."""

    def __init__(self) -> None:
        self._ops: list[Op] = []
        self._now = 0
        self._record(Op(index=0, time=0, type="info", process=WATCH, f=EPISODE_START_F, value=None))
        self.enter(RunStage.WORKLOAD)

    def enter(self, stage: RunStage) -> None:
        """Begin a stage."""
        self._record(Op(index=0, time=0, type="info", process=WATCH, f=STAGE_F, value=stage.value))

    def rest(self, duration: Nanos = MIN_LOSS_AGE) -> None:
        """Let some time pass, and begin the final reads."""
        self._now += duration
        self.enter(RunStage.FINAL_READS)

    def begin(self, f: str, value: Any = None, key: int = 1, node: Any = UNSET) -> Op:
        """Invoke an operation."""
        process = len(self._ops)
        return self._record(
            Op(index=0, time=0, type=INVOKE, process=process, f=f, value=value, key=key, node=node)
        )

    def end(self, call: Op, outcome: str = OK, **fields: Any) -> None:
        """Complete an operation."""
        self._record(replace(call, type=outcome, **fields))

    def update(self, f: str, value: Any = None, key: int = 1, outcome: str = OK) -> None:
        """Record an update that overlaps no later operation."""
        self.end(self.begin(f, value, key), outcome)

    def read(self, value: Any, key: int = 1, node: Any = UNSET) -> None:
        """Record a successful read."""
        self.end(self.begin("read", key=key, node=node), value=value)

    def inspect(self, *values: Any, key: int = 1) -> None:
        """Record reads through n1, n2 and so on, which return `values`."""
        for number, value in enumerate(values, 1):
            self.read(value, key, f"n{number}")

    def finish(self, report: ServiceReport | None = None) -> History:
        """Return the history, which ends with the report of the service check, if there is one."""
        if report:
            value = msgspec.to_builtins(report)
            self._record(
                Op(index=0, time=0, type="info", process=WATCH, f=SERVICE_REPORT_F, value=value)
            )
        return History(self._ops)

    def _record(self, op: Op) -> Op:
        self._now += MS
        self._ops.append(replace(op, index=len(self._ops), time=self._now))
        return self._ops[-1]
