"""Tests that programs start with their own ports and host names, and what a failed start shows."""

from __future__ import annotations

import shlex
import signal
import socket
import sys
from pathlib import Path
from typing import Any

import pytest

import weaklink
from tests.support.builders.programs import REGISTER_CLIENT
from tests.support.conformance.scenario import InjectActions, RunOp, run_scenario
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.links.nftables_fabric import NftablesFabric
from weaklink.harness.drivers.live.links.shaping_support import ShapingSupport
from weaklink.harness.drivers.live.platforms import placement
from weaklink.harness.drivers.live.platforms.port_reservation import find_free_ports, lock_port
from weaklink.nemesis.actions import DropLinks

pytestmark = pytest.mark.live
needs_namespaces = pytest.mark.needs("network isolation")

# Listens at the member of the given index. It responds with its host name and those of the members
# that answer. It exits if a connection carries no request.
MEMBER_SOURCE = """
import os, socket, sys, threading

members = [(member.split(":")[0], int(member.split(":")[1])) for member in sys.argv[2].split(",")]

def ask(member):
    try:
        with socket.create_connection(member, timeout=2) as connection:
            connection.sendall(b"name")
            return connection.recv(100).decode()
    except OSError:
        return "unreachable"

def serve(connection):
    with connection:
        request = connection.recv(100)
        if not request:
            os._exit(3)
        while request:
            if request == b"name":
                connection.sendall(socket.gethostname().encode())
            else:
                connection.sendall(f"is {','.join(map(ask, members))}\\n".encode())
            request = connection.recv(100)

server = socket.create_server(members[int(sys.argv[1])])
while True:
    threading.Thread(target=serve, args=(server.accept()[0],)).start()
"""
TOLERANT_SOURCE = MEMBER_SOURCE.replace("os._exit(3)", "return")
CLIENT = {"text": {"read": {"send": "all\n", "response": "is {value}"}}}


def make_options(members: str, source: str = TOLERANT_SOURCE, **options: Any) -> dict[str, Any]:
    return {
        "files": {"member.py": source},
        "command": [sys.executable, "{cwd}/member.py", "{index}", members],
        "peer_format": "{address}:{client}",
        "client": CLIENT,
        "timeout": "20s",
        **options,
    }


def run(directory: Path, options: dict[str, Any], scenario: Any, backend: str = "auto") -> None:
    run_scenario(
        LiveDriver(),
        scenario,
        system="program",
        system_options=options,
        options={"network_backend": backend},
        directory=directory,
    )


def read_from_n1() -> Any:
    assert (yield RunOp("read", None, "n1")).type == "ok"


@needs_namespaces
@pytest.mark.parametrize(
    ("members", "ports"),
    [
        ("localhost:7001,localhost:7002,localhost:7003", {"client": [7001, 7002, 7003]}),
        ("node0:8080,node1:8080,node2:8080", {"client": 8080}),
        ("{named}", ["client"]),
    ],
)
@pytest.mark.parametrize("backend", ["nft", "auto"])
def test_nodes_find_each_other_until_a_partition(
    members: str, ports: Any, backend: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def report_no_shaping(hosts: object) -> ShapingSupport:
        return ShapingSupport("no netem", "no NFQUEUE")

    # `auto` then selects relays.
    monkeypatch.setattr(NftablesFabric, "probe_shaping_support", report_no_shaping)
    machine = socket.gethostname(), Path("/etc/hosts").read_text()
    lists = {"named": {"format": "node{index}:{client}"}}
    options = make_options(members, ports=ports, hostname="node{index}", lists=lists)

    def scenario() -> Any:
        assert (yield RunOp("read", None, "n1")).value == "node0,node1,node2"
        yield InjectActions((DropLinks("cut", (("n1", "n2"), ("n2", "n1"))),))
        assert (yield RunOp("read", None, "n1")).value == "node0,unreachable,node2"

    run(tmp_path, options, scenario, backend)
    assert (socket.gethostname(), Path("/etc/hosts").read_text()) == machine


@needs_namespaces
def test_server_gets_no_connection_without_a_request(tmp_path: Path) -> None:
    run(tmp_path, make_options("{members}", MEMBER_SOURCE), read_from_n1)


def test_node_listens_at_its_own_entry_although_peers_use_relays(tmp_path: Path) -> None:
    run(tmp_path, make_options("{members}"), read_from_n1, backend="proxy")


def test_common_port_is_refused_in_the_machines_network(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(placement, "loopback_nat_unavailable_reason", lambda: "the kernel says no")
    (port,) = find_free_ports("127.0.0.1", 1)
    system = {"command": ["true"], "ports": {"client": port}, "client": REGISTER_CLIENT}
    with pytest.raises(InfrastructureError, match=f"n1 and n2 both need port {port}"):
        weaklink.run({"system": system, "workload": "register"})


@pytest.mark.linux
def test_runs_do_not_share_a_fixed_port_in_the_machines_network(tmp_path: Path) -> None:
    ports = find_free_ports("127.0.0.1", 3)
    options = make_options("{members}", ports={"client": ports})
    with lock_port(ports[1]), pytest.raises(InfrastructureError, match="another run uses port"):
        run(tmp_path, options, read_from_n1, backend="proxy")
    run(tmp_path, options, read_from_n1, backend="proxy")


def test_failed_start_shows_the_command_and_the_signal(tmp_path: Path) -> None:
    command = ["sh", "-c", "kill -SEGV $$", "two words"]
    options = {"command": command, "environment": {"PORT": "{client}"}, "client": CLIENT}
    with pytest.raises(InfrastructureError, match="SIGSEGV") as raised:
        run(tmp_path, options, read_from_n1)
    assert raised.value.info.fields["exit_status"] == -signal.SIGSEGV
    assert f"Command: {shlex.join(command)}" in str(raised.value)
    assert "probe" not in str(raised.value)


def test_failed_start_names_the_probe_that_came_before(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.drivers.live.programs.probes.SUSPECT_PROBE_S", 60.0)
    options = make_options("{members}", MEMBER_SOURCE, healthcheck={"get": "/health"})
    with pytest.raises(InfrastructureError, match=r"(?s)exit code 3.*without data.*GET /health"):
        run(tmp_path, options, read_from_n1, backend="proxy")
