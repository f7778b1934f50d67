"""The service check waits long only for a node that may still be loading its data."""

from __future__ import annotations

from weaklink.harness.history.op import observation
from weaklink.harness.interfaces.driver import NODE_LOST
from weaklink.harness.interfaces.service_check import RecoveryRule, ServiceReport
from weaklink.workloads.watcher import WorkloadWatcher


def test_node_that_has_crashed_is_no_longer_starting() -> None:
    watcher = WorkloadWatcher(ServiceReport(RecoveryRule.SEQUENCE, ("n1", "n2"), ()), ["read"])
    watcher.starting_nodes.update(["n1", "n2"])
    watcher.record(observation("state", NODE_LOST, node="n1"))
    assert watcher.starting_nodes == {"n2"}
