"""The method `simulation` of the pytest fixture `weaklink`."""

from __future__ import annotations

from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

from weaklink.harness.pytest_plugin import WeaklinkFixture

if TYPE_CHECKING:
    from weaklink.apps.simulation.api import Simulation


class SimulationFixture(WeaklinkFixture):
    """Also provides `weaklink.simulation` to a test."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.simulations: list[Simulation] = []

    def simulation(
        self, seed: int = 1, *, start_time: str | datetime | None = None, schedule_depth: int = 0
    ) -> Simulation:
        """Create a simulation that is closed when the test ends.

        If the test fails, its report includes the seed, the command that reproduces it, and the
        last output of each program. The arguments are those of `weaklink.simulation`.
        """
        from weaklink.apps.simulation.api import simulation

        self.simulations.append(
            simulation(seed, start_time=start_time, schedule_depth=schedule_depth)
        )
        return self.simulations[-1]

    def annotate(self, error: BaseException) -> None:
        """Add the state of each open simulation to the exception of a failed test."""
        super().annotate(error)
        for simulation in self.simulations:
            if not simulation.is_closed:
                error.add_note(simulation.failure_summary())

    def close(self) -> None:
        """Stop the test's clusters, and then its simulations."""
        with ExitStack() as cleanup:
            for simulation in self.simulations:
                cleanup.callback(simulation.close)
            super().close()
