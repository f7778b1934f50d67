"""The equivalent requests for the operations on RabbitMQ."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.rabbitmq.options import RabbitMQOptions
from weaklink.systems.databases.spellings import Spelling, Step

LONG_TTL_S = 40 * 24 * 3600  # Old brokers accept at most 2**32 ms.
ROUTING_KEY = "weaklink.value"  # Of the messages that pass through an exchange of their own.
TRANSIENT = 1  # The delivery modes of AMQP.
PERSISTENT = 2

QUORUM_QUEUES = Requirement[RabbitMQOptions](
    "needs quorum queues", lambda deployment: deployment.options.queue == "quorum"
)
_CLASSIC_QUEUES = Requirement[RabbitMQOptions](
    "needs classic queues", lambda deployment: deployment.options.queue != "quorum"
)


class Route(Struct, frozen=True):
    """The exchanges through which a message passes.

    Attributes:
        exchange_type: The type of the exchange to which the queue is bound.
        binding_key: The key of that binding.
        binding_arguments: The arguments of that binding.
        headers: The headers that a message needs for this route.
        entry: How a second exchange, to which the client publishes, forwards to the first.
    """

    exchange_type: str
    binding_key: str = ROUTING_KEY
    binding_arguments: Mapping[str, Any] = {}
    headers: Mapping[str, Any] = {}
    entry: str = ""


class ConsumerSettings(Struct, frozen=True):
    """How a client subscribes to a queue.

    Attributes:
        prefetch: How many unsettled messages the consumer may have.
        arguments: The arguments of `basic.consume`.
        cancels_early: Whether the client cancels the consumer before it settles the message.
    """

    prefetch: int
    arguments: Mapping[str, Any] = {}
    cancels_early: bool = False


def pad_body(text: bytes) -> bytes:
    """Append a newline and 4 to 256 KB of incompressible bytes that depend only on `text`."""
    rng = Random(text)
    return text + b"\n" + rng.randbytes(round(2 ** rng.uniform(12, 18)))


DEAD_LETTERING = Spelling[Mapping[str, Any]](
    "dead-lettering",
    "Rejected messages return through at-least-once dead-lettering.",
    {
        "x-dead-letter-exchange": "",
        "x-dead-letter-strategy": "at-least-once",
        "x-overflow": "reject-publish",
    },
    since="3.10",
    needs=(QUORUM_QUEUES,),
)
# The arguments of `queue.declare`.
QUEUE = Step[Mapping[str, Any]](
    "queue",
    Spelling("plain-queue", "A queue without optional features.", {}),
    Spelling(
        "queue-message-ttl",
        "Messages expire after 40 days.",
        {"x-message-ttl": LONG_TTL_S * 1000},
        since="3.10",
    ),
    Spelling(
        "length-limit",
        "A length limit that is never reached.",
        {"x-max-length": 10_000_000, "x-overflow": "reject-publish"},
    ),
    Spelling(
        "in-memory-limit",
        "Only one message stays in memory.",
        {"x-max-in-memory-length": 1},
        removed_in="3.10",
        needs=(QUORUM_QUEUES,),
    ),
    Spelling(
        "priority-queue",
        "A queue with five priorities.",
        {"x-max-priority": 5},
        needs=(_CLASSIC_QUEUES,),
    ),
    Spelling(
        "lazy-queue",
        "A queue in lazy mode.",
        {"x-queue-mode": "lazy"},
        removed_in="3.12",
        needs=(_CLASSIC_QUEUES,),
    ),
    DEAD_LETTERING,
)
ROUTE = Step[Route | None](
    "route",
    Spelling("default-exchange", "Publishes to the queue by its name.", None),
    Spelling("direct-exchange", "Publishes through a direct exchange.", Route("direct")),
    Spelling(
        "topic-exchange",
        "Publishes through a topic exchange, with wildcards.",
        Route("topic", "*.value.#"),
    ),
    Spelling("fanout-exchange", "Publishes through a fanout exchange.", Route("fanout")),
    Spelling(
        "headers-exchange",
        "Publishes through a headers exchange.",
        Route("headers", "", {"x-match": "all", "to": "q"}, {"to": "q"}),
    ),
    Spelling(
        "cc-header",
        "Puts the routing key in the header `CC`.",
        Route("direct", "copy", headers={"CC": ["copy"]}),
    ),
    Spelling(
        "exchange-to-exchange",
        "Publishes through two bound exchanges.",
        Route("direct", entry="binding"),
    ),
    Spelling(
        "alternate-exchange",
        "Publishes to an exchange that has only an alternate.",
        Route("fanout", entry="alternate"),
    ),
)
# Given the body, returns the arguments of aio-pika's `Message` that differ from the usual ones.
MESSAGE = Step[Callable[[bytes, Random], dict[str, Any]]](
    "message",
    Spelling("persistent-message", "A small persistent message.", lambda body, rng: {}),
    Spelling(
        "transient-message",
        "A quorum queue stores it anyway.",
        lambda body, rng: {"delivery_mode": TRANSIENT},
        needs=(QUORUM_QUEUES,),
    ),
    Spelling(
        "message-priority",
        "A message with a random priority.",
        lambda body, rng: {"priority": rng.randrange(10)},
    ),
    Spelling(
        "message-ttl",
        "A message that expires after 40 days.",
        lambda body, rng: {"expiration": LONG_TTL_S},
        since="3.10",
    ),
    Spelling(
        "large-message",
        "Up to 256 KB of padding, which the receiver verifies.",
        lambda body, rng: {"body": pad_body(body)},
    ),
)
RECEIVE = Step[ConsumerSettings | None](
    "receive",
    Spelling("basic-get", "Polls with `basic.get`.", None),
    Spelling("basic-consume", "A consumer with a prefetch count of 1.", ConsumerSettings(1)),
    Spelling(
        "consume-and-cancel",
        "Cancels the consumer before it settles its message.",
        ConsumerSettings(1, cancels_early=True),
    ),
    Spelling("consumer-prefetch", "A consumer with a prefetch count of 10.", ConsumerSettings(10)),
    Spelling(
        "consumer-priority",
        "A consumer with a raised priority.",
        ConsumerSettings(2, {"x-priority": 5}),
    ),
)
# These settle one of aio-pika's messages, given whether its queue dead-letters. If it does, a
# message that is not requeued returns by that way.
_Settlement = Callable[[Any, bool], Awaitable[None]]
ACK = Step[_Settlement](
    "ack",
    Spelling(
        "ack-multiple",
        "`basic.ack` with the flag `multiple`.",
        lambda message, dead_letters: message.ack(multiple=True),
    ),
    Spelling(
        "ack-single",
        "`basic.ack` of one message.",
        lambda message, dead_letters: message.ack(multiple=False),
    ),
    Spelling(
        "discard",
        "`basic.nack` without `requeue`, unless the queue dead-letters.",
        lambda message, dead_letters: (
            message.ack(multiple=False) if dead_letters else message.nack(requeue=False)
        ),
    ),
)
REJECT = Step[_Settlement](
    "reject",
    Spelling(
        "basic-reject",
        "`basic.reject`.",
        lambda message, dead_letters: message.reject(requeue=not dead_letters),
    ),
    Spelling(
        "basic-nack",
        "`basic.nack` of one message.",
        lambda message, dead_letters: message.nack(multiple=False, requeue=not dead_letters),
    ),
    Spelling(
        "nack-multiple",
        "`basic.nack` with the flag `multiple`.",
        lambda message, dead_letters: message.nack(multiple=True, requeue=not dead_letters),
    ),
    Spelling(
        "close-channel",
        "Closes the channel that holds the message.",
        lambda message, dead_letters: message.channel.close(),
    ),
)
STEPS = (QUEUE, ROUTE, MESSAGE, RECEIVE, ACK, REJECT)
