"""Nodes reach one another directly; the packet filters of their hosts cut links and lose packets,
and where their kernels have netem, it delays, doubles and reorders them.

A link is disturbed where it ends: a packet from n1 to n2 is dropped as it comes into n2's host, one
from n2 to the clients as it leaves it. What TCP makes of that is TCP's: it sends again what was
lost, and when a link is mended what was sent meanwhile arrives late.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.install_hints import NETEM_CURE
from weaklink.harness.contracts.nemesis import CLIENTS, Cut, Link, Shape
from weaklink.harness.drivers.live.hosts.host import Host, Hosts, distinct
from weaklink.harness.drivers.live.hosts.probe import NETEM
from weaklink.harness.drivers.live.network import tc_nft_commands
from weaklink.harness.drivers.live.network.connections import BACK_OFF, Place
from weaklink.harness.drivers.live.network.fabric import Fabric
from weaklink.harness.history.node_state import NodeId

FIRST_PORT = 7100  # where our own nodes listen, two each


async def why_not(hosts: Hosts) -> str:
    """Why these hosts' packet filters cannot tell the nodes apart or cannot be used; "" if they
    can."""
    names: dict[str, NodeId] = {}
    for name, host in hosts.of.items():
        if host.address in names:
            return f"{names[host.address]} and {name} have one address, {host.address}"
        names[host.address] = name
    for host in distinct(hosts):
        try:
            result = await host.run(["nft", "list", "tables"])
        except InfrastructureError as error:
            return f"{error}: apt-get install nftables"
        if result.code:
            return f"{host.name}: nft cannot be used: {result.complaint}; it takes root"
    return ""


async def why_no_netem(hosts: Hosts) -> str:
    """Why there can be no detours on these hosts, and what to do; "" if there can."""
    looked_at = distinct(hosts)
    if hosts.kind == "namespaces":
        looked_at = looked_at[:1]  # they have one kernel
    for host in looked_at:
        try:
            result = await host.run(["unshare", "--net", "sh", "-e"], input=NETEM.encode())
            taken = (
                []
                if result.code
                else tc_nft_commands.strangers(await _do("tc", host, tc_nft_commands.LOOK))
            )
        except InfrastructureError as error:
            return f"{error}: netem takes {NETEM_CURE}"
        if result.code:
            return f"{host.name} has no netem ({result.complaint}): it takes {NETEM_CURE}"
        if taken:
            return f"on {host.name} somebody else has filters at {taken[0]} (`tc qdisc`)"
    return ""


def without_netem(deeds: Sequence[str], why: str) -> str:
    """Says that these faults of links take netem, and why there is none."""
    return f"the packet filter can cut and lose, but knows no {', '.join(deeds)}; {why}"


class Filtered(Fabric):
    """A fabric of the hosts' packet filters, which know who is gone, and what to undo.
    Links of nodes of our own are known by ports, too; of those of others all packets are hit.
    `no_netem` says why the hosts have none, "" if they do."""

    kind = "nft"

    def __init__(
        self,
        names: Sequence[NodeId],
        hosts: Hosts,
        base_port: int,
        *,
        ours: bool,
        no_netem: str = "",
    ) -> None:
        self._hosts = hosts
        self._table = f"weaklink_{hosts.token}"
        first = base_port or FIRST_PORT
        self._ports = {n: (first + 2 * i, first + 2 * i + 1) for i, n in enumerate(names)}
        self._ours = ours
        self._no_netem = no_netem
        self._detours = Detours(hosts, self._packets)
        self._in_force: dict[str, tuple[int, Cut | Shape]] = {}
        self._laid: set[int] = set()
        self._seen: set[NodeId] = set()
        self._count = 0

    def ports(self, node: NodeId) -> tuple[int, int]:
        """The ports on which a node is to listen."""
        return self._ports[node]

    def peers(self, node: NodeId) -> Mapping[NodeId, Place]:
        """The other nodes' own addresses."""
        return {n: (self._address(n), ports[0]) for n, ports in self._ports.items() if n != node}

    def clients(self) -> Mapping[NodeId, Place]:
        """The nodes' own addresses."""
        return {n: (self._address(n), ports[1]) for n, ports in self._ports.items()}

    async def attach(self, node: NodeId, ports: tuple[int, int]) -> None:
        """Wait until the other nodes have tried to connect again, so that the first messages to a
        node that comes back are not lost."""
        if node in self._seen:
            await asyncio.sleep(2 * BACK_OFF)
        self._seen.add(node)

    def able(self, action: Cut | Shape) -> str:
        """Without netem nobody delays, doubles or reorders; and it doubles at once."""
        if isinstance(action, Shape) and action.late:
            return "`duplicate_delay` requires `driver_options: {network_backend: proxy}`"
        if (
            self._no_netem
            and isinstance(action, Shape)
            and (parts := tc_nft_commands.parts(action))
        ):
            return without_netem(parts, self._no_netem)
        return ""

    async def disturb(self, action: Cut | Shape) -> None:
        """Put a fault's rules in force, on each host those of the links that end there."""
        if isinstance(action, Shape) and tc_nft_commands.parts(action):
            await self._detours.begin(action)
            return
        self._count += 1
        share = 1.0 if isinstance(action, Cut) else action.loss
        rules: dict[int, list[tc_nft_commands.Rule]] = {}
        for link in dict.fromkeys(action.links):
            host, rule = self._packets(link)
            rules.setdefault(id(host), []).append(replace(rule, share=share))
        number, hosts = self._count, self._at(action)
        begun = [self._begin(host, rules[id(host)], number) for host in hosts]
        failed = [e for e in await asyncio.gather(*begun, return_exceptions=True) if e is not None]
        if failed:
            ends = [self._end(host, number) for host in hosts]
            await asyncio.gather(*ends, return_exceptions=True)
            raise failed[0]
        self._in_force[action.tag] = number, action

    async def mend(self, tag: str) -> dict[str, int]:
        """Take its rules away; how many packets they have hit."""
        if tag in self._detours:
            return await self._detours.end(tag)
        number, action = self._in_force.pop(tag)
        hit = await asyncio.gather(*(self._end(host, number) for host in self._at(action)))
        name = "dropped" if isinstance(action, Cut) else "lost"
        return {name: sum(hit)} if sum(hit) else {}

    def _address(self, node: NodeId) -> str:
        return self._hosts.of[node].address

    def _host(self, link: Link) -> Host:
        """The host where a link is cut."""
        source, target = link
        return self._hosts.of[source if target == CLIENTS else target]

    def _at(self, action: Cut | Shape) -> list[Host]:
        hosts = [self._host(link) for link in action.links]
        return list({id(host): host for host in hosts}.values())

    def _packets(self, link: Link) -> tuple[Host, tc_nft_commands.Rule]:
        """The host where a link is disturbed, and the rule that matches its packets there."""
        source, target = link
        host = self._host(link)
        way = tc_nft_commands.OUT if target == CLIENTS else tc_nft_commands.IN
        is_of_clients = CLIENTS in link
        address = host.controller if is_of_clients else self._address(source)
        node = source if target == CLIENTS else target
        port = self._ports[node][is_of_clients] if self._ours else 0
        return host, tc_nft_commands.Rule(way, address, port, host.spared if is_of_clients else 0)

    async def _begin(self, host: Host, rules: Sequence[tc_nft_commands.Rule], number: int) -> None:
        if id(host) not in self._laid:
            self._laid.add(id(host))
            if self._hosts.kind != "namespaces":  # which take their tables with them
                host.undo(["nft", "delete", "table", "inet", self._table])
            await self._nft(host, tc_nft_commands.table(self._table))
        await self._nft(host, tc_nft_commands.begin(self._table, number, rules))

    async def _end(self, host: Host, number: int) -> int:
        result = await host.run(tc_nft_commands.listing(self._table))
        if result.code:
            raise InfrastructureError(
                f"{host.name}: nft: {result.complaint}",
                code=ErrorCode.NETWORK_SETUP_FAILED,
                host=host.name,
                output=result.complaint,
            )
        rules = tc_nft_commands.in_force(result.out, number)
        await self._nft(host, tc_nft_commands.end(self._table, rules))
        return sum(rule.packets for rule in rules)

    async def _nft(self, host: Host, script: str) -> None:
        result = await host.run(["nft", "--file", "-"], input=script.encode())
        if result.code:
            raise InfrastructureError(
                f"{host.name}: nft: {result.complaint}",
                code=ErrorCode.NETWORK_SETUP_FAILED,
                host=host.name,
                output=result.complaint,
            )


