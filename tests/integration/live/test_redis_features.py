"""The spellings and tasks of Redis and Valkey, on a real primary and its replica."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from tests.support.database_guarantees import list_configurations, make_guarantee_plan
from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.base.durations import SECOND
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.history.op import SPELLINGS_REPORT, Op, invoke
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.external_system import ExternalClient
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.machine.installer.installation import Installation
from weaklink.harness.plan.schema import NO_THRESHOLDS, ComponentSpec
from weaklink.systems.databases.redis.client import PrimaryFinder
from weaklink.systems.databases.redis.connection import execute_once
from weaklink.systems.databases.redis.options import RedisOperationOptions, RedisOptions
from weaklink.systems.databases.redis.requests import RedisRequest
from weaklink.systems.databases.redis.server import RedisSystem, ValkeySystem
from weaklink.systems.databases.redis.spellings import HASH, HASH_SET
from weaklink.systems.databases.server import database_password

pytest.importorskip("redis")
pytestmark = [pytest.mark.real, pytest.mark.live, pytest.mark.timeout(600)]

# A release of each series. In Redis 7.0.0, `zrangestore` of a long member crashes the server. In
# 7.4.0, the HINCRBYFLOAT of `expire-fields` removes a field's expiration time on the replica.
VERSIONS = [
    *[f"redis-{version}" for version in ("6.2.5", "7.0.12", "7.2.0", "7.4.7", "8.6.0", "8.8")],
    *[f"valkey-{version}" for version in ("9.0.3", "9.1")],
]
newest_version = pytest.mark.parametrize("pair", ["redis-8.8"], indirect=True)


class Pair(NamedTuple):
    """A primary n1 and its replica n2, without sentinels."""

    name: str
    version: str
    addresses: dict[str, NodeAddress]

    def make_system(self, **options: Any) -> RedisSystem:
        system_class = RedisSystem if self.name == "redis" else ValkeySystem
        return system_class(
            2, RedisOptions(version=self.version, down_after=3600 * SECOND, **options)
        )

    async def open_client(self, system: RedisSystem, node: str = "n1") -> ExternalClient:
        return await system.open_client("c1", node, self.addresses, lambda *_: None, pinned=True)

    async def execute(self, node: str, *args: Any) -> Any:
        return await execute_once(self.addresses[node], database_password(), *args)

    async def run_task(self, system: RedisSystem, task: str, node: str) -> None:
        cluster = ClusterContext(
            addresses=self.addresses,
            peers=self.addresses,
            members=(),
            leader=None,
            contact=node,
            run=lambda node, argv: pytest.fail("no task runs a program"),
        )
        async with asyncio.timeout(60):
            await system.run_maintenance(task, node, cluster)

    async def wait_for_replica(self) -> None:
        async with asyncio.timeout(60):
            while True:
                _, offset, replicas = await self.execute("n1", "ROLE")
                if replicas and int(replicas[0][2]) >= max(offset, 1):
                    return
                if not offset:  # Otherwise a replica that is still loading has the same offset.
                    await self.execute("n1", "PUBLISH", "channel", "")
                await asyncio.sleep(0.1)

    async def assert_replicas_agree(self, system: RedisSystem) -> Any:
        for _ in range(10):  # Some keys are about to expire.
            await self.wait_for_replica()
            primary, replica = [await system.dump(node) for node in self.addresses.values()]
            if primary == replica:
                break
            await asyncio.sleep(0.5)
        assert primary == replica
        return primary


@pytest.fixture(params=VERSIONS)
def pair(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Pair]:
    pytest.importorskip("rattler")
    name, version = request.param.split("-")
    installation = Installation([f"{name}-server={version}"])
    installation.install()
    addresses: dict[str, NodeAddress] = {}
    with ExitStack() as stack:
        for node in ("n1", "n2"):
            with socket.create_server(("127.0.0.1", 0)) as listener:
                port = listener.getsockname()[1]
            lines = [
                *("bind 127.0.0.1", f"port {port}", 'save ""', "appendonly yes"),
                *(f"requirepass {database_password()}", f"masterauth {database_password()}"),
                "repl-diskless-sync-delay 0",
                *(f"replicaof 127.0.0.1 {peer.ports['client']}" for peer in addresses.values()),
            ]
            directory = tmp_path / node
            directory.mkdir()
            (directory / "server.conf").write_text("\n".join(lines))
            command = [str(installation.find_program(f"{name}-server")), "server.conf"]
            log = directory / "server.log"
            log.touch()
            process = subprocess.Popen([*command, "--logfile", log], cwd=directory)
            stack.enter_context(process)
            stack.callback(process.kill)
            while "Ready to accept" not in log.read_text():
                assert process.poll() is None
                time.sleep(0.05)
            addresses[node] = NodeAddress(node, "127.0.0.1", {"client": port})
        yield Pair(name, version, addresses)
    for node in addresses:  # A child process may crash without any other effect.
        assert "BUG REPORT" not in (tmp_path / node / "server.log").read_text()


def list_enabled(system: RedisSystem) -> set[str]:
    return {
        spelling.name for step in system.steps for spelling in system.spellings.list_enabled(step)
    }


def generate_ops(count: int) -> Iterator[Op]:
    rng = Random(0)
    for index in range(count):
        key = rng.randrange(40)
        value = rng.choice([rng.randrange(3), rng.randrange(3), rng.randrange(100), "a: b", [1]])
        element = rng.randrange(40)
        steps: list[Any] = []
        for _ in range(rng.randint(1, 4)):
            f = rng.choice(["r", "r", "w", "append", "append", "d"])
            # Even keys are registers, and odd ones are lists.
            parity = {"w": 0, "append": 1}.get(f, rng.randrange(2))
            steps.append([f, 2 * rng.randrange(30) + parity, None if f in "rd" else element])
        op = rng.choice(
            [
                invoke("read", key=key),
                invoke("write", value, key=key),
                invoke("cas", [rng.choice([None, 0, 1, 2]), value], key=key),
                invoke("delete", key=key),
                invoke("add", index, key=key),
                invoke("remove", max(index - rng.randrange(100), 0), key=key),
                invoke("elements", key=key),
                invoke("txn", steps),
                invoke("txn", steps),
            ]
        )
        yield replace(op, index=index)


class Model:
    """What a correct server returns."""

    def __init__(self) -> None:
        self._registers: dict[Any, Any] = {}
        self._sets: dict[Any, set[int]] = {}
        self._transactional: dict[Any, Any] = {}

    def apply(self, op: Op) -> tuple[str, Any]:
        elements = self._sets.setdefault(op.key, set())
        if op.f == "read":
            return "ok", self._registers.get(op.key)
        if op.f == "elements":
            return "ok", sorted(elements)
        if op.f == "txn":
            return "ok", [self._apply_step(*step) for step in op.value]
        if op.f == "cas":
            if self._registers.get(op.key) != op.value[0]:
                return "fail", op.value
            self._registers[op.key] = op.value[1]
        elif op.f == "add":
            elements.add(op.value)
        elif op.f == "remove":
            elements.discard(op.value)
        else:
            self._registers[op.key] = op.value
        return "ok", op.value

    def _apply_step(self, f: str, key: int, value: Any) -> list[Any]:
        if f == "r":
            return [f, key, self._transactional.get(key)]
        if f == "append":
            self._transactional[key] = [*(self._transactional.get(key) or []), value]
        else:
            self._transactional[key] = value
        return [f, key, value]


async def check_ops(client: ExternalClient, model: Model, ops: Sequence[Op]) -> set[str]:
    """Compare each completion with the model's, and return the spellings that were used."""
    used = set()
    for op in ops:
        completion = await client.invoke(op)
        assert (completion.type, completion.value) == model.apply(op), completion.report
        assert isinstance(completion.report, dict)
        used.update(completion.report[SPELLINGS_REPORT])
    await client.close()
    return used


