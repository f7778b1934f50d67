"""What a driver needs to run an application, besides what every run needs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

from msgspec.structs import asdict

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.gateway_client import GatewayClient
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.nemesis.actions import has_connection_faults

if TYPE_CHECKING:
    from weaklink.apps.intercept.steps import StepFault
    from weaklink.apps.services.properties.syntax import Property
    from weaklink.apps.services.workload.assembly import ApplicationWorkload


class ApplicationConfig(DriverConfig, frozen=True):
    """The configuration of `ApplicationDriver` and `ApplicationCluster`.

    Attributes:
        properties: The plan's parsed properties.
        application: The workload's clients and queries, if the system consists of services.
        records_steps: Whether the history records the requests between services.
        step_faults: The faults that wait for their steps from the start of the workload.
        command_directory: The resolved working directory of the workload's command, or "".
        monitors_bypasses: Whether a recording of steps also looks for unintercepted traffic.
        session: Sends the requests and injects the faults in place of the interpreter. It gets
            this configuration, the `ApplicationEnvironment`, and a function that records an event.
        checkpoint_store: The path of the `CheckpointStore` that the run saves to or starts from.
        restored_checkpoint: The checkpoint from which the nodes start, or "" for a new cluster.
    """

    properties: Sequence[Property] = ()
    application: ApplicationWorkload | None = None
    records_steps: bool = False
    step_faults: tuple[StepFault, ...] = ()
    command_directory: str = ""
    monitors_bypasses: bool = True
    session: Callable[[ApplicationConfig, Any, Callable[[Op], None]], Awaitable[None]] | None = None
    checkpoint_store: Path | None = None
    restored_checkpoint: str = ""

    @property
    def intercepts_requests(self) -> bool:
        """Whether the run must parse connections, to track steps or to disrupt requests."""
        return self.records_steps or has_connection_faults(self.nemesis)

    def create_client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        if self.application is None:
            return super().create_client(client_id, home, rng)
        assert isinstance(self.system, ExternalSystem)
        client = GatewayClient(
            home, self.application.clients.client_settings, self.system.node_settings
        )
        return self.wrap_client(client, client_id, rng) if self.wrap_client else client


def extend_config(config: DriverConfig, **changes: Any) -> ApplicationConfig:
    """Return a copy of any configuration as an `ApplicationConfig`, with some fields changed."""
    return ApplicationConfig(**asdict(config) | changes)
