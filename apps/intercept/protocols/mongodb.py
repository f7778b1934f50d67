"""Decode MongoDB's OP_MSG, and the OP_QUERY with which drivers open a connection.

To inject an error, the decoder sends the server a substitute with the same consequences, and
replaces the reply. See https://www.mongodb.com/docs/manual/reference/mongodb-wire-protocol/.
"""

from __future__ import annotations

import functools
import re
import struct
from collections.abc import Callable, Generator, Mapping
from typing import Any, ClassVar

from msgspec import Struct

from weaklink.apps.intercept.protocols.decoder import (
    MAX_PREFIX_BYTES,
    MAX_TABLE_SIZE,
    Decoder,
    ErrorScope,
    Reader,
    Request,
    RequestObserver,
    Stream,
    UndecodableError,
)
from weaklink.apps.intercept.protocols.labels import mask_identifiers
from weaklink.apps.intercept.steps import DELIVERY_PREFIX, StepKind

_Document = Mapping[str, Any]

_READ_ONLY = "read-only"
_HEADER = struct.Struct("<IIIII")  # The length, ID, request's ID, opcode and flags.
_OP_REPLY = 1
_OP_QUERY = 2004
_OP_COMPRESSED = 2012
_OP_MSG = 2013
_HAS_CHECKSUM = 1
_MORE_TO_COME = 2
_FIRST_HEADER = re.compile(rb"..\0\0....\0{4}[\xd4\xdd]\x07\0\0", re.DOTALL)
_EXAMPLE_HEADER = _HEADER.pack(0, 0, 0, _OP_MSG, 0)
_FIRST_FIELD = re.compile(rb"....(?:\x02(\w+)\0....([^\0]*)|.(\w+))\0", re.DOTALL)
# Command names are in lower case here, because some have two spellings.
_COMMIT = "committransaction"
_WRITES = frozenset(("insert", "update", "delete", "findandmodify", "bulkwrite"))
_READS = frozenset(
    """aggregate collstats count dbstats distinct explain find getmore listcollections listdatabases
    listindexes""".split()
)
_SETUP = frozenset(
    """aborttransaction authenticate buildinfo connectionstatus endsessions getparameter hello
    ismaster killcursors logout ping refreshsessions replsetgetstatus replsetheartbeat saslcontinue
    saslstart serverstatus""".split()
)
_WITH_COLLECTION = _WRITES.union(_READS, "collmod create createindexes drop dropindexes".split())
_TRANSACTION_FIELDS = "lsid txnNumber autocommit apiVersion apiStrict apiDeprecationErrors".split()


class _MongoMessage(Struct):
    """The start of a message. Unless it `is_complete`, `body` has at most its first field."""

    size: int
    id: int
    request_id: int
    has_more_to_come: bool
    body: _Document
    is_complete: bool


class _AwaitedReply(Struct):
    """What to do with a reply.

    Attributes:
        transaction: The key of the request's transaction in `Decoder.shared`, or "".
        replacement: The body that the client receives instead.
    """

    request: Request
    transaction: str = ""
    replacement: _Document | None = None


