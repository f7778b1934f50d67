"""A plan that observes a lasting defect never passes, whatever its check and its fault."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from apps.tests.integration.verdicts.ticket_plans import (
    CHECKS,
    DEFECTS,
    FAULTS,
    Scenario,
    run_scenario,
)
from tests.support.suites_plugin import list_seed_params
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.history.history import History

RUNS = 200
CONTROL_RUNS = 57
WORKLOAD = {"rate": 15, "time_limit": "5s"}
LATEST_ONSET = 60  # The workload buys about 75 tickets if it does nothing else.


def pick_check_and_fault(seed: int) -> tuple[str, str]:
    """Return a different pair for each seed. The two lists have coprime lengths."""
    return list(CHECKS)[seed % len(CHECKS)], list(FAULTS)[seed % len(FAULTS)]


def is_observed(scenario: Scenario, history: History) -> bool:
    """Return whether the plan met the defect so often that it cannot be the fault's doing.

    This uses only which tickets the clients asked for, and which purchases were acknowledged.
    """
    place = CHECKS[scenario.check].place
    is_write_defect = scenario.defect in ("stays down", "fails writes")
    observer = "show" if place in ("operation", "method") and not is_write_defect else "buy"
    calls = [call for call in history.calls if call.invoke.f == observer]
    fault_times = [op.time for op in history.ops if op.process == "nemesis"]
    if scenario.fault != "step" and fault_times:
        first = fault_times[0]
        last = fault_times[-1]
        calls = [c for c in calls if c.is_ok or c.end_time < first or c.invoke.time > last]
    if observer == "buy" and place != "request" and not is_write_defect:
        calls = [call for call in calls if call.is_ok]
    fields = [call.last_op.value or {} for call in calls]
    tickets = [record.get("id") or record.get("buy_id") or 0 for record in fields]
    return sum(ticket >= scenario.onset and ticket % 3 == 0 for ticket in tickets) >= 2


@pytest.mark.parametrize("seed", list_seed_params(RUNS, quick=2, slow=4, nightly=38))
@pytest.mark.linux
def test_sabotaged_server_never_passes(seed: int, tmp_path: Path) -> None:
    rng = random.Random(seed)
    check, fault = pick_check_and_fault(seed)
    defect = rng.choice(
        [defect for defect in DEFECTS if defect != "fails reads" or CHECKS[check].reads_records]
    )
    onset = rng.randint(3, LATEST_ONSET)
    while True:
        scenario = Scenario(check, fault, defect, onset)
        run, history = run_scenario(scenario, tmp_path, seed=seed, **WORKLOAD)
        if run.exit_code != EXIT_OK:
            return
        assert onset > 1 and not is_observed(scenario, history), scenario
        onset //= 2


@pytest.mark.parametrize("seed", list_seed_params(CONTROL_RUNS, quick=2, slow=6, nightly=19))
@pytest.mark.linux
def test_same_plans_pass_without_sabotage(seed: int, tmp_path: Path) -> None:
    scenario = Scenario(*pick_check_and_fault(seed))
    run, _ = run_scenario(scenario, tmp_path, seed=seed, **WORKLOAD)
    assert run.exit_code == EXIT_OK, (scenario, run.summary)
