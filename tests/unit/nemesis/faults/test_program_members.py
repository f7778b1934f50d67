"""Tests of membership changes of programs, against a model that knows the real members."""

from __future__ import annotations

from random import Random

import pytest

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from weaklink.harness.base.durations import SECOND


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_no_member_is_wiped_and_all_return_whatever_the_outcomes(seed: int) -> None:
    cluster = FakeFaultCluster(5, seed=seed)
    cluster.runs_programs = True
    cluster.membership_outcomes = Random(seed).choices(["ok", "ok", "fail", "lost", "late"], k=20)
    packages = [
        make_fault_package("membership", seed=seed, interval="2s", min_members=3),
        make_fault_package("kill", seed=seed + 1, interval="3s", wipe=True),
        make_fault_package("replace", seed=seed + 2, interval="3s"),
    ]
    run_fault_packages(cluster, packages, 60 * SECOND)
    assert not cluster.membership_outcomes
    assert not cluster.wiped_members
    assert cluster.is_healed


def test_node_is_reported_absent_until_it_has_joined() -> None:
    cluster = FakeFaultCluster(3)
    cluster.runs_programs = True
    cluster.membership_outcomes = ["late", "lost"]
    package = make_fault_package("membership", targets="n2", at="1s", duration="1s")
    reports = run_fault_packages(cluster, [package], 5 * SECOND)
    assert [report.absent for _, report in reports] == [("n2",), ("n2",), ()]
