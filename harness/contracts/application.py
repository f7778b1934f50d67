"""The interface through which a driver runs the operations and properties that a plan defines."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Protocol

from weaklink.apps.services.stubs.calls import StubCall
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.external_system import (
    ClientSettings,
    ExternalClient,
    NodeAddresses,
    ObservationCallback,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op


class ClientProvider(Protocol):
    """Opens clients: an `ExternalSystem`, or a workload that has its own clients."""

    client_settings: ClientSettings

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Open a client, as `ExternalSystem.open_client` does."""
        ...


class RunClock(Protocol):
    """The clock of a run."""

    def now(self) -> Nanos:
        """Return the time since the start of the run, in nanoseconds."""
        ...


class PollerPort(Protocol):
    """The methods of the poller of properties that a driver calls."""

    def on_operation(self, op: Op) -> None:
        """Note a client's invocation or completion."""
        ...

    def is_query_running(self) -> bool:
        """Return whether a property is waiting for the system's answer."""
        ...

    async def query_baselines(self) -> None:
        """Query the initial values. Called before the workload starts."""
        ...

    async def poll_during(self, run_workload: Callable[[], Awaitable[None]]) -> None:
        """Run the workload, and evaluate the properties during and after it."""
        ...

    async def poll_always(self) -> None:
        """Poll the `always` properties until this task is canceled."""
        ...

    async def wait_until_holding(self) -> bool:
        """Return whether all properties hold, before clients continue."""
        ...

    async def evaluate_each_once(self) -> None:
        """Evaluate the properties after the workload of a smoke run."""
        ...

    def close(self) -> None:
        """Close the connections of the queries."""
        ...


class ApplicationPort(Protocol):
    """The clients and queries of a workload. The driver gives them the addresses of the nodes."""

    clients: ClientProvider

    def create_poller(
        self,
        properties: Sequence[Any],
        addresses: NodeAddresses,
        clock: RunClock,
        on_observation: ObservationCallback,
        stub_calls: Sequence[StubCall],
    ) -> PollerPort:
        """Create the poller of the run's properties.

        Args:
            properties: The value of `DriverConfig.properties`.
            addresses: Node addresses that bypass all injected faults.
            clock: The clock of the run.
            on_observation: Records an entry in the history.
            stub_calls: The calls that stub services have received. The driver appends to it.
        """
        ...
