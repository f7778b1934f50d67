"""The search for the first prefix that has no order."""

from __future__ import annotations

from itertools import product

from weaklink.checker.linearizability.monitors.bad_prefix import first_of


def searched(first: int, count: int, guess: range) -> tuple[int | None, int]:
    """What is found among so many even ranks if there is no order from place `first` on, and how
    many looks that takes."""
    search = first_of(lambda end: guess if end >= 2 * first else None, range(0, 2 * count, 2))
    looks = 1
    try:
        while True:
            next(search)
            looks += 1
    except StopIteration as stop:
        return stop.value, looks


def test_a_wrong_guess_changes_no_answer() -> None:
    for first, start, length in product(range(12), range(14), range(5)):
        assert searched(first, 12, range(start, start + length))[0] == 2 * first


def test_a_right_guess_saves_looks() -> None:
    assert searched(70_003, 100_000, range(70_000, 70_007)) == (140_006, 6)
    assert searched(70_003, 100_000, range(0))[1] > 16
