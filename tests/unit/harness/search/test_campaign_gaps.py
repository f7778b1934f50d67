"""The unknown runs that `fuzz` tolerates."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, ok_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.findings import Finding
from weaklink.checker.run.stats import StatsChecker
from weaklink.harness.analysis.operation_counts import OperationCounts
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.results.outcomes import compare_with_expected
from weaklink.harness.results.run_evidence import RunEvidence
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.search.campaign_gaps import (
    BasePlanVerdicts,
    CampaignEvidence,
    find_untested_crashes,
)

PASS = ""


def make_run(code: str) -> RunResult:
    result = CheckResult.unknown(Finding(code, "text")) if code else CheckResult(Verdict.VALID)
    check = compare_with_expected("check", result, {})
    return RunResult(
        "", "", 0, DriverKind.SIM, "", None, {"check": check}, check.exit_code, 0, 0, ""
    )


def make_run_with_data(check: str, data: dict[str, object], load: int = 1) -> RunResult:
    outcome = compare_with_expected(check, CheckResult(Verdict.VALID, None, data), {})
    evidence = RunEvidence(operations={"read": OperationCounts(attempted_during_faults=load)})
    return replace(make_run(PASS), results={check: outcome}, evidence=evidence)


@pytest.mark.parametrize(
    ("codes", "is_gap"),
    [
        ([PASS, "too-few-operations", "time-limit"], False),
        (["too-few-operations"], True),
        ([PASS, "operation-not-served", PASS], True),
        ([PASS, "a-custom-code"], True),
    ],
)
def test_only_missing_evidence_is_tolerated(codes: list[str], is_gap: bool) -> None:
    verdicts = BasePlanVerdicts(load_plan({"system": "toy", "workload": "register"}))
    for code in codes:
        verdicts.add(make_run(code))
    assert bool(verdicts.find_gaps()) == is_gap


@pytest.mark.parametrize(
    ("writes", "thresholds", "is_gap"),
    [
        ([{"info": 6}, {"fail": 6}], {}, True),
        ([{"info": 60}, {"ok": 1}], {}, False),
        ([{"info": 6}], {}, False),
        ([{"info": 60}], {"min_ok_ops": 0}, False),
    ],
)
def test_operation_must_succeed_in_some_run(
    writes: list[dict[str, int]], thresholds: dict[str, int], is_gap: bool
) -> None:
    base = load_plan({"system": "toy", "workload": "register", "thresholds": thresholds})
    evidence = CampaignEvidence()
    for counts in writes:
        by_f = {"read": {"ok": 50}, "write": counts}
        evidence.add(base, make_run_with_data("stats", {"by_f": by_f}))
    codes = [gap.code for gap in evidence.find_gaps()]
    assert codes == (["operation-not-tested"] if is_gap else [])


@pytest.mark.parametrize(
    ("applied", "load", "is_gap"), [([0, 0], 1, True), ([0, 1, 0], 1, False), ([1], 0, True)]
)
def test_some_run_must_apply_a_fault(applied: list[int], load: int, is_gap: bool) -> None:
    base = load_plan({"system": "toy", "workload": "register"})
    evidence = CampaignEvidence()
    for count in applied:
        evidence.add(
            base,
            make_run_with_data(
                "faults-applied", {"kill": {"scheduled": count, "installed": count}}, load
            ),
        )
    assert [gap.code for gap in evidence.find_gaps()] == (["faults-not-tested"] if is_gap else [])


@pytest.mark.parametrize(("named", "is_gap"), [("pause", True), ("kill", False)])
def test_faults_of_the_base_plan_must_be_applied_in_some_run(named: str, is_gap: bool) -> None:
    base = load_plan({"system": "toy", "workload": "register", "nemesis": [{"fault": named}]})
    data = {"kill": {"scheduled": 1, "installed": 1}, "pause 2": {"scheduled": 10, "installed": 0}}
    evidence = CampaignEvidence()
    evidence.add(base, make_run_with_data("faults-applied", data))
    assert [gap.code for gap in evidence.find_gaps()] == (["faults-not-tested"] if is_gap else [])


def test_read_only_transactions_do_not_show_that_writes_were_tested() -> None:
    append = [["append", 1, 1]]
    rows = [
        [(at, 0, "invoke", "txn", append), (at + 1, 0, "fail", "txn", append)]
        for at in range(2, 42, 2)
    ]
    read = ok_op(0, 1, 0, "txn", [["r", 1, []]])
    stats = StatsChecker().check(build_history(read, *rows), UnlimitedBudget())
    evidence = CampaignEvidence()
    base = load_plan({"system": "raft", "workload": "append"})
    evidence.add(base, make_run_with_data("stats", dict(stats.data)))
    assert [gap.code for gap in evidence.find_gaps()] == ["operation-not-tested"]


@pytest.mark.parametrize(("error", "gap_count"), [("client died", 0), ("timeout", 1)])
def test_deliberate_crashes_of_clients_need_not_succeed(error: str, gap_count: int) -> None:
    rows = [
        [(at, at, "invoke", "abandon", 1), (at + 1, at, "info", "abandon", 1, {"error": error})]
        for at in range(2, 42, 2)
    ]
    stats = StatsChecker().check(build_history(*rows), UnlimitedBudget())
    evidence = CampaignEvidence()
    base = load_plan({"system": "toy", "workload": "register"})
    evidence.add(base, make_run_with_data("stats", dict(stats.data)))
    assert len(list(evidence.find_gaps())) == gap_count


def test_rejection_of_a_declared_setting_is_a_gap() -> None:
    declaration = {"safe_settings": {"environment.BATCH": [1]}}
    requests = {"read": {"get": "/{key}"}, "write": {"put": "/{key}", "text": "{value}"}}
    system = {"command": ["sleep", "{client}"], "client": {"http": requests}}
    verdicts = BasePlanVerdicts(
        load_plan({"system": system, "workload": "register", "driver": "live", "fuzz": declaration})
    )
    error = InfrastructureError("n1 exited", code=ErrorCode.NODE_START_FAILED).info
    verdicts.add(make_run(PASS))
    verdicts.add(replace(make_run(error.code), error=error))
    assert [gap.code for gap in verdicts.find_gaps()] == ["runs-without-verdict"]


WITHOUT_FSYNC = {"name": "postgres", "settings": {"fsync": "off"}}


@pytest.mark.parametrize(
    ("keys", "gap_count"),
    [
        ({}, 1),
        ({"system": "postgres"}, 0),
        ({"nemesis": ["kill"]}, 0),
        ({"fuzz": {"tolerated_faults": ["kill"]}}, 0),
        ({"fuzz": {"excluded_faults": {"kill": "It is a cache."}}}, 0),
        ({"system": WITHOUT_FSYNC}, 1),
        ({"system": WITHOUT_FSYNC, "nemesis": ["kill"]}, 1),
        ({"system": WITHOUT_FSYNC, "fuzz": {"tolerated_faults": ["lose-unsynced"]}}, 0),
        ({"system": "nats"}, 0),  # One of its guarantees does not cover power failures either.
    ],
)
def test_option_that_rules_out_crashes_is_a_gap(keys: dict[str, object], gap_count: int) -> None:
    system = {"name": "postgres", "settings": {"synchronous_commit": "off"}}
    plan = load_plan({"system": system, "workload": "set", "driver": "live", **keys})
    assert len(find_untested_crashes([plan, plan])) == gap_count
