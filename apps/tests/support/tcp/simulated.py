"""Run a TCP sequence in the process simulator."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from apps.tests.support.tcp import peer
from apps.tests.support.tcp.sequences import MUTED_ROLES, NETWORK, ROLES, Observations, TcpSequence
from weaklink.apps.simulation.simulator import ProcessSimulator
from weaklink.harness.base.durations import SECOND
from weaklink.nemesis.actions import DropLinks


def observe_simulation(sequence: TcpSequence, seed: int = 0) -> Observations:
    simulator = ProcessSimulator(seed, ROLES)
    try:
        logs = {role: Path(simulator.directory, f"{role}.log") for role in ROLES}
        for role, log in logs.items():
            steps = [(at, action) for at, actor, action in sequence.steps if actor == role]
            command = [sys.executable, peer.__file__, sequence.timers[role], json.dumps(steps)]
            simulator.start(role, command, {"PYTHONUNBUFFERED": "1"}, log_path=str(log))
        for at, actor, action in sequence.steps:
            if actor == NETWORK:
                simulator.call_at(round(at * SECOND), _change_network, simulator, action)
        end = round((sequence.steps[-1].at + 1) * SECOND)
        simulator.call_at(end, setattr, simulator, "should_stop", True)
        simulator.run()
        outputs = {role: log.read_text() for role, log in logs.items()}
        assert len(simulator.processes) == len(ROLES), outputs
        return {role: json.loads(output) for role, output in outputs.items()}
    finally:
        simulator.close()


def _change_network(simulator: ProcessSimulator, action: str) -> None:
    if links := tuple(link for link in (ROLES, ROLES[::-1]) if link[0] in MUTED_ROLES[action]):
        simulator.network.add(DropLinks("partition", links))
    else:
        simulator.network.heal("partition")
