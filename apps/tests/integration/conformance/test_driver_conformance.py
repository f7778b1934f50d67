"""Run the drivers' conformance suite on the process simulator, and on containers."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import pytest

from apps.tests.integration.conformance import echo_containers
from apps.tests.support.container_engines import (
    DOCKER,
    PODMAN,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)
from tests.support.conformance.driver_conformance import (
    CONFORMANCE_CHECKS,
    EXTERNAL_PROGRAM_OVERRIDES,
    check_pipelined_processes_share_client,
    run_conformance_checks,
)
from tests.support.paths import SCRIPT_PYTHONPATH
from weaklink.apps.simulation.driver import ProcessSimDriver
from weaklink.nemesis.actions import PROCESS_ACTIONS

PROGRAM_OPTIONS = {
    "system": "apps.tests.integration.conformance.echo_program:EchoProgram",
    "required_actions": PROCESS_ACTIONS,
}


@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler: apt-get install gcc")
@pytest.mark.parametrize("group", [*CONFORMANCE_CHECKS, "pipeline"])
@pytest.mark.quick
@pytest.mark.linux
def test_process_simulator_passes_conformance_suite(group: str, tmp_path: Path) -> None:
    if group == "pipeline":
        run_conformance_checks(
            ProcessSimDriver,
            tmp_path,
            check_pipelined_processes_share_client,
            pipeline=2,
            **PROGRAM_OPTIONS,
        )
    else:
        scenarios = filter(
            None,
            (
                EXTERNAL_PROGRAM_OVERRIDES.get(scenario, scenario)
                for scenario in CONFORMANCE_CHECKS[group]
            ),
        )
        run_conformance_checks(ProcessSimDriver, tmp_path, *scenarios, **PROGRAM_OPTIONS)


@on_engines(DOCKER, PODMAN, REMOTE_TCP)
@pytest.mark.parametrize("group", echo_containers.CONTAINER_CHECKS)
def test_containers_pass_conformance_suite(engine: EngineSession, group: str) -> None:
    command = (sys.executable, "-m", echo_containers.__name__, group, engine.directory)
    assert engine.run(*command, PYTHONPATH=SCRIPT_PYTHONPATH).returncode == 0
