"""Tests for HTTP clients whose operations need several requests or another node."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from typing import Any

import httpx
import pytest

from tests.support.builders.programs import make_program
from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress

CannedResponse = tuple[int, str, Any]  # status, Location, JSON


class FakeHttpCluster:
    """Two HTTP servers that record requests. `responses` is keyed by "node METHOD path"."""

    def __init__(self, responses: Mapping[str, CannedResponse]) -> None:
        self.responses = responses
        self.requests: list[str] = []
        self.tokens: set[str] = set()
        self.handlers: list[Any] = []

    async def serve(
        self, node: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Serve requests until the connection is closed."""
        self.handlers.append(asyncio.current_task())
        while head := await reader.readline():
            method, path, _ = head.decode().split()
            headers = {}
            while (line := (await reader.readline()).decode().strip()) != "":
                name, _, value = line.partition(": ")
                headers[name.lower()] = value
            body = (await reader.readexactly(int(headers.get("content-length", 0)))).decode()
            self.tokens.add(headers.get("authorization", ""))
            self.requests.append(" ".join(filter(None, (node, method, path, body))))
            status, location, payload = self.responses[f"{node} {method} {path}"]
            text = json.dumps(payload)
            location_header = f"Location: {location.format(**self.ports)}\r\n" if location else ""
            headers_text = f"{location_header}Content-Length: {len(text)}\r\n"
            writer.write(f"HTTP/1.1 {status} X\r\n{headers_text}\r\n{text}".encode())
        writer.close()

    def run_op(self, client: Any, op: Op, stopped_node: str = "", *, after: Op | None = None) -> Op:
        """Run `after`, if given, and `op` on a client of n1. Return the completion of `op`."""

        async def main() -> Op:
            servers = {
                node: await asyncio.start_server(
                    lambda reader, writer, node=node: self.serve(node, reader, writer),
                    "127.0.0.1",
                    0,
                )
                for node in ("n1", "n2")
            }
            self.ports = {n: server.sockets[0].getsockname()[1] for n, server in servers.items()}
            addresses = {
                n: NodeAddress(n, "127.0.0.1", {"client": port}) for n, port in self.ports.items()
            }
            if stopped_node:
                servers[stopped_node].close()
            program = make_program(2, command=["x", "{client}"], client=client)
            program.launch(addresses["n1"], addresses, "")
            connected = await program.open_client(
                "c0", "n1", addresses, lambda op: None, pinned=False
            )
            if after:
                await connected.invoke(after)
            completion = await connected.invoke(op)
            await connected.close()
            await asyncio.gather(*self.handlers)
            self.handlers.clear()
            for server in servers.values():
                server.close()
            return completion

        return asyncio.run(main())


WRITE = invoke("write", 5, process=0, key=3)


@pytest.mark.parametrize(
    ("follow", "redirect"),
    [
        (True, (307, "http://127.0.0.1:{n2}/3", None)),
        ("error.leader", (503, "", {"error": {"leader": "n2"}})),
    ],
)
def test_client_follows_leader_redirect_only_if_configured(
    follow: Any, redirect: CannedResponse
) -> None:
    put = {"write": {"put": "/{key}", "text": "{value}"}}
    cluster = FakeHttpCluster({"n1 PUT /3": redirect, "n2 PUT /3": (200, "", None)})
    completion = cluster.run_op({"http": put, "follow_redirects": follow}, WRITE)
    assert (completion.type, completion.node) == ("ok", "n2")
    assert cluster.requests == ["n1 PUT /3 5", "n2 PUT /3 5"]
    assert cluster.run_op({"http": put}, WRITE).type == "info"
    declared = {"write": {**put["write"], "fail_on": redirect[0]}}
    assert cluster.run_op({"http": declared}, WRITE).type == "fail"


def test_redirect_to_unknown_node_is_reported() -> None:
    cluster = FakeHttpCluster({"n1 PUT /3": (307, "http://10.1.1.1:99/3", None)})
    completion = cluster.run_op(
        {"http": {"write": {"put": "/{key}"}}, "follow_redirects": True}, WRITE
    )
    assert completion.error == ["not-leader", "redirected to unknown node http://10.1.1.1:99/3"]
    assert completion.type == "info"


@pytest.mark.parametrize(
    ("stopped_node", "answer", "outcome"),
    [
        ("n1", (200, "", None), "fail"),
        ("n2", (200, "", None), "info"),
        ("", (307, "http://127.0.0.1:{n1}/3", None), "info"),
        ("", (409, "", None), "fail"),
        ("", (429, "", None), "info"),
    ],
)
def test_redirected_write_fails_only_if_it_was_rejected_or_never_sent(
    stopped_node: str, answer: CannedResponse, outcome: str
) -> None:
    redirect = (307, "http://127.0.0.1:{n2}/3", None)
    cluster = FakeHttpCluster({"n1 PUT /3": redirect, "n2 PUT /3": answer})
    client = {"http": {"write": {"put": "/{key}", "fail_on": 409}}, "follow_redirects": True}
    assert cluster.run_op(client, WRITE, stopped_node).type == outcome


