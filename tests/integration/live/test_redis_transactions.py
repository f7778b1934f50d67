"""Tests for transactions and WAIT in both Redis clients, against a real server."""

from __future__ import annotations

import asyncio
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.external_system import ExternalClient
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.redis.client import RedisSentinelClient
from weaklink.systems.databases.redis.server import RedisSystem
from weaklink.systems.programs.client_config import ClientOptions, make_client_factory

redis = pytest.importorskip("redis")
pytestmark = [pytest.mark.live, pytest.mark.needs("system: redis")]
both_clients = pytest.mark.parametrize("kind", ["built-in", "yaml"])

LIST_COMMANDS: Any = {"r": ["LRANGE", "t{key}", 0, -1], "append": ["RPUSH", "t{key}", "{value}"]}


@pytest.fixture
def server(tmp_path: Path) -> Iterator[NodeAddress]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout and any(b"Ready to accept" in line for line in process.stdout)
            yield NodeAddress("n1", "127.0.0.1", {"client": port})
        finally:
            process.kill()


def execute(server: NodeAddress, command: str) -> Any:
    with redis.Redis(server.address, server.ports["client"]) as connection:
        return connection.execute_command(*command.split())


def run_transactions(server: NodeAddress, kind: str, *txns: Any, wait: int = 0) -> list[Op]:
    async def run() -> list[Op]:
        spellings = RedisSystem(1).spellings
        client: ExternalClient = RedisSentinelClient("", server, spellings, wait=wait)
        if kind == "yaml":
            factory = make_client_factory(ClientOptions(redis={"txn": LIST_COMMANDS}))
            client = await factory.open(server)
        try:
            return [await client.invoke(invoke("txn", txn)) for txn in txns]
        finally:
            await client.close()

    return asyncio.run(run())


@both_clients
def test_transaction_reads_its_appends(server: NodeAddress, kind: str) -> None:
    appends = [["append", 1, 5], ["append", 1, 6]]
    (completion,) = run_transactions(server, kind, [*appends, ["r", 1, None]])
    assert (completion.type, completion.value) == ("ok", [*appends, ["r", 1, [5, 6]]])


def test_value_that_is_not_text_reaches_the_history(server: NodeAddress) -> None:
    execute(server, "SETBIT t1 0 1")
    (completion,) = run_transactions(server, "built-in", [["r", 1, None]])
    assert (completion.type, completion.value) == ("ok", [["r", 1, [r"\x80"]]])


def test_transaction_reads_registers(server: NodeAddress) -> None:
    txn = [["r", 1, None], ["w", 1, 5], ["r", 1, None]]
    (completion,) = run_transactions(server, "built-in", txn)
    assert completion.value == [["r", 1, None], ["w", 1, 5], ["r", 1, 5]]


@both_clients
def test_rejected_transaction_fails_and_does_not_affect_the_next(
    server: NodeAddress, kind: str
) -> None:
    execute(server, "CONFIG SET min-replicas-to-write 1")
    read = ["r", 1, None]
    rejected, following = run_transactions(server, kind, [read, ["append", 1, 5]], [read])
    assert (rejected.type, following.type) == ("fail", "ok")
    assert not following.value[0][2]


@both_clients
def test_transaction_that_ran_in_part_is_indeterminate(server: NodeAddress, kind: str) -> None:
    execute(server, "SADD t2 wrong-type")
    (completion,) = run_transactions(server, kind, [["append", 1, 5], ["append", 2, 6]])
    assert (completion.type, execute(server, "EXISTS t1")) == ("info", 1)


@both_clients
def test_nothing_runs_if_the_server_rejects_multi(server: NodeAddress, kind: str) -> None:
    execute(server, "ACL SETUSER default -multi")
    (completion,) = run_transactions(server, kind, [["append", 1, 5]])
    assert completion.type != "ok"
    assert not execute(server, "EXISTS t1")


def test_write_is_indeterminate_if_wait_fails(server: NodeAddress) -> None:
    execute(server, "ACL SETUSER default -wait")
    write, read = run_transactions(server, "built-in", [["w", 1, 5]], [["r", 1, None]], wait=1)
    assert (write.type, read.value) == ("info", [["r", 1, 5]])
