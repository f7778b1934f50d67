"""Tests of the failure database, which saves an example of each failure to retry later."""

from __future__ import annotations

import json
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.failure_rate import FailureRate
from weaklink.harness.results.run_directory import SHRUNK_PLAN_FILE
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.triage import FAILURES_FILE
from weaklink.harness.search.failures import FailedRuns, load_examples, save_failures
from weaklink.harness.search.shrink.saved_run import ShrinkResult

PLAN = load_plan({"name": "one", "system": "toy", "workload": "register"})
LOST = "toy: linearizable: a write is lost"
STALE = "toy: linearizable: a read is stale"


def make_failed_runs(
    run_dir: Path | None = None, day: int = 1, shrunk_path: Path | None = None, plan: Plan = PLAN
) -> FailedRuns:
    outcome = RunResult(
        plan=PLAN.name,
        title="",
        seed=day,
        driver=DriverKind.SIM,
        started=f"2027-01-0{day}T00:00:00+00:00",
        directory=run_dir,
        results={},
        exit_code=1,
        duration_s=1.0,
        ops=9,
        reproduce=f"weaklink run one --seed {day}",
    )
    shrunk_result = replace(outcome, reproduce="weaklink run small")
    shrunk = ShrinkResult(
        replace(plan, path=shrunk_path),
        True,
        shrunk_result,
        FailureRate(1, 1),
        "from 9 to 2 faults",
    )
    return FailedRuns(plan, [outcome], shrunk if shrunk_path else None)


def write_plan(path: Path, plan: Plan = PLAN) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(dump_plan(plan))
    return path


def saved_examples(results: Path, *plans: Plan) -> list[tuple[str, Path | None]]:
    return [(example.signature, example.plan.path) for example in load_examples(results, plans)]


def test_manually_added_link_is_preserved(tmp_path: Path) -> None:
    results = tmp_path / "not/there/yet"
    save_failures({LOST: make_failed_runs()}, results)
    known = json.loads((results / FAILURES_FILE).read_text())
    known[LOST]["link"] = "https://example.org/issues/1"
    known[STALE] = {"link": "https://example.org/issues/2"}
    (results / FAILURES_FILE).write_text(json.dumps(known))
    save_failures({LOST: make_failed_runs(day=3), STALE: make_failed_runs(day=3)}, results)
    known = json.loads((results / FAILURES_FILE).read_text())
    assert [
        (failure["first"][:10], failure["count"], failure["link"][-1]) for failure in known.values()
    ] == [
        ("2027-01-01", 2, "1"),
        ("2027-01-03", 1, "2"),
    ]


def test_shrunk_plan_of_a_failure_is_retried_next_time(tmp_path: Path) -> None:
    shrunk_path = write_plan(tmp_path / "one/9" / SHRUNK_PLAN_FILE)
    save_failures({LOST: make_failed_runs(shrunk_path=shrunk_path)}, tmp_path)
    # A later run without a shrunk plan must not replace the example.
    save_failures({LOST: make_failed_runs(day=2)}, tmp_path)
    assert saved_examples(tmp_path, replace(PLAN, name="any")) == [(LOST, shrunk_path)]
    assert not saved_examples(tmp_path, replace(PLAN, system=ComponentSpec("raft")))
    shrunk_path.unlink()
    assert not saved_examples(tmp_path, PLAN)


def test_unshrunk_failure_is_retried_with_its_original_plan(tmp_path: Path) -> None:
    plan = write_plan(tmp_path / "one/9/plan.yaml")
    save_failures({LOST: make_failed_runs(run_dir=plan.parent)}, tmp_path)
    assert saved_examples(tmp_path, PLAN) == [(LOST, plan)]


def test_failure_of_another_system_or_seeded_bug_is_not_retried(tmp_path: Path) -> None:
    broken = replace(PLAN, system=ComponentSpec("toy", {"bug": "refuse-all"}))
    save_failures(
        {
            LOST: make_failed_runs(
                shrunk_path=write_plan(tmp_path / "one/9" / SHRUNK_PLAN_FILE, broken), plan=broken
            )
        },
        tmp_path,
    )
    assert (
        not saved_examples(tmp_path, PLAN)
        and saved_examples(tmp_path, broken)
        and saved_examples(tmp_path, PLAN, broken)
    )
    assert not saved_examples(tmp_path, replace(broken, driver=DriverMode.LIVE))
    counter = load_plan({"system": "zookeeper", "workload": "zookeeper-counter"})
    with_bug = replace(
        counter, workload=ComponentSpec("zookeeper-counter", {"bug": "counter-again"})
    )
    save_failures(
        {
            STALE: make_failed_runs(
                shrunk_path=write_plan(tmp_path / "two/9" / SHRUNK_PLAN_FILE, with_bug),
                plan=with_bug,
            )
        },
        tmp_path,
    )
    assert not saved_examples(tmp_path, counter)
    assert saved_examples(tmp_path, with_bug)


