"""Decide whether some of a list of amounts add up to a target."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate

MAX_SEARCH_STEPS = 2000


def may_add_up(amounts: Iterable[int], target: int, max_steps: int = MAX_SEARCH_STEPS) -> bool:
    """Return whether a subset of `amounts` may have the sum `target`.

    False is always correct. The problem is NP-complete, so the answer is also True if the search
    is undecided after `max_steps`. That takes more than ten amounts. It tries each size of subset
    separately, which rules out most sizes at once if the amounts are close to each other.

    >>> may_add_up([10, 11, 13], 23), may_add_up([10, 11, 13], 22), may_add_up([10, -3], 7)
    (True, False, True)
    """
    sizes = []
    for amount in amounts:
        sizes.append(abs(amount))
        if amount < 0:  # Count it as taken. To choose its size is then to leave it out.
            target -= amount
    sizes.sort()
    sums = list(accumulate(sizes, initial=0))

    def is_in_range(end: int, count: int, rest: int) -> bool:
        return count <= end and sums[count] <= rest <= sums[end] - sums[end - count]

    # Each entry asks for `count` of the first `end` sizes, with the sum `rest`.
    stack = [(len(sizes), count, target) for count in reversed(range(len(sums)))]
    stack = [entry for entry in stack if is_in_range(*entry)]
    visited = set(stack)
    for _ in range(max_steps):
        if not stack:
            return False
        end, count, rest = stack.pop()
        if rest in (sums[count], sums[end] - sums[end - count]):
            return True
        for entry in ((end - 1, count, rest), (end - 1, count - 1, rest - sizes[end - 1])):
            if is_in_range(*entry) and entry not in visited:
                visited.add(entry)
                stack.append(entry)
    return bool(stack)
