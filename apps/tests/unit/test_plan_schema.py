"""The JSON Schema of applications. The published schema includes them, so it is checked here."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.support.suites_plugin import NIGHT_ONLY
from tests.unit.harness.build.describe.test_plan_schema import (
    BASE_PLAN,
    SCHEMA_FILE,
    check_agreement,
    check_mutated_plans,
)
from weaklink.harness.build.describe.plan_schema import plan_json_schema
from weaklink.harness.cli.main import main


def test_committed_schema_is_current(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["schema"]) == 0
    printed = capsys.readouterr().out
    assert json.loads(printed) == plan_json_schema()
    is_current = printed == SCHEMA_FILE.read_text()
    assert is_current, "run: make reference"


def _with_property(**keys: object) -> dict[str, Any]:
    return {"properties": [{"name": "it holds", **keys}]}


@pytest.mark.parametrize(
    ("changes", "is_valid"),
    [
        ({"workload": {"operations": {"add": {"sql": "select 1"}}}}, True),
        ({**BASE_PLAN, "properties": None}, True),
        ({"properties": [1.5]}, False),
        (_with_property(eventually=None), False),
        (_with_property(eventually=None, always={"sql": "a", "expect": {"min": 0}}), True),
        (_with_property(always={"sql": "a", "expect": {}}), False),
        (_with_property(always={"expect": 1}), False),
    ],
)
def test_schema_and_validator_agree_on_applications(
    changes: dict[str, Any], is_valid: bool
) -> None:
    check_agreement(changes, is_valid)


@pytest.mark.parametrize(
    "step",
    [pytest.param(5, marks=pytest.mark.slow), pytest.param(1, marks=NIGHT_ONLY)],
    ids=["sample", "all"],
)
def test_schema_and_validator_agree_on_mutated_properties(
    step: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    check_mutated_plans(step, "properties", monkeypatch)
