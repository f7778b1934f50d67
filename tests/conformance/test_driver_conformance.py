"""Run the same conformance suite on the sim and live drivers."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.conformance.driver_conformance import (
    CONFORMANCE_CHECKS,
    check_pipelined_processes_share_client,
    run_conformance_checks,
)
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.sim.driver import SimDriver

DRIVERS = [
    pytest.param(SimDriver, marks=pytest.mark.quick),
    pytest.param(LiveDriver, marks=pytest.mark.live),
]


@pytest.mark.parametrize("group", CONFORMANCE_CHECKS)
@pytest.mark.parametrize("driver", DRIVERS)
def test_driver_passes_conformance_suite(driver: Any, group: str, tmp_path: Path) -> None:
    run_conformance_checks(driver, tmp_path, *CONFORMANCE_CHECKS[group])


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.quick
def test_pipelined_processes_share_one_client(driver: Any, tmp_path: Path) -> None:
    run_conformance_checks(driver, tmp_path, check_pipelined_processes_share_client, pipeline=2)
