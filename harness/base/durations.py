"""Time: integer nanoseconds everywhere, and durations as people write them."""

from __future__ import annotations

import re
from datetime import UTC, date, datetime

Nanos = int

US: Nanos = 1_000
MS: Nanos = 1_000_000
SECOND: Nanos = 1_000_000_000
AN_HOUR: Nanos = 3600 * SECOND  # what nodes' clocks show at first, where faults may set them back

_UNITS = {"ns": 1, "us": US, "ms": MS, "s": SECOND, "m": 60 * SECOND, "h": 3600 * SECOND}
_LONGEST = 2**62  # ns, 146 years: a time and its sum with another fit 64 bits
_YEARS = range(2002, 2200)  # earlier times look like those of a monotonic clock (libc_shim.c)
_DURATION = re.compile(r"(\d+(?:\.\d+)?)\s*(ns|us|ms|s|m|h)")


def interval(text: str | int | float) -> Nanos:
    """A duration that something waits for again and again: a timeout, a heartbeat.

    Raises ValueError as `duration` does, and for less than a millisecond: time would stand still.
    """
    if (time := duration(text)) < MS:
        raise ValueError(f"too short: {text!r} (1ms or more)")
    return time


def duration(text: str | int | float) -> Nanos:
    """Nanoseconds in a duration such as "500ms", "1m30s" or a bare number of seconds.

    >>> duration("500ms"), duration("1m30s"), duration(2)
    (500000000, 90000000000, 2000000000)

    Raises ValueError, naming the units there are, for anything else.
    """
    if isinstance(text, bool) or not isinstance(text, (str, int, float)):
        raise ValueError(f"not a duration: {text!r}")
    if isinstance(text, (int, float)):
        if not 0 <= text:
            raise ValueError(f"not a duration: {text!r}")
        return _bounded(text * SECOND, text)
    compact = text.strip()
    parts = _DURATION.findall(compact)
    if not parts or _DURATION.sub("", compact).strip():
        raise ValueError(f"not a duration: {text!r} (a number and ns, us, ms, s, m or h)")
    return _bounded(sum(float(number) * _UNITS[unit] for number, unit in parts), text)


def typed(text: str) -> Nanos:
    """A duration as it is typed after a flag: a bare number is of seconds there too.

    >>> typed("10"), typed("0.5"), typed("10s")
    (10000000000, 500000000, 10000000000)

    Raises ValueError as `duration` does.
    """
    return duration(float(text) if text.replace(".", "", 1).isdecimal() else text)


def moment(when: str | date) -> Nanos:
    """What a wall clock shows on a date, to the second; in UTC, unless it names a time zone.

    >>> moment("2030-01-01"), moment("2030-01-01 01:00:01+01:00")
    (1893456000000000000, 1893456001000000000)

    Raises ValueError for anything else.
    """
    try:
        found = datetime.fromisoformat(str(when))
    except ValueError:
        raise ValueError(f"not a date: {when!r} (2030-01-31, or 2030-01-31 23:59:50)") from None
    if found.year not in _YEARS:
        raise ValueError(f"expected a year from {_YEARS[0]} to {_YEARS[-1]}, got {found.year}")
    return int(found.replace(tzinfo=found.tzinfo or UTC).timestamp()) * SECOND


def serialize_duration(time: Nanos) -> str:
    """Format a duration so that `duration` parses it back to the same number of nanoseconds.

    >>> [serialize_duration(time) for time in (20_000_000_000, 1_500_000_000, 1_234)]
    ['20s', '1500ms', '1234ns']
    """
    for unit, size in (("s", SECOND), ("ms", MS), ("us", US)):
        if time % size == 0:
            return f"{time // size}{unit}"
    return f"{time}ns"


def _bounded(time: float, text: str | float) -> Nanos:
    if time > _LONGEST:
        raise ValueError(f"too long: {text!r}")
    return round(time)


def show(time: Nanos) -> str:
    """A duration as people read it.

    >>> show(12_310_000_000), show(312_000_000), show(45_000)
    ('12.31 s', '312 ms', '45 us')
    """
    for size, unit in ((SECOND, "s"), (MS, "ms"), (US, "us")):
        if abs(time) >= size:
            value = time / size
            return f"{value:.0f} {unit}" if value >= 100 else f"{value:.4g} {unit}"
    return f"{time} ns"
