"""Tests of fault packages: scheduling, composition and final healing."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given, settings, strategies as st
from msgspec.structs import replace

from tests.support.fakes.generator_runner import run_generator
from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from tests.support.options import option_errors
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.op import Op, invoke, observation
from weaklink.harness.interfaces.driver import InjectCommand, WakeCommand
from weaklink.nemesis.actions import HealLinks, KillNode, Role, StartNode
from weaklink.nemesis.catalog import find_fault_kind, get_fault_type
from weaklink.nemesis.faults import REGISTRY
from weaklink.nemesis.faults.options import FaultConflicts
from weaklink.nemesis.schedule.package import compose_packages

TARGETS = ("one", "minority", "majority", "leader", "follower", "primaries", "all", ["n1", "n2"])
FAULTS = ("partition", "kill", "pause", "packet", "slow", "restart", "upgrade", "restore")
# `step` is tested in apps/tests/integration/sweep. The damage of `corrupt-file` does not heal.
SCHEDULED_FAULTS = REGISTRY.keys() - {"step", "corrupt-file"}
OUTAGE_FAULTS = ("kill", "partition", "pause")  # Faults that make a node unavailable.
ROLES = {"n1": Role("leader", 2), "n2": Role("follower", 2), "n3": Role("head", 1)}


def times_by_f(reports) -> dict[str, list[float]]:
    by_f: dict[str, list[float]] = {}
    for op, _ in reports:
        by_f.setdefault(op.f, []).append(round(op.time / SECOND, 1))
    return by_f


def test_at_and_duration_fix_the_schedule():
    reports = run_fault_packages(
        FakeFaultCluster(), [make_fault_package("partition", at="4s", duration="10s")], 20 * SECOND
    )
    assert times_by_f(reports) == {"start-partition": [4.0], "stop-partition": [14.0, 14.0]}


def test_every_repeats_the_fixed_times():
    reports = run_fault_packages(
        FakeFaultCluster(),
        [make_fault_package("kill", at="2s", duration="3s", every="10s")],
        25 * SECOND,
    )
    assert times_by_f(reports) == {"kill": [2.0, 12.0, 22.0], "start": [5.0, 15.0, 25.0]}


def test_duration_is_measured_from_end_of_installation():
    fault_package = make_fault_package("packet", at="2s", duration="3s")
    history = run_generator(gen.nemesis(fault_package.generator), 1, latency=lambda rng: 4 * SECOND)
    assert [op.f for op in history] == ["start-packet"] * 2 + ["stop-packet"] * 2
    assert history[2].time - history[1].time == 3 * SECOND


def role_event(f: str, value: Any, node: str = "n2") -> Op:
    return observation(f, value, node=node)


def test_trigger_starts_fault_on_matching_observation():
    fault_package = make_fault_package(
        "pause", trigger=["leader", "joining"], trigger_delay="10ms", duration="1s"
    )
    source = gen.time_limit(60 * SECOND, gen.nemesis(fault_package.generator))
    interpreter = Interpreter(source, 1, lambda op: None)
    interpreter.on_observation(role_event("role", ["leader", 1]), 0)  # Before the run starts.
    assert interpreter.start(0) == [WakeCommand(60 * SECOND)]
    assert interpreter.on_observation(role_event("role", ["follower", 2]), SECOND) == ()
    for now, event in (
        (2 * SECOND, role_event("state", "joining")),
        (9 * SECOND, role_event("role", ["leader", 3])),
    ):
        assert interpreter.on_observation(event, now) == [WakeCommand(now + 10 * MS)]
        begin, *_ = interpreter.on_wake(now + 10 * MS)
        assert isinstance(begin, InjectCommand) and begin.op.f == "pause"
        assert interpreter.on_observation(event, now + 20 * MS) == ()
        interpreter.on_completion(begin.op, now + SECOND)
        end, *_ = interpreter.on_wake(now + 2 * SECOND)
        assert isinstance(end, InjectCommand) and end.op.f == "resume"
        interpreter.on_completion(end.op, now + 2 * SECOND)


@pytest.mark.parametrize(
    ("options", "path", "code"),
    [
        ({"trigger": "leader"}, "trigger", "missing-key"),
        ({"trigger": 3, "duration": "1s"}, "trigger", "wrong-type"),
        ({"trigger": [], "duration": "1s"}, "trigger", "out-of-range"),
        ({"trigger": {}, "duration": "1s"}, "trigger", "invalid-value"),
        ({"trigger": {"sends": "A", "logs": "b"}, "duration": "1s"}, "trigger", "invalid-value"),
        ({"trigger": {"send": "Install"}, "duration": "1s"}, "trigger.send", "unknown-key"),
        (
            {"trigger": ["leader", {"logs": "("}], "duration": "1s"},
            "trigger.1.logs",
            "invalid-value",
        ),
        (
            {"trigger": {"logs": "a{99999999999}"}, "duration": "1s"},
            "trigger.logs",
            "invalid-value",
        ),
        ({"trigger": "logs (", "duration": "1s"}, "trigger", "invalid-value"),
        ({"trigger": {"creates": "/a"}, "duration": "1s"}, "trigger.creates", "invalid-value"),
        ({"trigger_delay": "0s"}, "trigger_delay", "missing-key"),
        ({"not_before": "1s", "at": "1s", "duration": "1s"}, "not_before", "missing-key"),
        ({"trigger": "leader", "at": "1s", "duration": "1s"}, "at", "conflict"),
        ({"trigger": "leader", "every": "2s", "duration": "1s"}, "every", "conflict"),
        (
            {"trigger": "leader", "not_before": 1, "interval": 1, "duration": 1},
            "interval",
            "conflict",
        ),
        ({"targets": "trigger-node"}, "targets", "missing-key"),
    ],
)
def test_invalid_trigger_schedule_is_rejected(options, path, code):
    assert option_errors(make_fault_package, "kill", **options) == [(path, code)]


def test_all_invalid_options_of_a_fault_are_reported():
    errors = option_errors(make_fault_package, "kill", wipe="yes", at="soon", target="n1")
    assert errors == [("wipe", "wrong-type"), ("at", "invalid-value"), ("target", "unknown-key")]


def test_interval_is_the_mean_of_the_gaps():
    reports = run_fault_packages(
        FakeFaultCluster(), [make_fault_package("pause", interval="2s")], 400 * SECOND
    )
    gaps = [(b.time - a.time) / SECOND for (a, _), (b, _) in pairwise(reports[:-1])]
    assert 1.8 < sum(gaps) / len(gaps) < 2.2
    assert all(0.99 <= gap <= 3.01 for gap in gaps)


def test_default_interval_comes_from_plan():
    reports = run_fault_packages(FakeFaultCluster(), [make_fault_package("pause")], 400 * SECOND)
    assert 60 < len(reports) < 100  # The default interval is 5 s.


def test_start_and_stop_alternate_and_every_start_is_applied():
    reports = run_fault_packages(
        FakeFaultCluster(), [make_fault_package("partition", interval="2s")]
    )
    functions = [op.f for op, _ in reports[:-1]]
    assert set(functions[::2]) == {"start-partition"} and set(functions[1::2]) == {"stop-partition"}
    assert all(report.state == "installed" for op, report in reports if op.f == "start-partition")


def test_op_carries_its_package_and_selected_target():
    targets = ["one", "majority", "leader"]
    reports = run_fault_packages(
        FakeFaultCluster(roles=ROLES),
        [make_fault_package("partition", targets=targets, interval="2s")],
    )
    selected = [op.value["targets"] for op, _ in reports if op.f == "start-partition"]
    assert sorted(selected[:3]) == sorted(targets)
    assert {op.value["package"] for op, _ in reports} == {"partition"}


def test_packages_of_same_kind_are_independent():
    cluster = FakeFaultCluster()
    packages = [
        make_fault_package("partition", "partition-1", targets=["n1"], at="1s", duration="10s"),
        make_fault_package("partition", "partition-2", targets=["n2"], at="3s", duration="2s"),
    ]
    reports = run_fault_packages(cluster, packages, 20 * SECOND)
    healed_tags = [action.tag for action in cluster.actions if isinstance(action, HealLinks)]
    assert healed_tags == ["partition-2", "partition-1"]
    assert {report.package for _, report in reports} == {"partition-1", "partition-2"}


def test_faults_of_several_packages_overlap():
    reports = run_fault_packages(
        FakeFaultCluster(),
        [
            make_fault_package("partition", targets=["n3"], at="3s", duration="6s"),
            make_fault_package("slow", targets=["n2"], at="7s", duration="6s"),
            make_fault_package("kill", targets=["n1"], at="8s", duration="3s"),
        ],
        20 * SECOND,
    )
    order = [op.f for op, _ in reports[:6]]
    assert order == [
        "start-partition",
        "start-packet",
        "kill",
        "stop-partition",
        "start",
        "stop-packet",
    ]
    assert all(report.state in ("installed", "healed") for _, report in reports[:6])


def test_final_generator_heals_fault_active_at_time_limit():
    cluster = FakeFaultCluster()
    run_fault_packages(
        cluster, [make_fault_package("kill", targets=["n1"], at="5s", duration="100s")], 10 * SECOND
    )
    assert cluster.actions == [KillNode("n1"), StartNode("n1")]


PACKAGE_ENTRIES = st.lists(
    st.tuples(st.sampled_from(FAULTS), st.sampled_from(TARGETS), st.integers(0, 99)),
    min_size=1,
    max_size=4,
)


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(PACKAGE_ENTRIES, st.integers(1, 5), st.integers(0, 2), st.integers(0, 99))
def test_any_combination_of_packages_is_healed_at_end_of_run(entries, nodes, managers, seed):
    cluster = FakeFaultCluster(
        nodes, managers, {n: report for n, report in ROLES.items() if int(n[1:]) <= nodes}, seed
    )
    fault_packages = [
        make_fault_package(fault, f"{fault}-{i}", seed, targets=targets, interval="3s")
        for i, (fault, targets, seed) in enumerate(entries)
    ]
    reports = run_fault_packages(cluster, fault_packages)
    assert cluster.is_healed
    for op, report in reports:
        kind = find_fault_kind(op.f)
        assert kind is not None and report.fault == kind.name
        assert report.state != "skipped" or report.reason


@pytest.mark.slow
@settings(max_examples=10, deadline=None)
@given(PACKAGE_ENTRIES, st.integers(0, 99))
def test_same_seeds_make_the_same_faults(entries, seed):
    def run_once():
        cluster = FakeFaultCluster(5, 1, ROLES, seed)
        fault_packages = [
            make_fault_package(fault, f"{fault}-{i}", seed, targets=targets, interval="3s")
            for i, (fault, targets, seed) in enumerate(entries)
        ]
        return run_fault_packages(cluster, fault_packages), cluster.actions

    assert run_once() == run_once()


def test_every_fault_has_a_registered_kind():
    for fault in SCHEDULED_FAULTS:
        fault_package = make_fault_package(fault)
        begin = run_generator(gen.nemesis(gen.limit(1, fault_package.generator)), 1)[0]
        kind = find_fault_kind(begin.f)
        assert (
            kind and begin.f in kind.start_ops and fault_package.final_generator.f in kind.end_ops
        ), fault
        assert get_fault_type(fault).kind == kind.name


def test_composition_requires_union_of_capabilities():
    composed = compose_packages([make_fault_package("kill"), make_fault_package("partition")])
    assert (
        composed.nemesis.required_actions
        == make_fault_package("kill").nemesis.required_actions
        | make_fault_package("partition").nemesis.required_actions
    )


def test_empty_package_list_injects_nothing():
    assert run_fault_packages(FakeFaultCluster(), []) == []


@pytest.mark.parametrize("fault", sorted(SCHEDULED_FAULTS))
@pytest.mark.parametrize(
    ("options", "path", "code"),
    [
        ({"intervall": "5s"}, "intervall", "unknown-key"),
        ({"interval": "5 parsecs"}, "interval", "invalid-value"),
        ({"interval": 0}, "interval", "out-of-range"),
        ({"interval": None}, "interval", "wrong-type"),
        ({"duration": "5s"}, "duration", "missing-key"),
        ({"every": "5s", "interval": "5s"}, "interval", "conflict"),
        ({"at": "5s", "duration": "5s", "every": "5s"}, "every", "out-of-range"),
        ({"at": "5s", "duration": "0s"}, "duration", "out-of-range"),
        ({"at": "5s", "duration": "1s", "interval": "1s"}, "interval", "conflict"),
    ],
)
def test_every_fault_rejects_an_invalid_schedule(fault, options, path, code):
    assert option_errors(make_fault_package, fault, **options) == [(path, code)]


@pytest.mark.parametrize(
    "fault",
    sorted(
        SCHEDULED_FAULTS
        - {"restart", "upgrade", "replace", "exec", "reset", "transfer", "maintenance"}
    ),
)
def test_repetition_requires_a_duration_unless_the_fault_has_its_own(fault):
    assert option_errors(make_fault_package, fault, every="5s") == [("every", "missing-key")]


@pytest.mark.parametrize("fault", sorted(SCHEDULED_FAULTS))
def test_every_fault_rejects_an_unknown_target(fault):
    code = "unknown-key" if fault in ("exec", "move-shards") else "unknown-name"
    assert option_errors(make_fault_package, fault, targets="heda") == [("targets", code)]


@pytest.mark.parametrize(
    ("fault", "option", "value"),
    [
        ("slow", "delay", "1ns"),
        ("packet", "jitter", "999us"),
        ("slow-disk", "delay", "1us"),
        ("bump-clock", "delta", "-1ns"),
        ("strobe-clock", "delta", "10us"),
    ],
)
def test_imperceptibly_small_fault_is_rejected(fault: str, option: str, value: str) -> None:
    assert option_errors(make_fault_package, fault, **{option: value}) == [(option, "out-of-range")]


def test_heal_order_is_network_then_nodes_then_membership() -> None:
    composed = compose_packages(
        [
            make_fault_package("membership"),
            make_fault_package("kill", wipe=True),
            make_fault_package("partition"),
        ]
    )
    heals = [op.f for op in composed.final_generator.stop_ops]
    assert heals == ["stop-partition", "start", "grow", "start"]  # The wipe may have needed `grow`.
    assert composed.nemesis.required_operations == {"add-node", "remove-node"}


@pytest.mark.slow
def test_quorum_safe_targets_leave_a_majority_up_and_connected() -> None:
    faults = [
        make_fault_package(f, seed=i, targets="quorum-safe", interval="1s")
        for i, f in enumerate(OUTAGE_FAULTS)
    ]
    for n in (3, 5):
        targets_by_fault: dict[str, tuple[str, ...]] = {}
        outage_sizes = []
        for _, report in run_fault_packages(FakeFaultCluster(n), faults, 300 * SECOND):
            targets_by_fault[report.fault] = report.targets if report.state == "installed" else ()
            outage_sizes.append(
                len({node for nodes in targets_by_fault.values() for node in nodes})
            )
        assert max(outage_sizes) == (n - 1) // 2


@pytest.mark.parametrize(
    ("conflicts", "other_fault", "other_f", "is_related"),
    [
        (FaultConflicts(), "membership", "shrink", False),
        (FaultConflicts("members", ("pause",)), "membership", "shrink", True),
        (FaultConflicts("members", ("resume",)), "membership", "shrink", False),
        (FaultConflicts("members", ("pause",)), "kill", "start", False),
        (FaultConflicts("schema", ("pause",)), "membership", "shrink", False),
        (FaultConflicts(exclusive_ops=("pause",)), "kill", "start", True),
        (FaultConflicts(exclusive_ops=("pause",)), "partition", "start-partition", False),
    ],
)
def test_any_fault_can_declare_its_conflicts(
    conflicts: FaultConflicts, other_fault: str, other_f: str, is_related: bool
) -> None:
    pause = replace(make_fault_package("pause"), conflicts=conflicts)
    nemesis = compose_packages([pause, make_fault_package(other_fault)]).nemesis
    first = invoke("pause", {"package": "pause"})
    second = invoke(other_f, {"package": other_fault})
    assert nemesis.are_related(first, second) is is_related
    assert nemesis.are_related(second, first) is is_related
