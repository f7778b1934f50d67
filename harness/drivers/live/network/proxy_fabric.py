"""Every link through a proxy of the harness: messages are dropped, delayed, lost, doubled or
reordered as whole frames, and no root is needed."""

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
from weaklink.harness.contracts.nemesis import CLIENTS, Cut, Link, Mend, Shape
from weaklink.harness.drivers.live import control_channel, host_files
from weaklink.harness.drivers.live.hosts.host import Host, Hosts, Pipe, Running, Task
from weaklink.harness.drivers.live.network.connections import Place
from weaklink.harness.drivers.live.network.fabric import Fabric
from weaklink.harness.history.node_state import NodeId


class Proxy:
    """A proxy's process on a host, which takes one order at a time."""

    def __init__(self, host: Host, name: str, failed: asyncio.Future[None]) -> None:
        self.host = host
        self.links: list[Link] = []
        self._name = name
        self._failed = failed
        self._answers: asyncio.Queue[control_channel.FromProxy] = asyncio.Queue()
        self._turn = asyncio.Lock()
        self._process: Running | None = None

    async def start(self) -> None:
        """Start it."""
        folder = str(Path(self.host.folder("proxy")).parent)
        self._log = f"{folder}/{self._name}.log"
        task = Task(
            name=Path(folder).name,
            folder=folder,
            log=self._log,
            module="weaklink.harness.drivers.live.network.proxy_main",
        )
        pipe = Pipe(control_channel.FromProxy, self._answers.put_nowait)
        self._process = await self.host.start(task, pipe)
        self._watching = asyncio.create_task(self._watch(self._process))

    async def lay(
        self, asked: list[tuple[NodeId, NodeId, int]], seed: str, secret: bytes
    ) -> dict[Link, Place]:
        """Have it listen for these links; where each begins."""
        self.links = [(source, target) for source, target, _ in asked]
        answer = await self._ask(control_channel.Lay(asked, seed, self.host.address, secret))
        assert isinstance(answer, control_channel.Laid)
        places = [(self.host.address, port) for port in answer.ports]
        return dict(zip(self.links, places, strict=True))

    async def order(self, order: Any) -> dict[str, int]:
        """Have it do this; its counts."""
        done = await self._ask(order)
        assert isinstance(done, control_channel.Done)
        return done.counts

    async def _ask(self, order: Any) -> control_channel.Laid | control_channel.Done:
        assert self._process is not None
        async with self._turn:
            self._process.channel.send(order)
            getter = asyncio.ensure_future(self._answers.get())
            try:
                pending: list[asyncio.Future[Any]] = [getter, self._failed]
                await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                if not getter.done():
                    raise self._failed.exception() or InfrastructureError(
                        "the proxy is gone", code=ErrorCode.PROXY_LOST
                    )
                answer = getter.result()
            finally:
                getter.cancel()
        if isinstance(answer, control_channel.Failed):
            raise InfrastructureError.from_info(answer.error)
        return answer

    async def close(self) -> None:
        """Its end is no news any more."""
        if self._process is not None:
            self._watching.cancel()
            with contextlib.suppress(InfrastructureError):
                await self.host.call(host_files.drop_empty, self._log)

    async def _watch(self, process: Running) -> None:
        await process.ended.wait()
        where = "" if self.host.name == "local" else f" on {self.host.name}"
        try:
            text = await self.host.call(host_files.tail, self._log)
        except InfrastructureError as error:
            text = str(error)
        if not self._failed.done():
            what = f"the proxy{where} ended by itself; last lines of its log: {text}"
            self._failed.set_exception(InfrastructureError(what, code=ErrorCode.PROXY_LOST))


