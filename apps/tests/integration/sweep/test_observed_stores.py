"""The observer reads real servers."""

import asyncio
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pymongo
import pytest
import redis

import weaklink
from tests.support.live.sql_servers import start_mariadb, start_postgres
from weaklink.apps.sweep.scenario.ports import StoreUnavailableError
from weaklink.apps.sweep.scenario.stores.discovery import StoreInventory, create_server_reader
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.apps.sweep.scenario.stores.observer import SKIPPED_SEQUENCE_VALUES, StoreObserver
from weaklink.apps.sweep.scenario.stores.tables import MAX_TABLE_ROWS, TableId
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.mysql.client import MySqlSession
from weaklink.systems.databases.sql.postgres.client import PostgresSession

pytestmark = pytest.mark.live


class Watcher:
    def __init__(self, runner: asyncio.Runner, observer: StoreObserver) -> None:
        self.run = runner.run
        self.observer = observer
        self.snapshot = self.run(observer.take_snapshot())

    def poll(self) -> dict[str, Any]:
        """Return the rows that changed since the last call, or their number if they are omitted."""
        before = self.snapshot
        self.snapshot = self.run(self.observer.take_snapshot())
        return {
            f"{change.key.kind} {change.key.table}": [row.values for row in change.rows]
            or change.count
            for change in self.observer.compare(before, self.snapshot)
        }

    def is_cached(self) -> bool:
        snapshots = [self.run(self.observer.take_snapshot()).stores["db"] for _ in range(10)]
        return len(set(map(id, snapshots))) <= 5  # The server's housekeeping may write.


@contextmanager
def watch(url: str, *, is_private: bool = True) -> Iterator[Watcher]:
    reader = create_server_reader(url, ["k:*"], lambda _: False)
    assert reader
    inventory = StoreInventory({"db": reader}, private_servers={"db"} if is_private else set())
    observer = StoreObserver(inventory, IgnoreRules([]))
    with asyncio.Runner() as runner:
        try:
            yield Watcher(runner, observer)
        finally:
            runner.run(observer.close())


def assert_login_is_refused(url: str) -> None:
    with watch(url) as watcher:
        assert not watcher.observer.coverage.observed
        assert "valid login" in watcher.observer.coverage.failed[0][1]


@pytest.mark.parametrize("is_postgres", [True, False], ids=["postgres", "mariadb"])
def test_sql_server(is_postgres: bool, tmp_path: Path) -> None:
    start, session_class, template = (
        (start_postgres, PostgresSession, "postgresql://postgres@127.0.0.1:{}")
        if is_postgres
        else (start_mariadb, MySqlSession, "mysql://root@127.0.0.1:{}")
    )
    with (
        start(tmp_path) as server,
        watch(url := template.format(server.port)) as watcher,
        closing(watcher.run(session_class.connect(url, NodeAddress("", "", {})))) as session,
    ):

        def change(*statements: str) -> dict[str, Any]:
            for statement in statements:
                watcher.run(session.execute(statement))
            return watcher.poll()

        create_partitions = []
        if is_postgres:
            create_partitions.append(
                "create table b0 partition of s.b for values with (modulus 1, remainder 0)"
            )
        assert change(
            "create schema s",
            "create table s.a (id int primary key, t decimal(5, 2), at timestamp, data json)",
            "create table s.b (n int) partition by hash (n)",
            *create_partitions,
            """insert into s.a values (1, 1.5, now(), '{"x": 1}')""",
            "insert into s.b values (7), (7)",
        ) == {
            "insert s.a": [{"id": 1, "t": 1.5, "at": "<now>", "data.x": 1}],
            "insert s.b": [{"n": 7}, {"n": 7}],
        }
        assert watcher.is_cached()
        unchanged = watcher.snapshot.stores["db"][TableId("s.b")]
        assert change("begin", "update s.a set t = t + 1, at = now()") == {}
        assert change("commit") == {"update s.a": [{"t": 2.5}]}
        assert watcher.snapshot.stores["db"][TableId("s.b")] is unchanged
        assert change("alter table s.a add c int default 4") == {"update s.a": [{"c": 4}]}
        assert change("truncate s.b") == {"delete s.b": [{"n": 7}, {"n": 7}]}

        lock = "lock table s.a" if is_postgres else "lock table s.a write"
        with pytest.raises(StoreUnavailableError, match=r"(?i)lock"):
            change("insert into s.b values (1)", "begin", lock)
        assert change("commit" if is_postgres else "unlock tables") == {"insert s.b": [{"n": 1}]}

        numbers = "generate_series(1, {})" if is_postgres else "s.seq_1_to_{}"
        fill = f"insert into s.b select * from {numbers.format(MAX_TABLE_ROWS)}"
        assert change(fill) == {"insert s.b": MAX_TABLE_ROWS}
        assert change("delete from s.b where n = 9") == {"delete s.b": 1}
        assert change("insert into s.b values (9)") == {"insert s.b": 1}
        assert watcher.observer.coverage.oversized == ("db.s.b",)

        change("create table s.ids (id serial, n int)", "create sequence s.numbers")
        number = "nextval('s.numbers')" if is_postgres else "nextval(s.numbers)"
        insert = f"insert into s.ids (n) values ({number})"
        guest = "guest" if is_postgres else "guest@127.0.0.1"
        change(f"create user {guest}", f"grant select on s.ids to {guest}")
        if is_postgres:
            guest_url = url.replace("postgres@", "guest@") + "/postgres"
        else:
            guest_url = url.replace("root@", "guest@")
        with watch(url, is_private=False) as outside, watch(guest_url) as unprivileged:
            outside.run(outside.observer.advance_sequences())
            unprivileged.run(unprivileged.observer.advance_sequences())
        assert change(insert) == {"insert s.ids": [{"id": 1, "n": 1}]}
        watcher.run(watcher.observer.advance_sequences())
        expected = 2 + SKIPPED_SEQUENCE_VALUES
        assert change(insert) == {"insert s.ids": [{"id": expected, "n": expected}]}

        change("create database other")
        with closing(
            watcher.run(session_class.connect(f"{url}/other", NodeAddress("", "", {})))
        ) as other:
            watcher.run(other.execute("create table c as select 1 as n"))
        assert watcher.poll() == {"insert other.c": [{"n": 1}]}
        assert change("drop database other") == {"delete other.c": [{"n": 1}]}
        assert_login_is_refused(url.replace("@", "x:y@"))


