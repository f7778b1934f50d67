"""The driver that executes a run inside the guest."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from weaklink.harness.base.errors import UserError
from weaklink.harness.drivers.live.cluster_and_clients import LiveEnvironment
from weaklink.harness.drivers.live.driver import LiveDriver, LiveRun
from weaklink.harness.drivers.vm.protocol import CHANNEL_PATH
from weaklink.harness.drivers.vm.stalls import StallGroups
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import (
    DriverConfig,
    DriverResult,
    DriverStatus,
    InterpreterPort,
)
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.nemesis.actions import STALL_ACTIONS, Action, ActionResult, StallAction


class VmDriver(LiveDriver):
    """The live driver, as it runs in the guest. guest_run.py boots that guest first."""

    kind = DriverKind.VM
    supported_actions = LiveDriver.supported_actions | STALL_ACTIONS

    def drive(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        on_status: Callable[[DriverStatus], None],
    ) -> DriverResult:
        """Run one test as `LiveDriver.drive` does.

        Raises:
            UserError: If this process is not in a guest, because the command does not boot one.
        """
        if not os.path.exists(CHANNEL_PATH):
            raise UserError("this command cannot use the driver `vm`: use `--driver live`")
        return super().drive(config, interpreter, on_status)

    def _select_run_class(self, config: DriverConfig) -> type[LiveRun]:
        if config.nemesis.required_actions.isdisjoint(STALL_ACTIONS):
            return super()._select_run_class(config)
        return _StallingRun


class _StallingEnvironment(LiveEnvironment):
    """A live environment that can also stall the threads of its nodes."""

    def __init__(
        self,
        config: DriverConfig,
        directory: Path,
        on_completion: Callable[[Op], None],
        on_observation: Callable[[Op], None],
    ) -> None:
        self._stall_groups = StallGroups(tuple(all_node_ids(config.system)))
        super().__init__(config, directory, on_completion, on_observation)
        self.cluster.watch_starts(self._stall_groups.add_process)

    async def _apply_action(self, action: Action) -> ActionResult:
        if isinstance(action, StallAction):
            return self._stall_groups.apply(action)
        return await super()._apply_action(action)


class _StallingRun(LiveRun):
    def _create_environment(self) -> LiveEnvironment:
        return _StallingEnvironment(
            self._config, self._directory, self._on_completion, self._on_observation
        )
