"""The client of RabbitMQ.

Operations use the durable queue "q<key>":

- enqueue: publishes a mandatory message, and waits for the publisher confirm.
- dequeue: gets and acknowledges one message. The result is None if the queue is empty.
- drain: gets messages until the queue is empty, and then acknowledges them all.
- receive: takes one message from a consumer or with basic.get, and leaves it unacknowledged.
- ack, reject: settle that message. The broker confirms neither.

Only basic.get can report an empty queue, because a consumer cannot tell it from an unavailable one.
After any error the client closes its connection, so that the broker requeues its messages. Requests
are never retried. docs/databases.md lists the outcome of each error.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from functools import partial
from typing import Any, Protocol

from msgspec import UNSET, Struct, json
from msgspec.structs import replace

from weaklink.harness.clients.connection_throttle import ConnectionThrottle
from weaklink.harness.clients.stored_values import decode_stored_value
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.harness.interfaces.external_system import format_client_error
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.rabbitmq import spellings as forms
from weaklink.systems.databases.rabbitmq.spellings import (
    DEAD_LETTERING,
    ConsumerSettings,
    Route,
    pad_body,
)
from weaklink.systems.databases.spellings import OperationSpellings, Spelling, SpellingChooser

CLOSE_TIMEOUT_S = 0.5  # Short, because the broker may be unreachable.
DELIVERY_WAIT_S = 0.03  # How long `receive` waits for its consumer before it sends basic.get.
IDLE_TIME_S = 0.3  # After this long without an operation, a client returns prefetched messages.
FILLER = "filler"  # The type of the messages of `bulk-load`, which clients acknowledge and skip.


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
        """Perform an operation, and classify errors as in docs/databases.md."""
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

        kind = spellings.choose_for_key(forms.QUEUE, op.key)
        dead_letters = kind is DEAD_LETTERING
        if op.f in ("ack", "reject"):
            return await self._settle_held(op, dead_letters, spellings)
        try:
            queue = await self._ensure_queue(f"q{op.key}", kind)
            if op.f == "enqueue":
                route = spellings.choose(forms.ROUTE)
                exchange = await self._ensure_route(queue, route)
        except CONNECTION_EXCEPTIONS as error:
            return fail(op, ["unavailable", format_client_error(error)])
        try:
            if op.f == "enqueue":
                routing_key = forms.ROUTING_KEY if route.payload else queue.name
                message = _build_message(op.value, route.payload, spellings)
                await exchange.publish(message, routing_key, mandatory=True)
                return ok(op, op.value)
            if op.f == "drain":
                return ok(op, await _drain(queue))
            if op.f == "receive":
                message = self._held = await self._receive(queue, spellings)
            elif message := await _get(queue):
                await spellings.choose(forms.ACK).payload(message, dead_letters)
            return ok(op, decode_body(message.body) if message else None)
        except CONNECTION_EXCEPTIONS as error:
            return classify_error(op, error)

    async def _ensure_queue(self, name: str, kind: Spelling[Mapping[str, Any]]) -> Any:
        """Return the named queue, reconnecting and declaring it if necessary."""
        if self._connection is not None and (self._connection.is_closed or self._channel.is_closed):
            await self.close()  # The connection was lost since the last operation.
        if self._connection is None:
            connect = partial(self._brokers.connect, self._node)
            throttle = self._brokers.connection_throttle
            self._connection = await throttle.connect(self._node.name, connect)
            self._channel = await self._connection.channel(on_return_raises=True)
        if name not in self._queues:
            arguments = dict(kind.payload)
            if kind is DEAD_LETTERING:
                arguments["x-dead-letter-routing-key"] = name
            self._queues[name] = await self._brokers.declare_queue(self._channel, name, arguments)
            self._brokers.workload_queues.add(name)
        return self._queues[name]

    async def _ensure_route(self, queue: Any, spelling: Spelling[Route | None]) -> Any:
        """Return the exchange to publish to, declaring it and its bindings if necessary."""
        route = spelling.payload
        if route is None:
            return self._channel.default_exchange
        name = f"{queue.name}.{spelling.name}"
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
        consumer = spellings.choose(forms.RECEIVE).payload
        if subscription is None and consumer:
            subscription = await self._subscribe(queue.name, consumer)
        if subscription is None:
            return await _get(queue)

        deliveries = subscription.deliveries
        message = None
        if consumer or not deliveries.empty():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(DELIVERY_WAIT_S):
                    message = await deliveries.get()
        if message is None:
            return await _get(queue)
        if consumer and consumer.cancels_early:
            await subscription.queue.cancel(subscription.tag)
            subscription.tag = None
        return message

    async def _subscribe(self, name: str, consumer: ConsumerSettings) -> _Subscription:
        from aio_pika.exceptions import CONNECTION_EXCEPTIONS

        channel = await self._connection.channel(publisher_confirms=False)
        await channel.set_qos(prefetch_count=consumer.prefetch)
        queue = await channel.get_queue(name, ensure=False)
        deliveries: asyncio.Queue[Any] = asyncio.Queue()

        async def on_message(message: Any) -> None:
            if message.type != FILLER:
                deliveries.put_nowait(message)
                return
            # An exception here would end the run. The broker delivers the filler again.
            with contextlib.suppress(*CONNECTION_EXCEPTIONS):
                await message.ack()

        tag = await queue.consume(on_message, arguments=dict(consumer.arguments))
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

    async def _settle_held(self, op: Op, dead_letters: bool, spellings: OperationSpellings) -> Op:
        """Perform an `ack` or a `reject`. Only the channel that delivered the message can."""
        from aio_pika.exceptions import CONNECTION_EXCEPTIONS, ChannelInvalidStateError

        message = self._held
        self._held = None
        if message is None or decode_body(message.body) != op.value:
            return fail(op, ["refused", "this client does not hold the message"])
        try:
            _ = message.channel
        except ChannelInvalidStateError:
            return fail(op, ["unavailable", "the message's channel has been closed"])
        # The message is the oldest unsettled one of its channel, so `multiple` settles no other.
        settle = spellings.choose(forms.ACK if op.f == "ack" else forms.REJECT).payload
        try:
            await settle(message, dead_letters)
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


def _build_message(value: Any, route: Route | None, spellings: OperationSpellings) -> Any:
    from aio_pika import Message

    body = json.encode(value)
    fields: dict[str, Any] = {"body": body, "delivery_mode": forms.PERSISTENT}
    if route:
        fields["headers"] = dict(route.headers)
    fields |= spellings.choose(forms.MESSAGE).payload(body, spellings.rng)
    return Message(**fields)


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
