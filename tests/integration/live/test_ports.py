"""Ports of databases on this machine are kept from everybody else, also while a node starts."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.drivers.live.faketime import sharing
from weaklink.harness.drivers.live.ports import Reserved, listening, taken

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux has ports that are shared so"),
    pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler: apt-get install gcc"),
]

NOBODY = 65_534
LISTEN = """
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
def program(port: int, environment: dict[str, str]) -> Iterator[bool]:
    """A database that listens as servers do; whether it could."""
    with listener(port, os.getuid(), 0, environment) as listens:
        yield listens


@contextmanager
def listener(port: int, uid: int, share: int, environment: dict[str, str]) -> Iterator[bool]:
    words = [sys.executable, "-S", "-c", LISTEN, str(port), str(uid), str(share)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(words, env=environment, **pipes) as process:  # type: ignore[call-overload]
        yield process.stdout.readline() == b"listens\n"
        process.kill()


@pytest.fixture
def reserved(ports: list[int]) -> Iterator[Reserved]:
    found = Reserved(NodeAddress("n1", "127.0.0.1", {"client": ports[0], "late": ports[1]}))
    yield found
    found.close()


def test_program_that_shares_its_port_gets_it_again_and_others_never_do(
    ports: list[int], reserved: Reserved
) -> None:
    plain = dict(os.environ)
    with program(ports[0], sharing(plain)) as listens:
        assert listens
        reserved.share()
    reserved.open(True)  # as when it starts again
    for port in ports[:2]:
        with program(port, plain) as listens:
            assert not listens
        with program(port, sharing(plain)) as listens:
            assert listens


@pytest.mark.skipif(os.getuid() != 0, reason="only root can be another user")
def test_another_user_gets_no_port_by_sharing_it(ports: list[int], reserved: Reserved) -> None:
    plain = dict(os.environ)
    with program(ports[0], sharing(plain)):
        reserved.share()
    reserved.open(True)
    for port in ports[:2]:
        with listener(port, NOBODY, 1, plain) as listens:
            assert not listens


def test_port_of_a_program_that_does_not_share_is_closed_while_it_is_down(
    ports: list[int], reserved: Reserved
) -> None:
    plain = dict(os.environ)
    with program(ports[0], plain):
        reserved.share()
    for is_open in (False, True):
        reserved.open(is_open)
        with program(ports[0], plain) as listens:
            assert listens == is_open
            if listens:
                said = f"port {ports[0]} was taken by user {os.getuid()}"
                assert taken("127.0.0.1", ports[:2]) == said
    assert taken("127.0.0.1", ports[:2]) == ""


def test_who_listens_is_known_as_long_as_a_process_lasts() -> None:
    with socket.create_server(("127.0.0.1", 0)) as one, socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        with socket.create_connection(one.getsockname()) as client:
            there = listening()
            assert one.getsockname()[1] in there
            assert there.isdisjoint((silent.getsockname()[1], client.getsockname()[1]))
    ended = subprocess.Popen(["true"])
    ended.wait()
    assert listening(ended.pid) == set()
