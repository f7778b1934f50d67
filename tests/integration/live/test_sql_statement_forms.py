"""Tests of the built-in SQL statements on real servers, in every form and at every level."""

import asyncio
import tempfile
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random
from typing import Any, get_args

import pytest

from tests.support.live.sql_servers import start_mariadb, start_postgres
from weaklink.harness.base.options import convert_options
from weaklink.harness.history.op import OK, invoke
from weaklink.harness.interfaces.external_system import ExternalClient
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.client import SqlClientFactory, SqlClientOptions
from weaklink.systems.databases.sql.options import SqlIsolation

pytestmark = pytest.mark.real

NODE = NodeAddress("n1", "127.0.0.1", {"client": 0})
SERVERS = {
    "postgres": (start_postgres, "postgresql://postgres@127.0.0.1:{}/postgres"),
    "mariadb": (start_mariadb, "mysql://root@127.0.0.1:{}/mysql"),
}
KEYS = 12


@pytest.fixture(scope="module", params=SERVERS)
def url(request: pytest.FixtureRequest) -> Iterator[str]:
    start, template = SERVERS[request.param]
    with tempfile.TemporaryDirectory() as directory, start(Path(directory)) as server:
        yield template.format(server.port)


def list_names(url: str, *steps: str) -> list[str]:
    """Return the spellings of these steps that work on the servers of this module."""
    return [
        spelling.name
        for step in SqlClientOptions(url=url).get_dialect().steps
        for spelling in step.spellings
        if step.name in steps and not spelling.since
    ]


async def open_clients(
    cleanup: AsyncExitStack, count: int, url: str, write: str, isolation: str
) -> list[ExternalClient]:
    """Open clients that write in one way, and take all ways for the other steps."""
    spellings = [write, *list_names(url, "table", "lookup", "read", "update", "delete")]
    if isolation != "read uncommitted":
        spellings.append("savepoints")
    dialect = SqlClientOptions(url=url).get_dialect()
    tables = [spelling.payload.name for spelling in dialect.table.spellings]
    setup = [f"drop table if exists {table}" for table in tables]
    options = {"url": url, "setup": setup, "spellings": spellings, "isolation": isolation}
    factory = SqlClientFactory(convert_options(SqlClientOptions, options))
    await factory.run_setup(NODE)
    clients = [await factory.open(NODE) for _ in range(count)]
    for client in clients:
        cleanup.push_async_callback(client.close)
    return clients


def test_one_client_sees_a_dictionary(url: str) -> None:
    async def main(form: str) -> None:
        rng = Random(0)
        model: dict[int, Any] = {}
        async with AsyncExitStack() as cleanup:
            (client,) = await open_clients(cleanup, 1, url, form, "repeatable read")
            for value in range(100):
                key = rng.randrange(KEYS)
                before = model.get(key)
                write: list[Any] = ["append" if key % 2 else "w", key, value]
                model[key] = [*(before or ()), value] if key % 2 else value
                if rng.random() < 0.3:
                    write = ["d", key, None]
                    model[key] = None
                read = ["r", key, None]
                completion = await client.invoke(invoke("txn", [read, write, read]))
                assert completion.value == [["r", key, before], write, ["r", key, model[key]]]

    for form in list_names(url, "write"):
        asyncio.run(main(form))


@pytest.mark.parametrize("isolation", get_args(SqlIsolation))
def test_racing_appends_apply_once_if_ok_and_never_otherwise(url: str, isolation: str) -> None:
    async def race(clients: list[ExternalClient], key: int, first_value: int) -> list[int]:
        completions = await asyncio.gather(
            *(
                client.invoke(invoke("txn", [["append", key, value]]))
                for value, client in enumerate(clients, first_value)
            )
        )
        errors = {op.error[0] for op in completions if op.type != OK}
        assert errors <= {"busy", "constraint-violated"}
        return [op.value[0][2] for op in completions if op.type == OK]

    async def main(form: str) -> None:
        async with AsyncExitStack() as cleanup:
            clients = await open_clients(cleanup, 4, url, form, isolation)
            for key in range(KEYS):
                committed = await race(clients, key, 10) + await race(clients, key, 20)
                read = await clients[0].invoke(invoke("read", key=key))
                assert sorted(read.value or []) == committed, form

    for form in list_names(url, "write"):
        if (form, isolation) != ("delete-insert", "read uncommitted"):
            asyncio.run(main(form))
