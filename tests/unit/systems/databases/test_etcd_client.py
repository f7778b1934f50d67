"""Tests of the etcd client's transactions and locks, against models of the server."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from random import Random
from typing import Any

import pytest

from weaklink.harness.base.options import OptionErrors
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.etcd.client import EtcdClient
from weaklink.systems.databases.etcd.options import EtcdOptions
from weaklink.systems.databases.etcd.server import EtcdSystem


class ModelClient(EtcdClient):
    """A client whose server is a dictionary, and grants locks whose keys do not exist."""

    def __init__(self, **options: Any) -> None:
        address = NodeAddress("n1", "127.0.0.1", {"client": 1})
        system = EtcdSystem(1, EtcdOptions(**options))
        super().__init__(system.options, system.spellings, address)
        self.store: dict[str, dict[str, Any]] = {}
        self.revision = 1

    async def _post(self, path: str, request: Mapping[str, Any]) -> dict[str, Any]:
        await asyncio.sleep(0)
        header = {"header": {"revision": "9"}}
        if path != "kv/txn":
            return {"ID": "1", "key": "lock", **header}
        for guard in request.get("compare", ()):
            if self.store.get(guard["key"], {}).get("mod_revision", 0) != guard["mod_revision"]:
                return header
        self.revision += 1
        responses = list(map(self._apply, request["success"]))
        return {"succeeded": True, "responses": responses, **header}

    def _apply(self, step: Mapping[str, Any]) -> dict[str, Any]:
        (request,) = step.values()
        stored = self.store.get(request["key"])
        if "request_range" in step:
            return {"response_range": {"kvs": [stored]} if stored else {}}
        if "request_delete_range" in step:
            self.store.pop(request["key"], None)
            return {}
        assert not stored or stored["mod_revision"] < self.revision, "duplicate key in txn"
        self.store[request["key"]] = {**request, "mod_revision": self.revision}
        return {}


@pytest.mark.parametrize("write", ["append", "w"])
def test_concurrent_transactions_equal_a_serial_execution_in_commit_order(write: str) -> None:
    rng = Random(0)
    client = ModelClient()
    completions: list[Op] = []

    async def transact() -> None:
        for _ in range(50):
            kinds = rng.choices(["r", write, "d"], [3, 3, 1], k=rng.randint(1, 5))
            steps = [[f, rng.randrange(4), rng.random() if f == write else None] for f in kinds]
            completions.append(await client.invoke(invoke("txn", steps)))

    async def run_clients() -> None:
        await asyncio.gather(transact(), transact(), transact())

    asyncio.run(run_clients())

    assert {op.type for op in completions} == ({"ok", "fail"} if write == "append" else {"ok"})
    state: dict[int, Any] = {}
    for f, key, value in (step for op in completions if op.type == "ok" for step in op.value):
        if f == "r":
            assert value == state.get(key)
        elif f == "d":
            state.pop(key, None)
        elif f == "w":
            state[key] = value
        else:
            state.setdefault(key, []).append(value)


@pytest.mark.parametrize(("fields", "damaged"), [({}, ""), ({"value": "Nw=="}, 7)])
def test_damaged_list_reaches_the_history(fields: dict[str, str], damaged: Any) -> None:
    client = ModelClient()
    client.store["azE="] = {**fields, "key": "azE=", "mod_revision": 1}  # The key k1.
    completion = asyncio.run(client.invoke(invoke("txn", [["append", 1, 5], ["r", 1, None]])))
    assert completion.value[1] == ["r", 1, [damaged, 5]]


def test_grant_of_an_expired_lock_is_recorded_at_its_revision() -> None:
    completion = asyncio.run(ModelClient().invoke(invoke("lock", key=1)))
    assert (completion.type, completion.value, completion.position) == ("ok", {"token": 9}, 9)


def test_confirmation_gives_up_an_expired_lock() -> None:
    completion = asyncio.run(ModelClient(confirm_locks=True).invoke(invoke("lock", key=1)))
    assert (completion.type, completion.code) == ("fail", "refused")


class ScriptedClient(ModelClient):
    """A client whose server gives these responses in order."""

    def __init__(self, spelling: str, *responses: dict[str, Any]) -> None:
        super().__init__(spellings=(spelling,))
        self._responses = list(responses)

    async def _post(self, path: str, request: Mapping[str, Any]) -> dict[str, Any]:
        return {"header": {"revision": "9"}, **self._responses.pop(0)}


@pytest.mark.parametrize("spelling", ["txn-then", "txn-else", "nested-txn", "write-txn"])
@pytest.mark.parametrize("op", [invoke("read", key=1), invoke("write", 5, key=1)])
def test_transaction_that_took_the_empty_branch_is_no_success(spelling: str, op: Op) -> None:
    with pytest.raises(KeyError):
        asyncio.run(ScriptedClient(spelling, {}).invoke(op))


def test_cas_by_revision_compares_again_after_a_concurrent_write() -> None:
    five = {"kvs": [{"key": "azE=", "value": "NQ==", "mod_revision": "2"}]}
    seven = {"kvs": [{"key": "azE=", "value": "Nw==", "mod_revision": "3"}]}
    rewritten = {"responses": [{"response_range": five}]}
    changed = {"responses": [{"response_range": seven}]}
    client = ScriptedClient("compare-mod-revision", five, rewritten, changed)
    completion = asyncio.run(client.invoke(invoke("cas", [5, 6], key=1)))
    assert (completion.code, completion.observed) == ("precondition-failed", 7)


def test_cas_by_revision_does_not_take_an_empty_value_for_an_absent_key() -> None:
    client = ScriptedClient("compare-mod-revision", {"kvs": [{"key": "azE=", "mod_revision": "2"}]})
    completion = asyncio.run(client.invoke(invoke("cas", [None, 6], key=1)))
    assert (completion.code, completion.observed) == ("precondition-failed", "")


def test_unbalanced_quote_in_a_task_is_rejected() -> None:
    with pytest.raises(OptionErrors) as raised:
        EtcdSystem(1, EtcdOptions(tasks={"mine": ("defrag", "put 'a")}))
    assert raised.value.errors[0].path == ("tasks", "mine", 1)