def test_all_spellings_give_the_same_history(pair: Pair) -> None:
    system = pair.make_system(spellings=("all",))
    ops = list(generate_ops(8000))
    model = Model()

    async def run() -> set[str]:
        used = await check_ops(await pair.open_client(system), model, ops)
        await pair.assert_replicas_agree(system)
        reads = list(filter(is_read, ops[:2000]))
        await check_ops(await pair.open_client(system, "n2"), model, reads)
        return used

    assert asyncio.run(run()) == list_enabled(system)


@pytest.mark.parametrize(
    ("pair", "node", "code"),
    [
        # The scripts of Redis 6.2 ignore `min-replicas-to-write`.
        *[(version, "n1", "refused") for version in VERSIONS if version != "redis-6.2.5"],
        *[(version, "n2", "not-leader") for version in VERSIONS],
    ],
    indirect=["pair"],
)
def test_rejected_write_fails_definitely_in_every_spelling(
    pair: Pair, node: str, code: str
) -> None:
    system = pair.make_system(spellings=("all",))
    writes = [op for op in generate_ops(600) if not is_read(op)]

    async def run() -> None:
        await pair.wait_for_replica()
        await pair.execute("n1", "CONFIG", "SET", "min-replicas-to-write", 2)
        client = await pair.open_client(system, node)
        completions = [await client.invoke(op) for op in writes]
        await client.close()
        for completion in completions:
            assert completion.type == "fail", (completion.error, completion.report)
            assert completion.code in (code, "precondition-failed"), completion.error
        assert await pair.execute("n1", "INFO", "keyspace") == "# Keyspace\r\n"

    asyncio.run(run())


