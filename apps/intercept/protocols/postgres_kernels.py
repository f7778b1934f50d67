"""The inner loop of the PostgreSQL decoder. See harness/base/kernels.py."""

from __future__ import annotations

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import int64
else:
    from weaklink.harness.base.c_types import int64

DATA_ROW = cython.declare(int64, ord("D"))


def skip_rows(buffer: bytearray, start: int64) -> int64:
    """Return the end of the consecutive rows at `start`, which may be beyond the buffer."""
    length: int64
    while start + 5 <= len(buffer) and buffer[start] == DATA_ROW:
        length = buffer[start + 1]
        length = length << 24 | buffer[start + 2] << 16 | buffer[start + 3] << 8 | buffer[start + 4]
        if length < 4:
            break
        start += length + 1
    return start
