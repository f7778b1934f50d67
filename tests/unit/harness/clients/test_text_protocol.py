"""Tests for clients of line-based text protocols: requests and response handling."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

import pytest

from tests.support.builders.programs import client_options, make_program, option_errors
from weaklink.harness.clients.text_protocol import TextRequest
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.programs.client_config import make_client_factory

CACHE_PROTOCOL = {
    "read": {
        "send": "get k{key}",
        "response": "VALUE k{key} 0 {size}\n{value}\nEND",
        "not_found_on": "END",
    },
    "write": {
        "send": "set k{key} 0 0 {size}\n{value}",
        "response": "STORED",
        "fail_on": "NOT_STORED",
    },
}
QUEUE_PROTOCOL: dict[str, TextRequest | list[TextRequest]] = {
    "enqueue": {"send": "put 0 0 60 {size}\n{value}", "response": "INSERTED {id}"},
    "dequeue": [
        {
            "send": "reserve",
            "response": "RESERVED {id} {size}\n{value}",
            "not_found_on": "TIMED_OUT",
        },
        {"send": "delete {id}", "response": "DELETED"},
    ],
}


def run_op(protocol: Any, op: Op, responses: Mapping[str, str], after: Op | None = None) -> Any:
    """Run `op` against a server that replies from `responses` and disconnects on other requests.

    Returns the completion's type, and its value if ok or else its error. `after` runs first.
    """

    handlers: list[Any] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handlers.append(asyncio.current_task())
        while True:
            request = (await reader.read(1 << 16)).decode()
            if request not in responses:
                break
            writer.write(responses[request].encode())
        writer.close()
        await writer.wait_closed()

    async def main() -> Any:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            address = NodeAddress("n1", "127.0.0.1", {"client": port})
            client = await make_client_factory(client_options(text=protocol)).open(address)
            if after:
                await client.invoke(after)
            completion = await client.invoke(op)
            await client.close()
            await asyncio.gather(*handlers)
            return (
                completion.type,
                completion.value if completion.type == "ok" else completion.error,
            )

    return asyncio.run(main())


READ = invoke("read", key=3)
WRITE = invoke("write", 7, key=3)
GET = "get k3\r\n"
SET = "set k3 0 0 1\r\n7\r\n"


def test_values_are_read_by_their_length() -> None:
    assert run_op(CACHE_PROTOCOL, READ, {GET: "VALUE k3 0 2\r\n42\r\nEND\r\n"}) == ("ok", 42)
    assert run_op(CACHE_PROTOCOL, READ, {GET: "VALUE k3 0 8\r\nEND\r\nEND\r\nEND\r\n"}) == (
        "ok",
        "END\r\nEND",
    )
    assert run_op(CACHE_PROTOCOL, READ, {GET: "END\r\n"}) == ("ok", None)


def test_only_declared_responses_give_definite_write_outcome() -> None:
    assert run_op(CACHE_PROTOCOL, WRITE, {SET: "STORED\r\n"}) == ("ok", 7)
    assert run_op(CACHE_PROTOCOL, WRITE, {SET: "NOT_STORED\r\n"}) == (
        "fail",
        ["refused", "NOT_STORED"],
    )
    malformed = ["malformed-response", "SERVER_ERROR"]
    assert run_op(CACHE_PROTOCOL, WRITE, {SET: "SERVER_ERROR\r\n"}) == ("info", malformed)
    assert run_op(CACHE_PROTOCOL, READ, {GET: "SERVER_ERROR\r\n"}) == ("fail", malformed)
    # The response is for another key.
    assert run_op(CACHE_PROTOCOL, READ, {GET: "VALUE k4 0 2\r\n42\r\nEND\r\n"})[0] == "fail"
    closed = "the connection was closed before the response was complete"
    assert run_op(CACHE_PROTOCOL, WRITE, {}) == ("info", ["connection-lost", closed])
    assert run_op(CACHE_PROTOCOL, READ, {})[0] == "fail"


def test_dequeue_succeeds_only_after_job_is_deleted() -> None:
    reserved = {"reserve\r\n": "RESERVED 12 1\r\n5\r\n"}
    dequeue = invoke("dequeue", key=1)
    assert run_op(QUEUE_PROTOCOL, dequeue, reserved | {"delete 12\r\n": "DELETED\r\n"}) == ("ok", 5)
    assert run_op(QUEUE_PROTOCOL, dequeue, {"reserve\r\n": "TIMED_OUT\r\n"}) == ("ok", None)
    assert run_op(QUEUE_PROTOCOL, dequeue, reserved)[0] == "info"
    put = {"put 0 0 60 1\r\n5\r\n": "INSERTED 12\r\n"}
    assert run_op(QUEUE_PROTOCOL, invoke("enqueue", 5, key=1), put) == ("ok", 5)


def test_request_with_own_line_ending_is_sent_unchanged() -> None:
    protocol = {"elements": {"send": "all {key}\n", "response": "{value}"}}
    assert run_op(protocol, invoke("elements", key=1), {"all 1\n": "4 5\n"}) == ("ok", [4, 5])
    assert run_op(protocol, invoke("elements", key=1), {"all 1\n": "\n"}) == ("ok", [])


@pytest.mark.parametrize(
    ("send", "placeholders", "sent"),
    [
        ("set k {size}\n{value}", {"value": "\n\xe4"}, "set k 3\r\n\n\xe4\r\n"),
        ("add l {size}\n{holder}", {"holder": "p12", "value": None}, "add l 3\r\np12\r\n"),
        ("cas k {size} 7\n{new}", {"value": 1, "new": 234, "size": 1}, "cas k 3 7\r\n234\r\n"),
        ("${size}\nk{key}\n${size}\n{value}\n", {"key": 10, "value": 5}, "$3\nk10\n$1\n5\n"),
        ("put {size} {value}\nquit", {"value": 10}, "put 2 10\r\nquit\r\n"),
        ("put {value} {size}", {"value": 10}, "put 10 2\r\n"),
    ],
)
def test_size_placeholder_is_byte_length_of_payload(
    send: str, placeholders: Any, sent: str
) -> None:
    assert TextRequest(send=send, response="").render(placeholders).decode() == sent


@pytest.mark.parametrize(
    ("requests", "path", "code"),
    [
        ({"write": {"send": "set {kye}", "response": "OK"}}, "text.write.send", "unknown-name"),
        ({"read": {"send": "get {key}", "response": "OK"}}, "text.read.response", "invalid-value"),
        ({"cas": [{"send": "", "response": "", "json": 1}]}, "text.cas.0.json", "unknown-key"),
        ({"write": []}, "text.write", "out-of-range"),
    ],
)
def test_error_has_the_path_of_its_option(requests: Any, path: str, code: str) -> None:
    errors = option_errors(
        lambda: make_program(command=["server", "{client}"], client={"text": requests})
    )
    assert errors == [(f"client.{path}", code)]


@pytest.mark.parametrize(
    ("line", "expected"),
    [("7", ("ok", 7)), ("NIL", ("ok", None)), ("ERR full", ("fail", ["refused", "ERR full"]))],
)
def test_most_specific_template_decides_what_a_response_means(line: str, expected: Any) -> None:
    read = {
        "send": "get {key}",
        "response": "{value}",
        "not_found_on": "NIL",
        "fail_on": ["ERR {reason}", "{anything}"],
    }
    protocol = {**CACHE_PROTOCOL, "read": read}
    assert run_op(protocol, invoke("read", key=1), {"get 1\r\n": f"{line}\r\n"}) == expected


def test_ack_uses_the_id_that_receive_captured() -> None:
    protocol = {
        "receive": {"send": "reserve", "response": "RESERVED {id} {value}"},
        "ack": {"send": "delete {id}", "response": "DELETED"},
    }
    responses = {"reserve\r\n": "RESERVED 7 5\r\n", "delete 7\r\n": "DELETED\r\n"}
    receive = invoke("receive", process=0, key=1)
    assert run_op(protocol, invoke("ack", 5, process=0, key=1), responses, receive) == ("ok", 5)
