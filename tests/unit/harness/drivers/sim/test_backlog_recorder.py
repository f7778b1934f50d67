"""A system that is only overloaded does not fail, and capacity alone excuses nothing."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.build.build import load_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

STALLING = "tests.support.fakes.stalling_system:StallingSystem"


def list_failures(**keys: Any) -> tuple[dict[str, str], list[str]]:
    """Return the verdict of each check that is not valid, and the codes of `availability`."""
    kill = {"fault": "kill", "targets": "n1", "at": "500ms", "duration": "200ms"}
    plan = {"workload": "register", "time_limit": "1s", "rate": 30, "nemesis": [kill], **keys}
    results = run_plan(load_plan(plan), RunOptions(results_dir=None)).results
    verdicts = {name: check.verdict for name, check in results.items() if check.verdict != "valid"}
    return verdicts, [finding.code for finding in results["availability"].findings]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "service_times"),
    [
        ("raft", {"default": "1ms", "nodes": {"n3": "150x"}}),
        ("raft", {"kvread": "10ms", "nodes": {"n3": "150x"}}),
        ("raft", {"default": "200ms"}),
        ("zookeeper", {"default": "1ms", "nodes": {"n3": "150x"}}),
    ],
)
def test_overloaded_system_does_not_fail(system: str, service_times: dict[str, Any]) -> None:
    verdicts, _ = list_failures(system=system, service_times=service_times)
    assert set(verdicts.values()) == {"unknown"}


@pytest.mark.parametrize(
    ("service_time", "code"), [("1ms", "service-stopped"), ("30ms", "cluster-overloaded")]
)
def test_only_a_backlog_excuses_a_system_that_stopped(service_time: str, code: str) -> None:
    system = {"name": STALLING, "start": "900ms", "end": "1000s"}
    _, codes = list_failures(system=system, service_times={"default": service_time})
    assert codes == [code]
