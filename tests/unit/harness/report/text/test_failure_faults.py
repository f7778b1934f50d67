"""The choice of the faults that a summary shows next to a violation."""

from __future__ import annotations

from weaklink.harness.report.text.failure_faults import (
    ReportedFault,
    describe_trigger,
    select_nearest_faults,
)

FAULTS = [ReportedFault(f"kill {n}", 10 * n, 10 * n + 2, "") for n in range(10)]


def select(faults: list[ReportedFault], *moments: int) -> list[str]:
    return [fault.description for fault in select_nearest_faults(faults, moments)]


def test_latest_faults_are_nearest_to_a_violation_at_one_moment() -> None:
    assert select(FAULTS, 95) == ["kill 6", "kill 7", "kill 8", "kill 9"]


def test_faults_near_a_lost_write_are_preferred_to_those_before_the_final_read() -> None:
    assert select(FAULTS, 16, 200) == ["kill 0", "kill 1", "kill 2", "kill 3"]


def test_fault_that_is_still_active_is_kept_however_early_it_began() -> None:
    partition = ReportedFault("partition", -5, None, "")
    assert select([partition, *FAULTS], 95) == ["partition", "kill 7", "kill 8", "kill 9"]


def test_cause_of_a_lost_write_is_the_fault_near_the_write() -> None:
    cause = describe_trigger(FAULTS, [200, 19])
    assert "`kill 2`, the nearest of the 10 faults" in cause


def test_cause_names_all_faults_that_were_active() -> None:
    partition = ReportedFault("partition", -5, None, "")
    assert "`partition` and `kill 3`, the nearest" in describe_trigger(
        [partition, *FAULTS[:4]], [31]
    )


def test_failure_without_a_fault_blames_none() -> None:
    assert "before any fault" in describe_trigger([], [5])
