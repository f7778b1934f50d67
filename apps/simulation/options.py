"""The options of the process simulator."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Annotated

from msgspec import Meta

from weaklink.harness.base.durations import MS, SECOND, US, Nanos, parse_timestamp
from weaklink.harness.base.options import Duration, Options, ScalarType
from weaklink.harness.contracts.driver import ClockDrift

DEFAULT_START_TIME = 1_800_000_000 * SECOND  # 2027-01-15 08:00 UTC
MAX_DEPTH = 3  # The scheduler's `DELAY_BY_LEVEL` has one delay for each level.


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
