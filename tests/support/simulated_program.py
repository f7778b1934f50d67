"""Programs that run alone, on one host of a simulated world."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from weaklink.harness.drivers.process_sim.simulator import World


def alone(
    log: Path, *commands: Sequence[str], environment: Mapping[str, str], folder: str = ""
) -> World:
    """Start these at the same time, and run them until the last one has ended: the world, which is
    closed."""
    world = World(1, ["n1"])
    try:
        for command in commands:
            process = world.start("n1", command, environment, folder=folder, log=str(log))
        world.ended = lambda ended: setattr(world, "is_over", ended is process)
        world.run()
    finally:
        world.close()
    return world
