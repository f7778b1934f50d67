"""A run with episodes is measured until its last one, and without the checks between them."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.episodes import episode_rows, fault_rows, stage_row
from tests.support.builders.histories import build_history, ok_op
from weaklink.harness.analysis.outages import (
    find_longest_failure_series,
    find_longest_outage,
    list_measured_requests,
)
from weaklink.harness.analysis.phases import split_into_phases
from weaklink.harness.analysis.time_use import divide_run_clock
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.performance import RunPhase
from weaklink.harness.interfaces.service_check import RunStage


def make_visit(start: int, number: int, served_until: int = 1000) -> list[Any]:
    """Return an episode of 5 s. Its workload lasts 1 s, with a fault and a write every 10 ms."""
    rows = [
        *episode_rows("pause n1", start, start + 5000, number, 3),
        *stage_row(start, RunStage.WORKLOAD),
        *fault_rows("pause", start + 199, start + 599, "n1"),
        *stage_row(start + 1000, RunStage.SERVICE_CHECK),
        *ok_op(start + 4000, start + 4001, 0, "write", 1),
    ]
    for time in range(start + 1, start + served_until, 10):
        rows += ok_op(time, time + 4, 0, "write", 1)
    return rows


def make_run() -> History:
    return build_history(*(make_visit(5000 * index, index + 1) for index in range(3)))


@pytest.mark.parametrize("time_limit", [SECOND, 60 * SECOND])
def test_throughput_counts_only_the_time_of_the_workload(time_limit: int) -> None:
    requests = split_into_phases(make_run(), time_limit)
    assert requests.select(RunPhase.ALL).successes == 299  # The first one ends the start-up.
    for phase in (RunPhase.BEFORE, RunPhase.DURING, RunPhase.AFTER):
        seconds = requests.measure_duration(phase) / SECOND
        assert requests.select(phase).successes / seconds == pytest.approx(100, rel=0.03)


def test_checks_between_episodes_count_as_recovery() -> None:
    use = divide_run_clock(make_run(), SECOND, 16 * SECOND, awaits_startup=True)
    assert (use.faults_s, use.recovery_s) == pytest.approx((3, 13), abs=0.02)
    assert use.total_s == pytest.approx(16)


@pytest.mark.parametrize(("served_until", "expected_ms"), [(1000, 10), (800, 3206)])
def test_waiting_for_the_last_request_is_an_outage_only_if_service_had_stopped(
    served_until: int, expected_ms: int
) -> None:
    lost = [(900, 1, "invoke", "write", 2), (3900, 1, "info", "write", 2, {"error": "timeout"})]
    history = build_history(make_visit(0, 1, served_until), lost)
    _, outage = find_longest_outage(list_measured_requests(history), [])
    assert outage.length == pytest.approx(expected_ms * MS, abs=110 * MS)


@pytest.mark.parametrize(("second_failure", "expected_ms"), [(900, 600), (5300, 0)])
def test_series_of_failures_ends_with_its_episode(second_failure: int, expected_ms: int) -> None:
    failures = [
        [(time, 1, "invoke", "read", None), (time + 1, 1, "fail", "read", None, {"error": "down"})]
        for time in (300, second_failure)
    ]
    history = build_history(make_visit(0, 1), make_visit(5000, 2), *failures)
    _, series = find_longest_failure_series(list_measured_requests(history), 0)
    assert series.length == expected_ms * MS