class Detour(Struct):
    """A link's device on a host, and by tag the shapes in force there, each with what the device
    had seen before it."""

    device: str
    shapes: dict[str, Shape] = {}
    before: dict[str, tc_nft_commands.Counts] = {}


class Detours:
    """Links that netem disturbs: each has a detour (kernel.py) on the host where it ends, laid when
    it is first needed, on which all Shapes are in force that the link has now. `place` says which
    host that is, and by what the link's packets are known there."""

    def __init__(
        self, hosts: Hosts, place: Callable[[Link], tuple[Host, tc_nft_commands.Rule]]
    ) -> None:
        self._are_namespaces = hosts.kind == "namespaces"
        self._token = hosts.token
        self._place = place
        self._laid: dict[Link, Detour] = {}
        self._hooked: set[tuple[int, str]] = set()
        self._in_force: dict[str, Shape] = {}
        self._turn = asyncio.Lock()

    def __contains__(self, tag: str) -> bool:
        return tag in self._in_force

    async def begin(self, action: Shape) -> None:
        """Put a Shape in force, beside others on the same links. Raises InfrastructureError."""
        async with self._turn:
            begun = [self._begin(host, links, action) for host, links in self._at(action)]
            ends = await asyncio.gather(*begun, return_exceptions=True)
            failed = [end for end in ends if end is not None]
            if failed:
                undone = [self._end(host, links, action) for host, links in self._at(action)]
                await asyncio.gather(*undone, return_exceptions=True)
                raise failed[0]
            self._in_force[action.tag] = action

    async def end(self, tag: str) -> dict[str, int]:
        """End it; how many packets it has hit, and how. Raises InfrastructureError."""
        async with self._turn:
            action = self._in_force.pop(tag)
            ended = [self._end(host, links, action) for host, links in self._at(action)]
            return dict(sum(await asyncio.gather(*ended), Counter()))

    def _at(self, action: Shape) -> list[tuple[Host, list[Link]]]:
        """The links of a Shape, by the hosts where their detours are."""
        by_host: dict[int, tuple[Host, list[Link]]] = {}
        for link in dict.fromkeys(action.links):
            host, _ = self._place(link)
            by_host.setdefault(id(host), (host, []))[1].append(link)
        return list(by_host.values())

    async def _begin(self, host: Host, links: Sequence[Link], action: Shape) -> None:
        fresh = [link for link in links if link not in self._laid]
        words = await self._lay(host, fresh) if fresh else ""
        detours = [self._laid[link] for link in links]
        for detour in detours:
            detour.shapes[action.tag] = action
        seen = await _change(host, detours, words)
        for detour in detours:
            detour.before[action.tag] = seen.get(detour.device, tc_nft_commands.Counts())

    async def _end(self, host: Host, links: Sequence[Link], action: Shape) -> Counter[str]:
        detours = [self._laid[link] for link in links if link in self._laid]
        for detour in detours:
            detour.shapes.pop(action.tag, None)
        seen = await _change(host, detours)
        proofs = [seen[one.device].proof(action, one.before.pop(action.tag)) for one in detours]
        return sum(map(Counter, proofs), Counter())

    async def _lay(self, host: Host, links: Sequence[Link]) -> str:
        """Make the devices of these links. Returns the words of `tc` that send their packets
        there."""
        rules = [self._place(link)[1] for link in links]
        count = len(self._laid)
        devices = [f"wl{self._token}{count + i}" for i in range(len(links))]
        self._laid.update(zip(links, map(Detour, devices), strict=True))
        self._undo(host, [["ip", "link", "del", device] for device in devices])
        words = "".join(map(tc_nft_commands.add, devices)) + tc_nft_commands.ways(
            [rule.address for rule in rules]
        )
        throughs = tc_nft_commands.devices_of(await _do("ip", host, words))
        hooks = [one for one in dict.fromkeys(throughs) if (id(host), one) not in self._hooked]
        self._hooked.update((id(host), through) for through in hooks)
        self._undo(host, [["tc", "qdisc", "del", "dev", through, "clsact"] for through in hooks])
        return "".join(
            [*map(tc_nft_commands.hook, hooks), *map(tc_nft_commands.lay, devices, throughs, rules)]
        )

    def _undo(self, host: Host, commands: Sequence[Sequence[str]]) -> None:
        if not self._are_namespaces:  # which take everything with them
            for command in commands:
                host.undo(command)


async def _change(
    host: Host, detours: Sequence[Detour], words: str = ""
) -> dict[str, tc_nft_commands.Counts]:
    """Put in force the shapes that these detours have now, after `words`; returns what the host's
    devices had counted until then. Raises InfrastructureError."""
    changes = [
        tc_nft_commands.change(detour.device, list(detour.shapes.values())) for detour in detours
    ]
    return tc_nft_commands.counts(
        await _do("tc", host, "".join([tc_nft_commands.LOOK, words, *changes]))
    )


async def _do(program: str, host: Host, words: str) -> bytes:
    """Run `ip` or `tc` with these words; returns its output, a line of JSON for each question.
    Raises InfrastructureError."""
    result = await host.run([program, "-s", "-json", "-batch", "-"], input=words.encode())
    if result.code:
        raise InfrastructureError(
            f"{host.name}: {program}: {result.complaint}",
            code=ErrorCode.NETWORK_SETUP_FAILED,
            host=host.name,
            output=result.complaint,
        )
    return result.out
