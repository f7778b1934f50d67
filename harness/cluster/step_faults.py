"""Drive the nemesis of a `step` fault in a cluster that has no generator."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.contracts.nemesis import Action, ActionResult
from weaklink.harness.contracts.steps import StepFault
from weaklink.harness.drivers.live.external_cluster import ExternalCluster
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.steps import StepNemesis


class ArmedStepFault:
    """A fault that starts when its step is reached.

    Args:
        duration: How long it lasts from then on, or None if it lasts until `end` is called.
        apply: Applies actions to `cluster`.
    """

    def __init__(
        self,
        fault: StepFault,
        duration: Nanos | None,
        cluster: ExternalCluster,
        apply: Callable[[Sequence[Action]], Awaitable[list[ActionResult]]],
    ) -> None:
        self._nemesis, self._cluster, self._apply = StepNemesis(fault), cluster, apply
        self._duration_s = duration / SECOND if duration else None
        self._is_ending = asyncio.Event()
        self._results: list[ActionResult] = []
        self._task: asyncio.Task[None] | None = None
        cluster.add_step_fault(fault, self._on_reached)

    async def end(self) -> list[ActionResult]:
        """Heal the fault, or stop waiting for its step. Return the results of all its actions."""
        self._is_ending.set()
        await (self._task or self._heal())
        return self._results

    def _on_reached(self, node: NodeId) -> None:
        if not self._is_ending.is_set():
            self._task = asyncio.create_task(self._run(node))

    async def _run(self, node: NodeId) -> None:
        await self._apply_in_order(self._nemesis.plan_start(node))
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._is_ending.wait(), self._duration_s)
        await self._heal()

    async def _heal(self) -> None:
        await self._apply_in_order(self._nemesis.plan_stop(self._cluster.view()))

    async def _apply_in_order(self, actions: Sequence[Action]) -> None:
        for action in actions:
            self._results += await self._apply([action])
