"""Run standalone programs on a single simulated host."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from weaklink.apps.simulation.simulator import ProcessSimulator


def run_on_simulated_host(
    log: Path, *commands: Sequence[str], environment: Mapping[str, str], directory: str = ""
) -> ProcessSimulator:
    """Start the commands together, and run until the last one in the list exits.

    Returns the closed simulator.
    """
    simulator = ProcessSimulator(1, ["n1"])
    try:
        for command in commands:
            process = simulator.start("n1", command, environment, cwd=directory, log_path=str(log))
        simulator.on_process_exit = lambda exited: setattr(
            simulator, "should_stop", exited is process
        )
        simulator.run()
    finally:
        simulator.close()
    return simulator