@pytest.mark.parametrize(("status", "outcome"), [(200, "ok"), (404, "fail")])
def test_ack_uses_the_receipt_that_receive_captured(status: int, outcome: str) -> None:
    receive = {"post": "/lease", "value_path": "job", "capture": {"receipt": "id"}}
    ack = {"delete": "/{receipt}/{value}", "not_found_on": 404}
    cluster = FakeHttpCluster(
        {"n1 POST /lease": (200, "", {"job": 5, "id": "r7"}), "n1 DELETE /r7/5": (status, "", None)}
    )
    completion = cluster.run_op(
        {"http": {"receive": receive, "ack": ack}},
        invoke("ack", 5, process=0, key=1),
        after=invoke("receive", process=0, key=1),
    )
    assert completion.type == outcome


def test_each_operation_has_a_new_request_id_that_its_requests_share() -> None:
    put = {"put": "/", "json": {"client": "{client_id}", "seq": "{request_id}"}}
    cluster = FakeHttpCluster({"n1 PUT /": (200, "", None)})
    cluster.run_op({"http": {"write": [put, put]}}, invoke("write", process=6), after=WRITE)
    first = 'n1 PUT / {"client":1,"seq":1}'
    second = 'n1 PUT / {"client":7,"seq":2}'
    assert cluster.requests == [first, first, second, second]


def test_request_can_use_value_captured_from_earlier_response() -> None:
    read = {"get": "/{key}", "capture": {"version": "meta.v"}, "not_found_on": 404}
    write = {"put": "/{key}?v={version}", "json": {"v{key}": "{value}"}, "fail_on": 409}
    client = {"http": {"write": [read, write]}, "headers": {"Authorization": "Bearer x"}}
    existing = {"n1 GET /3": (200, "", {"meta": {"v": 7}})}
    cluster = FakeHttpCluster({**existing, "n1 PUT /3?v=7": (200, "", None)})
    assert cluster.run_op(client, WRITE).type == "ok"
    assert cluster.requests == ["n1 GET /3", 'n1 PUT /3?v=7 {"v3":5}']
    assert cluster.tokens == {"Bearer x"}
    conflicting = FakeHttpCluster({**existing, "n1 PUT /3?v=7": (409, "", None)})
    assert conflicting.run_op(client, WRITE).type == "fail"


@pytest.mark.parametrize(
    ("current", "expected"), [("1", "ok"), (1, "ok"), (4, "bad-version"), (None, "bad-version")]
)
def test_cas_can_be_a_read_followed_by_versioned_write(current: Any, expected: str) -> None:
    read = {
        "get": "/{key}",
        "value_path": "v",
        "expect": "{old}",
        "capture": {"at": "headers.location"},
    }
    client = {"http": {"cas": [read, {"put": "/{key}?at={at}", "text": "{new}"}]}}
    cluster = FakeHttpCluster(
        {"n1 GET /3": (200, "v7", {"v": current}), "n1 PUT /3?at=v7": (200, "", None)}
    )
    completion = cluster.run_op(client, invoke("cas", (1, 2), process=0, key=3))
    assert (completion.type if completion.type == "ok" else completion.error) == expected


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ({"get": "/a"}, 200, "fail"),  # No write was sent.
        ({"post": "/a"}, 200, "info"),  # The failed POST may have had an effect.
        ({"delete": "/b"}, 404, "info"),  # The DELETE was applied, but the PUT was not.
        ({"get": "/b"}, 404, "fail"),
    ],
)
def test_partially_applied_operation_is_indeterminate(
    first: Any, second: int, expected: str
) -> None:
    responses: dict[str, CannedResponse] = {
        f"n1 {verb} /a": (500, "", None) for verb in ("GET", "POST")
    }
    responses |= {f"n1 {verb} /b": (200, "", None) for verb in ("GET", "DELETE")}
    cluster = FakeHttpCluster({**responses, "n1 PUT /3": (second, "", None)})
    client = {"http": {"write": [first, {"put": "/{key}"}]}, "fail_if": {"status": 404}}
    assert cluster.run_op(client, WRITE).type == expected


def test_request_can_be_pinned_to_one_node() -> None:
    cluster = FakeHttpCluster({"n2 PUT /3": (200, "", None)})
    completion = cluster.run_op({"http": {"write": {"put": "/{key}", "node": "n2"}}}, WRITE)
    assert (completion.type, completion.node) == ("ok", "n2")


async def hang_forever(*_: object, **__: object) -> Any:
    """Simulate connecting to a partitioned node."""
    await asyncio.sleep(60)


def test_unsent_request_is_distinguished_from_response_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def main(url: str) -> None:
        async with NodeHttpConnection(
            NodeAddress("n1", "127.0.0.1", {"client": 80}), timeout_s=0.05
        ) as http:
            await http.request("GET", url)

    with pytest.raises(httpx.UnsupportedProtocol, match="another scheme"):
        asyncio.run(main("https://127.0.0.1/"))
    monkeypatch.setattr(asyncio, "open_connection", hang_forever)
    with pytest.raises(httpx.ConnectTimeout, match="the request timed out"):
        asyncio.run(main("http://127.0.0.1/"))
