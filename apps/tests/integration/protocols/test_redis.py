"""The Redis decoder against a real server, with redis-py and ioredis."""

import contextlib
import hashlib
import json
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import redis

from apps.tests.support.conversations import ErrorChooser, Transcript, decoding_proxy
from weaklink.apps.intercept.protocols.redis_commands import READS, WRITES
from weaklink.harness.drivers.live.platforms.port_reservation import find_free_ports

pytestmark = [pytest.mark.live, pytest.mark.needs("system: redis")]
Sender = Callable[[int, str], Any]
SCRIPT = "return redis.call('incr', 'n')"
COMMANDS = f"""
    GET n; INCR n; GET n; BLPOP jobs 0; PING; PUBLISH news x; SET big {"x" * 70_000};
    XGROUP CREATE s g $ MKSTREAM; EVAL "{SCRIPT}" 0; EVAL "#!lua\n{SCRIPT}" 0;
    EVALSHA {hashlib.sha1(SCRIPT.encode()).hexdigest()} 0; EVAL "return redis.call('get', 'n')" 0;
    EVAL "return redis.pcall('del', 'n')" 0; EVAL "return redis.call('publish', 'news', 'x')" 0"""
TRANSACTIONS = f'MULTI; GET n; INCR n; EXEC; MULTI; GET n; EVAL "{SCRIPT}" 0; EXEC; GET n'


@pytest.fixture
def port() -> int:
    return find_free_ports("127.0.0.1", 1)[0]


@pytest.fixture
def admin(port: int, tmp_path: Path) -> Iterator[Any]:
    options = (
        f"--bind 127.0.0.1 --port {port} --enable-debug-command yes --slowlog-log-slower-than 0 "
        "--rdbcompression no --loading-process-events-interval-bytes 1024"
    )
    command = ["redis-server", *options.split()]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE) as server:
        try:
            assert any(b"Ready to accept" in line for line in server.stdout or ())
            with redis.Redis("127.0.0.1", port, protocol=2) as client:
                client.set("n", 1)
                client.lpush("jobs", "a")
                yield client
        finally:
            server.kill()


def parse_commands(text: str) -> list[list[str]]:
    return [shlex.split(command) for command in text.split(";")]


@contextlib.contextmanager
def connect(port: int, protocol: int = 2) -> Iterator[Callable[[str], list[str]]]:
    """Yield a function that sends a pipeline with redis-py, and returns each reply or error."""
    connection: Any = redis.ConnectionPool(
        host="127.0.0.1", port=port, protocol=protocol
    ).make_connection()

    def read_reply() -> str:
        try:
            return repr(connection.read_response(disconnect_on_error=False))
        except redis.RedisError as error:
            return f"{type(error).__name__}: {error}"

    def send_pipeline(text: str) -> list[str]:
        connection.send_packed_command(connection.pack_commands(commands := parse_commands(text)))
        return [read_reply() for _ in commands]

    try:
        yield send_pipeline
    finally:
        connection.disconnect()


@pytest.fixture(params=["resp2", "resp3", "ioredis"])
def send(request: pytest.FixtureRequest, run_node: Callable[..., Any]) -> Sender:
    def send_once(port: int, text: str) -> Any:
        if request.param == "ioredis":
            return run_node("redis_client.js", port, json.dumps(parse_commands(text)))
        with connect(port, int(request.param[-1])) as send_pipeline:
            return send_pipeline(text)

    return send_once


@contextlib.contextmanager
def provoke(admin: Any, error: str) -> Iterator[None]:
    if error == "read-only":
        admin.replicaof("127.0.0.1", 1)
        yield
        admin.replicaof("NO", "ONE")
        return
    admin.mset(padding := {f"padding{i}": "x" * 1024 for i in range(10_000)})
    admin.config_set("key-load-delay", 20_000)
    with ThreadPoolExecutor() as pool:
        pool.submit(admin.execute_command, "DEBUG", "RELOAD")
        try:
            while not admin.info()["loading"]:
                time.sleep(0.01)
            yield
        finally:
            admin.config_set("key-load-delay", 0)
    admin.delete(*padding)


