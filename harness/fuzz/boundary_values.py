"""Values near where something changes: the smallest, just past a multiple, just over another time.

Mistakes sit at such edges, and usual values keep away from them. A snapshot every 10,000 entries is
never taken in a short run. A lease of exactly six pings always ends on a ping.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from math import exp, inf, log
from pathlib import Path, PurePath
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.tunables import (
    SCRIPT_SUFFIXES,
    SettingValue,
    find_source_durations,
    infer_duration,
    is_in_ms,
    is_threshold,
    strip_service_prefix,
)
from weaklink.harness.store.run_directory import safe_read_bytes

SettingValues = Mapping[str, SettingValue]

MIN_CLUSTER_SIZE = 2  # nodes that still have something to agree on
LOW_THRESHOLDS = (1, 2, 3, 5, 8, 13, 30)  # entries between two snapshots, and the like
MIN_FUZZED_THRESHOLD = 10  # a threshold below this is reached anyway, or is no threshold
MAX_DURATION_GROWTH = 0.03  # the most by which a time of others' systems grows
# Time limits of the harness, not of the system.
HARNESS_TIMEOUTS = frozenset({"timeout", "startup_timeout"})


def list_fuzzable(settings: SettingValues) -> list[str]:
    """The settings that are thresholds, or times of the system itself."""
    return [*sample_low_thresholds(settings, Random(0)), *_select_durations(settings)]


def sample_low_thresholds(settings: SettingValues, rng: Random) -> dict[str, SettingValue]:
    """Values with which housekeeping is done all the time. Two that were equal stay equal, and
    the smaller of two does not become the larger.

    >>> sample_low_thresholds({"snapshot_every": 10_000, "quorum": 2, "compact": 1}, Random(1))
    {'snapshot_every': 2}
    """
    lowered_durations: dict[str, SettingValue] = {}
    counts: dict[str, int] = {}
    for name, value in ((name, value) for name, value in settings.items() if is_threshold(name)):
        time = infer_duration(name, value)
        if isinstance(value, str) or is_in_ms(name) or time == value:  # surely a time
            if time > 2 * SECOND:
                lowered_durations[name] = (
                    "1s" if isinstance(value, str) else 1000 if time > value else SECOND
                )
        elif isinstance(value, int) and value >= MIN_FUZZED_THRESHOLD:
            counts[name] = value
    originals = sorted({*counts.values()})
    lowered = sorted(
        rng.choice([low for low in LOW_THRESHOLDS if low < value]) for value in originals
    )
    return lowered_durations | {
        name: lowered[originals.index(value)] for name, value in counts.items()
    }


def perturb_durations(settings: SettingValues, rng: Random) -> dict[str, SettingValue]:
    """Times that are no multiples of one another. Each grows a little, and a longer one by a larger
    share, so no margin between two of them gets smaller. One that is close below a time that cannot
    grow stays as it is.

    >>> perturb_durations({"ping": "100ms", "--lease-ms": 600, "--port": 7000}, Random(0))
    {'--lease-ms': 616}
    """
    durations = _select_durations(settings)
    order, max_growth = sorted({*durations.values()}), MAX_DURATION_GROWTH * rng.uniform(0.3, 1)
    growth = {
        name: max_growth * order.index(time) / max(1, len(order) - 1)
        for name, time in durations.items()
    }
    scaled = {name: _scale_value(settings[name], 1 + fraction) for name, fraction in growth.items()}
    grown: dict[str, SettingValue] = {}
    # the shortest time so far that cannot be written a little longer, such as "2s"
    shortest_fixed = inf
    for name in sorted(
        durations, key=lambda name: (-durations[name], scaled[name] != settings[name])
    ):
        if (
            scaled[name] == settings[name]
            or durations[name] * (1 + 5 * MAX_DURATION_GROWTH) > shortest_fixed
        ):
            shortest_fixed = durations[name]
        else:
            grown[name] = scaled[name]
    return {name: grown[name] for name in durations if name in grown}


def resample_durations(settings: SettingValues, rng: Random) -> dict[str, SettingValue]:
    """Times in quite other ratios, for a system that refuses those with which it is not safe.

    Either some get shorter, or most move close to one of them, so that margins are as small as the
    system allows. None grows beyond a second, so the system recovers in time, and one that was far
    below another stays below it. Clients may wait much longer, to get the answers after a fault.
    """
    durations = _select_durations(settings)
    short = [time for time in durations.values() if time <= SECOND]
    anchor, attraction = (
        rng.choice(short) if short and rng.random() < 0.5 else 0,
        rng.uniform(0.5, 1),
    )
    new: dict[str, float] = {**durations}
    for name in (name for name in durations if rng.random() < 0.65):
        factor = (
            (anchor / durations[name]) ** attraction * rng.uniform(0.9, 1.1)
            if anchor
            else log_uniform(rng, 0.2, 1)
        )
        new[name] *= max(0.2, factor)
    for name in sorted(durations, key=durations.__getitem__, reverse=True):
        new[name] = min(
            [
                new[name],
                *(
                    0.7 * new[longer]
                    for longer in durations
                    if durations[longer] >= 4 * durations[name]
                ),
            ]
        )
    if "timeout" in settings and rng.random() < 0.6:
        new["timeout"] = infer_duration("timeout", settings["timeout"]) * log_uniform(rng, 0.3, 8)
    return {
        name: f"{max(1, round(time / MS))}ms"
        for name, time in new.items()
        if time != durations.get(name)
    }


def _select_durations(settings: SettingValues) -> dict[str, Nanos]:
    """The settings that are times of the system itself."""
    return {
        name: time
        for name, value in settings.items()
        if (time := infer_duration(name, value))
        if not is_threshold(name) and strip_service_prefix(name) not in HARNESS_TIMEOUTS
    }


def _scale_value(value: SettingValue, factor: float) -> SettingValue:
    """Written as it was, since a program may read nothing else."""
    if isinstance(value, str):
        return f"{round(float(value[:-2]) * factor)}ms" if re.fullmatch(r"\d+ms", value) else value
    return round(value * factor) if isinstance(value, int) else max(value, round(value * factor, 4))


def may_have_node_count(settings: SettingValues, nodes: SettingValue) -> bool:
    """Whether a setting may be a number of nodes, such as a quorum: it is small, and nothing else.

    >>> may_have_node_count({"--faults": 1}, 3), may_have_node_count({"--tick": 1, "--port": 80}, 3)
    (True, False)
    """
    return any(
        isinstance(value, int) and 1 <= value <= int(nodes) and not infer_duration(name, value)
        for name, value in settings.items()
    )


def find_system_durations(plan: Plan, settings: SettingValues) -> list[Nanos]:
    """The times that a system goes by: its settings, and the constants in the user's own source."""
    durations = {infer_duration(name, value) for name, value in settings.items()}
    durations |= {
        time for source in _read_user_sources(plan) for time in find_source_durations(source)
    }
    return sorted(durations - {0})


