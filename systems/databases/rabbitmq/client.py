"""The client of RabbitMQ, and the spellings of its operations.

Operations use the durable queue "q<key>":

- enqueue: publishes a mandatory message, and waits for the publisher confirm.
- dequeue: gets and acknowledges one message. The result is None if the queue is empty.
- drain: gets messages until the queue is empty, and then acknowledges them all.
- receive: takes one message from a consumer or with basic.get, and leaves it unacknowledged.
- ack, reject: settle that message. The broker confirms neither.

Only basic.get can report an empty queue, because a consumer cannot tell it from an unavailable one.
After any error the client closes its connection, so that the broker requeues its messages. Requests
are never retried. docs/reference/databases.md lists the outcome of each error.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from functools import partial
from random import Random
from typing import Any, Protocol

from msgspec import UNSET, Struct, json
from msgspec.structs import replace

from weaklink.harness.clients.connection_throttle import ConnectionThrottle
from weaklink.harness.clients.stored_values import decode_stored_value
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.harness.interfaces.external_system import format_client_error
from weaklink.harness.interfaces.features import Spelling
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.spellings import OperationSpellings, SpellingChooser

CLOSE_TIMEOUT_S = 0.5  # Short, because the broker may be unreachable.
DELIVERY_WAIT_S = 0.03  # How long `receive` waits for its consumer before it sends basic.get.
IDLE_TIME_S = 0.3  # After this long without an operation, a client returns prefetched messages.
LONG_TTL_S = 40 * 24 * 3600  # Old brokers accept at most 2**32 ms.
FILLER = "filler"  # The type of the messages of `bulk-load`, which clients acknowledge and skip.
DEAD_LETTERING = "dead-lettering"


class _Route(Struct, frozen=True):
    """The exchanges through which a message passes.

    Attributes:
        exchange_type: The type of the exchange to which the queue is bound.
        binding_key: The key of that binding. Messages have the routing key "weaklink.value".
        binding_arguments: The arguments of that binding.
        headers: The headers that a message needs for this route.
        entry: How a second exchange, to which the client publishes, forwards to the first.
    """

    exchange_type: str
    binding_key: str = "weaklink.value"
    binding_arguments: Mapping[str, Any] = {}
    headers: Mapping[str, Any] = {}
    entry: str = ""


_ROUTES = {
    "direct-exchange": _Route("direct"),
    "topic-exchange": _Route("topic", "*.value.#"),
    "fanout-exchange": _Route("fanout"),
    "headers-exchange": _Route("headers", "", {"x-match": "all", "to": "q"}, {"to": "q"}),
    "cc-header": _Route("direct", "copy", headers={"CC": ["copy"]}),
    "exchange-to-exchange": _Route("direct", entry="binding"),
    "alternate-exchange": _Route("fanout", entry="alternate"),
}
_QUEUE_ARGUMENTS: dict[str, Mapping[str, Any]] = {
    "plain-queue": {},
    "queue-message-ttl": {"x-message-ttl": LONG_TTL_S * 1000},
    "length-limit": {"x-max-length": 10_000_000, "x-overflow": "reject-publish"},
    "in-memory-limit": {"x-max-in-memory-length": 1},
    "priority-queue": {"x-max-priority": 5},
    "lazy-queue": {"x-queue-mode": "lazy"},
    DEAD_LETTERING: {
        "x-dead-letter-exchange": "",
        "x-dead-letter-strategy": "at-least-once",
        "x-overflow": "reject-publish",
    },
}
# The prefetch count and the arguments of each kind of consumer.
_CONSUMERS: dict[str, tuple[int, dict[str, Any]]] = {
    "basic-consume": (1, {}),
    "consume-and-cancel": (1, {}),
    "consumer-prefetch": (10, {}),
    "consumer-priority": (2, {"x-priority": 5}),
}


def list_spellings(queue_type: str) -> list[Spelling]:
    """Return the spellings for queues of a type, such as "quorum"."""
    quorum = "" if queue_type == "quorum" else "needs quorum queues"
    classic = "needs classic queues" if queue_type == "quorum" else ""
    steps: dict[str, list[tuple[str, str, dict[str, str]]]] = {
        "queue": [
            ("plain-queue", "A queue without optional features.", {}),
            ("queue-message-ttl", "Messages expire after 40 days.", {"since": "3.10"}),
            ("length-limit", "A length limit that is never reached.", {}),
            (
                "in-memory-limit",
                "Only one message stays in memory.",
                {"removed_in": "3.10", "conflict": quorum},
            ),
            ("priority-queue", "A queue with five priorities.", {"conflict": classic}),
            ("lazy-queue", "A queue in lazy mode.", {"removed_in": "3.12", "conflict": classic}),
            (
                DEAD_LETTERING,
                "Rejected messages return through at-least-once dead-lettering.",
                {"since": "3.10", "conflict": quorum},
            ),
        ],
        "route": [
            ("default-exchange", "Publishes to the queue by its name.", {}),
            ("direct-exchange", "Publishes through a direct exchange.", {}),
            ("topic-exchange", "Publishes through a topic exchange, with wildcards.", {}),
            ("fanout-exchange", "Publishes through a fanout exchange.", {}),
            ("headers-exchange", "Publishes through a headers exchange.", {}),
            ("cc-header", "Puts the routing key in the header `CC`.", {}),
            ("exchange-to-exchange", "Publishes through two bound exchanges.", {}),
            ("alternate-exchange", "Publishes to an exchange that has only an alternate.", {}),
        ],
        "message": [
            ("persistent-message", "A small persistent message.", {}),
            ("transient-message", "A quorum queue stores it anyway.", {"conflict": quorum}),
            ("message-priority", "A message with a random priority.", {}),
            ("message-ttl", "A message that expires after 40 days.", {"since": "3.10"}),
            ("large-message", "Up to 256 KB of padding, which the receiver verifies.", {}),
        ],
        "receive": [
            ("basic-get", "Polls with `basic.get`.", {}),
            ("basic-consume", "A consumer with a prefetch count of 1.", {}),
            ("consume-and-cancel", "Cancels the consumer before it settles its message.", {}),
            ("consumer-prefetch", "A consumer with a prefetch count of 10.", {}),
            ("consumer-priority", "A consumer with a raised priority.", {}),
        ],
        "ack": [
            ("ack-multiple", "`basic.ack` with the flag `multiple`.", {}),
            ("ack-single", "`basic.ack` of one message.", {}),
            ("discard", "`basic.nack` without `requeue`, unless the queue dead-letters.", {}),
        ],
        "reject": [
            ("basic-reject", "`basic.reject`.", {}),
            ("basic-nack", "`basic.nack` of one message.", {}),
            ("nack-multiple", "`basic.nack` with the flag `multiple`.", {}),
            ("close-channel", "Closes the channel that holds the message.", {}),
        ],
    }
    return [
        Spelling(name, description, step=step, **limits)
        for step, rows in steps.items()
        for name, description, limits in rows
    ]


class RabbitMQBrokers(Protocol):
    """What clients and tasks need from the system.

    Attributes:
        workload_queues: The names of the queues that clients have declared.
    """

    connection_throttle: ConnectionThrottle
    spellings: SpellingChooser
    workload_queues: set[str]

    async def connect(self, node: NodeAddress) -> Any:
        """Open an aio-pika connection."""

    async def declare_queue(self, channel: Any, name: str, arguments: Mapping[str, Any]) -> Any:
        """Declare a durable queue of the configured type, with further `arguments`."""


class _Subscription(Struct):
    """A consumer. It has its own channel, because only closing that returns all its messages."""

    channel: Any
    queue: Any
    deliveries: asyncio.Queue[Any]
    tag: str | None  # None after it was cancelled.


class RabbitMQClient:
    """A client with one connection to one broker."""

    def __init__(self, brokers: RabbitMQBrokers, node: NodeAddress) -> None:
        self._brokers = brokers
        self._node = node
        self._connection: Any = None
        self._channel: Any = None
        self._queues: dict[str, Any] = {}
        self._exchanges: dict[str, Any] = {}
        self._subscriptions: dict[str, _Subscription] = {}  # By the queue's name.
        self._held: Any = None  # The message from the last `receive`, until it is settled.
        self._idle_task: asyncio.Task[None] | None = None
        self._lock = asyncio.Lock()

    async def invoke(self, op: Op) -> Op:
        """Perform an operation, and classify errors as in docs/reference/databases.md."""
        spellings = self._brokers.spellings.start_operation(op)
        async with self._lock:
            if self._idle_task:
                self._idle_task.cancel()
            try:
                completion = await self._invoke(op, spellings)
            except BaseException:
                await self.close()
                raise
            if completion.error is not UNSET:
                await self.close()
            elif self._subscriptions and self._held is None:
                self._idle_task = asyncio.create_task(self._unsubscribe_when_idle())
        return spellings.record(replace(completion, node=self._node.name))

    async def _invoke(self, op: Op, spellings: OperationSpellings) -> Op:
        from aio_pika.exceptions import CONNECTION_EXCEPTIONS

        kind = spellings.choose_for_key("queue", op.key)
        if op.f in ("ack", "reject"):
            return await self._settle_held(op, kind, spellings)
        route = spellings.choose("route") if op.f == "enqueue" else ""
        try:
            queue = await self._ensure_queue(f"q{op.key}", kind)
            exchange = await self._ensure_route(queue, route)
        except CONNECTION_EXCEPTIONS as error:
            return fail(op, ["unavailable", format_client_error(error)])
        try:
            if op.f == "enqueue":
                routing_key = "weaklink.value" if route in _ROUTES else queue.name
                message = _build_message(op.value, route, spellings)
                await exchange.publish(message, routing_key, mandatory=True)
                return ok(op, op.value)
            if op.f == "drain":
                return ok(op, await _drain(queue))
            if op.f == "receive":
                message = self._held = await self._receive(queue, spellings)
            elif message := await _get(queue):
                await _acknowledge(message, kind, spellings)
            return ok(op, decode_body(message.body) if message else None)
        except CONNECTION_EXCEPTIONS as error:
            return classify_error(op, error)

    async def _ensure_queue(self, name: str, kind: str) -> Any:
        """Return the named queue, reconnecting and declaring it if necessary."""
        if self._connection is not None and (self._connection.is_closed or self._channel.is_closed):
            await self.close()  # The connection was lost since the last operation.
        if self._connection is None:
            connect = partial(self._brokers.connect, self._node)
            throttle = self._brokers.connection_throttle
            self._connection = await throttle.connect(self._node.name, connect)
            self._channel = await self._connection.channel(on_return_raises=True)
        if name not in self._queues:
            arguments = dict(_QUEUE_ARGUMENTS[kind])
            if kind == DEAD_LETTERING:
                arguments["x-dead-letter-routing-key"] = name
            self._queues[name] = await self._brokers.declare_queue(self._channel, name, arguments)
            self._brokers.workload_queues.add(name)
        return self._queues[name]

    async def _ensure_route(self, queue: Any, spelling: str) -> Any:
        """Return the exchange to publish to, declaring it and its bindings if necessary."""
        route = _ROUTES.get(spelling)
        if route is None:
            return self._channel.default_exchange
        name = f"{queue.name}.{spelling}"
        if name not in self._exchanges:
            declare = self._channel.declare_exchange
            exchange = await declare(name, route.exchange_type, durable=True)
            await queue.bind(exchange, route.binding_key, arguments=dict(route.binding_arguments))
            entry = exchange
            if route.entry == "alternate":
                arguments = {"alternate-exchange": name}
                entry = await declare(f"{name}.entry", durable=True, arguments=arguments)
            elif route.entry == "binding":
                entry = await declare(f"{name}.entry", "fanout", durable=True)
                await exchange.bind(entry)
            self._exchanges[name] = entry
        return self._exchanges[name]

    async def _receive(self, queue: Any, spellings: OperationSpellings) -> Any:
        """Return a message or None. A consumer that is still active is used before a new one."""
        subscription = self._subscriptions.get(queue.name)
        if subscription and (subscription.tag is None or subscription.channel.is_closed):
            await self._subscriptions.pop(queue.name).channel.close()
            subscription = None
        spelling = spellings.choose("receive")
        if subscription is None and spelling in _CONSUMERS:
            subscription = await self._subscribe(queue.name, *_CONSUMERS[spelling])
        if subscription is None:
            return await _get(queue)

        deliveries = subscription.deliveries
        message = None
        if spelling in _CONSUMERS or not deliveries.empty():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(DELIVERY_WAIT_S):
                    message = await deliveries.get()
        if message is None:
            return await _get(queue)
        if spelling == "consume-and-cancel":
            await subscription.queue.cancel(subscription.tag)
            subscription.tag = None
        return message

    async def _subscribe(
        self, name: str, prefetch: int, arguments: Mapping[str, Any]
    ) -> _Subscription:
        from aio_pika.exceptions import CONNECTION_EXCEPTIONS

        channel = await self._connection.channel(publisher_confirms=False)
        await channel.set_qos(prefetch_count=prefetch)
        queue = await channel.get_queue(name, ensure=False)
        deliveries: asyncio.Queue[Any] = asyncio.Queue()

        async def on_message(message: Any) -> None:
            if message.type != FILLER:
                deliveries.put_nowait(message)
                return
            # An exception here would end the run. The broker delivers the filler again.
            with contextlib.suppress(*CONNECTION_EXCEPTIONS):
                await message.ack()

        tag = await queue.consume(on_message, arguments=dict(arguments))
        self._subscriptions[name] = _Subscription(channel, queue, deliveries, tag)
        return self._subscriptions[name]

    async def _unsubscribe_when_idle(self) -> None:
        await asyncio.sleep(IDLE_TIME_S)
        async with self._lock:
            try:
                async with asyncio.timeout(CLOSE_TIMEOUT_S):
                    while self._subscriptions:
                        await self._subscriptions.popitem()[1].channel.close()
            except Exception:  # Closing the connection also returns the messages.
                await self.close()

    async def _settle_held(self, op: Op, kind: str, spellings: OperationSpellings) -> Op:
        """Perform an `ack` or a `reject`. Only the channel that delivered the message can."""
        from aio_pika.exceptions import CONNECTION_EXCEPTIONS, ChannelInvalidStateError

        message = self._held
        self._held = None
        if message is None or decode_body(message.body) != op.value:
            return fail(op, ["refused", "this client does not hold the message"])
        try:
            channel = message.channel
        except ChannelInvalidStateError:
            return fail(op, ["unavailable", "the message's channel has been closed"])
        try:
            if op.f == "ack":
                await _acknowledge(message, kind, spellings)
                return ok(op, op.value)
            spelling = spellings.choose("reject")
            requeue = kind != DEAD_LETTERING
            if spelling == "close-channel":
                await channel.close()
            elif spelling == "basic-reject":
                await message.reject(requeue=requeue)
            else:
                await message.nack(multiple=spelling == "nack-multiple", requeue=requeue)
        except CONNECTION_EXCEPTIONS as error:
            return classify_error(op, error)
        return ok(op, op.value)

    async def close(self) -> None:
        """Close the connection. The next operation opens a new one."""
        connection = self._connection
        self._connection = None
        self._held = None
        self._queues = {}
        self._exchanges = {}
        self._subscriptions = {}
        if self._idle_task and self._idle_task is not asyncio.current_task():
            self._idle_task.cancel()
        if connection is not None:
            await close_connection(connection)


async def close_connection(connection: Any) -> None:
    """Close a connection without waiting long for the broker."""
    with contextlib.suppress(Exception):  # The connection is discarded either way.
        async with asyncio.timeout(CLOSE_TIMEOUT_S):
            await connection.close()


def _build_message(value: Any, route: str, spellings: OperationSpellings) -> Any:
    from aio_pika import DeliveryMode, Message

    spelling = spellings.choose("message")
    body = json.encode(value)
    properties: dict[str, Any] = {"delivery_mode": DeliveryMode.PERSISTENT}
    if route in _ROUTES:
        properties["headers"] = dict(_ROUTES[route].headers)
    if spelling == "transient-message":
        properties["delivery_mode"] = DeliveryMode.NOT_PERSISTENT
    elif spelling == "message-priority":
        properties["priority"] = spellings.rng.randrange(10)
    elif spelling == "message-ttl":
        properties["expiration"] = LONG_TTL_S
    elif spelling == "large-message":
        body = pad_body(body)
    return Message(body, **properties)


def pad_body(text: bytes) -> bytes:
    """Append a newline and 4 to 256 KB of incompressible bytes that depend only on `text`."""
    rng = Random(text)
    return text + b"\n" + rng.randbytes(round(2 ** rng.uniform(12, 18)))


def decode_body(body: bytes) -> Any:
    """Return a message's value. Damaged padding gives a value that no client has enqueued.

    >>> decode_body(b"5"), decode_body(pad_body(b"5")), decode_body(pad_body(b"5")[:-1])
    (5, 5, '5 with damaged padding')
    """
    text, separator, _ = body.partition(b"\n")
    value = decode_stored_value(text)
    if separator and body != pad_body(text):
        return f"{value} with damaged padding"
    return value


async def _get(queue: Any) -> Any:
    """Return the next message that is not a filler, or None if the queue is empty."""
    while (message := await queue.get(fail=False, timeout=None)) is not None:
        if message.type != FILLER:
            return message
        await message.ack()
    return None


async def _drain(queue: Any) -> list[Any]:
    """Return all values. The messages are acknowledged only after all have been received."""
    values = []
    last = None
    while (message := await _get(queue)) is not None:
        values.append(decode_body(message.body))
        last = message
    if last is not None:
        await last.ack(multiple=True)
    return values


async def _acknowledge(message: Any, queue_kind: str, spellings: OperationSpellings) -> None:
    """Remove a message, which must be the oldest unsettled one of its channel."""
    spelling = spellings.choose("ack")
    if spelling == "discard" and queue_kind != DEAD_LETTERING:
        await message.nack(requeue=False)
    else:
        await message.ack(multiple=spelling == "ack-multiple")


def classify_error(op: Op, error: BaseException) -> Op:
    """Return the fail or info completion of an operation that RabbitMQ did not confirm.

    If the broker returned the message as unroutable, the operation failed: AMQP 0-9-1 returns a
    `mandatory` message only if it reached no queue. After a rejection (basic.nack) or a lost
    connection, the outcome is indeterminate.
    """
    from aio_pika.exceptions import DeliveryError, PublishError

    if isinstance(error, PublishError):
        return fail(op, ["refused", format_client_error(error)])
    code = "refused" if isinstance(error, DeliveryError) else "connection-lost"
    return info(op, [code, format_client_error(error)])
