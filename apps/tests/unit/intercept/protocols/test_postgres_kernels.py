"""The kernel that skips rows gives the same results whether or not it is compiled."""

from __future__ import annotations

from random import Random

import pytest

from tests.support.common_plugin import NEEDS_COMPILED_KERNELS
from tests.support.seeds import Seeds
from tests.unit.harness.base.test_kernels import check_kernels_agree
from weaklink.apps.intercept.protocols.postgres_kernels import skip_rows


def record_transcript(seeds: list[int]) -> list[str]:
    lines = []
    for seed in seeds:
        rows = bytearray(b"D\0\0\0\5x" * 3 + b"D" + Random(seed).randbytes(4))
        lines.append(f"seed {seed}: {[skip_rows(rows[:end], 0) for end in range(len(rows) + 1)]}")
    return lines


@pytest.mark.slow
@NEEDS_COMPILED_KERNELS
def test_compiled_and_uncompiled_kernels_agree(seeds: Seeds) -> None:
    check_kernels_agree(record_transcript, list(seeds(12)))
