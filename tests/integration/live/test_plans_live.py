"""Tests that bundled plans reach their expected verdicts on real processes."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.common_plugin import probe_capabilities
from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.seeds import Seeds
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention

SHORT_RUN_SETTINGS = [
    "nemesis=[{fault: partition, targets: [n1], at: 1s, duration: 4s}]",
    "time_limit=7s",
]


@pytest.mark.live
def test_short_live_run_has_expected_verdict_and_report(tmp_path: Path) -> None:
    outcome = run_live_plan("toy-split-brain", tmp_path, 3, *SHORT_RUN_SETTINGS)
    assert outcome.directory is not None
    assert (outcome.directory / "report.html").exists()


@pytest.mark.live
@pytest.mark.real
@pytest.mark.parametrize("name", ["zookeeper-stale-reads", "craq-kill-tail", "raft-partition"])
def test_live_plan_has_expected_verdict(name: str, tmp_path: Path, seeds: Seeds) -> None:
    for seed in seeds([3]):
        run_live_plan(name, tmp_path, seed)


def run_live_plan(name: str, results: Path, seed: int, *settings: str) -> RunResult:
    """Run a bundled plan live, and assert that every check has its expected verdict."""
    plan = load_plan(find_bundled_plan(name), ["driver=live", f"seed={seed}", *settings])
    outcome = run_until_conclusive(plan, results, retention=Retention.ALL)
    assert not {
        check_name: check for check_name, check in outcome.results.items() if check.exit_code
    }
    return outcome


NAMESPACE_PLANS = [
    "zookeeper-stale-reads",
    "craq-partition",
    "raft-storm",
    "chain-partition",
    "craq-packet",
]


@pytest.mark.live
@pytest.mark.real
@pytest.mark.needs("hosts: namespaces", "partitions (nftables)")
@pytest.mark.parametrize("name", [*NAMESPACE_PLANS, "toy-split-brain"])
def test_plan_in_namespaces_has_expected_verdict(name: str, tmp_path: Path) -> None:
    plan = load_plan(find_bundled_plan(name))
    plan = replace(plan, driver=DriverMode.LIVE, hosts="namespaces", seed=4)
    outcome = run_until_conclusive(plan, tmp_path)
    assert not {
        check_name: check for check_name, check in outcome.results.items() if check.exit_code
    }
    needs_netem = name in ("craq-packet", "raft-storm")  # They duplicate packets.
    is_direct = not needs_netem or probe_capabilities()["packet delay (netem)"].available
    assert outcome.metrics["network_backend"] == ("nft" if is_direct else "proxy")
