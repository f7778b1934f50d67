"""Programs under test by YAML: what is wrong with a plan, and what an answer means."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import sys
import venv
from base64 import b64encode
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any, get_args, get_type_hints

import msgspec
import pytest
import yaml

from tests.support.builders.programs import client_options, make_program, option_errors
from tests.support.paths import ROOT
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.contracts.nemesis import Role
from weaklink.harness.drivers.live.hosts.probe import modules
from weaklink.harness.history.op import invoke
from weaklink.systems.external import protocol_detection
from weaklink.systems.external.client_config import ClientOptions, client_factory
from weaklink.systems.external.clients.http_transport import Connection
from weaklink.systems.external.program_options import ProgramOptions

READ = {"http": {"read": {"get": "/{key}"}}}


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
        ({"peer_format": "{data}"}, "peer_format", "unknown-name"),
        ({"url": "http://{n1}"}, "url", "unknown-name"),
        ({"files": {"a.conf": "{nod}"}}, "files.a.conf", "unknown-name"),
        ({"backup": ["cp", "{backup}", "{dta}"]}, "backup.2", "unknown-name"),
        ({"role": {"get": "/", "names": {"{nod}": "leader"}}}, "role.names.{nod}", "unknown-name"),
        ({"healthcheck": {"headers": {}}}, "healthcheck.headers", "unknown-key"),
        ({"healthcheck": {"log": "{node} is up"}}, "healthcheck.log", "unknown-name"),
        ({"join": {"post": "/{nod}"}}, "join.post", "unknown-name"),
        ({"client": {"command": ["y"]}}, "client.operations", "missing-key"),
        ({"client": {**READ, "command": ["y"], "operations": ["read"]}}, "client", "conflict"),
        ({"client": {"http": {"read": {"gett": "/"}}}}, "client.http.read.gett", "unknown-key"),
        ({"client": {"http": {"read": {"get": "/", "put": "/"}}}}, "client.http.read", "conflict"),
        ({"client": {"http": {"add": [{"put": "/{x}"}]}}}, "client.http.add.0.put", "unknown-name"),
        ({"client": {"redis": {"read": ["GET", "{k}"]}}}, "client.redis.read.1", "unknown-name"),
    ],
)
def test_error_has_the_path_of_its_option(options: Any, path: str, code: str) -> None:
    options = {"command": ["x", "{client}"], "client": READ, **options}
    assert option_errors(lambda: make_program(**options)) == [(path, code)]


def test_all_unknown_placeholders_are_reported() -> None:
    options: Any = {"command": ["{a}", "{client}", "{b}"], "environment": {"C": "{c}"}}
    errors = option_errors(lambda: make_program(client=READ, **options))
    assert [path for path, _ in errors] == ["command.0", "command.2", "environment.C"]


def test_shell_line_is_not_taken_for_a_missing_script(tmp_path: Path) -> None:
    node = NodeAddress("n1", "h", {"client": 1})
    line = "echo {client} && sh no/such.sh"
    shell = make_program(1, command=["sh", "-c", line], client=READ)
    assert shell.launch(node, {"n1": node}, str(tmp_path)).argv[2] == "echo 1 && sh no/such.sh"
    script = make_program(1, command=["sh", "no/such.sh", "{client}"], client=READ)
    with pytest.raises(InfrastructureError):
        script.launch(node, {"n1": node}, str(tmp_path))


def test_a_node_gets_its_words_and_the_addresses_at_which_others_are_reached() -> None:
    command = ["kvd", "--id={number}", "{address}:{client}", "{public_client}", "{peers}", "{data}"]
    made = make_program(2, command=command, client=READ, files={"a": "{members}"})
    places = {
        name: NodeAddress(name, "h", {"client": port}) for name, port in (("n1", 11), ("n2", 12))
    }
    launch = made.launch(NodeAddress("n1", "h", {"client": 1}), places, "/f")
    assert launch.argv == ("kvd", "--id=1", "h:1", "11", "n2=h:12", "/f/data")
    assert launch.files == {"a": "n1=h:11,n2=h:12"}


Server = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


def done(spec: ClientOptions, answer: bytes, f: str = "read", value: Any = None) -> Any:
    """What an operation comes to where the server says this, or closes the connection."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1 << 16)
        writer.write(answer)
        writer.close()

    async def ask() -> Any:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            client = await client_factory(spec).open(
                NodeAddress("n1", "127.0.0.1", {"client": port})
            )
            op = await client.invoke(invoke(f, value, process=0, key=3))
            await client.close()
            return op.type, op.value if op.type == "ok" else op.error

    return asyncio.run(ask())


