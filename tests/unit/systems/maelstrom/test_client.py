"""Tests for the requests of Maelstrom clients and their handling of responses."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec import UNSET

from tests.support.options import build_workload
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.state_machine import CompleteOp, Send
from weaklink.systems.maelstrom.system import MaelstromOptions, MaelstromSystem
from weaklink.workloads import MAELSTROM_PREFIX, REGISTRY


def make_client(workload: str) -> Any:
    built = build_workload(REGISTRY[MAELSTROM_PREFIX + workload], nodes=("n0", "n1"), rng=Random(0))
    assert built.wrap_client is not None
    return built.wrap_client(
        MaelstromSystem(2, MaelstromOptions(bin="x")).client("c0", "n0", Random(0)), "c0", Random(0)
    )


def run_op(client: Any, op: Op, *responses: dict[str, Any]) -> tuple[list[dict[str, Any]], Op]:
    """Run `op`, replying to each request with the next of `responses`.

    Returns the request bodies without their `msg_id`, and the completion.
    """
    sent: list[dict[str, Any]] = []
    effects = list(client.invoke(op, 0))
    for response in responses:
        (request,) = [effect.message for effect in effects if isinstance(effect, Send)]
        sent.append(request)
        effects = list(client.receive("n0", {"in_reply_to": request["msg_id"], **response}, 1))
    (completion,) = [effect.op for effect in effects if isinstance(effect, CompleteOp)]
    return [{k: v for k, v in body.items() if k != "msg_id"} for body in sent], completion


@pytest.mark.parametrize(
    ("workload", "op", "request_", "response", "value"),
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
def test_request_and_response_follow_maelstrom_protocol(
    workload: str, op: Op, request_: Any, response: Any, value: Any
) -> None:
    sent, completion = run_op(make_client(workload), op, {"type": f"{op.f}_ok", **response})
    assert sent == [{"type": op.f, **request_}]
    assert (completion.type, completion.value, completion.node) == ("ok", value, "n0")


@pytest.mark.parametrize(
    ("code", "outcome"),
    [(0, "info"), (13, "info"), (1000, "info")]
    + [(code, "fail") for code in (1, 10, 11, 12, 14, 20, 21, 22, 30)],
)
def test_error_code_maps_to_definite_or_indeterminate_outcome(code: int, outcome: str) -> None:
    error = {"type": "error", "code": code, "text": "no"}
    _, completion = run_op(make_client("lin-kv"), invoke("write", 5, key=1), error)
    assert (completion.type, completion.error) == (outcome, [code, "no"])


def test_read_of_missing_key_returns_none() -> None:
    _, completion = run_op(
        make_client("lin-kv"), invoke("read", key=1), {"type": "error", "code": 20}
    )
    assert (completion.type, completion.value, completion.error) == ("ok", None, UNSET)


@pytest.mark.parametrize(
    ("workload", "op", "response", "message"),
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
def test_malformed_response_error_describes_the_problem(
    workload: str, op: Op, response: dict[str, Any], message: str
) -> None:
    _, completion = run_op(make_client(workload), op, response)
    assert (completion.type, completion.error[0]) == ("fail", "malformed")
    assert message in completion.error[1]


def test_malformed_response_to_write_is_indeterminate() -> None:
    _, completion = run_op(make_client("lin-kv"), invoke("write", 5, key=1), {"type": "ok"})
    assert completion.type == "info"


def test_kafka_client_resumes_from_offset_and_commits() -> None:
    client = make_client("kafka")
    offsets = {"type": "list_committed_offsets_ok", "offsets": {"1": 4}}
    run_op(client, invoke("assign", ["1", "2"]), offsets)
    committed = {"type": "commit_offsets_ok"}
    polled = {"type": "poll_ok", "msgs": {"1": [[4, "a"], [6, "b"]]}}
    sent, completion = run_op(client, invoke("poll", [["poll"]]), polled, committed)
    assert sent == [
        {"type": "poll", "offsets": {"1": 4, "2": 0}},
        {"type": "commit_offsets", "offsets": {"1": 6}},
    ]
    assert completion.value == [["poll", {"1": [[4, "a"], [6, "b"]]}]]
    sent, completion = run_op(client, invoke("poll", [["poll"]]), {"type": "poll_ok", "msgs": {}})
    assert sent == [{"type": "poll", "offsets": {"1": 7, "2": 0}}]
    assert completion.value == [["poll", {}]]