class Proxied(Fabric):
    """A fabric of proxies: one for all links, on the controller's host; or, where nodes live on
    other machines, one for the links that start at a host's nodes, on that host, and one for those
    of the clients."""

    kind = "proxy"

    def __init__(
        self,
        names: Iterable[NodeId],
        hosts: Hosts,
        base_port: int,
        seed: str,
        secret: bytes,
        failed: asyncio.Future[None],
    ) -> None:
        self._names = tuple(names)
        self._hosts = hosts
        self._base_port = base_port
        self._seed = seed
        self._secret = secret
        self._links = [(a, b) for b in self._names for a in (CLIENTS, *self._names) if a != b]
        self._places: dict[Link, Place] = {}
        self._in_force: dict[str, list[Proxy]] = {}
        self._proxies: dict[int, Proxy] = {}
        for link in self._links:
            host = self._host(link)
            name = "proxy" if host is hosts.own else f"proxy-{link[0]}"
            proxy = self._proxies.setdefault(id(host), Proxy(host, name, failed))
            proxy.links.append(link)

    def _host(self, link: Link) -> Host:
        """Where a link's proxy is."""
        if self._hosts.kind != "ssh" or link[0] == CLIENTS:
            return self._hosts.own
        return self._hosts.of[link[0]]

    async def open(self) -> None:
        """Start the proxies and lay all links."""
        await asyncio.gather(*map(self._open, self._proxies.values()))

    async def _open(self, proxy: Proxy) -> None:
        await proxy.start()
        base = self._base_port
        place = {link: base + i if base else 0 for i, link in enumerate(self._links)}
        asked = [(a, b, place[a, b]) for a, b in proxy.links]
        self._places |= await proxy.lay(asked, self._seed, self._secret)

    def ports(self, node: NodeId) -> tuple[int, int]:
        """Where a node is to listen. Here anywhere, since only the proxy asks: so nobody can wait
        for a port that a killed node has left. On other machines after the links' ports, which
        their firewalls may know."""
        base = self._base_port if self._hosts.kind == "ssh" else 0
        count = len(self._names)
        first = base + count * count + 2 * self._names.index(node)
        return (first, first + 1) if base else (0, 0)

    def peers(self, node: NodeId) -> Mapping[NodeId, Place]:
        """The proxy's ports for this node's links to others."""
        return {b: place for (a, b), place in self._places.items() if a == node}

    def clients(self) -> Mapping[NodeId, Place]:
        """The proxy's ports for the clients' links."""
        return {name: self._places[CLIENTS, name] for name in self._names}

    async def attach(self, node: NodeId, ports: tuple[int, int]) -> None:
        """Connect the links that lead to this node."""
        order = control_channel.Attach(node, self._hosts.of[node].address, *ports)
        await asyncio.gather(*(proxy.order(order) for proxy in self._towards(node)))

    async def detach(self, node: NodeId) -> None:
        """What is sent to this node is dropped."""
        order = control_channel.Detach(node)
        await asyncio.gather(*(proxy.order(order) for proxy in self._towards(node)))

    def _towards(self, node: NodeId) -> list[Proxy]:
        proxies = self._proxies.values()
        return [p for p in proxies if any(target == node for _, target in p.links)]

    async def disturb(self, action: Cut | Shape) -> None:
        """Put it in force at the proxies of its links."""
        parts = []
        for proxy in self._proxies.values():
            carried = {*proxy.links, *((b, a) for a, b in proxy.links if a == CLIENTS)}
            links = tuple(link for link in action.links if link in carried)
            if links:
                parts.append((proxy, replace(action, links=links)))
        self._in_force[action.tag] = [proxy for proxy, _ in parts]
        await asyncio.gather(*(proxy.order(control_channel.Disturb(part)) for proxy, part in parts))

    async def mend(self, tag: str) -> dict[str, int]:
        """End it at those proxies; the sum of their counts."""
        proxies = self._in_force.pop(tag)
        return await _sum(proxies, control_channel.Disturb(Mend(tag)))

    async def close(self) -> None:
        """Their ends are no news any more."""
        await asyncio.gather(*(proxy.close() for proxy in self._proxies.values()))

    async def traffic(self) -> dict[str, int]:
        """How many frames were passed on, and how many fell by the way."""
        return await _sum(self._proxies.values(), control_channel.AskTraffic())


async def _sum(proxies: Iterable[Proxy], order: Any) -> dict[str, int]:
    totals: Counter[str] = Counter()
    for counts in await asyncio.gather(*(proxy.order(order) for proxy in proxies)):
        totals.update(counts)
    return dict(totals)
