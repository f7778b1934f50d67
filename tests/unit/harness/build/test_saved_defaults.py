"""A saved run of a user's system is checked with the defaults that the system gave its workload."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.system import plugin
from weaklink.systems.raft.kv_store import RaftOptions, RaftStore


@plugin
class LaggingStore(RaftStore):
    def __init__(self, nodes: int) -> None:
        super().__init__(nodes, RaftOptions())
        self.capabilities = replace(self.capabilities, has_stale_reads=True)


def test_weaker_promise_survives_without_importing_the_system() -> None:
    built = load_built_plan({"system": f"{__name__}:LaggingStore", "workload": "counter"})
    saved = ResolvedPlan(built.plan, imports_plugins=False)
    assert list(saved.workload.checkers) == list(built.workload.checkers) == ["counter"]
