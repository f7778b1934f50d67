"""The AMQP decoder between real clients and RabbitMQ."""

import asyncio
import contextlib
import os
import re
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from functools import partial
from typing import Any

import aio_pika
import psutil
import pytest

from apps.tests.support.conversations import decoding_proxy
from weaklink.apps.intercept.protocols.decoder import Request
from weaklink.systems.databases.rabbitmq.server import SERVER_PATH, START_SCRIPT

pytestmark = [
    pytest.mark.live,
    pytest.mark.needs("system: rabbitmq"),
    pytest.mark.xdist_group("rabbitmq"),  # Start the server only once.
]
CONFIG = """[{rabbit, [{tcp_listeners, [{"127.0.0.1", %d}]}, {trace_vhosts, [<<"/">>]},
  {cluster_name, <<"test">>}, {consumer_timeout, 10000}, {channel_tick_interval, 500}]}].
"""
RunScenario = Callable[[int, str, str], Any]


@pytest.fixture(scope="module")
def server_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    directory = tmp_path_factory.mktemp("rabbitmq")
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
        port, peer_port, epmd_port = (sock.getsockname()[1] for sock in sockets)
    (data := directory / "data").mkdir()
    files = {"rabbit.config": CONFIG % port, "plugins": "[].", "cookie": os.urandom(16).hex()}
    for name, text in files.items():
        (directory / name).write_text(text)
    environment = {
        **dict.fromkeys(("HOME", "RABBITMQ_MNESIA_BASE", "RABBITMQ_LOG_BASE"), str(data)),
        "PATH": os.environ["PATH"],
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(epmd_port),
        "ERL_FLAGS": "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1} +sbwt none",
        "RABBITMQ_NODENAME": "test@localhost",
        "RABBITMQ_DIST_PORT": str(peer_port),
        "RABBITMQ_CONFIG_FILE": str(directory / "rabbit.config"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "plugins"),
        "RABBITMQ_CONF_ENV_FILE": os.devnull,
    }
    command = ["bash", "-c", START_SCRIPT, SERVER_PATH]
    with subprocess.Popen(command, cwd=directory, env=environment) as server:
        try:
            while not any("startup complete" in log.read_text() for log in data.glob("*.log")):
                assert server.poll() is None
                time.sleep(0.2)
            while not accepts_connections(port):  # The virtual host may start later.
                assert server.poll() is None
                time.sleep(0.2)
            yield port
        finally:
            for child in psutil.Process(server.pid).children(recursive=True):
                with contextlib.suppress(psutil.NoSuchProcess):
                    child.kill()
            server.kill()


def accepts_connections(port: int) -> bool:
    try:
        call(port, declare, "probe")
    except (OSError, aio_pika.AMQPException):
        return False
    return True


@pytest.fixture(params=["aio-pika", "amqplib.js"])
def run_scenario(request: pytest.FixtureRequest, run_node: Callable[..., Any]) -> RunScenario:
    if request.param == "aio-pika":
        return lambda port, scenario, queue: call(port, SCENARIOS[scenario], queue)
    return lambda port, *args: run_node(request.param, f"amqp://127.0.0.1:{port}", *args)


def call(port: int, function: Callable[..., Any], *args: object) -> Any:
    async def run() -> Any:
        async with await aio_pika.connect(host="127.0.0.1", port=port) as connection:
            return await function(await connection.channel(), *args)

    return asyncio.run(run())


async def declare(channel: Any, name: str, arguments: object = None, exchange: str = "") -> None:
    await channel.queue_delete(name)
    queue = await channel.declare_queue(name, durable=True, arguments=arguments)
    if exchange:
        await queue.bind(exchange, "#")


async def drain(channel: Any, name: str, at_least: int = 0) -> list[Any]:
    queue = await channel.get_queue(name)
    messages: list[Any] = []
    while (message := await queue.get(no_ack=True, fail=False)) or len(messages) < at_least:
        if message:
            messages.append(message)
    return messages


async def publish(channel: Any, key: str, body: str) -> str:
    try:
        await channel.default_exchange.publish(aio_pika.Message(body.encode()), key)
    except aio_pika.exceptions.DeliveryError as error:
        return f"{error.frame.name} {error.frame['requeue']}"
    return "ok"


