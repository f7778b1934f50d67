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

ONE, HALF_WORD = np.uint64(1), np.uint64(32)
HASH_GOLDEN, HASH_MIX = np.uint64(0x9E3779B97F4A7C15), np.uint64(0xBF58476D1CE4E5B9)  # for hashes
STATE, NEXT = -2, -1  # the last words of a row
TOMBSTONE = np.uint64(0xFFFFFFFFFFFFFFFF)
_FIVES, _THREES = np.uint64(0x5555555555555555), np.uint64(0x3333333333333333)
_NIBBLES, _ONES = np.uint64(0x0F0F0F0F0F0F0F0F), np.uint64(0x0101010101010101)
_TWO, _FOUR, _HASH_SHIFT, _TOP_BYTE_SHIFT = np.uint64(2), np.uint64(4), np.uint64(29), np.uint64(56)
_LOW_HALF_MASK = 0xFFFFFFFF


def copy_row(source: Any, j: int, target: Any, i: int) -> None:
    """Copy row j to row i of another set."""
    for w in range(source.shape[1] - 1):
        target[i, w] = source[j, w]


def _find_bucket(rows: Any, j: int, heads: Any, generation: int) -> tuple[Any, Any]:
    """The place in the hash table of row j's state and `done`, and the first row of that chain,
    counted from 1."""
    h = rows[j, STATE] * HASH_GOLDEN
    for w in range(rows.shape[1] // 3):
        h = (h ^ rows[j, w]) * HASH_MIX
        h ^= h >> _HASH_SHIFT
    bucket = np.int64((h ^ h >> HALF_WORD) & np.uint64(len(heads) - 1))
    return bucket, heads[bucket] & _LOW_HALF_MASK if heads[bucket] >> 32 == generation else 0


def insert_row(rows: Any, heads: Any, n: int, generation: int) -> int:
    """Take row n into a set that has had n rows this turn, unless a row of the set makes it
    superfluous; those that it makes superfluous are gone. Returns 1 more than the number of rows
    that were looked at, negative if it was not taken in."""
    visited, width = 1, rows.shape[1] // 3
    bucket, first = _find_bucket(rows, n, heads, generation)
    j = first - 1
    while j >= 0:
        visited += 1
        is_same = rows[j, STATE] == rows[n, STATE]
        for w in range(width):
            is_same &= rows[j, w] == rows[n, w]
        if is_same:
            is_dominated = dominates = True  # than row j
            for w in range(width):
                good, used = rows[n, width + w], rows[n, 2 * width + w]
                other_good, other_used = rows[j, width + w], rows[j, 2 * width + w]
                is_dominated &= not (good & ~other_good | other_used & ~used)
                dominates &= not (other_good & ~good | used & ~other_used)
            if is_dominated:
                return -visited
            if dominates:
                rows[j, STATE] = TOMBSTONE
        j = np.int64(rows[j, NEXT]) - 1
    rows[n, NEXT], heads[bucket] = first, generation << 32 | n + 1
    return visited


def merge_similar_rows(rows: Any, heads: Any, n: int, max_distance: int, generation: int) -> int:
    """Join each of n rows with an earlier one of the same state and `done` from which it differs in
    at most `max_distance` bits: what either has good is good, what both have used is used. Returns how many
    rows are left. `generation` must be a new one."""
    kept, width = 0, rows.shape[1] // 3
    for j in range(n):
        bucket, first = _find_bucket(rows, j, heads, generation)
        i = first - 1
        while i >= 0:
            distance = 0 if rows[i, STATE] == rows[j, STATE] else max_distance + 1
            for w in range(width):
                if rows[i, w] != rows[j, w]:
                    distance = max_distance + 1
                distance += popcount(rows[i, width + w] ^ rows[j, width + w])
                distance += popcount(rows[i, 2 * width + w] ^ rows[j, 2 * width + w])
            if distance <= max_distance:
                break
            i = np.int64(rows[i, NEXT]) - 1
        if i >= 0:
            for w in range(width):
                rows[i, width + w] |= rows[j, width + w]
                rows[i, 2 * width + w] &= rows[j, 2 * width + w]
        else:
            copy_row(rows, j, rows, kept)
            rows[kept, NEXT], heads[bucket] = first, generation << 32 | kept + 1
            kept += 1
    return kept


def popcount(x: Any) -> Any:
    """The number of bits set in a word."""
    x = x - ((x >> ONE) & _FIVES)
    x = (x & _THREES) + ((x >> _TWO) & _THREES)
    x = (x + (x >> _FOUR)) & _NIBBLES
    return np.int64((x * _ONES) >> _TOP_BYTE_SHIFT)


def heap_push(heap: Any, n: int, priority: int, row: int) -> None:
    """Put a row into a heap of n entries, the smallest rank first, then the older row."""
    entry = (priority << 32) | row
    i = n
    while i > 0 and heap[(i - 1) >> 1] > entry:
        heap[i] = heap[(i - 1) >> 1]
        i = (i - 1) >> 1
    heap[i] = entry


def heap_pop(heap: Any, n: int) -> Any:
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
    return top & _LOW_HALF_MASK
