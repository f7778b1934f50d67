"""Relays between programs on one machine."""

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
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.contracts.nemesis import CLIENTS, Cut, Mend, Shape
from weaklink.harness.drivers.live import infrastructure
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.network import peer_identity
from weaklink.harness.drivers.live.network.tcp_relay_fabric import Relayed
from weaklink.harness.testing.scenario import Act, Do, tell

HERE = "127.0.0.1"
OWN_NETWORKS = pytest.mark.needs("networks of programs and databases")
Took = Callable[[asyncio.StreamReader, asyncio.StreamWriter], object]


@contextlib.asynccontextmanager
async def relayed(took: Took, *, by_name: bool = True) -> AsyncIterator[Relayed]:
    """Relays in front of two nodes, of which only n1 listens, and is up; `known` says where."""
    async with asyncio.timeout(30), await asyncio.start_server(took, HERE, 0) as server:
        fabric = Relayed("0", HERE)
        ports = {"client": server.sockets[0].getsockname()[1]}
        places = {name: NodeAddress(name, HERE, ports) for name in ("n1", "n2")}
        fabric.known = fabric.lay(places, lambda connection: "n2", by_name=by_name)  # type: ignore[attr-defined]
        fabric.begin("n1", for_clients=True)
        fabric.begin("n1", for_clients=False)
        try:
            yield fabric
        finally:
            await fabric.close()
            while len(asyncio.all_tasks()) > 1:  # noqa: ASYNC110 the server's, which see the end
                await asyncio.sleep(0.001)


