"""The live driver of applications. It adds properties, and the sessions of sweeps."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.environment import ApplicationEnvironment
from weaklink.harness.base.durations import Nanos
from weaklink.harness.drivers.live.driver import LiveDriver, LiveRun, TracingRun
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import (
    DriverCommand,
    DriverConfig,
    InjectCommand,
    InvokeCommand,
)

_SESSION_CLEANUP_TIMEOUT_S = 10.0


class ApplicationDriver(LiveDriver):
    """A live driver that also accepts an `ApplicationConfig`."""

    def _select_run_class(self, config: DriverConfig) -> type[LiveRun]:
        if not isinstance(config, ApplicationConfig):
            return super()._select_run_class(config)
        if config.session:
            return _SessionRun
        return _SmokeRun if config.traces_requests else _PollingRun


class _ApplicationRun(LiveRun):
    """A run that shows its operations and faults to the poller of properties."""

    _config: ApplicationConfig
    _environment: ApplicationEnvironment

    def _create_environment(self) -> ApplicationEnvironment:
        return ApplicationEnvironment(
            self._config, self._directory, self._on_completion, self._on_observation
        )

    async def _warm_up(self) -> None:
        await super()._warm_up()
        await self._environment.query_baselines()

    def _execute_command(self, command: DriverCommand) -> None:
        poller = self._environment.property_poller
        if poller and isinstance(command, InvokeCommand | InjectCommand):
            poller.on_operation(command.op)
        super()._execute_command(command)

    def _report_completion(self, op: Op, now: Nanos) -> None:
        if poller := self._environment.property_poller:
            poller.on_operation(replace(op, time=now))
        super()._report_completion(op, now)


class _PollingRun(_ApplicationRun):
    """A run that polls `always` properties during the workload, and the others afterwards."""

    async def _run_until_stop(self) -> None:
        if poller := self._environment.property_poller:
            await poller.poll_during(super()._run_until_stop)
        else:
            await super()._run_until_stop()


class _SmokeRun(_ApplicationRun, TracingRun):
    """A run that records every request, and evaluates each property once at the end."""

    async def _run_traced(self) -> None:
        await super()._run_traced()
        if poller := self._environment.property_poller:
            await poller.evaluate_each_once()


class _SessionRun(_ApplicationRun):
    """A run that a sweep's session directs. The interpreter only records its events."""

    _status_interval_s = 1.25  # A session mostly waits. This is below STALL_THRESHOLD.

    def _start_workload(self) -> None:
        self._spawn_injection(self._run_session())

    async def _run_session(self) -> None:
        assert self._config.session is not None
        await self._config.session(self._config, self._environment, self._record)
        if not self._finished.done():
            self._finished.set_result(None)

    def _record(self, op: Op) -> None:
        if poller := self._environment.property_poller:
            poller.on_operation(replace(op, time=self._clock.now()))
        self._on_observation(op)

    def _on_observation(self, op: Op) -> None:
        if op.f != "state":  # State reports are not recorded in the history.
            self._environment.observation_count += 1
        super()._on_observation(op)

    async def _cancel_work(self) -> None:
        await super()._cancel_work()
        if self._injections:  # The session has processes to stop.
            await asyncio.wait(self._injections, timeout=_SESSION_CLEANUP_TIMEOUT_S)
