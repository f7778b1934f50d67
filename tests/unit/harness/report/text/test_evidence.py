"""The evidence of a run, and the checks that its plan disabled."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
from markdown_it import MarkdownIt
from msgspec.structs import replace

from tests.support.builders.histories import build_history, fault_op
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.cli.summary import format_run_summary
from weaklink.harness.plan.disabled_checks import find_disabled_checks
from weaklink.harness.plan.schema import ComponentSpec, LogRules, Plan, Thresholds
from weaklink.harness.report.text.evidence import collect_evidence, describe_faults
from weaklink.harness.report.text.junit import write_junit_xml
from weaklink.harness.results.outcomes import compare_all_with_expected
from weaklink.harness.results.run_evidence import FaultCount
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

PLAN = Plan("plain", ComponentSpec("raft"), ComponentSpec("set"), nemesis=(ComponentSpec("kill"),))
CHECKS: dict[str, dict[str, Any]] = {
    "invariants": {},
    "faults-applied": {},
    "availability": {"skips_recovery": True},
    "lost-writes": {},
}


def test_brief_fault_has_its_trigger_and_hold() -> None:
    trigger = "n3 syncs raft/snapshots/2-187-1798916090811.tmp/a-file-with-a-long-name.bin"
    invocation = (10, "nemesis", "info", "pause", {"targets": "n3", "trigger": trigger})
    _, completion = fault_op(
        10, "pause", state="installed", targets=["n3"], node_held_for=4_000_000
    )
    evidence = collect_evidence(PLAN, build_history([invocation, completion]), {})
    assert describe_faults(evidence.faults, brief=True) == [
        f"pause n3 x1: when {trigger} (held for 4 ms)"
    ]


def test_evidence_omits_targets_that_a_fault_skipped() -> None:
    invocation = (10, "nemesis", "info", "pause", {"targets": ["n2", "n3"]})
    _, completion = fault_op(10, "pause", state="installed", targets=["n3"])
    evidence = collect_evidence(PLAN, build_history([invocation, completion]), {})
    assert evidence.faults == (FaultCount("pause", "n3", 1, ("n3",)),)


def test_evidence_names_the_maintenance_tasks() -> None:
    tasks = ["vacuum", "reindex", "vacuum"]
    faults = tuple(ComponentSpec("maintenance", {"task": task}) for task in tasks)
    done = {"state": "installed", "targets": ["n1"]}
    reports = [done, done, {"state": "skipped", "reason": "locked"}]
    rows = []
    for number, report in enumerate(reports, 1):
        request = {"package": f"maintenance-{number}", "targets": "one"}
        completion = {"package": request["package"], **report}
        rows += [
            (number, "nemesis", "info", "start-maintenance", value)
            for value in (request, completion)
        ]
    evidence = collect_evidence(replace(PLAN, nemesis=faults), build_history(rows), {})
    assert describe_faults(evidence.faults) == ["maintenance one x2: vacuum; reindex"]
    assert evidence.warnings == {
        "maintenance": "attempts of `vacuum` (1 of 2) failed; the first: locked"
    }


def test_warning_about_a_task_shows_its_most_frequent_error() -> None:
    faults = (ComponentSpec("maintenance", {"task": "migrate"}),)
    reasons = ["n1: lost connection", "n1: column 7 exists", "n2: column 8 exists"]
    rows = []
    for number, reason in enumerate(reasons, 1):
        request = {"package": "maintenance", "targets": "one"}
        completion = {"package": "maintenance", "state": "skipped", "reason": reason}
        rows += [
            (number, "nemesis", "info", "start-maintenance", value)
            for value in (request, completion)
        ]
    evidence = collect_evidence(replace(PLAN, nemesis=faults), build_history(rows), {})
    assert evidence.warnings["maintenance"] == (
        "attempts of `migrate` (3 of 3) failed; 2 times, first at 2 ms: n1: column 7 exists"
    )


def test_default_plan_disables_nothing() -> None:
    assert find_disabled_checks(PLAN, CHECKS) == ()


def check_setting_is_listed(
    changes: dict[str, Any], setting: str, check_turned_off: str | None
) -> None:
    plan = replace(PLAN, **changes)
    assert [item.setting for item in find_disabled_checks(plan, CHECKS)] == [setting]
    results = {name: CheckResult(Verdict.VALID, data=data) for name, data in CHECKS.items()}
    outcomes = compare_all_with_expected(results, plan)
    turned_off = next((name for name in CHECKS if outcomes[name].is_disabled), None)
    assert turned_off == check_turned_off


@pytest.mark.parametrize(
    ("changes", "setting", "check_turned_off"),
    [
        ({"driver_options": {"invariants": False}}, "driver_options.invariants", "invariants"),
        (
            {"thresholds": Thresholds(all_faults_applied=False)},
            "thresholds.all_faults_applied",
            "faults-applied",
        ),
        (
            {"nemesis": (ComponentSpec("corrupt", {"silent_wipe": True}),)},
            "nemesis.0.silent_wipe",
            "availability",
        ),
        ({"thresholds": Thresholds(min_ok_ops=0)}, "thresholds.min_ok_ops", None),
        ({"thresholds": Thresholds(reads_per_node=0)}, "thresholds.reads_per_node", None),
        (
            {"thresholds": Thresholds(min_ok_ops_during_faults=0)},
            "thresholds.min_ok_ops_during_faults",
            None,
        ),
        ({"workload": ComponentSpec("set", {"duplicates": True})}, "workload.duplicates", None),
        ({"workload": ComponentSpec("append", {"allow": ["G1a"]})}, "workload.allow", None),
        ({"logs": LogRules(builtin_patterns=False)}, "logs.builtin_patterns", None),
        (
            {"system": ComponentSpec("services", {"services": {"db": {"logs": {"allow": "x"}}}})},
            "system.services.db.logs.allow",
            None,
        ),
    ],
)
def test_setting_that_weakens_a_check_is_listed(
    changes: dict[str, Any], setting: str, check_turned_off: str | None
) -> None:
    check_setting_is_listed(changes, setting, check_turned_off)


@pytest.mark.slow
def test_disabled_check_is_shown_as_disabled_in_every_output(tmp_path: Path) -> None:
    setting = "driver_options.invariants"
    plan = load_plan(
        {
            "name": "unchecked",
            "system": "raft",
            "workload": "register",
            "time_limit": "1s",
            "rate": 100,
            "driver_options": {"invariants": False},
            "expect": {"linearizable": "invalid"},  # So that the run has a failure report.
        }
    )
    run = run_plan(plan, RunOptions(results_dir=tmp_path))
    assert run.directory and setting in format_run_summary(run, plan)
    saved = json.loads((run.directory / "results.json").read_text())
    assert saved["results"]["invariants"]["is_disabled"]
    assert saved["evidence"]["disabled"][0] == {
        "check": "invariants",
        "setting": setting,
        "part": "",
    }
    assert recheck_run(run.directory).outcomes["invariants"].is_disabled
    failure = json.loads((run.directory / "failure.json").read_text())
    assert failure["evidence"] == saved["evidence"]
    assert not any("invariants" in line for line in failure["ruled_out"])
    assert setting in (run.directory / "report.html").read_text()
    assert setting in MarkdownIt().render((run.directory / "failure.md").read_text())
    assert ">disabled</span>" in (run.directory / "report.html").read_text()
    write_junit_xml(tmp_path / "junit.xml", [run])
    listed = ElementTree.parse(tmp_path / "junit.xml").findall(".//property[@name='disabled']")
    assert setting in listed[0].attrib["value"]
    one_line = format_run_summary(replace(run, exit_code=0, notes=()), replace(plan, test_count=2))
    assert setting in one_line and "\n" not in one_line
