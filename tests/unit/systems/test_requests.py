"""Clients over HTTP whose operations take more than one request to one node."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from typing import Any

import httpx
import pytest

from tests.support.builders.programs import make_program
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.history.op import Op, invoke
from weaklink.systems.external.clients.http_transport import Connection

Answer = tuple[int, str, Any]  # status, Location, JSON


class Store:
    """Nodes that answer as `answers` says, by node, method and path; what they were asked is
    kept."""

    def __init__(self, answers: Mapping[str, Answer]) -> None:
        self.answers = answers
        self.asked: list[str] = []
        self.tokens: set[str] = set()
        self.serving: list[Any] = []

    async def serve(
        self, node: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Answer until the connection is closed."""
        self.serving.append(asyncio.current_task())
        while head := await reader.readline():
            method, path, _ = head.decode().split()
            headers = {}
            while (line := (await reader.readline()).decode().strip()) != "":
                name, _, value = line.partition(": ")
                headers[name.lower()] = value
            body = (await reader.readexactly(int(headers.get("content-length", 0)))).decode()
            self.tokens.add(headers.get("authorization", ""))
            self.asked.append(" ".join(filter(None, (node, method, path, body))))
            status, location, said = self.answers[f"{node} {method} {path}"]
            text = json.dumps(said)
            more = f"Location: {location.format(**self.ports)}\r\n" if location else ""
            writer.write(
                f"HTTP/1.1 {status} X\r\n{more}Content-Length: {len(text)}\r\n\r\n{text}".encode()
            )
        writer.close()

    def does(self, client: Any, op: Op) -> Op:
        """What an operation through n1 comes to."""

        async def ask() -> Op:
            servers = {
                node: await asyncio.start_server(
                    lambda reader, writer, node=node: self.serve(node, reader, writer),
                    "127.0.0.1",
                    0,
                )
                for node in ("n1", "n2")
            }
            self.ports = {n: server.sockets[0].getsockname()[1] for n, server in servers.items()}
            places = {
                n: NodeAddress(n, "127.0.0.1", {"client": port}) for n, port in self.ports.items()
            }
            program = make_program(2, command=["x", "{client}"], client=client)
            program.launch(places["n1"], places, "")
            opened = await program.open_client("c0", "n1", places, lambda op: None, pinned=False)
            done = await opened.invoke(op)
            await opened.close()
            await asyncio.gather(*self.serving)
            self.serving.clear()
            for server in servers.values():
                server.close()
            return done

        return asyncio.run(ask())


WRITE = invoke("write", 5, process=0, key=3)


@pytest.mark.parametrize(
    ("follow", "refusal"),
    [
        (True, (307, "http://127.0.0.1:{n2}/3", None)),
        ("error.leader", (503, "", {"error": {"leader": "n2"}})),
    ],
)
def test_a_client_goes_on_to_the_leader_if_the_plan_says_so(follow: Any, refusal: Answer) -> None:
    put = {"write": {"put": "/{key}", "text": "{value}"}}
    store = Store({"n1 PUT /3": refusal, "n2 PUT /3": (200, "", None)})
    done = store.does({"http": put, "follow_redirects": follow}, WRITE)
    assert (done.type, done.node) == ("ok", "n2")
    assert store.asked == ["n1 PUT /3 5", "n2 PUT /3 5"]
    assert store.does({"http": put}, WRITE).type == ("fail" if follow is True else "info")


def test_a_leader_that_is_no_node_is_named() -> None:
    store = Store({"n1 PUT /3": (307, "http://10.1.1.1:99/3", None)})
    done = store.does({"http": {"write": {"put": "/{key}"}}, "follow_redirects": True}, WRITE)
    assert done.error == ["not-leader", "it names http://10.1.1.1:99/3, which is no node"]


def test_a_request_may_use_what_one_before_it_was_answered() -> None:
    read = {"get": "/{key}", "capture": {"version": "meta.v"}, "not_found_on": 404}
    write = {"put": "/{key}?v={version}", "json": {"v{key}": "{value}"}, "fail_on": 409}
    client = {"http": {"write": [read, write]}, "headers": {"Authorization": "Bearer x"}}
    there = {"n1 GET /3": (200, "", {"meta": {"v": 7}})}
    store = Store({**there, "n1 PUT /3?v=7": (200, "", None)})
    assert store.does(client, WRITE).type == "ok"
    assert store.asked == ["n1 GET /3", 'n1 PUT /3?v=7 {"v3":5}']
    assert store.tokens == {"Bearer x"}
    late = Store({**there, "n1 PUT /3?v=7": (409, "", None)})
    assert late.does(client, WRITE).error == "refused"


@pytest.mark.parametrize(
    ("held", "comes_to"), [("1", "ok"), (1, "ok"), (4, "bad-version"), (None, "bad-version")]
)
def test_a_compare_and_set_may_be_a_read_and_a_write_of_that_version(
    held: Any, comes_to: str
) -> None:
    read = {
        "get": "/{key}",
        "value_path": "v",
        "expect": "{old}",
        "capture": {"at": "headers.location"},
    }
    client = {"http": {"cas": [read, {"put": "/{key}?at={at}", "text": "{new}"}]}}
    store = Store({"n1 GET /3": (200, "v7", {"v": held}), "n1 PUT /3?at=v7": (200, "", None)})
    done = store.does(client, invoke("cas", (1, 2), process=0, key=3))
    assert (done.type if done.type == "ok" else done.error) == comes_to


@pytest.mark.parametrize(
    ("first", "second", "comes_to"),
    [
        ({"get": "/a"}, 200, "fail"),  # nothing was asked for yet
        ({"post": "/a"}, 200, "info"),  # which may have done something
        ({"delete": "/b"}, 404, "info"),  # it did, and the second did not
        ({"get": "/b"}, 404, "fail"),
    ],
)
def test_what_is_half_done_is_open(first: Any, second: int, comes_to: str) -> None:
    answers: dict[str, Answer] = {f"n1 {verb} /a": (500, "", None) for verb in ("GET", "POST")}
    answers |= {f"n1 {verb} /b": (200, "", None) for verb in ("GET", "DELETE")}
    store = Store({**answers, "n1 PUT /3": (second, "", None)})
    assert store.does({"http": {"write": [first, {"put": "/{key}"}]}}, WRITE).type == comes_to


def test_a_request_may_go_to_one_node_whoever_asks() -> None:
    store = Store({"n2 PUT /3": (200, "", None)})
    done = store.does({"http": {"write": {"put": "/{key}", "node": "n2"}}}, WRITE)
    assert (done.type, done.node) == ("ok", "n2")


async def never(*_: object) -> Any:
    """A connection to who is cut off."""
    await asyncio.sleep(60)


def test_request_that_was_never_sent_is_told_from_one_without_an_answer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def ask(url: str) -> None:
        async with Connection(NodeAddress("n1", "127.0.0.1", {"client": 80}), limit=0.05) as http:
            await http.request("GET", url)

    with pytest.raises(httpx.UnsupportedProtocol, match="not plain HTTP"):
        asyncio.run(ask("https://127.0.0.1/"))
    monkeypatch.setattr(asyncio, "open_connection", never)
    with pytest.raises(httpx.ConnectTimeout, match="no answer in time"):
        asyncio.run(ask("http://127.0.0.1/"))
