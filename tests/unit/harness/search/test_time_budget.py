"""A campaign leaves time for shrinking, and accounts for the rest."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from weaklink.harness.analysis.time_use import TimeUse
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.search.time_budget import CampaignBudget

LIVE_RUN = RunResult(
    plan="store",
    title="",
    seed=0,
    driver=DriverKind.LIVE,
    started="",
    directory=None,
    results={},
    exit_code=1,
    duration_s=80,
    ops=0,
    reproduce="",
    signature="first",
    time_use=TimeUse(faults_s=60, start_s=20),
)
SIMULATED_RUN = replace(LIVE_RUN, driver=DriverKind.SIM, duration_s=5, time_use=None)


@pytest.mark.parametrize(("found_s", "limit_s"), [(80, 600), (1790, 600), (1870, 530)])
@pytest.mark.parametrize("run", [LIVE_RUN, replace(LIVE_RUN, driver=DriverKind.VM)])
def test_costly_failure_is_shrunk_whenever_it_is_found(
    run: RunResult, found_s: int, limit_s: int
) -> None:
    budget = CampaignBudget(0, 1800, jobs=1)
    budget.request_shrink(run)
    assert budget.start_shrink(found_s, is_idle=True) == (run, limit_s)


@pytest.mark.parametrize(
    ("max_time_s", "expected"), [(1800, [(1800, 2400)]), (3600, [(2400, 3000), (3600, 4200)])]
)
def test_live_failures_wait_for_the_search_and_share_one_overtime(
    max_time_s: int, expected: list[tuple[int, int]]
) -> None:
    budget = CampaignBudget(0, max_time_s, jobs=1)
    for signature in "abcdef":
        budget.request_shrink(replace(LIVE_RUN, signature=signature))
    periods = []
    now_s = 100.0
    while now_s < 5000:
        if shrink := budget.start_shrink(now_s, is_idle=now_s >= max_time_s):
            periods.append((now_s, now_s + shrink[1]))
        now_s += shrink[1] if shrink else 100
    assert periods == expected


def test_default_search_of_a_database_shrinks_although_its_last_run_ended_late() -> None:
    budget = CampaignBudget(0, 600, jobs=1)
    budget.request_shrink(LIVE_RUN)
    assert budget.start_shrink(670, is_idle=True) == (LIVE_RUN, 530)


def test_waiting_live_failure_does_not_delay_a_simulated_one() -> None:
    budget = CampaignBudget(0, 1800, jobs=1)
    budget.request_shrink(LIVE_RUN)
    budget.request_shrink(SIMULATED_RUN)
    assert budget.start_shrink(100) == (SIMULATED_RUN, 60)


@pytest.mark.parametrize(
    ("run", "max_time_s"), [(LIVE_RUN, 0), (LIVE_RUN, 60), (SIMULATED_RUN, 60)]
)
def test_short_or_simulated_campaign_has_no_overtime(run: RunResult, max_time_s: int) -> None:
    budget = CampaignBudget(0, max_time_s, jobs=1)
    budget.request_shrink(run)
    assert budget.start_shrink(61, is_idle=True) is None


def test_time_of_all_jobs_counts_except_for_shrinking_and_simulation() -> None:
    budget = CampaignBudget(1000, 1800, jobs=2)
    budget.finish_run(SIMULATED_RUN, 1005)  # Job 2.
    assert not budget.time_use
    budget.finish_run(LIVE_RUN, 1083)  # Job 1, with 3 s of overhead. It then shrinks.
    budget.request_shrink(LIVE_RUN)
    budget.start_shrink(1083, is_idle=True)
    budget.finish_run(replace(LIVE_RUN, time_use=None), 1085)  # Job 2 has an error after 80 s.
    budget.finish_run(LIVE_RUN, 1166)  # Job 2, with 1 s of overhead.
    budget.finish_shrink(LIVE_RUN.signature, 1500)
    assert budget.time_use == TimeUse(faults_s=120, start_s=40, other_s=3 + 80 + 1)