async def connected(
    fabric: Relayed, source: str, to: str = "n1"
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    port = fabric.known[source][to].ports["client"]  # type: ignore[attr-defined]
    return await asyncio.open_connection(HERE, port)


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(ConnectionResetError):
        while data := await reader.read(100):
            writer.write(data)
    writer.close()


def test_end_of_a_connection_is_not_heard_through_a_cut_link() -> None:
    async def story() -> None:
        node: asyncio.Future[asyncio.StreamWriter] = asyncio.get_running_loop().create_future()
        async with relayed(lambda _, writer: node.set_result(writer)) as fabric:
            reader, writer = await connected(fabric, CLIENTS)
            it = await node
            await fabric.disturb(Cut("cut", (("n1", CLIENTS),)))
            it.close()
            while not fabric._counts["cut"]:  # noqa: ASYNC110 nobody tells
                await asyncio.sleep(0.01)
            assert not reader.at_eof()
            await fabric.mend("cut")
            assert await reader.read() == b""
            writer.close()

    asyncio.run(story())


def test_a_piece_that_is_lost_takes_its_connection_with_it() -> None:
    async def story() -> None:
        async with relayed(echo) as fabric:
            reader, writer = await connected(fabric, CLIENTS)
            writer.write(b"heard")
            assert await reader.read(100) == b"heard"
            await fabric.disturb(Shape("loss", ((CLIENTS, "n1"),), loss=1.0))
            writer.write(b"lost")
            with contextlib.suppress(ConnectionResetError):
                assert await reader.read(100) == b""
            assert await fabric.mend("loss") == {"lost": 1}
            writer.close()

    asyncio.run(story())


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux counts what a socket drops")
@pytest.mark.parametrize("way", [("n1", "n2"), ("n2", "n1")])
def test_who_connects_through_a_cut_link_gets_no_answer_until_it_is_mended(
    way: tuple[str, str],
) -> None:
    async def story() -> None:
        async with relayed(echo) as fabric:
            await fabric.disturb(Cut("cut", (way,)))
            connecting = asyncio.create_task(connected(fabric, "n2"))
            _, writer = await connected(fabric, CLIENTS)  # whose link is not cut
            assert not connecting.done()
            assert (await fabric.mend("cut"))["dropped"] >= 1
            reader, other = await connecting  # the machine tries again
            other.write(b"heard")
            assert await reader.read(100) == b"heard"
            other.close()
            writer.close()

    asyncio.run(story())


def test_nobody_listens_in_front_of_a_node_that_is_down() -> None:
    async def story() -> None:
        async with relayed(echo) as fabric:
            with pytest.raises(ConnectionRefusedError):
                await connected(fabric, CLIENTS, "n2")
            await fabric.detach("n1")
            with pytest.raises(ConnectionRefusedError):
                await connected(fabric, CLIENTS)
            fabric.begin("n1", for_clients=True)
            (await connected(fabric, CLIENTS))[1].close()

    asyncio.run(story())


def test_nodes_that_know_one_another_by_address_have_one_address_each() -> None:
    async def story() -> None:
        for by_name in (True, False):
            async with relayed(echo, by_name=by_name) as fabric:
                known = fabric.known  # type: ignore[attr-defined]
                assert (known["n1"]["n1"] == known["n2"]["n1"]) is not by_name
                assert known["n1"]["n1"] != known[CLIENTS]["n1"]

    asyncio.run(story())


# Says to whom it could connect, of the nodes that it was told of.
CONNECTS = """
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
    "where",
    [
        pytest.param(
            "machine",
            marks=pytest.mark.skipif(not shutil.which("cc"), reason="apt-get install gcc"),
        ),
        pytest.param("local", marks=OWN_NETWORKS),
        pytest.param("namespaces", marks=OWN_NETWORKS),
    ],
)
def test_only_who_is_cut_off_cannot_connect_to_a_node_that_all_know_by_one_address(
    where: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def no_netem(hosts: object) -> str:
        return "this kernel has no netem"

    monkeypatch.setattr(infrastructure, "why_no_netem", no_netem)
    program = {
        "files": {"connects.py": CONNECTS},
        "command": [sys.executable, "connects.py", "{address}:{client}", "{each_peer}"],
        "environment": {"KNOWN_AS": "{address}:{public_client}"},
        "peer_format": "{address}:{client}",
        "client": {"http": {"read": {"get": "/"}}},
        "timeout": "20s",
    }

    def story() -> Any:
        yield Act((Cut("cut", (("n1", "n2"), ("n2", "n1"))),))
        said = yield [Do("read", None, node) for node in ("n1", "n2", "n3")]
        assert [one.value for one in said] == ["TimeoutError yes", "TimeoutError yes", "yes yes"]
        (mended,) = yield Act((Mend("cut"),))
        assert mended.proof["dropped"] >= 2
        assert (yield Do("read", None, "n1")).value == "yes yes"

    tell(
        LiveDriver(),
        story,
        system="program",
        system_options=program,
        options={"network_backend": "proxy"} if where == "machine" else {},
        hosts="namespaces" if where == "namespaces" else "local",
        folder=tmp_path,
    )


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux says whose a socket is")
@pytest.mark.parametrize("host", ["127.0.0.1", "::ffff:127.0.0.1"])
def test_whose_a_connection_is_takes_no_look_at_all_sockets_of_the_machine(
    host: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer_identity, "rows", lambda: pytest.fail("it reads the whole table"))
    with socket.create_server((HERE, 0)) as server:
        connects = (
            f"import socket; s = socket.create_connection(('{host}', {server.getsockname()[1]}))"
        )
        command = [sys.executable, "-c", f"{connects}; s.recv(1)"]
        with subprocess.Popen(command, start_new_session=True) as process:
            connection, _ = server.accept()
            with connection:
                assert peer_identity.owner(connection, {process.pid: "n2"}) == "n2"
                assert peer_identity.owner(connection, {1: "n1"}) == ""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux keeps the first packet")
def test_first_packet_of_a_connection_tells_which_node_it_is_from() -> None:
    places = {node: NodeAddress(node, HERE, {}) for node in ("n1", "n2", "n3")}
    with (
        peer_identity.bound((HERE, 0)) as listener,
        socket.socket() as marked,
        socket.socket() as other,
    ):
        listener.listen()
        listener.setblocking(True)
        mark = int(peer_identity.marked("n2", places)[peer_identity.VARIABLE])
        marked.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, mark)
        for one, node in ((marked, "n2"), (other, "")):
            one.connect(listener.getsockname())
            with listener.accept()[0] as connection:
                assert peer_identity.signed(connection, peer_identity.signs(places)) == node


@pytest.mark.parametrize(
    ("member", "told", "by_name"),
    [
        ("{address}:{client}", "{each_peer}", True),
        ("{address}:{client}", "{public_client}", False),
        ("{address}:{client}", "{members}", False),
        ("{number}={address}:{client}", "{members}", True),
    ],
)
def test_nodes_go_by_their_addresses_only_if_they_are_told_them(
    member: str, told: str, by_name: bool
) -> None:
    asked = {"http": {"read": {"get": "/"}}}
    program = make_program(command=["true", "{client}", told], peer_format=member, client=asked)
    assert program.capabilities.supports_peer_aliases is by_name
