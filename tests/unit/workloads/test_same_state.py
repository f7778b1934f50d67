"""The workload `same-state`, on a simulated store with seeded defects."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.fakes.journaled_store import JournaledStore
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.properties.same_state import SameStateChecker
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_built_plan, load_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import observation
from weaklink.harness.interfaces.same_state import DIFFERENCE_F
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.workloads.same_state.entries import Copies, split_dump, split_states
from weaklink.workloads.same_state.shrinking import shrink_case

STORE = f"{JournaledStore.__module__}:{JournaledStore.__name__}"
CRASH = {"episode": "crash", "fault": "kill", "targets": "n1", "duration": "100ms"}
FIRST = 730_000_001
SECOND = 730_000_002


def push(value: int, key: str = "a{case}") -> dict[str, Any]:
    return {"f": "push", "key": key, "value": value}


SEAL = {"f": "seal", "key": "a{case}"}
REQUESTS = [push(1), push(2), {"f": "noop"}, push(3, "b{case}"), push(4), SEAL, push(5)]


def make_plan(**changes: Any) -> dict[str, Any]:
    return {
        "system": {"name": STORE},
        "workload": {"name": "same-state", "requests": REQUESTS},
        "nodes": 2,
        "nemesis": [CRASH],
        "time_limit": "1ms",
        "rate": 20,
        "thresholds": {"min_ok_ops_during_faults": 0},
        **changes,
    }


def check(system: dict[str, Any], **changes: Any) -> CheckOutcome:
    plan = load_plan(make_plan(system={"name": STORE, **system}, **changes))
    return run_plan(plan, RunOptions()).results["same-state"]


def list_causes(outcome: CheckOutcome) -> dict[tuple[Any, Any], list[tuple[str, Any]]]:
    return {
        (finding.identity["part"], finding.identity.get("request")): [
            (request["f"], request["value"]) for request in finding.details["requests"]
        ]
        for finding in outcome.findings
    }


@pytest.mark.parametrize("lag_ms", [0, 800])
def test_correct_store_passes_even_if_all_replicas_lag(lag_ms: int) -> None:
    outcome = check({"lag_ms": lag_ms})
    assert outcome.verdict == "valid"
    assert outcome.data["across_episodes"] == outcome.data["across_replicas"] > 10


def test_loss_at_a_restart_is_shrunk_to_the_requests_that_cause_it() -> None:
    outcome = check({"defects": ["replay"]}, nodes=1)
    assert list_causes(outcome) == {("a{case}", "seal"): [("push", 2), ("seal", None)]}
    assert outcome.data["differing"] > 1


@pytest.mark.slow
def test_two_defects_are_two_findings(seeds: Seeds) -> None:
    for seed in seeds(2):
        outcome = check({"defects": ["replay", "replicate"]}, seed=seed, time_limit="15s")
        assert list_causes(outcome) == {
            ("b{case}", "push"): [("push", 3)],
            ("a{case}", "seal"): [("push", 2), ("seal", None)],
        }


@pytest.mark.slow
def test_known_cause_does_not_hide_a_second_one_in_the_same_data(seeds: Seeds) -> None:
    # The second defect needs a `push` too, and most cases that show it also have the first.
    requests = [push(3), push(1), push(3), push(2), push(3), SEAL]
    workload = {"name": "same-state", "requests": requests}
    for seed in seeds(3):
        outcome = check({"defects": ["replay", "replicate"]}, workload=workload, seed=seed)
        assert set(list_causes(outcome)) == {("a{case}", "push"), ("a{case}", "seal")}


def test_replicas_are_compared_without_any_fault() -> None:
    outcome = check({"defects": ["replicate"]}, nemesis=[])
    assert list_causes(outcome) == {("b{case}", "push"): [("push", 3)]}


@pytest.mark.parametrize("faults", [[CRASH], []])
def test_run_ends_once_its_rounds_compare_nothing(faults: list[Any]) -> None:
    outcome = check({"defects": ["opaque"]}, time_limit="1m", nemesis=faults)
    assert (outcome.verdict, outcome.data["rounds"]) == ("unknown", 2)


def test_case_with_a_request_that_may_still_take_effect_is_not_compared() -> None:
    workload = {"name": "same-state", "requests": [push(1), push(2), push(9), push(4)]}
    outcome = check({"defects": ["late"]}, workload=workload)
    assert outcome.verdict == "valid"
    assert 0 < outcome.data["across_episodes"] < outcome.data["cases"]


@pytest.mark.parametrize(
    ("system", "changes"), [({"defects": ["opaque"]}, {}), ({}, {"nodes": 1, "nemesis": []})]
)
def test_run_that_compares_nothing_is_unknown(system: Any, changes: Any) -> None:
    (finding,) = check(system, **changes).findings
    assert finding.code == "state-not-compared"


@pytest.mark.parametrize(
    ("changes", "path"),
    [
        ({"nemesis": ["kill"]}, "nemesis"),
        ({"workload": "same-state"}, "workload"),
        ({"workload": {"name": "same-state", "requests": [push(1, "a")]}}, "workload.requests"),
        (
            {"workload": {"name": "same-state", "requests": [push(1, "a1{case}")]}},
            "workload.requests.0",
        ),
        (
            {"workload": {"name": "same-state", "requests": [{**push(1, "a"), "value": "{case}"}]}},
            "workload.requests.0.key",
        ),
        (
            {
                "system": "redis",
                "driver": "live",
                "workload": {
                    "name": "same-state",
                    "requests": [{"f": "command", "value": "{case}"}],
                },
            },
            "workload.requests.0.value",
        ),
    ],
)
def test_invalid_plan_gets_one_error_at_its_place(changes: Any, path: str) -> None:
    with pytest.raises(PlanError) as error:
        load_built_plan(make_plan(**changes))
    assert [issue.path for issue in error.value.issues] == [path]


def test_requests_in_a_file_become_part_of_the_plan(tmp_path: Path) -> None:
    (tmp_path / "plan.yaml").write_text("system: raft\nworkload: requests.yaml\n")
    requests = tmp_path / "requests.yaml"
    requests.write_text('name: same-state\nrequests:\n  - {f: write, key: "k{case}", value: 1}\n')
    plan = load_plan(tmp_path / "plan.yaml")
    assert plan.workload.options["requests"] == [{"f": "write", "key": "k{case}", "value": 1}]

    requests.write_text("name: same-state\nrequests:\n  - {f: write, kye: 1}\n")
    with pytest.raises(PlanError, match=r"requests\.yaml:3"):
        load_plan(tmp_path / "plan.yaml")


def test_difference_without_a_cause_is_reported_beside_one_with_a_cause() -> None:
    common = {"path": "a", "part": "a", "node": "n2", "reference": "n1", "expected": 1, "actual": 2}
    differences = [common, {**common, "cause": "seal"}]
    history = History([observation(DIFFERENCE_F, difference) for difference in differences])
    result = SameStateChecker().check(history, UnlimitedBudget())
    assert [finding.identity.get("request") for finding in result.findings] == ["seal", None]


def test_entries_of_a_case_do_not_depend_on_those_of_others() -> None:
    own = {"id": FIRST, "items": [1]}
    alone = split_dump({"rows": [own], "last": FIRST}, [FIRST])
    others = [{"id": SECOND}, own, {"id": 5, "time": f"1{FIRST}"}]
    assert split_dump({"rows": others, "last": SECOND}, [FIRST]) == alone
    assert alone == {FIRST: {"rows": [own]}}


def test_case_may_move_between_shards() -> None:
    def split(first: dict[str, int], second: dict[str, int]) -> object:
        states = {"n1": NodeState([], first, "1", "a"), "n2": NodeState([], second, "2", "b")}
        return split_states(states, [FIRST])

    assert split({f"k{FIRST}": 1}, {}) == split({}, {f"k{FIRST}": 1}) != split({}, {})


@pytest.mark.parametrize("group", ["a", "b"])
def test_entries_at_one_path_are_compared_in_every_shard(group: str) -> None:
    def split(value: str) -> Copies:
        states = {
            "n1": NodeState([], {"rows": [[FIRST, "a"]]}, "a", "a"),
            "n2": NodeState([], {"rows": [[FIRST, "b"]]}, "b", "b"),
            "n3": NodeState([], {"rows": [[FIRST, value]]}, value, group),
        }
        return split_states(states, [FIRST])

    agreeing = split(group)
    assert agreeing["n1"] == agreeing["n2"] == agreeing["n3"]
    assert split("wrong")["n3"] != agreeing["n3"]


def shrink(
    case: tuple[int, ...], fails: Callable[[tuple[int, ...]], bool]
) -> tuple[tuple[int, ...], bool, int]:
    """Return the shortest failing case, whether it is said to be minimal, and the steps taken."""
    steps = shrink_case(case)
    candidates = next(steps)
    for count in range(1, 100):
        failing = [position for position, each in enumerate(candidates) if fails(each)]
        case = min([case, *(candidates[position] for position in failing)], key=len)
        try:
            candidates = steps.send(failing)
        except StopIteration as stop:
            return case, stop.value, count
    raise AssertionError("shrinking does not end")


def test_no_request_of_a_shrunk_case_can_be_left_out(seeds: Seeds) -> None:
    for seed in seeds(50):
        rng = Random(seed)
        case = tuple(range(rng.choice((3, 20, 300))))
        # Any member of each set will do.
        needs = [set(rng.sample(case, rng.randint(1, 3))) for _ in range(rng.randint(1, 3))]

        def fails(candidate: tuple[int, ...], needs: list[set[int]] = needs) -> bool:
            return all(need.intersection(candidate) for need in needs)

        shrunk, is_minimal, _ = shrink(case, fails)
        assert is_minimal
        assert not any(fails(shrunk[:i] + shrunk[i + 1 :]) for i in range(len(shrunk)))


def test_independent_requests_are_removed_in_three_steps() -> None:
    assert shrink(tuple(range(20)), {3, 11, 12}.issubset) == ((3, 11, 12), True, 3)


def test_case_that_does_not_fail_again_is_not_called_minimal() -> None:
    assert shrink((1, 2), lambda case: False) == ((1, 2), False, 1)