def test_tasks_succeed_on_each_node_and_change_nothing(pair: Pair) -> None:
    system = pair.make_system(spellings=("all",))
    ops = list(generate_ops(1000))
    model = Model()

    async def run() -> None:
        await check_ops(await pair.open_client(system), model, ops)
        for task in system.capabilities.maintenance_tasks:
            await pair.wait_for_replica()
            await asyncio.gather(*(pair.run_task(system, task, node) for node in ("n1", "n2")))
            await pair.assert_replicas_agree(system)
        await check_ops(await pair.open_client(system), model, list(filter(is_read, ops)))

    asyncio.run(run())


@newest_version
def test_no_read_takes_a_key_of_another_type_for_absent(pair: Pair) -> None:
    # MGET itself returns nil for such a key, which the checkers then take for a lost write.
    names = list_enabled(pair.make_system(spellings=("all",))) - {"mget"}
    system = pair.make_system(spellings=tuple(names))
    reads = [op for op in generate_ops(3000) if op.f in ("read", "elements")]

    async def run() -> None:
        client = await pair.open_client(system)
        for op in reads:
            request = RedisRequest.from_op(op, system.spellings.start_operation(op))
            (location,) = request.locations
            command = "redis.call('SELECT', ARGV[1]) redis.call(ARGV[2], KEYS[1], 1, 1)"
            write = "RPUSH" if location.type in (HASH, HASH_SET) else "HSET"
            await pair.execute("n1", "EVAL", command, 1, location.key, location.database, write)
            completion = await client.invoke(op)
            assert completion.type == "fail", completion.report
            assert "WRONGTYPE" in str(completion.error)
        await client.close()

    asyncio.run(run())


@newest_version
@pytest.mark.parametrize(
    "damage",
    [
        ("EXPIRE", "task:pool", 1000),
        ("DEL", "bulk:3:7"),
        ("SETRANGE", "bulk:3:7", 100, "?"),
        ("XGROUP", "SETID", "task:stream", "group", 0),
        ("HPERSIST", "hash", "FIELDS", 1, "field"),
        ("SWAPDB", 11, 12),
        ("FUNCTION", "FLUSH"),
    ],
    ids=lambda damage: damage[0],
)
def test_dump_shows_a_change_to_one_replica(pair: Pair, damage: Sequence[Any]) -> None:
    system = pair.make_system()
    tasks = ("other-commands", "bulk-load", "consume-stream", "swap-databases", "load-functions")

    async def run() -> None:
        for task in tasks:
            await pair.run_task(system, task, "n1")
        await pair.execute("n1", "HSETEX", "hash", "EX", 1000, "FIELDS", 1, "field", 1)
        state = await pair.assert_replicas_agree(system)
        await pair.execute("n2", "CONFIG", "SET", "replica-read-only", "no")
        await pair.execute("n2", *damage)
        assert await system.dump(pair.addresses["n2"]) != state

    asyncio.run(run())


