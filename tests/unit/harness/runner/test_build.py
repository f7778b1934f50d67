"""What a plan asks of a system, a workload or a driver that cannot do it is refused early."""

from __future__ import annotations

import pickle
import sys
from functools import wraps
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.fakes.perfect_store import play
from tests.support.options import plan_errors
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.rng import stream
from weaklink.harness.cli.commands.run import run
from weaklink.harness.contracts.driver import Setup, SystemSpec
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.nemesis import Cut, Mend
from weaklink.harness.contracts.service_time import Costs
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.runner import build, components, plan_info, validation
from weaklink.harness.runner.plan_loader import Flags
from weaklink.nemesis import REGISTRY as FAULTS
from weaklink.systems.toy import Toy


def plan(system: str = "craq", *, workload: str = "register", **fault: Any) -> Plan:
    """A plan with at most one fault."""
    nemesis = (Named(fault.pop("fault"), fault),) if fault else ()
    return Plan("x", Named(system), Named(workload), nemesis=nemesis)


@pytest.mark.parametrize("driver", ["sim", "live"])
def test_clients_work_until_the_time_limit_also_where_the_faults_end_before(driver: str) -> None:
    cut = Named("partition", {"targets": "n1", "at": "1s", "duration": "1s"})
    plan = Plan(
        "x", Named("toy"), Named("register"), driver=DriverMode(driver), nemesis=(cut,), rate=100
    )
    history = play(build.test(replace(plan, time_limit=4 * SECOND)).generator, plan.concurrency)
    last = max(op.time for op in history if op.f == "write")
    assert 0 <= last - 4 * SECOND + 50 * MS <= 200 * MS
    assert [op.f for op in history if op.process == "nemesis"][-1] == "stop-partition"


def test_workload_that_the_system_cannot_do_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Toy, "supports", frozenset({"read", "write"}))
    assert plan_errors(plan("toy", workload="cas-register")) == [("workload", "unsupported")]
    assert plan_errors(plan("toy", workload="register")) == []


def test_fault_that_the_system_cannot_do_is_refused() -> None:
    assert plan_errors(plan("toy", fault="membership")) == [("nemesis.0", "unsupported")]
    assert plan_errors(plan("toy", fault="kill", wipe=True)) == [("nemesis.0", "unsupported")]
    assert plan_errors(plan("toy", fault="kill")) == []
    assert plan_errors(plan("raft", fault="membership")) == []


def test_move_where_there_are_too_few_chains_is_told_how_many_it_takes() -> None:
    (error,) = build.validate(plan(fault="move-shards"))
    assert (error.path, error.code) == (("nemesis", 0), "unsupported")
    assert "chains: 2" in error.message
    two = Named("craq", {"chains": 2})
    assert plan_errors(replace(plan(fault="move-shards", shards=3), system=two)) == [
        ("nemesis.0.shards", "conflict")
    ]
    assert plan_errors(replace(plan(fault="move-shards", shards=2), system=two)) == []
    assert plan_errors(replace(plan(fault="move-shards"), system=two)) == []


def test_option_of_the_workload_that_the_system_is_given_otherwise_is_refused() -> None:
    def wrong(system: dict[str, Any], **workload: Any) -> list[tuple[str, str]]:
        made = replace(plan(), system=Named("craq", system), workload=Named("kv", workload))
        return plan_errors(made)

    asked = {"read_mode": "bounded", "bound": "500ms"}
    assert wrong({}, **asked) == wrong(asked, **asked) == wrong({"bound": "500ms"}, **asked) == []
    assert wrong({"bound": "2s"}, **asked) == [("workload.bound", "conflict")]
    assert [field for field, _ in wrong({}, bound="500ms")] == ["workload.bound"]
    assert [field for field, _ in wrong(asked, bound="500ms")] == ["workload.bound"]


def test_fault_that_the_driver_cannot_do_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SimDriver, "supported_actions", frozenset({Cut, Mend}))
    assert plan_errors(plan(fault="kill")) == [("nemesis.0", "unsupported")]
    assert plan_errors(plan(fault="partition")) == []


def test_role_that_no_node_of_the_system_has_is_refused() -> None:
    assert plan_errors(plan("raft", fault="kill", targets=["leader", "head"])) == [
        ("nemesis.0.targets.1", "unknown-name")
    ]
    assert plan_errors(plan(fault="kill", targets="head")) == []


