"""Commits to SQLite need steps between them, unless the idle system explains them."""

import pytest

from weaklink.apps.sweep.commit_gaps import find_commit_gaps
from weaklink.apps.sweep.effects.records import ChangeKind, TableChange, TableKey
from weaklink.apps.sweep.session_spec import (
    ClientReply,
    CommitSample,
    RequestId,
    RequestObservation,
    ScenarioRecording,
    StoreCoverage,
)
from weaklink.harness.base.durations import MS, SECOND


@pytest.mark.parametrize(
    ("counts", "idle_count", "has_gap"),
    [
        ([1, 1, 1], 0, False),
        ([2, 2, 2], 0, True),
        ([2, 1, 1], 5, False),
        ([3, 2, 2], 5, True),
        ([4, 3, 4], 500, False),
        ([None, 1, 1], 0, False),
        ([None, None, None], 0, True),
    ],
)
def test_only_the_commits_of_the_request_count(
    counts: list[int | None], idle_count: int, has_gap: bool
) -> None:
    samples = [
        RequestObservation(
            RequestId("order", "POST /orders"),
            ClientReply(201),
            (TableChange(TableKey("app", "orders", ChangeKind.INSERT), 1),),
            commits=CommitSample({} if count is None else {"app": count}, 50 * MS),
        )
        for count in counts
    ]
    idle = (CommitSample({"app": idle_count}, 10 * SECOND),)
    recording = ScenarioRecording(stores=StoreCoverage(embedded=("app",)), idle_commits=idle)
    assert any(find_commit_gaps(samples, recording)) == has_gap
