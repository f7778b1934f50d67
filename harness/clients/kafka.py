"""Clients of the `kafka` workload for any server that speaks Kafka's protocol, using librdkafka.

The log `key` is partition 0 of the topic "weaklink-<key>". `workloads.kafka` defines the
operations.

Once a message has been handed to the producer, every error is indeterminate. Kafka answers even
NOT_LEADER_OR_FOLLOWER for messages that it has stored (KAFKA-13574).

A consumer's positions are kept here, and advance only when a poll succeeds. Each poll fetches again
from them. A poll that times out therefore skips nothing, and an empty poll means that the server
reported the end of every assigned log while the poll was running.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from msgspec import json

from weaklink.harness.base.options import Count, OptionCode, OptionError, Options
from weaklink.harness.clients.declarations import (
    NO_DECLARATIONS,
    ErrorResponse,
    OutcomeDeclarations,
)
from weaklink.harness.clients.outcome import DefiniteFailureError, IndeterminateError
from weaklink.harness.clients.request_rendering import format_text
from weaklink.harness.clients.stored_values import decode_stored_value
from weaklink.harness.history.op import Op, ok
from weaklink.harness.interfaces.external_settings import ClientLibrary
from weaklink.harness.interfaces.external_system import ExternalClient
from weaklink.harness.interfaces.node_address import NodeAddress

KafkaSetting = bool | int | float | str

KAFKA_LIBRARY = ClientLibrary("confluent_kafka", "confluent-kafka")
MAX_POLLED_MESSAGES = 500
_WAIT_S = 0.1  # The longest wait for an event, and so the delay until a cancellation takes effect.
_METADATA_TIMEOUT_S = 2.0
_CREATE_TOPIC_TIMEOUT_S = 10.0

_COMMON_DEFAULTS = {"enable.metrics.push": False, "reconnect.backoff.max.ms": 500}
_PRODUCER_DEFAULTS = {"acks": "all", "linger.ms": 0}
_CONSUMER_DEFAULTS = {
    "group.id": "weaklink",  # The library requires one, although no consumer joins the group.
    "enable.auto.commit": False,
    "fetch.wait.max.ms": 10,
}
# librdkafka does not count a resend after a change of leader as a retry. Such a message must
# expire before its backoff ends.
_NO_RETRIES = {
    "retries": 0,
    "message.timeout.ms": 200_000,
    "retry.backoff.ms": 300_000,
    "retry.backoff.max.ms": 300_000,
    "topic.metadata.refresh.fast.interval.ms": 100,
}
_RETRY_SETTINGS = ("retries", "message.send.max.retries", "enable.idempotence")
_REQUIRED_CONSUMER_SETTINGS = {
    "enable.partition.eof": True,
    "auto.offset.reset": "error",
}
_RESERVED_SETTINGS = frozenset(
    {"bootstrap.servers", "metadata.broker.list", "transactional.id", *_REQUIRED_CONSUMER_SETTINGS}
)


class KafkaTopicOptions(Options):
    """How to create the topic of each log.

    Attributes:
        replicas: The replication factor.
        settings: Topic settings, such as `min.insync.replicas`.
    """

    replicas: Count
    settings: Mapping[str, KafkaSetting] = {}


class KafkaClientOptions(Options):
    """A client for Kafka's protocol, which performs the operations of the `kafka` workload.

    Attributes:
        producer: librdkafka settings for producers, such as `acks`. Messages are sent only once,
            unless this enables `retries` or `enable.idempotence`.
        consumer: librdkafka settings for consumers.
        topic: How to create topics. Without it, the server must create them on first use.
    """

    producer: Mapping[str, KafkaSetting] = {}
    consumer: Mapping[str, KafkaSetting] = {}
    topic: KafkaTopicOptions | None = None

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each setting that the client must control."""
        for section, settings in (("producer", self.producer), ("consumer", self.consumer)):
            for name in sorted(_RESERVED_SETTINGS.intersection(settings)):
                message = "Weaklink's client must control this setting; remove it"
                yield OptionError((section, name), message, OptionCode.CONFLICT)

    @property
    def enables_retries(self) -> bool:
        """Whether the plan lets a producer send a message more than once."""
        return any(self.producer.get(name, 0) not in (0, "0", "false") for name in _RETRY_SETTINGS)


