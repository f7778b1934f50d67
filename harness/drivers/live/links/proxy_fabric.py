"""A fabric that routes every link through a proxy process.

The proxy drops, delays, duplicates and reorders whole frames. It does not need root.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links.connections import SocketAddress
from weaklink.harness.drivers.live.links.fabric import NetworkFabric, StateMachineRouting
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host import (
    ControlPipe,
    Host,
    HostGroup,
    ProcessHandle,
    ProcessSpec,
    get_public_address,
)
from weaklink.harness.drivers.live.processes import control_channel
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.bandwidth import BandwidthOptions
from weaklink.nemesis.actions import CLIENTS, DirectedLink, DropLinks, HealLinks, ShapeLinks


class ProxyHandle:
    """The controller's handle to a proxy process, which serves one request at a time.

    `failed` receives an exception if the proxy exits unexpectedly.
    """

    def __init__(self, host: Host, name: str, failed: asyncio.Future[None]) -> None:
        self.host = host
        self.links: list[DirectedLink] = []
        self._name = name
        self._failed = failed
        self._responses: asyncio.Queue[control_channel.FromProxy] = asyncio.Queue()
        self._lock = asyncio.Lock()
        self._process: ProcessHandle | None = None

    async def start(self) -> None:
        """Start the proxy process, and monitor it for an unexpected exit."""
        directory = str(Path(self.host.node_directory("proxy")).parent)
        self._log_path = f"{directory}/{self._name}.log"
        task = ProcessSpec(
            name=Path(directory).name,
            directory=directory,
            log_path=self._log_path,
            module="weaklink.harness.drivers.live.links.proxy_main",
        )
        pipe = ControlPipe(control_channel.FromProxy, self._responses.put_nowait)
        self._process = await self.host.start(task, pipe)
        self._monitor_task = asyncio.create_task(self._monitor_exit(self._process))

    async def open_links(
        self,
        link_ports: list[tuple[NodeId, NodeId, int]],
        seed: str,
        secret: bytes,
        limits: BandwidthOptions,
    ) -> dict[DirectedLink, SocketAddress]:
        """Make the proxy listen on a port for each `(source, target, port)` link.

        `seed` seeds the proxy's random packet loss and delays. `secret` authenticates connections.
        `limits` are the bandwidths of the nodes and links.

        Returns:
            For each link, the proxy address to which its source must connect.
        """
        self.links = [(source, target) for source, target, _ in link_ports]
        response = await self._request(
            control_channel.OpenLinks(link_ports, seed, self.host.address, secret, limits)
        )
        assert isinstance(response, control_channel.LinksOpened)
        addresses = [(self.host.address, port) for port in response.ports]
        return dict(zip(self.links, addresses, strict=True))

    async def execute(self, request: Any) -> dict[str, int]:
        """Send a request to the proxy process, and return any traffic counters in its reply."""
        response = await self._request(request)
        assert isinstance(response, control_channel.ProxyAck)
        return response.counts

    async def _request(
        self, request: Any
    ) -> control_channel.LinksOpened | control_channel.ProxyAck:
        """Send a request to the proxy and return its reply, or raise InfrastructureError."""
        assert self._process is not None
        async with self._lock:
            self._process.channel.send(request)
            getter = asyncio.ensure_future(self._responses.get())
            try:
                pending: list[asyncio.Future[Any]] = [getter, self._failed]
                await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                if not getter.done():
                    raise self._failed.exception() or InfrastructureError(
                        "the proxy has exited", code=ErrorCode.PROXY_LOST
                    )
                response = getter.result()
            finally:
                getter.cancel()
        if isinstance(response, control_channel.ProcessFailed):
            raise InfrastructureError.from_info(response.error)
        return response

    async def close(self) -> None:
        """Stop monitoring the proxy, and delete its log if that is empty."""
        if self._process is not None:
            self._monitor_task.cancel()
            with contextlib.suppress(InfrastructureError):
                await self.host.call(host_files.remove_if_empty, self._log_path)

    async def _monitor_exit(self, process: ProcessHandle) -> None:
        """Wait for the proxy process to exit, and then fail the run with the end of its log."""
        await process.exited.wait()
        host_suffix = "" if self.host.name == "local" else f" on {self.host.name}"
        try:
            log_tail = await self.host.call(host_files.read_tail, self._log_path)
        except InfrastructureError as error:
            log_tail = str(error)
        if not self._failed.done():
            message = (
                f"the proxy{host_suffix} exited unexpectedly; last lines of its log: {log_tail}"
            )
            self._failed.set_exception(InfrastructureError(message, code=ErrorCode.PROXY_LOST))


class ProxyFabric(NetworkFabric, StateMachineRouting):
    """A fabric of proxy processes.

    Normally one proxy on the controller's host carries all links. With SSH hosts, it carries only
    the clients' links, and each host has a proxy for the links that start at its nodes.

    `base_port` is the first port to use, or 0 for free ports. `seed` seeds random packet loss and
    delays, and `secret` authenticates connections. `failed` receives an exception if a proxy exits
    unexpectedly. A limited bandwidth in `limits` requires that one proxy carries all links.
    """

    kind = "proxy"

    def __init__(
        self,
        names: Iterable[NodeId],
        hosts: HostGroup,
        base_port: int,
        seed: str,
        secret: bytes,
        failed: asyncio.Future[None],
        limits: BandwidthOptions,
    ) -> None:
        self._limits = limits
        self._names = tuple(names)
        self._hosts = hosts
        self._base_port = base_port
        self._seed = seed
        self._secret = secret
        self._links = [
            (source, target)
            for target in self._names
            for source in (CLIENTS, *self._names)
            if source != target
        ]
        self._addresses: dict[DirectedLink, SocketAddress] = {}
        self._proxies_by_tag: dict[str, list[ProxyHandle]] = {}
        self._proxies: dict[int, ProxyHandle] = {}
        for link in self._links:
            host = self._get_link_host(link)
            name = "proxy" if host is hosts.controller_host else f"proxy-{link[0]}"
            proxy = self._proxies.setdefault(id(host), ProxyHandle(host, name, failed))
            proxy.links.append(link)

    def _get_link_host(self, link: DirectedLink) -> Host:
        """Return the host of the proxy that carries a link."""
        source, _ = link
        if self._hosts.kind != "ssh" or source == CLIENTS:
            return self._hosts.controller_host
        return self._hosts.by_node[source]

    async def open(self) -> None:
        """Start the proxies and open all links."""
        await asyncio.gather(*map(self._open_proxy, self._proxies.values()))

    async def _open_proxy(self, proxy: ProxyHandle) -> None:
        """Start one proxy process, make it listen for its links, and record their addresses."""
        await proxy.start()
        base = self._base_port
        ports = {link: base + i if base else 0 for i, link in enumerate(self._links)}
        link_ports = [(source, target, ports[source, target]) for source, target in proxy.links]
        self._addresses |= await proxy.open_links(
            link_ports, self._seed, self._secret, self._limits
        )

    def listen_ports(self, node: NodeId) -> tuple[int, int]:
        """Return the ports on which a node must listen for peers and for clients.

        The result is normally `(0, 0)`, which means any free ports. Only the proxy connects to a
        node, so a restarted node does not depend on a port that another program may have taken.

        On SSH hosts with a `base_port`, the ports are fixed so that firewalls can allow them. They
        come directly after the proxies' ports.
        """
        base = self._base_port if self._hosts.kind == "ssh" else 0
        count = len(self._names)
        first = base + count * count + 2 * self._names.index(node)
        return (first, first + 1) if base else (0, 0)

    def peer_addresses(self, node: NodeId) -> Mapping[NodeId, SocketAddress]:
        """Return the proxy address through which a node reaches each of its peers."""
        return {
            target: address
            for (source, target), address in self._addresses.items()
            if source == node
        }

    def client_addresses(self) -> Mapping[NodeId, SocketAddress]:
        """Return the proxy address through which clients reach each node."""
        return {name: self._addresses[CLIENTS, name] for name in self._names}

    async def attach(self, node: NodeId, ports: tuple[int, int]) -> None:
        """Make the proxies connect to a node that listens on these peer and client ports."""
        host = self._hosts.by_node[node]
        requests = []
        for proxy in self._get_proxies_to(node):
            is_on_controller = proxy.host is self._hosts.controller_host
            address = get_public_address(host) if is_on_controller else host.address
            requests.append(proxy.execute(control_channel.AttachNode(node, address, *ports)))
        await asyncio.gather(*requests)

    async def detach(self, node: NodeId) -> None:
        """Tell the proxies that a node is down, so that they drop messages to it."""
        request = control_channel.DetachNode(node)
        await asyncio.gather(*(proxy.execute(request) for proxy in self._get_proxies_to(node)))

    def _get_proxies_to(self, node: NodeId) -> list[ProxyHandle]:
        """Return the proxy processes that forward messages to this node."""
        proxies = self._proxies.values()
        return [proxy for proxy in proxies if any(target == node for _, target in proxy.links)]

    async def apply_fault(self, action: DropLinks | ShapeLinks) -> None:
        """Send a link fault to each proxy process that carries one of its links."""
        assignments = []
        for proxy in self._proxies.values():
            carried = {
                *proxy.links,
                *((target, source) for source, target in proxy.links if source == CLIENTS),
            }
            links = tuple(link for link in action.links if link in carried)
            if links:
                assignments.append((proxy, replace(action, links=links)))
        self._proxies_by_tag[action.tag] = [proxy for proxy, _ in assignments]
        await asyncio.gather(
            *(proxy.execute(control_channel.UpdateLinkFault(fault)) for proxy, fault in assignments)
        )

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """Heal a link fault, and return the number of affected messages, keyed by effect."""
        proxies = self._proxies_by_tag.pop(tag)
        return await _sum_counts(proxies, control_channel.UpdateLinkFault(HealLinks(tag)))

    async def close(self) -> None:
        """Stop monitoring the proxy processes. Their hosts kill them."""
        await asyncio.gather(*(proxy.close() for proxy in self._proxies.values()))

    async def collect_traffic(self) -> dict[str, int]:
        """Return the numbers of forwarded and undeliverable frames, and of rejected connections."""
        return await _sum_counts(self._proxies.values(), control_channel.TrafficRequest())


async def _sum_counts(proxies: Iterable[ProxyHandle], request: Any) -> dict[str, int]:
    """Send a request to each proxy, and return the sums of the counters in their replies."""
    totals: Counter[str] = Counter()
    for counts in await asyncio.gather(*(proxy.execute(request) for proxy in proxies)):
        totals.update(counts)
    return dict(totals)
