"""Tests of what kazoo experiences when faults are injected into the bundled ZooKeeper."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from queue import SimpleQueue

import pytest
from kazoo.client import KazooClient
from kazoo.protocol.serialization import Create, Exists, GetData, SetData
from kazoo.security import OPEN_ACL_UNSAFE

import weaklink
from tests.support.cluster_plans import bundled_zookeeper_plan
from tests.support.suites_plugin import NIGHT_ONLY
from tests.support.zookeeper_wire import TIMEOUT_S, WireSession, connect_socket, frame
from weaklink import Cluster, FaultError, Op
from weaklink.harness.base.errors import PlanError, UserError
from weaklink.systems.databases.zookeeper.kazoo_session import KazooSession
from weaklink.systems.zookeeper.client import register_path

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("zookeeper-protocol")]


class ObservedClient(KazooClient):  # type: ignore[misc]
    """A client that records the changes of its state."""

    def __init__(self, hosts: str, timeout: float) -> None:
        retry = {"max_tries": -1, "max_delay": 0.2}
        super().__init__(hosts, timeout, randomize_hosts=False, connection_retry=retry)
        self._states: SimpleQueue[str] = SimpleQueue()
        self.add_listener(self._states.put)

    def expect(self, *states: str) -> None:
        for state in states:
            assert self._states.get(timeout=TIMEOUT_S) == state


Connect = Callable[..., ObservedClient]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with weaklink.start(bundled_zookeeper_plan()) as started:
        yield started


@pytest.fixture
def connect() -> Iterator[Connect]:
    with ExitStack() as cleanup:

        def start(*urls: str, timeout: float = 20) -> ObservedClient:
            client = ObservedClient(",".join(urls), timeout)
            cleanup.callback(client.close)
            cleanup.callback(client.stop)
            client.start(TIMEOUT_S)
            client.expect("CONNECTED")
            return client

        yield start


def ask(address: str, word: bytes) -> bytes:
    with connect_socket(address) as sock, sock.makefile("rb") as stream:
        sock.sendall(word)
        sock.shutdown(socket.SHUT_WR)
        return stream.read()


def find_follower(cluster: Cluster) -> str:
    node = min(set(cluster.nodes) - {cluster.leader()})
    cluster.run(until=lambda: b"Mode: follower" in ask(cluster.url(node), b"srvr"))
    return node


def test_expiry_affects_only_the_named_client(cluster: Cluster, connect: Connect) -> None:
    alice = connect(cluster.url(client="alice"))
    bob = connect(cluster.url(client="bob"))
    alice.create("/expiry/alice", ephemeral=True, makepath=True)
    bob.create("/expiry/bob", ephemeral=True)
    assert cluster.expire_session("alice").evidence == {"sessions": 1}
    alice.expect("SUSPENDED", "LOST", "CONNECTED")
    assert alice.get_children("/expiry") == ["bob"]
    alice.stop()
    with pytest.raises(FaultError) as raised:
        cluster.expire_session("alice")
    assert raised.value.code == "fault-without-effect"


def test_partitioned_client_loses_its_lock(cluster: Cluster, connect: Connect) -> None:
    holder = connect(cluster.url(client="holder"), timeout=4)
    waiter = connect(cluster.url())
    holder.Lock("/lock").acquire()
    with cluster.partition("holder"):
        assert waiter.Lock("/lock").acquire(timeout=TIMEOUT_S)
        holder.expect("SUSPENDED")
    holder.expect("LOST", "CONNECTED")


@pytest.mark.parametrize("fault", ["kill", "isolate", pytest.param("pause", marks=NIGHT_ONLY)])
def test_session_moves_away_from_a_failed_server(
    cluster: Cluster, connect: Connect, fault: str
) -> None:
    node = find_follower(cluster)
    others = [other for other in cluster.nodes if other != node]
    client = connect(*map(cluster.url, (node, *others)))
    path = client.create(f"/{fault}", b"\xff", ephemeral=True)
    with cluster.partition(node, others) if fault == "isolate" else getattr(cluster, fault)(node):
        client.expect("SUSPENDED", "CONNECTED")
        assert client.set(path, b"moved").ephemeralOwner == client.client_id[0]
        if fault != "pause":
            with pytest.raises(ConnectionError):
                WireSession(cluster.url(node))


def test_reset_and_delay_keep_the_session(cluster: Cluster, connect: Connect) -> None:
    client = connect(cluster.url(client="slow"))
    assert cluster.reset("slow").evidence == {"connections": 1}
    client.expect("SUSPENDED", "CONNECTED")
    with cluster.delay("slow", by="100ms"):
        started = time.monotonic()
        client.exists("/")
        assert time.monotonic() - started > 0.19


def test_isolated_node_does_not_count_as_the_leader(cluster: Cluster) -> None:
    old = cluster.leader()
    with cluster.partition(old):
        assert cluster.leader() != old


def test_fault_may_target_roles_and_counts(cluster: Cluster) -> None:
    with cluster.pause("follower", "follower") as fault:
        assert fault.evidence == {"paused": 2}
        with cluster.pause("all") as rest:
            assert rest.evidence == {"paused": len(cluster.nodes) - 2}
            with pytest.raises(FaultError, match="too few nodes are available"):
                cluster.pause("one")
    with pytest.raises(FaultError, match="unknown name 'tail'"):
        cluster.kill("tail")


def test_malformed_input_closes_only_its_connection(cluster: Cluster) -> None:
    address = cluster.url(cluster.leader())
    with closing(WireSession(address)) as bystander:
        for garbage in (b"GET / HTTP/1.1\r\n\r\n", b"\xff" * 4, frame(b""), frame(b"\0\0\0\1" * 3)):
            with connect_socket(address) as fresh, closing(WireSession(address)) as established:
                for sock in (fresh, established.socket):
                    sock.sendall(garbage)
                    assert sock.recv(1) == b""
            assert bystander.call(Exists("/", False)).error == 0
    cluster.check()


def test_misuse_is_reported(cluster: Cluster) -> None:
    with pytest.raises(UserError):
        cluster.url(client="n1")
    with pytest.raises(FaultError):
        cluster.expire_session("n1")
    with pytest.raises(PlanError):
        weaklink.start({"system": "zookeeper", "driver": "sim"})


def test_shell_shares_its_tree_with_other_clients() -> None:
    command = [sys.executable, "-m", "weaklink.harness.cli.main", "shell", "zookeeper"]
    command += ["--listen", "--nodes", "1"]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as shell:
        assert shell.stdout is not None
        address = next(line for line in shell.stdout if "127.0.0.1:" in line).split()[-1]
        print("write shell text", file=shell.stdin, flush=True)
        assert any("done" in line for line in shell.stdout)
        with closing(WireSession(address)) as session:
            assert session.call(GetData(register_path("shell"), False)).value[0] == b"text"
            session.call(Create(register_path("wire"), b"bytes\xff", OPEN_ACL_UNSAFE, 0))
        output, _ = shell.communicate("partition clients\nread wire\nnodes\nheal\n")
    assert shell.returncode == 0
    assert "clients are cut off from n1" in output
    assert r"bytes\xff" in output


def test_recorded_session_has_one_event_for_each_watch_across_a_reconnect(cluster: Cluster) -> None:
    """The session is that of the adapter `zookeeper-server`, whose watches the checker judges."""
    events: list[Op] = []
    watch = "data", "/watched"
    has_moved = asyncio.Event()

    def record(op: Op) -> None:
        events.append(op)
        if op.value == "moved":
            has_moved.set()

    async def watch_and_change() -> None:
        session = KazooSession({cluster.url(client="watcher"): "n1"}, 20, record)
        await session.wait_connected()
        for _ in range(2):
            await session.send(Exists("/watched", session.get_watcher(watch)), watch)
        await session.send(Create("/watched", b"", OPEN_ACL_UNSAFE, 0))
        await session.send(GetData("/watched", session.get_watcher(watch)), watch)
        await asyncio.to_thread(cluster.reset, "watcher")
        await has_moved.wait()
        for _ in range(2):
            await session.send(SetData("/watched", b"", -1))
        await session.close()

    asyncio.run(asyncio.wait_for(watch_and_change(), TIMEOUT_S))
    assert [op.value[0] for op in events if op.f == "watch"] == ["created", "changed"]
