"""Real MySQL clients cannot tell an injected error from one that MariaDB raises."""

import asyncio
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import asyncmy
import pytest

from apps.tests.support.conversations import ErrorChooser, decoding_proxy
from tests.support.live.sql_servers import SqlServer, start_mariadb, wait_until
from weaklink.apps.intercept.protocols.decoder import Request

pytestmark = [
    pytest.mark.live,
    pytest.mark.xdist_group("mariadb"),  # Start the server only once.
]
UPDATE_A = "update a set n = n + 1"
UPDATE_B = "update b set n = n + 1"
READ = "select n from a union all select n from b"
TABLES = [f"create or replace table {name} as select 0 n" for name in "abc"]
Runner = Callable[[Sequence[str], ErrorChooser], Any]
# PHP sends the types of parameters only with the first execution.
PHP_RETRY = """
$db = new mysqli("127.0.0.1", "app", "", "shop", $argv[1]);
$update = $db->prepare("update a set n = n + ? + length(?)");
$update->bind_param("ib", $amount, $blob);
foreach ([100, 20] as $amount) {
    $update->send_long_data(1, "abc");
    try { $update->execute(); } catch (mysqli_sql_exception $error) { echo $error->getCode(); }
}
"""


def run_asyncmy(port: int, statements: Sequence[str], user: str = "root", db: str = "shop") -> Any:
    async def run_statements() -> list[object]:
        results = list[object]()
        options = {"user": user, "database": db, "autocommit": True, "local_infile": True}
        async with asyncmy.connect(host="127.0.0.1", port=port, **options) as connection:
            for sql in statements:
                try:
                    async with connection.cursor() as cursor:
                        await cursor.execute(sql)
                        results.append([row[0] for row in await cursor.fetchall()])
                except asyncmy.errors.MySQLError as error:
                    results.append(f"{error.args[0]} {type(error)}")
        return results

    return asyncio.run(run_statements())


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SqlServer]:
    with start_mariadb(tmp_path_factory.mktemp("mariadb")) as started:
        setup = ["create database shop", "create user app", "grant all on shop.* to app"]
        run_asyncmy(started.port, setup, db="mysql")
        yield started


@pytest.fixture(autouse=True)
def reset_server(server: SqlServer) -> None:
    run_asyncmy(server.port, ["set global read_only = 0", *TABLES])


@pytest.fixture(params=["asyncmy", "node"])
def run(request: pytest.FixtureRequest, server: SqlServer, run_node: Callable[..., Any]) -> Runner:
    def run_statements(statements: Sequence[str], choose_error: ErrorChooser) -> Any:
        with decoding_proxy(server.port, choose_error) as (port, transcripts):
            if request.param == "node":
                results = run_node("sql.js", f"mysql://app@127.0.0.1:{port}/shop", *statements)
            else:
                results = run_asyncmy(port, statements, "app")
        assert [transcript.connection.stop_reason for transcript in transcripts] == [""]
        return results

    return run_statements


def inject_once(label: str, error: str) -> ErrorChooser:
    errors = iter([error])
    return lambda request: (
        next(errors, "") if request.label == label and error in request.errors else ""
    )


def test_labels_agree_with_the_log(run: Runner, server: SqlServer) -> None:
    labels = []
    start = len(server.statement_log.read_text())

    def collect(request: Request) -> str:
        labels.append(request.label.partition(" of ")[0].lower())
        return ""

    run(["begin", "insert into a values (1)", UPDATE_B, "commit", "delete from b"], collect)
    log = server.statement_log.read_text()[start:].lower()
    assert labels == [
        "connect",
        *re.findall(r"(?:query|execute)\t(set|.*?)(?: values| set|\n)", log),
    ]


@pytest.mark.parametrize("opening", ["begin", "set autocommit = 0"])
def test_deadlock(run: Runner, server: SqlServer, opening: str) -> None:
    def lock_in_reverse(request: Request) -> str:
        if request.label == "UPDATE b":  # InnoDB spares the larger transaction.
            rival = ["begin", *["insert into c values (1)"] * 9, UPDATE_B, UPDATE_A, "rollback"]
            pool.submit(run_asyncmy, server.port, rival)
            waits = "show status where variable_name = 'Innodb_row_lock_current_waits' and value"
            wait_until(lambda: run_asyncmy(server.port, [waits])[0])
        return ""

    script = [opening, UPDATE_A, "savepoint s", UPDATE_B, "select @@in_transaction", READ]
    script += ["rollback to s", UPDATE_A, "rollback", READ]
    with ThreadPoolExecutor(1) as pool:
        real = run(script, lock_in_reverse)
    assert real[3].startswith("1213")
    run_asyncmy(server.port, TABLES)
    assert run(script, inject_once("UPDATE b", "deadlock")) == real


def test_read_only(run: Runner, server: SqlServer) -> None:
    script = ["begin", READ, UPDATE_A, "select @@in_transaction", "commit", UPDATE_B, "truncate a"]
    script += ["select n from a for update", "select n from a lock in share mode", READ]
    script += [f"set statement max_statement_time = 5 for {UPDATE_B}", "select max(n) from a"]
    injected = run(script, inject_once("UPDATE a", "read-only"))
    run_asyncmy(server.port, ["set global read_only = 1"])
    assert injected[5].startswith("1290")
    assert injected == run(script, lambda request: "")


@pytest.mark.skipif(not shutil.which("php"), reason="needs php-cli and php-mysql")
def test_prepared_statement_is_usable_after_its_first_execution_fails(server: SqlServer) -> None:
    with decoding_proxy(server.port, inject_once("UPDATE a", "deadlock")) as (port, _):
        assert subprocess.check_output(["php", "-r", PHP_RETRY, str(port)]) == b"1213"
    assert run_asyncmy(server.port, [READ]) == [[23, 0]]


def test_messages_of_several_packets_are_streamed(server: SqlServer, tmp_path: Path) -> None:
    text = "x" * 17_000_000
    path = tmp_path / "rows"
    path.write_text("7\n")
    script = [f"{UPDATE_A} -- {text}", f"select repeat('x', {len(text)})"]
    script += [f"load data local infile '{path}' into table b", READ]
    with decoding_proxy(server.port, inject_once("UPDATE a", "deadlock")) as (port, transcripts):
        failure, *results = run_asyncmy(port, script)
    assert failure.startswith("1213")
    assert results == [[text], [], [0, 0, 7]]
    assert transcripts[0].events[-1] == ("end", "SELECT FROM a")


@pytest.mark.parametrize(
    "write",
    [
        f"execute immediate '{UPDATE_B}'",
        f"begin not atomic {UPDATE_B}; end",
        "select bump() from a",
        "set @n = 1 + bump()",
        "do bump()",
    ],
)
def test_read_only_connection_cannot_write(server: SqlServer, write: str) -> None:
    function = f"create or replace function bump() returns int begin {UPDATE_B}; return 1; end"
    assert run_asyncmy(server.port, [function]) == [[]]
    with decoding_proxy(server.port, inject_once("UPDATE a", "read-only")) as (port, _):
        assert run_asyncmy(port, [UPDATE_A, write])[1].startswith(("1290", "2013"))
    assert run_asyncmy(server.port, [READ]) == [[0, 0]]
