"""Connect third-party clients to a live cluster of state machines, through its protocol adapter.

    client <-TCP-> Gateway <-> link faults <-> AdaptedConnection <-messages-> node

The adapter stands for a part of the node. Faults on a client's links therefore act on the bytes in
front of the adapter, and a node's connections close when the node goes down.

Each named client has separate ports, by which faults recognize its connections.
"""

from __future__ import annotations

import asyncio
import secrets
import threading
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection
from contextlib import suppress
from itertools import count

from msgspec import Struct, field
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.drivers.live.blocking_cluster import BlockingCluster
from weaklink.harness.drivers.live.client_pool import LiveClientPool
from weaklink.harness.drivers.live.links.tunnel_end import TunnelData
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interactive.gateway import Gateway
from weaklink.harness.interactive.protocol import NodeAvailability, SessionInput, TunnelOpen
from weaklink.harness.interfaces.client_protocol import ProtocolAdapter, SupportsClientProtocol
from weaklink.harness.interfaces.state_machine import Message
from weaklink.nemesis.actions import (
    CLIENTS,
    Action,
    ActionResult,
    DirectedLink,
    DropLinks,
    HealLinks,
    ShapeLinks,
    SimultaneousAction,
)

TICK_S = 0.25
EXPIRY_POLL_INTERVAL_S = 0.05


class _ClientLinkFault(Struct):
    """A partition or a delay.

    Attributes:
        action: The action, whose links may end at named clients.
        known_names: The nodes and clients at its start. A later client has the links of CLIENTS.
        evidence: Counts the affected chunks of data.
    """

    action: DropLinks | ShapeLinks
    known_names: frozenset[str]
    evidence: Counter[str] = field(default_factory=Counter)

    def covers(self, link: DirectedLink) -> bool:
        ends = tuple(name if name in self.known_names else CLIENTS for name in link)
        return ends in self.action.links


class _FaultyPipe:
    """One direction of a connection. As in TCP, data is held or delayed, but keeps its order.

    `faults` is a live view of the active faults. Data is as in `TunnelData`.
    """

    def __init__(
        self,
        link: DirectedLink,
        faults: Collection[_ClientLinkFault],
        deliver: Callable[[bytes | None], None],
    ) -> None:
        self._link = link
        self._faults = faults
        self._deliver = deliver
        self._loop = asyncio.get_running_loop()
        self._queue: deque[tuple[float, bytes | None]] = deque()  # With the time of arrival.
        self._timer: asyncio.TimerHandle | None = None

    def put(self, data: bytes | None) -> None:
        arrival = self._loop.time()
        for fault in self._list_faults():
            if isinstance(fault.action, ShapeLinks):
                arrival += fault.action.delay / SECOND
                fault.evidence["delayed"] += 1
            else:
                fault.evidence["dropped"] += 1
        self._queue.append((arrival, data))
        self.flush()

    def flush(self) -> None:
        """Deliver the data that is due, unless the link is cut."""
        if any(isinstance(fault.action, DropLinks) for fault in self._list_faults()):
            return
        if self._timer is not None:
            self._timer.cancel()
        while self._queue:
            arrival, data = self._queue[0]
            if arrival > self._loop.time():
                self._timer = self._loop.call_at(arrival, self.flush)
                return
            self._queue.popleft()
            self._deliver(data)

    def _list_faults(self) -> list[_ClientLinkFault]:
        return [fault for fault in self._faults if fault.covers(self._link)]


class _FrontendConnection:
    """The `AdapterPort` of one TCP connection."""

    def __init__(self, frontend: ProtocolFrontend, request: TunnelOpen) -> None:
        self._frontend = frontend
        self._tunnel_id = request.tunnel_id
        self._name = f"connection{request.tunnel_id}"
        self.client = request.port_name
        self.node = request.node
        self.is_open = True
        faults = frontend.faults.values()
        self.inbound = _FaultyPipe((self.client, self.node), faults, self._deliver_to_adapter)
        self.outbound = _FaultyPipe((self.node, self.client), faults, self._deliver_to_client)
        self.state_machine = frontend.adapter.accept(self.node, self)
        frontend.pool.add_receiver(self._name, self.state_machine.on_message)

    def send(self, message: Message) -> None:
        self._frontend.pool.send(self._name, self.node, message)

    def write(self, data: bytes) -> None:
        self.outbound.put(data)

    def report_session(self, session_id: int) -> None:
        self._frontend.sessions[self.client].add(session_id)

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self._frontend.pool.remove_receiver(self._name)
            self.outbound.put(b"")

    def reset(self) -> None:
        """Reset the connection at once, and discard the data that faults are holding."""
        self._frontend.gateway.post(TunnelData(self._tunnel_id, None))
        self.close()

    def _deliver_to_adapter(self, data: bytes | None) -> None:
        if not self.is_open:
            return
        if data is None:
            self.close()
        elif data:
            self.state_machine.on_data(data)
        else:
            self.state_machine.on_eof()

    def _deliver_to_client(self, data: bytes | None) -> None:
        self._frontend.gateway.post(TunnelData(self._tunnel_id, data))
        if not data:
            del self._frontend.connections[self._tunnel_id]


