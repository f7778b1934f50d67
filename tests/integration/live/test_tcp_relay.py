"""Tests of TCP relays between programs on one machine."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.programs import make_program
from tests.support.conformance.scenario import InjectActions, RunOp, run_scenario
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.links import peer_identity
from weaklink.harness.drivers.live.links.nftables_fabric import NftablesFabric
from weaklink.harness.drivers.live.links.shaping_support import ShapingSupport
from weaklink.harness.drivers.live.links.tcp_relay import RESET_ON_CLOSE, Streams
from weaklink.harness.drivers.live.links.tcp_relay_fabric import TcpRelayFabric
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis.actions import CLIENTS, DropLinks, HealLinks, ShapeLinks

LOCALHOST = "127.0.0.1"
NEEDS_NAMESPACES = pytest.mark.needs("network isolation")
ConnectionHandler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], object]


@contextlib.asynccontextmanager
async def start_relays(
    handler: ConnectionHandler, *, by_name: bool = True
) -> AsyncIterator[TcpRelayFabric]:
    """Yield relays for two nodes, of which only n1 is up.

    `fabric.known[source][destination]` is the address at which `source` reaches `destination`.
    """
    async with asyncio.timeout(30), await asyncio.start_server(handler, LOCALHOST, 0) as server:
        fabric = TcpRelayFabric("0", LOCALHOST)
        ports = {"client": server.sockets[0].getsockname()[1]}
        addresses = {name: NodeAddress(name, LOCALHOST, ports) for name in ("n1", "n2")}
        known = fabric.create_relays(addresses, lambda connection: "n2", by_name=by_name)
        fabric.known = known  # type: ignore[attr-defined]
        fabric.admit_connections("n1", for_clients=True)
        fabric.admit_connections("n1", for_clients=False)
        try:
            yield fabric
        finally:
            await fabric.close()
            while len(asyncio.all_tasks()) > 1:  # noqa: ASYNC110 (wait for the server's handlers)
                await asyncio.sleep(0.001)


async def connect_through_relay(
    fabric: TcpRelayFabric, source: str, destination: str = "n1"
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    port = fabric.known[source][destination].ports["client"]  # type: ignore[attr-defined]
    return await asyncio.open_connection(LOCALHOST, port)


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(ConnectionResetError):
        while data := await reader.read(100):
            writer.write(data)
    writer.close()


async def wait_for_effect(fabric: TcpRelayFabric, tag: str) -> None:
    while not fabric._counts[tag]:  # noqa: ASYNC110 (there is no event to wait for)
        await asyncio.sleep(0.01)


def test_partition_delays_connection_close() -> None:
    async def scenario() -> None:
        accepted: asyncio.Future[asyncio.StreamWriter] = asyncio.get_running_loop().create_future()
        async with start_relays(lambda _, writer: accepted.set_result(writer)) as fabric:
            reader, writer = await connect_through_relay(fabric, CLIENTS)
            node_writer = await accepted
            await fabric.apply_fault(DropLinks("cut", (("n1", CLIENTS),)))
            node_writer.close()
            await wait_for_effect(fabric, "cut")
            assert not reader.at_eof()
            await fabric.heal_fault("cut")
            assert await reader.read() == b""
            writer.close()

    asyncio.run(scenario())


def test_lost_chunk_is_retransmitted() -> None:
    async def scenario() -> None:
        async with start_relays(echo) as fabric:
            reader, writer = await connect_through_relay(fabric, CLIENTS)
            writer.write(b"heard")
            assert await reader.read(100) == b"heard"
            await fabric.apply_fault(ShapeLinks("loss", ((CLIENTS, "n1"),), loss=1.0))
            writer.write(b"lost")
            await wait_for_effect(fabric, "loss")
            assert (await fabric.heal_fault("loss"))["lost"] >= 1
            assert await reader.read(100) == b"lost"
            writer.close()

    asyncio.run(scenario())


@contextlib.asynccontextmanager
async def connect_nodes() -> AsyncIterator[tuple[TcpRelayFabric, Streams, Streams]]:
    """Yield the relays, and the streams of n2 and n1 for one connection."""
    accepted: asyncio.Future[Streams] = asyncio.get_running_loop().create_future()
    async with start_relays(lambda *streams: accepted.set_result(streams)) as fabric:
        client = await connect_through_relay(fabric, "n2")
        server = await accepted
        await asyncio.sleep(0.05)  # The kernel's timestamps are coarse.
        with contextlib.closing(client[1]), contextlib.closing(server[1]):
            yield fabric, client, server


def reset(writer: asyncio.StreamWriter) -> None:
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    writer.close()


def test_reset_ends_only_the_established_connections_of_its_links() -> None:
    async def scenario() -> None:
        accepted: asyncio.Queue[Streams] = asyncio.Queue()

        async def connect(source: str) -> tuple[Streams, Streams]:
            client = await connect_through_relay(fabric, source)
            server = await accepted.get()
            await assert_connected(client, server)
            return client, server

        async def assert_connected(client: Streams, server: Streams) -> None:
            client[1].write(b"x")
            assert await server[0].read(1) == b"x"

        async with start_relays(lambda *streams: accepted.put_nowait(streams)) as fabric:
            affected = await connect("n2")
            spared = await connect(CLIENTS)

            assert fabric.reset_connections([("n2", "n1")]) == 1
            assert fabric.reset_connections([("n2", "n1")]) == 0
            for reader, _ in affected:
                with pytest.raises(ConnectionResetError):
                    await reader.read(1)

            await assert_connected(*spared)
            later = await connect("n2")
            for _, writer in (*affected, *spared, *later):
                writer.close()

    asyncio.run(scenario())


def test_relay_forwards_reset() -> None:
    async def scenario() -> None:
        async with connect_nodes() as (_, client, server):
            reset(server[1])
            with pytest.raises(ConnectionResetError):
                await client[0].read(1)

    asyncio.run(scenario())


@pytest.mark.linux
@pytest.mark.parametrize("has_keepalive", [False, True])
@pytest.mark.parametrize(("close", "duration_s"), [(reset, 0), (asyncio.StreamWriter.close, 2.1)])
def test_partition_leaves_connection_half_open_until_peer_sends(
    close: Callable[[asyncio.StreamWriter], None], duration_s: float, has_keepalive: bool
) -> None:
    async def scenario() -> None:
        async with connect_nodes() as (fabric, (reader, writer), server):
            await fabric.apply_fault(DropLinks("cut", (("n1", "n2"), ("n2", "n1"))))
            close(server[1])
            await wait_for_effect(fabric, "cut")
            await asyncio.sleep(duration_s)
            await fabric.heal_fault("cut")
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(reader.read(1), 0.3)
            if has_keepalive:
                sock = writer.get_extra_info("socket")
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            else:
                writer.write(b"x")
            with pytest.raises(ConnectionResetError):
                await reader.read(1)

    asyncio.run(scenario())


def test_one_way_partition_stalls_opposite_direction() -> None:
    async def scenario() -> None:
        async with connect_nodes() as (fabric, (_, writer), (reader, _)):
            await fabric.apply_fault(DropLinks("cut", (("n1", "n2"),)))
            writer.write(b"1")
            assert await reader.read(1) == b"1"
            await asyncio.sleep(0.5)
            writer.write(b"2")
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(reader.read(1), 0.3)
            await fabric.heal_fault("cut")
            assert await reader.read(1) == b"2"

    asyncio.run(scenario())


@pytest.mark.linux
@pytest.mark.parametrize("link", [("n1", "n2"), ("n2", "n1")])
def test_connect_through_partition_blocks_until_heal(
    link: tuple[str, str],
) -> None:
    async def scenario() -> None:
        async with start_relays(echo) as fabric:
            await fabric.apply_fault(DropLinks("cut", (link,)))
            connecting = asyncio.create_task(connect_through_relay(fabric, "n2"))
            _, writer = await connect_through_relay(fabric, CLIENTS)  # Not partitioned.
            assert not connecting.done()
            assert (await fabric.heal_fault("cut"))["dropped"] >= 1
            reader, peer_writer = await connecting  # The kernel retransmits the SYN.
            peer_writer.write(b"heard")
            assert await reader.read(100) == b"heard"
            peer_writer.close()
            writer.close()

    asyncio.run(scenario())


def test_relay_refuses_connections_while_node_is_down() -> None:
    async def scenario() -> None:
        async with start_relays(echo) as fabric:
            with pytest.raises(ConnectionRefusedError):
                await connect_through_relay(fabric, CLIENTS, "n2")
            fabric.refuse_connections("n1")
            with pytest.raises(ConnectionRefusedError):
                await connect_through_relay(fabric, CLIENTS)
            fabric.admit_connections("n1", for_clients=True)
            (await connect_through_relay(fabric, CLIENTS))[1].close()

    asyncio.run(scenario())


def test_nodes_identified_by_address_have_one_address_each() -> None:
    async def scenario() -> None:
        for by_name in (True, False):
            async with start_relays(echo, by_name=by_name) as fabric:
                known = fabric.known  # type: ignore[attr-defined]
                assert (known["n1"]["n1"] == known["n2"]["n1"]) is not by_name
                assert known["n1"]["n1"] != known[CLIENTS]["n1"]

    asyncio.run(scenario())


# Responds with the result of connecting to each peer.
CONNECT_PROBE_SOURCE = """
import http.server, socket, sys

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        said = ""
        for address in sys.argv[2:]:
            host, port = address.split(":")
            try:
                socket.create_connection((host, int(port)), timeout=0.5).close()
                said += "yes "
            except OSError as error:
                said += type(error).__name__ + " "
        self.send_response(200)
        self.end_headers()
        self.wfile.write(said.encode())

    def log_message(self, *said):
        pass

