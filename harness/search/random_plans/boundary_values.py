"""Sample boundary values: the smallest, just past a multiple, or just over another duration.

Bugs cluster at boundaries, which default values avoid. A snapshot every 10,000 entries is never
taken in a short run, and a lease of exactly six heartbeats always ends on a heartbeat.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, Nanos, serialize_duration
from weaklink.harness.base.rng import log_uniform
from weaklink.harness.interfaces.guarantees import SafeValues, SettingRange

LOW_THRESHOLDS = (1, 2, 3, 5, 8, 13, 30)  # For example, log entries between snapshots.
MAX_DURATION_GROWTH = 0.03  # The maximum relative increase of a duration in `perturb_durations`.
COMMON_DURATION_RANGE = (80 * MS, 250 * MS)
ADJACENT_DURATIONS_PROBABILITY = 0.5
# Time limits of the harness, not of the system.
HARNESS_TIMEOUTS = frozenset({"timeout", "startup_timeout", "admin_timeout"})


def sample_safe_values(values: SafeValues, rng: Random) -> Sequence[Any]:
    """Return a setting's listed values, or the ends of its range and a random value between them.

    >>> sample_safe_values(SettingRange("10ms", "1s"), Random(1))
    ('10ms', '19ms', '1s')
    """
    if not isinstance(values, SettingRange):
        return values
    low, high = values.bounds
    if low == high:
        return (values.min,)
    value = log_uniform(rng, low or high / 1000, high)
    if isinstance(values.min, str):
        milliseconds = round(value / MS)
        is_inside = low <= milliseconds * MS <= high
        return values.min, f"{milliseconds}ms" if is_inside else values.min, values.max
    if isinstance(low, int) and isinstance(high, int):
        return low, round(value), high
    return low, min(max(low, round(value, 4)), high), high


def sample_low_thresholds(thresholds: Mapping[str, int], rng: Random) -> dict[str, int]:
    """Return lower values for thresholds, so that work such as snapshotting runs often.

    Equal thresholds stay equal, and the order of unequal ones is never reversed.

    >>> sample_low_thresholds({"snapshot_every": 10_000}, Random(1))
    {'snapshot_every': 2}
    """
    originals = sorted(set(thresholds.values()))
    lowered = sorted(
        rng.choice([low for low in LOW_THRESHOLDS if low < value]) for value in originals
    )
    return {name: lowered[originals.index(value)] for name, value in thresholds.items()}


def perturb_durations(settings: Mapping[str, Nanos], rng: Random) -> dict[str, str]:
    """Increase durations by up to 3%, so that none is a multiple of another.

    Longer durations grow by a larger fraction, so the gap between two durations never shrinks.

    Returns:
        The new values of the settings that changed.

    >>> perturb_durations({"heartbeat": 100 * MS, "lease": 600 * MS}, Random(0))
    {'lease': '616ms'}
    """
    durations = omit_harness_timeouts(settings)
    order = sorted(set(durations.values()))
    max_growth = MAX_DURATION_GROWTH * rng.uniform(0.3, 1)
    grown = {}
    for name, time in durations.items():
        fraction = max_growth * order.index(time) / max(1, len(order) - 1)
        if growth := round(time * fraction / MS) * MS:
            grown[name] = serialize_duration(time + growth)
    return grown


def resample_durations(settings: Mapping[str, Nanos], rng: Random) -> dict[str, str]:
    """Return random new values for duration settings, with very different ratios.

    Use this only for systems that reject unsafe combinations of settings. The aim is to make safety
    margins as small as the system allows. All move toward a common value, which also makes
    each failover cost fewer heartbeats. One may then be placed just above or below another, or its
    half or double.

    No duration grows much beyond a second, so that the system still recovers in time. A duration
    that was far below another stays below it. Only the client timeout may grow much more, so that
    clients receive responses after a fault.
    """
    durations = omit_harness_timeouts(settings)
    anchor = log_uniform(rng, *COMMON_DURATION_RANGE)
    attraction = rng.uniform(0.2, 0.8)
    new = {
        name: time * (anchor / time) ** attraction * log_uniform(rng, 0.7, 1.4)
        for name, time in durations.items()
    }

    if durations and rng.random() < 0.4:  # A session, for example, then outlives an election.
        longest = max(durations, key=durations.__getitem__)
        new[longest] = durations[longest]
    if len(durations) > 1 and rng.random() < ADJACENT_DURATIONS_PROBABILITY:
        name, other = rng.sample(list(durations), 2)
        adjacent = new[other] * rng.choice((0.5, 1, 1, 2)) * rng.uniform(0.9, 1.1)
        if 0.2 * durations[name] <= adjacent <= max(SECOND, durations[name]):
            new[name] = adjacent

    for name in sorted(durations, key=durations.__getitem__, reverse=True):
        for longer in durations:
            if durations[longer] >= 2 * durations[name]:
                new[name] = min(new[name], 0.7 * new[longer])

    if "timeout" in settings and rng.random() < 0.6:
        new["timeout"] = settings["timeout"] * log_uniform(rng, 0.3, 4)
    return {
        name: f"{max(1, round(time / MS))}ms"
        for name, time in new.items()
        if time != durations.get(name)
    }


def omit_harness_timeouts(durations: Mapping[str, Nanos]) -> dict[str, Nanos]:
    """Return only the durations that the system itself observes."""
    return {name: time for name, time in durations.items() if name not in HARNESS_TIMEOUTS}
