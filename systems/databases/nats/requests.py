"""The requests that publish a message to the workload's stream, or fetch one, in each spelling."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple
from uuid import uuid4

from msgspec import json

from weaklink.harness.history.node_state import NodeId
from weaklink.systems.databases.nats import spellings as forms
from weaklink.systems.databases.nats.api import (
    NO_MESSAGE_FOUND,
    STREAM_NAME,
    NatsApiError,
    decode_reply,
    ignore_error,
    request,
    to_node,
)
from weaklink.systems.databases.nats.spellings import Headers
from weaklink.systems.databases.spellings import OperationSpellings

FILLER_SUBJECT = "bulk.small.filler"  # For the messages that only accompany an operation.


class StoredMessage(NamedTuple):
    """The last message of a subject. If there is none, its sequence number is 0."""

    sequence: int = 0
    data: bytes = b""


class StreamRequests:
    """Sends the requests of one operation.

    Its methods raise NatsApiError if the server answers with an error, and otherwise the errors of
    nats-py.

    Attributes:
        connection: The connection of nats-py.
        spellings: The operation's choices.
        timeout_s: The time limit of each request.
    """

    def __init__(self, connection: Any, spellings: OperationSpellings, timeout_s: float) -> None:
        self.connection = connection
        self.spellings = spellings
        self.timeout_s = timeout_s

    async def call(self, api: str, body: Any) -> dict[str, Any]:
        """Send a request about the stream to JetStream's API, such as "STREAM.PURGE"."""
        return await request(self.connection, f"$JS.API.{api}.{STREAM_NAME}", body, self.timeout_s)

    async def publish(self, subject: str, data: bytes, headers: Headers) -> None:
        """Publish a message, and wait until the stream has acknowledged it."""
        spelling = self.spellings.choose(forms.PUBLISH)
        headers = {**spelling.payload, **headers}
        if spelling is forms.ATOMIC_BATCH:
            await self._commit_batch((FILLER_SUBJECT, b"", {}), (subject, data, headers), "1")
        elif spelling is forms.ATOMIC_BATCH_WITH_MARKER:
            await self._commit_batch((subject, data, headers), (FILLER_SUBJECT, b"", {}), "eob")
        elif spelling is forms.FAST_BATCH:
            await self._publish_fast_batch(subject, data, headers)
        elif spelling is forms.MESSAGE_ID:
            await self._publish(subject, data, {"Nats-Msg-Id": uuid4().hex, **headers})
        else:
            await self._publish(subject, data, headers)

    async def _publish(self, subject: str, data: bytes, headers: Headers) -> None:
        reply = await self.connection.request(
            subject, data, timeout=self.timeout_s, headers=dict(headers) or None
        )
        _check_acknowledgment(decode_reply(reply.data))

    async def _commit_batch(
        self, first: tuple[str, bytes, Headers], last: tuple[str, bytes, Headers], commit: str
    ) -> None:
        """Publish an atomic batch of two messages, of which only the last is acknowledged."""
        batch = {"Nats-Batch-Id": uuid4().hex}
        subject, data, headers = first
        await self.connection.publish(
            subject, data, headers={**headers, **batch, "Nats-Batch-Sequence": "1"}
        )
        subject, data, headers = last
        ending = {"Nats-Batch-Sequence": "2", "Nats-Batch-Commit": commit}
        await self._publish(subject, data, {**headers, **batch, **ending})

    async def _publish_fast_batch(self, subject: str, data: bytes, headers: Headers) -> None:
        """Publish a filler and then the message, as ADR-50 describes under "Fast-ingest".

        A reply subject has the batch's ID, how many messages to acknowledge at once, what to do
        about a gap, the message's number, and whether it starts (0) or commits (2) the batch.
        """
        inbox = f"_INBOX.{uuid4().hex}"
        async with _subscribe(self.connection, f"{inbox}.>") as replies:
            await self.connection.publish(FILLER_SUBJECT, reply=f"{inbox}.10.fail.1.0.$FI")
            decode_reply((await _receive_reply(replies, self.timeout_s)).data)
            await self.connection.publish(
                subject, data, reply=f"{inbox}.10.fail.2.2.$FI", headers=dict(headers) or None
            )
            reply: dict[str, Any] = {"type": "ack"}
            while reply.get("type") == "ack":  # These only control the flow.
                reply = decode_reply((await _receive_reply(replies, self.timeout_s)).data)
        if reply.get("count") != 2:
            raise NatsApiError(f"the batch is incomplete: {reply}")
        _check_acknowledgment(reply)

    async def list_subjects(self, pattern: str, contacted: NodeId) -> tuple[set[str], NodeId]:
        """Return the subjects that match a pattern, and the server that listed them.

        `jsStreamInfoRequest` in jetstream_api.go sorts them again for each page of 100,000. Pages
        must overlap, because a deletion moves the later subjects to the previous page.
        """
        subjects: set[str] = set()
        leader = ""
        offset = 0
        while True:
            reply = await self.call("STREAM.INFO", {"subjects_filter": pattern, "offset": offset})
            group = reply.get("cluster", {})
            responder = to_node(group.get("leader", "")) if group.get("name") else contacted
            if not responder:  # Any replica may have answered.
                raise NatsApiError("the stream has no leader")
            page = reply["state"].get("subjects") or {}
            if offset and (responder != leader or subjects.isdisjoint(page)):
                raise NatsApiError("the stream changed too much between two pages of subjects")
            leader = responder
            subjects.update(page)
            if offset + len(page) >= reply.get("total", 0):
                return subjects, leader
            offset += max(1, len(page) - len(page) // 10)

    async def get_last(self, subject: str) -> StoredMessage:
        """Return the last message of a subject, according to a server that may be behind."""
        if make_direct_get := self.spellings.choose(forms.GET).payload:
            suffix, body = make_direct_get(subject)
            return await self._get_directly(suffix, json.encode(body) if body else b"")
        with ignore_error(NO_MESSAGE_FOUND):
            message = (await self.call("STREAM.MSG.GET", {"last_by_subj": subject}))["message"]
            return StoredMessage(message["seq"], b64decode(message.get("data", "")))
        return StoredMessage()

    async def _get_directly(self, suffix: str, body: bytes) -> StoredMessage:
        subject = f"$JS.API.DIRECT.GET.{STREAM_NAME}{suffix}"
        reply = await self.connection.request(subject, body, timeout=self.timeout_s)
        status = get_status(reply)
        if status == "404":
            return StoredMessage()
        if status:
            raise NatsApiError(f"a direct get returned {reply.headers}")
        return StoredMessage(int(reply.headers["Nats-Sequence"]), reply.data)


async def pull_message(connection: Any, consumer: str, body: Any, timeout_s: float) -> Any:
    """Send a pull request, and return the first message, which may be a control message.

    A delivery keeps its original subject, so nats-py would not recognize it as a reply.
    """
    inbox = connection.new_inbox()
    async with _subscribe(connection, inbox) as deliveries:
        subject = f"$JS.API.CONSUMER.MSG.NEXT.{STREAM_NAME}.{consumer}"
        await connection.publish(subject, json.encode(body), reply=inbox)
        message = await _receive_reply(deliveries, timeout_s)
        # This notice can overtake the delivery, which waits until it is replicated.
        if (message.headers or {}).get("Description") == "Batch Completed":
            message = await _receive_reply(deliveries, timeout_s)
        return message


@asynccontextmanager
async def _subscribe(connection: Any, subject: str) -> AsyncIterator[Any]:
    from nats.errors import Error

    subscription = await connection.subscribe(subject)
    try:
        yield subscription
    finally:
        with suppress(Error):
            await subscription.unsubscribe()


async def _receive_reply(subscription: Any, timeout_s: float) -> Any:
    """Return the next message, or raise NoRespondersError as a request does."""
    from nats.errors import NoRespondersError

    message = await subscription.next_msg(timeout_s)
    if get_status(message) == "503":
        raise NoRespondersError
    return message


def get_status(message: Any) -> str:
    """Return the status code of a control message, or "" for an ordinary message."""
    return str((message.headers or {}).get("Status", ""))


def _check_acknowledgment(reply: Mapping[str, Any]) -> None:
    if reply.get("stream") != STREAM_NAME or "seq" not in reply:
        raise NatsApiError(f"expected an acknowledgment, got {reply}")
