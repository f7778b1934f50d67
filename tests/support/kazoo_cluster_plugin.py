"""A pytest plugin that gives kazoo's own tests the bundled ZooKeeper as their cluster."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from types import ModuleType

import pytest

import weaklink
from tests.support.cluster_plans import bundled_zookeeper_plan
from weaklink.nemesis.runtime.manual import InjectedFault


class BundledServer:
    """Stands in for `kazoo.testing.common.ManagedZooKeeper`."""

    def __init__(self, cluster: weaklink.Cluster, node: str) -> None:
        self._cluster = cluster
        self._node = node
        self._kill: InjectedFault | None = None
        self.address = cluster.url(node)

    @property
    def running(self) -> bool:
        return self._kill is None

    def stop(self) -> None:
        if self._kill is None:
            self._kill = self._cluster.kill(self._node)

    def run(self) -> None:
        if self._kill is not None:
            self._kill.heal()
            self._kill = None


class BundledEnsemble(list[BundledServer]):
    """Stands in for `kazoo.testing.common.ZookeeperCluster`."""

    def start(self) -> None:
        for server in self:
            server.run()

    def terminate(self) -> None:
        """Keep the servers for the next class. Each test works below a new znode."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--exclude", action="append", default=[], help="like --deselect, but exact")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    items[:] = [item for item in items if item.nodeid not in config.getoption("--exclude")]


def pytest_configure() -> None:
    """Replace the module that starts Java servers, which imports libraries for their key stores."""
    module = ModuleType("kazoo.testing.common")
    vars(module)["ZookeeperCluster"] = BundledEnsemble
    sys.modules[module.__name__] = module


@pytest.fixture(scope="session", autouse=True)
def bundled_cluster() -> Iterator[None]:
    plan = bundled_zookeeper_plan(election_timeout="1s")
    with weaklink.start(plan) as cluster, pytest.MonkeyPatch.context() as patch:
        ensemble = BundledEnsemble(BundledServer(cluster, node) for node in cluster.nodes)
        patch.setattr("kazoo.testing.harness.get_global_cluster", lambda: ensemble)
        yield