def test_mysql_login_is_reported_unless_it_can_read_every_database(tmp_path: Path) -> None:
    with (
        start_mariadb(tmp_path) as server,
        watch(url := f"mysql://root@127.0.0.1:{server.port}") as root,
        closing(root.run(MySqlSession.connect(url, NodeAddress("", "", {})))) as session,
    ):
        for scope in ("shop.*", "mysql.*", "*.*"):
            root.run(session.execute(f"grant select on {scope} to u@127.0.0.1 identified by 'p'"))
            with watch(url.replace("root", "u:p")) as watcher:
                assert bool(watcher.observer.coverage.failed) == (scope != "*.*")


@pytest.mark.real
@pytest.mark.parametrize(
    "database",
    [
        pytest.param(name, marks=pytest.mark.needs(f"system: {name}"))
        for name in ("mariadb", "galera")
    ],
)
def test_builtin_mariadb_hides_no_table_and_needs_a_password(database: str) -> None:
    with (
        weaklink.start({"system": {"services": {"db": database}}}) as cluster,
        watch(cluster.url("db")) as watcher,
    ):
        assert not watcher.observer.coverage.failed
        assert_login_is_refused("mysql://root@" + cluster.url("db").partition("@")[2])


@pytest.mark.needs("system: redis")
def test_redis() -> None:
    with (
        weaklink.start({"system": {"services": {"db": {"redis": {}}}}}) as cluster,
        watch(url := cluster.url("db")) as watcher,
        redis.Redis.from_url(url.removesuffix("/0"), db=3) as client,
    ):
        for command in (
            "INCR k:n",
            "RPUSH k:l a",
            "HINCRBY k:h f 1",
            "ZINCRBY k:z 1.5 m",
            "SET x 1",
        ) * 2:
            client.execute_command(*command.split())
        client.xadd("k:s", {"a": "b"}, "1-1")
        assert watcher.poll()["insert k:*"] == [
            {"name": "k:n", "value": 2},
            {"name": "k:h", "member": "f", "value": 2},
            *[{"name": "k:l", "member": "a"}] * 2,
            {"name": "k:z", "member": "m", "value": 3},
            {"name": "k:s", "member": "1-1", "value.a": "b"},
        ]
        assert watcher.is_cached()
        client.incr("k:n")
        client.set("k:session:abc", "def")
        client.client_kill_filter(_type="normal")
        assert watcher.poll() == {
            "update k:*": [{"value": 3}],
            "insert k:*": [{"secret_name": "<secret>", "secret_value": "<secret>"}],
        }
        assert_login_is_refused(url.replace("@", "x@"))


@pytest.mark.needs("system: mongodb")
def test_mongodb() -> None:
    with (
        weaklink.start({"system": {"services": {"db": {"mongodb": {}}}}}) as cluster,
        watch(url := cluster.url("db")) as watcher,
        pymongo.MongoClient[Any](url) as client,
    ):
        orders = client.shop.orders
        orders.insert_one({"_id": 1, "a": {"n": 1}})
        assert watcher.poll() == {"insert shop.orders": [{"_id": 1, "a.n": 1}]}
        assert watcher.is_cached()
        orders.find_one_and_update({}, {"$inc": {"a.n": 1}})
        assert watcher.poll() == {"update shop.orders": [{"a.n": 2}]}
        with client.start_session() as session, session.start_transaction():
            orders.update_one({}, {"$inc": {"a.n": 1}}, session=session)
            assert watcher.poll() == {}
        assert watcher.poll() == {"update shop.orders": [{"a.n": 3}]}
        orders.aggregate([{"$out": "copy"}])
        assert list(watcher.poll()) == ["insert shop.copy"]
        client.shop.copy.drop()
        assert list(watcher.poll()) == ["delete shop.copy"]
        assert_login_is_refused(url.replace("//", "//x:y@"))


@pytest.mark.needs("system: mariadb")
def test_myisam_table_is_read_after_a_crash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    setup = [
        "create table words (text varchar(20), fulltext (text)) engine = MyISAM",
        "insert into words values ('hello')",
    ]
    with weaklink.start({"system": {"services": {"db": {"mariadb": {"setup": setup}}}}}) as cluster:
        cluster.kill("db").heal()
        with watch(cluster.url("db")) as watcher:
            assert watcher.snapshot.stores["db"][TableId("words")].count == 1
