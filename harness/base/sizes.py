"""Parse and format numbers of bytes. A KB is 1,024 bytes."""

from __future__ import annotations

import re

_SIZE_PATTERN = re.compile(r"(\d+(?:\.\d+)?)\s*([KMGT]?)I?B?")
_BYTES_PER_UNIT = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
_MAX_SIZE_BYTES = 1 << 60


def parse_size(size: str | float) -> int:
    """Convert a size such as "1GB" or "500 MB", or a number, to bytes.

    Raises:
        ValueError: If `size` is not a valid size.

    >>> parse_size("1GB"), parse_size("500 kb"), parse_size(2e9)
    (1073741824, 512000, 2000000000)
    """
    if isinstance(size, str):
        match = _SIZE_PATTERN.fullmatch(size.strip().upper())
        if match:
            return round(float(match[1]) * _BYTES_PER_UNIT[match[2]])
    elif (
        isinstance(size, (int, float)) and not isinstance(size, bool) and 0 < size < _MAX_SIZE_BYTES
    ):
        return round(size)
    raise ValueError(f"expected a size such as 1GB, got {size!r}")


def format_size(size_bytes: int) -> str:
    """Format a number of bytes with a readable unit.

    >>> format_size(2 << 30), format_size(500_000_000), format_size(1000)
    ('2 GB', '477 MB', '1000 B')
    """
    for unit_bytes, unit in ((1 << 30, "GB"), (1 << 20, "MB"), (1 << 10, "KB")):
        if size_bytes >= unit_bytes:
            return f"{size_bytes / unit_bytes:.3g} {unit}"
    return f"{size_bytes} B"
