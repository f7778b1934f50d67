"""The hash table used by compiled kernels."""

from __future__ import annotations

from itertools import groupby, product

import numpy as np

from weaklink.checker.base.jit import compile_kernel
from weaklink.checker.linearizability.encode.arrays import intern_row
from weaklink.checker.linearizability.encode.op_classes import CLASS_ROW_WIDTH
from weaklink.harness.history.integer_encoding import ABSENT, NULL


def test_small_values_across_many_keys_do_not_cluster() -> None:
    rows, slots = np.empty(CLASS_ROW_WIDTH << 16, np.int64), np.full(1 << 17, -1, np.int32)
    for count, (value, key) in enumerate(product(range(200), range(200))):
        row = 0, value, ABSENT, NULL, ABSENT, ABSENT, key
        assert compile_kernel(intern_row)(row, count, None, rows, slots) == count
    assert max(len(list(run)) for is_taken, run in groupby(slots >= 0) if is_taken) < 100
