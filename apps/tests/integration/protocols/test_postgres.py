"""Real PostgreSQL clients cannot tell an injected error from one that a rival session causes."""

import asyncio
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import asyncpg
import psycopg
import pytest

from apps.tests.support.conversations import ErrorChooser, Transcript, decoding_proxy
from tests.support.live.sql_servers import SqlServer, start_postgres, wait_until
from weaklink.apps.intercept.protocols.decoder import Request

pytestmark = [
    pytest.mark.live,
    pytest.mark.xdist_group("postgres"),  # Start the server only once.
]
URL = "postgresql://postgres@127.0.0.1:{}/postgres"
UPDATE_A = "update a set n = n + 1"
UPDATE_B = "update b set n = n + 1"
READ = "select n from a union all select n from b"
Runner = Callable[[Sequence[str], ErrorChooser], Any]
Connection = psycopg.Connection[Any]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SqlServer]:
    with start_postgres(tmp_path_factory.mktemp("postgres")) as started:
        yield started


@pytest.fixture(autouse=True)
def rival(server: SqlServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[Connection]:
    monkeypatch.setattr(Transcript, "allows_queries", True)
    with psycopg.connect(URL.format(server.port), autocommit=True) as connection:
        connection.execute("create table a as select 0 n; create table b as select 0 n")
        yield connection
        connection.execute("drop table a, b; alter database postgres reset all")


def run_psycopg(url: str, statements: Sequence[str]) -> Iterator[object]:
    with psycopg.connect(url, autocommit=True) as connection:
        for sql in statements:
            try:
                cursor = connection.execute(sql)
                yield [row[0] for row in cursor] if cursor.description else []
            except psycopg.Error as error:
                yield f"{error.sqlstate} {type(error)} {connection.info.transaction_status}"


async def run_asyncpg(url: str, statements: Sequence[str]) -> list[object]:
    connection = await asyncpg.connect(url, statement_cache_size=0)
    results: list[object] = []
    for sql in statements:
        try:
            results.append([row[0] for row in await connection.fetch(sql)])
        except asyncpg.PostgresError as error:
            results.append(f"{error.sqlstate} {type(error)} {connection.is_in_transaction()}")
    await connection.close()
    return results


@pytest.fixture(params=["psycopg", "asyncpg", "node"])
def run(request: pytest.FixtureRequest, server: SqlServer, run_node: Callable[..., Any]) -> Runner:
    def run_statements(statements: Sequence[str], choose_error: ErrorChooser) -> Any:
        with decoding_proxy(server.port, choose_error) as (port, transcripts):
            if request.param == "node":
                results = run_node("sql.js", URL.format(port), *statements)
            elif request.param == "asyncpg":
                results = asyncio.run(run_asyncpg(URL.format(port), statements))
            else:
                results = list(run_psycopg(URL.format(port), statements))
        assert [transcript.connection.stop_reason for transcript in transcripts] == [""]
        return results

    return run_statements


def inject(label: str, error: str) -> ErrorChooser:
    return lambda request: error if request.label == label and error in request.errors else ""


def before(label: str, action: Callable[[], object]) -> ErrorChooser:
    def observe(request: Request) -> str:
        if request.label == label:
            action()
        return ""

    return observe


def test_labels_agree_with_the_log(run: Runner, server: SqlServer) -> None:
    labels = []
    start = len(server.statement_log.read_text())

    def collect(request: Request) -> str:
        labels.append(request.label.partition(" of ")[0].lower())
        return ""

    run(["begin", "insert into a values (1)", UPDATE_B, "commit", "delete from b"], collect)
    log = server.statement_log.read_text()[start:]
    pattern = r"(?m)LOG:  (?:statement|execute (?!weaklink)\S+): (.*?)(?: values| set|$)"
    assert labels == ["connect", *re.findall(pattern, log)]


@pytest.mark.parametrize("recovery", ["commit", "rollback to s"])
def test_deadlock(run: Runner, rival: Connection, server: SqlServer, recovery: str) -> None:
    def lock_in_reverse() -> None:
        sql = f"begin; set deadlock_timeout = '1h'; {UPDATE_B}; {UPDATE_A}; rollback"
        rival.pgconn.send_query(sql.encode())
        with psycopg.connect(URL.format(server.port)) as monitor:
            wait_until(lambda: monitor.execute("select from pg_locks where not granted").rowcount)

    script = ["begin", UPDATE_A, "savepoint s", UPDATE_B, READ, recovery, READ, "rollback"]
    real = run(script, before("UPDATE b", lock_in_reverse))
    while rival.pgconn.get_result():
        pass
    assert real[3].startswith("40P01")
    assert run(script, inject("UPDATE b", "deadlock")) == real


STRICT_DEFAULT = "set default_transaction_isolation = 'repeatable read'"


@pytest.mark.parametrize(
    ("default", "opening", "fails"),
    [
        ("read committed", ["begin"], False),
        ("read committed", ["begin isolation level repeatable read", "commit and chain"], True),
        ("read committed", ["begin", "set transaction_isolation = 'serializable'"], True),
        ("read committed", [STRICT_DEFAULT, "begin"], True),
        ("read committed", [STRICT_DEFAULT, "reset all", "begin"], False),
        ("read committed", ["begin", STRICT_DEFAULT, "rollback", "begin"], False),
        ("serializable", ["begin"], True),
        ("serializable", ["begin", "set transaction isolation level read committed"], False),
    ],
)
def test_serialization_failure_depends_on_the_level(
    run: Runner, rival: Connection, default: str, opening: list[str], fails: bool
) -> None:
    rival.execute(f"alter database postgres set default_transaction_isolation = '{default}'")
    script = [*opening, UPDATE_A, UPDATE_B, READ, "rollback"]
    real = run(script, before("UPDATE b", lambda: rival.execute("update b set n = n")))
    assert ("40001" in real[-3]) == fails
    assert run(script, inject("UPDATE b", "serialization-failure")) == real


def test_serialization_failure_at_commit(run: Runner, rival: Connection) -> None:
    begin = "begin isolation level serializable"
    label = "COMMIT of UPDATE a"
    script = [begin, READ, UPDATE_A, "commit", READ]
    write_skew = f"{begin}; {READ}; update b set n = n; commit"
    real = run(script, before(label, lambda: rival.execute(write_skew)))
    assert real[3].startswith("40001")
    assert run(script, inject(label, "serialization-failure")) == real


def test_read_only_outlasts_a_reset(run: Runner, rival: Connection) -> None:
    script = ["begin", READ, UPDATE_A, READ, "rollback", "discard all", UPDATE_B, "truncate a"]
    script += ["select n from a for update", "show transaction_read_only", READ]
    injected = run(script, inject("UPDATE a", "read-only"))
    rival.execute("alter database postgres set default_transaction_read_only = on")
    assert injected[6].startswith("25006")
    assert injected == run(script, lambda request: "")


def test_error_aborts_a_whole_pipeline(server: SqlServer) -> None:
    with (
        decoding_proxy(server.port, inject("UPDATE b", "deadlock")) as (port, transcripts),
        psycopg.connect(URL.format(port), autocommit=True) as connection,
    ):
        with suppress(psycopg.errors.DeadlockDetected), connection.pipeline():
            for sql in (UPDATE_A, UPDATE_B, UPDATE_A):
                connection.execute(sql)
        assert connection.execute(READ).fetchall() == [(0,), (0,)]
    assert transcripts[0].events[-1] == ("end", "SELECT FROM a")


@pytest.mark.parametrize(("error", "code"), [("deadlock", "40P01"), ("read-only", "25006")])
def test_large_messages_are_streamed(server: SqlServer, error: str, code: str) -> None:
    text = "x" * 2_000_000
    script = [f"{UPDATE_A} -- {text}", f"select '{text}' from a", READ]
    with decoding_proxy(server.port, inject("UPDATE a", error)) as (port, transcripts):
        failure, *results = run_psycopg(URL.format(port), script)
    assert str(failure).startswith(code)
    assert results == [[text], [0, 0]]
    assert transcripts[0].connection.decoder


@pytest.mark.parametrize(
    "write",
    [
        f"rollback; {UPDATE_B}",
        f"begin read write; {UPDATE_B}; commit",
        f"select 1; commit; {UPDATE_B}",
        f"set transaction_read_only = off; {UPDATE_B}",
        f"reset transaction_read_only; {UPDATE_B}",
        f"do $$ begin commit; {UPDATE_B}; end $$",
    ],
)
def test_read_only_connection_cannot_write(
    server: SqlServer, rival: Connection, write: str
) -> None:
    with decoding_proxy(server.port, inject("UPDATE a", "read-only")) as (port, _):
        result = list(run_psycopg(URL.format(port), [UPDATE_A, write]))[1]
    assert "OperationalError" in str(result)
    assert rival.execute(READ).fetchall() == [(0,), (0,)]
