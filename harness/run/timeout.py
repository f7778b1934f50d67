"""Estimate after how long a run must be considered hung."""

from __future__ import annotations

from weaklink.harness.base.durations import SECOND
from weaklink.harness.build.assembler import create_assembler
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import Plan

_BASE_TIMEOUT_S = 300  # For starting the system, checking the history and writing the report.
_MAX_SLOWDOWN = 5  # How many times its planned duration a run may take.
_MAX_GUEST_SLOWDOWN = 100  # Its virtual time waits for the CPU, however busy that is.


def run_timeout(plan: Plan) -> float:
    """Return the wall-clock time in seconds after which a run's worker process is killed.

    A simulated run gets twice as long, because it is replayed if it fails.
    """
    slowdown = _MAX_GUEST_SLOWDOWN if plan.driver is DriverMode.VM else _MAX_SLOWDOWN
    run_time = plan.longest_workload_time + plan.final_read_delay
    timeout_s = _BASE_TIMEOUT_S + slowdown * run_time / SECOND
    timeout_s += create_assembler(plan).estimate_extra_time() / SECOND
    return 2 * timeout_s if plan.driver.is_simulated else timeout_s
