"""Hash sets of configurations, stored as array rows and pruned by dominance (rule R5).

A row consists of 64-bit words: `width` words for each of `done`, `good` and `used` (see
search/frontier.py), then the state, then the 1-based index of the next row in its hash chain. Rows
with the same state and `done` share a chain. A dominated row has its state replaced by TOMBSTONE.

The hash table `heads` is an int64 array whose length is a power of two. Each entry has a
*generation* in its high half, and the first row of its chain in its low half. Starting a new
generation empties the table.

Kernels index the words of a row directly, because creating a view of a row costs as much as
comparing it.
"""

from __future__ import annotations

from typing import Any

import numpy as np

ONE, HALF_WORD = np.uint64(1), np.uint64(32)
HASH_GOLDEN, HASH_MIX = np.uint64(0x9E3779B97F4A7C15), np.uint64(0xBF58476D1CE4E5B9)  # multipliers
STATE, NEXT = -2, -1  # the last words of a row
TOMBSTONE = np.uint64(0xFFFFFFFFFFFFFFFF)
_FIVES, _THREES = np.uint64(0x5555555555555555), np.uint64(0x3333333333333333)
_NIBBLES, _ONES = np.uint64(0x0F0F0F0F0F0F0F0F), np.uint64(0x0101010101010101)
_TWO, _FOUR, _HASH_SHIFT, _TOP_BYTE_SHIFT = np.uint64(2), np.uint64(4), np.uint64(29), np.uint64(56)
_LOW_HALF_MASK = 0xFFFFFFFF


def copy_row(source: Any, j: int, target: Any, i: int) -> None:
    """Copy row `j` of the 2-D array `source` to row `i` of `target`.

    The last column is not copied. That column links a row to the next row in its hash bucket.
    """
    for w in range(source.shape[1] - 1):
        target[i, w] = source[j, w]


def _find_bucket(rows: Any, j: int, heads: Any, generation: int) -> tuple[Any, Any]:
    """Look up row `j` of `rows` in the hash table `heads`.

    Return `(bucket index, first row in the bucket)`. Rows are numbered from 1 in the result, and 0
    means an empty bucket.

    Each table entry is stamped with a generation number. An entry whose stamp is not `generation`
    counts as empty, so the table can be cleared without being rewritten.
    """
    h = rows[j, STATE] * HASH_GOLDEN
    for w in range(rows.shape[1] // 3):
        h = (h ^ rows[j, w]) * HASH_MIX
        h ^= h >> _HASH_SHIFT
    bucket = np.int64((h ^ h >> HALF_WORD) & np.uint64(len(heads) - 1))
    return bucket, heads[bucket] & _LOW_HALF_MASK if heads[bucket] >> 32 == generation else 0


def insert_row(rows: Any, heads: Any, n: int, generation: int) -> int:
    """Add the search state `rows[n]` to the hash table `heads`, unless it is redundant.

    A state is redundant if a stored state allows everything that it allows. Stored states that
    become redundant are marked as deleted. Only table entries stamped with the number `generation`
    count as occupied.

    Returns:
        A positive number if the row was added, and a negative one otherwise. The absolute value
            measures the work done: the number of rows compared, plus one.
    """
    visited, width = 1, rows.shape[1] // 3
    bucket, first = _find_bucket(rows, n, heads, generation)
    j = first - 1
    while j >= 0:
        visited += 1
        is_same = rows[j, STATE] == rows[n, STATE]
        for w in range(width):
            is_same &= rows[j, w] == rows[n, w]
        if is_same:
            is_dominated = dominates = True  # compared with row j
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
    """Merge similar rows among `rows[:n]` in place, and return how many rows remain.

    Each row encodes one state of the linearizability search. Two rows can merge only if they have
    the same model state and the same linearized writes. Their remaining bits may differ in at most
    `max_distance` places. The merged row allows everything that either row allowed.

    `heads` is a scratch hash table. `generation` must be a number not yet used with that table,
    which makes the table count as empty.
    """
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
    """Return the number of set bits in a 64-bit word."""
    x = x - ((x >> ONE) & _FIVES)
    x = (x & _THREES) + ((x >> _TWO) & _THREES)
    x = (x + (x >> _FOUR)) & _NIBBLES
    return np.int64((x * _ONES) >> _TOP_BYTE_SHIFT)


def heap_push(heap: Any, n: int, priority: int, row: int) -> None:
    """Push a row index onto a min-heap of `n` entries. Ties in priority go to the lower row."""
    entry = (priority << 32) | row
    i = n
    while i > 0 and heap[(i - 1) >> 1] > entry:
        heap[i] = heap[(i - 1) >> 1]
        i = (i - 1) >> 1
    heap[i] = entry


def heap_pop(heap: Any, n: int) -> Any:
    """Pop and return the row index with the lowest priority value from a heap of `n` entries."""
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
