"""Tests for the client of NATS that need no running server."""

from __future__ import annotations

import asyncio
import socket
import zlib
from base64 import b64encode
from contextlib import closing, suppress
from types import SimpleNamespace
from typing import Any

import pytest
import uvloop
from msgspec import json

from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.nats.api import connect
from weaklink.systems.databases.nats.client import (
    EXPECTED_SEQUENCE,
    MAX_CONDITIONAL_ATTEMPTS,
    NatsClient,
)
from weaklink.systems.databases.nats.options import NatsOptions
from weaklink.systems.databases.nats.replica import ConsumerPool, pull_subjects
from weaklink.systems.databases.nats.server import NatsSystem

errors = pytest.importorskip("nats.errors")


def make_reply(body: Any = None, headers: Any = None, **fields: str) -> SimpleNamespace:
    data = b"" if body is None else json.encode(body)
    return SimpleNamespace(**{"data": data, "headers": headers, "reply": "", **fields})


def make_error(code: int) -> SimpleNamespace:
    return make_reply({"error": {"err_code": code, "description": f"error {code}"}})


def make_stored(sequence: int, value: int) -> SimpleNamespace:
    data = b64encode(b"%d\n" % value).decode()
    return make_reply({"message": {"seq": sequence, "data": data}})


def make_page(elements: Any, total: int, leader: str | None = "n2") -> SimpleNamespace:
    cluster = {"name": "weaklink"} | ({"leader": leader} if leader else {})
    subjects = {f"set.1.{element}": 1 for element in elements}
    return make_reply({"total": total, "cluster": cluster, "state": {"subjects": subjects}})


STORED = make_reply({"stream": "weaklink", "seq": 9})
SUCCESS = make_reply({"success": True})
WRONG_SEQUENCE = make_error(10071)
NOT_FOUND = make_error(10037)
UNAVAILABLE = make_error(10008)


class ScriptedConnection:
    """Records what a client sends, and returns or raises the given replies in order."""

    is_connected = True

    def __init__(self, *replies: Any) -> None:
        self.replies = list(replies)
        self.sent: list[SimpleNamespace] = []

    async def publish(self, subject: str, data: bytes = b"", **fields: Any) -> None:
        self.sent.append(SimpleNamespace(subject=subject, data=data, **fields))

    async def next_msg(self, _timeout_s: float = 0) -> Any:
        reply = self.replies.pop(0)
        if isinstance(reply, type):
            raise reply
        return reply

    async def request(self, subject: str, data: bytes, **fields: Any) -> Any:
        await self.publish(subject, data, **fields)
        return await self.next_msg()

    def new_inbox(self) -> str:
        return "inbox"

    async def subscribe(self, subject: str) -> ScriptedConnection:
        return self

    async def unsubscribe(self) -> None:
        pass


def perform(connection: Any, *ops: Op, **options: Any) -> Op:
    """Send `ops` through one client, and return the last completion."""
    system = NatsSystem(1, NatsOptions(**options))
    node = NodeAddress("n1", "127.0.0.1", {"client": 1})
    client = NatsClient(
        node, connection, system.options, system.spellings, ConsumerPool(), {"queue-1"}
    )
    return [asyncio.run(client.invoke(op)) for op in ops][-1]


ADD = invoke("add", 7, key=1)
REMOVE = invoke("remove", 7, key=1)
READ = invoke("read", key=1)
CAS = invoke("cas", (1, 2), key=1)
RECEIVE = invoke("receive", key=1)
DELIVERY = make_reply(subject="queue.1.7", reply="$JS.ACK.7")


