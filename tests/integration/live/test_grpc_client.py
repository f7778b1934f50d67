"""Tests for the gRPC calls of a program, against a grpcio server in the test's own process."""

from __future__ import annotations

import asyncio
import importlib
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.programs import make_program
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.options import format_path
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.programs.program import ProgramSystem

pytest.importorskip("grpc_tools")
importlib.import_module("weaklink.harness.clients.grpc_transport")  # It configures grpcio.
grpc = pytest.importorskip("grpc")
descriptor_pb2 = pytest.importorskip("google.protobuf.descriptor_pb2")
descriptor_pool = pytest.importorskip("google.protobuf.descriptor_pool")
message_factory = pytest.importorskip("google.protobuf.message_factory")
reflection = pytest.importorskip("grpc_reflection.v1alpha.reflection")

TYPES_PROTO = """syntax = "proto3";
package test.store;
enum Role { FOLLOWER = 0; LEADER = 1; }
message Item {
  bytes key = 1;
  string text = 2;
  int64 number = 3;
  uint64 id = 4;
  double ratio = 5;
  bool found = 6;
  Role role = 7;
  optional int32 version = 8;
  Item child = 9;
  repeated int64 numbers = 10;
  map<int32, string> names = 11;
  oneof target { int64 revision = 12; bytes value = 13; }
}
"""
STORE_PROTO = """syntax = "proto3";
package test.store;
import "types.proto";
service KV {
  rpc Get(Item) returns (Item);
  rpc Put(Item) returns (Item);
  rpc Scan(Item) returns (stream Item);
}
service Admin { rpc Get(Item) returns (Item); }
"""
HEALTH_PROTO = """syntax = "proto3";
package grpc.health.v1;
message Request {}
message Response {
  enum Status { UNKNOWN = 0; SERVING = 1; NOT_SERVING = 2; }
  Status status = 1;
}
service Health { rpc Check(Request) returns (Response); }
"""
READ = invoke("read", process=0, key=3)
WRITE = invoke("write", 5, process=0, key=3)
CAS = invoke("cas", [1, 2], process=0, key=3)
Handler = Callable[[Any, Any], Awaitable[Any]]


