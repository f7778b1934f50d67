"""The options of the process simulator."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, date, datetime
from typing import Annotated

from msgspec import Meta

from weaklink.harness.base.durations import MS, SECOND, US, Nanos
from weaklink.harness.base.options import Duration, Options, ScalarType
from weaklink.harness.interfaces.driver import ClockDrift

DEFAULT_START_TIME = 1_800_000_000 * SECOND  # 2027-01-15 08:00 UTC
MAX_DEPTH = 3  # The scheduler's `DELAY_BY_LEVEL` has one delay for each level.
# The shim (libc_shim.c) would confuse earlier times with readings of a monotonic clock.
_SUPPORTED_YEARS = range(2002, 2200)


def parse_timestamp(timestamp: str | date) -> Nanos:
    """Parse an ISO 8601 date or time into nanoseconds since the Unix epoch.

    Fractions of a second are dropped. The default time zone is UTC.

    Raises:
        ValueError: If `timestamp` is not a date, or its year is not supported.

    >>> parse_timestamp("2030-01-01"), parse_timestamp("2030-01-01 01:00:01+01:00")
    (1893456000000000000, 1893456001000000000)
    """
    try:
        parsed = datetime.fromisoformat(str(timestamp))
    except ValueError:
        raise ValueError(
            f"not a date: {timestamp!r} (expected the form 2030-01-31 or 2030-01-31 23:59:50)"
        ) from None
    if parsed.year not in _SUPPORTED_YEARS:
        raise ValueError(
            f"expected a year from {_SUPPORTED_YEARS[0]} to {_SUPPORTED_YEARS[-1]}, "
            f"got {parsed.year}"
        )
    return int(parsed.replace(tzinfo=parsed.tzinfo or UTC).timestamp()) * SECOND


def _format_timestamp(nanos: Nanos) -> str:
    return f"{datetime.fromtimestamp(nanos // SECOND, UTC):%Y-%m-%d %H:%M:%S}"


Timestamp = Annotated[
    int,
    ScalarType(
        "a date such as 2030-01-31 23:59:50", {"type": "string"}, parse_timestamp, _format_timestamp
    ),
]


class ProcessSimOptions(Options):
    """Options of the `process-sim` driver.

    Its controller is the live driver, so `warmup` and `cooldown` are those of `LiveOptions`.

    Attributes:
        latency: The minimum time that a simulated message takes.
        jitter: The maximum random time that is added to the latency.
        fsync: The time that a simulated sync takes.
        clock_drift: The fraction by which a simulated node's clock may run fast or slow.
        start_time: What the clocks of simulated programs show at the start, by default in UTC.
        schedule_depth: How aggressively threads and messages of simulated programs are delayed to
            expose races. 0 adds no delays.
        schedule_choices: The scheduling choices to replay for simulated programs. All that are not
            listed are 0. `weaklink shrink` writes this.
    """

    latency: Duration = 200 * US
    jitter: Duration = MS
    fsync: Duration = MS
    clock_drift: ClockDrift = 0.0
    start_time: Timestamp = DEFAULT_START_TIME
    schedule_depth: Annotated[int, Meta(ge=0, le=MAX_DEPTH)] = 0
    schedule_choices: Mapping[str, Annotated[int, Meta(ge=0)]] | None = None
