"""What the sizes of a node's files show."""

from __future__ import annotations

import pytest

from weaklink.harness.base.durations import MS, SECOND
from weaklink.nemesis.episodes.effects import FileChanges


def follow(*listings: dict[str, int], interval: int = SECOND) -> FileChanges:
    changes = FileChanges()
    for step, files in enumerate(listings):
        changes.record(step * interval, {"n1": files})
    return changes


@pytest.mark.parametrize(
    ("before", "after", "is_split"),
    [(500, 520, True), (400, 512, False), (512, 600, False), (0, 600, False), (900, 30, False)],
)
def test_write_is_split_if_it_has_bytes_on_both_sides_of_a_sector_boundary(
    before: int, after: int, is_split: bool
) -> None:
    changes = follow({"log": before}, {"log": after})
    assert bool(changes.list_splitting_nodes(SECOND)) == is_split
    assert not changes.list_splitting_nodes(2 * SECOND)


def test_log_that_shrinks_or_vanishes_shows_a_snapshot() -> None:
    assert follow({"log": 9_000}, {"log": 100}, {"log": 9_000}, {"log2": 10}).snapshot_count == 2


def test_growing_log_and_small_temporary_files_show_none() -> None:
    assert follow({"log": 10, "vote.tmp": 40}, {"log": 9_000, "vote": 40}).snapshot_count == 0


def test_steps_of_one_snapshot_count_once() -> None:
    steps = ({"log": 9_000, "new": 800}, {"log": 9_000, "snapshot": 800}, {"snapshot": 800})
    assert follow(*steps, interval=10 * MS).snapshot_count == 1