class ProtocolFrontend:
    """Serves a system's client protocol on loopback ports, which stay bound until exit.

    Create it in the thread that owns `cluster`, which is in the machine's network namespace. Call
    its methods in the cluster's event loop.

    Attributes:
        sessions: The IDs of the sessions that each client has used.
        faults: The active partitions and delays, by tag.
        connections: The connections, by tunnel ID, until their clients have been told of their end.
    """

    def __init__(self, system: SupportsClientProtocol, cluster: BlockingCluster) -> None:
        self._environment = cluster.environment
        self._nodes = cluster.view().nodes
        self._up: frozenset[NodeId] = frozenset()
        self._addresses: dict[str, dict[NodeId, str]] = {}  # By client.
        self._expiry_names = (f"expiry{number}" for number in count())
        self.pool: LiveClientPool = cluster.environment.clients
        epoch_ms = (time.time_ns() - cluster.now()) // MS
        self.adapter: ProtocolAdapter = system.create_protocol_adapter(
            secrets.token_bytes(), epoch_ms
        )
        self.sessions: dict[str, set[int]] = defaultdict(set)
        self.faults: dict[str, _ClientLinkFault] = {}
        self.connections: dict[int, _FrontendConnection] = {}

        def post(message: SessionInput) -> None:
            with suppress(RuntimeError):  # The cluster has stopped.
                cluster.call_soon(self._handle, message)

        self.gateway = Gateway({}, post, lambda reply: None)
        threading.Thread(target=self.gateway.loop.run_forever, daemon=True).start()
        cluster.call_soon(self._tick)

    async def listen(self, client: str) -> dict[NodeId, str]:
        """Return a client's "host:port" for each node, and open the ports on the first call."""
        if client not in self._addresses:
            self._addresses[client] = await self.gateway.call(
                lambda: {
                    node: self.gateway.add_port(node, client, is_up=node in self._up)
                    for node in self._nodes
                }
            )
        return self._addresses[client]

    async def apply_actions(self, *actions: Action) -> list[ActionResult]:
        """Apply actions to the nodes and to the clients' connections, and return their results."""
        if all(isinstance(action, SimultaneousAction) for action in actions):
            results = await self._environment.apply_actions(*actions)
        else:
            results = await asyncio.gather(*map(self._apply_action, actions))
        self._follow_nodes()
        await self.gateway.call(lambda: None)  # Wait until the ports have opened or closed.
        return results

    def reset_connections(self, links: Collection[DirectedLink]) -> int:
        """Reset the clients' connections on these links, and return their number."""
        affected = [
            connection
            for connection in self.connections.values()
            if connection.is_open and (connection.client, connection.node) in links
        ]
        for connection in affected:
            connection.reset()
        return len(affected)

    async def expire_session(self, session_id: int) -> bool:
        """Expire a session, and return whether it was open. Without a quorum, wait forever."""
        name = next(self._expiry_names)
        answers: set[bool] = set()
        self.pool.add_receiver(name, lambda reply: answers.add(self.adapter.is_session_open(reply)))
        try:
            while False not in answers:
                for node in self._nodes:
                    self.pool.send(name, node, self.adapter.make_expiry_request(session_id))
                await asyncio.sleep(EXPIRY_POLL_INTERVAL_S)
        finally:
            self.pool.remove_receiver(name)
        return True in answers

    async def _apply_action(self, action: Action) -> ActionResult:
        if isinstance(action, DropLinks | ShapeLinks):
            return await self._start_link_fault(action)
        if isinstance(action, HealLinks) and action.tag in self.faults:
            return await self._heal_link_fault(action)
        return await self._environment.try_action(action)

    async def _start_link_fault(self, action: DropLinks | ShapeLinks) -> ActionResult:
        peer_links = tuple(link for link in action.links if set(link).issubset(self._nodes))
        if peer_links:
            result = await self._environment.try_action(replace(action, links=peer_links))
            if not result.applied:
                return result
        known_names = frozenset((*self._nodes, *self._addresses))
        self.faults[action.tag] = _ClientLinkFault(action, known_names)
        return ActionResult(True)

    async def _heal_link_fault(self, action: HealLinks) -> ActionResult:
        evidence = self.faults.pop(action.tag).evidence
        for connection in list(self.connections.values()):
            connection.inbound.flush()
            connection.outbound.flush()
        if action.tag in self._environment.cluster.link_fault_tags:
            result = await self._environment.try_action(action)
            if not result.applied:
                return result
            evidence.update(result.evidence)
        return ActionResult(True, "", dict(evidence))

    def _handle(self, message: SessionInput) -> None:
        match message:
            case TunnelOpen(tunnel_id, node):
                self.connections[tunnel_id] = _FrontendConnection(self, message)
                if node not in self._up:
                    self.connections[tunnel_id].close()
            case TunnelData(tunnel_id, data) if tunnel_id in self.connections:
                self.connections[tunnel_id].inbound.put(data)
            case TunnelData(tunnel_id, data) if data:  # A closed socket answers with a reset.
                self.gateway.post(TunnelData(tunnel_id, None))

    def _tick(self) -> None:
        asyncio.get_running_loop().call_later(TICK_S, self._tick)
        self._follow_nodes()  # A node may have crashed without a fault.
        for connection in list(self.connections.values()):
            if connection.is_open:
                connection.state_machine.on_tick()

    def _follow_nodes(self) -> None:
        """Close the ports and connections of the nodes that are down, and open the other ports."""
        up = self._environment.cluster.view().up
        changed = up ^ self._up
        self._up = up
        for node in changed:
            self.gateway.post(NodeAvailability(node, is_up=node in up))
        for connection in list(self.connections.values()):
            if connection.node not in up:
                connection.close()