def http(status: int, body: str = "") -> bytes:
    return f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


KV = client_options(
    http={
        "read": {"get": "/{key}", "value_path": "data.0", "not_found_on": 404},
        "write": {"put": "/{key}", "json": {"v": "{value}"}},
        "cas": {"post": "/", "json": ["{old}", "{new}"], "fail_on": 409},
    }
)


def test_what_an_answer_by_http_means() -> None:
    assert done(KV, http(200, '{"data": [5]}')) == ("ok", 5)
    assert done(KV, http(200, '{"data": ["5"]}')) == ("ok", 5)
    assert done(KV, http(404)) == ("ok", None)
    assert done(KV, http(200, "whatever"), "write", 7) == ("ok", 7)
    assert done(KV, http(409), "cas", [1, 2]) == ("fail", "precondition-failed")
    assert done(KV, http(400, "no"), "write", 7) == ("fail", ["status-400", "no"])
    assert done(KV, http(500, "?"), "write", 7) == ("info", ["status-500", "?"])
    assert done(KV, http(500, "?")) == ("fail", ["status-500", "?"])
    assert done(KV, b"", "write", 7)[0] == "info"
    assert done(KV, b"")[0] == "fail"
    odd = ["odd-answer", """there is no 'data.0' in the answer to GET /3: '{"date": 1}'"""]
    assert done(KV, http(200, '{"date": 1}')) == ("fail", odd)
    assert done(KV, http(200)) == ("ok", None)  # as of a file whose contents were lost
    cut_short = b"HTTP/1.1 200 X\r\n\r\n"
    assert done(KV, cut_short) == ("fail", ["odd-answer", odd[1].replace('{"date": 1}', "")])
    assert done(KV, b"SSH-2.0\r\n", "write", 7)[0] == "info"


@pytest.mark.parametrize(
    ("body", "value"), [('{"found": false}', None), ('{"v": 5}', 5), ('{"v": null}', None)]
)
def test_a_status_of_success_may_also_come_where_there_is_no_value(body: str, value: Any) -> None:
    calls = client_options(http={"read": {"get": "/{key}", "value_path": "v", "not_found_on": 200}})
    assert done(calls, http(200, body)) == ("ok", value)


def test_without_a_way_to_the_value_the_whole_body_is_it() -> None:
    whole = client_options(http={"read": {"get": "/{key}"}})
    assert done(whole, http(200, "5\n")) == ("ok", 5)
    assert done(whole, http(200, '{"v": 5}')) == ("ok", {"v": 5})


def test_a_file_that_is_here_is_found_from_the_folders_of_nodes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("bin").mkdir()
    for name in ("store.py", "python3", "own.conf", "my.conf", "bin/run"):
        Path(name).touch()
    Path("bin/run").chmod(0o755)  # a script, and no program that is installed
    options = ["--config=my.conf", "--config=own.conf", "bin/run"]
    command = ["python3", "store.py", "./store.py", "own.conf", "{client}", *options]
    made = make_program(1, command=command, client=READ, files={"own.conf": ""})
    place = NodeAddress("n1", "h", {"client": 1})
    store = str(tmp_path / "store.py")
    assert made.launch(place, {"n1": place}, "").argv == (
        "python3",
        store,
        store,
        "own.conf",
        "1",
        f"--config={tmp_path}/my.conf",
        "--config=own.conf",
        f"{tmp_path}/bin/run",
    )


