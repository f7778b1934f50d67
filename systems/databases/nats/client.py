"""The client of NATS JetStream.

Each element of a set is a message with the subject "set.<key>.<element>".

- add publishes it, and remove purges or deletes it.
- elements asks the stream's leader for the subjects that have messages. If it names a node, it
  consumes the messages that this node stores.

A register is the last message of "kv.<key>", as in the key-value store. An empty one is absent.

- write publishes the value, and delete publishes a marker.
- read gets the last message. NATS promises linearizability only for writes, and any server may
  answer from an old state. With `read_mode: sync`, the client therefore *confirms* the message: it
  publishes on the condition that the message is still the last one, and starts over if it is not.
- cas gets the last message. If the value matches, it publishes the new one on the same condition.
  If not, it confirms the message, because a server can also reject a condition from an old state.

Each value in a queue is a message with the subject "queue.<key>.<value>". All clients pull them
from one durable consumer for each key, and wait for the server to confirm each acknowledgment.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from msgspec import json
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.clients.outcome import DefiniteFailureError
from weaklink.harness.clients.read_ops import READ_OPS
from weaklink.harness.clients.stored_values import decode_stored_value, sort_elements
from weaklink.harness.history.op import INFO, OK, Op, fail, info, ok
from weaklink.harness.history.values import values_equal
from weaklink.harness.interfaces.external_system import format_client_error
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.nats import spellings as forms
from weaklink.systems.databases.nats.api import (
    STREAM_NAME,
    WRONG_LAST_SEQUENCE,
    NatsApiError,
    connect,
    make_payload,
    request,
)
from weaklink.systems.databases.nats.options import NatsOptions
from weaklink.systems.databases.nats.replica import ConsumerPool, ReplicaReader
from weaklink.systems.databases.nats.requests import (
    FILLER_SUBJECT,
    StoredMessage,
    StreamRequests,
    get_status,
    pull_message,
)
from weaklink.systems.databases.nats.spellings import EXPECTED_SEQUENCE, Headers
from weaklink.systems.databases.spellings import OperationSpellings, SpellingChooser

RETRIED_OPERATIONS = frozenset({"add", "enqueue"})
MAX_CONDITIONAL_ATTEMPTS = 10
NOTHING_TO_DELIVER = ("404", "408")  # The statuses of a pull request.


class NatsClient:
    """A client of one NATS server.

    Args:
        node: The server.
        connection: An open connection to it.
        options: The plan's options.
        spellings: The spellings that the plan enables.
        consumers: The unused consumers for reading replicas, which all clients share.
        queue_consumers: The names of the queues' consumers that any client has created.
    """

    def __init__(
        self,
        node: NodeAddress,
        connection: Any,
        options: NatsOptions,
        spellings: SpellingChooser,
        consumers: ConsumerPool,
        queue_consumers: set[str],
    ) -> None:
        self._node = node
        self._connection = connection
        self._options = options
        self._spellings = spellings
        self._timeout_s = options.timeout / SECOND
        self._replica = ReplicaReader(node, consumers, self._timeout_s)
        self._queue_consumers = queue_consumers
        self._ack_subjects: dict[str, str] = {}  # Of the last delivery, by its subject.
        self._handlers = {
            "add": self._add,
            "remove": self._remove,
            "elements": self._list_elements,
            "read": self._read,
            "write": self._write,
            "cas": self._compare_and_set,
            "delete": self._delete,
            "enqueue": self._enqueue,
            "receive": self._receive,
            "ack": self._answer_delivery,
            "reject": self._answer_delivery,
        }

    async def invoke(self, op: Op) -> Op:
        """Perform an operation, and classify errors as in docs/databases.md."""
        spellings = self._spellings.start_operation(op)
        completion = await self._attempt(op, spellings)
        for _ in range(self._options.retries):
            if completion.type != INFO or op.f not in RETRIED_OPERATIONS:
                break
            repeated = await self._attempt(op, spellings)
            if repeated.type == OK:  # A failure says nothing about the earlier attempts.
                completion = repeated
        return spellings.record(replace(completion, node=completion.node or self._node.name))

    async def close(self) -> None:
        await self._connection.close()

    async def _attempt(self, op: Op, spellings: OperationSpellings) -> Op:
        from nats.errors import Error, NoRespondersError

        try:
            if not self._connection.is_connected:
                with _without_effect():
                    self._connection = await connect(self._node)
            stream = StreamRequests(self._connection, spellings, self._timeout_s)
            return await self._handlers[op.f](op, stream)
        except (DefiniteFailureError, NoRespondersError) as error:
            # A server sends "no responders" only if the subject has no subscriber.
            return fail(op, ["unavailable", format_client_error(error)])
        except (Error, OSError) as error:
            complete = fail if op.f in READ_OPS else info
            return complete(op, ["unavailable", format_client_error(error)])

    async def _publish_unique(self, subject: str, stream: StreamRequests) -> None:
        """Publish the only message of a subject."""
        headers = {}
        if self._options.retries:
            headers["Nats-Msg-Id"] = subject
        headers.update(stream.spellings.choose(forms.ADD).payload)
        await stream.publish(subject, make_payload(subject, self._options.message_size), headers)

    # Sets.

    async def _add(self, op: Op, stream: StreamRequests) -> Op:
        await self._publish_unique(_to_value_subject("set", op), stream)
        return ok(op, op.value)

    async def _remove(self, op: Op, stream: StreamRequests) -> Op:
        subject = _to_value_subject("set", op)
        api, body = "STREAM.PURGE", {"filter": subject}
        if make_request := stream.spellings.choose(forms.REMOVE).payload:
            with _without_effect():
                sequence = (await stream.get_last(subject)).sequence
            if sequence:  # A server that did not find the message may be behind.
                api, body = make_request(subject, sequence)
        reply = await stream.call(api, body)
        if not reply.get("success"):
            raise NatsApiError(f"expected a success, got {reply}")
        return ok(op, op.value)

    async def _list_elements(self, op: Op, stream: StreamRequests) -> Op:
        prefix = f"set.{op.key}."
        if op.node:
            scan = stream.spellings.choose(forms.SCAN)
            subjects = await self._replica.read_subjects(self._connection, scan)
            return ok(op, _decode_elements(subjects, prefix))
        listed, leader = await stream.list_subjects(f"{prefix}>", self._node.name)
        return ok(op, _decode_elements(listed, prefix), node=leader)

    # Registers.

    async def _read(self, op: Op, stream: StreamRequests) -> Op:
        subject = _to_register_subject(op)
        for _ in range(MAX_CONDITIONAL_ATTEMPTS):
            message = await stream.get_last(subject)
            if self._options.read_mode == "plain" or await _confirm(stream, subject, message):
                return ok(op, _decode_register(message))
        return fail(op, ["busy", "no value could be confirmed"])

    async def _write(self, op: Op, stream: StreamRequests) -> Op:
        await stream.publish(_to_register_subject(op), self._encode_register(op, op.value), {})
        return ok(op, op.value)

    async def _delete(self, op: Op, stream: StreamRequests) -> Op:
        marker = stream.spellings.choose(forms.DELETE).payload
        await stream.publish(_to_register_subject(op), b"", marker)
        return ok(op, op.value)

    async def _compare_and_set(self, op: Op, stream: StreamRequests) -> Op:
        subject = _to_register_subject(op)
        expected, new = op.value
        for _ in range(MAX_CONDITIONAL_ATTEMPTS):
            with _without_effect():
                message = await stream.get_last(subject)
                found = _decode_register(message)
                if not values_equal(found, expected):
                    if await _confirm(stream, subject, message):
                        return fail(op, "precondition-failed", observed=found)
                    continue
            condition = {EXPECTED_SEQUENCE: str(message.sequence)}
            if await _publish_if(stream, subject, self._encode_register(op, new), condition):
                return ok(op, op.value)
        return fail(op, ["busy", "no value could be confirmed"])

    def _encode_register(self, op: Op, value: Any) -> bytes:
        """Return the value as a line of JSON, followed by `message_size` bytes."""
        line = json.encode(value)
        return line + b"\n" + make_payload(f"{op.key}/{op.index}", self._options.message_size)

    # Queues.

    async def _enqueue(self, op: Op, stream: StreamRequests) -> Op:
        await self._ensure_consumer(op, stream)  # With interest retention, it must come first.
        await self._publish_unique(_to_value_subject("queue", op), stream)
        return ok(op, op.value)

    async def _receive(self, op: Op, stream: StreamRequests) -> Op:
        consumer = await self._ensure_consumer(op, stream)
        body = {"batch": 1, **stream.spellings.choose(forms.RECEIVE).payload}
        if "priority_groups" in consumer:
            body["group"] = consumer["priority_groups"][0]
        name = consumer["durable_name"]
        message = await pull_message(self._connection, name, body, self._timeout_s)
        if get_status(message) in NOTHING_TO_DELIVER:
            return ok(op, None)
        if not message.reply:
            raise NatsApiError(f"the consumer returned {message.headers}")
        self._ack_subjects = {message.subject: message.reply}
        value = message.subject.removeprefix(f"queue.{op.key}.")
        return ok(op, decode_stored_value(value.encode()))

    async def _answer_delivery(self, op: Op, stream: StreamRequests) -> Op:
        """Acknowledge or reject the last delivery, and wait for the server's confirmation."""
        subject = self._ack_subjects.get(_to_value_subject("queue", op))
        if subject is None:
            raise DefiniteFailureError("this client did not receive the value")
        step = forms.ACK if op.f == "ack" else forms.REJECT
        for answer in stream.spellings.choose(step).payload:
            reply = await self._connection.request(subject, answer, timeout=self._timeout_s)
            if reply.data or reply.headers:
                raise NatsApiError(f"expected a confirmation, got {reply.headers} {reply.data!r}")
        return ok(op, op.value)

    async def _ensure_consumer(self, op: Op, stream: StreamRequests) -> dict[str, Any]:
        """Return the configuration of a queue's consumer, and create it if no client has yet.

        It is never created again, because that would hide its loss.
        """
        name = f"queue-{op.key}"
        make_fields = stream.spellings.choose_for_key(forms.QUEUE, op.key).payload
        config = {
            "durable_name": name,
            "ack_policy": "explicit",
            "ack_wait": forms.ACK_WAIT,
            "max_ack_pending": -1,
            **make_fields(f"queue.{op.key}"),
        }
        if name not in self._queue_consumers:
            subject = f"$JS.API.CONSUMER.CREATE.{STREAM_NAME}.{name}"
            body = {"stream_name": STREAM_NAME, "config": config}
            with _without_effect():
                await request(self._connection, subject, body, self._timeout_s)
            self._queue_consumers.add(name)
        return config


