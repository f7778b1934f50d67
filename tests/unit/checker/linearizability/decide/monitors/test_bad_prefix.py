"""The search for the shortest non-linearizable prefix."""

from __future__ import annotations

from itertools import product

from weaklink.checker.linearizability.decide.monitors.bad_prefix import find_shortest_bad_prefix


def search_first_bad_prefix(first: int, count: int, guess: range) -> tuple[int | None, int]:
    """Search `count` even ranks, of which those from index `first` on are non-linearizable.

    Returns:
        The rank found, and the number of probes.
    """
    search = find_shortest_bad_prefix(
        lambda end: guess if end >= 2 * first else None, range(0, 2 * count, 2)
    )
    probes = 1
    try:
        while True:
            next(search)
            probes += 1
    except StopIteration as stop:
        return stop.value, probes


def test_wrong_guess_does_not_change_result() -> None:
    for first, start, length in product(range(12), range(14), range(5)):
        assert search_first_bad_prefix(first, 12, range(start, start + length))[0] == 2 * first


def test_correct_guess_saves_probes() -> None:
    assert search_first_bad_prefix(70_003, 100_000, range(70_000, 70_007)) == (140_006, 6)
    assert search_first_bad_prefix(70_003, 100_000, range(0))[1] > 16