def test_every_command_may_have_whole_numbers() -> None:
    some = ["x", "{client}", 1]
    others = dict.fromkeys(("command", "join", "post_start", "backup", "restore"), some)
    made = make_program(1, client={"command": some, "operations": ["read"]}, **others)
    place = NodeAddress("n1", "h", {"client": 7})
    assert made.launch(place, {"n1": place}, "").argv == ("x", "7", "1")
    assert made.backup(place, {"n1": place}, "", "") == ["x", "7", "1"]


def test_peers_may_be_arguments_of_their_own_and_a_list_of_json() -> None:
    made = make_program(
        3,
        command=["x", "{client}", "--join={each_peer}", "{peers}"],
        client=READ,
        files={"{node}.json": '{"peers": {each_peer}, "{{node}}": {2}}'},
        peer_format="{address}:{client}",
        peer_separator=" ",
    )
    places = {f"n{i}": NodeAddress(f"n{i}", "h", {"client": i}) for i in (1, 2, 3)}
    launch = made.launch(places["n1"], places, "/f")
    assert launch.argv == ("x", "1", "--join=h:2", "--join=h:3", "h:2 h:3")
    assert launch.files == {"n1.json": '{"peers": ["h:2", "h:3"], "{node}": {2}}'}


def test_what_an_answer_by_redis_protocol_means() -> None:
    spec = client_options(redis={"read": ["GET", "k{key}"], "write": ["SET", "k{key}", "{value}"]})
    assert done(spec, b"$1\r\n5\r\n") == ("ok", 5)
    assert done(spec, b"$-1\r\n") == ("ok", None)
    assert done(spec, b"*2\r\n:1\r\n$1\r\na\r\n") == ("ok", [1, "a"])
    assert done(spec, b"+OK\r\n", "write", 7) == ("ok", 7)
    assert done(spec, b"-READONLY no\r\n", "write", 7) == ("fail", ["refused", "READONLY no"])
    assert done(spec, b"", "write", 7)[0] == "info"
    assert done(spec, b"HTTP/1.1 400 Bad\r\n\r\n", "write", 7) == (
        "info",
        ["odd-answer", r"b'HTTP/1.1 400 Bad\r\n' is no answer of Redis' protocol"],
    )
    assert done(spec, b"$x\r\n")[0] == "fail"
    assert done(spec, b"*2\r\n-ERR no\r\n:1\r\n", "write", 7)[0] == "info"  # in part
    assert done(spec, b"-MOVED 1 10.1.1.1:7\r\n", "write", 7)[0] == "fail"
    follow = client_options(redis=spec.redis, follow_redirects=True)
    assert done(follow, b"-MOVED 1 10.1.1.1:7\r\n", "write", 7) == (
        "fail",
        ["not-leader", "it names 10.1.1.1:7, which is no node"],
    )


