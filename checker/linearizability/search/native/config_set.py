"""Sets of configurations as arrays: a row each, found by hash, with only the best kept (rule R5).

A row's words, of 64 bits: `width` for each of `done`, `good` and `used` (see
checker/linearizability/search/frontier.py), then its state, and where the next row of its chain is,
counted from 1. Rows of the same state and `done` are on one chain of the hash table; a row that
another one makes superfluous has no state any more, it is GONE.

A hash table is `heads`, int64, whose length is a power of two. Each has a `turn` in its high half
and the first row of its chain in the low one. A new turn empties the table.

Kernels take rows by their words, not as arrays of their own: to make a view of a row takes as long
as to compare it.
"""

from __future__ import annotations

from typing import Any

import numpy as np

ONE, HALF = np.uint64(1), np.uint64(32)
GOLDEN, MIX = np.uint64(0x9E3779B97F4A7C15), np.uint64(0xBF58476D1CE4E5B9)  # for hashes
STATE, NEXT = -2, -1  # the last words of a row
GONE = np.uint64(0xFFFFFFFFFFFFFFFF)
_FIVES, _THREES = np.uint64(0x5555555555555555), np.uint64(0x3333333333333333)
_NIBBLES, _ONES = np.uint64(0x0F0F0F0F0F0F0F0F), np.uint64(0x0101010101010101)
_TWO, _FOUR, _SHIFT, _TOP = np.uint64(2), np.uint64(4), np.uint64(29), np.uint64(56)
_LOW = 0xFFFFFFFF


def copy(words: Any, j: int, to: Any, i: int) -> None:
    """Copy row j to row i of another set."""
    for w in range(words.shape[1] - 1):
        to[i, w] = words[j, w]


def _chain(words: Any, j: int, heads: Any, turn: int) -> tuple[Any, Any]:
    """The place in the hash table of row j's state and `done`, and the first row of that chain,
    counted from 1."""
    h = words[j, STATE] * GOLDEN
    for w in range(words.shape[1] // 3):
        h = (h ^ words[j, w]) * MIX
        h ^= h >> _SHIFT
    place = np.int64((h ^ h >> HALF) & np.uint64(len(heads) - 1))
    return place, heads[place] & _LOW if heads[place] >> 32 == turn else 0


def insert(words: Any, heads: Any, n: int, turn: int) -> int:
    """Take row n into a set that has had n rows this turn, unless a row of the set makes it
    superfluous; those that it makes superfluous are gone. Returns 1 more than the number of rows
    that were looked at, negative if it was not taken in."""
    looked, width = 1, words.shape[1] // 3
    place, first = _chain(words, n, heads, turn)
    j = first - 1
    while j >= 0:
        looked += 1
        is_same = words[j, STATE] == words[n, STATE]
        for w in range(width):
            is_same &= words[j, w] == words[n, w]
        if is_same:
            is_worse = is_better = True  # than row j
            for w in range(width):
                good, used = words[n, width + w], words[n, 2 * width + w]
                its_good, its_used = words[j, width + w], words[j, 2 * width + w]
                is_worse &= not (good & ~its_good | its_used & ~used)
                is_better &= not (its_good & ~good | used & ~its_used)
            if is_worse:
                return -looked
            if is_better:
                words[j, STATE] = GONE
        j = np.int64(words[j, NEXT]) - 1
    words[n, NEXT], heads[place] = first, turn << 32 | n + 1
    return looked


def join(words: Any, heads: Any, n: int, near: int, turn: int) -> int:
    """Join each of n rows with an earlier one of the same state and `done` from which it differs in
    at most `near` bits: what either has good is good, what both have used is used. Returns how many
    rows are left. `turn` must be a new one."""
    left, width = 0, words.shape[1] // 3
    for j in range(n):
        place, first = _chain(words, j, heads, turn)
        i = first - 1
        while i >= 0:
            far = 0 if words[i, STATE] == words[j, STATE] else near + 1
            for w in range(width):
                if words[i, w] != words[j, w]:
                    far = near + 1
                far += count(words[i, width + w] ^ words[j, width + w])
                far += count(words[i, 2 * width + w] ^ words[j, 2 * width + w])
            if far <= near:
                break
            i = np.int64(words[i, NEXT]) - 1
        if i >= 0:
            for w in range(width):
                words[i, width + w] |= words[j, width + w]
                words[i, 2 * width + w] &= words[j, 2 * width + w]
        else:
            copy(words, j, words, left)
            words[left, NEXT], heads[place] = first, turn << 32 | left + 1
            left += 1
    return left


def count(x: Any) -> Any:
    """The number of bits set in a word."""
    x = x - ((x >> ONE) & _FIVES)
    x = (x & _THREES) + ((x >> _TWO) & _THREES)
    x = (x + (x >> _FOUR)) & _NIBBLES
    return np.int64((x * _ONES) >> _TOP)


def push(heap: Any, n: int, rank: int, row: int) -> None:
    """Put a row into a heap of n entries, the smallest rank first, then the older row."""
    entry = (rank << 32) | row
    i = n
    while i > 0 and heap[(i - 1) >> 1] > entry:
        heap[i] = heap[(i - 1) >> 1]
        i = (i - 1) >> 1
    heap[i] = entry


def pop(heap: Any, n: int) -> Any:
    """Take the first row out of a heap of n entries."""
    top, last = heap[0], heap[n - 1]
    n -= 1
    i = 0
    while True:
        child = 2 * i + 1
        if child >= n:
            break
        if child + 1 < n and heap[child + 1] < heap[child]:
            child += 1
        if heap[child] >= last:
            break
        heap[i] = heap[child]
        i = child
    heap[i] = last
    return top & _LOW
