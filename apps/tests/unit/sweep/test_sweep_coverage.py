"""Which omissions of a sweep are gaps, and which are rows of its coverage table."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from apps.tests.support.sweep_findings import REQUEST, make_case
from weaklink.apps.codes import AppErrorCode
from weaklink.apps.intercept.steps import Step, StepEvent, StepKind
from weaklink.apps.sweep.coverage import CoverageTable
from weaklink.apps.sweep.effects.records import ChangeKind, RowChange, TableChange, TableKey
from weaklink.apps.sweep.extent import SweepExtent
from weaklink.apps.sweep.gaps import CaseCoverage, ObservedActivity, SweepCoverage
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.result import (
    CaseResult,
    SweepResult,
    SweepState,
    load_sweep_state,
    write_sweep_reports,
)
from weaklink.apps.sweep.scenario_gaps import find_scenario_gaps
from weaklink.apps.sweep.session_spec import (
    CaseRecord,
    ClientReply,
    RecordedRequest,
    RequestObservation,
    ScenarioFacts,
    ScenarioRecording,
    StoreCoverage,
)
from weaklink.apps.sweep.sweep_cases import SweepStatus
from weaklink.harness.base.errors import ErrorInfo, UserError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.build import load_plan
from weaklink.harness.executors.execution import error_result
from weaklink.harness.results.run_directory import write_json
from weaklink.harness.results.run_result import RunResult
from weaklink.nemesis.actions import CLIENTS

POST = StepEvent(Step(CLIENTS, "api", REQUEST.label), StepKind.WRITE, 1, protocol="http")
INSERT = StepEvent(Step("api", "db", "INSERT INTO orders"), StepKind.WRITE, 1, protocol="postgres")
SELECT = replace(INSERT, step=Step("api", "db", "SELECT FROM jobs"), kind=StepKind.READ)
UPLOAD = replace(POST, step=Step("api", "db", "PUT /files"))
ORDERS = TableKey("db", "orders", ChangeKind.INSERT)
STORES = StoreCoverage(observed=("db",), programs=("api",))
UNREADABLE = StoreCoverage(programs=("api",), failed=(("db", "wrong password"),))
PASSED = CaseResult("", SweepStatus.PASSED)


@cache
def make_run(exit_code: int = EXIT_OK) -> RunResult:
    plan = load_plan({"system": "raft", "workload": "register"})
    error = ErrorInfo(AppErrorCode.STORE_UNAVAILABLE, "api exited", {"log_tail": "no such module"})
    return replace(error_result(plan, datetime.now(UTC), None, "", error), exit_code=exit_code)


def make_model(
    step: StepEvent = INSERT, rows: tuple[int, int] = (1, 2), **fields: Any
) -> ScenarioModel:
    """Return the model of a request that has inserted these `rows` after one and two attempts."""
    reply = ClientReply(201)
    recording = ScenarioRecording(requests=(RecordedRequest(REQUEST, reply),), stores=STORES)
    model = ScenarioModel(replace(recording, **fields), ())
    attempts = []
    for count in rows:
        effects = (TableChange(ORDERS, count, (RowChange({}),) * count),) if count else ()
        attempts.append(RequestObservation(REQUEST, reply, effects, steps=(POST, step)))
    model.learn(REQUEST, [CaseRecord("", attempts[0], retry=attempts[1])] * 3)
    return model


def list_codes(
    model: ScenarioModel, spared: dict[str, str] | None = None, ignored: Sequence[str] = ()
) -> tuple[list[str], list[str]]:
    """Return the codes of the gaps, and those of the table's untested rows."""
    spared = spared or {}
    services = {name: [name] for name in ("api", "db", *spared)}
    gaps = find_scenario_gaps(model, make_run(), services, ignored, has_checks=False)
    cases = [CaseCoverage(make_case(0), SweepStatus.PASSED)]
    sweep = SweepCoverage(
        recording=ObservedActivity(), cases=cases, client_count=1, scenario_gaps=gaps
    )
    table = CoverageTable(model, sweep, services, spared, ignored, has_checks=False)
    rows = [gap for service in table.list_services() for gap in service.untested]
    return [gap.code for gap in gaps], [gap.code for gap in rows]


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"stores": UNREADABLE}, "store-not-observed"),
        ({"stores": StoreCoverage()}, "store-not-observed"),
        ({"stores": replace(STORES, oversized=("db.orders",))}, "store-not-observed"),
        ({"rows": (0, 0)}, "no-observed-effects"),
        ({"rows": (0, 0), "step": SELECT}, "no-observed-effects"),
        ({"failures": {"pay": "it got 404"}}, "request-not-swept"),
    ],
)
def test_request_that_cannot_be_judged_is_a_gap(changes: dict[str, Any], code: str) -> None:
    assert list_codes(make_model(**changes))[0] == [code]


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"stores": UNREADABLE, "step": SELECT}, "store-not-observed"),
        ({"stores": replace(STORES, oversized=("db.cities",))}, "store-not-observed"),
        ({"stores": replace(STORES, written_files={"api": ("a.png",)})}, "store-not-observed"),
        ({"stores": StoreCoverage(opaque=("db",)), "step": UPLOAD}, "store-not-observed"),
        (
            {"stores": StoreCoverage(unnamed=("db",)), "step": replace(INSERT, protocol="redis")},
            "store-not-observed",
        ),
        ({"idle_steps": (SELECT,)}, "service-not-swept"),
        ({"rows": (1, 1)}, "recovery-not-checked"),
        ({"writing_reads": ("GET /confirm",)}, "request-not-swept"),
    ],
)
def test_other_omission_is_only_a_row(changes: dict[str, Any], code: str) -> None:
    assert list_codes(make_model(**changes)) == ([], [code])


