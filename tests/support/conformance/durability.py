"""Run the table of durability_cases.py on a driver. All its cases share one run."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

from tests.support.conformance import durability_cases
from tests.support.conformance.durability_cases import (
    CASES,
    CUT_REQUEST,
    OUTCOME_PREFIX,
    SLOW_REQUEST,
    SYNC_DELAY_S,
)
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan

EXPECTED_OUTCOMES = {name: case.expected for name, case in CASES.items()}
TIME_LIMIT = "90s"  # The node ends the run as soon as it has logged all outcomes.


def measure_outcomes(results_dir: Path, driver: str, **driver_options: Any) -> dict[str, str]:
    """Return what a power failure has left of each case, to compare with EXPECTED_OUTCOMES."""
    slow_disk = {"fault": "slow-disk", "delay": f"{SYNC_DELAY_S:g}s", "duration": TIME_LIMIT}
    plan = {
        "system": {
            "command": [sys.executable, durability_cases.__file__, "{client}", "{data}"],
            "client": {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}/{value}"}}},
        },
        "driver": driver,
        "driver_options": driver_options,
        "nodes": 1,
        "workload": {"name": "register", "keys": 1},
        "nemesis": [
            {"fault": "lose-unsynced", "trigger": {"logs": CUT_REQUEST}, "duration": "10ms"},
            {**slow_disk, "trigger": {"logs": SLOW_REQUEST}},
        ],
        "stop_on": "invalid",
        "time_limit": TIME_LIMIT,
        "concurrency": 1,
        "rate": 10,
    }
    if driver != "sim":  # The first round begins as soon as the node listens.
        plan["driver_options"] = {"sync_after_setup": False, **driver_options}
    options = RunOptions(results_dir=results_dir, retention=Retention.HISTORIES)
    result = run_plan(load_plan(plan), options)
    assert result.directory, result.summary

    outcomes: dict[str, str] = {}
    for line in Path(result.directory, "n1", "node.log").read_text().splitlines():
        _, prefix, outcome = line.partition(OUTCOME_PREFIX)
        if prefix:
            outcomes.setdefault(*json.loads(outcome))
    assert outcomes, result.summary
    return outcomes
