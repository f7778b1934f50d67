"""The labels, replies and errors of the AMQP decoder."""

from collections.abc import Iterator
from random import Random
from typing import Any

import pytest
from pamqp import frame
from pamqp.body import ContentBody
from pamqp.commands import Basic, Channel, Confirm, Queue, Tx
from pamqp.header import ContentHeader

from apps.tests.support.conversations import Chunk, Transcript
from tests.support.seeds import Seeds
from weaklink.apps.intercept.protocols import amqp

CONTENT = (ContentHeader(body_size=4), ContentBody(b"ab"), ContentBody(b"cd"))


def client(*frames: Any, channel: int = 1) -> Chunk:
    return True, b"".join(frame.marshal(content, channel) for content in frames)


def server(*frames: Any, channel: int = 1) -> Chunk:
    return False, client(*frames, channel=channel)[1]


def publish(key: str) -> Chunk:
    return client(Basic.Publish(routing_key=key), *CONTENT)


def consume(queue: str, *, no_ack: bool = False, channel: int = 1) -> list[Chunk]:
    delivery = Basic.Deliver("tag", 1, routing_key="key")
    return [
        client(Basic.Consume(queue=queue, no_ack=no_ack), channel=channel),
        server(Basic.ConsumeOk("tag"), delivery, *CONTENT, channel=channel),
    ]


CONFIRMS = (client(Confirm.Select()), server(Confirm.SelectOk()))


def prepare(*chunks: Chunk) -> Transcript:
    """Feed chunks and forget their output. Steps whose label has "bad" get any possible error."""
    transcript = Transcript(
        lambda request: "".join(request.errors) if "bad" in request.label else ""
    )
    transcript.feed([(True, b"AMQP\x00\x00\x09\x01"), *chunks])
    assert transcript.connection.decoder
    transcript.events = []
    transcript.to_client = bytearray()
    transcript.to_server = bytearray()
    return transcript


def parse(data: bytearray) -> Iterator[Any]:
    while data:
        size, _, parsed = frame.unmarshal(bytes(data))
        del data[:size]
        yield parsed


@pytest.mark.parametrize(
    ("method", "label", "kind"),
    [
        (Basic.Publish(0, "events", "order.17.paid"), "publish events order.*.paid", "write"),
        (Basic.Publish(0, "", "amq.gen-abc-defghij_klmnopqrst"), "publish amq.gen-*", "write"),
        (
            Basic.Publish(0, "", "amq.rabbitmq.reply-to.g/a.b"),
            "publish amq.rabbitmq.reply-to.*",
            "write",
        ),
        (Basic.Get(), "get jobs", "read"),
        (Basic.Get(queue="mail", no_ack=True), "get mail", "write"),
        (Queue.Bind(exchange="events"), "queue.bind jobs", "setup"),
    ],
)
def test_label_and_kind(method: Any, label: str, kind: str) -> None:
    transcript = prepare(client(Queue.Declare(queue="jobs", nowait=True)))
    assert transcript.feed([client(method)]).events == [("request", label, kind)]


def test_acknowledgments_are_named_after_the_queue_on_their_channel() -> None:
    transcript = prepare(*consume("jobs"), *consume("mail", channel=2))
    transcript.feed([client(Basic.Nack(0, multiple=True)), client(Basic.Reject(1), channel=2)])
    assert transcript.labels == ["nack jobs", "reject mail"]


def test_transaction_writes_at_its_commit() -> None:
    transcript = prepare(client(Tx.Select()), server(Tx.SelectOk()))
    assert transcript.feed([publish("a"), client(Tx.Commit()), server(Tx.CommitOk())]).events == [
        ("request", "publish a", "uncommitted-write"),
        ("request", "tx.commit", "write"),
        ("reply", "tx.commit", "", False),
        ("end", "tx.commit"),
    ]


@pytest.mark.parametrize(
    ("before", "chunk"),
    [
        ([], publish("bad")),
        (CONFIRMS[:1], publish("bad")),
        ([*CONFIRMS, server(Channel.Close(404, "", 0, 0))], publish("bad")),
        ([*CONFIRMS, client(Channel.Open()), server(Channel.OpenOk())], publish("bad")),
        (consume("bad", no_ack=True), client(Basic.Ack(1))),
    ],
)
def test_impossible_error_is_not_offered(before: list[Chunk], chunk: Chunk) -> None:
    assert prepare(*before).feed([chunk]).to_server == chunk[1]


def test_client_sees_exactly_the_enqueued_messages_confirmed(seeds: Seeds) -> None:
    for seed in seeds(30):
        rng = Random(seed)
        keys = rng.choices(["bad", "good"], k=12)
        transcript = prepare(*CONFIRMS).feed(map(publish, keys))
        assert transcript.to_server == publish("good")[1] * keys.count("good")
        pending = list(range(1, keys.count("good") + 1))
        while pending:
            last = rng.choice(pending)
            multiple = rng.random() < 0.5
            pending = [tag for tag in pending if tag > last or (tag < last and not multiple)]
            transcript.feed([server(Basic.Ack(last, multiple))])
        outcomes: dict[int, str] = {}
        for confirm in parse(transcript.to_client):
            last = confirm.delivery_tag
            assert last not in outcomes
            for tag in range(1 if confirm.multiple else last, last + 1):
                outcomes.setdefault(tag, "good" if confirm.name == "Basic.Ack" else "bad")
        assert outcomes == dict(enumerate(keys, 1))
        assert transcript.events.count(("end", "publish good")) == keys.count("good")


@pytest.mark.parametrize("channel", [1, 2])
def test_nack_interrupts_no_frame_and_no_message_on_its_channel(channel: int) -> None:
    _, data = server(Basic.Deliver("tag", 1, routing_key="key"), *CONTENT, channel=channel)
    for cut in range(1, len(data)):
        chunks = [(False, data[:cut]), publish("bad"), (False, data[cut:])]
        types = [type(received) for received in parse(prepare(*CONFIRMS).feed(chunks).to_client)]
        assert len(types) == 5
        assert types.index(Basic.Nack) in ((0, 4) if channel == 1 else range(5))


def test_connection_is_closed_if_confirms_can_no_longer_be_renumbered() -> None:
    assert prepare(*CONFIRMS, publish("bad")).feed([(False, b"malformed")]).is_closed


def test_large_delivery_is_streamed_and_ends_with_its_last_byte() -> None:
    content = ContentHeader(body_size=2_000_000), ContentBody(bytes(2_000_000))
    _, data = server(Basic.Deliver("tag", 2, routing_key="key"), *content)
    transcript = prepare(*consume("jobs")).feed([(False, data[:-1])])
    assert transcript.to_client == data[:-1]
    assert transcript.events == [("reply", "deliver jobs", "", False)]
    assert transcript.feed([(False, data[-1:])]).events[-1] == ("end", "deliver jobs")


def test_unconfirmed_messages_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(amqp, "MAX_TABLE_SIZE", 100)
    assert prepare(*CONFIRMS).feed([publish("a")] * 300).connection.stop_reason
