"""Find the tenures of the leaders, heads and tails, which plots and messages show beside faults."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby

from weaklink.harness.history.history import History
from weaklink.nemesis.recorded.intervals import (
    LEADING_ROLES,
    TENURE_KIND,
    FaultInterval,
    find_fault_intervals,
)
from weaklink.nemesis.recorded.node_periods import NodePeriod, find_node_periods


def find_tenures(history: History) -> list[FaultInterval]:
    """Return an interval for each time that a node held a leading role, in the order of starts.

    A tenure ends when its node reports another role or dies, so that of a deposed leader overlaps
    its successor's.
    """
    if not history.observations("role"):
        return []
    tenures: list[list[NodePeriod]] = []
    end = 0
    for periods in find_node_periods(history).values():
        end = periods[-1].end
        for (role, _), same in groupby(periods, key=lambda period: (period.role, period.group)):
            if role in LEADING_ROLES:
                tenures.append(list(same))
    has_groups = len({periods[0].group for periods in tenures}) > 1
    intervals = [_make_interval(periods, end, has_groups=has_groups) for periods in tenures]
    return sorted(intervals, key=lambda interval: (interval.start, interval.package))


def find_faults_and_tenures(history: History) -> list[FaultInterval]:
    """Return the fault intervals, followed by the tenures, for messages."""
    return [*find_fault_intervals(history, for_display=True), *find_tenures(history)]


def format_epochs(periods: Sequence[NodePeriod]) -> str:
    """Return a phrase such as "epoch 2" or "epochs 2 to 5" for consecutive periods, or ""."""
    epochs = [period.epoch for period in periods if period.epoch]
    if not epochs:
        return ""
    return (
        f"epoch {epochs[0]}" if epochs[0] == epochs[-1] else f"epochs {epochs[0]} to {epochs[-1]}"
    )


def _make_interval(periods: Sequence[NodePeriod], end: int, *, has_groups: bool) -> FaultInterval:
    first = periods[0]
    unit = "group" if first.role == "leader" else "chain"
    group = f"{unit} {first.group}" if has_groups else ""
    holder = f"{first.role} {first.node}"
    place = ", ".join(filter(None, [group, format_epochs(periods)]))
    event = f"{first.node} became {first.role}"
    if group:
        event += f" of {group}"
    if first.epoch:
        event += f" in epoch {first.epoch}"
    has_ended = periods[-1].end < end
    return FaultInterval(
        TENURE_KIND,
        f"{first.group} {first.role}",
        f"{place}: {holder}" if place else holder,
        first.start,
        periods[-1].end if has_ended else end - 1,
        has_ended,
        nodes=(first.node,),
        detail=event,
        short_labels=(holder, first.node),
    )