@pytest.fixture(scope="module")
def protos(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("protos")
    (directory / "types.proto").write_text(TYPES_PROTO)
    (directory / "store.proto").write_text(STORE_PROTO)
    (directory / "health.proto").write_text(HEALTH_PROTO)
    return directory


@pytest.fixture(scope="module")
def pool(protos: Path) -> Any:
    command = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_imports", "-oall.bin"]
    subprocess.run([*command, "store.proto", "health.proto"], cwd=protos, check=True)
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString((protos / "all.bin").read_bytes()).file:
        pool.Add(file)
    return pool


class FakeStore:
    """A server that records its requests, and answers them with `handler`. By default it echoes."""

    def __init__(self, pool: Any) -> None:
        self.pool = pool
        self.item = message_factory.GetMessageClass(pool.FindMessageTypeByName("test.store.Item"))
        self.requests: list[Any] = []
        self.handler: Handler | None = None
        self.has_reflection = True
        self.health = b""
        self.port = 0

    def respond(self, **fields: Any) -> None:
        async def handler(request: Any, context: Any) -> Any:
            return self.item(**fields)

        self.handler = handler

    def abort(self, status: str, text: str = "not leader") -> None:
        async def handler(request: Any, context: Any) -> None:
            await context.abort(grpc.StatusCode[status], text)

        self.handler = handler

    async def _handle(self, data: bytes, context: Any) -> bytes:
        request = self.item.FromString(data)
        self.requests.append(request)
        response = await self.handler(request, context) if self.handler else request
        return bytes(response.SerializeToString())

    async def _scan(self, data: bytes, context: Any) -> AsyncIterator[bytes]:
        for number in range(3):
            yield self.item(number=number).SerializeToString()
        if self.handler:
            await self.handler(None, context)

    async def _check_health(self, data: bytes, context: Any) -> bytes:
        return self.health

    @asynccontextmanager
    async def serve(self) -> AsyncIterator[NodeAddress]:
        unary = grpc.unary_unary_rpc_method_handler(self._handle)
        scan = grpc.unary_stream_rpc_method_handler(self._scan)
        services = {
            "test.store.KV": {"Get": unary, "Put": unary, "Scan": scan},
            "grpc.health.v1.Health": {
                "Check": grpc.unary_unary_rpc_method_handler(self._check_health)
            },
        }
        server = grpc.aio.server()
        server.add_generic_rpc_handlers(
            [grpc.method_handlers_generic_handler(*service) for service in services.items()]
        )
        if self.has_reflection:
            reflection.enable_server_reflection(list(services), server, self.pool)
        self.port = server.add_insecure_port(f"127.0.0.1:{self.port}")
        await server.start()
        try:
            yield NodeAddress("n1", "127.0.0.1", {"client": self.port})
        finally:
            await server.stop(None)

    def run(self, op: Op, calls: Any, **client: Any) -> Op:
        """Perform one operation, with the schema from reflection."""

        async def main() -> Op:
            async with self.serve() as node:
                connected = await open_client(node, {"grpc": {op.f: calls}, **client})
                completion: Op = await connected.invoke(op)
                await connected.close()
                return completion

        return asyncio.run(main())

    def run_program(self, action: Callable[..., Awaitable[Any]], **options: Any) -> Any:
        """Return the result of a method of `ProgramSystem` that takes a node."""

        async def main() -> Any:
            async with self.serve() as node:
                return await action(launch(node, **options), node)

        return asyncio.run(main())


@pytest.fixture
def store(pool: Any) -> FakeStore:
    return FakeStore(pool)


def launch(node: NodeAddress, **options: Any) -> ProgramSystem:
    options.setdefault("client", {"grpc": {"write": {"call": "KV/Put"}}})
    program = make_program(1, command=["x", "{client}"], **options)
    program.launch(node, {"n1": node}, "")
    return program


async def open_client(node: NodeAddress, client: dict[str, Any], **options: Any) -> Any:
    program = launch(node, client=client, **options)
    return await program.open_client("c0", "n1", {"n1": node}, lambda op: None, pinned=False)


def test_values_are_converted_to_the_types_of_their_fields(store: FakeStore) -> None:
    message = {
        "key": "k{key}",
        "text": "{value}",
        "number": "{value:text}",
        "id": 2**64 - 1,
        "role": "LEADER",
        "version": 0,
        "child": {},
        "numbers": ["{key}", "{value}"],
        "names": {"{key}": "{value}"},
        "value": "base64:/w==",
    }
    assert store.run(WRITE, {"call": "Put", "message": message}).type == "ok"
    expected = store.item(key=b"k3", text="5", number=5, id=2**64 - 1, role=1, version=0, child={})
    expected.MergeFrom(store.item(numbers=[3, 5], names={3: "5"}, value=b"\xff"))
    assert store.requests == [expected]


@pytest.mark.parametrize(
    ("fields", "path", "value"),
    [
        ({"key": b"5"}, "key", 5),
        ({"key": b"\xff"}, "key", "base64:/w=="),
        ({"key": b"base64:"}, "key", "base64:YmFzZTY0Og=="),
        ({"number": 2**53 + 1}, "number", 2**53 + 1),
        ({"ratio": 5.0}, "ratio", 5),
        ({"names": {1: "a"}}, "names", {"1": "a"}),
        ({"version": 0}, "version", 0),
        ({}, "version", None),
        ({}, "revision", None),
        ({}, "number", 0),
        ({}, "text", None),
        ({}, "numbers", []),
        ({}, "role", "FOLLOWER"),
    ],
)
def test_read_returns_plain_values_and_omitted_defaults(
    store: FakeStore, fields: dict[str, Any], path: str, value: Any
) -> None:
    store.respond(**fields)
    completion = store.run(READ, {"call": "KV/Get", "value_path": path})
    assert (completion.type, completion.value, type(completion.value)) == ("ok", value, type(value))


def test_missing_part_means_no_value_only_if_declared(store: FakeStore) -> None:
    read = {"call": "KV/Get", "value_path": "child.number"}
    assert store.run(READ, read).code == "malformed-response"
    completion = store.run(READ, read | {"not_found_on": "OK"})
    assert (completion.type, completion.value) == ("ok", None)


def test_conditions_see_an_omitted_false(store: FakeStore) -> None:
    write = {"call": "Put", "fail_if": {"path": "found", "equals": False}}
    assert store.run(WRITE, write).type == "fail"
    assert store.run(CAS, {"call": "Put", "value_path": "found"}).code == "precondition-failed"
    store.respond(found=True)
    assert store.run(WRITE, write).type == "ok"


@pytest.mark.parametrize("status", [code.name for code in grpc.StatusCode if code.name != "OK"])
def test_no_error_status_is_definite_or_retried(store: FakeStore, status: str) -> None:
    store.abort(status)
    completion = store.run(WRITE, {"call": "Put"})
    assert (completion.type, completion.error) == ("info", [f"status-{status}", "not leader"])
    assert len(store.requests) == 1


def test_declarations_decide_outcomes(store: FakeStore) -> None:
    put = {"call": "Put"}
    store.abort("ABORTED")
    assert store.run(WRITE, put | {"fail_on": "ABORTED"}).type == "fail"
    assert store.run(WRITE, put | {"ok_on": "ABORTED"}).type == "ok"
    assert store.run(CAS, put, mismatch_if={"status": "ABORTED"}).code == "precondition-failed"
    declarations = {"fail_if": {"status": "ABORTED"}, "unknown_if": {"contains": "leader"}}
    assert store.run(WRITE, put, **declarations).type == "info"

    not_leader = {"status": "UNAVAILABLE", "contains": "not leader"}
    store.abort("UNAVAILABLE")
    assert store.run(WRITE, put, fail_if=not_leader).type == "fail"
    store.abort("UNAVAILABLE", "timed out")
    assert store.run(WRITE, put, fail_if=not_leader).type == "info"


def test_error_is_not_mistaken_for_a_missing_value(store: FakeStore) -> None:
    read = {"call": "KV/Get", "value_path": "number", "not_found_on": "NOT_FOUND"}
    read_or_null = read | {"not_found_if": {"path": "child", "equals": None}}
    store.abort("FAILED_PRECONDITION")
    assert store.run(READ, read_or_null).type == "fail"
    store.abort("NOT_FOUND")
    completion = store.run(READ, read_or_null)
    assert (completion.type, completion.value) == ("ok", None)


def test_stream_is_a_list_unless_it_breaks_off(store: FakeStore) -> None:
    elements = invoke("elements", process=0)
    scan = {"call": "Scan", "value_path": "[*].number"}
    assert store.run(elements, scan).value == [0, 1, 2]
    store.abort("CANCELLED")
    assert store.run(elements, scan).type == "fail"


def test_later_call_gets_captured_fields_and_metadata(store: FakeStore) -> None:
    async def handler(request: Any, context: Any) -> Any:
        context.set_trailing_metadata((("tag", dict(context.invocation_metadata())["token"]),))
        return store.item(key=b"\xfe\x00", number=1)

    store.handler = handler
    capture = {"lease": "key", "tag": "headers.tag"}
    calls = [
        {"call": "KV/Get", "value_path": "number", "expect": "{old}", "capture": capture},
        {"call": "Put", "message": {"key": "{lease}", "text": "{tag}"}},
    ]
    assert store.run(CAS, calls, headers={"Token": "abc"}).type == "ok"
    assert store.requests[-1] == store.item(key=b"\xfe\x00", text="abc")


def test_write_fails_while_node_is_down_and_succeeds_at_once_afterwards(store: FakeStore) -> None:
    async def main() -> list[str]:
        async with store.serve() as node:
            client = await open_client(node, {"grpc": {"write": {"call": "Put"}}})
        completions = [await client.invoke(WRITE) for _ in range(3)]
        async with store.serve():
            completions.append(await client.invoke(WRITE))
            await client.close()
        return [op.type for op in completions]

    assert asyncio.run(main()) == ["fail", "fail", "fail", "ok"]
    assert len(store.requests) == 1


def test_connection_that_breaks_during_a_call_is_indeterminate(store: FakeStore) -> None:
    writers: list[asyncio.StreamWriter] = []

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        while data := await reader.read(1 << 16):
            writer.write(data)
        writer.close()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_store, to_store = await asyncio.open_connection("127.0.0.1", store.port)
        copies = (copy(reader, to_store), copy(from_store, writer))
        await asyncio.gather(*copies, return_exceptions=True)

    async def break_connections(request: Any, context: Any) -> Any:
        for writer in writers:
            writer.transport.abort()
        return request

    async def main() -> Op:
        async with store.serve(), await asyncio.start_server(relay, "127.0.0.1", 0) as server:
            node = NodeAddress("n1", "127.0.0.1", {"client": server.sockets[0].getsockname()[1]})
            client = await open_client(node, {"grpc": {"write": {"call": "Put"}}})
            completion: Op = await client.invoke(WRITE)
            await client.close()
            return completion

    store.handler = break_connections
    assert asyncio.run(main()).type == "info"
    assert len(store.requests) == 1


def test_client_works_after_a_canceled_call_and_a_fork(store: FakeStore) -> None:
    async def main() -> Op:
        received = asyncio.Event()

        async def hang(request: Any, context: Any) -> None:
            received.set()
            await asyncio.Event().wait()

        async with store.serve() as node:
            client = await open_client(node, {"grpc": {"write": {"call": "Put"}}})
            store.handler = hang
            pending = asyncio.create_task(client.invoke(WRITE))
            await received.wait()
            child = os.fork()
            if child == 0:
                os._exit(0)
            assert await asyncio.to_thread(os.waitpid, child, 0) == (child, 0)
            pending.cancel()
            await asyncio.wait([pending])
            assert pending.cancelled()
            store.handler = None
            completion: Op = await client.invoke(WRITE)
            await client.close()
            return completion

    assert asyncio.run(main()).type == "ok"


@pytest.mark.parametrize("variable", ["grpc_proxy", "http_proxy", "GRPC_ADDRESS_HTTP_PROXY"])
def test_proxies_in_the_environment_are_ignored(
    store: FakeStore, variable: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> Op:
        proxy = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
        async with proxy, store.serve() as node:
            address = f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
            monkeypatch.setenv(variable, address if variable.isupper() else f"http://{address}")
            client = await open_client(node, {"grpc": {"write": {"call": "Put"}}})
            completion: Op = await client.invoke(WRITE)
            await client.close()
            return completion

    monkeypatch.setenv("no_grpc_proxy", "")
    monkeypatch.setenv("GRPC_ADDRESS_HTTP_PROXY_ENABLED_ADDRESSES", "127.0.0.0/8")
    assert asyncio.run(main()).type == "ok"


def test_role_and_dump_use_calls(store: FakeStore) -> None:
    store.respond(role="LEADER", id=7, names={1: "a"})
    query = {"call": "KV/Get", "message": {"text": "{node}"}}
    role = query | {"name": "role", "epoch": "id", "names": {"LEADER": "leader"}}
    reported = store.run_program(ProgramSystem.role, role=role)
    assert (reported.name, reported.epoch) == ("leader", 7)
    assert store.run_program(ProgramSystem.dump, dump=query | {"value_path": "names"}) == {"1": "a"}
    assert [request.text for request in store.requests] == ["n1", "n1"]
    store.abort("UNAVAILABLE")
    with pytest.raises(OSError, match="UNAVAILABLE"):
        store.run_program(ProgramSystem.dump, dump=query)


def test_standard_health_service_must_be_serving(store: FakeStore) -> None:
    healthcheck = {"call": "Health/Check"}
    store.health = b"\x08\x02"
    with pytest.raises(OSError, match="NOT_SERVING"):
        store.run_program(ProgramSystem.ready, healthcheck=healthcheck)
    store.health = b"\x08\x01"
    assert store.run_program(ProgramSystem.ready, healthcheck=healthcheck)


async def wait_until_ready(program: ProgramSystem, node: NodeAddress) -> None:
    while not await program.ready(node):
        pass


def test_steps_capture_values_and_accept_declared_statuses(store: FakeStore) -> None:
    steps = [
        {"call": "KV/Get", "message": {"id": 2**63}, "capture": {"id": "id"}},
        {"call": "Put", "message": {"text": "member {id}"}},
    ]
    store.run_program(wait_until_ready, post_start=steps)
    assert store.requests[-1].text == f"member {2**63}"
    store.abort("ALREADY_EXISTS")
    store.run_program(wait_until_ready, post_start={"call": "Put", "ok_on": "ALREADY_EXISTS"})
    with pytest.raises(InfrastructureError, match="ALREADY_EXISTS"):
        store.run_program(wait_until_ready, post_start={"call": "Put"})


def test_call_that_does_not_fit_the_reflected_schema_ends_the_start(store: FakeStore) -> None:
    with pytest.raises(InfrastructureError, match=r"dump\.call") as raised:
        store.run_program(ProgramSystem.ready, dump={"call": "KV/Dump"})
    assert raised.value.code == ErrorCode.SETUP_REJECTED


def test_server_without_reflection_needs_protos(store: FakeStore, protos: Path) -> None:
    store.has_reflection = False
    with pytest.raises(InfrastructureError, match="protos") as raised:
        store.run_program(ProgramSystem.ready)
    assert raised.value.code == ErrorCode.SETUP_REJECTED
    options = {"protos": str(protos / "store.proto"), "healthcheck": {"call": "KV/Get"}}
    assert store.run_program(ProgramSystem.ready, **options)


def list_file_errors(**options: Any) -> list[tuple[str, str]]:
    program = launch(NodeAddress("n1", "127.0.0.1", {"client": 1}), **options)
    return [(format_path(error.path), error.code) for error in program.find_file_errors()]


def test_calls_are_checked_against_protos(protos: Path) -> None:
    calls = {
        "write": {"call": "test.store.KV.Put", "message": {"child": {"kye": "{key}"}}},
        "read": {"call": "Get", "value_path": "number"},
        "elements": {"call": "Scan", "value_path": "0.child.nmber"},
        "cas": {"call": "Put", "message": {"revision": 1, "value": "a"}},
        "add": {"call": "Put", "message": {"number": 1.5}},
        "delete": {"call": "Put", "message": {"version": 2**31}},
        "remove": {"call": "Put", "fail_if": {"path": "notFound"}},
        "enqueue": {"call": "/test.store.KV/Put", "message": {"role": "{value}"}},
    }
    assert list_file_errors(protos=str(protos / "store.proto"), client={"grpc": calls}) == [
        ("client.grpc.write.message.child.kye", "unknown-key"),
        ("client.grpc.read.call", "conflict"),
        ("client.grpc.elements.value_path", "unknown-name"),
        ("client.grpc.cas.message.value", "conflict"),
        ("client.grpc.add.message.number", "invalid-value"),
        ("client.grpc.delete.message.version", "invalid-value"),
        ("client.grpc.remove.fail_if", "unknown-name"),
    ]
    client = {"grpc": {"write": {"call": "Put"}}, "fail_if": {"path": "refused"}}
    errors = list_file_errors(protos=str(protos / "store.proto"), client=client)
    assert errors == [("client.fail_if", "unknown-name")]


def test_protos_may_come_from_any_editor_and_import_from_other_directories(
    protos: Path, tmp_path: Path
) -> None:
    file = tmp_path / "my protos" / "-store.proto"
    assert list_file_errors(protos=str(file)) == [("protos", "unreadable-file")]
    file.parent.mkdir()
    text = STORE_PROTO.replace("service KV", 'import "google/protobuf/empty.proto";\nservice KV')
    file.write_text(text, encoding="utf-8-sig", newline="\r\n")
    assert list_file_errors(protos=str(file)) == [("protos", "invalid-value")]
    assert list_file_errors(protos=str(file), proto_paths=[str(tmp_path), str(protos)]) == []
    assert list_file_errors(protos=[str(file), str(protos / "types.proto")]) == []
