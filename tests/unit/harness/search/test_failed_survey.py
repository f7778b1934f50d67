"""A sweep whose survey did not work cannot pass on its cases under load."""

from datetime import UTC, datetime

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.contracts.gaps import GapCode
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.execution import error_result
from weaklink.harness.search.scenario_model import ScenarioModel


def test_error_in_the_survey_is_a_gap_even_if_the_plan_has_checks() -> None:
    plan = load_plan({"system": "raft", "workload": "register"})
    error = ErrorInfo(ErrorCode.STORE_UNAVAILABLE, "db cannot be read")
    model = ScenarioModel([error_result(plan, datetime.now(UTC), None, "", error)])
    assert [gap.code for gap in model.find_gaps((), has_checks=True)] == [GapCode.REQUEST_NOT_SWEPT]
