"""A plan becomes smaller as long as it shows what it did."""

from __future__ import annotations

import time
from collections.abc import Mapping
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from weaklink.bugs.hunts import trial_of
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.cli.commands import shrink
from weaklink.harness.cli.execution import attempt
from weaklink.harness.cli.main import main
from weaklink.harness.contracts.checker import Result
from weaklink.harness.fuzz.shrinker import Failed, _listed, explicit, shrunk
from weaklink.harness.history.history import History
from weaklink.harness.history.op import invoke
from weaklink.harness.plan.schema import Named, Plan, dump_plan
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.run_directory import load_run
from weaklink.harness.store.run_result import failure_signatures

FAULTS = [
    {"fault": "partition", "targets": ["one", "one-way", "majorities-ring"], "interval": "1s"},
    {"fault": "kill", "targets": "leader", "interval": "2s"},
    {"fault": "packet", "links": [["n1", "n2"]], "loss": 0.5, "interval": "2s"},
    {"fault": "packet", "targets": "n3", "delay": "5ms", "interval": "3s"},
]


def ran(plan: Plan, folder: Path) -> History:
    outcome = run_plan(plan, RunOptions(results=folder, retention=Retention.HISTORIES))
    assert outcome.folder is not None
    return load_run(outcome.folder).history


def happened(history: History) -> list[tuple[str, str, int]]:
    """Which faults took hold, on whom, and when they were asked for, in whole ms."""
    asked: dict[str, int] = {}
    told = []
    for op in history.ops:
        if op.process == "nemesis" and "state" not in op.value:
            asked[op.value["package"]] = op.time // 1_000_000
        elif op.process == "nemesis" and op.value["state"] == "installed":
            name = op.value.get("package") or op.value["fault"]
            told.append((op.value["fault"], op.value["shape"], asked[name]))
    return sorted(told, key=lambda one: one[2])


def test_clients_see_the_same_again(tmp_path: Path) -> None:
    """What one run in a hundred shows would not be there otherwise."""
    plan = load_plan(
        {
            "system": "raft",
            "workload": "register",
            "nemesis": FAULTS,
            "time_limit": "9s",
            "rate": 50,
        }
    )
    first = ran(plan, tmp_path)
    faults = explicit(plan, first)
    assert len(faults) == len(happened(first)) > 6
    assert {"hears"} & {word for _, shape, _ in happened(first) for word in shape.split()}
    again = ran(replace(plan, nemesis=faults), tmp_path)
    seen = [
        [op for op in history.ops if isinstance(op.process, int) and op.time < 9 * SECOND]
        for history in (first, again)
    ]
    assert happened(again) == happened(first)
    facts = [[(op.time, op.process, op.type, op.value) for op in ops] for ops in seen]
    assert facts[0] == facts[1] and len(facts[0]) > 500


def first_run(plan: Plan) -> tuple[Failed, shrink._Tries]:
    """A plan's run, which has to fail, and what tries other plans for the same failure."""
    seen: list[tuple[History, Mapping[str, Result]]] = []
    outcome = run_plan(plan, RunOptions(on_checked=lambda *it: seen.append(it)))
    wrong = failure_signatures(outcome.results)[0]
    first = shrink._failed(plan, *seen[0], outcome.figures, wrong)
    return first, shrink._Tries(wrong, first, longest=600)


def history_of(plan: Plan) -> History:
    seen: list[History] = []
    run_plan(plan, RunOptions(on_checked=lambda it, _: seen.append(it)))
    return seen[0]


def planted(bug: str, workload: str) -> Plan:
    """Leaders of Raft are cut off, and other faults come that the bug does not need."""
    faults = [
        {
            "fault": "partition",
            "targets": "leader",
            "at": "1s",
            "duration": "1s",
            "every": "1500ms",
        },
        {"fault": "packet", "targets": "n3", "delay": "2ms", "interval": "500ms"},
    ]
    plan: dict[str, Any] = {
        "system": {"name": "raft", "bug": bug},
        "workload": workload,
        "nemesis": faults,
    }
    plan |= {"time_limit": "4s", "recovery_time": "1s", "rate": 80}
    plans = (load_plan(plan | {"seed": seed}) for seed in range(20))
    return next(plan for plan in plans if trial_of(plan, plan.seed, 0, 0).accused_by)


@pytest.mark.parametrize(
    ("bug", "workload"), [("reads-without-round", "cas-register"), ("txn-reads-apart", "bank")]
)
def test_faults_and_operations_go_and_the_correct_system_passes(bug: str, workload: str) -> None:
    """One workload's operations are spelled out, the other's are only times."""
    first, tries = first_run(planted(bug, workload))
    small = shrunk(first, tries, lambda: tries.count / 80)
    assert first.faults > 4 and first.ops > 100
    assert small.faults <= 1 and small.ops <= 20
    plan = load_plan(yaml.safe_load(dump_plan(small.plan)))
    assert plan.ops and bool(plan.ops[0].f) == (workload == "cas-register")
    assert plan.system == first.plan.system  # the promise may rest on its options
    assert plan.recovery_time == first.plan.recovery_time
    again = tries.once(plan)
    assert again and (again.faults, again.ops) == (small.faults, small.ops)
    correct = run_plan(replace(plan, system=Named("raft")))
    assert correct.exit == 0, correct.headline


