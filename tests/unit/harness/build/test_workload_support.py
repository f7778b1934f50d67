"""A workload's name means the same test on every system that accepts it."""

from __future__ import annotations

from functools import cache
from typing import Any

import pytest

from tests.support.fakes.generator_runner import run_generator
from weaklink import systems
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.build.plan_builder import PlanBuilder
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.workload_support import list_runnable_workloads
from weaklink.harness.history.op import INVOKE, fail
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.workloads import IMPORT_PATHS, MAELSTROM_PREFIX, RECIPE_PREFIX

OPERATIONS = ["read", "write", "cas", "add", "enqueue", "dequeue", "transfer", "acquire", "release"]
PROGRAM = {
    "command": ["server", "{client}"],
    "client": {"command": ["client"], "operations": OPERATIONS},
}
SYSTEM_OPTIONS: dict[str, dict[str, Any]] = {
    "maelstrom": {"bin": "./node"},
    "program": PROGRAM,
    "services": {"services": {"api": PROGRAM}},
}
SYSTEMS = [name for name in systems.REGISTRY | systems.EXTERNAL_SYSTEMS if name != "compose"]
# The options that a program requires, or whose defaults depend on the system.
REQUIRED_OPTIONS: dict[str, dict[str, Any]] = {
    "register": {"cas_ratio": 0, "cold_ratio": 0},
    "cas-register": {"cas_missing_keys": False, "cold_ratio": 0},
    "set": {"stale_reads": False, "delete_ratio": 0},
    "bank": {"stale_reads": False},
    "counter": {"monotonic_reads": True, "distinct_amounts": True},
}


def resolve(system: str, workload: str, **options: Any) -> ResolvedPlan:
    spec = ComponentSpec(system, SYSTEM_OPTIONS.get(system, {}))
    nodes = 1 if system == "mariadb" else 3
    plan = Plan("x", spec, ComponentSpec(workload, options), driver=DriverMode.LIVE, nodes=nodes)
    return ResolvedPlan(plan)


def find_only_error(system: str, workload: str, **options: Any) -> OptionError:
    (error,) = PlanBuilder(resolve(system, workload, **options)).errors
    return error


@cache
def list_workloads(system: str) -> list[str]:
    return list_runnable_workloads(resolve(system, "register").system)


def describe_test(workload: Workload) -> object:
    """Return the first requests of a workload, and its checks."""
    history = run_generator(
        gen.clients(gen.limit(20, workload.generator)), respond=lambda op, rng: fail(op, "busy")
    )
    requests = [(op.f, op.key, op.value) for op in history if op.type == INVOKE]
    return requests, {name: type(checker) for name, checker in workload.checkers.items()}


@pytest.mark.parametrize("name", IMPORT_PATHS)
def test_name_gives_the_same_operations_and_checks_on_every_system(name: str) -> None:
    tests = {}
    for system in SYSTEMS:
        if name in list_workloads(system):
            resolved = resolve(system, name, **REQUIRED_OPTIONS.get(name, {}))
            assert not resolved.errors, system
            tests[system] = describe_test(resolved.workload)
    first = next(iter(tests.values()))
    assert tests == dict.fromkeys(tests, first)


@pytest.mark.parametrize(
    ("system", "name", "is_emulated"),
    [
        ("program", "counter", False),
        ("postgres", "counter", True),  # Its `add` inserts into a set.
        ("program", "bank", False),
        ("raft", "bank", True),  # Its `transfer` moves the leadership.
        ("rabbitmq", "queue", False),
        ("craq", "queue", True),
    ],
)
def test_workload_is_emulated_unless_the_system_has_its_data_type(
    system: str, name: str, is_emulated: bool
) -> None:
    resolved = resolve(system, name)
    assert not PlanBuilder(resolved).errors
    assert (resolved.workload.wrap_client is not None) == is_emulated


@pytest.mark.parametrize("name", ["counter", "queue"])
def test_emulated_workload_passes_on_raft(name: str) -> None:
    plan = Plan("x", ComponentSpec("raft"), ComponentSpec(name), time_limit=SECOND, rate=100)
    assert run_plan(plan, RunOptions()).results[name].verdict == "valid"


@pytest.mark.parametrize(
    ("system", "prefix"),
    [
        ("zookeeper", RECIPE_PREFIX),
        ("zookeeper-server", RECIPE_PREFIX),
        ("maelstrom", MAELSTROM_PREFIX),
    ],
)
def test_name_without_its_prefix_gets_one_error_with_the_full_name(
    system: str, prefix: str
) -> None:
    for name in IMPORT_PATHS:
        if name.startswith(prefix):
            assert (
                f"you mean {name!r}" in find_only_error(system, name.removeprefix(prefix)).message
            )


def test_options_of_a_recipe_do_not_hide_its_full_name() -> None:
    error = find_only_error("zookeeper", "lock", fencing=False)
    assert error.code is OptionCode.UNSUPPORTED
    assert "'zookeeper-lock'?" in error.message


@pytest.mark.parametrize("name", ["lock", "zookeeper-counter", "maelstrom-broadcast"])
def test_unsupported_workload_gets_one_error_that_lists_the_others(name: str) -> None:
    error = find_only_error("rabbitmq", name)
    assert (error.path, error.code) == (("workload",), OptionCode.UNSUPPORTED)
    assert error.message.endswith("queue, total-queue, unordered-queue")


@pytest.mark.parametrize("system", ["program", "services"])
def test_plan_that_defines_cas_must_say_whether_it_creates_keys(system: str) -> None:
    assert find_only_error(system, "cas-register").code is OptionCode.MISSING_KEY
    for value in (False, True):
        assert not PlanBuilder(resolve(system, "cas-register", cas_missing_keys=value)).errors


@pytest.mark.parametrize("cas_missing_keys", [False, True])
def test_option_decides_whether_a_cas_expects_null(cas_missing_keys: bool) -> None:
    workload = resolve("raft", "cas-register", cas_missing_keys=cas_missing_keys).workload
    history = run_generator(gen.clients(gen.limit(30, workload.generator)))
    assert any(op.f == "cas" and op.value[0] is None for op in history) == cas_missing_keys
