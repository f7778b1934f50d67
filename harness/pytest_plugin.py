"""A pytest plugin for running plans and simulations in a project's tests.

    def test_store(weaklink):
        weaklink("plans/mine.yaml", "seed=3")

The `weaklink` fixture is available wherever Weaklink is installed, without imports or
configuration.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from weaklink.harness.drivers.process_sim.api import Simulation
    from weaklink.harness.store.run_result import RunResult


class WeaklinkFixture:
    """Provides `weaklink.run` and `weaklink.simulation` to one test.

    Args:
        directory: The test's temporary directory, in which runs are stored.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.simulations: list[Simulation] = []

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
        from weaklink.harness.cli.summary import format_run_summary
        from weaklink.harness.history.formatting import strip_control_chars

        result, loaded_plan = load_and_run_plan(plan, overrides, self._directory / "results")
        if result.exit_code:
            pytest.fail(strip_control_chars(format_run_summary(result, loaded_plan)), pytrace=False)
        return result

    def simulation(
        self, seed: int = 1, *, start_time: str | datetime | None = None, schedule_depth: int = 0
    ) -> Simulation:
        """Create a simulation that is closed when the test ends.

        If the test fails, its report includes the seed, the command that reproduces it, and the
        last output of each program. The arguments are those of `weaklink.simulation`.
        """
        from weaklink.harness.api import simulation

        self.simulations.append(
            simulation(seed, start_time=start_time, schedule_depth=schedule_depth)
        )
        return self.simulations[-1]


@pytest.fixture
def weaklink(tmp_path: Path) -> Iterator[WeaklinkFixture]:
    """Run plans with `weaklink("plan.yaml")`, or simulate with `weaklink.simulation()`."""
    fixture = WeaklinkFixture(tmp_path)
    yield fixture
    for simulation in fixture.simulations:
        simulation.close()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Add the state of each open simulation to the exception of a failed test."""
    fixture = getattr(item, "funcargs", {}).get("weaklink")
    if call.excinfo is not None and isinstance(fixture, WeaklinkFixture):
        for simulation in (
            simulation for simulation in fixture.simulations if not simulation.is_closed
        ):
            call.excinfo.value.add_note(simulation.failure_summary())