async def work(channel: Any, name: str) -> None:
    raw = await channel.get_underlay_channel()
    deliveries = asyncio.Queue[Any]()
    own = (await raw.queue_declare(exclusive=True)).queue
    await raw.basic_get(own)
    await publish(channel, own, "a")
    await raw.basic_reject((await raw.basic_get(own)).delivery_tag, requeue=False)
    await publish(channel, name, "b")
    await raw.basic_consume(name, deliveries.put)
    await raw.basic_ack((await deliveries.get()).delivery_tag)
    await channel.close()


async def overflow(channel: Any, name: str) -> list[str]:
    messages = [
        (f"{name}.full", letter * 300_000) if letter in "bd" else (name, letter)
        for letter in "abcdef"
    ]
    return await asyncio.gather(*(publish(channel, *message) for message in messages))


async def hold_deliveries(channel: Any, name: str, *, must_ack: bool) -> str:
    raw = await channel.get_underlay_channel()
    for body in "ab":
        await publish(channel, name, body)
    first, _ = [await raw.basic_get(name) for _ in "ab"]
    closing = raw.closing
    if must_ack:
        await raw.basic_ack(first.delivery_tag)
    [error] = await asyncio.gather(closing, return_exceptions=True)
    other = await raw.connection.channel()
    while (await other.queue_declare(name, passive=True)).message_count < 2:
        pass  # The deliveries are requeued while the connection is open.
    return repr(error)


SCENARIOS: dict[str, Callable[..., Any]] = {
    "work": work,
    "overflow": overflow,
    "ack": partial(hold_deliveries, must_ack=True),
    "stall": partial(hold_deliveries, must_ack=False),
}


def test_steps_agree_with_the_firehose_trace(server_port: int, run_scenario: RunScenario) -> None:
    call(server_port, declare, "jobs")
    call(server_port, declare, "trace", None, "amq.rabbitmq.trace")
    with decoding_proxy(server_port) as (port, transcripts):
        run_scenario(port, "work", "jobs")
    events = transcripts[0].events
    steps = [event[1] for event in events if event[0] == "request" and event[2] != "setup"]
    own = [f"{verb} amq.gen-*" for verb in ("get", "publish", "get", "reject")]
    assert steps == [*own, "publish jobs", "ack jobs"]
    replies = [str(event[1]) for event in events if event[0] == "reply" and not event[3]]
    messages = [reply for reply in replies if reply.startswith(("publish", "get", "deliver"))]
    for label, traced in zip(messages, call(server_port, drain, "trace", 4), strict=True):
        verb, _, queue = traced.routing_key.partition(".")
        line = f"{verb} {queue or traced.headers['routing_keys'][0]}"
        assert fnmatchcase(line, label.replace("get ", "deliver "))


def test_nack_equals_that_of_a_full_queue(server_port: int, run_scenario: RunScenario) -> None:
    def observe(port: int, arguments: object) -> list[Any]:
        call(server_port, declare, "jobs")
        call(server_port, declare, "jobs.full", arguments)
        outcomes = run_scenario(port, "overflow", "jobs")
        left = call(server_port, drain, "jobs") + call(server_port, drain, "jobs.full")
        return [outcomes, sorted(message.body for message in left)]

    def choose_error(request: Request) -> str:
        return "".join(request.errors) if request.label == "publish jobs.full" else ""

    real = observe(server_port, {"x-max-length": 0, "x-overflow": "reject-publish"})
    assert [outcome == "ok" for outcome in real[0]] == [True, False, True, False, True, True]
    with decoding_proxy(server_port, choose_error) as (port, _):
        assert observe(port, None) == real


def test_closed_channel_equals_a_consumer_timeout(
    server_port: int, run_scenario: RunScenario
) -> None:
    def observe(port: int, scenario: str) -> list[Any]:
        call(server_port, declare, "jobs")
        error = re.sub(r"\d+ ms", "", run_scenario(port, scenario, "jobs"))
        return [
            error,
            [(message.body, message.redelivered) for message in call(server_port, drain, "jobs")],
        ]

    def choose_error(request: Request) -> str:
        return "".join(request.errors) if request.label == "ack jobs" else ""

    real = observe(server_port, "stall")
    assert "timed out" in real[0]
    assert real[1] == [(b"a", True), (b"b", True)]
    with decoding_proxy(server_port, choose_error) as (port, _):
        assert observe(port, "ack") == real
