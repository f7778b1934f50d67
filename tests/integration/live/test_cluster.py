"""Tests of node startup, crashes and port conflicts in live runs."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support.conformance.driver_conformance import get_view, poll_until
from tests.support.conformance.scenario import GetView, InjectActions, RunOp, WaitFor, run_scenario
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.links.proxy_fabric import ProxyFabric
from weaklink.harness.drivers.live.nodes.cluster import LiveCluster
from weaklink.nemesis.actions import KillNode, PauseNode, ResumeNode, StartNode, WipeNode

pytestmark = pytest.mark.live

CRASHING_SYSTEM_SOURCE = """
from echo_system import EchoNode, EchoSystem

class Node(EchoNode):
    def start(self, stored, now):
        raise RuntimeError("no luck today")

class System(EchoSystem):
    def node(self, me, rng):
        return Node() if me == "n2" else EchoNode()
"""

# Prints the top-level packages imported by the node and proxy entry points and the bundled systems.
LIST_IMPORTS_SCRIPT = """
import sys
import weaklink.harness.run.node_main
import weaklink.harness.drivers.live.links.proxy_main
from weaklink.harness.build.components import build_system
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.systems import REGISTRY
for name in REGISTRY:
    build_system(SystemSpec(name, 3, {"bin": sys.executable} if name == "maelstrom" else {}))
print(*sorted({name.split(".")[0] for name in sys.modules}))
"""


def empty_scenario() -> Any:
    yield WaitFor(0)


def send_echo(node: str) -> Any:
    return (yield RunOp("echo", 1, node=node))


def find_node_pid(name: str, run_dir: Path) -> int:
    """Return the pid of a node's process, identified by its log file."""
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        try:
            argv = (entry / "cmdline").read_bytes().split(b"\0")
            log = os.readlink(entry / "fd" / "2")
        except OSError:
            continue
        if b"weaklink.harness.run.node_main" in argv and log == str(run_dir / name / "node.log"):
            return int(entry.name)
    raise AssertionError(f"no process of {name}")


def test_nodes_take_less_than_60_mb(tmp_path: Path) -> None:
    metrics = run_scenario(LiveDriver(), empty_scenario, directory=tmp_path).driver_result.metrics
    assert 1 < metrics["node_peak_mb"] < 60


