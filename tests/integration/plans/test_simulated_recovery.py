"""Final reads alone do not show that simulated state machines have recovered."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

import pytest

from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.state_machine import Effect
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.systems import toy
from weaklink.systems.zookeeper.message import SetData
from weaklink.systems.zookeeper.server import ZooKeeperServer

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
        assert "during the fault `kill` on n1" in result.evidence.longest_outage


@pytest.mark.parametrize("timeout", ["1s", "60s"])
@pytest.mark.parametrize("hang", [100 * MS, 50 * SECOND])
def test_one_write_must_not_hang_after_the_faults(
    hang: int, timeout: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    handle_request = ZooKeeperServer._on_request
    victims: dict[str, int] = {}

    def ignore_one_session(server: Any, source: str, request: Any) -> None:
        if not victims and server.now > 10 * SECOND and isinstance(request.body, SetData):
            victims[request.session] = server.now + hang
        if server.now >= victims.get(request.session, 0):
            handle_request(server, source, request)

    monkeypatch.setattr(ZooKeeperServer, "_on_request", ignore_one_session)
    plan = PLAN | {
        "system": {"name": "zookeeper", "read_mode": "sync", "timeout": timeout},
        "nodes": 3,
        "nemesis": [{"fault": "kill", "targets": "n1", "at": "1s", "duration": "1s"}],
        "time_limit": "12s",
    }
    result = run_plan(load_plan(plan), RunOptions(findings_only=True))
    codes = [finding.code for check in result.results.values() for finding in check.findings]
    assert victims
    assert codes == ([FindingCode.REQUEST_HUNG] if hang > SECOND else [])