def _read_user_sources(plan: Plan) -> Iterator[str]:
    """The module of a system of the user's own, and the scripts of programs."""
    options: Mapping[str, Any] = plan.system.options
    paths: list[Any] = []
    if is_import_path(plan.system.name):
        paths = [getattr(sys.modules.get(plan.system.name.partition(":")[0]), "__file__", "")]
    for program in () if paths else (options, *options.get("services", {}).values()):
        if isinstance(program, Mapping):
            paths += program.get("command", ())
            files = program.get("files") or {}
            yield from (
                text for name, text in files.items() if PurePath(name).suffix in SCRIPT_SUFFIXES
            )
    for path in (Path(str(arg)) for arg in paths):
        with suppress(OSError, ValueError, UserError):
            if path.suffix in SCRIPT_SUFFIXES - {".jar"}:
                yield safe_read_bytes(path).decode()


def sample_near_boundary(
    boundaries: Sequence[float], low: float, high: float, rng: Random
) -> float:
    """A length from `low` to about `high`. Half of them are next to one of these `boundaries`: just
    under it, just over it, or over twice as long, since a timeout is often drawn up to that."""
    near = [time for time in boundaries if low <= 0.9 * time and time <= high]
    if not near or rng.random() < 0.5:
        return log_uniform(rng, low, high)
    return rng.choice(near) * rng.uniform(*rng.choice(((0.9, 1), (1, 1.2), (1.2, 2), (2, 2.4))))


def log_uniform(rng: Random, low: float, high: float) -> float:
    """Any order of magnitude as often as another."""
    return exp(rng.uniform(log(low), log(high)))
