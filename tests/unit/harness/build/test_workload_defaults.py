"""The defaults of a workload that depend on the system or on the rest of the plan."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from tests.support.builders.histories import build_history, keyed_op
from tests.support.fakes.generator_runner import get_invocations, run_generator
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.properties.lagging_counter import LaggingCounterChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.errors import PlanError, PlanWarning
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.workload import Workload

REQUESTS = {
    "read": {"get": "/kv/{key}"},
    "write": {"put": "/kv/{key}", "json": "{value}"},
    "cas": {"put": "/kv/{key}", "json": ["{old}", "{new}"], "fail_on": 409},
    "delete": {"delete": "/kv/{key}"},
}


def make_program(**requests: Any) -> dict[str, Any]:
    return {"command": ["server", "{client}"], "client": {"http": REQUESTS | requests}}


def build(system: Any, workload: Any, **keys: Any) -> Workload:
    driver = "sim" if system == "raft" else "live"
    plan = {"name": "x", "system": system, "workload": workload, "driver": driver}
    return load_built_plan(plan | keys).workload


def list_requests(workload: Workload) -> list[Op]:
    return get_invocations(run_generator(gen.clients(gen.limit(400, workload.generator))))


@pytest.mark.parametrize(
    ("system", "options", "keys", "operations"),
    [
        (make_program(), {}, {}, "cas delete read write"),
        (make_program(), {"cas_ratio": 0, "delete_ratio": 0}, {}, "read write"),
        (make_program(), {"delete_ratio": 0.1, "keys": 1}, {}, "delete read write"),
        (make_program(), {"level": "causal"}, {}, "delete read write"),
        ("raft", {}, {}, "read write"),
        ("raft", {}, {"nemesis": "standard"}, "delete read write"),
        ("zookeeper-server", {}, {"nemesis": "standard"}, "read write"),
    ],
)
def test_register_sends_what_the_client_defines(
    system: Any, options: dict[str, Any], keys: dict[str, Any], operations: str
) -> None:
    requests = list_requests(build(system, {"name": "register", **options}, **keys))
    assert {op.f for op in requests} == set(operations.split())
    assert all(op.value[0] is not None for op in requests if op.f == "cas")


def test_delete_without_a_key_is_not_sent() -> None:
    with pytest.warns(PlanWarning, match="add {key} to its request"):
        workload = build(make_program(delete={"delete": "/kv"}), "register")
    assert {op.f for op in list_requests(workload)} == {"cas", "read", "write"}


@pytest.mark.parametrize(
    ("options", "are_separate"), [({}, True), ({"delete_ratio": 0.2, "cas_ratio": 0.5}, False)]
)
def test_default_keeps_deletes_and_compare_and_sets_apart(
    options: dict[str, Any], are_separate: bool
) -> None:
    workload = build(make_program(), {"name": "register", **options})
    requests = list_requests(workload)
    deleted = {op.key for op in requests if op.f == "delete"}
    compared = {op.key for op in requests if op.f == "cas"}
    assert deleted and compared and deleted.isdisjoint(compared) == are_separate


def test_added_operations_do_not_count_for_the_thresholds() -> None:
    assert build(make_program(), "register").workload_operations == {"read", "write"}


@pytest.mark.parametrize(
    ("system", "options", "keys", "has_cold_keys"),
    [
        (make_program(), {}, {}, True),
        (make_program(), {"keys": 5}, {}, False),
        (make_program(), {"writes_per_key": "unlimited"}, {}, False),
        ("raft", {}, {}, False),
        ("raft", {}, {"nemesis": "standard"}, True),
    ],
)
def test_cold_keys_yield_to_the_plans_choice_of_keys(
    system: Any, options: dict[str, Any], keys: dict[str, Any], has_cold_keys: bool
) -> None:
    requests = list_requests(build(system, {"name": "register", **options}, **keys))
    writes = Counter(op.key for op in requests if op.f == "write")
    assert (len(writes) > 10) == has_cold_keys


@pytest.mark.parametrize(
    ("system", "options", "verdict"),
    [
        ("raft", {}, "invalid"),
        ("rabbitmq", {}, "valid"),
        ("rabbitmq", {"duplicates": False}, "invalid"),
    ],
)
def test_database_declares_that_it_redelivers(
    system: str, options: dict[str, Any], verdict: str
) -> None:
    deliveries = [keyed_op(time, time + 1, 0, "dequeue", result=7) for time in (2, 4)]
    history = build_history(keyed_op(0, 1, 0, "enqueue", 7, 7), *deliveries)
    checker = build(system, {"name": "queue", **options}).checkers["queue"]
    assert checker.check(history, UnlimitedBudget()).verdict == verdict


COUNTER = {"add": {"post": "/c/{key}/{value}"}, "read": {"get": "/c/{key}"}}
KEYLESS_COUNTER = {"add": {"post": "/c/{value}"}, "read": {"get": "/c"}}
SET = {"add": {"post": "/s/{key}/{value}"}, "elements": {"get": "/s/{key}"}}
EPISODES = {"nemesis": [{"episode": "crash", "fault": "kill"}]}


def make_server(requests: dict[str, Any], **keys: Any) -> dict[str, Any]:
    return {"command": ["server", "{client}"], "client": {"http": requests}, **keys}


@pytest.mark.parametrize(
    ("system", "options", "keys", "renews_keys"),
    [
        (make_server(COUNTER), {}, EPISODES, True),
        ("raft", {}, EPISODES, True),
        (make_server(COUNTER), {}, {}, False),
        (make_server(COUNTER), {"keys": 1}, EPISODES, False),
        (make_server(COUNTER), {"renew_keys": False}, EPISODES, False),
        (make_server(KEYLESS_COUNTER), {}, EPISODES, False),
        (make_server(COUNTER, init=["create", "1"]), {}, EPISODES, False),
        ({"services": {"api": make_server(COUNTER)}}, {}, EPISODES, False),
    ],
)
def test_counter_gets_new_keys_only_where_any_key_works(
    system: Any, options: dict[str, Any], keys: dict[str, Any], renews_keys: bool
) -> None:
    assert build(system, {"name": "counter", **options}, **keys).replaces_keys == renews_keys


def test_new_keys_need_the_placeholder() -> None:
    with pytest.raises(PlanError, match="remove `renew_keys`"):
        build(make_server(KEYLESS_COUNTER), {"name": "counter", "renew_keys": True})


def test_set_sends_a_remove_that_is_defined() -> None:
    with_remove = make_server(SET | {"remove": {"delete": "/s/{key}/{value}"}})
    assert "remove" in {op.f for op in list_requests(build(with_remove, "set"))}
    assert "remove" not in build(make_server(SET), "set").required_operations
    assert "remove" not in build("redis", "set").required_operations


@pytest.mark.parametrize(
    ("options", "has_stale_reads"),
    [({}, True), ({"monotonic_reads": True}, False), ({"stale_reads": False}, False)],
)
def test_counter_may_lag_on_a_database_with_stale_reads(
    options: dict[str, Any], has_stale_reads: bool
) -> None:
    checker = build("galera", {"name": "counter", **options}).checkers["counter"]
    assert isinstance(checker, LaggingCounterChecker) == has_stale_reads
