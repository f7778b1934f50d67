"""A fabric in which nodes connect directly, and the hosts' kernels inject link faults.

nftables drops packets for partitions and loss. netem delays, duplicates and reorders them. On hosts
without netem, NFQUEUE delays and reorders them (see nfqueue_shaper.py).

A fault is applied at the node end of a link: a packet from n1 to n2 is dropped as it enters n2's
host, and one from n2 to the clients as it leaves that host. TCP retransmits lost packets, so data
that was sent during a partition arrives late after it heals.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.install_hints import NETEM_HINT, REMOTE_ROOT_HINT
from weaklink.harness.drivers.live.links import tc_nft_commands
from weaklink.harness.drivers.live.links.connections import RECONNECT_DELAY_S, SocketAddress
from weaklink.harness.drivers.live.links.fabric import NetworkFabric, StateMachineRouting
from weaklink.harness.drivers.live.links.nfqueue_shaper import (
    NfqueueShaper,
    nfqueue_unavailable_reason,
)
from weaklink.harness.drivers.live.links.shaping_support import ShapingSupport
from weaklink.harness.drivers.live.platforms.capability_probe import NETEM_SCRIPT
from weaklink.harness.drivers.live.platforms.host import (
    Host,
    HostGroup,
    distinct_hosts,
    get_public_address,
    one_host_per_kernel,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS, DirectedLink, DropLinks, ShapeLinks

DEFAULT_BASE_PORT = 7100  # State machine nodes use two consecutive ports each.


async def nft_unavailable_reason(hosts: HostGroup) -> str:
    """Return why nftables is unusable or cannot distinguish the nodes, or "" if it works."""
    node_by_address: dict[str, NodeId] = {}
    for name, host in hosts.by_node.items():
        if host.address in node_by_address:
            return (
                f"{node_by_address[host.address]} and {name} have the same address, {host.address}"
            )
        node_by_address[host.address] = name
    for host in distinct_hosts(hosts):
        try:
            result = await host.run(["nft", "list", "tables"])
        except InfrastructureError as error:
            return f"{error}: apt-get install nftables"
        if result.exit_code:
            reason = f"{host.name}: nft cannot be used: {result.first_line}; it requires root"
            return f"{reason}: {REMOTE_ROOT_HINT}" if hosts.kind == "ssh" else reason
    return ""


async def netem_unavailable_reason(hosts: HostGroup) -> str:
    """Return why netem is unusable on these hosts and how to fix that, or "" if it works."""
    for host in one_host_per_kernel(hosts):
        try:
            result = await host.run(["unshare", "--net", "sh", "-e"], input=NETEM_SCRIPT.encode())
            if result.exit_code:
                return f"{host.name} has no netem ({result.first_line}): it requires {NETEM_HINT}"
            statistics = await _run_batch("tc", host, tc_nft_commands.TC_SHOW_STATS)
            filtered_devices = tc_nft_commands.parse_filtered_devices(statistics)
        except InfrastructureError as error:
            return f"{error}: netem requires {NETEM_HINT}"
        if filtered_devices:
            return (
                f"{host.name} already has traffic filters on {filtered_devices[0]} (see `tc qdisc`)"
            )
    return ""


class NftablesFabric(NetworkFabric, StateMachineRouting):
    """A fabric that injects link faults with nftables, and netem or NFQUEUE, on the nodes' hosts.

    Args:
        match_ports: Whether to match a link's packets by port as well as by address. This is for
            state machines; faults of external programs affect all ports.
    """

    kind = "nft"

    def __init__(
        self,
        names: Sequence[NodeId],
        hosts: HostGroup,
        base_port: int,
        *,
        match_ports: bool,
        shaping: ShapingSupport,
    ) -> None:
        self._hosts = hosts
        self._table = f"weaklink_{hosts.token}"
        first_port = base_port or DEFAULT_BASE_PORT
        # Each node has a port for its peers and a port for clients.
        self._ports = {
            node: (first_port + 2 * index, first_port + 2 * index + 1)
            for index, node in enumerate(names)
        }
        self._match_ports = match_ports
        self._shaping = shaping
        shaper_type = NfqueueShaper if shaping.no_netem_reason else NetemShaper
        self._shaper = shaper_type(hosts, self._match_link)
        self._active_faults: dict[str, tuple[int, DropLinks | ShapeLinks]] = {}
        self._hosts_with_table: set[int] = set()
        self._attached_nodes: set[NodeId] = set()
        self._last_fault_id = 0

    @staticmethod
    async def probe_shaping_support(hosts: HostGroup) -> ShapingSupport:
        """Check whether the hosts have netem, and if not, whether they have NFQUEUE."""
        if no_netem_reason := await netem_unavailable_reason(hosts):
            return ShapingSupport(no_netem_reason, await nfqueue_unavailable_reason(hosts))
        return ShapingSupport()

    def listen_ports(self, node: NodeId) -> tuple[int, int]:
        """Return the fixed ports on which a node must listen for peers and for clients."""
        return self._ports[node]

    def peer_addresses(self, node: NodeId) -> Mapping[NodeId, SocketAddress]:
        """Return the real address and peer port of every other node."""
        return {
            peer: (self._get_address(peer), peer_port)
            for peer, (peer_port, _) in self._ports.items()
            if peer != node
        }

    def client_addresses(self) -> Mapping[NodeId, SocketAddress]:
        """Return the public address and client port of every node."""
        return {
            node: (get_public_address(self._hosts.by_node[node]), ports[1])
            for node, ports in self._ports.items()
        }

    async def attach(self, node: NodeId, ports: tuple[int, int]) -> None:
        """Wait for peers to reconnect to a restarted node, so that no early message is lost.

        `ports` is ignored, because each node's ports are fixed in advance.
        """
        if node in self._attached_nodes:
            await asyncio.sleep(2 * RECONNECT_DELAY_S)
        self._attached_nodes.add(node)

    async def detach(self, node: NodeId) -> None:
        """Do nothing, because the node's host refuses connections itself."""

    def unsupported_reason(self, action: DropLinks | ShapeLinks) -> str:
        """Return why the hosts cannot apply this link fault, or "" if they can."""
        if isinstance(action, DropLinks):
            return ""
        if action.late:
            return "`duplicate_delay` requires `driver_options: {network_backend: proxy}`"
        return self._shaping.unsupported_reason(tc_nft_commands.list_shaping_effects(action))

    async def apply_fault(self, action: DropLinks | ShapeLinks) -> None:
        """Install a fault's rules on all affected hosts, or on none if one of them fails."""
        if isinstance(action, ShapeLinks) and tc_nft_commands.list_shaping_effects(action):
            await self._shaper.apply_fault(action)
            return

        self._last_fault_id += 1
        probability = 1.0 if isinstance(action, DropLinks) else action.loss
        rules: dict[int, list[tc_nft_commands.PacketMatch]] = {}
        for link in dict.fromkeys(action.links):
            host, rule = self._match_link(link)
            rules.setdefault(id(host), []).append(replace(rule, probability=probability))

        fault_id = self._last_fault_id
        hosts = self._get_affected_hosts(action)
        additions = [self._add_rules(host, rules[id(host)], fault_id) for host in hosts]
        results = await asyncio.gather(*additions, return_exceptions=True)
        errors = [result for result in results if result is not None]
        if errors:
            removals = [self._remove_rules(host, fault_id) for host in hosts]
            await asyncio.gather(*removals, return_exceptions=True)
            raise errors[0]
        self._active_faults[action.tag] = fault_id, action

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """Remove a link fault, and return the number of affected packets, keyed by effect."""
        if tag in self._shaper:
            return await self._shaper.heal_fault(tag)
        fault_id, action = self._active_faults.pop(tag)
        packet_counts = await asyncio.gather(
            *(self._remove_rules(host, fault_id) for host in self._get_affected_hosts(action))
        )
        name = "dropped" if isinstance(action, DropLinks) else "lost"
        return {name: sum(packet_counts)} if sum(packet_counts) else {}

    def _get_address(self, node: NodeId) -> str:
        return self._hosts.by_node[node].address

    def _get_link_host(self, link: DirectedLink) -> Host:
        """Return the host that filters a link: the receiver's, unless that is a client."""
        source, target = link
        return self._hosts.by_node[source if target == CLIENTS else target]

    def _get_affected_hosts(self, action: DropLinks | ShapeLinks) -> list[Host]:
        """Return the hosts that must filter packets for this fault, without duplicates."""
        hosts = [self._get_link_host(link) for link in action.links]
        return list({id(host): host for host in hosts}.values())

    def _match_link(self, link: DirectedLink) -> tuple[Host, tc_nft_commands.PacketMatch]:
        """Return the host that filters a link's packets, and a rule that selects them there."""
        source, target = link
        host = self._get_link_host(link)
        direction = tc_nft_commands.OUTBOUND if target == CLIENTS else tc_nft_commands.INBOUND
        is_client_link = CLIENTS in link
        address = host.controller_address if is_client_link else self._get_address(source)
        node = source if target == CLIENTS else target
        port = 0
        if self._match_ports:
            peer_port, client_port = self._ports[node]
            port = client_port if is_client_link else peer_port
        return host, tc_nft_commands.PacketMatch(
            direction,
            address,
            port,
            host.protected_port if is_client_link else 0,
        )

    async def _add_rules(
        self, host: Host, rules: Sequence[tc_nft_commands.PacketMatch], fault_id: int
    ) -> None:
        """Install a fault's nftables rules on a host, creating the run's table on first use."""
        if id(host) not in self._hosts_with_table:
            self._hosts_with_table.add(id(host))
            if self._hosts.kind != "namespaces":  # A namespace's tables disappear with it.
                host.register_cleanup(["nft", "delete", "table", "inet", self._table])
            await self._run_nft(host, tc_nft_commands.format_create_table(self._table))
        await self._run_nft(host, tc_nft_commands.format_add_rules(self._table, fault_id, rules))

    async def _remove_rules(self, host: Host, fault_id: int) -> int:
        """Delete a fault's nftables rules from a host, and return how many packets they dropped."""
        result = await host.run(tc_nft_commands.build_list_command(self._table))
        if result.exit_code:
            raise InfrastructureError(
                f"{host.name}: nft: {result.first_line}",
                code=ErrorCode.NETWORK_SETUP_FAILED,
                host=host.name,
                output=result.first_line,
            )
        rules = tc_nft_commands.parse_installed_rules(result.stdout, fault_id)
        await self._run_nft(host, tc_nft_commands.format_delete_rules(self._table, rules))
        return sum(rule.packets for rule in rules)

    async def _run_nft(self, host: Host, script: str) -> None:
        """Run an nft script on a host, or raise InfrastructureError."""
        result = await host.run(["nft", "--file", "-"], input=script.encode())
        if result.exit_code:
            raise InfrastructureError(
                f"{host.name}: nft: {result.first_line}",
                code=ErrorCode.NETWORK_SETUP_FAILED,
                host=host.name,
                output=result.first_line,
            )


