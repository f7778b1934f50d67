"""The cluster, the clients and the queries of an application's live run."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.intercept.relay_interception import RelayInterception
from weaklink.apps.services.workload.poller import PropertyPoller
from weaklink.harness.drivers.live.cluster_and_clients import LiveEnvironment
from weaklink.harness.drivers.live.programs.cluster import ExternalCluster
from weaklink.harness.history.op import Op
from weaklink.nemesis.actions import CLIENTS


class ApplicationEnvironment(LiveEnvironment):
    """An environment whose clients belong to the workload, and which also evaluates properties.

    Attributes:
        property_poller: Evaluates the properties. None if there are none, and until `open` returns.
        observation_count: How many events other than operations and faults have been recorded.
    """

    def __init__(
        self,
        config: ApplicationConfig,
        directory: Path,
        on_completion: Callable[[Op], None],
        on_observation: Callable[[Op], None],
    ) -> None:
        super().__init__(config, directory, on_completion, on_observation)
        self._config = config
        self.property_poller: PropertyPoller | None = None
        self.observation_count = 0

    async def open(self) -> None:
        await super().open()
        config = self._config
        if not (config.application and config.properties):
            return
        assert isinstance(self.cluster, ApplicationCluster)
        network = self.cluster.network
        self.property_poller = config.application.create_poller(
            config.properties,
            network.direct_addresses,
            self.clock,
            self._on_observation,
            self.cluster.stubs.calls,
        )
        tap = self.cluster.tap
        if config.records_steps and isinstance(tap.interception, RelayInterception):
            tap.interception.ignore_queries(self.property_poller.is_query_running)

    async def query_baselines(self) -> None:
        """Run the properties' queries once before the workload, to get starting values.

        The start of the run is moved forward by the time taken, so these queries do not count
        against the time limit.
        """
        if self.property_poller:
            started = time.monotonic_ns()
            await self.property_poller.query_baselines()
            self.cluster.origin += time.monotonic_ns() - started

    def get_next_index(self) -> int:
        """Return the index of a session's next event. Its history has only observations."""
        return self.observation_count

    async def _connect_external(self, cluster: ExternalCluster) -> None:
        application = self._config.application
        provider = application.clients if application else cluster.system
        await self.clients.connect_external(provider, cluster.network.routes[CLIENTS])

    def _close_clients(self) -> None:
        super()._close_clients()
        if self.property_poller:
            self.property_poller.close()
