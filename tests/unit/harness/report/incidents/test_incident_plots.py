"""A failure without a proof has one picture, which names its node and has the evidence."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import MS, build_history, fault_op, ok_op
from tests.support.fakes.failing_store import FailingStore
from tests.support.fakes.journaled_store import JournaledStore
from tests.support.figure_geometry import find_layout_flaws, list_texts, record_figures
from tests.support.run_page import HOSTILE_TEXT
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.findings import Finding
from weaklink.checker.run.convergence import ConvergenceChecker
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.state_machine import make_node_state
from weaklink.harness.recording.recording import (
    MessageOutcome,
    MessageRecord,
    Recording,
    StateRecord,
    StepRecord,
)
from weaklink.harness.report import write_results_index
from weaklink.harness.report.fault_bands import list_background_bands
from weaklink.harness.report.incidents.incident import Incident
from weaklink.harness.report.incidents.records import load_run_records
from weaklink.harness.report.incidents.selection import describe_incident
from weaklink.harness.report.plots.incident import plot_incident
from weaklink.harness.results.run_directory import find_first_plot
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan


def make_plan(defect: str, node: str, **keys: Any) -> dict[str, Any]:
    return {
        "system": {"name": f"{FailingStore.__module__}:FailingStore", "defect": defect},
        "workload": {"name": "register", "keys": 2},
        "nemesis": [{"fault": "kill", "targets": node, "at": "300ms", "duration": "100ms"}],
        "time_limit": "1s",
        "rate": 40,
        "seed": 1,
        **keys,
    }


def draw_failure(results_dir: Path, plan: dict[str, Any]) -> tuple[str, str]:
    """Run a plan, and return the name and the text of the picture on its card."""
    with record_figures() as figures:
        result = run_plan(load_plan(plan), RunOptions(results_dir=results_dir))
    assert result.directory and not [note for note in result.notes if "report" in note.code]
    plot = find_first_plot(result.directory)
    assert plot
    assert f"anomalies/{plot.stem}." in write_results_index(results_dir).read_text()
    assert find_layout_flaws(figures[0]) == []
    return plot.stem, " ".join(list_texts(figures[0]))


@pytest.mark.slow
@pytest.mark.parametrize("driver", ["sim", pytest.param("live", marks=pytest.mark.live)])
def test_crash_shows_the_restart_and_the_exception(tmp_path: Path, driver: str) -> None:
    name, text = draw_failure(tmp_path, make_plan("crash", "n2", driver=driver))
    assert name == "crash"
    assert "n2 exits: KeyError" in text and "kill n2" in text and "no such peer" in text
    assert driver == "live" or "n2: gets Copy(" in text


@pytest.mark.slow
def test_outage_shows_the_messages_that_got_no_answer(tmp_path: Path) -> None:
    name, text = draw_failure(tmp_path, make_plan("deaf", "n1", recovery_time="5s"))
    assert name == "outage"
    assert "no requests were served" in text and "n1 was leader" in text
    assert "clients → n1" in text and "n1 → clients" not in text


@pytest.mark.slow
def test_difference_after_an_episode_names_the_replica(tmp_path: Path) -> None:
    episode = {"episode": "crash", "fault": "kill", "targets": "n3", "duration": "100ms"}
    name, text = draw_failure(tmp_path, make_plan("deaf", "n3", nemesis=[episode]))
    assert name == "replica-states"
    assert "n3 ended with other data than n1 and n2" in text
    assert "found after the episode crash n3" in text and "absent" in text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("defect", "nodes", "expected"),
    [("replay", 1, ["n1 changed", "seal"]), ("replicate", 2, ["n2 has another", "push"])],
)
def test_state_difference_shows_its_requests(
    tmp_path: Path, defect: str, nodes: int, expected: list[str]
) -> None:
    pushes = [{"f": "push", "key": "a{case}", "value": value} for value in (3, 2)]
    plan = {
        "system": {"name": f"{JournaledStore.__module__}:JournaledStore", "defects": [defect]},
        "workload": {"name": "same-state", "requests": [*pushes, {"f": "seal", "key": "a{case}"}]},
        "nodes": nodes,
        "nemesis": [{"episode": "crash", "fault": "kill", "targets": "n1", "duration": "100ms"}],
        "time_limit": "1ms",
        "rate": 20,
        "seed": 1,
    }
    name, text = draw_failure(tmp_path, plan)
    assert name == "replica-states"
    assert all(phrase in text for phrase in expected), text


@pytest.mark.slow
def test_forbidden_line_is_quoted(tmp_path: Path) -> None:
    name, text = draw_failure(tmp_path, make_plan("", "n2", logs={"forbid": ["kill unsent"]}))
    assert name == "nodes"
    assert "n2 reported this" in text and "kill unsent=" in text


def describe_sets(tmp_path: Path, sets: dict[str, list[int]]) -> Incident:
    adds = [ok_op(10 * item, 10 * item + 1, 0, "add", item, key=1, node="n1") for item in (1, 2, 3)]
    history = build_history(*adds)
    history.node_states = {node: make_node_state([], {"s": items}) for node, items in sets.items()}
    result = ConvergenceChecker().check(history, UnlimitedBudget())
    return describe_incident("convergence", result, load_run_records(tmp_path, history))


def test_only_a_minority_is_blamed_for_a_difference(tmp_path: Path) -> None:
    assert describe_sets(tmp_path, {"n1": [1, 2, 3], "n2": [1, 3], "n3": [1, 2, 3]}).nodes == ["n2"]
    assert describe_sets(tmp_path, {"n1": [1, 2, 3], "n2": [1, 3]}).nodes == []


def test_addition_that_a_replica_lacks_is_marked(tmp_path: Path) -> None:
    marks = describe_sets(tmp_path, {"n1": [1, 2, 3], "n2": [1, 3]}).marks
    assert [(mark.node, mark.start) for mark in marks if not mark.is_wrong] == [("n1", 21 * MS)]


def describe_recorded(tmp_path: Path, check: str, code: str, **recorded: Any) -> Incident:
    """Describe a failure at 9 ms, in two chains of two nodes."""
    history = build_history(ok_op(0, 9, 0, "write", 1, node="n1"))
    groups = {"n1": "a", "n2": "a", "n3": "b", "n4": "b"}
    history.node_states = {
        node: replace(make_node_state([], {}), group=group) for node, group in groups.items()
    }
    recording = Recording(nodes=tuple(groups), windows=((0, 9 * MS),), **recorded)
    records = replace(load_run_records(tmp_path, history), recording=recording)
    finding = Finding(code, "it failed", details={"node": "n1", "time_ns": 9 * MS})
    return describe_incident(check, CheckResult.invalid(finding), records)


def test_stall_shows_the_lag_within_a_chain_and_its_messages_first(tmp_path: Path) -> None:
    ends = {"n1": "282", "n2": "233 (term 2)", "n3": "5", "n4": "5"}
    states = [StateRecord(0, node, {"last entry": end}) for node, end in ends.items()]
    sent = [*((node, "n1", "Heartbeat") for node in ("n2", "n3", "n4")), ("n1", "n2", "Update")]
    messages = [MessageRecord(*row, "", 9 * MS, MessageOutcome.DELIVERED) for row in sent]
    nodes, traffic = describe_recorded(
        tmp_path, "liveness", "cluster-stalled", states=states, messages=messages
    ).tables
    lags = {row[0].text: row[2].text for row in nodes.rows if row[2].text}
    assert lags == {"n2": "ends at entry 233,\nn1 at 282"}
    assert [row[-1].text for row in traffic.rows] == ["Update()", "Heartbeat()"]


def test_crash_shows_its_causes_instead_of_idle_steps(tmp_path: Path) -> None:
    idle = [StepRecord(time * MS, "n1", "idles") for time in range(2, 9)]
    steps = [StepRecord(MS, "n2", "asks", rank=2), *idle, StepRecord(9 * MS, "n1", "dies", rank=1)]
    table = describe_recorded(tmp_path, "node-crashes", "node-crashed", steps=steps).tables[0]
    assert [tuple(row[1]) for row in table.rows] == [("n2: asks", False), ("n1: dies", True)]


def make_random_failure(rng: Random) -> tuple[History, str, CheckResult]:
    prefix = rng.choice(["n", "n", "postgres-standby-in-frankfurt-"])
    nodes = [f"{prefix}{number}" for number in range(1, rng.choice([2, 3, 7, 15]) + 1)]
    end = rng.choice([200, 9_000, 3_600_000])
    times = sorted(rng.sample(range(0, end, 2), 2 * rng.choice([0, 1, 3, 30])))
    rows = [ok_op(end, end + 1, 0, "write", 1, key="k0", node=nodes[0])]
    for start, stop in zip(times[::2], times[1::2], strict=True):
        inject, heal = rng.choice([("kill", "start"), ("pause", "resume")])
        targets = rng.sample(nodes, 2)
        rows += [fault_op(start, inject, targets=targets), fault_op(stop, heal, targets=targets)]
    for time in rng.sample(range(end), rng.choice([0, 5, 100])):
        role = [rng.choice(["leader", "follower"]), time]
        rows.append([(time, "watch", "info", "role", role, {"node": rng.choice(nodes)})])
    history = build_history(*rows)

    values = [1, 2, HOSTILE_TEXT, "a value of a few words", list(range(30)), list(range(20))]
    keys = [f"{rng.choice(['k', '/orders/locks/lock-000000'])}{number}" for number in range(20)]
    history.node_states = {
        node: make_node_state([], {key: rng.choice(values) for key in keys}) for node in nodes[:7]
    }
    details = {"node": nodes[0], "nodes": nodes[:2], "time_ns": rng.randrange(end) * MS}
    details["log_tail"] = f"{HOSTILE_TEXT}\n\tat {'a.b.' * 60}"
    crash = Finding("node-crashed", HOSTILE_TEXT, details=details)
    failures = {
        "convergence": ConvergenceChecker().check(history, UnlimitedBudget()),
        "node-crashes": CheckResult.invalid(crash),
        "availability": CheckResult.invalid(replace(crash, code="node-stopped-serving")),
        "invariants": CheckResult.invalid(replace(crash, code="timer-livelock")),
    }
    return history, *rng.choice(list(failures.items()))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(16))
def test_no_text_is_cut_or_overlapped(tmp_path: Path, seed: int) -> None:
    history, check, result = make_random_failure(Random(seed))
    records = load_run_records(tmp_path, history)
    incident = describe_incident(check, result, records)
    bands = list_background_bands(history)
    with record_figures() as figures:
        plot_incident(tmp_path / "plot.svg", incident, records, bands, png=False)
    assert find_layout_flaws(figures[0]) == []
