"""Tests for building a test from a plan, and for rejecting unsupported combinations early."""

from __future__ import annotations

import pickle
import sys
from functools import wraps
from importlib import import_module
from itertools import takewhile
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.fakes.generator_runner import run_generator
from tests.support.options import plan_errors
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.rng import random_stream
from weaklink.harness.build import build, components, plan_builder
from weaklink.harness.build.describe import plan_info
from weaklink.harness.build.plan_builder import find_plan_errors
from weaklink.harness.cli.commands.run import run_plans
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.interfaces.driver import DriverConfig, SystemSpec
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.service_time import ServiceTimes
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.actions import DropLinks, HealLinks
from weaklink.nemesis.faults import REGISTRY as FAULTS
from weaklink.nemesis.validation.support import check_fault
from weaklink.systems.toy import ToySystem


def make_plan(system: str = "craq", *, workload: str = "register", **fault: Any) -> Plan:
    """Return a plan with the given fault, if any."""
    nemesis = (ComponentSpec(fault.pop("fault"), fault),) if fault else ()
    return Plan("x", ComponentSpec(system), ComponentSpec(workload), nemesis=nemesis)


@pytest.mark.parametrize("driver", ["sim", "live"])
def test_clients_run_until_time_limit_even_if_faults_end_earlier(driver: str) -> None:
    partition = ComponentSpec("partition", {"targets": "n1", "at": "1s", "duration": "1s"})
    plan = Plan(
        "x",
        ComponentSpec("toy"),
        ComponentSpec("register"),
        driver=DriverMode(driver),
        nemesis=(partition,),
        rate=100,
    )
    history = run_generator(
        gen.time_limit(
            5 * SECOND, build.assemble_test(replace(plan, time_limit=4 * SECOND)).generator
        ),
        plan.concurrency,
    )
    workload = takewhile(lambda op: op.f != "stage", history)
    last = max(op.time for op in workload if op.is_client)
    assert 0 <= last - 4 * SECOND + 50 * MS <= 200 * MS
    assert [op.f for op in history if op.process == "nemesis"][-1] == "stop-partition"


def test_workload_unsupported_by_system_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ToySystem, "supports", frozenset({"read", "write"}))
    assert plan_errors(make_plan("toy", workload="cas-register")) == [("workload", "unsupported")]
    assert plan_errors(make_plan("toy", workload="register")) == []


def test_fault_unsupported_by_system_is_rejected() -> None:
    assert plan_errors(make_plan("toy", fault="membership")) == [("nemesis.0", "unsupported")]
    assert plan_errors(make_plan("toy", fault="kill", wipe=True)) == [("nemesis.0", "unsupported")]
    assert plan_errors(make_plan("toy", fault="kill")) == []
    assert plan_errors(make_plan("raft", fault="membership")) == []


def test_move_shards_with_too_few_chains_reports_required_count() -> None:
    (error,) = find_plan_errors(make_plan(fault="move-shards"))
    assert (error.path, error.code) == (("nemesis", 0), "unsupported")
    assert "chains: 2" in error.message
    two_chains = ComponentSpec("craq", {"chains": 2})
    assert plan_errors(replace(make_plan(fault="move-shards", shards=3), system=two_chains)) == [
        ("nemesis.0.shards", "conflict")
    ]
    assert plan_errors(replace(make_plan(fault="move-shards", shards=2), system=two_chains)) == []
    assert plan_errors(replace(make_plan(fault="move-shards"), system=two_chains)) == []


def test_workload_option_that_conflicts_with_system_is_rejected() -> None:
    def errors_for(system: dict[str, Any], **workload: Any) -> list[tuple[str, str]]:
        candidate = replace(
            make_plan(),
            system=ComponentSpec("craq", system),
            workload=ComponentSpec("kv", workload),
        )
        return plan_errors(candidate)

    bounded_reads = {"read_mode": "bounded", "bound": "500ms"}
    assert (
        errors_for({}, **bounded_reads)
        == errors_for(bounded_reads, **bounded_reads)
        == errors_for({"bound": "500ms"}, **bounded_reads)
        == []
    )
    assert errors_for({"bound": "2s"}, **bounded_reads) == [("workload.bound", "conflict")]
    assert [field for field, _ in errors_for({}, bound="500ms")] == ["workload.bound"]
    assert [field for field, _ in errors_for(bounded_reads, bound="500ms")] == ["workload.bound"]


def test_fault_unsupported_by_driver_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SimDriver, "supported_actions", frozenset({DropLinks, HealLinks}))
    assert plan_errors(make_plan(fault="kill")) == [("nemesis.0", "unsupported")]
    assert plan_errors(make_plan(fault="partition")) == []


def test_unknown_target_role_is_rejected() -> None:
    assert plan_errors(make_plan("raft", fault="kill", targets=["leader", "head"])) == [
        ("nemesis.0.targets.1", "unknown-name")
    ]
    assert plan_errors(make_plan(fault="kill", targets="head")) == []