def test_a_connection_that_is_closed_at_once_leaves_a_write_open(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def closed(*_: object) -> None:  # an error that no client expects
        raise AttributeError("'NoneType' object has no attribute 'getpeername'")

    monkeypatch.setattr(Connection, "_send", closed)
    assert done(KV, b"", "write", 7)[0] == "info"
    assert done(KV, b"")[0] == "fail"


def test_a_key_in_base64_is_a_key() -> None:
    read = {"post": "/v3/kv/range", "json": {"key": "{key:base64}"}}
    program = make_program(command=["x", "{client}"], client={"http": {"read": read}})
    assert not program.client_settings.keyless_operations


def test_a_program_is_called_by_its_own_name_though_a_shell_starts_it() -> None:
    command = ["sh", "-c", "test -d {data}/kv || mkdir {data}/kv; exec kvd --port {client}"]
    assert make_program(command=command, client=READ).name == "kvd"


def rest(path: str, method: str, wrap: Callable[[Any], str], *, by_query: bool = False) -> Any:
    """What `weaklink new` finds out of a store that is read and written so."""
    store: dict[str, int] = {}
    served: list[Any] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        served.append(asyncio.current_task())
        while head := await reader.readline():
            if not head.startswith((b"GET", b"P")):  # of Redis
                break
            verb, url, _ = head.decode().split()
            size = 0
            while (line := await reader.readline()) != b"\r\n":
                if line.lower().startswith(b"content-length:"):
                    size = int(line.split(b":")[1])
            body = (await reader.readexactly(size)).decode()
            if url == "/":  # which breaks its handler
                break
            target, _, query = url.partition("?")
            key = target.removeprefix(path) if target.startswith(path) else ""
            if verb == method and key and (query if by_query else body):
                store[key] = int(re.sub(r"\D", "", query if by_query else body))
                writer.write(http(200))
            elif verb == "GET" and key in store:
                writer.write(http(200, wrap(store[key])))
            else:
                writer.write(http(404))
        writer.close()

    async def ask() -> Any:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            found = await protocol_detection.guess(NodeAddress("n1", "127.0.0.1", {"client": port}))
            await asyncio.gather(*served)
            return found and found.options["client"]

    return asyncio.run(ask())


def test_the_usual_ways_to_read_and_write_are_found_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(protocol_detection, "ROUNDS", 1)
    monkeypatch.setattr(protocol_detection, "LIMIT", 0.2)  # for each way that is none
    nested = lambda value: json.dumps({"node": {"value": str(value)}})  # noqa: E731
    assert rest("/kv/", "PUT", str) == {
        "http": {
            "read": {"get": "/kv/{key}", "not_found_on": 404},
            "write": {"put": "/kv/{key}", "json": {"value": "{value}"}},
        }
    }
    assert rest("/v2/keys/", "PUT", nested, by_query=True) == {
        "http": {
            "read": {"get": "/v2/keys/k{key}", "value_path": "node.value", "not_found_on": 404},
            "write": {"put": "/v2/keys/k{key}?value={value}"},
        }
    }
    encoded = lambda value: json.dumps([{"Value": b64encode(b"%d" % value).decode()}])  # noqa: E731
    assert rest("/v1/kv/k", "PUT", encoded)["http"]["read"]["value_path"] == "0.Value:base64"
    assert rest("/strange/", "POST", str) is None


def test_a_client_of_lines_may_end_and_be_replaced() -> None:
    code = (
        "import json, sys\n"
        "op = json.loads(input())\n"
        "if op['f'] == 'write': sys.exit()\n"
        "print(json.dumps({'id': 0, 'type': 'ok'}))\n"  # late, of an operation given up
        "print(json.dumps({'id': op['id'], 'type': 'ok', 'value': op['key']}))"
    )
    way = client_factory(
        client_options(command=[sys.executable, "-c", code], operations=["read", "write"])
    )

    async def ask() -> list[Any]:
        client = await way.open(NodeAddress("n1", "127.0.0.1", {"client": 1}))
        ops = [await client.invoke(invoke(f, 1, process=0, key=3)) for f in ("write", "read")]
        await client.close()
        return [(op.type, op.value) for op in ops]

    assert asyncio.run(ask()) == [("info", 1), ("ok", 3)]


def lines(code: str, *words: str) -> Any:
    """A way whose clients are this program."""
    return client_factory(
        client_options(command=[sys.executable, "-c", code, *words], operations=["read", "write"])
    )


AT = NodeAddress("n1", "127.0.0.1", {"client": 1})


def test_a_client_is_open_once_its_program_reads(tmp_path: Path) -> None:
    ready = tmp_path / "ready"
    code = "import sys, time; time.sleep(0.3); open(sys.argv[1], 'w').close(); sys.stdin.read()"

    async def ask() -> bool:
        client = await lines(code, str(ready)).open(AT)
        is_ready = ready.exists()
        await client.close()
        return is_ready

    assert asyncio.run(ask())


@pytest.mark.parametrize(
    ("code", "why"),
    [("import sys; sys.exit(3)", "ended with code 3"), ("print(1", "ended with code 1")],
)
def test_a_client_that_cannot_start_says_so(code: str, why: str) -> None:
    with pytest.raises(InfrastructureError, match=f"{why} before it read anything"):
        asyncio.run(lines(code).open(AT))


def test_a_client_that_prints_nonsense_costs_one_operation() -> None:
    code = (
        "import json, sys\n"
        "print('connected', flush=True)\n"
        "for line in sys.stdin:\n"
        "    print(json.dumps({'id': json.loads(line)['id'], 'type': 'ok', 'value': ['5', 'x']}))\n"
        "    sys.stdout.flush()\n"
    )

    async def ask() -> list[Any]:
        client = await lines(code).open(AT)
        ops = [await client.invoke(invoke("read", process=0, key=3)) for _ in range(2)]
        await client.close()
        return ops

    odd, right = asyncio.run(ask())
    assert odd.type == "fail" and odd.error[1].startswith("the client printed 'connected'")
    assert (right.type, right.value) == ("ok", [5, "x"])


def test_one_time_out_keeps_the_program_and_two_silent_ones_replace_it() -> None:
    code = (
        "import json, os, sys\n"
        "for line in sys.stdin:\n"
        "    op = json.loads(line)\n"
        "    if op['f'] == 'read':\n"
        "        print(json.dumps({'id': op['id'], 'type': 'ok', 'value': os.getpid()}))\n"
        "        sys.stdout.flush()"
    )

    async def ask() -> list[int]:
        client = await lines(code).open(AT)

        async def pid() -> int:
            done = await client.invoke(invoke("read", process=0, key=3))
            return int(done.value)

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

    first, second, third = asyncio.run(ask())
    assert first == second != third


@pytest.mark.parametrize(
    ("names", "says", "role"),
    [
        ({"primary": "leader"}, "primary", "leader"),
        ({"primary": "leader"}, "replica", "replica"),
        ({"{node}": "leader"}, "n1", "leader"),  # it says who leads
        ({"{address}:{client}": "leader"}, "127.0.0.1:9", "follower"),
    ],
)
def test_a_node_says_its_role_or_who_leads(names: Any, says: str, role: str) -> None:
    async def ask() -> Any:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(http(200, json.dumps({"who": says, "term": 3})))
            writer.close()

        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            me = NodeAddress("n1", "127.0.0.1", {"client": server.sockets[0].getsockname()[1]})
            asks = {"get": "/", "name": "who", "epoch": "term", "names": names}
            made = make_program(1, command=["x", "{client}"], client=READ, role=asks)
            made.launch(me, {"n1": me}, "")
            return await made.role(me)

    assert asyncio.run(ask()) == Role(role, 3)


def test_every_key_is_in_the_reference() -> None:
    page = (ROOT / "docs/reference/programs.md").read_text()
    keys = set(re.findall(r"\w+", " ".join(re.split("`+", page)[1::2])))  # in code
    kinds: list[Any] = [ProgramOptions]
    known: set[str] = set()
    while kinds:
        kind = kinds.pop()
        hints = {name: get_type_hints(kind)[name] for name in kind.__struct_fields__}
        known |= hints.keys()
        kinds += structs_in(hints.values())
    assert known - {"statements"} <= keys


def structs_in(hints: Iterable[Any]) -> list[Any]:
    """The structs that these types name, at any depth."""
    found = []
    for hint in hints:
        is_struct = isinstance(hint, type) and issubclass(hint, msgspec.Struct)
        found += [hint] if is_struct else structs_in(get_args(hint))
    return found


def test_locks_transfers_and_queues_have_their_own_words_and_refusals() -> None:
    calls = client_options(
        http={
            "transfer": {"post": "/{from}/{to}", "json": {"amount": "{amount}"}, "fail_on": 409},
            "acquire": {"post": "/lock?who={holder}", "value_path": "token", "fail_on": 409},
            "release": {"delete": "/lock/{token}"},
            "dequeue": {"delete": "/queue", "not_found_on": 204, "fail_on": 404},
        }
    )
    changed = client_options(
        http={"cas": {"post": "/{key}", "json": ["{old}", "{new}"], "value_path": "done"}}
    )
    assert done(changed, http(200, '{"done": true}'), "cas", [1, 2]) == ("ok", [1, 2])
    refused = done(changed, http(200, '{"done": false}'), "cas", [1, 2])
    assert refused == ("fail", "precondition-failed")
    move = {"from": 1, "to": 2, "amount": 3}
    assert done(calls, http(200), "transfer", move) == ("ok", move)
    assert done(calls, http(409), "transfer", move) == ("fail", "refused")
    assert done(calls, http(200, '{"token": 5}'), "acquire") == ("ok", 5)
    assert done(calls, http(200, '{"token": null}'), "acquire") == ("fail", "busy")
    assert done(calls, http(409), "acquire") == ("fail", "busy")
    assert done(calls, http(200), "release", 5) == ("ok", 5)
    assert done(calls, http(200, "7"), "dequeue") == ("ok", 7)
    assert done(calls, http(204), "dequeue") == ("ok", None)
    assert done(calls, http(404), "dequeue") == ("fail", "empty")
    assert done(calls, http(500), "dequeue")[0] == "info"
    redis = client_options(
        redis={"acquire": ["SET", "{key}", "{holder}", "NX"], "read": ["HGETALL", "b"]}
    )
    assert done(redis, b"+OK\r\n", "acquire") == ("ok", "OK")
    assert done(redis, b"$-1\r\n", "acquire") == ("fail", "busy")
    assert done(redis, b"*2\r\n$1\r\na\r\n$1\r\n5\r\n") == ("ok", {"a": 5})


def test_only_a_python_like_ours_finds_our_modules(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", "theirs")
    real = os.path.realpath(sys.executable)
    for name, does in {"shim": f'exec {real} "$@"', "other": "echo True cpython-27"}.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "python3").write_text(f"#!/bin/sh\n{does}\n")
        (tmp_path / name / "python3").chmod(0o755)
    venv.create(tmp_path / "venv")

    def found(python: str | Path) -> list[str]:
        return modules(["env", "A=b", str(python), "app.py"])["PYTHONPATH"].split(os.pathsep)

    for like_ours in (real, tmp_path / "shim/python3"):
        assert str(Path(pytest.__file__).parents[1]) in found(like_ours)
        assert str(Path(os.__file__).parent) not in found(like_ours)
    assert found(tmp_path / "other/python3") == found(tmp_path / "venv/bin/python3") == ["theirs"]


def test_a_module_that_a_command_names_is_found_where_weaklink_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.chdir(tmp_path)
    Path("shop").mkdir()
    for name in ("app.py", "shop/tasks.py"):
        Path(name).touch()
    for command in ("uvicorn app:app", "celery --app=shop.tasks worker", "flask -A shop run"):
        assert modules(command.split()) == {"PYTHONPATH": str(tmp_path)}
    assert modules(["uvicorn", "other:app"]) == {"PYTHONPATH": ""}
    assert modules(["uv", "run", "app.py"]) == {"PYTHONPATH": "", "UV_PROJECT": str(tmp_path)}


@pytest.mark.parametrize("table", [protocol_detection.BY_LINES, protocol_detection.BY_HTTP])
def test_detected_protocols_are_valid_program_options(table: str) -> None:
    for entry in yaml.safe_load(table):
        options = {key: value for key, value in entry.items() if key not in ("speaks", "workload")}
        assert make_program(command=["x", "{client}"], **options).supports