address, port = sys.argv[1].split(":")
http.server.ThreadingHTTPServer((address, int(port)), Handler).serve_forever()
"""


@pytest.mark.live
@pytest.mark.parametrize(
    "mode",
    [
        pytest.param(
            "machine",
            marks=pytest.mark.skipif(not shutil.which("cc"), reason="apt-get install gcc"),
        ),
        pytest.param("local", marks=NEEDS_NAMESPACES),
        pytest.param("namespaces", marks=NEEDS_NAMESPACES),
    ],
)
def test_partition_at_shared_address_blocks_only_partitioned_peers(
    mode: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def report_no_shaping(hosts: object) -> ShapingSupport:
        return ShapingSupport("this kernel has no netem", "this kernel has no NFQUEUE")

    monkeypatch.setattr(NftablesFabric, "probe_shaping_support", report_no_shaping)
    program = {
        "files": {"connects.py": CONNECT_PROBE_SOURCE},
        "command": [sys.executable, "connects.py", "{address}:{client}", "{each_peer}"],
        "environment": {"KNOWN_AS": "{address}:{public_client}"},
        "peer_format": "{address}:{client}",
        "client": {"http": {"read": {"get": "/"}}},
        "timeout": "20s",
    }

    def scenario() -> Any:
        yield InjectActions((DropLinks("cut", (("n1", "n2"), ("n2", "n1"))),))
        reads = yield [RunOp("read", None, node) for node in ("n1", "n2", "n3")]
        assert [op.value for op in reads] == ["TimeoutError yes", "TimeoutError yes", "yes yes"]
        (healed,) = yield InjectActions((HealLinks("cut"),))
        assert healed.evidence["dropped"] >= 2
        assert (yield RunOp("read", None, "n1")).value == "yes yes"

    run_scenario(
        LiveDriver(),
        scenario,
        system="program",
        system_options=program,
        options={"network_backend": "proxy"} if mode == "machine" else {},
        hosts="namespaces" if mode == "namespaces" else "local",
        directory=tmp_path,
    )


# On a read, n1 connects to n2 and stays connected. It finds n2's real address in a shared file.
GOSSIP_SOURCE = """
import pathlib, socket, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

