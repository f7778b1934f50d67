"""Pages of every size are recognized, and the losses that a fault causes are not pages."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from tests.support.builders.histories import MS, build_history, ok_op
from weaklink.apps.services.checkers.list_growth import has_stopped_growing

CALLS = build_history(*(ok_op(10 * i, 10 * i + 1, 0, "add", i) for i in range(100))).calls


def is_page(listed: Iterable[int]) -> bool:
    """Judge a list of some of 100 elements. A fault occurred just before element 40."""
    missing = [CALLS[i] for i in set(range(100)).difference(listed)]
    return has_stopped_growing(CALLS, len(missing), missing, [395 * MS])


def test_oldest_or_newest_elements_are_a_page_unless_cut_at_the_fault() -> None:
    for size in range(1, 98):
        assert is_page(range(size)) == (size != 40)
        assert is_page(range(100 - size, 100)) == (size != 60)


def test_small_page_in_any_order_is_recognized() -> None:
    assert all(is_page(Random(size).sample(range(100), size)) for size in range(1, 50))


def test_losses_from_a_growing_list_are_no_page() -> None:
    assert not is_page([*range(30), *range(40, 100)])
    assert not is_page(i for i in range(100) if i % 3)
    assert not is_page([])
