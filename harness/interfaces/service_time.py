"""Service times: how long a simulated node is busy with each message, in FIFO order."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated

from weaklink.harness.base.durations import Nanos, serialize_duration
from weaklink.harness.base.options import (
    DURATION_PATTERN,
    Duration,
    OptionCode,
    OptionError,
    OptionMarker,
    Options,
    ScalarType,
    convert_value,
)
from weaklink.harness.history.node_state import NodeId


def _parse_service_time(value: str | float) -> Nanos:
    """Parse the time to process one message into nanoseconds. A nonzero time needs a unit."""
    time: Nanos = convert_value(Duration, value)
    if time and not isinstance(value, str):  # A bare number would mean seconds, per message.
        raise ValueError(f"a service time needs a unit, such as {value}ms or {value}us")
    return time


def _parse_factor(value: str | float) -> float:
    """Parse a non-negative multiplier that is written as "10x" or as a number."""
    if isinstance(value, str) and not re.fullmatch(_FACTOR_PATTERN, value):
        raise ValueError(f"expected a factor such as 10x, got {value!r}")
    factor = float(value[:-1] if isinstance(value, str) else value)
    if factor < 0:
        raise OptionError((), f"expected 0 or more, got {value}", OptionCode.OUT_OF_RANGE)
    return factor


_FACTOR_PATTERN = r"\d+(\.\d+)?x"
_ServiceTime = Annotated[
    int,
    ScalarType(
        "a duration such as 20ms",
        {
            "type": ["string", "number"],
            "pattern": f"^{DURATION_PATTERN}$",
            "minimum": 0,
            "maximum": 0,
        },
        _parse_service_time,
        serialize_duration,
    ),
]
_Factor = Annotated[
    float,
    ScalarType(
        "a factor such as 10x",
        {"type": ["string", "number"], "pattern": f"^{_FACTOR_PATTERN}$", "minimum": 0},
        _parse_factor,
    ),
]


class ServiceTimes(Options, kw_only=False):
    """How long a simulated node is busy with each kind of message.

    A kind is a message's tag in lowercase, or `tag/operation` if one type of message carries
    several operations; the more specific kind wins. A message with several `entries` is charged
    once per entry. The kind `default` stands for all messages that are not listed.

    Attributes:
        receive: The time to handle a message of this kind.
        send: The time to send a message, by kind.
        nodes: A factor for all service times, by node.
    """

    receive: Annotated[Mapping[str, _ServiceTime], OptionMarker.EXTRA_KEYS] = {}
    send: Mapping[str, _ServiceTime] = {}
    nodes: Mapping[NodeId, _Factor] = {}

    def __bool__(self) -> bool:
        """Return whether any message has a nonzero processing time."""
        return any(self.receive.values()) or any(self.send.values())
