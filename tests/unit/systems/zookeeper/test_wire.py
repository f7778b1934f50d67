"""Tests of the adapter for ZooKeeper's client protocol, with one server and no I/O."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from random import Random
from typing import Any

import pytest
from kazoo.protocol import serialization as wire
from kazoo.security import OPEN_ACL_UNSAFE, READ_ACL_UNSAFE

from tests.support.seeds import Seeds
from tests.support.zookeeper_wire import (
    RestoreWatches,
    WireReply,
    decode_reply,
    encode_connect,
    encode_request,
)
from weaklink.harness.base.durations import SECOND
from weaklink.harness.interfaces.state_machine import Send
from weaklink.systems.raft.timing import ELECTION_TIMER
from weaklink.systems.zookeeper.message import SessionRequest, StreamItem
from weaklink.systems.zookeeper.system import BundledZooKeeper

NOW = 10 * SECOND
EPOCH_MS = 1_700_000_000_000


class SingleServer:
    """A server and its adapter. `is_lost` selects the messages between them that are lost."""

    def __init__(self) -> None:
        system = BundledZooKeeper(1)
        self.adapter = system.create_protocol_adapter(b"secret", EPOCH_MS)
        self.clients: dict[str, FakeAdapterPort] = {}
        self.inbox: deque[tuple[str, Any]] = deque()
        self.is_lost: Callable[[Any], bool] = lambda message: False
        self._server = system.node("n1", Random(0))
        self._server.start((), 0)
        self._server.on_timer(ELECTION_TIMER, NOW)

    def connect(self, *args: Any, **kwargs: Any) -> FakeAdapterPort:
        client = FakeAdapterPort(self)
        client.feed(encode_connect(*args, **kwargs))
        return client

    def deliver(self) -> None:
        while self.inbox:
            name, message = self.inbox.popleft()
            if self.is_lost(message):
                continue
            for effect in self._server.receive(name, message, NOW):
                if isinstance(effect, Send) and not self.is_lost(effect.message):
                    self.clients[effect.to].connection.on_message(effect.message)


class FakeAdapterPort:
    """One client, with the frames that it has received."""

    def __init__(self, server: SingleServer) -> None:
        self._server = server
        self._name = f"c{len(server.clients)}"
        self._requests: list[Any] = []
        server.clients[self._name] = self
        self.connection = server.adapter.accept("n1", self)
        self.frames: list[bytes] = []
        self.is_closed = False

    def send(self, message: Any) -> None:
        self._server.inbox.append((self._name, message))

    def write(self, data: bytes) -> None:
        assert not self.is_closed
        self.frames.append(data[4:])

    def report_session(self, session_id: int) -> None:
        pass

    def close(self) -> None:
        self.is_closed = True

    @property
    def handshake(self) -> Any:
        return wire.Connect.deserialize(self.frames[0], 0)[0]

    @property
    def replies(self) -> list[WireReply]:
        return [decode_reply(content, self._requests) for content in self.frames[1:]]

    def feed(self, data: bytes) -> None:
        self.connection.on_data(data)
        self._server.deliver()

    def call(self, *requests: Any) -> list[WireReply]:
        start = len(self.frames) - 1
        numbered = enumerate(requests, len(self._requests))
        self._requests += requests
        self.feed(b"".join(encode_request(xid, request) for xid, request in numbered))
        return self.replies[start:]

    def reconnect(self) -> FakeAdapterPort:
        return self._server.connect(self.handshake.session_id, self.handshake.passwd)


def create(path: str, mode: int = 0, data: bytes = b"") -> Any:
    return wire.Create(path, data, OPEN_ACL_UNSAFE, mode)


@pytest.mark.parametrize(("asked", "granted"), [(-1, 2_000), (5_000, 5_000), (60_000, 20_000)])
def test_timeout_is_between_two_and_twenty_ticks(asked: int, granted: int) -> None:
    client = SingleServer().connect(timeout_ms=asked)
    assert client.handshake.time_out == granted
    assert client.reconnect().handshake.time_out == granted


def test_wrong_password_looks_like_an_expiry_and_leaves_the_session_alone() -> None:
    server = SingleServer()
    owner = server.connect()
    intruder = server.connect(owner.handshake.session_id, bytes(16))
    assert intruder.handshake.time_out == 0
    assert intruder.is_closed
    assert owner.call(create("/a"))[0].error == 0


def test_server_refuses_a_client_that_has_seen_a_later_zxid() -> None:
    client = SingleServer().connect(zxid=1 << 40)
    assert client.is_closed
    assert client.frames == []


@pytest.mark.parametrize(("lost", "names"), [(SessionRequest, "ac"), (StreamItem, "abc")])
def test_session_continues_after_an_unanswered_write(lost: type, names: str) -> None:
    server = SingleServer()
    old = server.connect()
    old.call(create("/a"))
    server.is_lost = lambda message: isinstance(message, lost)
    assert old.call(create("/b")) == []
    server.is_lost = lambda message: False
    new = old.reconnect()
    assert old.is_closed
    assert new.call(create("/c"), wire.GetChildren("/", False))[1].value == list(names)


def test_restored_watch_reports_a_missed_change_or_waits_for_the_next() -> None:
    client = SingleServer().connect()
    zxid = client.call(create("/a"), create("/b"))[1].zxid
    client.call(wire.SetData("/a", b"", -1))
    replies = client.reconnect().call(RestoreWatches(zxid, ["/a", "/b"]), wire.Delete("/b", -1))
    assert [reply.value for reply in replies] == [(3, 3, "/a"), None, (2, 3, "/b"), None]


def test_closing_session_sees_the_deletion_of_its_ephemeral_znode() -> None:
    client = SingleServer().connect()
    path = client.call(create("/", mode=3))[0].value
    stat, event, _ = client.call(wire.Exists(path, True), wire.Close())
    assert stat.value.ctime == EPOCH_MS + 10_000
    assert event.value == (2, 3, "/0000000000")
    assert client.is_closed
    assert client.reconnect().handshake.time_out == 0


@pytest.mark.parametrize(
    "unsupported",
    [
        wire.Create("/x", b"", READ_ACL_UNSAFE, 0),
        wire.Transaction([create("/x"), create("/ttl", mode=5)]),
        wire.SetACL("/", READ_ACL_UNSAFE, -1),
        wire.Reconfig("", "1", "", -1),
    ],
)
def test_unsupported_request_fails_in_order_and_without_effect(unsupported: Any) -> None:
    replies = SingleServer().connect().call(create("/a"), unsupported, wire.Exists("/x", False))
    assert [(reply.xid, reply.error) for reply in replies] == [(0, 0), (1, -6), (2, -101)]


def test_container_can_be_the_parent_of_a_lock() -> None:
    class CreateContainer(wire.Create2):
        type = 19

    container = CreateContainer(*create("/locks", mode=4))
    parent, child = SingleServer().connect().call(container, create("/locks/a", mode=1))
    path, stat = parent.value
    assert (path, stat.ephemeralOwner, child.value) == ("/locks", 0, "/locks/a")


def test_authentication_fails_and_closes_the_connection() -> None:
    client = SingleServer().connect()
    client.feed(encode_request(-4, wire.Auth(0, "digest", "user:password")))
    assert [(reply.xid, reply.error) for reply in client.replies] == [(-4, -6)]
    assert client.is_closed


def test_large_writes_reach_the_server_one_at_a_time() -> None:
    server = SingleServer()
    client = server.connect()
    client.connection.on_data(3 * encode_request(0, wire.SetData("/", bytes(1_040_000), -1)))
    assert len(server.inbox) == 1
    server.deliver()
    assert len(client.frames) == 4


def test_pipelined_writes_are_applied_once_in_order_despite_lost_messages(seeds: Seeds) -> None:
    for seed in seeds(3):
        server = SingleServer()
        client = server.connect()
        server.is_lost = make_random_loss(Random(seed))
        client.call(*[create("/", mode=2)] * 100)
        for _ in range(1_000):
            client.connection.on_tick()
            server.deliver()
        assert [reply.value for reply in client.replies] == [f"/{i:010d}" for i in range(100)]


def make_random_loss(rng: Random) -> Callable[[Any], bool]:
    return lambda message: rng.random() < 0.2


@pytest.mark.slow
def test_corrupted_streams_affect_no_other_connection(seeds: Seeds) -> None:
    requests = [
        create("/a", data=b"data"),
        wire.GetChildren2("/a", True),
        wire.Transaction([wire.CheckVersion("/a", 0), create("/a/", mode=3)]),
        RestoreWatches(0, ["/a"], ["/b"], ["/"]),
        wire.Sync("/"),
        wire.Close(),
        wire.Delete("/a", -1),
    ]
    valid = encode_connect() + b"".join(encode_request(1, request) for request in requests)
    for seed in seeds(300):
        rng = Random(seed)
        server = SingleServer()
        bystander = server.connect()
        stream = bytearray(valid)
        for _ in range(rng.randint(1, 4)):
            stream[rng.randrange(len(stream))] = rng.choice((0, 0x7F, 0xFF, rng.randrange(256)))
        client = FakeAdapterPort(server)
        size = rng.choice((1, 7, len(stream)))
        for start in range(0, len(stream), size):
            client.feed(bytes(stream[start : start + size]))
        assert bystander.call(create("/bystander"))[0].error == 0
