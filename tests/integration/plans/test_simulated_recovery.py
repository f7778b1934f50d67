"""Final reads alone do not show that simulated state machines have recovered."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

import pytest

from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.state_machine import Effect
from weaklink.harness.runner.building.build import load_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.systems import toy

PLAN = {
    "system": "toy",
    "nodes": 1,
    "workload": "register",
    "nemesis": [{"fault": "kill", "targets": "all", "at": "2s", "duration": "1h"}],
    "thresholds": {"min_ok_ops_during_faults": 0},
    "time_limit": "3s",
    "rate": 30,
}


class ReadOnlyAfterRestart(toy.ToyNode):
    def start(self, records: Sequence[Any], now: int) -> Iterable[Effect]:
        self.has_restarted = bool(records)
        return super().start(records, now)

    def _handle_request(self, request: toy.ToyRequest) -> list[Effect]:
        is_ignored = self.has_restarted and request.f != "read"
        return [] if is_ignored else super()._handle_request(request)


@pytest.mark.quick
def test_writes_must_recover_after_the_final_heal(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run_plan(load_plan(PLAN), RunOptions()).exit_code == 0
    monkeypatch.setattr(toy, "ToyNode", ReadOnlyAfterRestart)
    result = run_plan(load_plan(PLAN), RunOptions())
    assert result.results["availability"].has_code(FindingCode.SERVICE_STOPPED)


def test_outage_during_a_fault_is_shown_and_can_be_bounded() -> None:
    passed = run_plan(load_plan(PLAN | {"limits": {"max_outage": "2s"}}), RunOptions())
    assert passed.exit_code == 0
    failed = run_plan(load_plan(PLAN | {"limits": {"max_outage": "500ms"}}), RunOptions())
    assert failed.results["limits"].has_code(FindingCode.OUTAGE_TOO_LONG)
    for result in (passed, failed):
        assert "during kill all" in result.evidence.longest_outage
