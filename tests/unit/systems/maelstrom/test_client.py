"""What a client of Maelstrom's workloads asks, and what it makes of the answer."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec import UNSET

from tests.support.options import build_workload
from weaklink.harness.contracts.state_machine import Complete, Send
from weaklink.harness.history.op import Op, invoke
from weaklink.systems.maelstrom.system import Maelstrom, MaelstromOptions
from weaklink.workloads.maelstrom import MAELSTROM


def client(workload: str) -> Any:
    made = build_workload(MAELSTROM[workload], nodes=("n0", "n1"), rng=Random(0))
    assert made.wrap is not None
    return made.wrap(
        Maelstrom(2, MaelstromOptions(bin="x")).client("c0", "n0", Random(0)), "c0", Random(0)
    )


def told(core: Any, op: Op, *answers: dict[str, Any]) -> tuple[list[dict[str, Any]], Op]:
    """The bodies that were sent, each answered by the next of `answers`, and the completion."""
    sent: list[dict[str, Any]] = []
    effects = list(core.invoke(op, 0))
    for answer in answers:
        (request,) = [effect.message for effect in effects if isinstance(effect, Send)]
        sent.append(request)
        effects = list(core.receive("n0", {"in_reply_to": request["msg_id"], **answer}, 1))
    (done,) = [effect.op for effect in effects if isinstance(effect, Complete)]
    return [{k: v for k, v in body.items() if k != "msg_id"} for body in sent], done


@pytest.mark.parametrize(
    ("workload", "op", "request_", "answer", "value"),
    [
        ("echo", invoke("echo", "a"), {"echo": "a"}, {"echo": "b"}, "b"),
        ("unique-ids", invoke("generate"), {}, {"id": [1]}, [1]),
        ("broadcast", invoke("broadcast", 1), {"message": 1}, {}, 1),
        ("broadcast", invoke("read"), {}, {"messages": [1]}, [1]),
        ("g-set", invoke("add", 1), {"element": 1}, {}, 1),
        ("g-set", invoke("read"), {}, {"value": [1]}, [1]),
        ("pn-counter", invoke("add", -1), {"delta": -1}, {}, -1),
        ("g-counter", invoke("read"), {}, {"value": 7}, 7),
        ("lin-kv", invoke("read", key=1), {"key": 1}, {"value": 7}, 7),
        ("lin-kv", invoke("write", 5, key=1), {"key": 1, "value": 5}, {}, 5),
        ("lin-kv", invoke("cas", (1, 2), key=1), {"key": 1, "from": 1, "to": 2}, {}, (1, 2)),
        (
            "txn-rw-register",
            invoke("txn", [["r", 1, None]]),
            {"txn": [["r", 1, None]]},
            {"txn": [["r", 1, 5]]},
            [["r", 1, 5]],
        ),
    ],
)
def test_request_and_answer_are_those_of_maelstrom(
    workload: str, op: Op, request_: Any, answer: Any, value: Any
) -> None:
    sent, done = told(client(workload), op, {"type": f"{op.f}_ok", **answer})
    assert sent == [{"type": op.f, **request_}]
    assert (done.type, done.value, done.node) == ("ok", value, "n0")


@pytest.mark.parametrize(
    ("code", "outcome"),
    [(0, "info"), (13, "info"), (1000, "info")]
    + [(code, "fail") for code in (1, 10, 11, 12, 14, 20, 21, 22, 30)],
)
def test_error_is_as_definite_as_maelstrom_says(code: int, outcome: str) -> None:
    error = {"type": "error", "code": code, "text": "no"}
    _, done = told(client("lin-kv"), invoke("write", 5, key=1), error)
    assert (done.type, done.error) == (outcome, [code, "no"])


def test_read_of_a_key_that_is_not_there_finds_nothing() -> None:
    _, done = told(client("lin-kv"), invoke("read", key=1), {"type": "error", "code": 20})
    assert (done.type, done.value, done.error) == ("ok", None, UNSET)


@pytest.mark.parametrize(
    ("workload", "op", "answer", "said"),
    [
        ("lin-kv", invoke("read", key=1), {"type": "ok"}, "its type should be 'read_ok'"),
        ("lin-kv", invoke("read", key=1), {"type": "read_ok"}, "it lacks 'value'"),
        ("g-counter", invoke("read"), {"type": "read_ok", "value": "7"}, "Expected `int`"),
        (
            "broadcast",
            invoke("read"),
            {"type": "read_ok", "messages": 7},
            "Expected `array | null`",
        ),
        (
            "kafka",
            invoke("poll", [["poll"]]),
            {"type": "poll_ok", "msgs": {"1": [[0]]}},
            "length 2",
        ),
    ],
)
def test_malformed_answer_says_what_is_wrong(
    workload: str, op: Op, answer: dict[str, Any], said: str
) -> None:
    _, done = told(client(workload), op, answer)
    assert (done.type, done.error[0]) == ("fail", "malformed")
    assert said in done.error[1]


def test_nobody_knows_what_a_malformed_answer_to_a_write_means() -> None:
    _, done = told(client("lin-kv"), invoke("write", 5, key=1), {"type": "ok"})
    assert done.type == "info"


def test_kafka_client_goes_on_where_it_stopped_and_commits() -> None:
    core = client("kafka")
    offsets = {"type": "list_committed_offsets_ok", "offsets": {"1": 4}}
    told(core, invoke("assign", ["1", "2"]), offsets)
    committed = {"type": "commit_offsets_ok"}
    found = {"type": "poll_ok", "msgs": {"1": [[4, "a"], [6, "b"]]}}
    sent, done = told(core, invoke("poll", [["poll"]]), found, committed)
    assert sent == [
        {"type": "poll", "offsets": {"1": 4, "2": 0}},
        {"type": "commit_offsets", "offsets": {"1": 6}},
    ]
    assert done.value == [["poll", {"1": [[4, "a"], [6, "b"]]}]]
    sent, done = told(core, invoke("poll", [["poll"]]), {"type": "poll_ok", "msgs": {}})
    assert sent == [{"type": "poll", "offsets": {"1": 7, "2": 0}}]
    assert done.value == [["poll", {}]]
