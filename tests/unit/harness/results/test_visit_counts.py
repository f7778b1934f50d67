"""The pace of repeated visits predicts how long a build that passes will take."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.results.visit_counts import VisitTimes
from weaklink.nemesis.recorded.episodes import FailoverOutcome


@pytest.mark.parametrize(
    ("exit_code", "failover", "healed_s", "visit_s"),
    [
        (EXIT_OK, FailoverOutcome.SERVED, 3, 20),
        (EXIT_FAILED, FailoverOutcome.SERVED, 3, 4),
        (EXIT_FAILED, FailoverOutcome.SERVED, 19, 20),
        (EXIT_UNKNOWN, FailoverOutcome.UNSERVED, 19, 4),
    ],
)
def test_wait_of_a_failed_visit_is_no_part_of_its_pace(
    exit_code: int, failover: FailoverOutcome, healed_s: int, visit_s: int
) -> None:
    visit = SimpleNamespace(
        header=SimpleNamespace(number=1),
        outcome=SimpleNamespace(healed_at=healed_s * SECOND, failover=failover),
        start=0,
        end=20 * SECOND,
    )
    result: Any = SimpleNamespace(
        last_visit=visit,
        episodes=SimpleNamespace(duration=20 * SECOND),
        exit_code=exit_code,
        duration_s=22,
    )
    assert VisitTimes.from_run(result).estimate_s(visits=10, clusters=3) == 10 * visit_s + 3 * 2
