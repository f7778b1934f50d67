"""Weaklink in tests of your own project: they run plans, or programs in a simulated world.

def test_store(weaklink): weaklink("plans/mine.yaml", "seed=3")

pytest finds the fixture wherever weaklink is installed: nothing has to be imported or declared.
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
    """The fixture: weaklink.run and weaklink.simulation, for a test. Runs are kept in its own folder."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.simulations: list[Simulation] = []

    def __call__(self, plan: str | Path | Mapping[str, Any], *overrides: str) -> RunResult:
        """Run a plan with overrides ("seed=3", "system.bug=x"), and return what came of it. Fails
        the test with the verdict, the reason and the folder where a check does not come out as the
        plan expects, or is unknown."""
        from weaklink.harness.api import load_and_run_plan
        from weaklink.harness.cli.summary import format_run_summary
        from weaklink.harness.history.formatting import strip_control_chars

        result, loaded_plan = load_and_run_plan(plan, overrides, self._directory / "results")
        if result.exit:
            pytest.fail(strip_control_chars(format_run_summary(result, loaded_plan)), pytrace=False)
        return result

    def simulation(
        self, seed: int = 1, *, start_time: str | datetime | None = None, schedule_depth: int = 0
    ) -> Simulation:
        """A simulated world, which ends with the test. Where that fails, it says the seed, how to
        run it again, and what each program wrote last."""
        from weaklink.harness.api import simulation

        self.simulations.append(
            simulation(seed, start_time=start_time, schedule_depth=schedule_depth)
        )
        return self.simulations[-1]


@pytest.fixture
def weaklink(tmp_path: Path) -> Iterator[WeaklinkFixture]:
    """Runs plans: `weaklink("plans/mine.yaml")`. Simulates programs: `weaklink.simulation()`."""
    fixture = WeaklinkFixture(tmp_path)
    yield fixture
    for simulation in fixture.simulations:
        simulation.close()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Have a failure say what its simulated worlds were like."""
    fixture = getattr(item, "funcargs", {}).get("weaklink")
    if call.excinfo is not None and isinstance(fixture, WeaklinkFixture):
        for simulation in (
            simulation for simulation in fixture.simulations if not simulation.is_closed
        ):
            call.excinfo.value.add_note(simulation.failure_summary())
