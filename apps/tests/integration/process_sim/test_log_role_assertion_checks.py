"""Tests of the log, role and assertion checks on simulated processes."""

from __future__ import annotations

from pathlib import Path

import pytest

import weaklink
from tests.integration.live.test_log_role_assertion_checks import (
    assert_restart_violations_reported,
    fake_node_plan,
)
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.run_plan import run_plan

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.mark.parametrize(("behavior", "verdict"), [("usurper", "invalid"), ("hasty", "valid")])
def test_second_leader_is_a_violation_unless_seen_only_once(behavior: str, verdict: str) -> None:
    plan = load_plan(fake_node_plan(behavior), ["driver=sim"])
    run = run_plan(plan)  # Without a run directory.
    verdicts = [run.results[name].verdict for name in ("single-leader", "logs", "assertions")]
    assert verdicts == [verdict, "valid", "valid"]
    assert not any("assertions-" in note.message for note in run.notes)
    assert run.assertion_coverage == {
        "pigs fly": "never true",
        "a node restarts": "seen",
        "a node starts once": "seen",
    }


def test_logs_and_assertions_of_restarted_node_fail_the_run(tmp_path: Path) -> None:
    assert_restart_violations_reported(
        weaklink.run(fake_node_plan("broken"), "driver=sim", results_dir=tmp_path)
    )
