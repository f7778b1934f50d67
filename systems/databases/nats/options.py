"""The options of `nats`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Literal

from msgspec import Meta

from weaklink.harness.base.durations import SECOND, serialize_duration
from weaklink.harness.base.options import (
    DURATION_PATTERN,
    Period,
    PositiveDuration,
    ScalarType,
    convert_value,
)
from weaklink.systems.databases.options import DatabaseOptions, SettingValue

NATS_DEFAULT_SYNC_INTERVAL = "2m"


def _parse_sync_interval(value: str | float) -> str:
    """Validate NATS's `sync_interval` ("always" or a duration), and return it as text."""
    if value == "always":
        return "always"
    nanos = convert_value(Period, value)
    return value if isinstance(value, str) else serialize_duration(nanos)


_SYNC_INTERVAL_SCHEMA = {
    "type": ["string", "number"],
    "pattern": f"^(always|{DURATION_PATTERN})$",
    "minimum": 0.001,
}
SyncInterval = Annotated[
    str, ScalarType("always, or a duration such as 2m", _SYNC_INTERVAL_SCHEMA, _parse_sync_interval)
]


class NatsOptions(DatabaseOptions):
    """Options of `nats`.

    Attributes:
        sync_interval: How often JetStream syncs: a duration, or `always`. Any value other than the
            default needs NATS 2.10.
        timeout: The time limit of an operation.
        message_size: The payload of each message, in bytes. Large messages make the servers start
            new blocks and compact their logs within a short run.
        retries: How often a client repeats an unacknowledged message, with a `Nats-Msg-Id` by
            which the stream drops duplicates. `timeout` then limits each attempt.
        stream_config: Fields of the stream's configuration, such as `compression`.
        read_mode: With `sync`, a conditional write confirms each read of a register, which makes it
            linearizable. A `plain` read may be stale.
    """

    sync_interval: SyncInterval = NATS_DEFAULT_SYNC_INTERVAL
    timeout: PositiveDuration = 3 * SECOND
    message_size: Annotated[int, Meta(ge=0, le=1_000_000)] = 0
    retries: Annotated[int, Meta(ge=0, le=10)] = 0
    stream_config: Mapping[str, SettingValue] = {}
    read_mode: Literal["sync", "plain"] = "sync"
