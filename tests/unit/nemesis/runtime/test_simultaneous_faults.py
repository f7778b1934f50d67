"""A fault on several nodes takes effect on all of them within the bound that it records."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from tests.unit.nemesis.runtime.test_executor import ManualDriver
from weaklink.nemesis.faults.base import get_action_nodes

NODES = ("n1", "n2", "n3", "n4", "n5")
FAULTS = (
    "kill",
    "pause",
    "lose-unsynced",
    "torn-write",
    "slow-disk",
    "fill-disk",
    "bump-clock",
    "strobe-clock",
    "corrupt",
    "corrupt-file",
)


@pytest.mark.slow
@given(st.sampled_from(FAULTS), st.data())
def test_fault_reaches_all_its_nodes_before_it_waits_for_any(
    fault: str, data: st.DataObject
) -> None:
    most = 2 if fault.startswith("corrupt") else len(NODES)  # These spare a majority.
    targets = data.draw(st.lists(st.sampled_from(NODES), min_size=2, max_size=most, unique=True))
    busy_node = data.draw(st.sampled_from([None, *targets]))
    driver = ManualDriver(tested=fault, backup="restore")
    if busy_node:
        driver.submit("backup", "backup", busy_node)
    driver.submit("tested", fault, targets)
    if busy_node:
        ((backup, on_result),) = driver.in_progress  # No target is hit ahead of the busy one.
        driver.in_progress.clear()
        driver.now += 1_000
        on_result(driver.cluster.apply_action(backup))

    group = list(driver.in_progress)
    assert sorted(get_action_nodes([action for action, _ in group])) == sorted(targets)
    driver.in_progress.clear()
    began_at = driver.now
    for action, on_result in data.draw(st.permutations(group)):
        assert not driver.in_progress  # Nothing, such as damage, precedes the last kill.
        driver.now += data.draw(st.integers(1, 100))
        on_result(driver.cluster.apply_action(action))
    last_effect_at = driver.now
    driver.finish_all()
    assert driver.reports["tested"]["spread"] == last_effect_at - began_at


def test_restart_still_takes_its_nodes_in_turn() -> None:
    driver = ManualDriver(tested="restart")
    driver.submit("tested", "restart", ["n1", "n2"])
    assert len(driver.in_progress) == 1
    driver.finish_all()
    assert "spread" not in driver.reports["tested"]