def test_service_time_for_unknown_message_is_rejected() -> None:
    def errors_for(system: str, **costs: Any) -> list[tuple[str, str]]:
        return plan_errors(replace(make_plan(system), service_times=ServiceTimes(**costs)))

    assert errors_for("toy", receive={"zzz": 1}, nodes={"n9": 2.0}) == [
        ("service_times.zzz", "unknown-name"),
        ("service_times.nodes.n9", "unknown-name"),
    ]
    assert errors_for("toy", receive={"toyrequest/raed": 1}, send={"toyreply": 1}) == [
        ("service_times.toyrequest/raed", "unknown-name")
    ]
    (error,) = find_plan_errors(replace(make_plan(), service_times=ServiceTimes({"updat": 1})))
    assert "'update'" in error.message
    assert "getdata" not in error.message  # The messages of the inner service come last.
    assert errors_for("toy", nodes={"n1": 2.0}) == [("service_times.nodes", "conflict")]
    assert (
        errors_for(
            "craq", receive={"request/read": 1, "sessionrequest/getdata": 1, "appendentries": 1}
        )
        == []
    )
    assert (
        errors_for("zookeeper", receive={"sessionrequest/getdata": 1, "forwardedwrite/multi": 1})
        == []
    )
    assert (
        errors_for(
            "raft", receive={"kvwrite/put": 1, "appendaccepted": 1}, send={"appendentries": 1}
        )
        == []
    )


def test_sim_driver_rejects_hosts() -> None:
    base_plan = replace(make_plan("toy"), hosts="namespaces")
    assert plan_errors(base_plan) == [("hosts", "unsupported")]
    assert plan_errors(replace(base_plan, driver=DriverMode.LIVE)) == []


def test_nft_backend_is_rejected_on_localhost() -> None:
    faults = (
        ComponentSpec("partition"),
        ComponentSpec("packet", {"loss": 0.1}),
        ComponentSpec("packet"),
    )
    base_plan = replace(
        make_plan("toy"),
        driver=DriverMode.LIVE,
        driver_options={"network_backend": "nft"},
        nemesis=faults,
    )
    assert [field for field, _ in plan_errors(base_plan)] == ["driver_options.network_backend"]
    assert plan_errors(replace(base_plan, hosts="namespaces")) == []  # The hosts may have netem.
    assert plan_errors(replace(base_plan, hosts="namespaces", driver_options={})) == []


def test_live_driver_rejects_service_times() -> None:
    base_plan = replace(
        make_plan("toy"), driver=DriverMode.LIVE, service_times=ServiceTimes({"toyrequest": 1})
    )
    assert [field for field, _ in plan_errors(base_plan)] == ["service_times"]


def test_admin_client_is_not_wrapped_by_workload() -> None:
    def wrap(client: Any, client_id: str, rng: Any) -> Any:
        return ("mine", client)

    system = ToySystem(3)
    workload = Workload("recipe", frozenset(), None, None, {}, wrap_client=wrap)
    setup = DriverConfig(
        SystemSpec("toy", 3),
        system,
        components.build_noop_nemesis(),
        0,
        1,
        wrap_client=workload.for_system(system.supports).wrap_client,
    )
    client = setup.create_client("c0", "n1", random_stream(1, "c0"))
    assert client[0] == "mine"  # type: ignore[index]
    assert not isinstance(setup.system.client("admin1", "n1", random_stream(1, "c0")), tuple)


def test_expectation_for_unused_checker_is_rejected() -> None:
    """The expectation would otherwise be met regardless of the system's behavior."""
    invalid = replace(make_plan(), expect={"transactions": "invalid"})
    assert plan_errors(invalid) == [("expect.transactions", "unknown-name")]
    assert plan_errors(replace(invalid, checkers=("transactions",))) == []


def test_quorum_safe_target_is_rejected_with_two_nodes() -> None:
    for fault in ("kill", "partition"):
        two_node_plan = replace(make_plan(fault=fault, targets="quorum-safe"), nodes=2)
        assert plan_errors(two_node_plan) == [("nemesis.0.targets", "conflict")]
        assert plan_errors(replace(two_node_plan, nodes=3)) == []


def test_partition_that_drops_no_links_is_rejected() -> None:
    for targets in ("all", ["n1", "n2", "n3"], {"n1": []}):
        assert plan_errors(make_plan("toy", fault="partition", targets=targets)) == [
            ("nemesis.0.targets", "conflict")
        ]
    for target in ("one", "primaries", "leader", "majorities-ring", "bridge", {"n1": ["n2"]}):
        assert plan_errors(make_plan("toy", fault="partition", targets=target)) in ([], [
            ("nemesis.0.targets", "unknown-name")])  # fmt: skip


HTTP_READ_CLIENT = {"http": {"read": {"get": "/"}}}


@pytest.mark.parametrize(
    ("system", "name"),
    [
        (ComponentSpec("toy"), "toy"),
        (ComponentSpec("maelstrom", {"bin": "bin/kv.py"}), "kv"),
        (
            ComponentSpec("program", {"command": ["kvd", "{client}"], "client": HTTP_READ_CLIENT}),
            "kvd",
        ),
        (ComponentSpec("my.module:make"), "my.module:make"),
    ],
)
def test_external_system_is_named_after_its_executable(system: ComponentSpec, name: str) -> None:
    assert plan_info.system_name(Plan("x", system, ComponentSpec("cas-register"))) == name


