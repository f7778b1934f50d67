"""A pytest plugin for running plans and clusters in a project's tests.

    def test_store(weaklink):
        weaklink("plans/mine.yaml", "seed=3")

The `weaklink` fixture is available wherever Weaklink is installed, without imports or
configuration.
"""

from __future__ import annotations

import sys
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from weaklink.harness.interactive.cluster import Cluster
    from weaklink.harness.publishing.matrices import MatrixResult
    from weaklink.harness.results.run_result import RunResult


class WeaklinkFixture:
    """Provides `weaklink.run`, `weaklink.run_matrix` and `weaklink.start` to one test.

    Args:
        directory: The test's temporary directory, in which runs are stored.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.clusters: list[Cluster] = []

    def __call__(self, plan: str | Path | Mapping[str, Any], *overrides: str) -> RunResult:
        """Run a plan, and fail the test if a verdict is unexpected or unknown.

        The failure message contains the verdict, the reason and the run directory.

        Args:
            plan: A plan file, the name of a bundled plan, or a mapping; see `weaklink.run`.
            *overrides: Overrides in the syntax of `weaklink run --set`, such as "seed=3".

        Returns:
            The result of the run.
        """
        from weaklink.harness.api import load_and_run_plan
        from weaklink.harness.base.text import strip_control_chars
        from weaklink.harness.cli.summary import format_run_summary

        result, loaded_plan = load_and_run_plan(plan, overrides, self._directory / "results")
        if result.exit_code:
            pytest.fail(strip_control_chars(format_run_summary(result, loaded_plan)), pytrace=False)
        return result

    def run_matrix(
        self,
        plan: str | Path | Mapping[str, Any],
        *overrides: str,
        matrix: Mapping[str, Sequence[Any]] | None = None,
        jobs: int | None = None,
    ) -> MatrixResult:
        """Run every cell of a matrix, and fail the test with its table unless all of them pass.

        The arguments are those of `weaklink.run_matrix`.
        """
        from weaklink.harness.api import run_matrix
        from weaklink.harness.base.text import strip_control_chars
        from weaklink.harness.cli.matrix_summary import format_matrix_summary

        results_dir = self._directory / "results"
        result = run_matrix(plan, *overrides, matrix=matrix, jobs=jobs, results_dir=results_dir)
        if not result.passed:
            pytest.fail(strip_control_chars(format_matrix_summary(result)), pytrace=False)
        return result

    def start(
        self, plan: str | Path | Mapping[str, Any], *overrides: str, disk_faults: bool = False
    ) -> Cluster:
        """Start a plan's system, which is stopped when the test ends.

        The test fails if a node crashes unexpectedly. A failed test's report includes the faults
        and the last log lines of each node. The arguments are those of `weaklink.start`.
        """
        __tracebackhide__ = True
        from weaklink.harness.api import start

        self.clusters.append(start(plan, *overrides, disk_faults=disk_faults))
        return self.clusters[-1]

    def close(self) -> None:
        """Stop the clusters that the test has started."""
        with ExitStack() as cleanup:
            for cluster in self.clusters:
                cleanup.callback(cluster.close)


@pytest.fixture
def weaklink(tmp_path: Path) -> Iterator[WeaklinkFixture]:
    """Provide `weaklink(plan)`, and methods such as `weaklink.start(plan)`."""
    fixture = WeaklinkFixture(tmp_path)
    yield fixture
    fixture.close()


def _open_clusters(item: pytest.Item) -> list[Cluster]:
    """Return the running clusters that a test started, or received from any of its fixtures."""
    module = sys.modules.get("weaklink.harness.interactive.cluster")  # Most tests never import it.
    if module is None:
        return []
    clusters = []
    for value in getattr(item, "funcargs", {}).values():
        if issubclass(type(value), WeaklinkFixture):
            clusters += value.clusters
        elif issubclass(type(value), module.Cluster):  # `isinstance` would evaluate lazy proxies.
            clusters.append(value)
    return [cluster for cluster in dict.fromkeys(clusters) if not cluster.is_closed]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    """Fail a test that would otherwise pass, if a node has crashed unexpectedly."""
    __tracebackhide__ = True
    yield
    for cluster in _open_clusters(item):
        cluster.check()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Add the state of the clusters that a failed test has started to its exception."""
    if call.excinfo is not None and not call.excinfo.errisinstance(pytest.skip.Exception):
        for cluster in _open_clusters(item):
            cluster.annotate(call.excinfo.value)