class MongoDecoder(Decoder):
    """Decodes MongoDB. A transaction may use several connections of a pool."""

    name = "mongodb"
    errors: ClassVar[Mapping[str, ErrorScope]] = {_READ_ONLY: ErrorScope.PERIOD}
    is_datastore = True

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        super().__init__(client, server, observer)
        self._pending: dict[int, _AwaitedReply] = {}
        self._topology_version: _Document | None = None  # Only of a member of a replica set.

    @staticmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        completed = from_client + _EXAMPLE_HEADER[len(from_client) :]
        if from_server or not _FIRST_HEADER.match(completed):
            return False
        return True if len(from_client) >= _HEADER.size else None

    def read_client(self) -> Reader:
        while True:
            message = yield from _read_message(self.client.buffer)
            if len(self._pending) >= MAX_TABLE_SIZE:
                raise UndecodableError("too many MongoDB commands await a reply")
            transaction = _identify_transaction(message.body)
            awaited = _AwaitedReply(self._make_request(message, transaction), transaction)
            if not message.has_more_to_come:
                self._pending[message.id] = awaited
            if self.observer.on_request(awaited.request):
                awaited.replacement = self._make_error(message.body)
                self.client.drop(message.size)
                self.client.inject(_encode_message(message.id, 0, _make_substitute(message.body)))
            else:
                self.client.forward(message.size)

    def _make_request(self, message: _MongoMessage, transaction: str) -> Request:
        name = next(iter(message.body), "").lower()
        label = _label_command(message.body)
        kind = _classify_command(name, message)
        if name == _COMMIT:
            if write := self.shared.get(transaction):
                label += f" of {write}"
        elif transaction and kind is StepKind.WRITE:
            kind = StepKind.UNCOMMITTED_WRITE

        can_fail = (
            (name in _WRITES or name == _COMMIT)
            and self._topology_version is not None
            and message.is_complete
            and not message.has_more_to_come
            and message.body.get("$db", "local") != "local"  # Every member can write to it.
        )
        return Request(label, kind, (_READ_ONLY,) if can_fail else ())

    def _make_error(self, command: _Document) -> _Document:
        """Return the reply of a primary that has stepped down.

        After a single error, the known topology version lets the driver retry at once, as if the
        election were over. Another version makes it wait until `hello` reports a primary.
        """
        error = {
            "ok": 0.0,
            "errmsg": "not primary",
            "code": 10107,
            "codeName": "NotWritablePrimary",
        }
        if "autocommit" in command and "commitTransaction" not in command:
            error["errorLabels"] = ["TransientTransactionError"]
        elif "txnNumber" in command:
            error["errorLabels"] = ["RetryableWriteError"]
        is_secondary = self.observer.persistent_error == _READ_ONLY
        version = _make_secondary_version() if is_secondary else self._topology_version
        return {"topologyVersion": version, **error}

    def read_server(self) -> Reader:
        server = self.server
        while True:
            message = yield from _read_message(server.buffer)
            if not (awaited := self._pending.pop(message.request_id, None)):
                self._forward_reply(message)
            elif awaited.replacement:
                server.drop(message.size)
                server.inject(_encode_message(message.id, message.request_id, awaited.replacement))
            else:
                self._start_reply(awaited, message)
                self._forward_reply(message)
                yield 0
                self.observer.on_reply_end(awaited.request)

    def _forward_reply(self, message: _MongoMessage) -> None:
        if "setName" in message.body and self.observer.persistent_error == _READ_ONLY:
            original = bytes(self.server.buffer[: message.size])
            self.server.drop(message.size)
            self.server.inject(_demote_hello(original, message.body))
        else:
            self.server.forward(message.size)

    def _start_reply(self, awaited: _AwaitedReply, message: _MongoMessage) -> None:
        """Report the start of a reply to the observer, with its error code if it has one."""
        request = awaited.request
        body = message.body if message.is_complete else {}
        if "setName" in body:
            self._topology_version = body.get("topologyVersion")
        if message.has_more_to_come and request.kind is not StepKind.SETUP:  # An exhaust cursor.
            label = DELIVERY_PREFIX + request.label.partition(" ")[2]
            self._pending[message.id] = _AwaitedReply(Request(label, request.kind))

        if write_errors := body.get("writeErrors"):
            error = write_errors[0]
        else:
            error = body.get("writeConcernError", body)
        status = str(error.get("codeName") or error.get("code", ""))
        is_empty = not status and _is_empty(request.kind, body)
        if request.kind is StepKind.UNCOMMITTED_WRITE and not is_empty:
            self.shared.add(awaited.transaction, request.label)
        self.observer.on_reply(request, status=status, is_empty=is_empty)


def _label_command(command: _Document) -> str:
    name, argument = next(iter(command.items()), ("command", None))
    if name.lower() == "ismaster":
        return "hello"
    collection = command.get("collection") if name == "getMore" else argument
    has_collection = name.lower() in _WITH_COLLECTION and isinstance(collection, str)
    return mask_identifiers(f"{name} {collection}" if has_collection else name)


def _classify_command(name: str, message: _MongoMessage) -> StepKind:
    if name == "aggregate":
        stages = message.body.get("pipeline", ())
        if not message.is_complete or any("$out" in stage or "$merge" in stage for stage in stages):
            return StepKind.WRITE
    if name in _SETUP:
        return StepKind.SETUP
    return StepKind.READ if name in _READS else StepKind.WRITE


def _identify_transaction(command: _Document) -> str:
    if "autocommit" not in command:
        return ""
    return f"mongodb transaction {command['lsid']['id'][:16].hex()} {command['txnNumber']:d}"