def test_failure_with_a_setting_that_fuzz_varies_is_retried(tmp_path: Path) -> None:
    varied = replace(PLAN, system=ComponentSpec("toy", {"timeout": "9s"}))
    path = write_plan(tmp_path / "one/9" / SHRUNK_PLAN_FILE, varied)
    save_failures({LOST: make_failed_runs(shrunk_path=path, plan=varied)}, tmp_path)
    assert saved_examples(tmp_path, PLAN) == [(LOST, path)]


def test_bugs_with_the_same_signature_each_keep_an_example(tmp_path: Path) -> None:
    fixed = write_plan(tmp_path / "one/8" / SHRUNK_PLAN_FILE)
    save_failures({LOST: make_failed_runs(shrunk_path=fixed)}, tmp_path)
    fresh = write_plan(tmp_path / "one/9/plan.yaml")
    save_failures({LOST: make_failed_runs(run_dir=fresh.parent)}, tmp_path, resolved={LOST})
    assert saved_examples(tmp_path, PLAN) == [(LOST, fixed), (LOST, fresh)]
    shrunk = write_plan(tmp_path / "one/9" / SHRUNK_PLAN_FILE)
    save_failures(
        {LOST: make_failed_runs(shrunk_path=shrunk, plan=replace(PLAN, path=fresh))}, tmp_path
    )
    assert saved_examples(tmp_path, PLAN) == [(LOST, shrunk), (LOST, fixed)]


def test_failure_that_the_plan_now_expects_is_not_retried(tmp_path: Path) -> None:
    save_failures(
        {LOST: make_failed_runs(shrunk_path=write_plan(tmp_path / "one/9" / SHRUNK_PLAN_FILE))},
        tmp_path,
    )
    assert not saved_examples(tmp_path, replace(PLAN, expect={"linearizable": "invalid"}))


def test_example_from_before_a_plan_was_corrected_is_not_retried(tmp_path: Path) -> None:
    local = load_plan({"system": "zookeeper", "workload": {"name": "register", "keys": 1}})
    fresh = replace(local, workload=ComponentSpec("register", {"keys": 5, "read_mode": "sync"}))
    save_failures(
        {
            STALE: make_failed_runs(
                shrunk_path=write_plan(tmp_path / "one/9" / SHRUNK_PLAN_FILE, local), plan=local
            )
        },
        tmp_path,
    )
    assert not saved_examples(tmp_path, fresh)
    assert saved_examples(tmp_path, replace(local, workload=ComponentSpec("register", {"keys": 5})))


def test_an_unknown_verdict_leaves_no_example(tmp_path: Path) -> None:
    inconclusive = make_failed_runs(run_dir=write_plan(tmp_path / "one/9/plan.yaml").parent)
    inconclusive.runs = [replace(run, exit_code=2) for run in inconclusive.runs]
    save_failures({LOST: inconclusive}, tmp_path)
    assert not saved_examples(tmp_path, PLAN)


def test_concurrent_campaigns_lose_no_updates(tmp_path: Path) -> None:
    first = make_failed_runs(run_dir=write_plan(tmp_path / "one/8/plan.yaml").parent)
    second = make_failed_runs(day=2)
    for _ in range(2):  # The two campaigns save alternately.
        save_failures({LOST: first}, tmp_path)
        save_failures({LOST: second, STALE: make_failed_runs()}, tmp_path)
        first.runs = first.runs * 2
        second.runs = second.runs * 2
    known = json.loads((tmp_path / FAILURES_FILE).read_text())
    assert known[LOST]["count"] == 4
    assert known[LOST]["examples"][0]["plan"] == "one/8/plan.yaml"


def test_each_system_configuration_has_its_own_example(tmp_path: Path) -> None:
    broken = replace(PLAN, system=ComponentSpec("toy", {"bug": "refuse-all"}))
    save_failures(
        {LOST: make_failed_runs(run_dir=write_plan(tmp_path / "one/8/plan.yaml").parent)}, tmp_path
    )
    save_failures(
        {
            LOST: make_failed_runs(
                run_dir=write_plan(tmp_path / "one/9/plan.yaml", broken).parent, plan=broken
            )
        },
        tmp_path,
    )
    assert saved_examples(tmp_path, PLAN) == [(LOST, tmp_path / "one/8/plan.yaml")]
    assert saved_examples(tmp_path, broken) == [(LOST, tmp_path / "one/9/plan.yaml")]
