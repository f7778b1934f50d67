"""The echo system in containers, and the conformance checks for it.

Run this module with the arguments GROUP and DIRECTORY to run a group of checks on the engine.
"""

from __future__ import annotations

import asyncio
import json
import mmap
import sys
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from apps.tests.integration.conformance.echo_program import (
    NODE_SCRIPT,
    EchoProgram,
    EchoProgramClient,
)
from tests.support.conformance import driver_conformance as suite
from tests.support.conformance.driver_conformance import (
    N1_TO_N2,
    ConformanceCheck,
    ScenarioCoroutine,
    expect_info,
    expect_ok,
    inject,
    send_numbers,
)
from weaklink import plugin
from weaklink.apps.compose.container_spec import ContainerProject, ContainerSpec, NetworkIdentity
from weaklink.harness.base.durations import MS
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis.actions import CLIENTS, DropLinks, FillDisk, HealLinks, ShapeLinks

PORT = 7000


class TcpEchoClient(EchoProgramClient):
    """A client that uses TCP, because only TCP is relayed to containers."""

    @staticmethod
    async def send_request(address: NodeAddress, f: str, value: Any = None) -> Any:
        reader, writer = await asyncio.open_connection("127.0.0.1", address.ports["client"])
        with closing(writer):
            writer.write(json.dumps(["ask", f, value]).encode())
            return json.loads(await reader.read())[0]


@plugin
class EchoContainers(EchoProgram):
    client_class = TcpEchoClient

    def __init__(self, nodes: int, timeout: str = "300ms", managers: int = 0) -> None:
        super().__init__(nodes, timeout, managers)
        self.node_settings = replace(self.node_settings, share_localhost=False)
        names = [*self.nodes, *self.managers]
        self.hosts_kind = "containers"
        self.container_project = ContainerProject(
            containers={name: describe_container(name, names) for name in names},
            identities={name: NetworkIdentity(hostname=name, aliases=(name,)) for name in names},
            ports={name: {"client": PORT} for name in names},
            dependencies={name: {} for name in names},
            volume_size=8_000_000,
        )


def describe_container(name: str, names: list[str]) -> ContainerSpec:
    script = {"type": "bind", "source": str(NODE_SCRIPT), "target": "/node.py", "read_only": True}
    return ContainerSpec(
        service=name,
        image="local/python",
        config={
            "command": ["python", "/node.py", name, "/data", *(f"{n}={n}:{PORT}" for n in names)],
            "init": True,  # A container's first process ignores SIGTERM by default.
            "volumes": [script],
            # Each line fills a page, so that no part of the next one fits on a full disk.
            "environment": {"RECORD_SIZE": str(mmap.PAGESIZE - 1)},
        },
        volumes=({"type": "volume", "source": name, "target": "/data"},),
    )


def check_tcp_clients_can_be_partitioned() -> ScenarioCoroutine:
    """Check that a cut in either direction blocks only that node's clients, until it is healed."""
    for link in ((CLIENTS, "n1"), ("n1", CLIENTS)):
        yield from inject(DropLinks("a", (link,)))
        yield from expect_info("echo", node="n1")
        yield from expect_ok("echo", node="n2")
        evidence = yield from inject(HealLinks("a"))
        assert evidence["dropped"] >= 1, evidence
        yield from expect_ok("echo", node="n1")


def check_cuts_and_delays_heal_independently() -> ScenarioCoroutine:
    """Check that overlapping faults on one link each stay active until they are healed."""
    delay = ShapeLinks("c", N1_TO_N2, delay=10 * MS)
    yield from inject(DropLinks("a", N1_TO_N2), DropLinks("b", N1_TO_N2), delay, HealLinks("a"))
    assert (yield from send_numbers("n1", "n2", range(2))) == []
    assert (yield from inject(HealLinks("b"))) == {"dropped": 2}
    assert (yield from send_numbers("n1", "n2", range(2, 3), min_received=1)) == [2]
    assert (yield from inject(HealLinks("c")))["delayed"] >= 1


# None means that the check needs a fault that a plan for containers cannot have.
CONTAINER_OVERRIDES: Mapping[ConformanceCheck, ConformanceCheck | None] = {
    **suite.EXTERNAL_PROGRAM_OVERRIDES,
    suite.check_clients_can_be_partitioned: check_tcp_clients_can_be_partitioned,  # TCP resends.
    suite.check_link_faults_heal_independently: check_cuts_and_delays_heal_independently,
    suite.check_duplication_is_applied_and_counted: None,
    suite.check_redundant_node_faults_are_skipped: None,
    suite.check_slow_disk_delays_writes: None,
    suite.check_power_failure_loses_only_unsynced_writes: None,
    suite.check_torn_write_is_discarded: None,
    **dict.fromkeys(suite.CONFORMANCE_CHECKS["clocks"]),
}
CONTAINER_CHECKS = {
    group: applicable
    for group, checks in suite.CONFORMANCE_CHECKS.items()
    if (
        applicable := list(
            filter(None, (CONTAINER_OVERRIDES.get(check, check) for check in checks))
        )
    )
} | {"pipeline": [suite.check_pipelined_processes_share_client]}


def main(group: str, directory: str) -> None:
    suite.run_conformance_checks(
        LiveDriver,
        Path(directory),
        *CONTAINER_CHECKS[group],
        system="apps.tests.integration.conformance.echo_containers:EchoContainers",
        pipeline=2 if group == "pipeline" else 1,
        required_actions=frozenset({FillDisk}),
    )


if __name__ == "__main__":
    main(*sys.argv[1:])
