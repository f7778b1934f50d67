"""RabbitMQ's client and options, with a fake library instead of a broker."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock, PropertyMock

import pytest

from weaklink.harness.base.options import OptionErrors
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.rabbitmq import client as rabbitmq_client
from weaklink.systems.databases.rabbitmq.client import FILLER, RabbitMQClient
from weaklink.systems.databases.rabbitmq.options import RabbitMQOptions
from weaklink.systems.databases.rabbitmq.server import RabbitMQSystem
from weaklink.systems.databases.rabbitmq.spellings import QUEUE, pad_body

exceptions = pytest.importorskip("aio_pika.exceptions")
RECEIVE = invoke("receive", key=1)


def make_message(body: bytes, message_type: str | None = None) -> Any:
    return AsyncMock(body=body, type=message_type)


class FakeBroker:
    """Answers each basic.get with the next of `answers`. Its consumers get nothing."""

    def __init__(self, *answers: Any, spellings: tuple[str, ...] = ()) -> None:
        self.queue = AsyncMock(get=AsyncMock(side_effect=answers))
        self.queue.name = "q1"
        self.channel = AsyncMock(is_closed=False)
        self.channel.declare_queue.return_value = self.queue
        self.connection = AsyncMock(is_closed=False)
        self.connection.channel.return_value = self.channel
        system: Any = RabbitMQSystem(1, RabbitMQOptions(spellings=spellings))
        system.connect = AsyncMock(return_value=self.connection)
        self.client = RabbitMQClient(system, NodeAddress("n1", "127.0.0.1", {}))

    def run(self, *ops: Op) -> list[Op]:
        async def main() -> list[Op]:
            return [await self.client.invoke(op) for op in ops]

        return asyncio.run(main())


@pytest.fixture(autouse=True)
def _skip_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rabbitmq_client, "DELIVERY_WAIT_S", 0)
    monkeypatch.setattr(rabbitmq_client, "IDLE_TIME_S", 0)


@pytest.mark.parametrize(("f", "result"), [("receive", 5), ("dequeue", 5), ("drain", [5])])
def test_filler_is_acknowledged_and_skipped(f: str, result: Any) -> None:
    filler = make_message(b"\xff", FILLER)
    (completion,) = FakeBroker(filler, make_message(b"5"), None).run(invoke(f, key=1))
    assert completion.value == result
    filler.ack.assert_awaited_once_with()


def test_filler_on_a_closed_channel_does_not_end_the_run() -> None:
    broker = FakeBroker(None, spellings=("basic-consume",))
    broker.run(RECEIVE)
    (on_message,) = broker.channel.get_queue.return_value.consume.call_args.args
    filler = make_message(b"", FILLER)
    filler.ack.side_effect = exceptions.ChannelInvalidStateError
    asyncio.run(on_message(filler))
    filler.ack.assert_awaited_once()


def test_damaged_padding_is_not_hidden() -> None:
    body = bytearray(pad_body(b"5"))
    body[100] ^= 1
    (completion,) = FakeBroker(make_message(bytes(body))).run(RECEIVE)
    assert completion.value == "5 with damaged padding"


def test_silent_consumer_does_not_make_a_broken_queue_look_empty() -> None:
    broker = FakeBroker(ConnectionResetError(), spellings=("basic-consume",))
    (completion,) = broker.run(RECEIVE)
    assert (completion.type, completion.code) == ("info", "connection-lost")
    broker.connection.close.assert_awaited_once()


def test_idle_client_closes_its_consumer() -> None:
    broker = FakeBroker(None, spellings=("consumer-prefetch",))

    async def main() -> None:
        closed = asyncio.Event()
        broker.channel.close.side_effect = closed.set
        await broker.client.invoke(RECEIVE)
        await asyncio.wait_for(closed.wait(), 10)

    asyncio.run(main())


def test_ack_on_a_closed_channel_fails() -> None:
    message = Mock(body=b"5", type=None)
    type(message).channel = PropertyMock(side_effect=exceptions.ChannelInvalidStateError)
    _, completion = FakeBroker(message).run(RECEIVE, invoke("ack", 5, key=1))
    assert (completion.type, completion.code) == ("fail", "unavailable")
    message.ack.assert_not_called()


@pytest.mark.parametrize("command", ["rm -r data", "", "rabbitmqctl 'eval"])
def test_task_must_be_a_command_of_a_rabbitmq_tool(command: str) -> None:
    with pytest.raises(OptionErrors):
        RabbitMQSystem(1, RabbitMQOptions(tasks={"mine": ["rabbitmqctl force_gc", command]}))


@pytest.mark.parametrize("spelling", ["in-memory-limit", "all"])
def test_old_version_has_a_spelling_that_was_removed_later(spelling: str) -> None:
    system = RabbitMQSystem(1, RabbitMQOptions(version="3.9", spellings=(spelling,)))
    assert "in-memory-limit" in [enabled.name for enabled in system.spellings.list_enabled(QUEUE)]
