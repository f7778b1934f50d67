"""MongoDB's topologies and options, and the outcomes of its errors."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace
from typing import Any

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import OptionErrors
from weaklink.harness.build.components import build_system
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.actions import REMOVE_NODE, TRANSFER
from weaklink.systems.databases.mongodb.options import MongoOptions
from weaklink.systems.databases.mongodb.server import MongoSystem

errors = pytest.importorskip("pymongo.errors")

TRANSIENT = {"errorLabels": ["TransientTransactionError"]}
COLLECTION = "pymongo.asynchronous.collection.AsyncCollection"
WRITE = invoke("write", 1, key=1)
TXN = invoke("txn", [["r", 1, None], ["append", 1, 1]])


def classify(
    op: Op, error: Any, *, is_committing: bool = False, may_be_repeated: bool = False
) -> str:
    from weaklink.systems.databases.mongodb.client import complete_from_error

    return complete_from_error(
        op, error, is_committing=is_committing, may_be_repeated=may_be_repeated
    ).type


@pytest.mark.parametrize(
    ("error", "sent_once", "repeated"),
    [
        (errors.ServerSelectionTimeoutError(), "fail", "fail"),
        (errors.NotPrimaryError("", {"code": 10107}), "fail", "info"),
        (errors.DuplicateKeyError("", 11000, {"code": 11000}), "fail", "info"),
        # The primary stepped down during the write, or after it.
        (errors.NotPrimaryError("", {"code": 11602}), "info", "info"),
        (errors.WriteConcernError("", 10107, {"code": 10107}), "info", "info"),
        (errors.NetworkTimeout(), "info", "info"),
        (errors.BulkWriteError({"writeErrors": [{"code": 11000}]}), "fail", "info"),
        (errors.BulkWriteError({"writeErrors": [{"code": 10107}]}), "info", "info"),
        (errors.BulkWriteError({"writeErrors": [], "writeConcernErrors": [{}]}), "info", "info"),
    ],
)
def test_single_write_fails_only_if_no_attempt_can_have_applied(
    error: Any, sent_once: str, repeated: str
) -> None:
    assert classify(WRITE, error) == sent_once
    assert classify(WRITE, error, may_be_repeated=True) == repeated
    assert classify(invoke("read", key=1), error) == "fail"


@pytest.mark.parametrize(
    ("error", "at_commit"),
    [
        (errors.OperationFailure("", 251, {"code": 251, **TRANSIENT}), "fail"),
        (errors.OperationFailure("", 251, {"code": 251}), "info"),
        (errors.WriteConcernError("", 64, {"code": 64, **TRANSIENT}), "info"),
        (errors.ConnectionFailure("", TRANSIENT["errorLabels"]), "info"),  # The driver's label.
        (errors.NotPrimaryError("", {"code": 10107}), "info"),
        (errors.ServerSelectionTimeoutError(), "info"),
    ],
)
def test_commit_fails_only_if_the_server_reports_an_abort(error: Any, at_commit: str) -> None:
    assert classify(TXN, error, is_committing=True) == at_commit
    assert classify(TXN, error) == "fail"
    assert classify(invoke("txn", [["r", 1, None]]), error, is_committing=True) == "fail"


def test_each_part_of_a_sharded_cluster_gets_its_own_configuration() -> None:
    shutdown = "mongosShutdownTimeoutMillisForSignaledShutdown"
    settings = {"storage.syncPeriodSecs": 1, f"setParameter.{shutdown}": 500}
    system = MongoSystem(2, MongoOptions(shards=2, settings=dict(settings)))
    addresses = {name: NodeAddress(name, name, {"client": 1}) for name in all_node_ids(system)}
    configs = {}
    for name, node in addresses.items():
        (text,) = system.launch(node, addresses, "/node").files.values()
        configs[name] = json.loads(text)
    assert configs["router1"]["sharding"] == {"configDB": "config/config1:1"}
    assert "storage" not in configs["router1"]
    assert [name for name in configs if shutdown in configs[name]["setParameter"]] == ["router1"]
    assert configs["config1"]["sharding"] == {"clusterRole": "configsvr"}
    assert configs["shard-b2"]["replication"] == {"replSetName": "shard-b"}
    assert configs["shard-b2"]["storage"]["syncPeriodSecs"] == 1


def test_workload_uses_the_nodes_that_the_system_names() -> None:
    system = ComponentSpec("mongodb", {"shards": 2})
    plan = Plan(name="p", system=system, workload=ComponentSpec("set", {}), driver=DriverMode.LIVE)
    assert ResolvedPlan(plan).nodes == ("router1",)


def test_cluster_operations_depend_on_the_topology() -> None:
    assert {REMOVE_NODE, TRANSFER} <= MongoSystem(3).admin_operations
    assert not {REMOVE_NODE, TRANSFER} & MongoSystem(1).admin_operations
    assert "move-chunk" not in MongoSystem(3).capabilities.maintenance_tasks
    assert "move-chunk" in MongoSystem(1, MongoOptions(shards=2)).capabilities.maintenance_tasks


@pytest.mark.parametrize(("pinned", "outcome"), [(True, "fail"), (False, "info")])
def test_refusal_of_a_pinned_write_is_definite_despite_retries(
    pinned: bool, outcome: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    system = MongoSystem(3, MongoOptions(retry_for=SECOND))
    addresses = {node: NodeAddress(node, "127.0.0.1", {"client": 1}) for node in system.nodes}

    async def refuse(collection: Any, *_: Any, **__: Any) -> None:
        assert collection.database.client.options.retry_writes != pinned
        raise errors.NotPrimaryError("", {"code": 10107})

    async def write() -> Op:
        client = await system.open_client("c", "n2", addresses, lambda op: None, pinned=pinned)
        try:
            return await client.invoke(WRITE)
        finally:
            await client.close()

    monkeypatch.setattr(f"{COLLECTION}.update_one", refuse)
    monkeypatch.setattr("pymongo.AsyncMongoClient.nodes", {("127.0.0.1", 1)})
    assert asyncio.run(write()).type == outcome


def test_cancelled_close_still_closes_the_drivers(monkeypatch: pytest.MonkeyPatch) -> None:
    system = MongoSystem(2, MongoOptions())
    addresses = {node: NodeAddress(node, "127.0.0.1", {"client": 1}) for node in system.nodes}

    async def main() -> None:
        is_ending_sessions = asyncio.Event()

        async def wait_for_server(driver: Any, session_ids: Any) -> None:
            is_ending_sessions.set()
            await asyncio.Event().wait()

        monkeypatch.setattr("pymongo.AsyncMongoClient._end_sessions", wait_for_server)
        client: Any = await system.open_client("c", "n2", addresses, lambda op: None, pinned=True)
        async with client._driver.start_session() as session:
            assert session.session_id  # The driver now has a session to end.
        closing = asyncio.create_task(client.close())
        await is_ending_sessions.wait()
        closing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await closing
        for driver in (client._driver, client._primary._driver):
            with pytest.raises(errors.InvalidOperation, match="after close"):
                await driver.admin.command("ping")

    asyncio.run(main())


def invoke_unpinned(op: Op, **options: Any) -> Op:
    system = MongoSystem(1, MongoOptions(**options))
    addresses = {"n1": NodeAddress("n1", "127.0.0.1", {"client": 1})}

    async def main() -> Op:
        client = await system.open_client("c", "n1", addresses, lambda op: None, pinned=False)
        try:
            return await client.invoke(op)
        finally:
            await client.close()

    return asyncio.run(main())


@pytest.mark.parametrize("op", [invoke("delete", key=1), invoke("remove", 5, key=1)])
@pytest.mark.parametrize(("current", "outcome"), [(None, "ok"), ({"_id": "1"}, "fail")])
def test_deletion_of_nothing_succeeds_only_if_a_linearizable_read_agrees(
    op: Op, current: Any, outcome: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def delete_nothing(*_: Any, **__: Any) -> Any:
        return SimpleNamespace(deleted_count=0)

    async def find_one(collection: Any, conditions: Any) -> Any:
        assert collection.read_concern.level == "linearizable"
        return current

    monkeypatch.setattr(f"{COLLECTION}.delete_one", delete_nothing)
    monkeypatch.setattr(f"{COLLECTION}.find_one", find_one)
    assert invoke_unpinned(op, read_concern="local").type == outcome


@pytest.mark.parametrize(
    ("documents", "value"),
    [
        ([{"value": [1]}], [1]),
        ([{"value": [1]}, {"value": [1]}], "2 documents with one key"),
        ([{}], "a document without a value"),
    ],
)
def test_damage_that_a_transaction_reads_through_an_index_reaches_the_history(
    documents: list[Any], value: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def to_list() -> list[Any]:
        return documents

    monkeypatch.setattr(f"{COLLECTION}.find", lambda *_, **__: SimpleNamespace(to_list=to_list))
    completion = invoke_unpinned(invoke("txn", [["r", 1, None]]), spellings=("secondary-index",))
    assert completion.value == [["r", 1, value]]


def test_pinned_client_does_not_wait_for_a_member_that_is_down(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    system = MongoSystem(3)
    addresses = {node: NodeAddress(node, "127.0.0.1", {"client": 1}) for node in system.nodes}

    async def write() -> Op:
        client = await system.open_client("c", "n2", addresses, lambda op: None, pinned=True)
        try:
            return await client.invoke(WRITE)
        finally:
            await client.close()

    monkeypatch.setattr("weaklink.systems.databases.mongodb.client._PROBE_TIMEOUT_S", 60)
    completion = asyncio.run(write())
    assert completion.type == "fail"
    assert completion.error == ["unavailable", "ConnectionRefusedError"]


def test_retries_extend_the_time_limit() -> None:
    options = MongoOptions(timeout=SECOND, retry_for=5 * SECOND)
    assert MongoSystem(3, options).client_settings.operation_timeouts["txn"] == 6 * SECOND


@pytest.mark.parametrize(
    ("spec", "key"),
    [
        (SystemSpec("mongodb", 3, {"read_preference": "nearest"}), "read_preference"),
        (SystemSpec("mongodb", 3, {"write_concern": 4}), "write_concern"),
        (SystemSpec("mongodb", 3, {"tasks": {"mine": "db.kv.validate()"}}), 0),
        (
            SystemSpec("mongodb", 3, {"shards": 1, "settings": {"storage.dbPath": "/"}}),
            "storage.dbPath",
        ),
        (SystemSpec("services", 1, {"services": {"db": {"mongodb": {"shards": 2}}}}), "mongodb"),
    ],
)
def test_impossible_configuration_is_rejected(spec: SystemSpec, key: str | int) -> None:
    with pytest.raises(OptionErrors) as raised:
        build_system(spec)
    assert [error.path[-1] for error in raised.value.errors] == [key]
