"""A live driver with fixed hosts, for tests that accept any driver."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec.structs import replace

from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.interfaces.driver import (
    DriverConfig,
    DriverResult,
    DriverStatus,
    InterpreterPort,
)


class LiveDriverOnHosts:
    """A driver that runs every test on the given hosts, with additional driver options."""

    name = "live"
    supported_actions = LiveDriver.supported_actions

    def __init__(
        self, hosts: str | tuple[str, ...], options: Mapping[str, Any] | None = None
    ) -> None:
        self._hosts = hosts
        self._options = options or {}

    def drive(
        self, setup: DriverConfig, steps: InterpreterPort, on_status: Callable[[DriverStatus], None]
    ) -> DriverResult:
        options = {**setup.options, **self._options}
        host_config = replace(setup, hosts=self._hosts, options=options)
        return LiveDriver().drive(host_config, steps, on_status)