@pytest.mark.parametrize(
    ("op", "spelling", "replies", "outcome"),
    [
        (ADD, "publish", [STORED], "ok"),
        (ADD, "publish", [errors.NoRespondersError], "fail"),  # No stream received the message.
        (ADD, "publish", [errors.TimeoutError], "info"),
        (ADD, "publish", [errors.ConnectionClosedError], "info"),
        (ADD, "publish", [UNAVAILABLE], "info"),
        (ADD, "atomic-batch", [make_reply({})], "info"),
        (ADD, "fast-batch", [make_reply({"type": "ack"}), STORED], "info"),  # It has no count.
        (REMOVE, "purge-subject", [make_reply({})], "info"),
        (REMOVE, "delete-message", [errors.TimeoutError], "fail"),  # It has only read.
        (REMOVE, "delete-message", [make_stored(3, 7), errors.TimeoutError], "info"),
        (READ, "leader-get", [UNAVAILABLE], "fail"),
        (READ, "direct-get", [make_reply(headers={"Status": "408"})], "fail"),
        (READ, "write-back", [make_stored(3, 1), errors.TimeoutError], "fail"),
        (CAS, "write-back", [make_stored(3, 1), errors.TimeoutError], "info"),
        (CAS, "write-back", [make_stored(3, 1), UNAVAILABLE], "info"),
        (RECEIVE, "pull-no-wait", [make_reply(headers={"Status": "404"})], "ok"),
        (RECEIVE, "pull-no-wait", [make_reply(headers={"Status": "409"})], "info"),
    ],
)
def test_only_the_expected_reply_is_a_success(
    op: Op, spelling: str, replies: list[Any], outcome: str
) -> None:
    connection = ScriptedConnection(*replies)
    assert perform(connection, op, spellings=[spelling]).type == outcome
    assert not connection.replies


@pytest.mark.parametrize(
    ("replies", "outcome"),
    [
        ([errors.NoRespondersError], "fail"),
        ([errors.TimeoutError, STORED], "ok"),
        ([errors.TimeoutError, errors.NoRespondersError, errors.NoRespondersError], "info"),
    ],
)
def test_repeated_publish_keeps_its_id_and_fails_only_if_nothing_was_sent(
    replies: list[Any], outcome: str
) -> None:
    connection = ScriptedConnection(*replies)
    assert perform(connection, ADD, retries=2, spellings=["message-id"]).type == outcome
    assert [sent.headers["Nats-Msg-Id"] for sent in connection.sent] == ["set.1.7"] * len(replies)


def test_add_without_spellings_has_no_headers_and_no_payload() -> None:
    connection = ScriptedConnection(STORED)
    perform(connection, ADD)
    [sent] = connection.sent
    assert (sent.subject, sent.data, sent.headers) == ("set.1.7", b"", None)


def test_payloads_do_not_compress_even_together() -> None:
    connection = ScriptedConnection(STORED, STORED)
    perform(connection, ADD, invoke("add", 8, key=1), message_size=4000)
    assert len(zlib.compress(b"".join(sent.data for sent in connection.sent))) >= 8000


def test_remove_purges_an_element_that_a_server_did_not_find() -> None:
    connection = ScriptedConnection(NOT_FOUND, SUCCESS)
    assert perform(connection, REMOVE, spellings=["delete-message"]).type == "ok"
    assert connection.sent[-1].subject == "$JS.API.STREAM.PURGE.weaklink"


def test_stale_value_is_returned_only_by_a_plain_read() -> None:
    replies = (make_stored(3, 1), WRONG_SEQUENCE, make_stored(5, 2), STORED)
    assert perform(ScriptedConnection(*replies), READ, read_mode="plain").value == 1
    connection = ScriptedConnection(*replies)
    assert perform(connection, READ).value == 2
    write_back = connection.sent[-1]
    assert (write_back.data, write_back.headers) == (b"2\n", {EXPECTED_SEQUENCE: "5"})


@pytest.mark.parametrize(
    ("replies", "code"),
    [
        ([make_stored(3, 5), STORED], "precondition-failed"),
        ([make_stored(3, 5), errors.TimeoutError], "unavailable"),
        ([make_stored(3, 5), WRONG_SEQUENCE, make_stored(4, 1), STORED], None),
        ([make_stored(3, 1), WRONG_SEQUENCE] * MAX_CONDITIONAL_ATTEMPTS, "busy"),
    ],
)
def test_cas_reports_a_mismatch_only_after_a_write_confirms_it(
    replies: list[Any], code: str | None
) -> None:
    completion = perform(ScriptedConnection(*replies), CAS)
    assert (completion.type, completion.code) == ("fail" if code else "ok", code)


@pytest.mark.parametrize(
    ("reply", "outcome"),
    [(make_reply(), "ok"), (errors.TimeoutError, "info"), (UNAVAILABLE, "info")],
)
def test_ack_succeeds_only_with_a_confirmation(reply: Any, outcome: str) -> None:
    connection = ScriptedConnection(DELIVERY, reply)
    assert perform(connection, RECEIVE, invoke("ack", 7, key=1)).type == outcome
    assert (connection.sent[-1].subject, connection.sent[-1].data) == ("$JS.ACK.7", b"+ACK")


