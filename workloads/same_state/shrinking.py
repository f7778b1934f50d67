"""Shrink a case in few steps, each of which tries many smaller cases at once.

A step may cost an episode, whereas a case costs little. Ordinary delta debugging tries one
candidate at a time, so it would need ten times as many episodes.
"""

from __future__ import annotations

from collections.abc import Collection, Generator, Sequence
from itertools import pairwise
from typing import TypeVar

MAX_CHUNKS = 24  # A longer case first loses whole chunks.

T = TypeVar("T")
# Yields candidates, and receives the positions of those that still fail.
ShrinkSteps = Generator[list[tuple[T, ...]], Collection[int], bool]


def shrink_case(case: tuple[T, ...]) -> ShrinkSteps[T]:
    """Propose smaller cases, and return whether the shortest that failed has no needless request.

    The result is False if a case that has failed does not fail again, because the candidates that
    passed beside it then prove nothing.
    """
    chunk_count = MAX_CHUNKS
    while True:
        chunks = _split(len(case), chunk_count)
        candidates = [case, *(_omit(case, [chunk]) for chunk in chunks)]
        failing = yield candidates
        needless = [chunk for position, chunk in enumerate(chunks, 1) if position in failing]
        if not needless:
            if 0 not in failing or len(chunks) == len(case):
                return 0 in failing
            chunk_count *= 2
            continue

        smaller = _omit(case, needless[:1])
        if len(needless) > 1:
            candidates = _combine_omissions(case, needless)
            failing = yield candidates
            smaller = min([*(candidates[position] for position in failing), smaller], key=len)
        case = smaller


def _combine_omissions(case: tuple[T, ...], needless: Sequence[range]) -> list[tuple[T, ...]]:
    """Return cases without several chunks. Not all may go, if one can stand in for another."""
    selections = [needless]
    for index in range(len(needless)):
        before = needless[:index]
        after = needless[index + 1 :]
        selections += [[*before, *after], before, after]
    distinct = dict.fromkeys(tuple(chunks) for chunks in selections if len(chunks) > 1)
    return [_omit(case, chunks) for chunks in distinct]


def _split(length: int, count: int) -> list[range]:
    count = min(count, length) or 1
    bounds = [length * index // count for index in range(count + 1)]
    return [range(start, end) for start, end in pairwise(bounds) if start < end]


def _omit(case: tuple[T, ...], chunks: Sequence[range]) -> tuple[T, ...]:
    omitted = {index for chunk in chunks for index in chunk}
    return tuple(request for index, request in enumerate(case) if index not in omitted)