def test_cost_of_a_message_that_the_system_does_not_have_is_refused() -> None:
    def wrong(system: str, **costs: Any) -> list[tuple[str, str]]:
        return plan_errors(replace(plan(system), service_times=Costs(**costs)))

    assert wrong("toy", receive={"zzz": 1}, nodes={"n9": 2.0}) == [
        ("service_times.zzz", "unknown-name"),
        ("service_times.nodes.n9", "unknown-name"),
    ]
    assert wrong("toy", receive={"request/raed": 1}, send={"reply": 1}) == [
        ("service_times.request/raed", "unknown-name")
    ]
    (error,) = build.validate(replace(plan(), service_times=Costs({"updat": 1})))
    assert "'update'" in error.message
    assert "getdata" not in error.message  # The messages of the inner service come last.
    assert wrong("toy", nodes={"n1": 2.0}) == [("service_times.nodes", "conflict")]
    assert wrong("craq", receive={"request/read": 1, "Request/getdata": 1, "append": 1}) == []
    assert wrong("zookeeper", receive={"request/getdata": 1, "forward/multi": 1}) == []
    assert wrong("raft", receive={"write/put": 1, "appended": 1}, send={"append": 1}) == []


def test_simulator_has_no_hosts() -> None:
    asked = replace(plan("toy"), hosts="namespaces")
    assert plan_errors(asked) == [("hosts", "unsupported")]
    assert plan_errors(replace(asked, driver=DriverMode.LIVE)) == []


def test_packet_filter_needs_addresses() -> None:
    faults = (Named("partition"), Named("packet", {"loss": 0.1}), Named("packet"))
    asked = replace(
        plan("toy"),
        driver=DriverMode.LIVE,
        driver_options={"network_backend": "nft"},
        nemesis=faults,
    )
    assert [field for field, _ in plan_errors(asked)] == ["driver_options.network_backend"]
    assert plan_errors(replace(asked, hosts="namespaces")) == []  # the hosts may have netem
    assert plan_errors(replace(asked, hosts="namespaces", driver_options={})) == []


def test_live_run_has_no_costs() -> None:
    asked = replace(plan("toy"), driver=DriverMode.LIVE, service_times=Costs({"request": 1}))
    assert [field for field, _ in plan_errors(asked)] == ["service_times"]


def test_administrator_gets_the_client_without_the_workloads_own() -> None:
    def wrap(core: Any, me: str, rng: Any) -> Any:
        return ("mine", core)

    bare = Toy(3)
    load = Workload("recipe", frozenset(), None, None, {}, wrap=wrap)
    setup = Setup(
        SystemSpec("toy", 3),
        bare,
        components.no_nemesis(),
        0,
        1,
        wrap_client=load.for_system(bare.supports).wrap,
    )
    assert setup.create_client("c0", "n1", stream(1, "c0"))[0] == "mine"  # type: ignore[index]
    assert not isinstance(setup.system.client("admin1", "n1", stream(1, "c0")), tuple)


def test_an_expectation_of_a_check_that_is_not_made_is_a_mistake() -> None:
    """It would come out as expected whatever the system did."""
    invalid = replace(plan(), expect={"transactions": "invalid"})
    assert plan_errors(invalid) == [("expect.transactions", "unknown-name")]
    assert plan_errors(replace(invalid, checkers=("transactions",))) == []


def test_of_two_nodes_none_is_expendable() -> None:
    for fault in ("kill", "partition"):
        of_two = replace(plan(fault=fault, targets="quorum-safe"), nodes=2)
        assert plan_errors(of_two) == [("nemesis.0.targets", "conflict")]
        assert plan_errors(replace(of_two, nodes=3)) == []


def test_a_partition_that_cuts_nothing_is_a_mistake() -> None:
    for targets in ("all", ["n1", "n2", "n3"], {"n1": []}):
        assert plan_errors(plan("toy", fault="partition", targets=targets)) == [
            ("nemesis.0.targets", "conflict")
        ]
    for target in ("one", "primaries", "leader", "majorities-ring", "bridge", {"n1": ["n2"]}):
        assert plan_errors(plan("toy", fault="partition", targets=target)) in ([], [
            ("nemesis.0.targets", "unknown-name")])  # fmt: skip


GET = {"http": {"read": {"get": "/"}}}


