"""Serve the calls of client.py, in the cluster's event loop."""

from __future__ import annotations

from functools import cached_property

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.intercept.steps import StepFault
from weaklink.apps.intercept.traffic import TrafficFlow
from weaklink.apps.services.stubs.calls import StubCall
from weaklink.apps.sweep.scenario.step_faults import ArmedStepFault
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import FaultError
from weaklink.harness.interactive.session import NO_RELAYS_REASON, ClusterSession
from weaklink.nemesis.actions import ActionResult


class ApplicationSession(ClusterSession):
    """A session in which a test can also read stubs, and inject faults at steps."""

    _cluster: ApplicationCluster

    @cached_property
    def _step_faults(self) -> dict[str, ArmedStepFault]:
        """The faults that are waiting or active, by trigger."""
        return {}

    async def stub_calls(self, service: str) -> list[StubCall]:
        """Return the calls that a stub service has received."""
        return [call for call in self._cluster.stubs.calls if call.service == service]

    async def arm_step_fault(self, fault: StepFault, duration: Nanos | None) -> None:
        """Start a fault when its step is reached, or raise FaultError."""
        if not self._has_connection_faults or fault.trigger in self._step_faults:
            reason = (
                "that fault is already active" if self._has_connection_faults else NO_RELAYS_REASON
            )
            raise FaultError(f"cannot {fault.describe()}: {reason}")
        self._step_faults[fault.trigger] = ArmedStepFault(
            fault, duration, self._cluster, self.apply
        )

    async def end_step_fault(self, fault: StepFault) -> list[ActionResult]:
        """Heal a fault of `arm_step_fault`, and return the results of its actions."""
        return await self._step_faults.pop(fault.trigger).end()

    async def list_undecoded_flows(self) -> list[TrafficFlow]:
        """Return the traffic whose steps are labeled only by their position."""
        return self._cluster.tap.interception.list_undecoded_flows()