@contextmanager
def _without_effect() -> Iterator[None]:
    """Turn the errors of requests that change no value into definite failures."""
    from nats.errors import Error

    try:
        yield
    except (Error, OSError) as error:
        raise DefiniteFailureError(format_client_error(error)) from error


async def _confirm(stream: StreamRequests, subject: str, message: StoredMessage) -> bool:
    """Return whether a write shows that `message` is the last of `subject`. No value changes."""
    headers = {EXPECTED_SEQUENCE: str(message.sequence)}
    if stream.spellings.choose(forms.CONFIRM) is forms.CONFIRM_ON_OTHER_SUBJECT:
        headers[f"{EXPECTED_SEQUENCE}-Subject"] = subject
        return await _publish_if(stream, FILLER_SUBJECT, b"", headers)
    if not message.data:
        headers.update(forms.DELETION_MARKER)
    return await _publish_if(stream, subject, message.data, headers)


async def _publish_if(stream: StreamRequests, subject: str, data: bytes, headers: Headers) -> bool:
    """Publish a message with a condition, and return False if that was rejected."""
    try:
        await stream.publish(subject, data, headers)
    except NatsApiError as error:
        if error.code in WRONG_LAST_SEQUENCE:
            return False
        raise
    return True


def _to_value_subject(prefix: str, op: Op) -> str:
    return f"{prefix}.{op.key}.{json.encode(op.value).decode()}"


def _to_register_subject(op: Op) -> str:
    return f"kv.{op.key}"


def _decode_register(message: StoredMessage) -> Any:
    return decode_stored_value(message.data.partition(b"\n")[0])


def _decode_elements(subjects: Iterable[str], prefix: str) -> list[Any]:
    texts = (subject.removeprefix(prefix) for subject in subjects if subject.startswith(prefix))
    return sort_elements(decode_stored_value(text.encode()) for text in texts)
