"""What a live run tells of its nodes: ready, dead, in the way of one another."""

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

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.contracts.nemesis import Kill, Pause, Resume, Start, Wipe
from weaklink.harness.drivers.live.cluster import Cluster
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.network.proxy_fabric import Proxied
from weaklink.harness.testing.driver_conformance import until, view
from weaklink.harness.testing.scenario import Act, Do, Look, Rest, tell

pytestmark = pytest.mark.live

CRASHING = """
from weaklink.harness.testing.echo import Echo, EchoNode

class Node(EchoNode):
    def start(self, stored, now):
        raise RuntimeError("no luck today")

class System(Echo):
    def node(self, me, rng):
        return Node() if me == "n2" else EchoNode()
"""

# What a node's process has imported, and its children cannot see: asked of the modules it starts
# from and of every bundled system.
IMPORTED = """
import sys
import weaklink.harness.drivers.live.node_main, weaklink.harness.drivers.live.network.proxy_main
from weaklink.harness.runner.components import build_system
from weaklink.harness.contracts.driver import SystemSpec
from weaklink.systems import REGISTRY
for name in REGISTRY:
    build_system(SystemSpec(name, 3, {"bin": sys.executable} if name == "maelstrom" else {}))
print(*sorted({name.split(".")[0] for name in sys.modules}))
"""


def nothing() -> Any:
    yield Rest(0)


def answered(node: str) -> Any:
    return (yield Do("echo", 1, node=node))


def node_pid(name: str, folder: Path) -> int:
    """The process of a node, by its working files."""
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        try:
            words = (entry / "cmdline").read_bytes().split(b"\0")
            log = os.readlink(entry / "fd" / "2")
        except OSError:
            continue
        if b"weaklink.harness.drivers.live.node_main" in words and log == str(
            folder / name / "node.log"
        ):
            return int(entry.name)
    raise AssertionError(f"no process of {name}")


def test_nodes_take_less_than_60_mb(tmp_path: Path) -> None:
    figures = tell(LiveDriver(), nothing, folder=tmp_path).ending.figures
    assert 1 < figures["node_peak_mb"] < 60


def test_node_process_imports_no_heavy_library() -> None:
    done = subprocess.run(
        [sys.executable, "-c", IMPORTED], capture_output=True, text=True, check=True, timeout=60
    )
    heavy = {"numpy", "matplotlib", "networkx", "numba", "paramiko", "jinja2"}
    assert not heavy & set(done.stdout.split())


def test_node_that_ends_at_start_is_named_with_the_last_lines_of_its_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "crashing_system.py").write_text(CRASHING)
    monkeypatch.syspath_prepend(str(tmp_path))
    with pytest.raises(InfrastructureError) as error:
        tell(LiveDriver(), nothing, system="crashing_system:System", folder=tmp_path / "run")
    text = str(error.value)
    assert text.startswith("node n2 ended by itself (exit code 1); last lines of ")
    assert str(tmp_path / "run" / "n2" / "node.log") in text
    assert "RuntimeError: no luck today" in text


