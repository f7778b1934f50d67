"""Sets of configurations as arrays: a row each, found by hash, with only the best kept (rule R5).

A row's words, of 64 bits: `width` for each of `done`, `good` and `used` (see
checker/search/frontier.py), then its state, and where the next row of its chain is, counted from 1.
Rows of the same state and `done` are on one chain of the hash table; a row that another one makes
superfluous has no state any more, it is GONE. A table is emptied by a new `turn`: heads of older
turns are void.

Kernels take rows by their words, not as arrays of their own: to make a view of a row takes as long
as to compare it.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.compiled import machine_code

ONE = np.uint64(1)
_GONE = np.uint64(0xFFFFFFFFFFFFFFFF)
_GOLDEN = np.uint64(0x9E3779B97F4A7C15)
_MIX = np.uint64(0xBF58476D1CE4E5B9)
_SHIFT, _HALF = np.uint64(29), np.uint64(32)
_FIVES, _THREES = np.uint64(0x5555555555555555), np.uint64(0x3333333333333333)
_NIBBLES, _ONES = np.uint64(0x0F0F0F0F0F0F0F0F), np.uint64(0x0101010101010101)
_TWO, _FOUR, _TOP = np.uint64(2), np.uint64(4), np.uint64(56)
_LOW = 0xFFFFFFFF  # a heap's entry: rank in the high half, row in the low one
WIDER = 2  # words of a row that are none of its bits


class Rows(NamedTuple):
    """Room for some rows: their `words` (n, 3 width + 2) uint64, and the hash table: `heads` (m,)
    int64, the turn in the high half, the first row of the chain in the low one, counted from 1; m
    is a power of two."""

    words: Any
    heads: Any

    @property
    def bits(self) -> Any:
        """The bits of every row, (n, 3 width)."""
        return self.words[:, :-WIDER]

    @property
    def states(self) -> Any:
        """The state of every row, (n,)."""
        return self.words[:, -WIDER]


def room(rows: int, width: int) -> Rows:
    """An empty set of rows."""
    heads = 1 << max(rows - 1, 1).bit_length()
    return Rows(np.zeros((rows, 3 * width + WIDER), np.uint64), np.zeros(heads, np.int64))


def more_room(old: Rows, rows: int, used: int, turn: int) -> Rows:
    """Copy the rows to a set with room for `rows`; `used` of them were put in in this turn."""
    larger = room(rows, old.bits.shape[1] // 3)
    larger.words[: len(old.words)] = old.words
    machine_code(chain)(larger.words, larger.heads, used, turn)
    return larger


def is_gone(words, j):  # type: ignore[no-untyped-def]
    """Whether a row has been made superfluous."""
    return words[j, words.shape[1] - 2] == _GONE


def state_of(words, j):  # type: ignore[no-untyped-def]
    """The state of a row."""
    return np.int64(words[j, words.shape[1] - 2])


def copy(words, j, to, i):  # type: ignore[no-untyped-def]
    """Copy the words of row j to row i of another set."""
    for w in range(words.shape[1] - 1):
        to[i, w] = words[j, w]


def place_of(words, j, heads):  # type: ignore[no-untyped-def]
    """Where the chain of a row's state and `done` begins."""
    size = words.shape[1]
    h = words[j, size - 2] * _GOLDEN
    for w in range((size - 2) // 3):
        h = (h ^ words[j, w]) * _MIX
        h ^= h >> _SHIFT
    h ^= h >> _HALF
    return np.int64(h & np.uint64(heads.shape[0] - 1))


def link(words, heads, j, turn):  # type: ignore[no-untyped-def]
    """Put row j at the front of its chain."""
    h = place_of(words, j, heads)
    first = heads[h] & _LOW if heads[h] >> 32 == turn else np.int64(0)
    words[j, words.shape[1] - 1] = np.uint64(first)
    heads[h] = (turn << 32) | (j + 1)


def insert(words, heads, n, turn):  # type: ignore[no-untyped-def]
    """Take row n, of which all words but the last are there, into a set that has had n rows this
    turn, unless a row of the set makes it superfluous; those that it makes superfluous are gone. 1
    more than the number of rows that were looked at, negative where it was not taken in."""
    looked = 1
    size = words.shape[1]
    width = (size - 2) // 3
    h = place_of(words, n, heads)
    first = heads[h] & _LOW if heads[h] >> 32 == turn else np.int64(0)
    j = first - 1
    while j >= 0:
        looked += 1
        is_same = words[j, size - 2] == words[n, size - 2]
        for w in range(width):
            is_same = is_same and words[j, w] == words[n, w]
        if is_same:
            is_worse = True  # than row j
            is_better = True
            for w in range(width):
                good, used = words[n, width + w], words[n, 2 * width + w]
                its_good, its_used = words[j, width + w], words[j, 2 * width + w]
                is_worse = is_worse and good & ~its_good == 0 and its_used & ~used == 0
                is_better = is_better and its_good & ~good == 0 and used & ~its_used == 0
            if is_worse:
                return -looked
            if is_better:
                words[j, size - 2] = _GONE
        j = np.int64(words[j, size - 1]) - 1
    words[n, size - 1] = np.uint64(first)
    heads[h] = (turn << 32) | (n + 1)
    return looked


def chain(words, heads, n, turn):  # type: ignore[no-untyped-def]
    """Make the hash table of n rows."""
    for j in range(n):
        link(words, heads, j, turn)


def join(words, heads, n, near, turn):  # type: ignore[no-untyped-def]
    """Join each of n rows with an earlier one of the same state and `done` from which it differs in
    at most `near` bits: what either has good is good, what both have used is used. How many rows
    are left; `turn` is a new one."""
    size = words.shape[1]
    width = (size - 2) // 3
    left = np.int64(0)
    for j in range(n):
        h = place_of(words, j, heads)
        i = (heads[h] & _LOW if heads[h] >> 32 == turn else np.int64(0)) - 1
        while i >= 0:
            far = 0 if words[i, size - 2] == words[j, size - 2] else near + 1
            for w in range(width):
                if words[i, w] != words[j, w]:
                    far = near + 1
                far += count(words[i, width + w] ^ words[j, width + w])
                far += count(words[i, 2 * width + w] ^ words[j, 2 * width + w])
            if far <= near:
                break
            i = np.int64(words[i, size - 1]) - 1
        if i >= 0:
            for w in range(width):
                words[i, width + w] |= words[j, width + w]
                words[i, 2 * width + w] &= words[j, 2 * width + w]
            continue
        copy(words, j, words, left)
        link(words, heads, left, turn)
        left += 1
    return left


def count(x):  # type: ignore[no-untyped-def]
    """The number of bits set in a word."""
    x = x - ((x >> ONE) & _FIVES)
    x = (x & _THREES) + ((x >> _TWO) & _THREES)
    x = (x + (x >> _FOUR)) & _NIBBLES
    return np.int64((x * _ONES) >> _TOP)


def push(heap, n, rank, row):  # type: ignore[no-untyped-def]
    """Put a row into a heap of n entries, the smallest rank first, then the older row."""
    entry = (rank << 32) | row
    i = n
    while i > 0 and heap[(i - 1) >> 1] > entry:
        heap[i] = heap[(i - 1) >> 1]
        i = (i - 1) >> 1
    heap[i] = entry


def pop(heap, n):  # type: ignore[no-untyped-def]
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