class KafkaClientFactory:
    """Creates Kafka clients, and the topics that they share."""

    supports = frozenset({"send", "poll", "assign"})
    read_operations = frozenset({"poll", "assign"})

    def __init__(
        self, options: KafkaClientOptions, declarations: OutcomeDeclarations = NO_DECLARATIONS
    ) -> None:
        self.declarations = declarations
        self._options = options
        self._creations: dict[str, asyncio.Task[Any]] = {}  # By topic.
        self._logger = logging.getLogger("librdkafka")  # Otherwise it writes to the terminal.
        self._logger.disabled = True

    async def open(self, node: NodeAddress) -> ExternalClient:
        """Return a client that learns about the cluster from `node`.

        Raises:
            KafkaException: If librdkafka rejects a setting.
        """
        from confluent_kafka import Consumer, Producer

        options = self._options
        common = self._common_settings(node)
        retries = {} if options.enables_retries else _NO_RETRIES
        producer = Producer({**common, **_PRODUCER_DEFAULTS, **retries, **options.producer})
        consumer = Consumer(
            {**common, **_CONSUMER_DEFAULTS, **options.consumer, **_REQUIRED_CONSUMER_SETTINGS}
        )
        return KafkaProtocolClient(self, node, producer, consumer)

    async def create_topic(self, name: str, node: NodeAddress) -> Any:
        """Create a topic once in a run, if the plan describes its topics. Return any KafkaError.

        The request outlives an operation that times out, because it may take longer than any.
        """
        topic = self._options.topic
        if topic is None:
            return None
        creation = self._creations.get(name)
        if creation is None or (creation.done() and creation.result()):
            # The producer's settings include any credentials.
            settings = {**self._common_settings(node), **self._options.producer}
            creation = asyncio.create_task(asyncio.to_thread(_create_topic, settings, name, topic))
            self._creations[name] = creation
        return await asyncio.shield(creation)

    def _common_settings(self, node: NodeAddress) -> dict[str, Any]:
        return {
            **_COMMON_DEFAULTS,
            "bootstrap.servers": node.endpoint("client"),
            "allow.auto.create.topics": self._options.topic is None,
            "logger": self._logger,
        }


