"""Bundled plans on real processes come out as they say."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.conftest import able
from tests.support.live.slow_machine import observed
from tests.support.seeds import Seeds
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.runner.run_options import Retention
from weaklink.harness.store.run_result import RunResult

SOON = ["nemesis=[{fault: partition, targets: [n1], at: 1s, duration: 4s}]", "time_limit=7s"]


@pytest.mark.live
def test_short_live_run_comes_out_as_its_plan_expects_and_is_drawn(tmp_path: Path) -> None:
    outcome = live("toy-split-brain", tmp_path, 3, *SOON)
    assert outcome.folder is not None
    assert (outcome.folder / "report.html").exists()


@pytest.mark.live
@pytest.mark.real
@pytest.mark.parametrize("name", ["zookeeper-stale-reads", "craq-kill-tail", "raft-partition"])
def test_live_plan_comes_out_as_it_expects(name: str, tmp_path: Path, seeds: Seeds) -> None:
    for seed in seeds([3]):
        live(name, tmp_path, seed)


def live(name: str, results: Path, seed: int, *settings: str) -> RunResult:
    """A bundled plan on real processes; it has to come out as it expects."""
    plan = load_plan(bundled_plan(name), ["driver=live", f"seed={seed}", *settings])
    outcome = observed(plan, results, retention=Retention.ALL)
    assert not {n: j for n, j in outcome.results.items() if j.exit}
    return outcome


APART = ["zookeeper-stale-reads", "craq-partition", "raft-storm", "chain-partition", "craq-packet"]


@pytest.mark.live
@pytest.mark.real
@pytest.mark.needs("hosts: namespaces", "partitions by nft")
@pytest.mark.parametrize("name", [*APART, "toy-split-brain"])
def test_plan_in_namespaces_comes_out_as_it_expects(name: str, tmp_path: Path) -> None:
    plan = load_plan(bundled_plan(name))
    plan = replace(plan, driver=DriverMode.LIVE, hosts="namespaces", seed=4)
    outcome = observed(plan, tmp_path)
    assert not {n: j for n, j in outcome.results.items() if j.exit}
    takes_netem = name in ("craq-packet", "raft-storm")  # which delay, double or reorder
    is_direct = not takes_netem or able()["delays by netem"].able
    assert outcome.figures["fabric"] == ("nft" if is_direct else "proxy")
