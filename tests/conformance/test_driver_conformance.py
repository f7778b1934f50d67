"""Run the same conformance suite on the sim and live drivers."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.conformance.driver_conformance import (
    BANDWIDTH_CHECKS,
    BANDWIDTH_OPTIONS,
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
def test_driver_limits_bandwidth(driver: Any, tmp_path: Path) -> None:
    run_conformance_checks(driver, tmp_path, *BANDWIDTH_CHECKS, options=BANDWIDTH_OPTIONS)


@pytest.mark.parametrize("group", ["links", "nodes"])
@pytest.mark.parametrize("driver", DRIVERS)
def test_faults_work_alike_with_limited_bandwidth(driver: Any, group: str, tmp_path: Path) -> None:
    options = {"bandwidth": "100Mbit"}
    run_conformance_checks(driver, tmp_path, *CONFORMANCE_CHECKS[group], options=options)


@pytest.mark.slow
@pytest.mark.parametrize("driver", DRIVERS)
def test_pipelined_processes_share_one_client(driver: Any, tmp_path: Path) -> None:
    run_conformance_checks(driver, tmp_path, check_pipelined_processes_share_client, pipeline=2)
