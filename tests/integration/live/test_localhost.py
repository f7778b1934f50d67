"""Tests that nodes in separate network namespaces can reach each other at 127.0.0.1."""

from __future__ import annotations

import socket
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.conformance.scenario import RunOp, run_scenario
from weaklink.harness.drivers.live.driver import LiveDriver

pytestmark = [pytest.mark.live, pytest.mark.needs("network isolation")]

# Listens on the given address. `/all` returns the responses of all nodes, queried at 127.0.0.1.
PEER_QUERY_SERVER = """
import http.server, sys, urllib.request

at, port, others = sys.argv[1:]

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        said = port.encode()
        if self.path == "/all":
            urls = ["http://127.0.0.1:%s/" % other for other in (port, *others.split(","))]
            said = b",".join(urllib.request.urlopen(url).read() for url in urls)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(said)

http.server.ThreadingHTTPServer((at, int(port)), Handler).serve_forever()
"""


@pytest.mark.parametrize("bind_address", ["127.0.0.1", "0.0.0.0", "{address}"])
def test_nodes_are_reachable_at_localhost_for_any_bind_address(
    bind_address: str, tmp_path: Path
) -> None:
    options = {
        "files": {"asks.py": PEER_QUERY_SERVER},
        "command": [sys.executable, "asks.py", bind_address, "{client}", "{peers}"],
        "peer_format": "{client}",
        "client": {"http": {"read": {"get": "/all"}}},
        "timeout": "20s",
    }

    def scenario() -> Any:
        completion = yield RunOp("read", None, "n1")
        assert completion.type == "ok" and len(set(completion.value.split(","))) == 3

    run_scenario(
        LiveDriver(), scenario, system="program", system_options=options, directory=tmp_path
    )


# Asks a peer twice from the same port. The peer closes first, so it keeps the port in TIME_WAIT.
PORT_REUSING_SERVER = """
import http.server, socket, sys

at, port, others = sys.argv[1:]

def ask(other):
    with socket.socket() as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(("127.0.0.1", 45678))
        sock.connect(("127.0.0.1", int(other)))
        sock.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
        return sock.makefile("rb").read().rpartition(b"\\n")[2]

def ask_again(other):
    while True:
        try:
            return ask(other)
        except ConnectionRefusedError:
            return b"refused"
        except OSError:  # The first connection has not quite closed.
            pass

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        other = others.split(",")[0]
        said = ask(other) + b"," + ask_again(other) if self.path == "/twice" else b"here"
        self.send_response(200)
        self.end_headers()
        self.wfile.write(said)

http.server.ThreadingHTTPServer((at, int(port)), Handler).serve_forever()
"""


@pytest.mark.parametrize("bind_address", ["127.0.0.1", "0.0.0.0", "{address}"])
def test_node_can_reuse_the_port_of_a_closed_connection(bind_address: str, tmp_path: Path) -> None:
    options = {
        "files": {"asks.py": PORT_REUSING_SERVER},
        "command": [sys.executable, "asks.py", bind_address, "{client}", "{peers}"],
        "peer_format": "{client}",
        "client": {"http": {"read": {"get": "/twice"}}},
        "timeout": "20s",
    }

    def scenario() -> Any:
        completion = yield RunOp("read", None, "n1")
        assert completion.value == "here,here"

    run_scenario(
        LiveDriver(), scenario, system="program", system_options=options, directory=tmp_path
    )


# Also listens on a derived TCP port, as Redis Cluster does, and on UDP. Responds with the address
# that it would announce, followed by its peers' responses on those ports.
DERIVED_PORTS_SERVER = """
import http.server, json, socket, sys, threading

own, *others = map(int, sys.argv[1].split(","))
datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
datagrams.bind(("localhost", own))
more = socket.create_server(("localhost", own + 10000))

def echo():
    while True:
        said, sender = datagrams.recvfrom(100)
        datagrams.sendto(said, sender)

def greet():
    while True:
        with more.accept()[0] as other:
            other.sendall(b"more")

def announced():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as far:
        far.connect(("192.0.2.1", 9))
        return far.getsockname()[0]

def asked(port):
    said = ""
    for address in ("localhost", "192.0.2.1"):  # Any address of the host must work.
        with socket.create_connection((address, port + 10000)) as other:
            said += other.recv(100).decode()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.settimeout(10)
        other.sendto(b"datagram", ("127.0.0.1", port))
        return [said, other.recv(100).decode()]

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(" ".join(sum(map(asked, others), [announced()]))).encode())

for serve in (echo, greet):
    threading.Thread(target=serve, daemon=True).start()
http.server.ThreadingHTTPServer(("127.0.0.1", own), Handler).serve_forever()
"""


def test_nodes_reach_peers_at_undeclared_ports_and_addresses(tmp_path: Path) -> None:
    options = {
        "files": {"derives.py": DERIVED_PORTS_SERVER},
        "command": [sys.executable, "derives.py", "{client},{peers}"],
        "peer_format": "{client}",
        "client": {"http": {"read": {"get": "/"}}},
        "timeout": "20s",
    }

    def scenario() -> Any:
        completion = yield RunOp("read", None, "n1")
        assert (completion.type, completion.value) == (
            "ok",
            "10.77.0.1 moremore datagram moremore datagram",
        )

    driver_options = {"network_backend": "nft"}
    run_scenario(
        LiveDriver(),
        scenario,
        system="program",
        system_options=options,
        options=driver_options,
        directory=tmp_path,
    )


# Responds with the result of a connection attempt to each of the given ports.
CONNECTING_SERVER = """
import http.server, socket, sys

own, *others = map(int, sys.argv[1:])

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        errors = [socket.socket().connect_ex(("127.0.0.1", port)) for port in others]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b",".join(b"refused" if error else b"open" for error in errors))

http.server.ThreadingHTTPServer(("127.0.0.1", own), Handler).serve_forever()
"""


def test_nodes_can_connect_only_to_listed_host_services(tmp_path: Path) -> None:
    def scenario() -> Any:
        completion = yield RunOp("read", None, "n1")
        assert completion.value == "open,refused"

    with (
        socket.create_server(("127.0.0.1", 0)) as listed,
        socket.create_server(("127.0.0.1", 0)) as unlisted,
    ):
        ports = [str(server.getsockname()[1]) for server in (listed, unlisted)]
        options = {
            "files": {"connects.py": CONNECTING_SERVER},
            "command": [sys.executable, "connects.py", "{client}", *ports],
            "host_services": [f"127.0.0.1:{ports[0]}"],
            "client": {"http": {"read": {"get": "/"}}},
            "timeout": "20s",
        }
        run_scenario(
            LiveDriver(), scenario, system="program", system_options=options, directory=tmp_path
        )
