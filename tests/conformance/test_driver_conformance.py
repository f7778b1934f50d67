"""Simulated cores, simulated programs and live nodes are promised the same."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.contracts.nemesis import ACTIONS
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.process_sim.driver import ProcessSimDriver
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.testing.driver_conformance import (
    OF_PROGRAMS,
    PROMISES,
    keep,
    processes_share_a_client,
)

PROGRAM = {"system": "tests.conformance.echo_program:EchoProgram", "needs": ACTIONS}
DRIVERS = [SimDriver, pytest.param(LiveDriver, marks=pytest.mark.live)]


@pytest.mark.parametrize("group", PROMISES)
@pytest.mark.parametrize("driver", DRIVERS)
def test_driver_keeps_its_promises(driver: Any, group: str, tmp_path: Path) -> None:
    keep(driver, tmp_path, *PROMISES[group])


@pytest.mark.parametrize("driver", DRIVERS)
def test_driver_gives_processes_one_client_where_a_plan_has_a_pipeline(
    driver: Any, tmp_path: Path
) -> None:
    keep(driver, tmp_path, processes_share_a_client, pipeline=2)


@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler: apt-get install gcc")
@pytest.mark.parametrize("group", [*PROMISES, "pipeline"])
def test_simulated_world_keeps_the_promises_for_programs(group: str, tmp_path: Path) -> None:
    if group == "pipeline":
        keep(ProcessSimDriver, tmp_path, processes_share_a_client, pipeline=2, **PROGRAM)
    else:
        promises = filter(None, (OF_PROGRAMS.get(one, one) for one in PROMISES[group]))
        keep(ProcessSimDriver, tmp_path, *promises, **PROGRAM)
