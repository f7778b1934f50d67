"""In each workload, a replica that is behind passes, and one that lost data or is mute does not."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from weaklink import ExternalSystem, LaunchSpec, NodeAddress, Op, ok
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

LIVE = "weaklink.harness.drivers.live"
LISTEN = "import socket, time; server = socket.create_server(('{}', {})); time.sleep(600)"


class LogShipping(ExternalSystem):
    """A store in the controller's memory, which is also its own client.

    n1 serves all requests that name no node. n2 applies n1's log only when it is dumped, so its
    lag does not depend on timing.
    """

    name = "log-shipping"
    supports = frozenset({"read", "write", "add", "elements", "txn"})

    def __init__(self, nodes: int, *, replica: str) -> None:
        super().__init__(nodes)
        if replica == "unreadable-behind-router":
            self.nodes = ("n1",)
            self.managers = ("n2",)
        self._replica = replica
        self._log: list[list[Any]] = []
        self._dumps = 0

    def launch(self, node: NodeAddress, addresses: Any, directory: str) -> LaunchSpec:
        return LaunchSpec(
            (sys.executable, "-Sc", LISTEN.format(node.address, node.ports["client"]))
        )

    async def dump(self, node: NodeAddress) -> Any:
        if node.name == "n2":
            self._dumps += 1
            if self._replica.startswith("unreadable"):
                raise OSError("unreadable")
        return self._read_log(node.name)

    def _read_log(self, node: str) -> list[list[Any]]:
        if node == "n1" or self._replica.startswith("unreadable"):
            return list(self._log)
        if self._replica == "lossy":
            return self._log[:-1]
        if self._replica == "slow":
            return self._log[: self._dumps]
        return self._log[: len(self._log) * self._dumps // 3]

    async def open_client(self, *args: Any, pinned: bool) -> LogShipping:  # type: ignore[override]
        return self

    async def invoke(self, op: Op) -> Op:
        node = op.node or "n1"
        if op.f == "txn":
            results = [[f, key, self._execute(node, f, key, value)] for f, key, value in op.value]
            return ok(op, results, node=node)
        return ok(op, self._execute(node, op.f, op.key, op.value), node=node)

    def _execute(self, node: str, f: str, key: Any, value: Any) -> Any:
        if f in ("write", "add", "append"):
            self._log.append([key, value])
            return value
        values = [value for written, value in self._read_log(node) if written == key]
        return [None, *values][-1] if f == "read" else values

    async def close(self) -> None:
        pass


@pytest.mark.parametrize(
    ("workload", "replica", "limit", "codes"),
    [
        ("register", "behind", None, set()),
        ("set", "behind", None, set()),
        ("append", "behind", None, set()),
        ("register", "slow", "nodes.catch_up.MAX_CATCH_UP_S", {"replica-behind", "check-skipped"}),
        (
            "append",
            "lossy",
            "programs.cluster.ExternalCluster._quiet_period_s",
            {"replicas-diverged"},
        ),
        (
            "append",
            "unreadable",
            "programs.state_reader.FINAL_DUMP_TIMEOUT_S",
            {"replica-state-missing"},
        ),
        (
            "append",
            "unreadable-behind-router",
            "programs.state_reader.FINAL_DUMP_TIMEOUT_S",
            {"check-skipped"},
        ),
    ],
)
@pytest.mark.live
def test_verdict_on_replica(
    workload: str,
    replica: str,
    limit: str | None,
    codes: set[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])
    if limit:
        monkeypatch.setattr(f"{LIVE}.{limit}", 0.3)
    plan = {
        "system": {"name": f"{__name__}:LogShipping", "replica": replica},
        "nodes": 2,
        "driver": "live",
        "workload": workload,
        "time_limit": "500ms",
        "rate": 200,
        "recovery_time": "10ms",
        "thresholds": {"min_ok_ops": 1, "reads_per_node": 0},
    }
    result = run_plan(load_plan(plan), RunOptions(results_dir=tmp_path))
    assert "convergence" in result.results
    found = {finding.code for check in result.results.values() for finding in check.findings}
    assert found | {gap.code for gap in result.gaps} == codes
