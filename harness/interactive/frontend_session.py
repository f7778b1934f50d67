"""Serve a test's calls to a cluster of state machines that speaks a client protocol."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.drivers.live.blocking_cluster import BlockingCluster
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interactive.frontend import ProtocolFrontend
from weaklink.harness.interactive.protocol import (
    NO_INTERCEPTION_REASON,
    START_CALL_ID,
    SessionReply,
)
from weaklink.harness.interactive.session import BaseClusterSession
from weaklink.harness.interfaces.client_protocol import SupportsClientProtocol
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.nemesis.actions import (
    CLIENTS,
    Action,
    ActionResult,
    ConnectionFault,
    DirectedLink,
    DropLinks,
    HealLinks,
)
from weaklink.nemesis.schedule.composite import find_isolated_nodes

FIRST_ELECTION_TIMEOUT_S = 60.0  # A test may choose a long election timeout.
EXPIRY_TIMEOUT_S = 20.0


@contextmanager
def open_frontend_session(
    config: DriverConfig, reply: Callable[[SessionReply], None]
) -> Iterator[FrontendSession]:
    """Start a cluster, report its addresses to the test with `reply`, and stop it on exit."""
    assert isinstance(config.system, SupportsClientProtocol)
    errors: list[ErrorInfo] = []
    with BlockingCluster(config, lambda _: None, errors.append) as cluster:
        frontend = ProtocolFrontend(config.system, cluster)
        cluster.wait_until(
            lambda view: bool(view.nodes_with_role("leader")), FIRST_ELECTION_TIMEOUT_S
        )
        reply(SessionReply(START_CALL_ID, cluster.run_coroutine(frontend.listen(CLIENTS))))
        yield FrontendSession(cluster, frontend, reply, errors)


class FrontendSession(BaseClusterSession):
    """The methods that a test calls on a cluster with a `ProtocolFrontend`."""

    def __init__(
        self,
        blocking: BlockingCluster,
        frontend: ProtocolFrontend,
        reply: Callable[[SessionReply], None],
        errors: list[ErrorInfo],
    ) -> None:
        super().__init__(blocking, reply, errors)
        self._frontend = frontend
        self._cuts: dict[str, Sequence[DirectedLink]] = {}  # The active partitions, by tag.

    async def listen(self, client: str) -> dict[NodeId, str]:
        """Return the addresses at which a named client reaches the nodes."""
        return await self._frontend.listen(client)

    async def apply(self, actions: Sequence[Action]) -> list[ActionResult]:
        """Apply actions of one type, and return their results."""
        if any(isinstance(action, ConnectionFault) for action in actions):
            return [ActionResult(False, NO_INTERCEPTION_REASON)] * len(actions)
        results = await self._frontend.apply_actions(*actions)
        for action, result in zip(actions, results, strict=True):
            if isinstance(action, DropLinks) and result.applied:
                self._cuts[action.tag] = action.links
            elif isinstance(action, HealLinks):
                self._cuts.pop(action.tag, None)
        return results

    async def find_leader(self) -> NodeId | None:
        """Return the leader of the latest term if it runs and reaches a majority, or else None."""
        view = self.blocking.environment.cluster.view()
        links = {link for links in self._cuts.values() for link in links}
        isolated = find_isolated_nodes(view.members or view.nodes, links)
        leaders = [node for node in view.nodes_with_role("leader") if node not in isolated]
        return next(filter(view.is_running, leaders), None)

    async def reset_connections(self, links: Sequence[DirectedLink]) -> int:
        """Reset the clients' connections on these links, and return their number."""
        return self._frontend.reset_connections(links)

    async def expire_sessions(self, clients: Sequence[str]) -> int | None:
        """Expire the clients' sessions. Return how many were open, or None without a quorum."""
        sessions = self._frontend.sessions
        session_ids = {session_id for client in clients for session_id in sessions[client]}
        try:
            async with asyncio.timeout(EXPIRY_TIMEOUT_S):
                were_open = await asyncio.gather(*map(self._frontend.expire_session, session_ids))
        except TimeoutError:
            return None
        for client in clients:
            sessions[client] -= session_ids
        return were_open.count(True)
