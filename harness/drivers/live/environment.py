"""The stage of a live run: its cluster and its clients, opened together, disturbed, and closed."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from pathlib import Path

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.external_system import (
    ExternalSystem,
    SupportsQueries,
)
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    Action,
    Administer,
    ClockFault,
    Cut,
    Outcome,
    Shape,
    Start,
)
from weaklink.harness.contracts.stdio_node import StdioSystem
from weaklink.harness.contracts.system import everyone
from weaklink.harness.drivers.live.child_runtime import to_its_end
from weaklink.harness.drivers.live.client import Clients
from weaklink.harness.drivers.live.clocks import RunClock
from weaklink.harness.drivers.live.cluster import Cluster
from weaklink.harness.drivers.live.external_cluster import ExternalCluster
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.property_queries import Questions
from weaklink.harness.drivers.live.state_machine_cluster import StateMachineCluster
from weaklink.harness.drivers.live.stdio_cluster import StdioCluster
from weaklink.harness.faults.injection import (
    administered,
    carry_out,
    home_of_administrator,
    refusal,
)
from weaklink.harness.history.op import Op


def _create_cluster(setup: Setup, folder: Path, options: LiveOptions) -> Cluster:
    match setup.system:
        case ExternalSystem():
            return ExternalCluster(setup, folder, options)
        case StdioSystem():
            return StdioCluster(setup, folder, options)
        case _:
            return StateMachineCluster(setup, folder, options)


class Stage:
    """Whoever creates one, inside the loop, must `close` it. `completed` and `observed` take what
    clients answer and observe."""

    def __init__(
        self,
        setup: Setup,
        folder: Path,
        completed: Callable[[Op], None],
        observed: Callable[[Op], None],
    ) -> None:
        self.options = setup.driver_options(LiveOptions)
        self.options.check_port_range(len(everyone(setup.system)))
        self.clock = RunClock()
        self.cluster = _create_cluster(setup, folder, self.options)
        self.clients = Clients(setup, self.clock, completed, observed)
        self.questions: Questions | None = None
        self._promises, self._observed = setup.promises, observed
        self._supports = setup.system.supports

    async def open(self) -> None:
        """Start everything; returns when every core has started and can be reached. Raises
        InfrastructureError."""
        try:
            await self.cluster.open()
        except InfrastructureError:
            if self.cluster.failed.done():  # what went wrong is a consequence of that
                self.cluster.failed.result()
            raise
        if isinstance(self.cluster, ExternalCluster):
            await self.clients.enter(self.cluster.database, self.cluster.network.routes[CLIENTS])
            self.cluster.origin = time.monotonic_ns()  # clients may have taken long to begin
            if self._promises:
                database, aside = self.cluster.database, self.cluster.network.direct
                assert isinstance(database, SupportsQueries)  # Checked with the plan.
                self.questions = Questions(
                    self._promises, database, aside, self.clock, self._observed
                )
        elif isinstance(self.cluster, StdioCluster):
            self.clients.join(self.cluster)
        else:
            await self.clients.connect(self.cluster.fabric.clients(), self.cluster.secret)

    async def close(self) -> None:
        """End every process, in whatever state it is; cancelling does not interrupt this."""
        self.clients.close()
        await to_its_end(self.clients.closed())
        await to_its_end(self.cluster.close())

    async def carry_out(self, *actions: Action) -> list[Outcome]:
        """Carry out actions at the same time; one that makes no sense now is skipped. Returns their
        outcomes."""
        return await asyncio.gather(*map(self._carry_out, actions))

    async def _carry_out(self, action: Action) -> Outcome:
        cluster = self.cluster
        view = cluster.view()
        why = refusal(action, view, cluster.tags, self._supports)
        if not why and isinstance(action, Cut | Shape):
            why = cluster.fabric.able(action)
        if why:
            return Outcome(False, why)
        if isinstance(action, Administer):
            home = home_of_administrator(view)
            return administered(await self.clients.administer(action.op, home))
        try:
            outcome = await self._act(action)
        except TimeoutError:
            return Outcome(False, "the machine did not say that it was done")
        except InfrastructureError as error:
            if isinstance(action, Start) and cluster.is_excused(action.node):
                return Outcome(False, str(error), {"refused": 1})
            if isinstance(action, Start):
                await cluster.blame(action.node, error)
            elif isinstance(action, ClockFault):  # the node was asked, and did not answer
                cluster.node_failures.append(error.info)
            else:
                cluster.infrastructure_errors.append(
                    error.info.with_context("a fault could not be carried out")
                )
            return Outcome(False, str(error))
        if outcome.done:
            cluster.ills.note(action)
        return outcome

    async def _act(self, action: Action) -> Outcome:
        """Carry out an action that makes sense. Clients connect to a node that has started."""
        outcome = await carry_out(action, self.cluster)
        if isinstance(action, Start):
            await self.clients.reach(action.node)
            if action.serves and action.node not in self.cluster.view().up:
                return Outcome(False, f"{action.node} has ended again", outcome.proof)
        return outcome
