"""Labels hide SQL's literals, and errors are offered only where a server could raise them."""

import pytest

from weaklink.apps.intercept.protocols.decoder import Request
from weaklink.apps.intercept.protocols.sql import Quoting, SqlSession, parse_statements

SECRET = "from zzz; zzz; update zzz"


def describe_last(sql: str, quoting: Quoting = Quoting.POSTGRES) -> Request:
    session = SqlSession(is_mysql=quoting is Quoting.MYSQL)
    return [session.describe([statement]) for statement in parse_statements(sql.encode(), quoting)][
        -1
    ]


@pytest.mark.parametrize(
    ("quoting", "template"),
    [
        (Quoting.POSTGRES, "'it''s %'"),
        (Quoting.POSTGRES, r"'\', '%'"),
        (Quoting.POSTGRES, r"E'\' %'"),
        (Quoting.POSTGRES, "e'a'\n'\\' %'"),
        (Quoting.POSTGRES, r"date'\', '%'"),
        (Quoting.POSTGRES, "$1, a$b$, $$ ' % $$"),
        (Quoting.POSTGRES, "$a$ $$ % $b$ % $a$"),
        (Quoting.POSTGRES, "/* ' /* % */ % */ '%' -- ' %\n"),
        (Quoting.POSTGRES, "\"it's\", a # '\n%'"),
        (Quoting.POSTGRES_WITH_BACKSLASHES, r"'\' %'"),
        (Quoting.MYSQL, r"'\' %\\', '%'"),
        (Quoting.MYSQL, r'"\" % "" %"'),
        (Quoting.MYSQL, "`it's`, 1--'\n%' # ' %\n"),
        (Quoting.MYSQL, "/*!50000 '*/ %' */ 2*/* % */3"),
        (Quoting.MYSQL_WITHOUT_BACKSLASHES, r"'\', '%'"),
    ],
)
def test_literal_reaches_no_label_wherever_it_is_cut(quoting: Quoting, template: str) -> None:
    sql = f"select {template.replace('%', SECRET)} from t".encode()
    assert [statement.label for statement in parse_statements(sql, quoting)] == ["SELECT FROM t"]
    for end in range(len(sql)):
        assert not any(
            "z" in statement.label.lower() for statement in parse_statements(sql[:end], quoting)
        )


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("insert ignore `shop`.`a` set n = 1", "write: INSERT INTO shop.a"),
        ("replace into a values (1)", "write: REPLACE INTO a"),
        ("delete x, y from a x join b y", "write: DELETE FROM a"),
        ("/*!40101 set names utf8 */", "setup: SET"),
        ("begin; update a set n = 1; begin", "write: COMMIT of UPDATE a"),
        ("begin; create table a (n int references b on update cascade)", "write: CREATE"),
    ],
)
def test_mysql_statement_is_labeled(sql: str, expected: str) -> None:
    request = describe_last(sql, Quoting.MYSQL)
    assert f"{request.kind}: {request.label}" == expected


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select * from a", ""),
        ("select f()", ""),
        ("create temp table z (n int); update z set n = 1", ""),
        ('create temporary table if not exists "z"(n int); select * from z for update', ""),
        ("select 1 into temp z; delete from Z", ""),
        ("create table pg_temp.z (n int); delete from z", ""),
        ("delete from pg_temp.z", ""),
        ("begin isolation level serializable; delete from pg_temp.z; commit", ""),
        ("create temp table z (n int); insert into a select * from z", "read-only"),
        ("insert into a values (1)", "read-only"),
        ("update a set n = 1", "deadlock read-only"),
        ("select * from a for update skip locked", "read-only"),
        ("begin; select pg_advisory_xact_lock(1)", ""),
        ("begin; delete from a; select pg_advisory_xact_lock(1)", "deadlock"),
        ("begin; delete from a; insert into b values (1)", "deadlock"),
        ("begin; delete from a; commit", ""),
        ("begin read only; delete from a", ""),
        ("begin isolation level repeatable read; insert into a values (1)", "read-only"),
        ("begin isolation level repeatable read; delete from a; commit", ""),
        ("begin isolation level serializable; delete from a; commit", "serialization-failure"),
        ("begin isolation level serializable; select * from a; commit", ""),
        ("begin isolation level serializable; commit; insert into a values (1)", "read-only"),
    ],
)
def test_error_is_offered_only_where_it_can_occur(sql: str, expected: str) -> None:
    assert " ".join(describe_last(sql).errors) == expected


@pytest.mark.parametrize(
    ("source", "can_wait"), [(b"", True), (b"select id from t where a in (", False)]
)
def test_subquery_that_is_cut_off_is_not_known_to_wait(source: bytes, can_wait: bool) -> None:
    sql = b"delete from t where id in (" + source + b"1, " * 22_000
    assert parse_statements(sql, Quoting.POSTGRES)[0].can_wait is can_wait
