"""Tests for the adapters of external databases that need no running server."""

from __future__ import annotations

import asyncio
import socket
import sys
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from importlib.util import find_spec, module_from_spec
from types import SimpleNamespace
from typing import Any

import pytest

from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems import EXTERNAL_SYSTEMS
from weaklink.systems.databases.etcd.client import EtcdClient
from weaklink.systems.databases.etcd.server import EtcdSystem
from weaklink.systems.databases.rabbitmq.client import classify_error
from weaklink.systems.databases.redis.client import RedisSentinelClient
from weaklink.systems.databases.redis.server import RedisSystem


# "program" and "services" cannot be built without options.
@pytest.mark.parametrize("name", sorted(set(EXTERNAL_SYSTEMS) - {"program", "services", "compose"}))
def test_system_can_be_built_without_its_client_library(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    module, _, factory = EXTERNAL_SYSTEMS[name].partition(":")
    for library in ("kazoo", "redis", "nats", "aio_pika", "asyncpg", "asyncmy", "pymongo"):
        monkeypatch.setitem(sys.modules, library, None)  # Makes the import fail.
    spec = find_spec(module)
    assert spec is not None and spec.loader is not None
    fresh = module_from_spec(spec)
    spec.loader.exec_module(fresh)
    assert getattr(fresh, factory)(nodes=1).nodes == ("n1",)


def test_redis_operation_can_be_cancelled_at_any_step() -> None:
    pytest.importorskip("redis")

    async def cancel_after(steps: int, port: int) -> None:
        node = NodeAddress("n1", "127.0.0.1", {"client": port})
        client = RedisSentinelClient("secret", node, RedisSystem(1).spellings)
        task = asyncio.create_task(client.invoke(invoke("read")))
        for _ in range(steps):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task], timeout=30)
        await client.close()
        assert task.cancelled(), steps

    with socket.create_server(("127.0.0.1", 0)) as silent_server:
        for steps in range(1, 20):
            asyncio.run(cancel_after(steps, silent_server.getsockname()[1]))


def serve_once(answer: Callable[[bytes], bytes], open_client: Any, op: Op) -> Op:
    """Return the completion of `op` against a server that answers each chunk that it receives."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, asyncio.CancelledError):
            while data := await reader.read(1 << 16):
                writer.write(answer(data))

    async def main() -> Op:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            client = open_client(NodeAddress("n1", "127.0.0.1", {"client": port}))
            completion: Op = await client.invoke(op)
            await client.close()
            return completion

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("command", "error", "outcome"),
    [
        ("SET", "READONLY You can't write against a read only replica.", ("fail", "not-leader")),
        ("SET", "LOADING Redis is loading the dataset in memory", ("fail", "unavailable")),
        ("SET", "MASTERDOWN Link with MASTER is down", ("fail", "unavailable")),
        ("SET", "MISCONF Errors writing to the AOF file", ("fail", "unavailable")),
        ("SET", "NOREPLICAS Not enough good replicas to write.", ("fail", "refused")),
        ("SET", "OOM command not allowed", ("fail", "no-memory")),
        ("SET", "BUSY Redis is busy running a script.", ("fail", "busy")),
        ("SET", "ERR Error running script: @user_script:3: -READONLY no", ("fail", "not-leader")),
        ("SET", "BUSYKEY Target key name already exists.", ("info", "unavailable")),
        ("SET", "ERR NO ROOM", ("info", "unavailable")),
        ("WAIT", "LOADING Redis is loading the dataset in memory", ("info", "unavailable")),
        ("WAIT", "READONLY no", ("info", "unavailable")),
    ],
)
def test_redis_error_is_definite_only_if_it_precedes_the_write(
    command: str, error: str, outcome: tuple[str, str]
) -> None:
    pytest.importorskip("redis")

    def answer(data: bytes) -> bytes:
        if f"\n{command}\r".encode() in data:
            return f"-{error}\r\n".encode()
        return b"+OK\r\n" * (data.count(b"\n*") + 1)

    def open_client(node: NodeAddress) -> RedisSentinelClient:
        return RedisSentinelClient("password", node, RedisSystem(1).spellings, wait=1)

    completion = serve_once(answer, open_client, invoke("write", 7, key=1))
    assert (completion.type, completion.code) == outcome


@pytest.mark.parametrize(
    ("status", "message", "outcome"),
    [
        (429, "etcdserver: too many requests", "fail"),
        (400, "etcdserver: too many operations in txn request", "fail"),
        (404, "etcdserver: requested lease not found", "fail"),
        (429, "etcdserver: mvcc: database space exceeded", "info"),
        (503, "etcdserver: request timed out", "info"),
        (503, "etcdserver: leader changed", "info"),
        (400, "anything else", "info"),
    ],
)
def test_etcd_error_is_definite_by_its_message(status: int, message: str, outcome: str) -> None:
    body = f'{{"message": "{message}"}}'
    response = f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
    system = EtcdSystem(1)
    open_client = partial(EtcdClient, system.options, system.spellings)
    assert serve_once(lambda _: response, open_client, invoke("write", 7, key=1)).type == outcome


def test_unconfirmed_rabbitmq_publish_is_indeterminate_unless_returned() -> None:
    exceptions = pytest.importorskip("aio_pika.exceptions")
    frames = pytest.importorskip("pamqp.commands").Basic

    def classify(error: BaseException) -> tuple[str, str]:
        completion = classify_error(invoke("enqueue", 1, key=1), error)
        return completion.type, completion.error[0]

    returned = frames.Return(312, "NO_ROUTE", "", "q1")
    publish_error = exceptions.PublishError(SimpleNamespace(delivery=returned), returned)
    assert classify(publish_error) == ("fail", "refused")
    assert classify(exceptions.DeliveryError(None, frames.Nack(1))) == ("info", "refused")
    assert classify(exceptions.ChannelInvalidStateError("closed")) == ("info", "connection-lost")
    assert classify(ConnectionResetError()) == ("info", "connection-lost")
