"""A search varies a database's spellings and tasks, and the shrinker finds those that matter."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, ok_op
from tests.support.shrinking import shrink_run
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import find_safe_settings
from weaklink.harness.history.history import History
from weaklink.harness.machine.doctor import host_probes
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.base_plans import exclude_missing_features
from weaklink.harness.search.random_plans import generate_plan
from weaklink.harness.search.random_plans.features import (
    get_features,
    list_searched_spellings,
    list_spellings,
    list_used_features,
)
from weaklink.harness.search.search_space import _describe_features, describe_search_space
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.harness.search.shrink.failing_run import FailingRun


def make_plan(fuzz: Any = None, nemesis: Any = (), **options: Any) -> Plan:
    system = {"name": "postgres", **options}
    keys = {"driver": "live", "nodes": 2, "workload": "register", "nemesis": list(nemesis)}
    return load_plan({"system": system, "fuzz": fuzz or {}, **keys})


def list_generated_features(base: Plan, seeds: range) -> set[str]:
    return {name for seed in seeds for name in list_used_features(generate_plan([base], seed))}


@pytest.mark.slow
def test_two_runs_have_every_feature_that_the_plan_allows() -> None:
    base = make_plan({"excluded_features": {"scan": "Slow.", "vacuum": "Slow."}}, version="14")
    resolved = ResolvedPlan(base)
    tasks = getattr(resolved.system.capabilities, "maintenance_tasks")  # noqa: B009
    expected = {*list_searched_spellings(resolved), *tasks} - {"vacuum"}
    assert list_generated_features(base, range(4, 6)) == expected
    assert expected.isdisjoint({"merge", "cluster", "scan"})
    assert list_generated_features(base, range(14)) == expected


@pytest.mark.slow
def test_plan_keeps_its_own_spellings_and_gets_its_own_tasks() -> None:
    base = make_plan(spellings=["merge"], tasks={"mine": "analyze"})
    assert {tuple(list_spellings(generate_plan([base], seed))) for seed in range(4)} == {("merge",)}
    assert "mine" in list_generated_features(base, range(2))


@pytest.mark.parametrize(
    ("installed", "reason"),
    [("14.2", "needs version 15"), ("15.1", None), ("", "depends on the version")],
)
def test_features_that_the_installed_server_may_lack_are_excluded(
    monkeypatch: pytest.MonkeyPatch, installed: str, reason: str | None
) -> None:
    monkeypatch.setattr(host_probes, "find_server_version", lambda programs: installed)
    excluded = exclude_missing_features(make_plan(), is_local=True).fuzz.excluded_features
    assert excluded["merge"].startswith(reason) if reason else not excluded


@pytest.mark.slow
def test_search_lists_what_the_version_lacks() -> None:
    lines = list(describe_search_space([make_plan(version="14")]))
    assert any(line.startswith("  left out (needs version 15): merge") for line in lines)


def test_search_with_own_statements_gives_each_reason_once_and_varies_no_pause() -> None:
    statements = dict.fromkeys(("read", "cas"), "select {key}") | {"write": "select {key}, {value}"}
    base = ResolvedPlan(make_plan(client={"sql": statements}))
    reasons = {feature.conflict for feature in get_features(base.system)} - {""}
    lines = list(_describe_features([base]))
    assert sum(line.startswith("  left out") for line in lines) == len(reasons) > 0
    assert "statement_pause" not in find_safe_settings(base)
    assert "statement_pause" in find_safe_settings(ResolvedPlan(make_plan()))


def test_search_lists_the_tasks_that_only_a_larger_cluster_has() -> None:
    def describe(*sizes: int) -> list[str]:
        keys = {"driver": "live", "nodes": 1, "workload": "set", "fuzz": {"cluster_sizes": sizes}}
        return list(_describe_features([ResolvedPlan(load_plan({"system": "nats", **keys}))]))

    def list_tasks(lines: list[str]) -> set[str]:
        (line,) = (line for line in lines if line.startswith("tasks: "))
        return set(line.removeprefix("tasks: ").split(", "))

    lines = describe(1, 3)
    added = list_tasks(lines) - list_tasks(describe(1))
    assert added
    assert not any(task in line for task in added for line in lines if "left out" in line)


@pytest.mark.parametrize(
    ("keys", "path"),
    [
        ({"version": "14", "spellings": ["merge"]}, "system.spellings.0"),
        ({"spellings": ["scan", "marge"]}, "system.spellings.1"),
        ({"tasks": {"vacuum": "vacuum"}}, "system.tasks.vacuum"),
        ({"client": {"sql": {"read": "select {kye}"}}}, "system.client.sql.read"),
        ({"fuzz": {"excluded_features": {"marge": "No."}}}, "fuzz.excluded_features.marge"),
    ],
)
def test_invalid_feature_gives_one_error(keys: dict[str, Any], path: str) -> None:
    with pytest.raises(PlanError) as caught:
        make_plan(**keys)
    assert [issue.path for issue in caught.value.issues] == [path]


@pytest.mark.slow
@pytest.mark.parametrize("needed", [set(), {"merge"}, {"merge", "wide-rows"}])
def test_shrinker_keeps_only_the_spellings_that_matter(needed: set[str]) -> None:
    attempts = []

    def reproduce(plan: Plan) -> FailingRun | None:
        attempts.append(plan)
        if not needed <= set(list_spellings(plan)):
            return None
        ops = build_history(ok_op(0, 1, 0, "read", 0)).ops
        history = History([ops[0], replace(ops[1], report={"spellings": ["merge", "scan"]})])
        return FailingRun(plan, history, 0, counterexample=frozenset({0}))

    original = reproduce(make_plan(spellings="all"))
    assert original
    best = shrink_run(original, reproduce, lambda: len(attempts) / 120)
    assert set(list_spellings(best.plan)) == needed


def test_rare_file_operation_is_replaced_by_its_kind() -> None:
    plan = make_plan(nemesis=[{"fault": "kill", "trigger": {"creates": "rare"}, "duration": "1s"}])
    event = {"trigger": "n2 renames snap/7.tmp to snap/7.snap", "trigger_time": 10**9}
    values = [event, {"state": "installed", "targets": ["n2"]}]
    rows = [(1000, "nemesis", "info", "kill", {"package": "kill", **value}) for value in values]
    (fault,) = extract_applied_faults(plan, build_history(rows))
    assert fault.options["trigger"] == {"renames": "snap/*.snap", "targets": "n2"}
