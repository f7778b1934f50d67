"""The labels of MongoDB commands, and where an error is offered."""

import struct
from typing import Any

import bson
import pytest

from apps.tests.support.conversations import Chunk, Transcript
from weaklink.apps.intercept.protocols.decoder import SharedTable

Document = dict[str, Any]
MORE_TO_COME = 2
TRANSACTION = {"lsid": {"id": bson.Binary(bytes(16), 4)}, "txnNumber": 1, "autocommit": False}
MEMBER = {"setName": "rs", "topologyVersion": {"counter": 1}}
LARGE = "x" * 2_000_000


def encode(body: Document, ids: tuple[int, int], flags: int, before: bytes = b"") -> bytes:
    sections = before + b"\0" + bson.encode(body)
    return struct.pack("<5I", 20 + len(sections), *ids, 2013, flags) + sections


def request(body: Document, flags: int = 0, before: bytes = b"") -> Chunk:
    return True, encode(body | {"$db": body.get("$db", "shop")}, (1, 0), flags, before)


def reply(body: Document, flags: int = 0, to: int = 1) -> Chunk:
    return False, encode(body, (to + 1, to), flags)


def decode(*chunks: Chunk, hello: Document = MEMBER, **options: Any) -> Transcript:
    transcript = Transcript(**options).feed([request({"hello": 1}), reply(hello)])
    transcript.events.clear()
    assert transcript.feed(chunks).connection.decoder
    return transcript


@pytest.mark.parametrize(
    ("command", "label", "kind"),
    [
        ({"insert": "events_2026"}, "insert events_*", "write"),
        ({"insert": "a", "documents": [LARGE]}, "insert a", "write"),
        ({"find": "a", "filter": {"at": bson.DatetimeMS(1 << 60)}}, "find a", "read"),
        ({"getMore": 7, "collection": "a"}, "getMore a", "read"),
        ({"aggregate": "a", "pipeline": [{"$match": {}}]}, "aggregate a", "read"),
        ({"aggregate": "a", "pipeline": [{"$merge": "b"}]}, "aggregate a", "write"),
        ({"update": "a", **TRANSACTION}, "update a", "uncommitted-write"),
        ({"createUser": "alice", "pwd": "secret"}, "createUser", "write"),
        ({"saslStart": 1, "payload": b"secret"}, "saslStart", "setup"),
    ],
)
@pytest.mark.parametrize("sequence", [b"", b"\1\6\0\0\0d\0"])
def test_label_has_no_values(command: Document, label: str, kind: str, sequence: bytes) -> None:
    assert decode(request(command, before=sequence)).events == [("request", label, kind)]


@pytest.mark.parametrize(
    ("name", "body", "status", "is_empty"),
    [
        ("find", {"cursor": {"firstBatch": []}}, "", True),
        ("find", {"cursor": {"firstBatch": [LARGE]}}, "", False),
        ("findAndModify", {"lastErrorObject": {"n": 0}, "value": None}, "", True),
        ("findAndModify", {"lastErrorObject": {"n": 1}, "value": None}, "", False),
        ("insert", {"n": 0, "writeErrors": [{"code": 11000}]}, "11000", False),
        ("update", {"ok": 0, "code": 112, "codeName": "WriteConflict"}, "WriteConflict", False),
    ],
)
def test_reply_is_classified(name: str, body: Document, status: str, is_empty: bool) -> None:
    assert decode(request({name: "a"}), reply(body)).events[1][2:] == (status, is_empty)


def test_commit_is_named_after_the_first_effective_write_on_any_connection() -> None:
    shared = SharedTable()
    for name, count in (("a", 0), ("b", 1), ("c", 1)):
        decode(request({"update": name, **TRANSACTION}), reply({"n": count}), shared=shared)
    commits = (request({"commitTransaction": 1, **TRANSACTION, "txnNumber": n}) for n in (1, 2))
    labels = decode(*commits, shared=shared).labels
    assert labels == ["commitTransaction of update b", "commitTransaction"]


@pytest.mark.parametrize(
    ("name", "labels"), [("hello", ["hello"]), ("getMore", ["getMore a", "deliver a", "deliver a"])]
)
def test_streamed_replies_are_steps_only_for_a_cursor(name: str, labels: list[str]) -> None:
    stream = reply({}, MORE_TO_COME), reply({}, MORE_TO_COME, to=2), reply({}, to=3)
    events = decode(request({name: 1, "collection": "a"}), *stream).events
    assert [event[1] for event in events if event[0] == "reply"] == labels


@pytest.mark.parametrize(
    ("hello", "chunk", "is_offered"),
    [
        (MEMBER, request({"insert": "a"}), True),
        ({"topologyVersion": {"counter": 1}}, request({"insert": "a"}), False),
        (MEMBER, request({"find": "a"}), False),
        (MEMBER, request({"insert": "a", "$db": "local"}), False),
        (MEMBER, request({"insert": "a"}, MORE_TO_COME), False),
        (MEMBER, request({"insert": "a", "documents": [LARGE], **TRANSACTION}), False),
    ],
)
def test_error_is_offered_only_for_an_acknowledged_write_to_a_replica_set(
    hello: Document, chunk: Chunk, is_offered: bool
) -> None:
    transcript = decode(
        chunk, reply({}), hello=hello, choose_error=lambda request: "".join(request.errors)
    )
    assert (b"NotWritablePrimary" in transcript.to_client) is is_offered
    assert transcript.to_server.endswith(chunk[1]) is not is_offered


def test_compression_stops_decoding_with_a_remedy() -> None:
    transcript = decode().feed([(True, struct.pack("<5I", 99, 2, 0, 2012, 2013))])
    assert "`compressors`" in transcript.connection.stop_reason
