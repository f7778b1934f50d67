"""Observe the calls that containers attempt to servers outside their project.

A holder answers the lookup of an outside name with a reserved address (see `NameServer` in
helper_main.py). A connection to that address shows the name and the port, whether or not the engine
could have resolved the name. nft_rules.py has the rules that reject the connection.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.engine import run_in_thread
from weaklink.apps.compose.containers.hosts import ContainerHosts
from weaklink.apps.compose.containers.nft_rules import RELAY_MARK
from weaklink.apps.services.stubs.calls import suggest_stub
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.platforms.addresses import run_nft
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS

TABLE = "weaklink_outside"
MAX_HINTS_PER_NODE = 5
_COUNT = "add @attempts { ip daddr . tcp dport counter }"


class OutsideCall(NamedTuple):
    """A destination that a node could not reach.

    Attributes:
        host: A host name, or else an IP address.
        port: The TCP port, or 0 if the node only looked up the name.
        stub: The stub that has the host name but not the port, or "".
    """

    node: NodeId
    host: str
    port: int = 0
    stub: str = ""

    def describe(self) -> str:
        caller = "a job" if self.node == CLIENTS else self.node
        action = f"connect to {self.host}:{self.port}" if self.port else f"look up {self.host}"
        remedy = suggest_stub(self.host, self.port, self.stub)
        return f"{caller} tried to {action}, outside the project. {remedy}"


class OutsideCallMonitor:
    """Counts the blocked calls of one run. Its methods raise InfrastructureError."""

    def __init__(self, hosts: ContainerHosts) -> None:
        self._hosts = hosts
        self._watched: set[NodeId] = set()

    async def open(self) -> None:
        """Replace the rules and counts of an earlier run."""
        await asyncio.gather(*map(self._watch, self._hosts.containers))

    async def _watch(self, node: NodeId) -> None:
        host = self._hosts.containers[node]
        model = self._hosts.model
        script = f"table ip {TABLE} {{ }}\ndelete table ip {TABLE}\n"
        is_watched = not model.has_external_network and (
            node == CLIENTS or node in model.containers
        )
        if is_watched:
            names = [name for identity in model.identities.values() for name in identity.aliases]
            arguments = (names, self._hosts.project.name, RELAY_MARK)
            server = await run_in_thread(host.holder.call, helper_main.watch_lookups, *arguments)
            script += "\n".join(self._format_table(*server))
        await run_nft(host, ["nft", "--file", "-"], script)
        if is_watched:
            self._watched.add(node)

    def _format_table(self, resolver: str, port: int) -> Iterator[str]:
        """Yield the lines of a table whose chains precede all other address translation."""
        hosts = self._hosts.containers
        model = self._hosts.model
        yield f"table ip {TABLE} {{"
        yield "set attempts { type ipv4_addr . inet_service; flags dynamic; size 4096; }"
        yield "chain lookups { type nat hook output priority -110;"
        yield f"meta mark {RELAY_MARK} accept"
        yield f"ip daddr {resolver} udp dport 53 dnat to 127.0.0.1:{port}"
        yield "}"
        yield "chain count { type filter hook output priority -120;"
        yield "oifname lo accept"
        yield "tcp flags & (syn | ack) != syn accept"
        yield f"meta mark {RELAY_MARK} accept"
        addresses = ", ".join(host.address for host in hosts.values())
        yield f"ip daddr != {{ {addresses} }} tcp dport != 53 {_COUNT}"
        for stub in model.stub_hosts:
            ports = ", ".join(map(str, model.ports[stub].values()))
            yield f"ip daddr {hosts[stub].address} tcp dport != {{ {ports} }} {_COUNT}"
        yield "}\n}\n"

    async def count_calls(self) -> Counter[OutsideCall]:
        """Return the number of attempts since `open`."""
        counts = await asyncio.gather(*map(self._count_calls_of, sorted(self._watched)))
        return sum(counts, Counter())

    async def _count_calls_of(self, node: NodeId) -> Counter[OutsideCall]:
        hosts = self._hosts.containers
        listing = await hosts[node].run(["nft", "--json", "list", "set", "ip", TABLE, "attempts"])
        if listing.exit_code:
            message = f"cannot read the blocked connections of {node}: {listing.first_line}"
            raise InfrastructureError(message, code=ErrorCode.HOST_CALL_FAILED)

        lookups = await run_in_thread(hosts[node].holder.call, helper_main.list_lookups)
        targets = {address: OutsideCall(node, name) for address, name in lookups["names"].items()}
        for stub, stub_host in self._hosts.model.stub_hosts.items():
            targets[hosts[stub].address] = OutsideCall(
                node, stub_host.names[0], stub=stub_host.service
            )

        calls = Counter[OutsideCall]()
        (attempts,) = [
            entry["set"] for entry in json.loads(listing.stdout)["nftables"] if "set" in entry
        ]
        for element in (entry["elem"] for entry in attempts.get("elem", ())):
            address, port = element["val"]["concat"]
            target = targets.get(address, OutsideCall(node, address))
            calls[target._replace(port=port)] += element["counter"]["packets"]
        for name in sorted(lookups["counts"].keys() - {call.host for call in calls}):
            calls[OutsideCall(node, name)] = lookups["counts"][name]
        return calls

    async def describe_calls(self) -> list[str]:
        """Return a sentence and a remedy for the most frequent calls of each node."""
        by_node: dict[NodeId, list[str]] = {}
        for call, _ in (await self.count_calls()).most_common():
            by_node.setdefault(call.node, []).append(call.describe())
        return [hint for hints in by_node.values() for hint in hints[:MAX_HINTS_PER_NODE]]
