"""Drive the nemesis of a `step` fault in a cluster that has no generator."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.intercept.step_fault import StepNemesis
from weaklink.apps.intercept.steps import StepFault
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, NEMESIS, Op
from weaklink.nemesis.actions import Action, ActionResult
from weaklink.nemesis.catalog import STEP


class ArmedStepFault:
    """A fault that starts when its step is reached.

    Args:
        duration: How long it lasts from then on, or None if it lasts until `end` is called.
        apply: Applies actions to `cluster`.
        record: Receives the events for a history.

    Attributes:
        is_reached: Set when the fault starts.
    """

    def __init__(
        self,
        fault: StepFault,
        duration: Nanos | None,
        cluster: ApplicationCluster,
        apply: Callable[[Sequence[Action]], Awaitable[list[ActionResult]]],
        record: Callable[[Op], object] = lambda op: None,
    ) -> None:
        self.is_reached = asyncio.Event()
        self._record = record
        self._nemesis = StepNemesis(fault)
        self._cluster = cluster
        self._apply = apply
        self._duration_s = duration / SECOND if duration else None
        self._is_ending = asyncio.Event()
        self._results: list[ActionResult] = []
        self._task: asyncio.Task[None] | None = None
        cluster.steps.add_step_fault(fault, self._on_reached)

    async def end(self) -> list[ActionResult]:
        """Heal the fault, or stop waiting for its step. Return the results of all its actions."""
        self._is_ending.set()
        if self._task:
            await self._task
        else:
            await self._heal()
        return self._results

    async def wait_until_healed(self) -> None:
        """Wait for the end of a fault that has started. Return at once if it has not."""
        if self._task:
            await asyncio.shield(self._task)

    def cancel(self) -> None:
        """Apply no further action, because the cluster is being stopped."""
        self._is_ending.set()
        if self._task:
            self._task.cancel()

    def _on_reached(self, node: NodeId) -> None:
        if not self._is_ending.is_set():
            self.is_reached.set()
            self._task = asyncio.create_task(self._run(node))

    async def _run(self, node: NodeId) -> None:
        details = {"targets": node, "trigger": self._nemesis.step_fault.describe()}
        await self._perform(STEP.start_op, self._nemesis.plan_start(node), details)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._duration_s):
                await self._is_ending.wait()
        await self._heal()

    async def _heal(self) -> None:
        await self._perform(STEP.stop_op, self._nemesis.plan_stop(self._cluster.view()), {})

    async def _perform(self, f: str, actions: Sequence[Action], details: dict[str, str]) -> None:
        op = Op(-1, -1, NEMESIS, INFO, f, {"package": STEP.name, **details})
        self._record(op)
        results = []
        for action in actions:
            results += await self._apply([action])
        self._results += results
        self._record(self._nemesis.complete_op(op, actions, results))
