"""The terms in which plans, drivers and reports describe a run's performance."""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Annotated

from msgspec import Meta

from weaklink.harness.base.durations import Nanos, serialize_duration
from weaklink.harness.base.options import (
    DURATION_PATTERN,
    OptionCode,
    OptionError,
    Options,
    PositiveDuration,
    ScalarType,
    convert_value,
)
from weaklink.harness.history.node_state import NodeId

LIMITS_CHECK = "limits"
_BOUNDS = ("p50", "p95", "p99", "max_latency", "min_throughput", "max_outage")


def _parse_time_bound(value: str | float) -> Nanos:
    time: Nanos = convert_value(PositiveDuration, value)
    if not isinstance(value, str):  # `p99: 50` would mean seconds, and always hold.
        raise ValueError(f"a limit needs a unit, such as {value}ms or {value}s")
    return time


_TimeBound = Annotated[
    int,
    ScalarType(
        "a duration such as 20ms",
        {"type": "string", "pattern": f"^{DURATION_PATTERN}$"},
        _parse_time_bound,
        serialize_duration,
    ),
]


class RunPhase(StrEnum):
    """A part of a run, relative to its faults. `ALL` consists of the other three."""

    BEFORE = "before"  # Before the first fault. A run without faults has no other phase.
    DURING = "during"  # While any fault is being injected, active or being healed.
    AFTER = "after"  # Between faults, and after the last one.
    ALL = "all"


class PerformanceLimit(Options):
    """Bounds on the latency, throughput and outages of an operation in one phase of a run.

    Attributes:
        operation: The operation, such as `write`. By default, all operations together.
        phase: Whether the bounds apply `before`, `during` or `after` the faults, or to `all` of
            the run.
        p50: The time within which half of the requests must be served.
        p95: The time within which 95% of the requests must be served.
        p99: The time within which 99% of the requests must be served.
        max_latency: The time within which every request must be served.
        min_throughput: The lowest acceptable number of successful operations per second.
        max_outage: The longest time for which an operation may go unserved.
    """

    operation: str | None = None
    phase: RunPhase = RunPhase.ALL
    p50: _TimeBound | None = None
    p95: _TimeBound | None = None
    p99: _TimeBound | None = None
    max_latency: _TimeBound | None = None
    min_throughput: Annotated[float, Meta(gt=0)] | None = None
    max_outage: _TimeBound | None = None

    def list_bounds(self) -> dict[str, float]:
        """Return the bounds that are set, by key."""
        return {key: getattr(self, key) for key in _BOUNDS if getattr(self, key) is not None}

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if the limit bounds nothing."""
        if not self.list_bounds():
            message = f"expected at least one of {', '.join(_BOUNDS)}"
            yield OptionError((), message, OptionCode.MISSING_KEY)


@dataclass
class MessageCounters:
    """Readings of how many messages had been sent, in total and by each of `replicas`."""

    replicas: Sequence[NodeId]
    _times: array[int] = field(default_factory=lambda: array("q"))
    _totals: array[int] = field(default_factory=lambda: array("q"))
    _sent: array[int] = field(default_factory=lambda: array("q"))  # By reading, and then replica.

    def record(self, time: Nanos, total: int, by_replica: list[int]) -> None:
        """Add a reading, which must not be earlier than the previous one."""
        self._times.append(time)
        self._totals.append(total)
        self._sent.fromlist(by_replica)

    def count_until(self, time: Nanos, replica: NodeId | None = None) -> int:
        """Return a replica's count, or else the total, at the last reading up to `time`."""
        reading = bisect_right(self._times, time) - 1
        if reading < 0:
            return 0
        if replica is None:
            return self._totals[reading]
        return self._sent[reading * len(self.replicas) + self.replicas.index(replica)]


class NodeActivity(StrEnum):
    """What a node with a limited capacity can be busy with."""

    PROCESSING = "processing"  # It takes the plan's service times.
    SENDING = "sending"  # This and the next take the node's bandwidth.
    RECEIVING = "receiving"


NodeResource = tuple[NodeId, NodeActivity]


@dataclass
class BusyTimeCounters:
    """Readings of how long each of `resources` had been busy."""

    resources: Sequence[NodeResource]
    _times: array[int] = field(default_factory=lambda: array("q"))
    _busy: array[int] = field(default_factory=lambda: array("q"))  # By reading and resource.

    def record(self, time: Nanos, by_resource: list[Nanos]) -> None:
        """Add a reading, which must not be earlier than the previous one."""
        self._times.append(time)
        self._busy.fromlist(by_resource)

    def measure_until(self, time: Nanos, resource: NodeResource) -> Nanos:
        """Return a resource's busy time at the last reading up to `time`."""
        reading = bisect_right(self._times, time) - 1
        if reading < 0:
            return 0
        return self._busy[reading * len(self.resources) + self.resources.index(resource)]