def _is_empty(kind: StepKind, reply: _Document) -> bool:
    """Return whether a reply says that the command found or changed no document."""
    if kind is StepKind.READ and (cursor := reply.get("cursor")):
        return not (cursor.get("firstBatch") or cursor.get("nextBatch"))
    return bool(reply.get("lastErrorObject", reply).get("n") == 0)


def _make_substitute(command: _Document) -> _Document:
    """Return what the server executes in place of a refused command."""
    if "autocommit" not in command:
        return {"ping": 1, "$db": "admin"}
    fields = {name: command[name] for name in _TRANSACTION_FIELDS if name in command}
    return {"abortTransaction": 1, **fields, "$db": "admin"}  # As a primary does on stepping down.


def _make_secondary_version() -> _Document:
    """Return a topology version of another process, so that the real one never looks stale."""
    import bson

    return {"processId": bson.ObjectId(bytes(12)), "counter": bson.Int64(0)}


def _demote_hello(original: bytes, body: _Document) -> bytes:
    """Turn a reply to `hello` into that of a secondary that knows no primary."""
    import bson

    hello = {name: value for name, value in body.items() if name not in ("primary", "electionId")}
    for name in ("isWritablePrimary", "ismaster"):
        if hello.get(name):
            hello |= {name: False, "secondary": True, "topologyVersion": _make_secondary_version()}

    _, message_id, request_id, opcode, flags = _HEADER.unpack_from(original)
    data = original[_HEADER.size :]
    data = data.removesuffix(_skip_to_body(data, opcode)) + bson.encode(hello)
    flags &= ~_HAS_CHECKSUM
    return _HEADER.pack(_HEADER.size + len(data), message_id, request_id, opcode, flags) + data


def _read_message(buffer: bytearray) -> Generator[int, None, _MongoMessage]:
    """Wait for a message's prefix, and decode its body, or only the first field of a long body."""
    yield _HEADER.size
    size, message_id, request_id, opcode, flags = _HEADER.unpack_from(buffer)
    if opcode == _OP_COMPRESSED:
        raise UndecodableError("MongoDB traffic is compressed; remove the client's `compressors`")
    if opcode not in (_OP_MSG, _OP_QUERY, _OP_REPLY) or size <= _HEADER.size:
        raise UndecodableError("a MongoDB message is malformed or obsolete")

    prefix_size = min(size, MAX_PREFIX_BYTES)
    yield prefix_size
    data = _skip_to_body(bytes(buffer[_HEADER.size : prefix_size]), opcode)
    body_size = int.from_bytes(data[:4], "little")
    body: _Document = {}
    is_complete = max(body_size, 4) <= len(data)
    if is_complete:
        body = _load_bson_decoder()(data[:body_size])
    elif field := _FIRST_FIELD.match(data):
        string_name, string_value, other_name = field.groups()
        value = string_value.decode(errors="replace") if string_value else string_value
        body = {(string_name or other_name).decode(): value}

    has_more = opcode == _OP_MSG and bool(flags & _MORE_TO_COME)
    body = body.get("$query", body)
    return _MongoMessage(size, message_id, request_id, has_more, body, is_complete)


def _skip_to_body(data: bytes, opcode: int) -> bytes:
    if opcode == _OP_QUERY:
        return data.partition(b"\0")[2][8:]  # A namespace and two counts come first.
    if opcode == _OP_REPLY:
        return data[16:]  # A cursor ID and two counts come first.
    offset = 0
    while data[offset : offset + 1] == b"\1":  # A sequence of documents.
        offset += 1 + int.from_bytes(data[offset + 1 : offset + 5], "little")
    return data[offset + 1 :]


@functools.cache
def _load_bson_decoder() -> Callable[[bytes], _Document]:
    """Return a decoder that also accepts dates and text that Python cannot represent."""
    import bson

    options = bson.DEFAULT_CODEC_OPTIONS.with_options(
        unicode_decode_error_handler="replace",
        datetime_conversion=bson.DatetimeConversion.DATETIME_MS,
    )
    return lambda data: bson.decode(data, options)


def _encode_message(message_id: int, request_id: int, body: _Document) -> bytes:
    import bson

    section = b"\0" + bson.encode(body)
    return _HEADER.pack(_HEADER.size + len(section), message_id, request_id, _OP_MSG, 0) + section