node, directory, route, own, *peers = sys.argv[1:]
pathlib.Path(directory, node).write_text(own)
connections = []

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if node == "n1":
            peer = pathlib.Path(directory, "n2").read_text() if route == "direct" else peers[0]
            connections.append(socket.create_connection(peer.split(":")))
            connections[-1].sendall(b"GET / HTTP/1.1\\r\\n\\r\\n")
            connections[-1].recv(1)
        self.send_response(200)
        self.send_header("Content-Length", "1")
        self.end_headers()
        self.wfile.write(b"1")

Handler.protocol_version = "HTTP/1.1"
host, port = own.split(":")
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
"""


@pytest.mark.linux
@pytest.mark.parametrize("route", ["direct", "relayed"])
@pytest.mark.parametrize(
    "hosts", ["local", pytest.param("namespaces", marks=pytest.mark.needs("hosts: namespaces"))]
)
def test_direct_connection_on_a_cut_link_is_reported(
    hosts: str, route: str, tmp_path: Path
) -> None:
    (tmp_path / "addresses").mkdir()
    arguments = ["{node}", str(tmp_path / "addresses"), route, "{address}:{client}", "{each_peer}"]
    program = {
        "files": {"gossip.py": GOSSIP_SOURCE},
        "command": [sys.executable, "gossip.py", *arguments],
        "peer_format": "{address}:{client}",
        "client": {"http": {"read": {"get": "/"}}},
        "timeout": "20s",
    }

    def scenario() -> Any:
        assert (yield RunOp("read", None, "n1")).value == 1
        for peer, is_bypassed in (("n2", route == "direct"), ("n3", False)):
            yield InjectActions((DropLinks("cut", (("n1", peer), (peer, "n1"))),))
            (healed,) = yield InjectActions((HealLinks("cut"),))
            assert healed.evidence.get("bypassed") == (2 if is_bypassed else None)

    run_scenario(
        LiveDriver(),
        scenario,
        system="program",
        system_options=program,
        options={"network_backend": "proxy"},
        hosts=hosts,
        directory=tmp_path,
    )


@pytest.mark.linux
@pytest.mark.parametrize("host", ["127.0.0.1", "::ffff:127.0.0.1"])
def test_connection_owner_lookup_does_not_scan_socket_table(
    host: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        peer_identity, "read_tcp_table", lambda: pytest.fail("the whole socket table was read")
    )
    with socket.create_server((LOCALHOST, 0)) as server:
        connect_source = (
            f"import socket; s = socket.create_connection(('{host}', {server.getsockname()[1]}))"
        )
        command = [sys.executable, "-c", f"{connect_source}; s.recv(1)"]
        with subprocess.Popen(command, start_new_session=True) as process:
            connection, _ = server.accept()
            with connection:
                assert (
                    peer_identity.identify_by_socket_owner(connection, {process.pid: "n2"}) == "n2"
                )
                assert peer_identity.identify_by_socket_owner(connection, {1: "n1"}) == ""


@pytest.mark.linux
def test_first_packet_identifies_source_node() -> None:
    addresses = {node: NodeAddress(node, LOCALHOST, {}) for node in ("n1", "n2", "n3")}
    with (
        peer_identity.bind_shared_socket((LOCALHOST, 0)) as listener,
        socket.socket() as marked,
        socket.socket() as unmarked,
    ):
        listener.listen()
        listener.setblocking(True)
        mark = int(
            peer_identity.build_mark_environment("n2", addresses)[peer_identity.MARK_ENV_VAR]
        )
        marked.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, mark)
        for sock, node in ((marked, "n2"), (unmarked, "")):
            sock.connect(listener.getsockname())
            with listener.accept()[0] as connection:
                assert (
                    peer_identity.identify_by_syn(
                        connection, peer_identity.assign_syn_patterns(addresses)
                    )
                    == node
                )


@pytest.mark.parametrize(
    ("peer_format", "placeholder", "by_name"),
    [
        ("{address}:{client}", "{each_peer}", True),
        ("{address}:{client}", "{public_client}", False),
        ("{address}:{client}", "{members}", False),
        ("{number}={address}:{client}", "{members}", True),
    ],
)
def test_peer_aliases_are_supported_unless_address_is_identity(
    peer_format: str, placeholder: str, by_name: bool
) -> None:
    client = {"http": {"read": {"get": "/"}}}
    program = make_program(
        command=["true", "{client}", placeholder], peer_format=peer_format, client=client
    )
    assert program.capabilities.supports_peer_aliases is by_name
