"""Only related faults wait for each other, and a fault that waited says so."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.fakes.nemesis_cluster import FakeFaultCluster, make_fault_package
from tests.support.seeds import Seeds
from weaklink.harness.history.nemesis_pairing import find_package_name
from weaklink.harness.history.op import INFO, NEMESIS, Op
from weaklink.nemesis.actions import Action
from weaklink.nemesis.runtime.executor import NemesisExecutor, ResultCallback
from weaklink.nemesis.schedule.package import compose_packages


class ManualDriver:
    """Applies each action only when the test says so. Each takes one unit of time."""

    def __init__(self, seed: int = 0, **faults: str) -> None:
        self.cluster = FakeFaultCluster(5)
        self.now = 0
        self.in_progress: list[tuple[Action, ResultCallback]] = []
        self.reports: dict[str, Any] = {}  # The latest one of each package.
        packages = [make_fault_package(fault, name) for name, fault in faults.items()]
        self._executor = NemesisExecutor(
            compose_packages(packages).nemesis,
            Random(seed),
            self.cluster.guard,
            get_view=self.cluster.view,
            get_time=lambda: self.now,
            apply=lambda action, on_result: self.in_progress.append((action, on_result)),
            on_completion=lambda op: self.reports.update({find_package_name(op): op.value}),
        )

    def submit(self, package: str, f: str, targets: Any = None) -> None:
        self._executor.submit(Op(0, 0, NEMESIS, INFO, f, {"package": package, "targets": targets}))

    def finish_all(self) -> None:
        while self.in_progress:
            action, on_result = self.in_progress.pop(0)
            self.now += 1
            on_result(self.cluster.apply_action(action))


START_OPS = {"membership": "shrink", "restore": "backup", "partition": "start-partition"}


@pytest.mark.parametrize(
    ("first", "second", "node", "is_related"),
    [
        ("membership", "kill", "n1", False),
        ("membership", "partition", "n1", False),
        ("membership", "replace", "n2", False),
        ("membership", "membership", "n2", True),
        ("restart", "kill", "n2", False),
        ("restart", "partition", "n1", False),
        ("restart", "kill", "n1", True),
        ("restore", "kill", "n2", False),
        ("restore", "pause", "n1", True),
        ("exec", "kill", "n1", False),
    ],
)
def test_only_related_fault_waits(first: str, second: str, node: str, is_related: bool) -> None:
    driver = ManualDriver(a=first, b=second)
    driver.submit("a", START_OPS.get(first, first), "n1")
    driver.submit("b", START_OPS.get(second, second), node)
    assert len(driver.in_progress) == (1 if is_related else 2)
    driver.finish_all()
    lateness = driver.reports["b"].get("delay"), driver.reports["b"].get("delayed_by")
    assert lateness == ((1, "a") if is_related else (None, None))


def test_kill_waits_for_all_steps_of_the_upgrade_of_its_node() -> None:
    driver = ManualDriver(a="upgrade", b="kill")
    driver.submit("a", "upgrade", "n1")
    driver.submit("b", "kill", "n1")
    driver.finish_all()
    assert (driver.reports["b"]["state"], driver.reports["b"]["delay"]) == ("installed", 3)


def test_no_node_starts_during_a_restore() -> None:
    driver = ManualDriver(a="restore", b="kill", c="partition")
    driver.submit("a", "backup", "n1")
    driver.submit("b", "kill", "n5")
    driver.finish_all()
    driver.submit("a", "restore")
    driver.submit("b", "start")
    driver.submit("c", "start-partition", "n1")
    driver.finish_all()
    assert driver.reports["a"]["evidence"]["restored"] == len(driver.cluster.nodes)
    assert driver.reports["b"]["delayed_by"] == "a" and "delay" not in driver.reports["c"]


def test_membership_change_is_not_retried_while_another_one_waits() -> None:
    driver = ManualDriver(a="membership", b="membership")
    driver.submit("a", "shrink", "n1")
    driver.finish_all()
    driver.cluster.membership_outcomes = ["lost"] * 3
    driver.submit("a", "grow")
    driver.submit("b", "shrink", "n2")
    driver.finish_all()
    assert driver.reports["b"]["delay"] == 1


@pytest.mark.parametrize("fault", ["kill", "partition"])
def test_quorum_safe_counts_faults_that_are_still_being_applied(fault: str, seeds: Seeds) -> None:
    for seed in seeds(10):
        driver = ManualDriver(seed, a=fault, b="kill")
        driver.submit("a", START_OPS.get(fault, fault), ["n1", "n2"])
        driver.submit("b", "kill", "quorum-safe")
        driver.finish_all()
        assert driver.cluster.up >= {"n3", "n4", "n5"}
