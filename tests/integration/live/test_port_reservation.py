"""Tests that a local node's ports stay reserved, even while it restarts."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from weaklink.harness.drivers.live.clocks.faketime import add_reuseport_preload
from weaklink.harness.drivers.live.platforms.port_reservation import (
    PortReservation,
    describe_port_conflict,
    query_listening_ports,
    read_listening_ports,
)
from weaklink.harness.interfaces.node_address import NodeAddress

pytestmark = [
    pytest.mark.linux,
    pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler: apt-get install gcc"),
]

NOBODY_UID = 65_534
LISTEN_SCRIPT = """
import os, socket, sys
port, uid, share = map(int, sys.argv[1:])
if uid != os.getuid():
    os.setuid(uid)
with socket.socket() as one:
    one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, share)
    one.bind(("127.0.0.1", port))
    one.listen()
    print("listens", flush=True)
    sys.stdin.read()
"""


@contextmanager
def start_server(port: int, environment: dict[str, str]) -> Iterator[bool]:
    """Start a listener without SO_REUSEPORT, and yield whether it could bind the port."""
    with start_listener(port, os.getuid(), 0, environment) as is_listening:
        yield is_listening


@contextmanager
def start_listener(
    port: int, uid: int, reuse_port: int, environment: dict[str, str]
) -> Iterator[bool]:
    argv = [sys.executable, "-S", "-c", LISTEN_SCRIPT, str(port), str(uid), str(reuse_port)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(argv, env=environment, **pipes) as process:  # type: ignore[call-overload]
        yield process.stdout.readline() == b"listens\n"
        process.kill()


@pytest.fixture
def reservation(ports: list[int]) -> Iterator[PortReservation]:
    port_reservation = PortReservation(
        NodeAddress("n1", "127.0.0.1", {"client": ports[0], "late": ports[1]})
    )
    yield port_reservation
    port_reservation.close()


def test_only_program_with_reuseport_can_rebind_reserved_port(
    ports: list[int], reservation: PortReservation
) -> None:
    base_env = dict(os.environ)
    with start_server(ports[0], add_reuseport_preload(base_env)) as is_listening:
        assert is_listening
        reservation.enable_sharing()
    reservation.set_bindable(True)  # As during a restart.
    for port in ports[:2]:
        with start_server(port, base_env) as is_listening:
            assert not is_listening
        with start_server(port, add_reuseport_preload(base_env)) as is_listening:
            assert is_listening


@pytest.mark.skipif(os.getuid() != 0, reason="switching users requires root")
def test_other_user_cannot_bind_reserved_port_with_reuseport(
    ports: list[int], reservation: PortReservation
) -> None:
    base_env = dict(os.environ)
    with start_server(ports[0], add_reuseport_preload(base_env)):
        reservation.enable_sharing()
    reservation.set_bindable(True)
    for port in ports[:2]:
        with start_listener(port, NOBODY_UID, 1, base_env) as is_listening:
            assert not is_listening


def test_port_without_reuseport_is_held_while_node_is_down(
    ports: list[int], reservation: PortReservation
) -> None:
    base_env = dict(os.environ)
    with start_server(ports[0], base_env):
        reservation.enable_sharing()
    for is_open in (False, True):
        reservation.set_bindable(is_open)
        with start_server(ports[0], base_env) as is_listening:
            assert is_listening == is_open
            if is_listening:
                expected = f"port {ports[0]} was taken by user {os.getuid()}"
                assert describe_port_conflict("127.0.0.1", ports[:2]) == expected
    assert describe_port_conflict("127.0.0.1", ports[:2]) == ""


def test_listening_ports_are_listed_while_process_runs() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as bound_only:
        bound_only.bind(("127.0.0.1", 0))
        with socket.create_connection(server.getsockname()) as client:
            open_ports = read_listening_ports()
            own = {sock.getsockname()[1] for sock in (server, bound_only, client)}
            assert own & query_listening_ports() == {server.getsockname()[1]}
            assert server.getsockname()[1] in open_ports
            assert open_ports.isdisjoint((bound_only.getsockname()[1], client.getsockname()[1]))
    exited = subprocess.Popen(["true"])
    exited.wait()
    assert read_listening_ports(exited.pid) == set()