@pytest.mark.parametrize("workload", ["cas-register", "bank"])
def test_listed_operations_give_the_same_history(workload: str) -> None:
    plan = {"system": "raft", "workload": workload, "nemesis": FAULTS, "rate": 50}
    first = load_plan(plan | {"time_limit": "3s", "recovery_time": 0})
    history = history_of(first)
    listed = _listed(Failed(first, history, 0))
    assert listed is not None
    again = history_of(load_plan(yaml.safe_load(dump_plan(listed))))
    before, after = (
        [(op.time, op.process, op.type, op.f) for op in it if op.is_client and op.time < 3 * SECOND]
        for it in (history, again)
    )
    assert before == after and len(before) > 100


@pytest.mark.real
@pytest.mark.ci
def test_a_lower_threshold_takes_fewer_operations() -> None:
    """No snapshot is taken before 60 entries, unless the setting changes."""
    system = {"name": "raft", "bug": "image-forgets-vote", "snapshot_every": 60}
    kill = {"fault": "kill", "targets": "all", "at": "1500ms", "duration": "50ms", "every": "700ms"}
    plan = {"system": system, "workload": "kv", "nemesis": [kill], "rate": 150}
    first, tries = first_run(load_plan(plan | {"time_limit": "3s", "recovery_time": "1s"}))
    small = shrunk(first, tries, lambda: tries.count / 80)
    assert small.plan.overrides["snapshot_every"] < 60 and small.ops < 40


def test_a_busy_client_holds_up_no_other() -> None:
    ops = [
        {"at": "1s", "client": n, "f": "write", "key": 1, "value": v}
        for v, n in enumerate((0, 0, 1))
    ]
    plan = {"system": "toy", "workload": "register", "time_limit": "2s", "ops": ops}
    *asked, last = (call.invoke for call in history_of(load_plan(plan)).calls)
    assert [(op.value, op.time == SECOND) for op in asked] == [(0, True), (2, True), (1, False)]
    assert last.f == "read"  # the only final read


@pytest.mark.parametrize(
    ("workload", "op", "said"),
    [
        ("register", "{at: 1s, f: read}", "ops.0.client: "),
        ("register", "{at: soon}", "ops.0.at: "),
        ("register", "{at: 1s, clint: 0}", "ops.0.clint: unknown key"),
        ("register", "{at: 1s, client: 0, f: cas}", "'register' has no 'cas'"),
        ("register", "{at: 1s, client: 10, f: read}", "ops.0.client: "),
        ("register", "{at: 1s, client: 0, f: read, node: n9}", "there is no node 'n9'"),
        ("register", "{at: 1s}, {at: 2s, client: 0, f: read}", "some have none"),
        ("register", "{at: 1s, client: 0, f: read, key: [1]}", "ops.0.key: "),
        ("cas-register", "{at: 1s, client: 0, f: cas, value: 3}", "expected .old, new."),
        ("append", "{at: 1s, client: 0, f: txn, value: [1]}", "value: expected steps"),
        ("bank", "{at: 1s, client: 0, f: read}", "give only their times"),
    ],
)
def test_wrong_operations_are_refused(workload: str, op: str, said: str) -> None:
    with pytest.raises(PlanError, match=said):
        load_plan({"system": "raft", "workload": workload}, [f"ops=[{op}]"])


@pytest.mark.parametrize(("faults", "ops"), [(3, 1), (0, 11)])
def test_more_faults_or_more_operations_are_no_gain(faults: int, ops: int) -> None:
    """Though the run is much smaller in the other respect."""

    def run(plan: Plan, faults: int, ops: int) -> Failed:
        reads = [replace(invoke("read", process=n, time=n), index=n) for n in range(ops)]
        return Failed(plan, History(reads), faults)

    first, looks = run(load_plan({"system": "toy", "workload": "register"}), 2, 10), count()
    assert shrunk(first, lambda plan: run(plan, faults, ops), lambda: next(looks) / 200) is first


def test_a_run_that_hangs_shows_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shrink, "run_plan", lambda *_, **__: time.sleep(600))
    plan = load_plan({"system": "toy", "workload": "register"})
    assert shrink._Tries("", Failed(plan, History([]), 0), longest=0.1)(plan) is None


def test_the_plan_stays_where_the_last_run_is_larger(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], here: None
) -> None:
    """As may happen live, where no two runs are alike."""
    monkeypatch.chdir(tmp_path)
    assert main(["run", "toy-split-brain", "--time-limit", "10s"]) == 0
    monkeypatch.setattr(
        shrink,
        "attempt",
        lambda plan, **how: attempt(replace(plan, ops=None, time_limit=15 * SECOND), **how),
    )
    assert main(["shrink", "latest", "--budget", "1ms"]) == 0
    assert "the plan stays as it is" in capsys.readouterr().out
    (folder,) = tmp_path.glob("results/toy-split-brain/2*")
    assert not (folder / "shrunk.yaml").exists() and Path("results/latest").resolve() == folder


def test_a_shrunk_run_fails_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["run", "toy-split-brain", "--time-limit", "10s"]) == 0  # which expects it
    assert main(["shrink", "latest", "--budget", "2s"]) == 0
    said = capsys.readouterr().out
    assert ": making its plan smaller for 2 s" in said and "DOES NOT fail" not in said
    (path,) = tmp_path.glob("results/toy-split-brain/*/shrunk.yaml")
    assert main(["run", str(path)]) == 0
    assert main(["run", "toy-split-brain", "--set", "nemesis=[]", "--time-limit", "5s"]) == 1
    assert main(["shrink", "latest"]) == 254
    assert "no check of this run is invalid" in capsys.readouterr().err