def test_node_process_imports_no_heavy_library() -> None:
    process = subprocess.run(
        [sys.executable, "-c", LIST_IMPORTS_SCRIPT],
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    heavy = {"numpy", "matplotlib", "networkx", "paramiko", "jinja2"}
    assert not heavy & set(process.stdout.split())


def test_startup_crash_is_reported_with_node_log_tail(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "crashing_system.py").write_text(CRASHING_SYSTEM_SOURCE)
    monkeypatch.syspath_prepend(str(tmp_path))
    with pytest.raises(InfrastructureError) as error:
        run_scenario(
            LiveDriver(),
            empty_scenario,
            system="crashing_system:System",
            directory=tmp_path / "run",
        )
    text = str(error.value)
    assert text.startswith("node n2 exited unexpectedly (exit code 1); last lines of ")
    assert str(tmp_path / "run" / "n2" / "node.log") in text
    assert "RuntimeError: no luck today" in text


def test_port_in_use_error_names_the_requester(ports: list[int], tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", ports[0])):
        with pytest.raises(InfrastructureError) as error:
            run_scenario(
                LiveDriver(), empty_scenario, directory=tmp_path, options={"base_port": ports[0]}
            )
    requester = "the proxy needs this port for the link clients -> n1"
    assert str(error.value) == f"port {ports[0]} is in use: {requester}"


def record_node_ports(monkeypatch: pytest.MonkeyPatch) -> dict[str, tuple[int, int]]:
    """Return a live mapping from each node to the ports on which it last listened."""
    node_ports = {}
    attach = ProxyFabric.attach

    async def record_and_attach(self: Any, node: str, ports: tuple[int, int]) -> None:
        node_ports[node] = ports
        await attach(self, node, ports)

    monkeypatch.setattr(ProxyFabric, "attach", record_and_attach)
    return node_ports


def restart_with_ports_taken(node_ports: dict[str, tuple[int, int]]) -> Any:
    """Kill n2, occupy its ports, and return the result of restarting it."""
    yield InjectActions((KillNode("n2"),))
    with ExitStack() as stack:
        for port in node_ports["n2"]:
            stack.enter_context(socket.create_server(("127.0.0.1", port)))
        (outcome,) = yield InjectActions((StartNode("n2"),))
        return outcome


def test_node_restarts_after_its_ports_are_taken(
    ports: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_ports = record_node_ports(monkeypatch)
    outcomes = []

    def scenario() -> Any:
        outcomes.append((yield from restart_with_ports_taken(node_ports)))
        outcomes.append((yield RunOp("echo", 1, node="n2")))

    result = run_scenario(
        LiveDriver(), scenario, directory=tmp_path, options={"base_port": ports[0]}
    )
    assert outcomes[0].applied and outcomes[1].type == "ok"
    assert not result.driver_result.node_failures and not result.driver_result.infrastructure_errors


def test_taken_fixed_port_is_an_infrastructure_error(
    ports: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fixed = {"n1": (0, 0), "n2": (ports[0], ports[1]), "n3": (0, 0)}  # As on remote hosts.
    monkeypatch.setattr(ProxyFabric, "listen_ports", lambda self, node: fixed[node])
    outcomes = []

    def scenario() -> Any:
        outcomes.append((yield from restart_with_ports_taken(fixed)))

    result = run_scenario(LiveDriver(), scenario, directory=tmp_path)
    assert not outcomes[0].applied and not result.driver_result.node_failures
    (error,) = result.driver_result.infrastructure_errors
    assert (error.code, error.fields) == (ErrorCode.PORT_IN_USE, {"node": "n2", "port": ports[0]})


def test_failed_fault_injection_is_an_infrastructure_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(self: LiveCluster, node: str) -> Any:
        raise InfrastructureError("no such device", code=ErrorCode.COMMAND_FAILED)

    monkeypatch.setattr(LiveCluster, "pause", fail)

    def scenario() -> Any:
        yield InjectActions((PauseNode("n2"),))

    run_end = run_scenario(LiveDriver(), scenario, directory=tmp_path).driver_result
    assert not run_end.node_failures
    assert [error.code for error in run_end.infrastructure_errors] == [ErrorCode.COMMAND_FAILED]


@pytest.mark.parametrize("base_port", ["7000", 70_000, -1, True, 65_522])
def test_invalid_base_port_is_rejected(base_port: Any, tmp_path: Path) -> None:
    with pytest.raises(UserError, match=r"driver_options.base_port: "):
        run_scenario(
            LiveDriver(), empty_scenario, directory=tmp_path, options={"base_port": base_port}
        )


@pytest.mark.skipif(not Path("/proc/self/fd").exists(), reason="requires /proc")
def test_node_crash_is_reported_and_run_continues(tmp_path: Path) -> None:
    seen = []

    def scenario() -> Any:
        yield RunOp("put", 7, node="n2")
        os.kill(find_node_pid("n2", tmp_path), signal.SIGSEGV)
        yield from poll_until(lambda seen: "n2" not in seen.up, get_view)
        seen.append((yield GetView()).up)
        seen.append((yield RunOp("echo", 1, node="n1")).type)
        yield InjectActions((StartNode("n2"),))
        seen.append((yield RunOp("list", node="n2")).value)

    result = run_scenario(LiveDriver(), scenario, directory=tmp_path)
    assert seen == [{"n1", "n3"}, "ok", [7]]
    (error,) = result.driver_result.node_failures
    assert (error.code, error.fields["node"], error.fields["exit_status"]) == (
        ErrorCode.NODE_CRASHED,
        "n2",
        -11,
    )


def test_buffer_overflow_to_paused_node_drops_and_counts_messages(
    tmp_path: Path,
) -> None:
    def scenario() -> Any:
        yield InjectActions((PauseNode("n1"),))
        for _ in range(10):
            yield [RunOp("echo", "x" * 1_000_000, node="n1") for _ in range(4)]
        yield InjectActions((ResumeNode("n1"),))
        yield from poll_until(lambda op: op.type == "ok", partial(send_echo, "n1"))

    result = run_scenario(
        LiveDriver(), scenario, directory=tmp_path, system_options={"timeout": "200ms"}
    )
    assert result.driver_result.metrics["frames_overflowed"] > 0


def test_restart_drops_torn_record_and_rejects_corrupt_record(tmp_path: Path) -> None:
    torn = tmp_path / "n1/wal"
    damaged = tmp_path / "n2/wal"

    def scenario() -> Any:
        for value in (1, 2, 3):
            yield [RunOp("put", value, "n1"), RunOp("put", value, "n2")]
        yield InjectActions((KillNode("n1"), KillNode("n2")))
        with torn.open("ab") as wal:
            wal.write(b"\x00\x00\x00\x20\x12\x34\x56\x78half a rec")
        data = bytearray(damaged.read_bytes())
        data[9] ^= 1
        damaged.write_bytes(data)
        start_n1, start_n2 = yield InjectActions((StartNode("n1"), StartNode("n2")))
        expected = f"node n2 cannot start: {damaged}: the record at byte 0 is damaged, and is not "
        assert start_n1.applied and not start_n2.applied and start_n2.reason.startswith(expected)
        assert "n2" not in (yield GetView()).up
        yield RunOp("put", "after", node="n1")
        wiped, started, *_ = yield InjectActions(
            (WipeNode("n2"), StartNode("n2"), KillNode("n1"), StartNode("n1"))
        )
        assert wiped.applied and wiped.evidence == {"records": 0} and started.applied
        assert (yield RunOp("list", node="n1")).value == [1, 2, 3, "after"]

    run_end = run_scenario(LiveDriver(), scenario, directory=tmp_path).driver_result
    assert any(error.code == ErrorCode.WAL_DAMAGED for error in run_end.node_failures)
    assert "damaged" in (tmp_path / "n2/node.log").read_text()
    assert "dropped a torn record of 18 bytes" in (tmp_path / "n1/node.log").read_text()