@newest_version
def test_own_task_runs_on_its_target_unless_it_writes_to_a_replica(pair: Pair) -> None:
    tasks = {
        "configure": ("CONFIG SET hz 17",),
        "write": ("SET own 'a b'",),
        "fail": ("MULTI", "INCR own", "EXEC"),
    }
    system = pair.make_system(tasks=tasks)

    async def run() -> None:
        await pair.run_task(system, "configure", "n2")
        await pair.run_task(system, "write", "n2")
        rates = [await pair.execute(node, "CONFIG", "GET", "hz") for node in pair.addresses]
        assert rates == [["hz", "10"], ["hz", "17"]]
        assert await pair.execute("n1", "GET", "own") == "a b"
        with pytest.raises(Exception, match="not an integer"):
            await pair.run_task(system, "fail", "n1")

    asyncio.run(run())


@pytest.mark.needs("hosts: namespaces")
@pytest.mark.parametrize(("name", "version"), [("redis", "8.8"), ("valkey", "9.1")])
@pytest.mark.parametrize("label", ["replication", "set", "cas-register"])
def test_guarantee_holds_with_all_spellings_under_faults(
    name: str, version: str, label: str, tmp_path: Path
) -> None:
    pytest.importorskip("rattler")
    guarantee, nodes = next(pair for pair in list_configurations(name) if pair[0].label == label)
    plan = make_guarantee_plan(name, guarantee, nodes, {"version": version, "spellings": "all"})
    faults = [
        ComponentSpec("kill", {"targets": "one", "at": "3s", "duration": "500ms", "every": "5s"}),
        ComponentSpec("maintenance", {"task": "compact", "at": "1s", "every": "2s"}),
        ComponentSpec("maintenance", {"task": "reload-keys", "at": "1s", "every": "2s"}),
    ]
    if nodes > 1:
        faults.append(ComponentSpec("partition", {"targets": "n2", "at": "5s", "duration": "2s"}))
    plan = replace(
        plan,
        workload=ComponentSpec(
            guarantee.workload, {**guarantee.workload_options, "delete_ratio": 0.1}
        ),
        nemesis=tuple(faults),
        hosts="namespaces",
        time_limit=12 * SECOND,
        rate=100.0,
        thresholds=NO_THRESHOLDS,
    )
    result = run_until_conclusive(plan, tmp_path)
    assert result.exit_code == 0, result


@newest_version
def test_own_commands_follow_the_primary(pair: Pair) -> None:
    commands: Any = {"write": ["HSET", "h", "{key}", "{value}"], "read": ["HGET", "h", "{key}"]}
    system = pair.make_system(client=RedisOperationOptions(redis=commands))
    primaries = iter(["n2", "n1", "n2"])

    async def find_primary(finder: PrimaryFinder) -> NodeAddress:
        return pair.addresses[next(primaries)]

    async def run() -> None:
        addresses = {**pair.addresses, **dict.fromkeys(system.managers, pair.addresses["n1"])}
        client = await system.open_client("c1", "n1", addresses, lambda *_: None, pinned=False)
        write = invoke("write", 5, key=1)
        read = invoke("read", key=1)
        completions = [await client.invoke(op) for op in (write, write, read)]
        assert [(op.type, op.node, op.value) for op in completions] == [
            ("fail", "n2", 5),
            ("ok", "n1", 5),
            ("ok", "n1", 5),
        ]
        await pair.wait_for_replica()
        await pair.execute("n1", "CLIENT", "KILL", "TYPE", "normal")  # As a sentinel does.
        await client.invoke(read)  # It fails if the client has not noticed yet.
        assert (await client.invoke(read)).node == "n2"
        await client.close()

    with patch.object(PrimaryFinder, "find_primary", find_primary):
        asyncio.run(run())


@newest_version
@pytest.mark.parametrize("spelling", ["cas-script", "watch", "set-ifeq"])
def test_mismatch_on_a_replica_reports_no_value(pair: Pair, spelling: str) -> None:
    async def compare_and_set(node: str) -> Op:
        await pair.wait_for_replica()
        client = await pair.open_client(pair.make_system(spellings=(spelling,)), node)
        try:
            return await client.invoke(invoke("cas", [1, 2], key=1))
        finally:
            await client.close()

    assert asyncio.run(compare_and_set("n1")).error == "precondition-failed"
    assert asyncio.run(compare_and_set("n2")).error[0] == "not-leader"
