"""The evidence of a run covers custom operations and properties."""

from __future__ import annotations

from typing import Any

import pytest

from apps.tests.unit.services.checkers.test_evidence import ORDER, PROPERTY, make_plan
from tests.support.builders.histories import build_history, fault_op, ok_op, pending_op
from tests.support.paths import ROOT
from tests.unit.checker.run.test_faults_applied import partition_events
from tests.unit.checker.run.test_thresholds import failed_op
from tests.unit.harness.report.text.test_evidence import check_setting_is_listed
from weaklink.apps.plan_sections import ApplicationSection
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness.analysis.operation_counts import OperationCounts
from weaklink.harness.cli.summary import format_checks
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.report.text.evidence import collect_evidence
from weaklink.harness.results.outcomes import compare_all_with_expected
from weaklink.harness.results.run_evidence import FaultCount


def test_evidence_counts_operations_and_faults_and_quotes_the_checks() -> None:
    plan = make_plan(
        nemesis=[
            {"fault": "kill", "targets": "api.one"},
            {"fault": "partition", "links": [["api1", "api2"]]},
        ]
    )
    kills = [
        fault_op(time, f, fault="kill", package="kill", state=state, targets=[node])
        for start, node in ((30, "api1"), (50, "api2"))
        for time, f, state in ((start, "kill", "installed"), (start + 10, "start", "healed"))
    ]
    history = build_history(
        partition_events(10, 20, dropped=1),
        *kills,
        ok_op(0, 1, 0, "order", {}),
        ok_op(5, 12, 0, "order", {}),
        ok_op(15, 25, 0, "order", {}),
        failed_op(44, 45, 0, "order", "status-409"),
        pending_op(70, 0, "order", {}),
    )
    recovery = {"evidence": "after 7 s", "recovery_ns": 7, "warning": "late"}
    results = {
        PROPERTY["name"]: CheckResult(Verdict.VALID, data={"evidence": "evaluated 14 times"}),
        "availability": CheckResult(Verdict.VALID, data=recovery),
    }
    outcomes = compare_all_with_expected(results, plan)
    evidence = collect_evidence(plan, history, outcomes)
    assert evidence.operations == {"order": OperationCounts(3, 1, 1, 1, 2)}
    assert evidence.faults == (
        FaultCount("partition", "api1<->api2", 1, ("n1",)),
        FaultCount("kill", "api", 2, ("api1", "api2")),
    )
    assert (evidence.recovery_ns, evidence.warnings) == (7, {"availability": "late"})
    assert format_checks(outcomes, evidence) == [
        "operations  order: 3 ok (1 during faults), 1 failed, 1 unknown",
        "faults      partition api1<->api2 x1: n1",
        "            kill api x2: api1; api2",
        "properties  no debt: evaluated 14 times",
        "recovery    after 7 s",
        "warning     availability: late",
    ]


@pytest.mark.parametrize(
    ("changes", "setting"),
    [
        (
            {
                "workload": ComponentSpec(
                    "operations", {"operations": {"a": ORDER | {"min_ok_ops": 0}}}
                )
            },
            "workload.operations.a.min_ok_ops",
        ),
        (
            {
                "sections": (
                    ApplicationSection(
                        properties=({"name": "p", "eventually": {"ignore_others": True}},)
                    ),
                )
            },
            "properties.0.eventually.ignore_others",
        ),
    ],
)
def test_option_that_weakens_a_check_is_listed(changes: dict[str, Any], setting: str) -> None:
    check_setting_is_listed(changes, setting, check_turned_off=None)


def test_only_the_plans_properties_are_marked_as_properties() -> None:
    plan = read_plan(ROOT / "apps/docs/examples/shop.yaml")
    names = ["no order is charged twice", "my own checker"]
    checked = compare_all_with_expected(dict.fromkeys(names, CheckResult(Verdict.VALID)), plan)
    assert [checked[name].is_property for name in names] == [True, False]
