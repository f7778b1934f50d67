"""The labels of requests, and the forwarding of connections that no fault affects."""

from __future__ import annotations

import random

import pytest

from weaklink.harness.contracts.steps import StepEvent, StepReached, StepTracking
from weaklink.harness.injection.step_interceptor import StepTracker

STARTUP = b"\0\0\0\x08\0\x03\0\0"
SSL_REQUEST = b"\0\0\0\x08\x04\xd2\x16\x2f"
NULL = b"\xff" * 4


def message(kind: str, *parts: str) -> bytes:
    body = "".join(f"{part}\0" for part in parts).encode()
    return kind.encode() + (len(body) + 4).to_bytes(4) + body


def command(*words: str) -> bytes:
    return "".join([f"*{len(words)}\r\n", *(f"${len(it)}\r\n{it}\r\n" for it in words)]).encode()


def observe(*exchanges: bytes | tuple[bytes, bytes]) -> list[StepEvent]:
    """Return the reported steps of a connection with these requests, or requests and replies."""
    reports: list[StepEvent | StepReached] = []
    tracker = StepTracker(StepTracking({}), reports.append)
    tracker.start()
    interceptor = tracker.create_interceptor(("a", "b"), lambda: None)
    for exchange in exchanges:
        request, reply = exchange if isinstance(exchange, tuple) else (exchange, b"reply")
        assert interceptor.on_client_data(request).to_server == request
        assert interceptor.on_server_data(reply).to_client == reply
    return [report for report in reports if isinstance(report, StepEvent)]


def label(*exchanges: bytes | tuple[bytes, bytes]) -> list[str]:
    return [f"{it.kind}: {it.step.request}" for it in observe(*exchanges) if not it.is_reply]


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"POST /v1/orders/17/pay?token=abc HTTP/1.1\r\n", "write: POST /v1/orders/*/pay"),
        (b"GET http://host/a/5e1c HTTP/1.0\r\n", "read: GET /a/*"),
        (command("lpush", "jobs:7", "payload"), "write: LPUSH jobs:*"),
        (command("AUTH", "password"), "setup: AUTH"),
        (command("EVALSHA", "e0e1f9fabfc9", "1", "lock", "a7"), "write: EVALSHA e0e1f9 lock"),
        (command("EVAL", "return 1", "0"), "write: EVAL e0e1f9"),
        (command("EVALSHA", "f00", "2", "q:1", "b", "ack", "id"), "write: EVALSHA f00 q:* ack"),
        (command("FCALL_RO", "peek", "1", "jobs"), "read: FCALL_RO peek jobs"),
        (command("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">"), "write: XREADGROUP s"),
        (command("MULTI") + command("GET", "a") + command("DEL", "b"), "write: DEL b"),
        (b"AMQP\0\0\x09\x01", "write: message 1"),
    ],
)
def test_request_label_has_no_values(data: bytes, expected: str) -> None:
    assert label(data) == [expected]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("insert into \"orders\" values ('update x')", "write: INSERT INTO orders"),
        ("insert into a values (1) on conflict do update set b = 1", "write: INSERT INTO a"),
        ("select * from jobs for update skip locked", "read: SELECT FROM jobs"),
        ("with t as (select 1) /* c */ delete from jobs", "write: DELETE FROM jobs"),
        ("select * from fetch_job(1)", "write: SELECT fetch_job()"),
        (
            "select pg_advisory_unlock_all(); reset all",
            "setup: SELECT pg_advisory_unlock_all(), RESET",
        ),
    ],
)
def test_statement_is_labeled_by_verb_and_table(sql: str, expected: str) -> None:
    prepared = message("P", "s", sql), message("B", "", "s")
    assert label(STARTUP, message("Q", sql))[1:] == label(STARTUP, *prepared)[1:] == [expected]


@pytest.mark.parametrize(
    ("tag", "expected"),
    [("UPDATE 1", "write: COMMIT of UPDATE jobs"), ("UPDATE 0", "setup: COMMIT")],
)
def test_commit_is_labeled_by_its_first_effective_write(tag: str, expected: str) -> None:
    update = message("Q", "update jobs set done = true"), message("C", tag)
    labels = label(
        (SSL_REQUEST, b"N"), STARTUP, message("Q", "BEGIN"), update, message("Q", "commit")
    )

    assert labels == ["setup: connect", "setup: BEGIN", "uncommitted-write: UPDATE jobs", expected]


@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        ([NULL, NULL], "setup: COMMIT"),
        ([b"\0\0\0\x017", NULL, NULL], "write: COMMIT of SELECT fetch_job()"),
        ([NULL], "write: COMMIT of SELECT fetch_job()"),
    ],
)
def test_row_of_nulls_is_an_idle_poll(columns: list[bytes], expected: str) -> None:
    body = len(columns).to_bytes(2) + b"".join(columns)
    reply = b"D" + (len(body) + 4).to_bytes(4) + body + message("C", "SELECT 1")
    fetch = message("Q", "select * from fetch_job()"), reply

    assert label(STARTUP, message("Q", "BEGIN"), fetch, message("Q", "COMMIT"))[-1] == expected


def test_commit_is_named_after_a_write_to_a_table_rather_than_an_earlier_lock() -> None:
    statements = (
        "BEGIN",
        "select pg_advisory_xact_lock(1)",
        "insert into seats values (1)",
        "COMMIT",
    )
    labels = label(STARTUP, *(message("Q", it) for it in statements))

    assert labels[-1] == "write: COMMIT of INSERT INTO seats"


def test_idle_polls_are_not_counted_as_replies() -> None:
    poll = command("BLPOP", "jobs", "1")
    events = observe((poll, b"*-1\r\n"), (poll, b"*-1\r\n"), (poll, command("jobs", "7")))

    assert [it.occurrence for it in events if not it.is_reply] == [1, 2, 3]
    assert [it.occurrence for it in events if it.is_reply] == [1]


def test_nil_reply_of_script_is_a_separate_step() -> None:
    call = command("EVALSHA", "f00", "0")
    replies = b"-NOSCRIPT No matching script\r\n", b"*0\r\n", b"$-1\r\n", b":1\r\n"
    events = observe(*((call, reply) for reply in replies))

    assert [(it.step.request, it.occurrence) for it in events if it.is_reply] == [
        ("EVALSHA f00 returning nil", 1),
        ("EVALSHA f00", 1),
    ]


@pytest.mark.parametrize("first", [STARTUP, SSL_REQUEST, command("PING"), b"GET / HTTP/1.1\r\n"])
def test_malformed_traffic_is_forwarded_unchanged(first: bytes) -> None:
    rng = random.Random(0)
    samples = [
        message("Q", "( ;"),
        message("B", "", "s"),
        command("XREAD", "STREAMS"),
        command("EVAL"),
        command("EVALSHA", "f00", "1", "key", "ack"),
    ]
    for _ in range(200):
        data = bytearray(rng.choice(samples) + rng.choice(samples))
        data[rng.randrange(len(data))] = rng.randrange(256)
        events = observe(first, bytes(data[: rng.randint(1, len(data))]))
        assert all(it.step.request.isprintable() for it in events)