def test_receive_waits_for_a_delivery_that_its_notice_has_overtaken() -> None:
    notice = make_reply(headers={"Status": "409", "Description": "Batch Completed"})
    assert perform(ScriptedConnection(notice, DELIVERY), RECEIVE).value == 7


def test_consumer_serves_one_read_of_its_own_server_before_it_expires() -> None:
    pool = ConsumerPool()
    pool.add("scan-all", "n1", "old", expires_at=1)
    pool.add("scan-all", "n1", "new", expires_at=3)
    assert pool.take("scan-filter", "n1", now=2) is None
    taken = [pool.take("scan-all", node, now=2) for node in ("n2", "n1", "n1")]
    assert taken == [None, "new", None]


@pytest.mark.parametrize(("leader", "expected"), [("n2+5f", ("ok", "n2")), (None, ("fail", "n1"))])
def test_forwarded_read_counts_for_the_leader(
    leader: str | None, expected: tuple[str, str]
) -> None:
    connection = ScriptedConnection(make_page([7], total=1, leader=leader))
    completion = perform(connection, invoke("elements", key=1))
    assert (completion.type, completion.node) == expected


@pytest.mark.parametrize(
    ("last_page", "is_complete"),
    [
        (make_page(range(28, 35), total=25), True),
        (make_page(range(29, 35), total=24), True),  # One earlier subject has been deleted.
        (make_page(range(31, 35), total=22), False),  # So many that 30 would be skipped.
        (make_page(range(28, 35), total=25, leader="n3"), False),
    ],
)
def test_read_has_all_pages_or_fails(last_page: Any, is_complete: bool) -> None:
    connection = ScriptedConnection(make_page(range(10, 30), total=25), last_page)
    completion = perform(connection, invoke("elements", key=1))
    assert json.decode(connection.sent[1].data)["offset"] == 18
    assert completion.value == list(range(10, 35)) if is_complete else completion.type == "fail"


def format_delivery(number: int) -> bytes:
    return b"HMSG set.%d 1 $JS.ACK.s.c.1.9.%d.0.0 12 12\r\nNATS/1.0\r\n\r\n\r\n" % (number, number)


def format_status(code: int) -> bytes:
    return b"HMSG inbox 1 16 16\r\nNATS/1.0 %d\r\n\r\n\r\n" % code


@pytest.mark.parametrize(
    ("ending", "is_complete"),
    [
        (format_delivery(2) + format_status(408), True),
        (format_delivery(3) + format_status(408), False),
        (format_status(409), False),
        (format_delivery(2), False),
        (b"-ERR 'Slow Consumer'\r\n", False),
    ],
)
def test_interrupted_delivery_is_not_a_read(ending: bytes, is_complete: bool) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"INFO {}\r\n" + format_delivery(1) + b"PING\r\n")
        await reader.readuntil(b"PONG\r\n")
        writer.write(ending)
        writer.close()

    async def pull() -> list[str]:
        async with await asyncio.start_server(serve, "127.0.0.1") as server:
            node = NodeAddress("n1", "127.0.0.1", {"client": server.sockets[0].getsockname()[1]})
            return await pull_subjects(node, "consumer", timeout_s=60)

    if is_complete:
        assert asyncio.run(pull()) == ["set.1", "set.2"]
    else:
        with pytest.raises(OSError, match="interrupted"):
            asyncio.run(pull())


def test_refused_connection_is_not_retried() -> None:
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        node = NodeAddress("n1", "127.0.0.1", {"client": closed_port.getsockname()[1]})
        with pytest.raises(ConnectionRefusedError):
            asyncio.run(connect(node))


def test_lost_connection_with_unsent_data_leaves_no_task() -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b'INFO {"max_payload":1000}\r\n')
        await reader.readuntil(b"PING\r\n")
        writer.write(b"PONG\r\n")
        with closing(writer), suppress(OSError):
            await reader.read()

    async def lose_connection() -> None:
        async with await asyncio.start_server(serve, "127.0.0.1") as server:
            node = NodeAddress("n1", "127.0.0.1", {"client": server.sockets[0].getsockname()[1]})
            connection = await connect(node)
            await connection.subscribe("replies", cb=asyncio.Queue[Any]().put)
            connection._transport._io_writer.transport.abort()
            await connection.publish("unsent")
            await connection.close()
            others = asyncio.all_tasks() - {asyncio.current_task()}
            await asyncio.wait_for(asyncio.gather(*others, return_exceptions=True), 60)

    uvloop.run(lose_connection())
