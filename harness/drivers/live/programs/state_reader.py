"""Ask programs for their data, so that the checkers can compare the replicas."""

from __future__ import annotations

import asyncio
import time

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import describe_exception
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.programs.adapter_calls import AdapterFailures
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.external_protocols import fetch_state
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.state_machine import make_node_state

FINAL_DUMP_TIMEOUT_S = 20.0
FINAL_DUMP_RETRY_DELAY_S = 0.5


class StateReader:
    """Calls the adapter's `dump`. A state is None if the adapter does not support that.

    Attributes:
        unreadable_nodes: The nodes that were running at the end, but gave no final state.
    """

    def __init__(
        self, system: ExternalSystem, network: ExternalNetwork, adapter_failures: AdapterFailures
    ) -> None:
        self._system = system
        self._network = network
        self._adapter_failures = adapter_failures
        self.unreadable_nodes: set[NodeId] = set()

    async def fetch(self, member: ClusterMember, timeout_s: float) -> NodeState | None:
        """Ask a node once for its state, or raise InfrastructureError."""
        try:
            return await self._query(member.name, timeout_s)
        except Exception as error:
            event = f"did not report its state ({describe_exception(error).message})"
            raise await member.make_error(ErrorCode.DUMP_FAILED, event) from error

    async def fetch_final(self, member: ClusterMember, timeout_s: float) -> NodeState | None:
        """Return a node's state at the end of the run, retrying while it may still be recovering.

        Returns None if the node never responds. The checker then reports the missing state.
        """
        deadline = time.monotonic() + FINAL_DUMP_TIMEOUT_S
        while time.monotonic() < deadline and member.process is not None:
            with self._adapter_failures.catch("dump", member.name):
                return await self._query(member.name, timeout_s)
            await asyncio.sleep(FINAL_DUMP_RETRY_DELAY_S)
        if member.process is not None:
            self.unreadable_nodes.add(member.name)
        return None

    async def _query(self, node: NodeId, timeout_s: float) -> NodeState | None:
        async with asyncio.timeout(timeout_s):
            state = await fetch_state(self._system, self._network.addresses[node])
        return None if state is None else make_node_state([], state)
