"""Tests for programs defined in a plan: option errors, launch commands and response handling."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import sys
import venv
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any, get_args, get_type_hints

import msgspec
import pytest

from tests.support.builders.programs import client_options, make_program, option_errors
from tests.support.paths import ROOT
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.drivers.live.platforms.capability_probe import python_path_variables
from weaklink.harness.history.op import invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis.actions import Role
from weaklink.systems.programs.client_config import ClientOptions, make_client_factory
from weaklink.systems.programs.program import ProgramSystem
from weaklink.systems.programs.program_options import ProgramOptions

READ_CLIENT = {"http": {"read": {"get": "/{key}"}}}


@pytest.mark.parametrize(
    ("options", "path", "code"),
    [
        ({"client": None}, "client", "missing-key"),
        ({"command": []}, "command", "out-of-range"),
        ({"command": ["x"]}, "command", "missing-port-placeholder"),
        ({"command": ["x", "{client}", "{prot}"]}, "command.2", "unknown-name"),
        ({"command": ["x", "{client}", 1.10]}, "command.2", "wrong-type"),
        ({"ports": ["http"]}, "ports", "invalid-value"),
        ({"stop_signal": "TERM"}, "stop_signal", "invalid-value"),
        ({"bootstrap_node": "n9"}, "bootstrap_node", "unknown-name"),
        ({"per_node": {"x": {"default": 1, "n9": 2}}}, "per_node.x.n9", "unknown-name"),
        ({"per_node": {"x": {}}}, "per_node.x", "missing-key"),
        ({"per_node": {"data": {"default": 1}}}, "per_node.data", "conflict"),
        ({"peer_format": "{peers}"}, "peer_format", "unknown-name"),
        ({"role": {"name": "role"}}, "role", "missing-key"),
        ({"role": {"get": "/", "command": ["role"]}}, "role", "conflict"),
        ({"init": ["migrate", ["seed"]]}, "init", "invalid-value"),
        ({"init": [["migrate", "{dta}"]]}, "init.0.1", "unknown-name"),
        ({"bootstrap_command": ["x", "{dta}"]}, "bootstrap_command.1", "unknown-name"),
        ({"cwd": ".", "files": {"conf": "{client}"}}, "files.conf", "conflict"),
        ({"url": "http://{n1}"}, "url", "unknown-name"),
        ({"files": {"a.conf": "{nod}"}}, "files.a.conf", "unknown-name"),
        ({"backup": ["cp", "{backup}", "{dta}"]}, "backup.2", "unknown-name"),
        ({"role": {"get": "/", "names": {"{nod}": "leader"}}}, "role.names.{nod}", "unknown-name"),
        ({"healthcheck": {"headers": {}}}, "healthcheck.headers", "unknown-key"),
        ({"healthcheck": {"log": "{node} is up"}}, "healthcheck.log", "unknown-name"),
        ({"join": {"post": "/{nod}"}}, "join.post", "unknown-name"),
        ({"form": ["init", "{leader}"]}, "form.1", "unknown-name"),
        ({"form": [{"get": "/", "match": "("}]}, "form.0.match", "invalid-value"),
        ({"form": {"get": "/", "capture": {"node": "id"}}}, "form", "conflict"),
        ({"maintenance": {"gc": {"post": "/{id}"}}}, "maintenance.gc.post", "unknown-name"),
        ({"membership": {"find": {"get": "/"}, "leave": ["x"]}}, "membership.find", "missing-key"),
        (
            {
                "join": {"post": "/", "node": "n1"},
                "membership": {"find": {"get": "/", "match": "{node}"}, "leave": ["x"]},
            },
            "membership",
            "conflict",
        ),
        ({"client": {"command": ["y"]}}, "client.operations", "missing-key"),
        (
            {"client": {**READ_CLIENT, "command": ["y"], "operations": ["read"]}},
            "client",
            "conflict",
        ),
        ({"client": {"http": {"read": {"gett": "/"}}}}, "client.http.read.gett", "unknown-key"),
        ({"client": {"http": {"read": {"get": "/", "put": "/"}}}}, "client.http.read", "conflict"),
        ({"client": {"http": {"add": [{"put": "/{x}"}]}}}, "client.http.add.0.put", "unknown-name"),
        ({"client": {"redis": {"read": ["GET", "{k}"]}}}, "client.redis.read.1", "unknown-name"),
    ],
)
def test_error_has_the_path_of_its_option(options: Any, path: str, code: str) -> None:
    options = {"command": ["x", "{client}"], "client": READ_CLIENT, **options}
    assert option_errors(lambda: make_program(**options)) == [(path, code)]


def test_all_unknown_placeholders_are_reported() -> None:
    options: Any = {"command": ["{a}", "{client}", "{b}"], "environment": {"C": "{c}"}}
    errors = option_errors(lambda: make_program(client=READ_CLIENT, **options))
    assert [path for path, _ in errors] == ["command.0", "command.2", "environment.C"]


def test_shell_command_is_not_mistaken_for_missing_script(tmp_path: Path) -> None:
    node = NodeAddress("n1", "h", {"client": 1})
    line = "echo {client} && sh no/such.sh"
    shell = make_program(1, command=["sh", "-c", line], client=READ_CLIENT)
    assert shell.launch(node, {"n1": node}, str(tmp_path)).argv[2] == "echo 1 && sh no/such.sh"
    script = make_program(1, command=["sh", "no/such.sh", "{client}"], client=READ_CLIENT)
    with pytest.raises(InfrastructureError):
        script.launch(node, {"n1": node}, str(tmp_path))


def test_launch_expands_node_and_peer_placeholders() -> None:
    command = ["kvd", "--id={number}", "{address}:{client}", "{public_client}", "{peers}", "{data}"]
    program = make_program(2, command=command, client=READ_CLIENT, files={"a": "{members}"})
    addresses = {
        name: NodeAddress(name, "h", {"client": port}) for name, port in (("n1", 11), ("n2", 12))
    }
    launch = program.launch(NodeAddress("n1", "h", {"client": 1}), addresses, "/f")
    assert launch.argv == ("kvd", "--id=1", "h:1", "11", "n2=h:12", "/f/data")
    assert launch.files == {"a": "n1=h:11,n2=h:12"}


ConnectionHandler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


def run_op(spec: ClientOptions, response: bytes, f: str = "read", value: Any = None) -> Any:
    """Run one operation against a server that sends `response` and closes the connection.

    Returns the completion's type, and its value if ok or else its error.
    """

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1 << 16)
        writer.write(response)
        writer.close()

    async def main() -> Any:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            client = await make_client_factory(spec).open(
                NodeAddress("n1", "127.0.0.1", {"client": port})
            )
            op = await client.invoke(invoke(f, value, process=0, key=3))
            await client.close()
            return op.type, op.value if op.type == "ok" else op.error

    return asyncio.run(main())


def http_response(status: int, body: str = "") -> bytes:
    return f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


KV_CLIENT = client_options(
    http={
        "read": {"get": "/{key}", "value_path": "data.0", "not_found_on": 404},
        "write": {"put": "/{key}", "json": {"v": "{value}"}},
        "cas": {"post": "/", "json": ["{old}", "{new}"]},
    },
    mismatch_if={"status": 409},
)


def test_http_response_maps_to_op_outcome() -> None:
    assert run_op(KV_CLIENT, http_response(200, '{"data": [5]}')) == ("ok", 5)
    assert run_op(KV_CLIENT, http_response(200, '{"data": ["5"]}')) == ("ok", 5)
    assert run_op(KV_CLIENT, http_response(404)) == ("ok", None)
    assert run_op(KV_CLIENT, http_response(200, "whatever"), "write", 7) == ("ok", 7)
    assert run_op(KV_CLIENT, http_response(409), "cas", [1, 2]) == ("fail", "precondition-failed")
    assert run_op(KV_CLIENT, http_response(400, "no"), "write", 7) == ("info", ["status-400", "no"])
    assert run_op(KV_CLIENT, http_response(500, "?"), "write", 7) == ("info", ["status-500", "?"])
    assert run_op(KV_CLIENT, http_response(500, "?")) == ("fail", ["status-500", "?"])
    assert run_op(KV_CLIENT, b"", "write", 7)[0] == "info"
    assert run_op(KV_CLIENT, b"")[0] == "fail"
    malformed = [
        "malformed-response",
        """'data.0' is missing from the response to GET /3: '{"date": 1}'""",
    ]
    assert run_op(KV_CLIENT, http_response(200, '{"date": 1}')) == ("fail", malformed)
    _, (_, message) = run_op(KV_CLIENT, http_response(200, r'{"data": ["\ud800"]}'))
    assert "unpaired surrogate" in message and "missing" not in message
    # An empty body, as from a file whose contents were lost.
    assert run_op(KV_CLIENT, http_response(200)) == ("ok", None)
    truncated = b"HTTP/1.1 200 X\r\n\r\n"
    assert run_op(KV_CLIENT, truncated) == (
        "fail",
        ["malformed-response", malformed[1].replace('{"date": 1}', "")],
    )
    assert run_op(KV_CLIENT, b"SSH-2.0\r\n", "write", 7)[0] == "info"


@pytest.mark.parametrize(
    ("body", "value"), [('{"found": false}', None), ('{"v": 5}', 5), ('{"v": null}', None)]
)
def test_not_found_on_accepts_success_status(body: str, value: Any) -> None:
    options = client_options(
        http={"read": {"get": "/{key}", "value_path": "v", "not_found_on": 200}}
    )
    assert run_op(options, http_response(200, body)) == ("ok", value)


def test_response_is_classified_by_its_body() -> None:
    absent = {"not_found_if": {"equals": "not found"}}
    options = client_options(
        http={
            "read": {"get": "/{key}", **absent},
            "cas": {"put": "/{key}", **absent},
            "write": {"put": "/{key}", "fail_if": {"path": "ok", "equals": False}},
            "dequeue": {"post": "/take", "value_path": "job"},
        }
    )
    for body in ("not found", '"not found"'):
        assert run_op(options, http_response(200, body)) == ("ok", None)
    assert run_op(options, http_response(200, '"5"')) == ("ok", 5)
    assert run_op(options, http_response(200, "not found"), "cas", [1, 2])[0] == "fail"
    assert run_op(options, http_response(200, '{"ok": false}'), "write", 7) == ("fail", "refused")
    assert run_op(options, http_response(204), "dequeue") == ("ok", None)


def test_whole_body_is_the_value_without_value_path() -> None:
    options = client_options(http={"read": {"get": "/{key}"}})
    assert run_op(options, http_response(200, "5\n")) == ("ok", 5)
    assert run_op(options, http_response(200, '{"v": 5}')) == ("ok", {"v": 5})


def test_local_files_in_command_become_absolute_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("bin").mkdir()
    for name in ("store.py", "python3", "own.conf", "my.conf", "bin/run"):
        Path(name).touch()
    Path("bin/run").chmod(0o755)  # An executable that is not on PATH.
    options = ["--config=my.conf", "--config=own.conf", "bin/run"]
    command = ["python3", "store.py", "./store.py", "own.conf", "{client}", *options]
    program = make_program(1, command=command, client=READ_CLIENT, files={"own.conf": ""})
    address = NodeAddress("n1", "h", {"client": 1})
    store = str(tmp_path / "store.py")
    assert program.launch(address, {"n1": address}, "").argv == (
        "python3",
        store,
        store,
        "own.conf",
        "1",
        f"--config={tmp_path}/my.conf",
        "--config=own.conf",
        f"{tmp_path}/bin/run",
    )


def test_every_command_accepts_integer_arguments() -> None:
    argv = ["x", "{client}", 1]
    commands = dict.fromkeys(("command", "join", "post_start", "backup", "restore"), argv)
    program = make_program(1, client={"command": argv, "operations": ["read"]}, **commands)
    address = NodeAddress("n1", "h", {"client": 7})
    assert program.launch(address, {"n1": address}, "").argv == ("x", "7", "1")
    assert program.backup(address, {"n1": address}, "", "") == ["x", "7", "1"]


def test_each_peer_expands_to_separate_arguments_or_json_list() -> None:
    program = make_program(
        3,
        command=["x", "{client}", "--join={each_peer}", "{peers}"],
        client=READ_CLIENT,
        files={"{node}.json": '{"peers": {each_peer}, "{{node}}": {2}}'},
        peer_format="{address}:{client}",
        peer_separator=" ",
    )
    addresses = {f"n{i}": NodeAddress(f"n{i}", "h", {"client": i}) for i in (1, 2, 3)}
    launch = program.launch(addresses["n1"], addresses, "/f")
    assert launch.argv == ("x", "1", "--join=h:2", "--join=h:3", "h:2 h:3")
    assert launch.files == {"n1.json": '{"peers": ["h:2", "h:3"], "{node}": {2}}'}


def test_one_node_gets_its_own_setting() -> None:
    program = make_program(
        command=["x", "{client}"],
        client=READ_CLIENT,
        files={"conf": "priority={priority}"},
        per_node={"priority": {"default": 1, "n2": 5}},
    )
    addresses = {f"n{i}": NodeAddress(f"n{i}", "h", {"client": i}) for i in (1, 2, 3)}
    files = [program.launch(node, addresses, "/f").files["conf"] for node in addresses.values()]
    assert files == ["priority=1", "priority=5", "priority=1"]


@pytest.mark.parametrize(
    ("answer", "roles"), [("{address}:{client}", {"leader", "follower"}), ("primary", {"leader"})]
)
def test_nodes_that_name_their_leader_are_followers(answer: str, roles: set[str]) -> None:
    role = {"get": "/leader", "names": {answer: "leader"}}
    assert make_program(command=["x", "{client}"], client=READ_CLIENT, role=role).roles == roles


def test_redis_response_maps_to_op_outcome() -> None:
    spec = client_options(redis={"read": ["GET", "k{key}"], "write": ["SET", "k{key}", "{value}"]})
    assert run_op(spec, b"$1\r\n5\r\n") == ("ok", 5)
    assert run_op(spec, b"$-1\r\n") == ("ok", None)
    assert run_op(spec, b"*2\r\n:1\r\n$1\r\na\r\n") == ("ok", [1, "a"])
    assert run_op(spec, b"+OK\r\n", "write", 7) == ("ok", 7)
    assert run_op(spec, b"-READONLY no\r\n", "write", 7) == ("fail", ["refused", "READONLY no"])
    assert run_op(spec, b"", "write", 7)[0] == "info"
    assert run_op(spec, b"HTTP/1.1 400 Bad\r\n\r\n", "write", 7) == (
        "info",
        ["malformed-response", r"b'HTTP/1.1 400 Bad\r\n' is not a valid Redis protocol reply"],
    )
    assert run_op(spec, b"$x\r\n")[0] == "fail"
    assert run_op(spec, b"*2\r\n-ERR no\r\n:1\r\n", "write", 7)[0] == "info"  # Partially applied.
    assert run_op(spec, b"-MOVED 1 10.1.1.1:7\r\n", "write", 7)[0] == "fail"
    follow = client_options(redis=spec.redis, follow_redirects=True)
    assert run_op(follow, b"-MOVED 1 10.1.1.1:7\r\n", "write", 7) == (
        "fail",
        ["not-leader", "redirected to unknown node 10.1.1.1:7"],
    )


def test_immediately_closed_connection_makes_write_indeterminate(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def closed(*_: object) -> None:  # Raises an error that no client expects.
        raise AttributeError("'NoneType' object has no attribute 'getpeername'")

    monkeypatch.setattr(NodeHttpConnection, "send", closed)
    assert run_op(KV_CLIENT, b"", "write", 7)[0] == "info"
    assert run_op(KV_CLIENT, b"")[0] == "fail"


def test_base64_key_placeholder_counts_as_key() -> None:
    read = {"post": "/v3/kv/range", "json": {"key": "{key:base64}"}}
    program = make_program(command=["x", "{client}"], client={"http": {"read": read}})
    assert not program.client_settings.keyless_operations


def test_program_name_ignores_shell_wrapper() -> None:
    command = ["sh", "-c", "test -d {data}/kv || mkdir {data}/kv; exec kvd --port {client}"]
    assert make_program(command=command, client=READ_CLIENT).name == "kvd"


@pytest.mark.slow
def test_subprocess_client_is_restarted_after_exit() -> None:
    code = (
        "import json, sys\n"
        "op = json.loads(input())\n"
        "if op['f'] == 'write': sys.exit()\n"
        "print(json.dumps({'id': 0, 'type': 'ok'}))\n"  # Late reply to an abandoned operation.
        "print(json.dumps({'id': op['id'], 'type': 'ok', 'value': op['key']}))"
    )
    factory = make_client_factory(
        client_options(command=[sys.executable, "-c", code], operations=["read", "write"])
    )

    async def main() -> list[Any]:
        client = await factory.open(NodeAddress("n1", "127.0.0.1", {"client": 1}))
        ops = [await client.invoke(invoke(f, 1, process=0, key=3)) for f in ("write", "read")]
        await client.close()
        return [(op.type, op.value) for op in ops]

    assert asyncio.run(main()) == [("info", 1), ("ok", 3)]


def subprocess_client_factory(code: str, *args: str) -> Any:
    """Return a factory of clients that run the Python source `code` as a subprocess."""
    return make_client_factory(
        client_options(command=[sys.executable, "-c", code, *args], operations=["read", "write"])
    )


NODE_ADDRESS = NodeAddress("n1", "127.0.0.1", {"client": 1})


def test_opening_subprocess_client_waits_until_it_reads_stdin(tmp_path: Path) -> None:
    ready = tmp_path / "ready"
    code = "import sys, time; time.sleep(0.3); open(sys.argv[1], 'w').close(); sys.stdin.read()"

    async def main() -> bool:
        client = await subprocess_client_factory(code, str(ready)).open(NODE_ADDRESS)
        is_ready = ready.exists()
        await client.close()
        return is_ready

    assert asyncio.run(main())


@pytest.mark.parametrize(
    ("code", "message"),
    [("import sys; sys.exit(3)", "exited with code 3"), ("print(1", "exited with code 1")],
)
def test_subprocess_client_startup_failure_reports_exit_code(code: str, message: str) -> None:
    with pytest.raises(InfrastructureError, match=f"{message} before reading its standard input"):
        asyncio.run(subprocess_client_factory(code).open(NODE_ADDRESS))


def test_client_that_cannot_start_shows_its_error() -> None:
    with pytest.raises(InfrastructureError, match="No module named 'absent'"):
        asyncio.run(subprocess_client_factory("import absent").open(NODE_ADDRESS))


def test_standard_error_of_a_client_shows_only_in_the_log_and_when_it_exits(capfd, caplog) -> None:
    code = (
        "import json, sys\n"
        "op = json.loads(input())\n"
        "print('retrying\\n' + ('x' * 500 + '\\n') * 200, file=sys.stderr)\n"  # Fills a pipe.
        "print(json.dumps({'id': op['id'], 'type': 'ok', 'value': 5}), flush=True)\n"
        "input()\n"
        "sys.exit('no leader')"
    )

    async def main() -> list[Any]:
        client = await subprocess_client_factory(code).open(NODE_ADDRESS)
        ops = [await client.invoke(invoke("read", process=0, key=3)) for _ in range(2)]
        await client.close()
        return ops

    with caplog.at_level("DEBUG", "weaklink.client"):
        served, lost = asyncio.run(main())
    assert served.value == 5
    assert lost.error[1].endswith("no leader")
    assert "n1: retrying" in caplog.messages
    assert capfd.readouterr().err == ""


def test_malformed_client_output_fails_only_one_operation() -> None:
    code = (
        "import json, sys\n"
        "print('connected', flush=True)\n"
        "for line in sys.stdin:\n"
        "    print(json.dumps({'id': json.loads(line)['id'], 'type': 'ok', 'value': ['5', 'x']}))\n"
        "    sys.stdout.flush()\n"
    )

    async def main() -> list[Any]:
        client = await subprocess_client_factory(code).open(NODE_ADDRESS)
        ops = [await client.invoke(invoke("read", process=0, key=3)) for _ in range(2)]
        await client.close()
        return ops

    failed, succeeded = asyncio.run(main())
    assert failed.type == "fail" and failed.error[1].startswith("the client printed 'connected'")
    assert (succeeded.type, succeeded.value) == ("ok", [5, "x"])


def test_subprocess_client_restarts_after_two_consecutive_timeouts() -> None:
    code = (
        "import json, os, sys\n"
        "for line in sys.stdin:\n"
        "    op = json.loads(line)\n"
        "    if op['f'] == 'read':\n"
        "        print(json.dumps({'id': op['id'], 'type': 'ok', 'value': os.getpid()}))\n"
        "        sys.stdout.flush()"
    )

    async def main() -> list[int]:
        client = await subprocess_client_factory(code).open(NODE_ADDRESS)

        async def pid() -> int:
            completion = await client.invoke(invoke("read", process=0, key=3))
            return int(completion.value)

        async def time_out() -> None:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(client.invoke(invoke("write", 1, process=0, key=3)), 0.01)

        pids = [await pid()]
        await time_out()
        pids.append(await pid())
        await time_out()
        await time_out()
        pids.append(await pid())
        await client.close()
        return pids

    first, second, third = asyncio.run(main())
    assert first == second != third


@pytest.mark.parametrize(
    ("names", "reported", "role"),
    [
        ({"primary": "leader"}, "primary", "leader"),
        ({"primary": "leader"}, "replica", "replica"),
        ({"{node}": "leader"}, "n1", "leader"),  # The node reports the leader's name.
        ({"{address}:{client}": "leader"}, "127.0.0.1:9", "follower"),
    ],
)
def test_role_is_derived_from_reported_role_or_leader(names: Any, reported: str, role: str) -> None:
    body = json.dumps({"who": reported, "term": 3})
    assert query_role(body, name="who", epoch="term", names=names) == Role(role, 3)


@pytest.mark.parametrize("body", ["n1", "n1\n", '"n1"', '"n1"\n'])
def test_whole_response_names_the_leader_as_text_or_json(body: str) -> None:
    assert query_role(body, names={"{node}": "leader"}).name == "leader"


def query_role(body: str, **keys: Any) -> Any:
    async def main() -> Any:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(http_response(200, body))
            writer.close()

        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            address = NodeAddress("n1", "127.0.0.1", {"client": server.sockets[0].getsockname()[1]})
            program = make_program(
                1, command=["x", "{client}"], client=READ_CLIENT, role={"get": "/", **keys}
            )
            program.launch(address, {"n1": address}, "")
            return await program.role(address)

    return asyncio.run(main())


def test_every_option_is_documented_in_reference() -> None:
    names = ("programs", "clients", "logs-and-assertions")
    page = "".join((ROOT / f"docs/{name}.md").read_text() for name in names)
    # Words in code spans.
    documented = set(re.findall(r"\w+", " ".join(re.split("`+", page)[1::2])))
    pending: list[Any] = [ProgramOptions]
    declared: set[str] = set()
    while pending:
        struct = pending.pop()
        hints = {name: get_type_hints(struct)[name] for name in struct.__struct_fields__}
        declared |= hints.keys()
        pending += find_structs(hints.values())
    assert declared - {"statements"} <= documented


def find_structs(hints: Iterable[Any]) -> list[Any]:
    """Return the struct types in these type hints, including nested type arguments."""
    structs = []
    for hint in hints:
        is_struct = isinstance(hint, type) and issubclass(hint, msgspec.Struct)
        structs += [hint] if is_struct else find_structs(get_args(hint))
    return structs


def test_lock_transfer_and_queue_responses_map_to_op_outcomes() -> None:
    options = client_options(
        http={
            "transfer": {"post": "/{from}/{to}", "json": {"amount": "{amount}"}, "fail_on": 409},
            "acquire": {"post": "/lock?who={holder}", "value_path": "token", "fail_on": 409},
            "release": {"delete": "/lock/{token}"},
            "dequeue": {"delete": "/queue", "not_found_on": 204, "fail_on": 404},
        }
    )
    cas_options = client_options(
        http={"cas": {"post": "/{key}", "json": ["{old}", "{new}"], "value_path": "done"}}
    )
    assert run_op(cas_options, http_response(200, '{"done": true}'), "cas", [1, 2]) == (
        "ok",
        [1, 2],
    )
    rejected = run_op(cas_options, http_response(200, '{"done": false}'), "cas", [1, 2])
    assert rejected == ("fail", "precondition-failed")
    transfer = {"from": 1, "to": 2, "amount": 3}
    assert run_op(options, http_response(200), "transfer", transfer) == ("ok", transfer)
    assert run_op(options, http_response(409), "transfer", transfer)[0] == "fail"
    assert run_op(options, http_response(200, '{"token": 5}'), "acquire") == ("ok", 5)
    assert run_op(options, http_response(200, '{"token": null}'), "acquire") == ("fail", "busy")
    assert run_op(options, http_response(409), "acquire") == ("fail", "busy")
    assert run_op(options, http_response(200), "release", 5) == ("ok", 5)
    assert run_op(options, http_response(200, "7"), "dequeue") == ("ok", 7)
    assert run_op(options, http_response(204), "dequeue") == ("ok", None)
    assert run_op(options, http_response(404), "dequeue") == ("fail", ["status-404", ""])
    assert run_op(options, http_response(500), "dequeue")[0] == "info"
    redis = client_options(
        redis={"acquire": ["SET", "{key}", "{holder}", "NX"], "read": ["HGETALL", "b"]}
    )
    assert run_op(redis, b"+OK\r\n", "acquire") == ("ok", "OK")
    assert run_op(redis, b"$-1\r\n", "acquire") == ("fail", "busy")
    assert run_op(redis, b"*2\r\n$1\r\na\r\n$1\r\n5\r\n") == ("ok", {"a": 5})


@pytest.mark.slow
def test_pythonpath_is_extended_only_for_compatible_interpreter(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", "theirs")
    real = os.path.realpath(sys.executable)
    for name, script in {"shim": f'exec {real} "$@"', "other": "echo True cpython-27"}.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "python3").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name / "python3").chmod(0o755)
    venv.create(tmp_path / "venv")

    def python_path(python: str | Path) -> list[str]:
        return python_path_variables(["env", "A=b", str(python), "app.py"])["PYTHONPATH"].split(
            os.pathsep
        )

    for compatible in (real, tmp_path / "shim/python3"):
        assert str(Path(pytest.__file__).parents[1]) in python_path(compatible)
        assert str(Path(os.__file__).parent) not in python_path(compatible)
    assert (
        python_path(tmp_path / "other/python3")
        == python_path(tmp_path / "venv/bin/python3")
        == ["theirs"]
    )


def test_module_named_in_command_is_found_in_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.chdir(tmp_path)
    Path("shop").mkdir()
    for name in ("app.py", "shop/tasks.py"):
        Path(name).touch()
    for command in ("uvicorn app:app", "celery --app=shop.tasks worker", "flask -A shop run"):
        assert python_path_variables(command.split()) == {"PYTHONPATH": str(tmp_path)}
    assert python_path_variables(["uvicorn", "other:app"]) == {"PYTHONPATH": ""}
    assert python_path_variables(["uv", "run", "app.py"]) == {
        "PYTHONPATH": "",
        "UV_PROJECT": str(tmp_path),
    }


@pytest.mark.parametrize(
    "line", ["echo a && sh PATH", "sh PATH; echo a", "(sh PATH)", "sh <PATH", "sh PATH|cat"]
)
def test_script_in_a_shell_command_is_found_from_the_node_directory(
    line: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = tmp_path / "scripts" / "ok.sh"
    script.parent.mkdir()
    script.touch()
    monkeypatch.chdir(tmp_path)
    options = ProgramOptions(command=["sh", "-c", line.replace("PATH", "scripts/ok.sh")])
    node = NodeAddress("n1", "127.0.0.1", {})
    launch = ProgramSystem(1, options, {}).launch(node, {"n1": node}, "/node")
    assert launch.argv[2] == line.replace("PATH", str(script))


def test_bootstrap_node_has_its_own_command_and_peers_have_their_own_data() -> None:
    program = make_program(
        2,
        command=["db", "{client}", "--join={n1}"],
        bootstrap_command=["db", "{client}", "--new={members}"],
        peer_format="{data}",
        client={"http": {"read": {"get": "/"}}},
    )
    addresses = {
        name: NodeAddress(name, "h", {"client": 1}, directory=f"/{name}") for name in program.nodes
    }
    commands = [program.launch(node, addresses, node.directory).argv for node in addresses.values()]
    assert commands == [("db", "1", "--new=/n1/data,/n2/data"), ("db", "1", "--join=/n1/data")]
    assert program.startup_stages() == [["n1"], ["n2"]]


def test_subprocess_client_gets_the_addresses_of_all_nodes() -> None:
    code = (
        "import json, sys\n"
        "print(json.dumps(dict(id=json.loads(input())['id'], type='ok', value=sys.argv[1])))"
    )
    client = {"command": [sys.executable, "-c", code, "{addresses}"], "operations": ["read"]}
    program = make_program(2, command=["x", "{client}"], client=client)
    names = {"n1": 1, "n2": 2, "other_service1": 3}
    addresses = {name: NodeAddress(name, "127.0.0.1", {"client": names[name]}) for name in names}

    async def main() -> Any:
        connected = await program.open_client("c0", "n2", addresses, lambda op: None, pinned=False)
        completion = await connected.invoke(invoke("read", process=0, key=3))
        await connected.close()
        return completion.value

    assert asyncio.run(main()) == "127.0.0.1:1,127.0.0.1:2"