class KafkaProtocolClient:
    """One producer and one consumer. Their blocking calls run in order on the client's thread."""

    def __init__(
        self, factory: KafkaClientFactory, node: NodeAddress, producer: Any, consumer: Any
    ) -> None:
        self._factory = factory
        self._node = node
        self._producer = producer
        self._consumer = consumer
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="kafka-client")
        self._known_topics: set[str] = set()
        self._next_offsets: dict[Any, int] = {}  # For each assigned log.

    async def invoke(self, op: Op) -> Op:
        """Perform a `send`, `poll` or `assign`, and return its `ok` completion."""
        from confluent_kafka import OFFSET_BEGINNING

        if op.f == "assign":
            self._next_offsets = {
                key: self._next_offsets.get(key, OFFSET_BEGINNING) for key in op.value
            }
            return ok(op, op.value)
        if op.f == "send":
            ((_, key, value),) = op.value
            return ok(op, [["send", key, [await self._send(key, value), value]]])
        return ok(op, [["poll", await self._poll()]])

    async def _send(self, key: Any, value: Any) -> Any:
        """Append a message to a log, and return its offset, which is None with `acks: 0`."""
        topic = await self._find_topic(key)
        reports: list[Any] = []
        self._producer.produce(
            topic,
            json.encode(value),
            partition=0,
            on_delivery=lambda error, message: reports.append((error, message)),
        )
        while not reports:
            await self._call(self._producer.poll, _WAIT_S)
        error, message = reports[0]
        if error:
            # A broker can report an error, such as NOT_ENOUGH_REPLICAS_AFTER_APPEND, for a message
            # that it has stored.
            description = _describe_error(error)
            self._factory.declarations.raise_if_declared(
                ErrorResponse(description, code=error.name())
            )
            raise IndeterminateError("unavailable", description)
        return message.offset()

    async def _poll(self) -> dict[Any, list[list[Any]]]:
        """Return the next `[offset, value]` pairs of the assigned logs, and advance past them."""
        from confluent_kafka import TopicPartition

        keys = {await self._find_topic(key): key for key in self._next_offsets}
        starts = [TopicPartition(topic, 0, self._next_offsets[key]) for topic, key in keys.items()]
        try:
            await self._call(self._consumer.assign, starts)
            messages = await self._fetch(set(keys))
        finally:
            self._thread.submit(self._consumer.unassign)

        polled: dict[Any, list[list[Any]]] = {}
        for message in messages:
            key = keys[message.topic()]
            record = [message.offset(), decode_stored_value(message.value())]
            polled.setdefault(key, []).append(record)
            self._next_offsets[key] = message.offset() + 1
        return polled

    async def _fetch(self, topics: set[str]) -> list[Any]:
        """Return the messages that are available. Return none only if all `topics` have ended."""
        from confluent_kafka import KafkaError

        messages: list[Any] = []
        ended: set[str] = set()
        while ended != topics and len(messages) < MAX_POLLED_MESSAGES:
            events = await self._call(self._wait_for_events)
            if messages and not events:  # A log that is unavailable must not block the others.
                break
            for event in events:
                error = event.error()
                if error is None:
                    messages.append(event)
                elif error.code() == KafkaError._PARTITION_EOF:
                    ended.add(event.topic())
                else:
                    raise DefiniteFailureError("unavailable", _describe_error(error))
        return messages

    def _wait_for_events(self) -> list[Any]:
        first = self._consumer.poll(_WAIT_S)
        return [] if first is None else [first, *self._consumer.consume(MAX_POLLED_MESSAGES, 0)]

    async def _find_topic(self, key: Any) -> str:
        """Return the name of a log's topic, which is created if necessary.

        Raises:
            DefiniteFailureError: If the server is unreachable, or has no such topic.
        """
        from confluent_kafka import KafkaException

        topic = f"weaklink-{key}"
        if topic in self._known_topics:
            return topic
        try:
            error = await self._factory.create_topic(topic, self._node)
            if not error:
                metadata = await self._call(self._consumer.list_topics, topic, _METADATA_TIMEOUT_S)
                error = metadata.topics[topic].error
        except KafkaException as exception:
            error = exception.args[0]
        if error:
            raise DefiniteFailureError("unavailable", f"{topic}: {_describe_error(error)}")
        self._known_topics.add(topic)
        return topic

    async def _call(self, function: Callable[..., Any], *args: Any) -> Any:
        return await asyncio.get_running_loop().run_in_executor(self._thread, function, *args)

    async def close(self) -> None:
        """Discard unsent messages, and close all connections."""
        closed = self._thread.submit(self._close_handles)
        self._thread.shutdown(wait=False)
        await asyncio.shield(asyncio.wrap_future(closed))

    def _close_handles(self) -> None:
        self._producer.purge()
        self._producer.poll(0)  # Releases the callbacks of the discarded messages.
        self._producer = None  # Destroying it blocks, so that must happen on this thread.
        self._consumer.close()


def _create_topic(settings: dict[str, Any], name: str, options: KafkaTopicOptions) -> Any:
    """Create a topic with one partition unless it exists. Return any KafkaError."""
    from confluent_kafka import KafkaError, KafkaException
    from confluent_kafka.admin import AdminClient
    from confluent_kafka.cimpl import NewTopic

    config = {setting: format_text(value) for setting, value in options.settings.items()}
    topic = NewTopic(name, 1, options.replicas, config=config)
    admin = AdminClient(settings)
    try:
        admin.create_topics([topic], request_timeout=_CREATE_TOPIC_TIMEOUT_S)[name].result()
    except KafkaException as error:
        if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
            return error.args[0]
    return None


def _describe_error(error: Any) -> str:
    return f"{error.name()}: {error.str()}"
