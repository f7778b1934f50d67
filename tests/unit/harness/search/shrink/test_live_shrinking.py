"""The shrinker makes progress within the few runs that a live system allows."""

from __future__ import annotations

import json
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, ok_op
from tests.support.shrinking import make_shrinker, shrink_run
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS, SECOND, parse_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.schema import ComponentSpec, Plan, list_package_names
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.harness.search.shrink.failing_run import FailingRun, make_failing_run
from weaklink.harness.search.shrink.saved_run import choose_time_limit
from weaklink.nemesis.actions import TRIGGER_NODE

BASE = {"system": "raft", "driver": "live", "workload": "register", "time_limit": "62s"}
OVERHEAD_S = 15  # Of each run.
SEARCH_TIME_S = 1000  # About half is for the size, which is some twenty short runs.


def fake_run(plan: Plan, culprits: set[int], *, is_latent: bool) -> FailingRun | None:
    """Return a run that fails if it has all `culprits`, which are the delays of faults in ms."""
    rows = [ok_op(ms, ms + 1, 0, "read", 0) for ms in range(0, plan.time_limit // MS, 500)]
    culprit_ends = []
    for package, fault in zip(list_package_names(plan), plan.nemesis, strict=True):
        start = parse_duration(fault.options["at"])
        end = start + parse_duration(fault.options["duration"])
        for time, state in ((start, "installed"), (end, "healed")):
            report = {"package": package, "state": state, "targets": [fault.options["targets"]]}
            values = ({"package": package}, report)
            rows.append([(time / MS, "nemesis", "info", "packet", value) for value in values])
        if parse_duration(fault.options.get("delay", 0)) // MS in culprits:
            culprit_ends.append(end)
    if len(culprit_ends) < len(culprits):
        return None
    failure_time = None if is_latent else max(culprit_ends, default=40 * SECOND)
    return FailingRun(plan, build_history(*rows), len(plan.nemesis), failure_time)


@pytest.mark.parametrize(
    ("culprits", "is_latent", "max_faults"),
    [({14}, False, 1), ({13, 14}, False, 2), (set(), False, 0), ({4}, True, 5), ({19}, True, 1)],
)
def test_twenty_faults_are_narrowed_down_in_few_runs(
    culprits: set[int], is_latent: bool, max_faults: int
) -> None:
    fault = {"fault": "packet", "targets": "n1", "duration": "1s"}
    faults = [{**fault, "at": f"{3 * n}s", "delay": f"{n}ms"} for n in range(1, 21)]
    original = fake_run(load_plan({**BASE, "nemesis": faults}), culprits, is_latent=is_latent)
    assert original
    durations_s = []

    def reproduce(plan: Plan) -> FailingRun | None:
        durations_s.append(OVERHEAD_S + plan.time_limit / SECOND)
        return fake_run(plan, culprits, is_latent=is_latent)

    best = shrink_run(original, reproduce, lambda: sum(durations_s) / SEARCH_TIME_S)
    assert best.fault_count <= max_faults
    assert best.plan.time_limit <= 20 * SECOND


@pytest.mark.parametrize(
    ("code", "last_fault_s"), [(ErrorCode.NODE_CRASHED, 30), (FindingCode.OUTAGE_TOO_LONG, 60)]
)
def test_faults_after_a_crash_are_dropped_but_not_those_during_an_outage(
    code: str, last_fault_s: int
) -> None:
    fault = {"fault": "packet", "targets": "n1", "duration": "1s"}
    faults = [{**fault, "at": f"{3 * n}s", "delay": f"{n}ms"} for n in range(1, 21)]
    recorded = fake_run(load_plan({**BASE, "nemesis": faults}), set(), is_latent=True)
    assert recorded
    result = CheckResult.invalid(Finding(code, "", details={"time_ns": 31 * SECOND}))
    tried: list[Plan] = []
    original = make_failing_run(recorded.plan, recorded.history, result, None)
    shrink_run(original, tried.append, lambda: len(tried))
    delays = [parse_duration(fault.options["delay"]) for fault in tried[0].nemesis]
    assert 3 * max(delays) // MS == last_fault_s


@pytest.mark.parametrize(("every", "is_burst"), [("400ms", True), ("5s", False)])
def test_burst_of_requests_keeps_its_schedule(every: str, is_burst: bool) -> None:
    task = {"fault": "maintenance", "task": "compact", "targets": "n2"}
    schedule = {"at": "2s", "every": every, "until": "9s"}
    plan = load_plan({**BASE, "system": "etcd", "nemesis": [task | schedule]})
    request = {"targets": "n2"}  # The only fault of a plan records no package.
    report = {"fault": "maintenance", "state": "skipped", "is_unconfirmed": True}
    rows = [(7000, "nemesis", "info", "start-maintenance", value) for value in (request, report)]
    [fault] = extract_applied_faults(plan, build_history(rows))
    assert (fault == plan.nemesis[0]) == is_burst
    assert extract_applied_faults(plan, build_history()) == ()


def test_many_attempts_rarely_replace_a_reliable_plan_with_a_flaky_one() -> None:
    original_plan = load_plan(BASE)
    reliable = replace(original_plan, time_limit=5 * SECOND)
    flaky = replace(original_plan, time_limit=SECOND)
    original = fake_run(original_plan, set(), is_latent=True)
    assert original
    rng = Random(0)

    def reproduce(plan: Plan) -> FailingRun | None:
        fails = plan is not flaky or rng.random() < 0.2
        return fake_run(plan, set(), is_latent=True) if fails else None

    flaky_results = 0
    for _ in range(100):
        shrinker = make_shrinker(original, reproduce)
        assert shrinker.try_plans(replace(original_plan, time_limit=9 * SECOND))
        assert shrinker.try_plans(reliable)
        if shrinker.try_plans(*[flaky] * 30):
            flaky_results += 1
    assert flaky_results <= 10  # If two failures in three runs sufficed, it would be about 90.


def test_faster_live_run_with_fewer_faults_is_smaller() -> None:
    fault = {"fault": "packet", "targets": "n1", "duration": "1s"}
    faults = [{**fault, "at": f"{3 * n}s", "delay": f"{n}ms"} for n in range(1, 21)]
    for driver, is_accepted in (("live", True), ("sim", False)):
        plan = load_plan({**BASE, "driver": driver, "nemesis": faults})
        original = fake_run(plan, set(), is_latent=True)
        assert original
        assert original.can_shrink_to(2, original.op_count + 1) == is_accepted
        assert not original.can_shrink_to(21, 1)


@pytest.mark.parametrize("needs_uptime", [False, True])
def test_damage_is_narrowed_to_one_node_and_the_restart_that_wrote_its_file(
    needs_uptime: bool,
) -> None:
    schedule = [(3, "pause"), (6, "kill"), (12, "kill"), (27, "corrupt-file"), (55, "pause")]
    faults = [
        {"fault": name, "targets": node, "at": f"{at}s", "duration": "1s"}
        for at, name in schedule
        for node in ("n1", "n2")
    ]
    needed = {("kill", "n2", 12 * SECOND), ("corrupt-file", "n2", 27 * SECOND)}
    durations_s = []

    def list_faults(plan: Plan) -> set[tuple[str, str, int]]:
        return {
            (fault.name, fault.options["targets"], parse_duration(fault.options["at"]))
            for fault in plan.nemesis
        }

    def reproduce(plan: Plan) -> FailingRun | None:
        has_uptime = plan.time_limit > 60 * SECOND or not needs_uptime
        fails = has_uptime and needed <= list_faults(plan)
        durations_s.append(OVERHEAD_S + plan.time_limit / SECOND)
        return fake_run(plan, set(), is_latent=True) if fails else None

    original = reproduce(load_plan({**BASE, "system": "etcd", "nodes": 5, "nemesis": faults}))
    assert original
    durations_s.clear()
    best = shrink_run(original, reproduce, lambda: sum(durations_s) / SEARCH_TIME_S)
    assert needed <= list_faults(best.plan)
    assert best.fault_count <= (4 if needs_uptime else 2)
    assert best.plan.time_limit == (62 if needs_uptime else 31) * SECOND


@pytest.mark.parametrize(("driver", "time_limit_s"), [("sim", 60), ("live", 600)])
def test_default_time_limit_allows_several_runs(
    driver: str, time_limit_s: int, tmp_path: Path
) -> None:
    (tmp_path / "plan.yaml").write_text(json.dumps({**BASE, "driver": driver}))
    assert choose_time_limit(tmp_path) == time_limit_s * SECOND


def test_live_fault_keeps_its_trigger_and_follows_the_triggering_node() -> None:
    fired = {"fault": "kill", "trigger": "logs snapshot", "duration": "1s"}
    never_fired = {"fault": "pause", "trigger": "logs compaction", "duration": "1s"}
    plan = load_plan({**BASE, "system": "etcd", "nemesis": [fired, never_fired]})
    request = {"package": list_package_names(plan)[0], "trigger_time": 9 * SECOND}
    report = {**request, "state": "installed", "targets": ["n2"]}
    history = build_history(
        [(9000, "nemesis", "info", "kill", value) for value in (request, report)]
    )
    (fault,) = extract_applied_faults(plan, history)
    assert fault.options["trigger"] == "logs snapshot"
    assert fault.options["targets"] == TRIGGER_NODE
    assert parse_duration(fault.options["not_before"]) == 8500 * MS


@pytest.mark.parametrize("was_sent", [True, False])
def test_interrupted_task_is_kept(was_sent: bool) -> None:
    task = {"fault": "maintenance", "task": "compact", "targets": "n2", "every": "2s"}
    plan = load_plan({**BASE, "system": "etcd", "nemesis": [task]})
    request = {"package": list_package_names(plan)[0], "targets": "n2"}
    report = {**request, "targets": [], "state": "skipped", "is_unconfirmed": was_sent}
    rows = [(2000, "nemesis", "info", "start-maintenance", value) for value in (request, report)]
    options = [fault.options for fault in extract_applied_faults(plan, build_history(rows))]
    kept = {"task": "compact", "targets": "n2", "at": "2s", "duration": "1ms"}
    assert options == ([kept] if was_sent else [])


def extract_unhealed_fault(fault: dict[str, str], f: str, **fields: Any) -> ComponentSpec:
    plan = load_plan({**BASE, "system": "etcd", "nemesis": [{**fault, "at": "2s"}]})
    request = {"package": list_package_names(plan)[0]}
    report = {**request, "targets": ["n1"], "state": "installed", **fields}
    rows = [(2000, "nemesis", "info", f, value) for value in (request, report)]
    [applied] = extract_applied_faults(plan, build_history(rows, ok_op(0, 60_000, 0, "read", 0)))
    return applied


@pytest.mark.parametrize(
    ("files", "damaged", "narrowed"),
    [
        ("*", "member/wal/07-01.wal", "member/wal/*.wal"),
        ("*.wal", "member/wal/07-01.wal", "member/wal/*.wal"),
        ("07*.wal", "member/wal/07-01.wal", "07*.wal"),
        ("log.*", "data/log.100000001", "data/log.*"),
        ("*", "msgs/3.blk", "msgs/3.blk"),
        ("binlog.*", "mysql/binlog.000002", "mysql/binlog.000002"),
        ("*", "snapshots/snap.3.4521", "snapshots/snap.*"),
        ("*", "tmp/x7Qz", "tmp/*"),
    ],
)
def test_damage_is_narrowed_to_the_part_of_the_path_that_recurs(
    files: str, damaged: str, narrowed: str
) -> None:
    evidence = {"damaged": 1, "n1": {"file": damaged}}
    fault = {"fault": "corrupt-file", "files": files}
    applied = extract_unhealed_fault(fault, "corrupt-file", evidence=evidence)
    assert applied.options["files"] == narrowed


@pytest.mark.parametrize(("name", "duration"), [("transfer", "1ms"), ("partition", "58s")])
def test_only_a_lasting_fault_extends_to_the_end_of_the_run(name: str, duration: str) -> None:
    assert extract_unhealed_fault({"fault": name}, f"start-{name}").options["duration"] == duration


def test_triggered_step_of_a_chain_gets_a_duration() -> None:
    first = {"fault": "pause", "label": "first", "at": "1s"}
    second = {"fault": "kill", "follows": "first", "trigger": "leader"}
    plan = load_plan({**BASE, "nemesis": [first, second]})
    request = {"package": list_package_names(plan)[1], "trigger_time": 2 * SECOND}
    report = {**request, "targets": ["n1"], "state": "installed"}
    rows = [(2000, "nemesis", "info", "kill", value) for value in (request, report)]
    [fault] = extract_applied_faults(plan, build_history(rows, ok_op(0, 5000, 0, "read", 0)))
    assert fault.options["duration"] == "3s"
