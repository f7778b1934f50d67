"""The labels of PostgreSQL's requests, and the matching of replies to them."""

import pytest

from apps.tests.support.conversations import Transcript

STARTUP = b"\0\0\0\x08\0\x03\0\0"
SSL_REQUEST = b"\0\0\0\x08\x04\xd2\x16\x2f"
IDLE = b"Z\0\0\0\5I"
IN_TRANSACTION = b"Z\0\0\0\5T"
NULL = b"\xff" * 4
BOUND = b"1\0\0\0\x042\0\0\0\x04"  # ParseComplete and BindComplete.


def message(kind: str, *parts: str) -> bytes:
    body = "".join(f"{part}\0" for part in parts).encode()
    return kind.encode() + (len(body) + 4).to_bytes(4) + body


def execute(sql: str) -> bytes:
    return message("P", "s", sql) + message("B", "", "s") + message("E", "")


def row(*columns: bytes) -> bytes:
    body = len(columns).to_bytes(2) + b"".join(columns)
    return b"D" + (len(body) + 4).to_bytes(4) + body


def converse(*turns: bytes) -> Transcript:
    """Connect, and decode the data that the client and the server send in turn."""
    transcript = Transcript().feed([(True, STARTUP), (False, IDLE)])
    transcript.events.clear()
    transcript.feed((index % 2 == 0, data) for index, data in enumerate(turns))
    assert transcript.connection.decoder, transcript.connection.stop_reason
    return transcript


def label(*turns: bytes) -> list[str]:
    return [f"{event[2]}: {event[1]}" for event in converse(*turns).events if event[0] == "request"]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("insert into \"orders\" values ('update x')", "write: INSERT INTO orders"),
        ("insert into a values (1) on conflict do update set b = 1", "write: INSERT INTO a"),
        ("select * from jobs for update skip locked", "read: SELECT FROM jobs"),
        ("with t as (select 1) /* c */ delete from jobs", "write: DELETE FROM jobs"),
        ("select * from fetch_job(1)", "write: SELECT fetch_job()"),
        ('select "from" x, extract(day from t) from "a"."b"', "read: SELECT FROM a.b"),
    ],
)
def test_statement_is_labeled_by_verb_and_table(sql: str, expected: str) -> None:
    assert label(message("Q", sql)) == label(execute(sql)) == [expected]


def test_query_is_named_after_its_most_important_statements() -> None:
    reset = message("Q", "select pg_advisory_unlock_all(); reset all")
    book = message("Q", "begin; select pg_advisory_xact_lock(1); insert into a values (1); commit")
    assert label(reset + book) == [
        "setup: SELECT pg_advisory_unlock_all(), RESET",
        "write: COMMIT of INSERT INTO a",
    ]


@pytest.mark.parametrize(
    ("sql", "rows", "tag", "expected"),
    [
        ("update jobs set a = 1", b"", "UPDATE 10", "write: COMMIT of UPDATE jobs"),
        ("update jobs set a = 1", b"", "UPDATE 0", "setup: COMMIT"),
        ("select * from f()", row(NULL, NULL), "SELECT 1", "setup: COMMIT"),
        ("select * from f()", row(bytes(4), NULL, NULL), "SELECT 1", "write: COMMIT of SELECT f()"),
        ("select * from f()", row(NULL), "SELECT 1", "write: COMMIT of SELECT f()"),
    ],
)
def test_commit_is_labeled_by_its_first_effective_write(
    sql: str, rows: bytes, tag: str, expected: str
) -> None:
    reply = BOUND + message("C", "BEGIN") + BOUND + rows + message("C", tag) + IN_TRANSACTION
    labels = label(execute("begin") + execute(sql) + message("S"), reply, message("Q", "commit"))
    assert labels[1].startswith("uncommitted-write")
    assert labels[2] == expected


def test_replies_are_matched_after_an_error_in_a_pipeline() -> None:
    a, b, c = (execute(f"delete from {table}") for table in "abc")
    replies = message("E", "SERROR", "C23503", "") + IDLE + BOUND + message("C", "DELETE 0") + IDLE
    events = converse(a + b + message("S") + c + message("S"), replies).events
    assert [event[1:] for event in events if event[0] == "reply"] == [
        ("DELETE FROM a", "23503", False),
        ("DELETE FROM c", "", True),
    ]


def test_accepted_encryption_is_reported_with_a_remedy() -> None:
    transcript = Transcript().feed([(True, SSL_REQUEST), (False, b"S")])
    assert "sslmode=disable" in transcript.connection.stop_reason
    assert transcript.to_client == b"S"


def test_reply_to_a_commit_is_not_empty() -> None:
    first = message("C", "BEGIN") + message("C", "DELETE 1") + IN_TRANSACTION
    turns = message("Q", "begin; delete from a"), first, message("Q", "end"), message("C", "COMMIT")
    assert converse(*turns).events[-1] == ("reply", "COMMIT of DELETE FROM a", "", False)


def test_notification_is_a_delivery_without_its_payload() -> None:
    transcript = converse().feed([(False, message("A", "\0\0\0\7jobs", "secret"))])
    assert transcript.events == [("reply", "deliver jobs", "", False), ("end", "deliver jobs")]
