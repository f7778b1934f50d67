"""The hash table of machine code."""

from __future__ import annotations

from itertools import groupby, product

import numpy as np

from weaklink.checker.base.jit import machine_code
from weaklink.checker.linearizability.encode.arrays import number_of
from weaklink.checker.linearizability.encode.op_classes import WIDTH
from weaklink.harness.history.interning import ABSENT, NULL


def test_the_same_small_values_written_to_many_keys_do_not_crowd_together() -> None:
    rows, spots = np.empty(WIDTH << 16, np.int64), np.full(1 << 17, -1, np.int32)
    for count, (value, key) in enumerate(product(range(200), range(200))):
        row = 0, value, ABSENT, NULL, ABSENT, ABSENT, key
        assert machine_code(number_of)(row, count, None, rows, spots) == count
    assert max(len(list(run)) for is_taken, run in groupby(spots >= 0) if is_taken) < 100