@pytest.mark.parametrize(
    ("request_paths", "workload", "expected_error"),
    [
        ({"enqeue": "{value}", "dequeue": ""}, "queue", "'enqeue' meant to be 'enqueue'"),
        (
            {"push": "{value}", "pop": ""},
            "queue",
            "does not support dequeue, enqueue. It supports pop",
        ),
        ({"read": "", "write": "{value}"}, "register", "5 keys, but {key} is missing in read, wr"),
    ],
)
def test_client_requests_incompatible_with_workload_are_rejected(
    request_paths: dict[str, str], workload: str, expected_error: str
) -> None:
    client = {"http": {f: {"post": f"/{path}"} for f, path in request_paths.items()}}
    program = ComponentSpec("program", {"command": ["kvd", "{client}"], "client": client})
    errors = find_plan_errors(Plan("x", program, ComponentSpec(workload), driver=DriverMode.LIVE))
    assert [error.path for error in errors if expected_error in error.message] == [("workload",)], (
        errors
    )


def test_client_without_keys_needs_one_key_that_is_never_replaced() -> None:
    client = {"http": {"read": {"get": "/"}, "write": {"post": "/{value}"}}}
    program = ComponentSpec("program", {"command": ["kvd", "{client}"], "client": client})

    def find_errors(**options: int) -> list[str]:
        plan = Plan("x", program, ComponentSpec("register", options), driver=DriverMode.LIVE)
        return [error.message for error in find_plan_errors(plan)]

    assert not find_errors(keys=1)
    assert "remove `writes_per_key`" in find_errors(keys=1, writes_per_key=5)[0]


def test_system_with_kwargs_receives_all_options(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "open_toy.py").write_text("""
from weaklink.systems.toy import ToySystem

class Open(ToySystem):
    def __init__(self, nodes, **options):
        super().__init__(nodes)
        self.options = options
""")
    monkeypatch.syspath_prepend(str(tmp_path))
    built: Any = components.build_system(SystemSpec("open_toy:Open", 2, {"colour": "red"}))
    assert built.options == {"colour": "red"}


COUNTING_PLUGIN = """
from weaklink import plugin
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.systems.toy import ToySystem
from weaklink.workloads.register import RegisterOptions, build_register_workload

BUILT = []

@plugin
def system(nodes):
    BUILT.append("system")
    return ToySystem(nodes)

@plugin
def workload(nodes, rng):
    BUILT.append("workload")
    return build_register_workload(RegisterOptions(), nodes=nodes, rng=rng)

@plugin
def checker():
    BUILT.append("checker")
    return FaultsAppliedChecker()
"""
BUILD_STEPS = ["workload", "system", "fault", "validated", "checker"]


@pytest.fixture
def build_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Write counted.yaml to the working directory, and return a live log of its build steps."""
    (tmp_path / "counted.py").write_text(COUNTING_PLUGIN)
    (tmp_path / "counted.yaml").write_text(
        "{system: 'counted:system', workload: 'counted:workload', checkers: ['counted:checker'],"
        " nemesis: {fault: pause, at: 1s, duration: 1s}, nodes: 1, time_limit: 3s, rate: 50,"
        " thresholds: {min_ok_ops_during_faults: 0}}"
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.delitem(sys.modules, "counted", raising=False)
    log: list[str] = import_module("counted").BUILT

    def record_calls(label: str, fn: Any) -> Any:
        return wraps(fn)(lambda *args: (log.append(label), fn(*args))[1])

    monkeypatch.setattr(
        "weaklink.nemesis.faults.process.pause_fault", record_calls("fault", FAULTS["pause"])
    )
    monkeypatch.setattr(plan_builder, "check_fault", record_calls("validated", check_fault))
    return log


def test_run_validates_its_plan_once_and_builds_each_part_once(build_log: list[str]) -> None:
    assert run_plans(["counted.yaml"], PlanOverrides(), as_json=True, junit_path=None) == 0
    assert build_log == BUILD_STEPS


def test_load_plan_builds_no_user_defined_components(build_log: list[str]) -> None:
    build.load_plan(Path("counted.yaml"))
    assert build_log == ["fault"]


def test_only_a_built_plan_reuses_its_components(build_log: list[str]) -> None:
    loaded = build.load_built_plan(Path("counted.yaml"))
    assert build.assemble_test(loaded).driver_config.system is loaded.system
    assert build_log == BUILD_STEPS
    for plan in (replace(loaded.plan, seed=1), pickle.loads(pickle.dumps(loaded.plan))):
        assert build.assemble_test(plan).driver_config.system is not loaded.system
    assert build_log == 3 * BUILD_STEPS


def test_plan_that_was_changed_after_loading_is_validated_again(build_log: list[str]) -> None:
    loaded = build.load_built_plan(Path("counted.yaml")).plan
    with pytest.raises(PlanError, match="hosts: "):
        build.assemble_test(replace(loaded, hosts="namespaces"))
