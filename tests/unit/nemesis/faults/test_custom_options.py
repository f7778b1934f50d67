"""A user-defined fault takes its own options next to the schedule."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.fakes.nemesis_cluster import FakeFaultCluster, run_fault_packages
from tests.support.options import option_errors
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import Options
from weaklink.nemesis.actions import ClusterView, KillNode, StartNode
from weaklink.nemesis.faults.custom import build_custom_package


class VictimOptions(Options):
    victim: str = "n1"


def kill_with_keywords(view: ClusterView, rng: Random, victim: str = "n1") -> list[KillNode]:
    return [KillNode(victim)]


def kill_with_struct(view: ClusterView, rng: Random, options: VictimOptions) -> list[KillNode]:
    return [KillNode(options.victim)]


def build(fault_fn: Any, **entry: Any) -> Any:
    return build_custom_package(fault_fn, entry, Random(0), SECOND, "mine")


@pytest.mark.parametrize("fault_fn", [kill_with_keywords, kill_with_struct])
def test_fault_receives_its_own_options(fault_fn: Any) -> None:
    cluster = FakeFaultCluster()
    run_fault_packages(cluster, [build(fault_fn, victim="n2", at="1s", duration="1s")], 5 * SECOND)
    assert cluster.actions == [KillNode("n2"), StartNode("n2")]


@pytest.mark.parametrize("fault_fn", [kill_with_keywords, kill_with_struct])
def test_unknown_option_and_invalid_schedule_are_rejected(fault_fn: Any) -> None:
    assert option_errors(build, fault_fn, victm="n2") == [("victm", "unknown-key")]
    assert option_errors(build, fault_fn, duration="1s") == [("duration", "missing-key")]
