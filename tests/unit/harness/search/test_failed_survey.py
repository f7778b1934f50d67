"""A sweep whose survey did not work cannot pass on its cases under load."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.contracts.gaps import GapCode
from weaklink.harness.contracts.scenarios import Repeatability, StoreCoverage, SurveyRecord
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.execution import error_result
from weaklink.harness.store.run_result import RunResult
from weaklink.harness.sweep.model import ScenarioModel


def make_failed_run() -> RunResult:
    plan = load_plan({"system": "raft", "workload": "register"})
    error = ErrorInfo(ErrorCode.STORE_UNAVAILABLE, "db cannot be read")
    return error_result(plan, datetime.now(UTC), None, "", error)


def test_error_in_the_survey_is_a_gap_even_if_the_plan_has_checks() -> None:
    model = ScenarioModel([make_failed_run()])
    assert [gap.code for gap in model.find_gaps((), has_checks=True)] == [GapCode.REQUEST_NOT_SWEPT]


@pytest.mark.parametrize("scripts", [{}, {"order": Repeatability.SAME_INPUTS}])
def test_unknown_survey_is_a_gap_unless_it_had_no_request_to_compare(
    scripts: dict[str, Repeatability],
) -> None:
    survey = SurveyRecord(scripts, (), (), (), (), 0, 0, StoreCoverage())
    run = replace(make_failed_run(), exit_code=EXIT_UNKNOWN, scenario_records=(survey,))
    assert len(ScenarioModel([run]).find_gaps((), has_checks=True)) == len(scripts)