def choose_where_offered(error: str) -> ErrorChooser:
    return lambda request: error if error in request.errors else ""


def test_command_tables_agree_with_the_server(admin: Any) -> None:
    for category, table in (("write", WRITES), ("read", READS)):
        names = {name.partition("|")[0] for name in admin.acl_cat(category)}
        names -= {"function", "lolwut", "memory", "migrate", "pfdebug", "restore-asking"}
        listed = {name.decode().lower() for name in table} & admin.command().keys()
        assert listed <= names
        assert listed == names or not admin.info()["redis_version"].startswith("7.0.")


def test_labels_agree_with_the_slow_log(admin: Any, port: int, send: Sender) -> None:
    with decoding_proxy(port) as (proxy, transcripts):
        send(proxy, "HSET cart a b; HGETALL cart; BLPOP jobs 0; PUBLISH news x; GET n")
    oldest_first = reversed(admin.slowlog_get(5))
    logged = [" ".join(entry["command"].decode().split()[:2]) for entry in oldest_first]

    assert transcripts[0].labels[-5:] == logged
    ended_labels = [event[1] for event in transcripts[0].events if event[0] == "end"]
    assert ended_labels == transcripts[0].labels


@pytest.mark.parametrize("error", ["read-only", "loading"])
def test_injected_error_equals_the_real_one(
    admin: Any, port: int, send: Sender, error: str
) -> None:
    commands = COMMANDS
    choose = choose_where_offered(error)
    if error == "read-only":  # It is chosen once, and lasts.
        commands += f"; {TRANSACTIONS}"
        once = iter([error])
        choose = lambda request: next(once, "") if error in request.errors else ""  # noqa: E731
    digest = admin.execute_command("DEBUG", "DIGEST")
    with provoke(admin, error):
        real = send(port, commands)
    with decoding_proxy(port, choose) as (proxy, _):
        assert send(proxy, commands) == real
    assert admin.execute_command("DEBUG", "DIGEST") == digest


@pytest.mark.parametrize("error", ["read-only", "loading"])
def test_error_at_exec_discards_the_transaction(admin: Any, port: int, error: str) -> None:
    with connect(port) as send:
        real = send("MULTI; INCR n")
        with provoke(admin, error):
            real += send("EXEC; EXEC")
    with decoding_proxy(port, choose_where_offered(error)) as (proxy, _), connect(proxy) as send:
        assert send("MULTI; INCR n") + send("EXEC; EXEC") == real
    assert admin.get("n") == b"1"


@pytest.mark.parametrize("command", ["ROLE", "FUNCTION FLUSH"])
def test_read_only_connection_never_acts_as_a_primary(admin: Any, port: int, command: str) -> None:
    choose = choose_where_offered("read-only")
    with decoding_proxy(port, choose) as (proxy, _), connect(proxy) as send:
        errors = [reply.partition(":")[0] for reply in send(f"INCR n; {command}")]
    assert errors == ["ReadOnlyError", "ConnectionError"]


@pytest.mark.parametrize("error", ["read-only", "loading"])
def test_pipelined_transaction_is_refused_while_queued(admin: Any, port: int, error: str) -> None:
    commands = "MULTI; GET n; INCR n; DEL n; EXEC; EXEC"
    with connect(port) as send, provoke(admin, error):
        real = send(commands)
    with decoding_proxy(port, choose_where_offered(error)) as (proxy, _), connect(proxy) as send:
        assert send(commands) == real
    assert admin.get("n") == b"1"


@pytest.mark.parametrize("error", ["read-only", "loading"])
@pytest.mark.parametrize("write", ["INCR n", f'EVAL "{SCRIPT}" 0'])
def test_persistent_error_applies_inside_a_transaction(
    admin: Any, port: int, monkeypatch: pytest.MonkeyPatch, error: str, write: str
) -> None:
    commands = ["MULTI", write, "EXEC"]
    with connect(port) as send, provoke(admin, error):
        real = list(map(send, commands))
    monkeypatch.setattr(Transcript, "persistent_error", error)
    with decoding_proxy(port, choose_where_offered(error)) as (proxy, _), connect(proxy) as send:
        assert list(map(send, commands)) == real
    assert admin.get("n") == b"1"
