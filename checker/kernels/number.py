"""The numbers of a register's values, where its operations are columns of whole numbers: what
checker/encode/values.py works out one by one, its twin."""

from __future__ import annotations

import numpy as np

from weaklink.checker.encode.kinds import A, B, C, D, F
from weaklink.checker.encode.tasks import CAS, NEVER, NOTHING, READ, REFUSED, WRITE
from weaklink.harness.columns import ABSENT

NAMES = ("read", "write", "cas", "refused")
COUNT, WRITTEN, TWICE = range(3)  # places of what is told of all of them
_ABSENT = ABSENT
_GOLDEN, _SHIFT = np.uint64(0x9E3779B97F4A7C15), np.uint64(32)


def _number(code, codes, spots):  # type: ignore[no-untyped-def]
    """The number of a value, the next one where it is new; codes[0] is how many there are."""
    h = np.uint64(code) * _GOLDEN
    i = np.int64((h ^ h >> _SHIFT) & np.uint64(len(spots) - 1))
    while spots[i] > 0:
        if codes[spots[i]] == code:
            return np.int64(spots[i] - 1)
        i = (i + 1) & (len(spots) - 1)
    codes[0] += 1
    spots[i] = codes[0]
    codes[spots[i]] = code
    return np.int64(spots[i] - 1)


def fill_numbers(classes, names, initial, rows, codes, spots, counts):  # type: ignore[no-untyped-def]
    """Fill in what Numbers has, its rows in `rows`, (3, n), of one key's classes as Coded has them.
    `names` are the places of NAMES. `codes`, (3 n + 2,), is room for the values, `spots` for a hash
    table. False where some values are lists of two, which stand otherwise here than there."""
    kind, old, new = rows[0], rows[1], rows[2]
    codes[0] = counts[TWICE] = 0
    spots[:] = 0
    _number(initial, codes, spots)
    for x in range(classes.shape[1]):
        f, new[x] = classes[F, x], -1
        if f == names[1] or f == names[2]:
            if f == names[1] and classes[B, x] != _ABSENT:
                return False
            before = codes[0]
            new[x] = _number(classes[A if f == names[1] else B, x], codes, spots)
            counts[TWICE] += codes[0] == before
    counts[WRITTEN] = codes[0]
    for x in range(classes.shape[1]):
        f, a, c = classes[F, x], classes[A, x], classes[C, x]
        kind[x], old[x] = NOTHING, -1
        if f == names[1]:
            kind[x] = WRITE
        elif f == names[2]:
            kind[x], old[x] = CAS, _number(a, codes, spots)
        elif c != _ABSENT:
            if classes[D, x] != _ABSENT:
                return False
            kind[x] = NEVER if f == names[3] and a == c else READ
            old[x] = _number(c, codes, spots)
        elif f == names[3]:
            kind[x], old[x] = REFUSED, _number(a, codes, spots)
    counts[COUNT] = codes[0]
    return True


def number(classes, names, initial, rows, codes, spots, counts):  # type: ignore[no-untyped-def]
    """Call `fill_numbers` from Python."""
    return fill_numbers(classes, names, initial, rows, codes, spots, counts)