class NetemDevice(Struct):
    """A link's ifb device, with its active faults and the counters at their start, by tag."""

    name: str
    shapes: dict[str, ShapeLinks] = {}
    baselines: dict[str, tc_nft_commands.NetemCounters] = {}


class NetemShaper:
    """Applies link faults with netem.

    On first use, a link's packets are redirected through a dedicated ifb device (see
    tc_nft_commands.py), whose netem combines all active faults of the link. `match_link` returns
    the host for that device, and the match for the link's packets.
    """

    def __init__(
        self,
        hosts: HostGroup,
        match_link: Callable[[DirectedLink], tuple[Host, tc_nft_commands.PacketMatch]],
    ) -> None:
        self._uses_namespaces = hosts.kind == "namespaces"
        self._token = hosts.token
        self._match_link = match_link
        self._devices: dict[DirectedLink, NetemDevice] = {}
        self._hooked_interfaces: set[tuple[int, str]] = set()
        self._active_faults: dict[str, ShapeLinks] = {}
        self._lock = asyncio.Lock()

    def __contains__(self, tag: str) -> bool:
        """Return whether the fault with this tag is currently applied with netem."""
        return tag in self._active_faults

    async def apply_fault(self, action: ShapeLinks) -> None:
        """Add a fault to those that are active on its links, or raise InfrastructureError."""
        async with self._lock:
            additions = [
                self._apply_on_host(host, links, action)
                for host, links in self._group_links_by_host(action)
            ]
            results = await asyncio.gather(*additions, return_exceptions=True)
            errors = [result for result in results if result is not None]
            if errors:
                rollbacks = [
                    self._heal_on_host(host, links, action)
                    for host, links in self._group_links_by_host(action)
                ]
                await asyncio.gather(*rollbacks, return_exceptions=True)
                raise errors[0]
            self._active_faults[action.tag] = action

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """Heal a fault, and return its packet counts by effect, or raise InfrastructureError."""
        async with self._lock:
            action = self._active_faults.pop(tag)
            removals = [
                self._heal_on_host(host, links, action)
                for host, links in self._group_links_by_host(action)
            ]
            return dict(sum(await asyncio.gather(*removals), Counter()))

    def _group_links_by_host(self, action: ShapeLinks) -> list[tuple[Host, list[DirectedLink]]]:
        """Group a fault's links by the host whose kernel shapes their traffic."""
        by_host: dict[int, tuple[Host, list[DirectedLink]]] = {}
        for link in dict.fromkeys(action.links):
            host, _ = self._match_link(link)
            by_host.setdefault(id(host), (host, []))[1].append(link)
        return list(by_host.values())

    async def _apply_on_host(
        self, host: Host, links: Sequence[DirectedLink], action: ShapeLinks
    ) -> None:
        """Add a fault to these links' netem devices on one host, creating them if necessary."""
        new_links = [link for link in links if link not in self._devices]
        script = await self._create_devices(host, new_links) if new_links else ""
        devices = [self._devices[link] for link in links]
        for device in devices:
            device.shapes[action.tag] = action
        counters = await _update_netem(host, devices, script)
        for device in devices:
            device.baselines[action.tag] = counters.get(
                device.name, tc_nft_commands.NetemCounters()
            )

    async def _heal_on_host(
        self, host: Host, links: Sequence[DirectedLink], action: ShapeLinks
    ) -> Counter[str]:
        """Remove a fault from these links on one host, and count the affected packets by effect."""
        devices = [self._devices[link] for link in links if link in self._devices]
        for device in devices:
            device.shapes.pop(action.tag, None)
        counters = await _update_netem(host, devices)
        evidence = [
            counters[device.name].compute_evidence(action, device.baselines.pop(action.tag))
            for device in devices
        ]
        return sum(map(Counter, evidence), Counter())

    async def _create_devices(self, host: Host, links: Sequence[DirectedLink]) -> str:
        """Create ifb devices for links, and return the `tc` script that redirects their packets."""
        rules = [self._match_link(link)[1] for link in links]
        count = len(self._devices)
        devices = [f"wl{self._token}{count + i}" for i in range(len(links))]
        self._devices.update(zip(links, map(NetemDevice, devices), strict=True))
        self._register_cleanup(host, [["ip", "link", "del", device] for device in devices])

        script = "".join(map(tc_nft_commands.format_add_ifb, devices))
        script += tc_nft_commands.format_route_queries([rule.address for rule in rules])
        interfaces = tc_nft_commands.parse_route_devices(await _run_batch("ip", host, script))

        unhooked = [
            interface
            for interface in dict.fromkeys(interfaces)
            if (id(host), interface) not in self._hooked_interfaces
        ]
        self._hooked_interfaces.update((id(host), interface) for interface in unhooked)
        self._register_cleanup(
            host, [["tc", "qdisc", "del", "dev", interface, "clsact"] for interface in unhooked]
        )

        return "".join(
            [
                *map(tc_nft_commands.format_add_clsact, unhooked),
                *map(tc_nft_commands.format_redirect, devices, interfaces, rules),
            ]
        )

    def _register_cleanup(self, host: Host, commands: Sequence[Sequence[str]]) -> None:
        """Have a host run these commands when the run ends, unless it is a network namespace."""
        if not self._uses_namespaces:  # A namespace's devices disappear with it.
            for command in commands:
                host.register_cleanup(command)


async def _update_netem(
    host: Host, devices: Sequence[NetemDevice], script: str = ""
) -> dict[str, tc_nft_commands.NetemCounters]:
    """Run the `tc` commands in `script`, then configure each device for its active faults.

    Returns:
        The counters of the host's devices before the change, by device name.

    Raises:
        InfrastructureError: If `tc` fails.
    """
    changes = [
        tc_nft_commands.format_change_netem(device.name, list(device.shapes.values()))
        for device in devices
    ]
    return tc_nft_commands.parse_netem_counters(
        await _run_batch("tc", host, "".join([tc_nft_commands.TC_SHOW_STATS, script, *changes]))
    )


async def _run_batch(program: str, host: Host, script: str) -> bytes:
    """Run a batch script with `ip` or `tc`, and return its output: one JSON line per query.

    Raises:
        InfrastructureError: If the program fails.
    """
    result = await host.run([program, "-s", "-json", "-batch", "-"], input=script.encode())
    if result.exit_code:
        raise InfrastructureError(
            f"{host.name}: {program}: {result.first_line}",
            code=ErrorCode.NETWORK_SETUP_FAILED,
            host=host.name,
            output=result.first_line,
        )
    return result.stdout