def test_port_in_use_is_named_with_who_asked_for_it(ports: list[int], tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", ports[0])):
        with pytest.raises(InfrastructureError) as error:
            tell(LiveDriver(), nothing, folder=tmp_path, options={"base_port": ports[0]})
    who = "the proxy asked for it for the link clients -> n1"
    assert str(error.value) == f"port {ports[0]} is in use: {who}"


def attached(monkeypatch: pytest.MonkeyPatch) -> dict[str, tuple[int, int]]:
    """Where each node listened last, kept up to date."""
    found = {}
    attach = Proxied.attach

    async def attach_and_tell(self: Any, node: str, ports: tuple[int, int]) -> None:
        found[node] = ports
        await attach(self, node, ports)

    monkeypatch.setattr(Proxied, "attach", attach_and_tell)
    return found


def taken_while_down(places: dict[str, tuple[int, int]]) -> Any:
    """A story: others take the ports of a killed node, which is then started again; yields at last
    what came of that."""
    yield Act((Kill("n2"),))
    with ExitStack() as others:
        for port in places["n2"]:
            others.enter_context(socket.create_server(("127.0.0.1", port)))
        (outcome,) = yield Act((Start("n2"),))
        return outcome


def test_node_starts_again_though_others_have_taken_its_ports(
    ports: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    places, came = attached(monkeypatch), []

    def story() -> Any:
        came.append((yield from taken_while_down(places)))
        came.append((yield Do("echo", 1, node="n2")))

    told = tell(LiveDriver(), story, folder=tmp_path, options={"base_port": ports[0]})
    assert came[0].done and came[1].type == "ok"
    assert not told.ending.node_failures and not told.ending.infrastructure_errors


def test_node_that_must_have_a_port_that_others_took_is_not_blamed(
    ports: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fixed = {"n1": (0, 0), "n2": (ports[0], ports[1]), "n3": (0, 0)}  # as on other machines
    monkeypatch.setattr(Proxied, "ports", lambda self, node: fixed[node])
    came = []

    def story() -> Any:
        came.append((yield from taken_while_down(fixed)))

    told = tell(LiveDriver(), story, folder=tmp_path)
    assert not came[0].done and not told.ending.node_failures
    (error,) = told.ending.infrastructure_errors
    assert (error.code, error.fields) == (ErrorCode.PORT_IN_USE, {"node": "n2", "port": ports[0]})


def test_no_node_is_blamed_for_a_fault_that_we_cannot_carry_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(self: Cluster, node: str) -> Any:
        raise InfrastructureError("no such device", code=ErrorCode.COMMAND_FAILED)

    monkeypatch.setattr(Cluster, "pause", fail)

    def story() -> Any:
        yield Act((Pause("n2"),))

    ending = tell(LiveDriver(), story, folder=tmp_path).ending
    assert not ending.node_failures
    assert [error.code for error in ending.infrastructure_errors] == [ErrorCode.COMMAND_FAILED]


@pytest.mark.parametrize("word", ["7000", 70_000, -1, True, 65_522])
def test_base_port_that_is_none_is_refused(word: Any, tmp_path: Path) -> None:
    with pytest.raises(UserError, match=r"driver_options.base_port: "):
        tell(LiveDriver(), nothing, folder=tmp_path, options={"base_port": word})


@pytest.mark.skipif(not Path("/proc/self/fd").exists(), reason="looks into /proc")
def test_node_that_ends_by_itself_is_unhealthy_and_the_run_goes_on(tmp_path: Path) -> None:
    seen = []

    def story() -> Any:
        yield Do("put", 7, node="n2")
        os.kill(node_pid("n2", tmp_path), signal.SIGSEGV)
        yield from until(lambda seen: "n2" not in seen.up, view)
        seen.append((yield Look()).up)
        seen.append((yield Do("echo", 1, node="n1")).type)
        yield Act((Start("n2"),))
        seen.append((yield Do("list", node="n2")).value)

    told = tell(LiveDriver(), story, folder=tmp_path)
    assert seen == [{"n1", "n3"}, "ok", [7]]
    (error,) = told.ending.node_failures
    assert (error.code, error.fields["node"], error.fields["exit_status"]) == (
        ErrorCode.NODE_CRASHED,
        "n2",
        -11,
    )


def test_messages_to_a_paused_node_beyond_what_buffers_hold_are_dropped_and_counted(
    tmp_path: Path,
) -> None:
    def story() -> Any:
        yield Act((Pause("n1"),))
        for _ in range(10):
            yield [Do("echo", "x" * 1_000_000, node="n1") for _ in range(4)]
        yield Act((Resume("n1"),))
        yield from until(lambda op: op.type == "ok", partial(answered, "n1"))

    told = tell(LiveDriver(), story, folder=tmp_path, system_options={"timeout": "200ms"})
    assert told.ending.figures["frames_overflowed"] > 0


def test_torn_record_is_dropped_and_a_damaged_one_refused_with_its_place(tmp_path: Path) -> None:
    torn, damaged = tmp_path / "n1/wal", tmp_path / "n2/wal"

    def story() -> Any:
        for value in (1, 2, 3):
            yield [Do("put", value, "n1"), Do("put", value, "n2")]
        yield Act((Kill("n1"), Kill("n2")))
        with torn.open("ab") as wal:
            wal.write(b"\x00\x00\x00\x20\x12\x34\x56\x78half a rec")
        data = bytearray(damaged.read_bytes())
        data[9] ^= 1
        damaged.write_bytes(data)
        one, other = yield Act((Start("n1"), Start("n2")))
        wanted = f"node n2 cannot start: {damaged}: the record at byte 0 is damaged, and others "
        assert one.done and not other.done and other.why.startswith(wanted)
        assert "n2" not in (yield Look()).up
        yield Do("put", "after", node="n1")
        wiped, started, *_ = yield Act((Wipe("n2"), Start("n2"), Kill("n1"), Start("n1")))
        assert wiped.done and wiped.proof == {"records": 0} and started.done
        assert (yield Do("list", node="n1")).value == [1, 2, 3, "after"]

    ending = tell(LiveDriver(), story, folder=tmp_path).ending
    assert any(error.code == ErrorCode.WAL_DAMAGED for error in ending.node_failures)
    assert "damaged" in (tmp_path / "n2/node.log").read_text()
    assert "dropped a torn record of 18 bytes" in (tmp_path / "n1/node.log").read_text()