def test_unused_stub_and_spared_service_are_rows_unless_ignored() -> None:
    spared = {"db": "it does not sync", "mail": ""}
    assert list_codes(make_model(), spared) == ([], ["service-not-swept", "stub-not-called"])
    assert list_codes(make_model(), spared, ["db", "mail"]) == ([], [])


@pytest.mark.parametrize("exit_code", [EXIT_FAILED, EXIT_UNKNOWN, EXIT_ERROR])
def test_recording_that_did_not_pass_is_a_gap_even_with_checks(exit_code: int) -> None:
    model = ScenarioModel(ScenarioRecording(ScenarioFacts(scripts=("order",))), ())
    (gap,) = find_scenario_gaps(model, make_run(exit_code), {}, (), has_checks=True)
    assert gap.code == "request-not-swept"


def test_request_that_cannot_be_repeated_is_a_gap() -> None:
    model = make_model()
    model.unswept[REQUEST] = "it got 401"
    assert list_codes(model)[0] == ["request-not-swept"]


def test_label_is_incomplete_if_one_of_its_requests_was_not_learned() -> None:
    model = make_model()
    results = {make_case(0): PASSED}
    assert SweepExtent().find_scope(model, results, ()).complete == {REQUEST.label}
    other = RecordedRequest(replace(REQUEST, ordinal=2), ClientReply(409))
    model = make_model(requests=(*model.recording.requests, other))
    assert not SweepExtent().find_scope(model, results, ()).complete


def test_sweep_that_ends_while_learning_is_unknown_and_keeps_saved_verdicts(tmp_path: Path) -> None:
    write_json(tmp_path / "sweep.json", SweepState("", {"key": PASSED}, EXIT_OK))
    result = SweepResult(make_run(), [], [], [], tmp_path, None, has_listed_cases=False)
    write_sweep_reports("shop", result, SweepState(""), tmp_path, None)
    state = load_sweep_state(tmp_path / "sweep.json")
    assert (state.results, state.exit_code) == ({"key": PASSED}, EXIT_UNKNOWN)


def test_every_report_shows_the_log_of_a_failed_start(tmp_path: Path) -> None:
    junit = tmp_path / "junit.xml"
    result = SweepResult(make_run(), [], [], [], tmp_path, None, error=make_run(EXIT_ERROR))
    result = write_sweep_reports("shop", result, SweepState(""), tmp_path, junit)
    assert result.page and result.exit_code == EXIT_ERROR
    for text in (result.summary, result.page.read_text(), junit.read_text()):
        assert "failed to start" in text and "no such module" in text


def test_files_of_an_earlier_version_are_refused(tmp_path: Path) -> None:
    (tmp_path / "sweep.json").write_text('{"plan": "", "results": {}}')
    with pytest.raises(UserError, match="another version"):
        load_sweep_state(tmp_path / "sweep.json")
    with pytest.raises(UserError, match="run `weaklink sweep` again"):
        load_plan({"system": "raft", "workload": "register", "sweep_session": '{"cases": []}'})