@pytest.mark.parametrize(
    ("system", "name"),
    [
        (Named("toy"), "toy"),
        (Named("maelstrom", {"bin": "bin/kv.py"}), "kv"),
        (Named("program", {"command": ["kvd", "{client}"], "client": GET}), "kvd"),
        (Named("my.module:make"), "my.module:make"),
    ],
)
def test_a_program_is_called_by_its_own_name(system: Named, name: str) -> None:
    assert plan_info.system_name(Plan("x", system, Named("cas-register"))) == name


@pytest.mark.parametrize(
    ("asked", "workload", "wrong"),
    [
        ({"enqeue": "{value}", "dequeue": ""}, "queue", "'enqeue' meant to be 'enqueue'"),
        ({"push": "{value}", "pop": ""}, "queue", "cannot do dequeue, enqueue: it supports pop"),
        ({"read": "", "write": "{value}"}, "register", "5 keys, and {key} is missing in read, wr"),
    ],
)
def test_requests_that_do_not_fit_the_workload_are_refused(
    asked: dict[str, str], workload: str, wrong: str
) -> None:
    client = {"http": {f: {"post": f"/{path}"} for f, path in asked.items()}}
    program = Named("program", {"command": ["kvd", "{client}"], "client": client})
    errors = build.validate(Plan("x", program, Named(workload), driver=DriverMode.LIVE))
    assert [error.path for error in errors if wrong in error.message] == [("workload",)], errors


def test_a_system_that_takes_any_option_is_given_each(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "open_toy.py").write_text("""
from weaklink.systems.toy import Toy

class Open(Toy):
    def __init__(self, nodes, **options):
        super().__init__(nodes)
        self.options = options
""")
    monkeypatch.syspath_prepend(str(tmp_path))
    built: Any = components.build_system(SystemSpec("open_toy:Open", 2, {"colour": "red"}))
    assert built.options == {"colour": "red"}


COUNTED = """
from weaklink import for_plans
from weaklink.checker.run.faults import Faults
from weaklink.systems.toy import Toy
from weaklink.workloads.register import RegisterOptions, register

BUILT = []

@for_plans
def system(nodes):
    BUILT.append("system")
    return Toy(nodes)

@for_plans
def workload(nodes, rng):
    BUILT.append("workload")
    return register(RegisterOptions(), nodes=nodes, rng=rng)

@for_plans
def checker():
    BUILT.append("checker")
    return Faults()
"""
PARTS = ["workload", "system", "fault", "validated", "checker"]


@pytest.fixture
def built(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """What has been built of the plan counted.yaml, which is in the present folder."""
    (tmp_path / "counted.py").write_text(COUNTED)
    (tmp_path / "counted.yaml").write_text(
        "{system: 'counted:system', workload: 'counted:workload', checkers: ['counted:checker'],"
        " nemesis: {fault: pause, at: 1s, duration: 1s}, nodes: 1, time_limit: 3s, rate: 50,"
        " thresholds: {min_ok_ops_during_faults: 0}}"
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.delitem(sys.modules, "counted", raising=False)
    log: list[str] = import_module("counted").BUILT

    def noting(what: str, make: Any) -> Any:
        return wraps(make)(lambda *given: (log.append(what), make(*given))[1])

    monkeypatch.setitem(FAULTS, "pause", noting("fault", FAULTS["pause"]))
    monkeypatch.setattr(validation, "check_fault", noting("validated", validation.check_fault))
    return log


def test_run_validates_its_plan_once_and_builds_each_part_once(built: list[str]) -> None:
    assert run(["counted.yaml"], Flags(), json=True, report=None) == 0
    assert built == PARTS


def test_plan_that_is_not_to_run_builds_nothing_of_the_users_own(built: list[str]) -> None:
    build.load_plan(Path("counted.yaml"))
    assert built == ["fault"]


def test_only_a_built_plan_reuses_its_components(built: list[str]) -> None:
    loaded = build.load_built_plan(Path("counted.yaml"))
    assert build.test(loaded).setup.system is loaded.system
    assert built == PARTS
    for plan in (replace(loaded.plan, seed=1), pickle.loads(pickle.dumps(loaded.plan))):
        assert build.test(plan).setup.system is not loaded.system
    assert built == 3 * PARTS


def test_plan_that_was_changed_after_loading_is_validated_again(built: list[str]) -> None:
    loaded = build.load_built_plan(Path("counted.yaml")).plan
    with pytest.raises(PlanError, match="hosts: "):
        build.test(replace(loaded, hosts="namespaces"))
