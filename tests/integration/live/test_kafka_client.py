"""Tests for the Kafka client, against librdkafka's mock broker."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

import pytest

import weaklink
from tests.support import kafka_broker
from tests.support.kafka_broker import NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, MockKafkaBroker
from weaklink.harness.base.options import OptionErrors
from weaklink.harness.clients.kafka import KafkaClientOptions
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.external_system import ExternalClient
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.programs.client_config import ClientOptions, make_client_factory

pytest.importorskip("confluent_kafka")
pytestmark = pytest.mark.live


@pytest.fixture
def broker() -> Iterator[MockKafkaBroker]:
    with closing(MockKafkaBroker()) as broker:
        yield broker


@asynccontextmanager
async def connect(broker: MockKafkaBroker, **producer: Any) -> AsyncIterator[ExternalClient]:
    factory = make_client_factory(ClientOptions(kafka=KafkaClientOptions(producer=producer)))
    client = await factory.open(NodeAddress("n1", "127.0.0.1", {"client": broker.port}))
    try:
        await client.invoke(invoke("assign", [1]))
        yield client
    finally:
        await client.close()


async def send(client: ExternalClient, value: int, key: int = 1) -> Op:
    return await client.invoke(invoke("send", [["send", key, value]]))


async def poll_to_end(client: ExternalClient) -> dict[int, list[Any]]:
    logs: dict[int, list[Any]] = {}
    while polled := (await client.invoke(invoke("poll", [["poll"]]))).value[0][1]:
        for key, records in polled.items():
            logs.setdefault(key, []).extend(records)
    return logs


def test_consumer_keeps_its_position_only_while_a_log_is_assigned(broker: MockKafkaBroker) -> None:
    async def scenario() -> None:
        async with connect(broker) as client:
            assert await poll_to_end(client) == {}
            assert (await send(client, 10)).value == [["send", 1, [0, 10]]]
            await send(client, 20, key=2)
            assert await poll_to_end(client) == {1: [[0, 10]]}
            await send(client, 11)
            await client.invoke(invoke("assign", [1, 2]))
            assert await poll_to_end(client) == {1: [[1, 11]], 2: [[0, 20]]}
            await client.invoke(invoke("assign", []))
            await client.invoke(invoke("assign", [1]))
            assert await poll_to_end(client) == {1: [[0, 10], [1, 11]]}

    asyncio.run(scenario())


def test_poll_of_unreachable_broker_is_not_empty_and_skips_nothing(broker: MockKafkaBroker) -> None:
    async def scenario() -> None:
        async with connect(broker) as client:
            await send(client, 10)
            broker.stop()
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(poll_to_end(client), 0.3)
            broker.start()
            assert await poll_to_end(client) == {1: [[0, 10]]}

    asyncio.run(scenario())


def test_send_fails_only_if_it_never_reached_the_producer(broker: MockKafkaBroker) -> None:
    async def scenario() -> None:
        async with connect(broker) as client:
            broker.reject_next_send(REQUEST_TIMED_OUT)
            assert (await send(client, 10)).type == "info"
        broker.stop()
        async with connect(broker) as client:
            assert (await send(client, 11)).type == "fail"

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("producer", "outcome", "log"),
    [
        ({"message.timeout.ms": 2000}, "info", {}),
        ({"retries": 3}, "ok", {1: [[0, 10]]}),
        ({"enable.idempotence": True}, "ok", {1: [[0, 10]]}),
    ],
)
def test_message_is_resent_after_a_change_of_leader_only_on_request(
    broker: MockKafkaBroker, producer: dict[str, Any], outcome: str, log: dict[int, Any]
) -> None:
    async def scenario() -> None:
        async with connect(broker, **producer) as client:
            broker.reject_next_send(NOT_LEADER_OR_FOLLOWER)
            assert (await send(client, 10)).type == outcome
            assert await poll_to_end(client) == log

    asyncio.run(scenario())


def test_setting_that_would_hide_lost_messages_is_rejected() -> None:
    with pytest.raises(OptionErrors, match=r"consumer\.auto\.offset\.reset"):
        KafkaClientOptions(consumer={"auto.offset.reset": "latest"})


@pytest.mark.real
@pytest.mark.parametrize(
    ("nemesis", "verdict"),
    [([], "valid"), ([{"fault": "kill", "at": "2s", "duration": "200ms"}], "invalid")],
)
def test_plan_finds_that_broker_without_a_disk_loses_messages(
    nemesis: list[Any], verdict: str, tmp_path: Path
) -> None:
    plan = {
        "system": {
            "command": [sys.executable, "-P", kafka_broker.__file__, "{client}"],
            "client": {"kafka": {}},
            "timeout": "3s",
        },
        "driver": "live",
        "nodes": 1,
        "workload": "kafka",
        "nemesis": nemesis,
        "time_limit": "5s",
        "concurrency": 3,
        "rate": 50,
    }
    assert weaklink.run(plan, results_dir=tmp_path).results["kafka"].verdict == verdict
