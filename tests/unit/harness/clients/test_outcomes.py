"""What each client records for each status and error, whether or not the server applied it."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

import weaklink
from tests.support.builders.programs import client_options, make_program, option_errors
from weaklink.harness.clients.kafka import (
    KafkaClientFactory,
    KafkaClientOptions,
    KafkaProtocolClient,
)
from weaklink.harness.clients.outcome import ClassifyingClient
from weaklink.harness.clients.served import classify_outcome, identify_error
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, invoke, ok
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.programs.client_config import make_client_factory

READ = invoke("read", process=0, key=1)
WRITE = invoke("write", 7, process=0, key=1)
CAS = invoke("cas", (5, 7), process=0, key=1)
DEQUEUE = invoke("dequeue", process=0, key=1)
ACQUIRE = invoke("acquire", process=0, key=1)
OPERATIONS = ("write", "cas", "dequeue", "acquire")
REQUESTS: dict[str, Any] = {
    "http": {"read": {"get": "/"}} | {f: {"post": "/"} for f in OPERATIONS},
    "redis": {f: [f] for f in ("read", *OPERATIONS)},
    "text": {f: {"send": f, "response": "OK {value}"} for f in ("read", *OPERATIONS)},
}
STATUSES = range(200, 600)
SUCCESSES = set(range(200, 300)) - {202, 206, 207}
# Each error of the Redis protocol, and whether a server can send it after a write.
REDIS_ERRORS = {
    "READONLY You can't write against a read only replica.": False,
    "LOADING Redis is loading the dataset in memory": False,
    "MASTERDOWN Link with MASTER is down": False,
    "NOREPLICAS Not enough good replicas to write.": False,
    "MISCONF Errors writing to the AOF file": False,
    "OOM command not allowed when used memory > 'maxmemory'.": False,
    "BUSY Redis is busy running a script.": False,
    "NOAUTH Authentication required.": False,
    "NOPERM No permissions to access a key": False,
    "NOSCRIPT No matching script.": False,
    "EXECABORT Transaction discarded because of previous errors.": False,
    "MOVED 1 127.0.0.1:7": False,
    "ASK 1 127.0.0.1:7": False,
    "TRYAGAIN Multiple keys request during rehashing of slot": False,
    "CLUSTERDOWN The cluster is down": False,
    "CROSSSLOT Keys in request don't hash to the same slot": False,
    "ERR unknown command 'write'": False,
    "ERR wrong number of arguments for 'set' command": False,
    "ERR Connection timed out": True,  # twemproxy
    "upstream failure": True,  # Envoy
    "ERR the server is READONLY now": True,
    "BUSYKEY Target key name already exists.": True,
    "OOM command not allowed script: 0a1b, on @user_script:2.": True,
    "WRONGTYPE Operation against a key holding the wrong kind of value": True,  # From `pcall`.
    "TIMEOUT no quorum": True,
    "": True,
}


def http(status: int, body: str = "") -> bytes:
    return f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def make_error(protocol: str, message: str) -> bytes:
    if protocol == "http":
        return http(400, message)
    return f"-{message}\r\n".encode() if protocol == "redis" else f"{message}\r\n".encode()


def run_all(client: dict[str, Any], op: Op, responses: Sequence[bytes]) -> list[Op]:
    """Invoke `op` until a server has sent each response. After an empty one, it disconnects."""
    pending = list(responses)
    handlers: list[Any] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handlers.append(asyncio.current_task())
        while await reader.read(1 << 16) and (response := pending.pop(0)):
            writer.write(response)
        writer.close()

    async def main() -> list[Op]:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            node = NodeAddress("n1", "127.0.0.1", {"client": server.sockets[0].getsockname()[1]})
            connected = await make_client_factory(client_options(**client)).open(node)
            completions = []
            while pending:
                completions.append(await connected.invoke(op))
            await connected.close()
            await asyncio.gather(*handlers)
            return completions

    return asyncio.run(main())


def run(protocol: str, op: Op, response: bytes, own: Any = None, **declarations: Any) -> Op:
    """Return the completion of `op`. `own` has further keys for its request."""
    requests = {op.f: REQUESTS[protocol][op.f] | own} if own else REQUESTS[protocol]
    [completion] = run_all({protocol: requests, **declarations}, op, [response])
    return completion


def is_accused(completion: Op, *, is_applied: bool) -> bool:
    """Return whether a register that held 5 fails its check after an update to 7."""
    first = invoke("write", 5, process=1, key=1)
    last = replace(READ, process=1)
    update = CAS if completion.f == "cas" else WRITE
    ops = [first, ok(first, 5), update, completion, last, ok(last, 7 if is_applied else 5)]
    history = History([replace(op, index=i, time=i) for i, op in enumerate(ops)])
    return weaklink.check(history, model="cas-register").verdict == "invalid"


@pytest.mark.parametrize("op", [WRITE, CAS, READ], ids=lambda op: op.f)
def test_only_a_final_success_status_is_definite(op: Op) -> None:
    completions = run_all({"http": REQUESTS["http"]}, op, [http(status) for status in STATUSES])
    otherwise = "fail" if op is READ else "info"
    assert {status: each.type for status, each in zip(STATUSES, completions, strict=True)} == {
        status: "ok" if status in SUCCESSES else otherwise for status in STATUSES
    }


@pytest.mark.parametrize("op", [WRITE, CAS], ids=lambda op: op.f)
def test_redis_error_is_definite_only_if_it_precedes_execution(op: Op) -> None:
    errors = [make_error("redis", message) for message in REDIS_ERRORS]
    completions = run_all({"redis": REQUESTS["redis"]}, op, errors)
    for (message, may_apply), completion in zip(REDIS_ERRORS.items(), completions, strict=True):
        assert completion.type == ("info" if may_apply else "fail"), message
        assert not classify_outcome(completion).is_served, message
        assert not is_accused(completion, is_applied=False), message


UNDECLARED = {
    "http": [http(status) for status in (202, 303, 307, *range(400, 432), 451, *range(500, 512))],
    "redis": [make_error("redis", message) for message, may in REDIS_ERRORS.items() if may],
    "text": [b"ERROR\r\n", b"FAIL busy\r\n", b"\r\n"],
}


@pytest.mark.parametrize("protocol", UNDECLARED)
@pytest.mark.parametrize("op", [WRITE, CAS], ids=lambda op: op.f)
def test_undeclared_error_accuses_no_server(protocol: str, op: Op) -> None:
    responses = [*UNDECLARED[protocol], b""]
    for completion in run_all({protocol: REQUESTS[protocol]}, op, responses):
        assert not is_accused(completion, is_applied=True), completion
        assert not is_accused(completion, is_applied=False), completion


@pytest.mark.parametrize("protocol", REQUESTS)
def test_declarations_mean_the_same_in_each_protocol(protocol: str) -> None:
    def complete(op: Op, message: str) -> Op:
        return run(
            protocol,
            op,
            make_error(protocol, message),
            mismatch_if={"contains": "differs"},
            unknown_if={"contains": "maybe"},
            fail_if={"contains": "NO"},
        )

    for op in (WRITE, CAS):
        refused = complete(op, "NO busy")
        assert is_accused(refused, is_applied=True) and not is_accused(refused, is_applied=False)
        assert complete(op, "NO maybe").type == complete(op, "other").type == "info"
    assert identify_error(complete(CAS, "NO busy")) == identify_error(complete(WRITE, "NO busy"))

    mismatch = complete(CAS, "NO differs")
    assert mismatch.code == "precondition-failed" and classify_outcome(mismatch).is_served
    assert is_accused(mismatch, is_applied=False)  # The register did hold the old value.
    assert complete(ACQUIRE, "differs").code == "busy"
    assert complete(WRITE, "differs").type == complete(DEQUEUE, "differs").type == "info"


@pytest.mark.parametrize(
    ("protocol", "response", "keys"),
    [
        ("http", http(503), {"own": {"fail_on": 503}}),
        ("http", http(429), {"fail_if": {"status": "4xx"}}),
        ("http", http(200, "busy"), {"own": {"fail_if": {"equals": "busy"}}}),
        ("text", b"FAIL busy\r\n", {"own": {"fail_on": "FAIL {reason}"}}),
        ("text", b"FAIL busy\r\n", {"fail_if": {"contains": "FAIL"}}),
        ("redis", b"-NOLEADER yet\r\n", {"fail_if": {"path": "code", "equals": "NOLEADER"}}),
    ],
)
@pytest.mark.parametrize("op", [CAS, DEQUEUE], ids=lambda op: op.f)
def test_refusal_says_nothing_about_the_data(
    op: Op, protocol: str, response: bytes, keys: Any
) -> None:
    completion = run(protocol, op, response, **keys)
    assert completion.type == "fail" and completion.code not in ("precondition-failed", "empty")
    assert not classify_outcome(completion).is_served


@pytest.mark.parametrize(
    ("op", "status", "keys", "expected"),
    [
        (WRITE, 202, {"own": {"ok_on": 202}}, ("ok", True)),
        (WRITE, 303, {"ok_on": 303}, ("ok", True)),
        (READ, 303, {"ok_on": 303}, ("fail", False)),
        (READ, 404, {"own": {"not_found_on": 404}, "fail_if": {"status": "4xx"}}, ("ok", True)),
        (WRITE, 500, {"fail_if": {"status": "4xx"}}, ("info", False)),
        (CAS, 409, {}, ("info", True)),
        (CAS, 409, {"own": {"fail_on": 409}}, ("fail", True)),
        (ACQUIRE, 423, {"own": {"fail_on": [423, 503]}}, ("fail", True)),
        (ACQUIRE, 503, {"own": {"fail_on": [423, 503]}}, ("fail", False)),
    ],
)
def test_status_decides_whether_a_request_was_served(
    op: Op, status: int, keys: Any, expected: tuple[str, bool]
) -> None:
    completion = run("http", op, http(status), **keys)
    assert (completion.type, classify_outcome(completion).is_served) == expected


@pytest.mark.parametrize(("protocol", "success"), [("http", http(200)), ("text", b"OK 7\r\n")])
def test_refusal_of_a_later_request_leaves_the_outcome_unknown(
    protocol: str, success: bytes
) -> None:
    client = {protocol: {"write": [REQUESTS[protocol]["write"]] * 2}, "fail_if": {"equals": "NO"}}
    refusal = make_error(protocol, "NO")
    completions = run_all(client, WRITE, [refusal, success, refusal])
    assert [completion.type for completion in completions] == ["fail", "info"]


@pytest.mark.parametrize(("op", "code"), [(WRITE, "refused"), (CAS, "precondition-failed")])
def test_update_of_a_missing_key_is_no_success(op: Op, code: str) -> None:
    assert run("text", op, b"NIL\r\n", {"not_found_on": "NIL"}).code == code
    assert run("http", op, http(404), {"not_found_on": 404}).code == code


@pytest.mark.parametrize(
    ("name", "outcome"),
    [("NOT_ENOUGH_REPLICAS", "fail"), ("NOT_ENOUGH_REPLICAS_AFTER_APPEND", "info")],
)
def test_only_a_declared_kafka_error_is_definite(name: str, outcome: str) -> None:
    kafka = pytest.importorskip("confluent_kafka")
    error = kafka.KafkaError(getattr(kafka.KafkaError, name))
    producer = Mock(produce=lambda *_, on_delivery, **__: on_delivery(error, None))
    consumer = Mock(list_topics=lambda topic, _: Mock(topics={topic: Mock(error=None)}))
    declared = client_options(kafka={}, fail_if={"path": "code", "equals": "NOT_ENOUGH_REPLICAS"})
    factory = KafkaClientFactory(KafkaClientOptions(), declared)

    async def main() -> Op:
        inner = KafkaProtocolClient(factory, NodeAddress("n1", "", {}), producer, consumer)
        client = ClassifyingClient(inner, factory.read_operations)
        completion = await client.invoke(invoke("send", [["send", 1, 7]]))
        await client.close()
        return completion

    assert asyncio.run(main()).type == outcome


def make_page(body: str, link: str = "") -> bytes:
    header = f'Link: <http://elsewhere{link}>; rel="next"\r\n' if link else ""
    return f"HTTP/1.1 200 X\r\n{header}Content-Length: {len(body)}\r\n\r\n{body}".encode()


LINKED = {"http": {"elements": {"get": "/", "not_found_on": 404}}}
BY_CURSOR = {"get": "/", "value_path": "v", "next_page": {"path": "at", "parameter": "after"}}


@pytest.mark.parametrize(
    ("client", "pages", "expected"),
    [
        (LINKED, [make_page("[1, 2]", "/2"), make_page("[2, 3]")], [1, 2, 3]),
        (LINKED, [make_page("[]", "/2"), make_page("[1, 1]")], [1, 1]),
        (LINKED, [make_page("[1]", "/2"), http(404)], None),
        (LINKED, [make_page("[1]", "/2"), http(503)], None),
        (LINKED, [make_page("[1]", "/2"), make_page("[2]", "/")], None),
        (
            {"http": {"elements": BY_CURSOR}},
            [make_page('{"v": [1], "at": "x"}'), make_page('{"v": [2], "at": null}')],
            [1, 2],
        ),
        (
            {"redis": {"elements": ["SSCAN", "s", 0]}},
            [b"*2\r\n+9\r\n*2\r\n+1\r\n+2\r\n", b"*2\r\n+0\r\n*2\r\n+2\r\n+3\r\n"],
            [1, 2, 3],
        ),
    ],
)
def test_read_has_all_pages_or_fails(client: Any, pages: list[bytes], expected: Any) -> None:
    [completion] = run_all(client, invoke("elements", process=0, key=1), pages)
    assert (completion.type, completion.value) == ("ok" if expected else "fail", expected)


@pytest.mark.parametrize(
    ("client", "key"),
    [
        ({"redis": REQUESTS["redis"], "fail_if": {"status": 429}}, "fail_if"),
        ({"http": {"read": BY_CURSOR}}, "http.read.next_page"),
        ({"text": REQUESTS["text"], "ok_on": 202}, "ok_on"),
        ({"http": REQUESTS["http"], "mismatch_if": {"path": "a["}}, "mismatch_if"),
        ({"command": ["x"], "operations": ["read"], "fail_if": {"equals": 1}}, "fail_if"),
    ],
)
def test_declaration_that_cannot_apply_is_an_error(client: Any, key: str) -> None:
    errors = option_errors(lambda: make_program(command=["x", "{client}"], client=client))
    assert [path for path, _ in errors] == [f"client.{key}"]
