"""Packages: when faults begin and end, how several run at once, and that all is healed."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given, settings, strategies as st

from tests.support.fakes.fault_cluster import World, package, run
from tests.support.fakes.perfect_store import play
from tests.support.options import option_errors
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.contracts.driver import Inject, Wake
from weaklink.harness.contracts.nemesis import Kill, Mend, Role, Start, kind_of
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.op import Op, seen
from weaklink.nemesis import REGISTRY
from weaklink.nemesis.package import compose

TARGETS = ("one", "minority", "majority", "leader", "follower", "primaries", "all", ["n1", "n2"])
FAULTS = ("partition", "kill", "pause", "packet", "slow", "restart", "upgrade", "restore")
OUT = ("kill", "partition", "pause")  # what takes a node out
ROLES = {"n1": Role("leader", 2), "n2": Role("follower", 2), "n3": Role("head", 1)}


def times(found) -> dict[str, list[float]]:
    by_f: dict[str, list[float]] = {}
    for op, _ in found:
        by_f.setdefault(op.f, []).append(round(op.time / SECOND, 1))
    return by_f


def test_at_and_for_fix_the_times():
    found = run(World(), [package("partition", at="4s", duration="10s")], 20 * SECOND)
    assert times(found) == {"start-partition": [4.0], "stop-partition": [14.0, 14.0]}


def test_every_repeats_the_fixed_times():
    found = run(World(), [package("kill", at="2s", duration="3s", every="10s")], 25 * SECOND)
    assert times(found) == {"kill": [2.0, 12.0, 22.0], "start": [5.0, 15.0, 25.0]}


def test_fault_that_takes_long_to_install_still_lasts_as_long_as_is_asked():
    part = package("packet", at="2s", duration="3s")
    history = play(gen.nemesis(part.generator), 1, takes=lambda rng: 4 * SECOND)
    assert [op.f for op in history] == ["start-packet"] * 2 + ["stop-packet"] * 2
    assert history[2].time - history[1].time == 3 * SECOND


def said(f: str, value: Any, node: str = "n2") -> Op:
    return seen(f, value, node=node)


def test_when_begins_as_a_node_says_the_word():
    part = package("pause", trigger=["leader", "joining"], trigger_delay="10ms", duration="1s")
    source = gen.time_limit(60 * SECOND, gen.nemesis(part.generator))
    steps = Interpreter(source, 1, lambda op: None)
    steps.observed(said("role", ["leader", 1]), 0)  # before the run has begun
    assert steps.start(0) == [Wake(60 * SECOND)]
    assert steps.observed(said("role", ["follower", 2]), SECOND) == ()
    for now, word in (
        (2 * SECOND, said("state", "joining")),
        (9 * SECOND, said("role", ["leader", 3])),
    ):
        assert steps.observed(word, now) == [Wake(now + 10 * MS)]
        begin, *_ = steps.woken(now + 10 * MS)
        assert isinstance(begin, Inject) and begin.op.f == "pause"
        assert steps.observed(word, now + 20 * MS) == ()
        steps.completed(begin.op, now + SECOND)
        end, *_ = steps.woken(now + 2 * SECOND)
        assert isinstance(end, Inject) and end.op.f == "resume"
        steps.completed(end.op, now + 2 * SECOND)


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
    assert option_errors(package, "kill", **options) == [(path, code)]


def test_all_invalid_options_of_a_fault_are_reported():
    errors = option_errors(package, "kill", wipe="yes", at="soon", target="n1")
    assert errors == [("wipe", "wrong-type"), ("at", "invalid-value"), ("target", "unknown-key")]


def test_interval_is_the_mean_of_the_gaps():
    found = run(World(), [package("pause", interval="2s")], 400 * SECOND)
    gaps = [(b.time - a.time) / SECOND for (a, _), (b, _) in pairwise(found[:-1])]
    assert 1.8 < sum(gaps) / len(gaps) < 2.2
    assert all(0.99 <= gap <= 3.01 for gap in gaps)


def test_default_interval_is_the_plans():
    found = run(World(), [package("pause")], 400 * SECOND)
    assert 60 < len(found) < 100  # 5 s


def test_start_and_stop_alternate_and_every_start_takes_hold():
    found = run(World(), [package("partition", interval="2s")])
    main = [op.f for op, _ in found[:-1]]
    assert set(main[::2]) == {"start-partition"} and set(main[1::2]) == {"stop-partition"}
    assert all(r.state == "installed" for op, r in found if op.f == "start-partition")


def test_op_carries_its_package_and_the_drawn_target():
    words = ["one", "majority", "leader"]
    found = run(World(roles=ROLES), [package("partition", targets=words, interval="2s")])
    drawn = [op.value["targets"] for op, _ in found if op.f == "start-partition"]
    assert sorted(drawn[:3]) == sorted(words)
    assert {op.value["package"] for op, _ in found} == {"partition"}


def test_packages_of_one_kind_do_not_touch_one_another():
    world = World()
    packages = [
        package("partition", "partition-1", targets=["n1"], at="1s", duration="10s"),
        package("partition", "partition-2", targets=["n2"], at="3s", duration="2s"),
    ]
    found = run(world, packages, 20 * SECOND)
    mends = [act.tag for act in world.acts if isinstance(act, Mend)]
    assert mends == ["partition-2", "partition-1"]
    assert {report.package for _, report in found} == {"partition-1", "partition-2"}


def test_faults_of_several_packages_overlap():
    found = run(
        World(),
        [
            package("partition", targets=["n3"], at="3s", duration="6s"),
            package("slow", targets=["n2"], at="7s", duration="6s"),
            package("kill", targets=["n1"], at="8s", duration="3s"),
        ],
        20 * SECOND,
    )
    order = [op.f for op, _ in found[:6]]
    assert order == [
        "start-partition",
        "start-packet",
        "kill",
        "stop-partition",
        "start",
        "stop-packet",
    ]
    assert all(report.state in ("installed", "healed") for _, report in found[:6])


def test_fault_in_force_when_time_is_up_is_healed_by_the_final_generator():
    world = World()
    run(world, [package("kill", targets=["n1"], at="5s", duration="100s")], 10 * SECOND)
    assert world.acts == [Kill("n1"), Start("n1")]


packages = st.lists(
    st.tuples(st.sampled_from(FAULTS), st.sampled_from(TARGETS), st.integers(0, 99)),
    min_size=1,
    max_size=4,
)


@settings(max_examples=40, deadline=None)
@given(packages, st.integers(1, 5), st.integers(0, 2), st.integers(0, 99))
def test_whatever_the_packages_all_is_whole_at_the_end(entries, nodes, managers, seed):
    world = World(nodes, managers, {n: r for n, r in ROLES.items() if int(n[1:]) <= nodes}, seed)
    made = [
        package(fault, f"{fault}-{i}", seed, targets=targets, interval="3s")
        for i, (fault, targets, seed) in enumerate(entries)
    ]
    found = run(world, made)
    assert world.is_whole
    for op, report in found:
        kind = kind_of(op.f)
        assert kind is not None and report.fault == kind.name
        assert report.state != "skipped" or report.why


@settings(max_examples=10, deadline=None)
@given(packages, st.integers(0, 99))
def test_same_seeds_make_the_same_faults(entries, seed):
    def once():
        world = World(5, 1, ROLES, seed)
        made = [
            package(fault, f"{fault}-{i}", seed, targets=targets, interval="3s")
            for i, (fault, targets, seed) in enumerate(entries)
        ]
        return run(world, made), world.acts

    assert once() == once()


def test_every_fault_is_of_a_kind_that_pictures_know():
    for fault in REGISTRY:
        made = package(fault)
        begin = play(gen.nemesis(gen.limit(1, made.generator)), 1)[0]
        kind = kind_of(begin.f)
        assert kind and begin.f in kind.starts and made.final_generator.f in kind.ends, fault


def test_composition_needs_what_its_parts_need():
    whole = compose([package("kill"), package("partition")])
    assert whole.nemesis.needs == package("kill").nemesis.needs | package("partition").nemesis.needs


def test_no_package_at_all_is_fine():
    assert run(World(), []) == []


@pytest.mark.parametrize("fault", sorted(REGISTRY))
@pytest.mark.parametrize(
    ("options", "path", "code"),
    [
        ({"intervall": "5s"}, "intervall", "unknown-key"),
        ({"interval": "5 parsecs"}, "interval", "invalid-value"),
        ({"interval": 0}, "interval", "out-of-range"),
        ({"interval": None}, "interval", "wrong-type"),
        ({"duration": "5s"}, "duration", "missing-key"),
        ({"every": "5s"}, "every", "missing-key"),
        ({"at": "5s", "duration": "5s", "every": "5s"}, "every", "out-of-range"),
        ({"at": "5s", "duration": "0s"}, "duration", "out-of-range"),
        ({"at": "5s", "duration": "1s", "interval": "1s"}, "interval", "conflict"),
    ],
)
def test_every_fault_rejects_an_invalid_schedule(fault, options, path, code):
    assert option_errors(package, fault, **options) == [(path, code)]


@pytest.mark.parametrize(
    "fault", sorted(REGISTRY.keys() - {"restart", "upgrade", "replace", "exec"})
)
def test_fixed_start_requires_a_duration_unless_the_fault_has_its_own(fault):
    assert option_errors(package, fault, at="5s") == [("at", "missing-key")]


@pytest.mark.parametrize("fault", sorted(REGISTRY))
def test_every_fault_rejects_an_unknown_target(fault):
    code = "unknown-key" if fault in ("exec", "move-shards") else "unknown-name"
    assert option_errors(package, fault, targets="heda") == [("targets", code)]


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
def test_fault_that_nobody_could_notice_is_refused(fault: str, option: str, value: str) -> None:
    assert option_errors(package, fault, **{option: value}) == [(option, "out-of-range")]


def test_changes_of_members_are_healed_last_and_nodes_before_members() -> None:
    whole = compose([package("membership"), package("kill", wipe=True), package("partition")])
    assert [op.f for op in whole.final_generator] == ["stop-partition", "start", "grow"]
    assert whole.nemesis.asks == {"add-node", "remove-node"}


def test_expendable_nodes_leave_a_majority_up_and_connected_whatever_else_is_hit() -> None:
    faults = [package(f, seed=i, targets="quorum-safe", interval="1s") for i, f in enumerate(OUT)]
    for n in (3, 5):
        hit: dict[str, tuple[str, ...]] = {}  # by fault
        out = []
        for _, report in run(World(n), faults, 300 * SECOND):
            hit[report.fault] = report.targets if report.state == "installed" else ()
            out.append(len({node for nodes in hit.values() for node in nodes}))
        assert max(out) == (n - 1) // 2
