"""A finding that may come from the plan's own declarations says so."""

from __future__ import annotations

import pytest

from tests.support.fakes.queueing_server import MANY_CLIENTS, make_plan
from weaklink.checker.proof.symptoms import FAILED_WRITE_APPLIED, STALE_READ
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.episode_verdicts import _question_declarations


@pytest.mark.parametrize(
    ("keys", "symptom", "is_questioned"),
    [
        ({"fail_if": {"status": 409}}, FAILED_WRITE_APPLIED, True),
        ({"fail_if": {"status": 409}}, STALE_READ, False),
        ({}, FAILED_WRITE_APPLIED, False),
    ],
)
def test_only_a_declared_failure_is_questioned(keys, symptom, is_questioned):
    plan = make_plan(nemesis=[MANY_CLIENTS])
    plan["system"]["client"] |= keys
    assert bool(_question_declarations(load_plan(plan), symptom)) == is_questioned
