"""Run a scenario against three nodes of a small Python program."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tests.support.builders.programs import REGISTER_CLIENT, make_program
from tests.support.conformance.scenario import Scenario, ScenarioResult, run_scenario
from weaklink.harness.drivers.live.driver import LiveDriver

_PROLOGUE = """
import os, socket, sys
node, port, data = sys.argv[1:]
is_restart = os.path.exists(data + ".started")
open(data + ".started", "w").close()
"""
_EPILOGUE = """
def serve():
    server = socket.create_server(("127.0.0.1", int(port)))
    while True:
        server.accept()[0].close()
serve()
"""


def run_on_program(
    directory: Path,
    source: str,
    scenario: Scenario,
    program_options: Mapping[str, Any] = {},
    **options: Any,
) -> ScenarioResult:
    """Run a scenario with nodes that execute `source`, and then accept connections.

    The source can use `node`, `data` and `is_restart`. `options` are those of `run_scenario`.
    """
    script = directory / "program.py"
    script.write_text(_PROLOGUE + source + _EPILOGUE)
    command = [sys.executable, "-S", str(script), "{node}", "{client}", "{data}"]
    system = make_program(command=command, client=REGISTER_CLIENT, **program_options)
    return run_scenario(LiveDriver(), scenario, system=system, directory=directory, **options)
