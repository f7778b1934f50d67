"""The pace of repeated visits predicts how long a build that passes will take."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import LOST_WRITES
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.results.episode_table import Disturbance, EpisodeFinding
from weaklink.harness.results.run_counts import Counts
from weaklink.harness.results.run_origin import Purpose, RunKey, RunOrigin
from weaklink.harness.results.visit_counts import VisitCounts, VisitTimes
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


def test_loss_in_a_crash_is_counted_apart_from_a_loss_without_one() -> None:
    running, crashed = (
        EpisodeFinding(LOST_WRITES, Verdict.INVALID, ("a",), disturbance, "lost", signature="lost")
        for disturbance in (Disturbance.WITHOUT_CRASH, Disturbance.CRASH)
    )
    origin = RunOrigin(RunKey("a.yaml", "digest", "live"), Purpose.VERIFY)
    result: Any = SimpleNamespace(last_visit=None, duration_s=1, exit_code=EXIT_FAILED)
    counts = VisitCounts(Counts(origin, "a", "isolate")).add_run(result, [running])
    assert (counts.count_failed(running), counts.count_failed(crashed)) == (1, 0)
