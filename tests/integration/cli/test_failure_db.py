"""A failure has one name, over plans and nights, and its smallest plan is tried again."""

from __future__ import annotations

import json
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.cli.commands.shrink import Smaller
from weaklink.harness.cli.failure_db import FailedRuns, remember, saved
from weaklink.harness.contracts.driver_kind import DriverKind, DriverMode
from weaklink.harness.plan.schema import Named, Plan, dump_plan
from weaklink.harness.runner.build import load_plan
from weaklink.harness.store.run_directory import SHRUNK
from weaklink.harness.store.run_result import RunResult
from weaklink.harness.store.triage import FAILURES

PLAN = load_plan({"name": "one", "system": "toy", "workload": "register"})
LOST, STALE = "toy: linearizable: a write is lost", "toy: linearizable: a read is stale"


def failed(
    folder: Path | None = None, day: int = 1, small: Path | None = None, plan: Plan = PLAN
) -> FailedRuns:
    outcome = RunResult(
        plan=PLAN.name,
        title="",
        seed=day,
        driver=DriverKind.SIM,
        started=f"2027-01-0{day}T00:00:00+00:00",
        folder=folder,
        results={},
        exit=1,
        duration_s=1.0,
        ops=9,
        command=f"weaklink run one --seed {day}",
    )
    of_small = replace(outcome, command="weaklink run small")
    smaller = Smaller(replace(plan, path=small), True, of_small, 1, "from 9 to 2 faults")
    return FailedRuns(plan, [outcome], smaller if small else None)


def put(path: Path, plan: Plan = PLAN) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(dump_plan(plan))
    return path


def found(results: Path, *plans: Plan) -> list[tuple[str, Path | None]]:
    return [(one.name, one.plan.path) for one in saved(results, plans)]


def test_a_link_that_somebody_adds_is_kept(tmp_path: Path) -> None:
    results = tmp_path / "not/there/yet"
    remember({LOST: failed()}, results)
    known = json.loads((results / FAILURES).read_text())
    known[LOST]["link"] = "https://example.org/issues/1"
    known[STALE] = {"link": "https://example.org/issues/2"}
    (results / FAILURES).write_text(json.dumps(known))
    remember({LOST: failed(day=3), STALE: failed(day=3)}, results)
    known = json.loads((results / FAILURES).read_text())
    assert [(one["first"][:10], one["count"], one["link"][-1]) for one in known.values()] == [
        ("2027-01-01", 2, "1"),
        ("2027-01-03", 1, "2"),
    ]


def test_the_smallest_plan_of_a_failure_is_tried_first_next_time(tmp_path: Path) -> None:
    small = put(tmp_path / "one/9" / SHRUNK)
    remember({LOST: failed(small=small)}, tmp_path)
    remember({LOST: failed(day=2)}, tmp_path)  # which is no reason to forget it
    assert found(tmp_path, replace(PLAN, name="any")) == [(LOST, small)]
    assert not found(tmp_path, replace(PLAN, system=Named("raft")))
    small.unlink()
    assert not found(tmp_path, PLAN)


def test_what_could_not_be_made_smaller_is_tried_as_it_was(tmp_path: Path) -> None:
    plan = put(tmp_path / "one/9/plan.yaml")
    remember({LOST: failed(folder=plan.parent)}, tmp_path)
    assert found(tmp_path, PLAN) == [(LOST, plan)]


def test_a_failure_of_another_system_or_of_a_planted_bug_is_not_tried(tmp_path: Path) -> None:
    slow = replace(PLAN, system=Named("toy", {"timeout": "9s"}))
    remember({LOST: failed(small=put(tmp_path / "one/9" / SHRUNK, slow), plan=slow)}, tmp_path)
    assert not found(tmp_path, PLAN) and found(tmp_path, slow) and found(tmp_path, PLAN, slow)
    assert not found(tmp_path, replace(slow, driver=DriverMode.LIVE))
    counter = load_plan({"system": "zookeeper", "workload": "counter"})
    planted = replace(counter, workload=Named("counter", {"bug": "counter-again"}))
    remember(
        {STALE: failed(small=put(tmp_path / "two/9" / SHRUNK, planted), plan=planted)}, tmp_path
    )
    assert not found(tmp_path, counter)
    assert found(tmp_path, planted)


def test_bugs_that_look_alike_keep_an_example_each(tmp_path: Path) -> None:
    mended = put(tmp_path / "one/8" / SHRUNK)
    remember({LOST: failed(small=mended)}, tmp_path)
    fresh = put(tmp_path / "one/9/plan.yaml")
    remember({LOST: failed(folder=fresh.parent)}, tmp_path, unseen={LOST})
    assert found(tmp_path, PLAN) == [(LOST, mended), (LOST, fresh)]
    smaller = put(tmp_path / "one/9" / SHRUNK)
    remember({LOST: failed(small=smaller, plan=replace(PLAN, path=fresh))}, tmp_path)
    assert found(tmp_path, PLAN) == [(LOST, smaller), (LOST, mended)]


def test_what_nobody_expects_any_more_is_not_tried(tmp_path: Path) -> None:
    remember({LOST: failed(small=put(tmp_path / "one/9" / SHRUNK))}, tmp_path)
    assert not found(tmp_path, replace(PLAN, expect={"linearizable": "invalid"}))


def test_a_plan_that_was_corrected_is_not_accused_by_what_it_was(tmp_path: Path) -> None:
    local = load_plan({"system": "zookeeper", "workload": {"name": "register", "keys": 1}})
    fresh = replace(local, workload=Named("register", {"keys": 5, "read_mode": "sync"}))
    remember({STALE: failed(small=put(tmp_path / "one/9" / SHRUNK, local), plan=local)}, tmp_path)
    assert not found(tmp_path, fresh)
    assert found(tmp_path, replace(local, workload=Named("register", {"keys": 5})))


def test_an_unknown_verdict_leaves_no_example(tmp_path: Path) -> None:
    vague = failed(folder=put(tmp_path / "one/9/plan.yaml").parent)
    vague.runs = [replace(run, exit=2) for run in vague.runs]
    remember({LOST: vague}, tmp_path)
    assert not found(tmp_path, PLAN)


def test_two_campaigns_at_once_forget_nothing(tmp_path: Path) -> None:
    one, other = failed(folder=put(tmp_path / "one/8/plan.yaml").parent), failed(day=2)
    for _ in range(2):  # by turns
        remember({LOST: one}, tmp_path)
        remember({LOST: other, STALE: failed()}, tmp_path)
        one.runs, other.runs = one.runs * 2, other.runs * 2
    known = json.loads((tmp_path / FAILURES).read_text())
    assert known[LOST]["count"] == 4
    assert known[LOST]["examples"][0]["plan"] == "one/8/plan.yaml"


def test_each_setting_has_an_example_of_its_own(tmp_path: Path) -> None:
    slow = replace(PLAN, system=Named("toy", {"timeout": "9s"}))
    remember({LOST: failed(folder=put(tmp_path / "one/8/plan.yaml").parent)}, tmp_path)
    remember(
        {LOST: failed(folder=put(tmp_path / "one/9/plan.yaml", slow).parent, plan=slow)}, tmp_path
    )
    assert found(tmp_path, PLAN) == [(LOST, tmp_path / "one/8/plan.yaml")]
    assert found(tmp_path, slow) == [(LOST, tmp_path / "one/9/plan.yaml")]
