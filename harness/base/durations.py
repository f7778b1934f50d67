"""Parse and format durations. Weaklink represents all times as integer nanoseconds."""

from __future__ import annotations

import re

from weaklink.harness.base.errors import UserError

Nanos = int

US: Nanos = 1_000
MS: Nanos = 1_000_000
SECOND: Nanos = 1_000_000_000
"""One second, in nanoseconds."""
HOUR: Nanos = 3600 * SECOND  # The initial value of node clocks if faults can set them back.

_NANOS_PER_UNIT = {"ns": 1, "us": US, "ms": MS, "s": SECOND, "m": 60 * SECOND, "h": 3600 * SECOND}
_MAX_DURATION = 2**62  # 146 years, so that the sum of two times fits in 64 bits.
_DURATION_PART = re.compile(r"(\d+(?:\.\d+)?)\s*(ns|us|ms|s|m|h)")


def parse_duration(text: str | int | float) -> Nanos:
    """Parse a duration into nanoseconds.

    Args:
        text: A string such as "500ms" or "1m30s", or a number of seconds. The units are ns, us, ms,
            s, m and h.

    Returns:
        The duration in nanoseconds.

    Raises:
        ValueError: If `text` is not a duration, is negative, or exceeds about 146 years.

    >>> parse_duration("500ms"), parse_duration("1m30s"), parse_duration(2)
    (500000000, 90000000000, 2000000000)
    """
    if isinstance(text, bool) or not isinstance(text, (str, int, float)):
        raise ValueError(f"not a duration: {text!r}")
    if isinstance(text, (int, float)):
        if not 0 <= text:
            raise ValueError(f"not a duration: {text!r}")
        return _round_within_limit(text * SECOND, text)
    stripped = text.strip()
    parts = _DURATION_PART.findall(stripped)
    if not parts or _DURATION_PART.sub("", stripped).strip():
        raise ValueError(
            f"not a duration: {text!r} (expected a number followed by ns, us, ms, s, m or h)"
        )
    return _round_within_limit(
        sum(float(number) * _NANOS_PER_UNIT[unit] for number, unit in parts), text
    )


def parse_duration_flag(text: str) -> Nanos:
    """Parse a command-line duration into nanoseconds. A bare number means seconds.

    Raises:
        ValueError: If `text` is not a duration.

    >>> parse_duration_flag("10"), parse_duration_flag("0.5"), parse_duration_flag("10s")
    (10000000000, 500000000, 10000000000)
    """
    return parse_duration(float(text) if text.replace(".", "", 1).isdecimal() else text)


def serialize_duration(nanos: Nanos) -> str:
    """Format a duration so that `parse_duration` recovers the exact value.

    >>> [serialize_duration(time) for time in (20_000_000_000, 1_500_000_000, 1_234)]
    ['20s', '1500ms', '1234ns']
    """
    for unit, size in (("s", SECOND), ("ms", MS), ("us", US)):
        if nanos % size == 0:
            return f"{nanos // size}{unit}"
    return f"{nanos}ns"


def format_ms(time_ms: float) -> str:
    """Format a number of milliseconds as a duration for a plan, such as "250ms"."""
    return serialize_duration(round(time_ms) * MS)


def _round_within_limit(nanos: float, text: str | float) -> Nanos:
    """Round `nanos` to an integer. Raise ValueError, quoting the input `text`, above 146 years."""
    if nanos > _MAX_DURATION:
        raise ValueError(f"duration is too long: {text!r}")
    return round(nanos)


def format_duration(nanos: Nanos) -> str:
    """Format a duration for display, rounded and in the largest unit that fits.

    >>> format_duration(12_310_000_000), format_duration(312_000_000), format_duration(45_000)
    ('12.31 s', '312 ms', '45 us')
    """
    for size, unit in ((SECOND, "s"), (MS, "ms"), (US, "us")):
        if abs(nanos) >= size:
            value = nanos / size
            return f"{value:.0f} {unit}" if value >= 100 else f"{value:.4g} {unit}"
    return f"{nanos} ns"


def parse_duration_option(flag: str, text: str) -> Nanos:
    """Parse the duration given to a flag, or raise a UserError that names the flag."""
    try:
        return parse_duration_flag(text)
    except ValueError as error:
        raise UserError(f"{flag}: {error}") from None


def format_time(time: Nanos) -> str:
    """Format a time in seconds, as in "12.310 s". Times below 1 ms use a smaller unit."""
    return format_duration(time) if abs(time) < MS else f"{time / SECOND:.3f} s"


def format_precise_time(time: Nanos) -> str:
    """Format a time with a unit that suits its magnitude: "66.36 ms", "12.310 s"."""
    return format_duration(time) if time < SECOND else format_time(time)
