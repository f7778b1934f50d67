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
from weaklink.harness.contracts.system import is_own
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.tunables import (
    SCRIPTS,
    Value,
    is_in_ms,
    is_threshold,
    own_name,
    time_of,
    times_in,
)
from weaklink.harness.store.run_directory import contents

Settings = Mapping[str, Value]

SMALLEST = 2  # nodes that still have something to agree on
FEW = (1, 2, 3, 5, 8, 13, 30)  # entries between two snapshots, and the like
SELDOM = 10  # a threshold below this is reached anyway, or is no threshold
NUDGE = 0.03  # the most by which a time of others' systems grows
OURS = frozenset({"timeout", "startup_timeout"})  # Time limits of the harness, not of the system.


def drawable(settings: Settings) -> list[str]:
    """The settings that are thresholds, or times of the system itself."""
    return [*thresholds(settings, Random(0)), *_times(settings)]


def thresholds(settings: Settings, rng: Random) -> dict[str, Value]:
    """Values with which housekeeping is done all the time. Two that were equal stay equal, and
    the smaller of two does not become the larger.

    >>> thresholds({"snapshot_every": 10_000, "quorum": 2, "compact": 1}, Random(1))
    {'snapshot_every': 2}
    """
    drawn: dict[str, Value] = {}
    counts: dict[str, int] = {}
    for name, value in ((name, it) for name, it in settings.items() if is_threshold(name)):
        time = time_of(name, value)
        if isinstance(value, str) or is_in_ms(name) or time == value:  # surely a time
            if time > 2 * SECOND:
                drawn[name] = "1s" if isinstance(value, str) else 1000 if time > value else SECOND
        elif isinstance(value, int) and value >= SELDOM:
            counts[name] = value
    usual = sorted({*counts.values()})
    lower = sorted(rng.choice([few for few in FEW if few < value]) for value in usual)
    return drawn | {name: lower[usual.index(value)] for name, value in counts.items()}


def times(settings: Settings, rng: Random) -> dict[str, Value]:
    """Times that are no multiples of one another. Each grows a little, and a longer one by a larger
    share, so no margin between two of them gets smaller. One that is close below a time that cannot
    grow stays as it is.

    >>> times({"ping": "100ms", "--lease-ms": 600, "--port": 7000}, Random(0))
    {'--lease-ms': 616}
    """
    own = _times(settings)
    order, most = sorted({*own.values()}), NUDGE * rng.uniform(0.3, 1)
    shares = {name: most * order.index(time) / max(1, len(order) - 1) for name, time in own.items()}
    drawn = {name: _scaled(settings[name], 1 + share) for name, share in shares.items()}
    grown: dict[str, Value] = {}
    stuck = inf  # the shortest time so far that cannot be written a little longer, such as "2s"
    for name in sorted(own, key=lambda name: (-own[name], drawn[name] != settings[name])):
        if drawn[name] == settings[name] or own[name] * (1 + 5 * NUDGE) > stuck:
            stuck = own[name]
        else:
            grown[name] = drawn[name]
    return {name: grown[name] for name in own if name in grown}


def other_times(settings: Settings, rng: Random) -> dict[str, Value]:
    """Times in quite other ratios, for a system that refuses those with which it is not safe.

    Either some get shorter, or most move close to one of them, so that margins are as small as the
    system allows. None grows beyond a second, so the system recovers in time, and one that was far
    below another stays below it. Clients may wait much longer, to get the answers after a fault.
    """
    own = _times(settings)
    short = [time for time in own.values() if time <= SECOND]
    middle, pull = rng.choice(short) if short and rng.random() < 0.5 else 0, rng.uniform(0.5, 1)
    new: dict[str, float] = {**own}
    for name in (name for name in own if rng.random() < 0.65):
        by = (
            (middle / own[name]) ** pull * rng.uniform(0.9, 1.1) if middle else between(rng, 0.2, 1)
        )
        new[name] *= max(0.2, by)
    for name in sorted(own, key=own.__getitem__, reverse=True):
        new[name] = min(
            [new[name], *(0.7 * new[long] for long in own if own[long] >= 4 * own[name])]
        )
    if "timeout" in settings and rng.random() < 0.6:
        new["timeout"] = time_of("timeout", settings["timeout"]) * between(rng, 0.3, 8)
    return {name: f"{max(1, round(it / MS))}ms" for name, it in new.items() if it != own.get(name)}


def _times(settings: Settings) -> dict[str, Nanos]:
    """The settings that are times of the system itself."""
    return {
        name: time
        for name, value in settings.items()
        if (time := time_of(name, value))
        if not is_threshold(name) and own_name(name) not in OURS
    }


def _scaled(value: Value, by: float) -> Value:
    """Written as it was, since a program may read nothing else."""
    if isinstance(value, str):
        return f"{round(float(value[:-2]) * by)}ms" if re.fullmatch(r"\d+ms", value) else value
    return round(value * by) if isinstance(value, int) else max(value, round(value * by, 4))


def count_nodes(settings: Settings, nodes: Value) -> bool:
    """Whether a setting may be a number of nodes, such as a quorum: it is small, and nothing else.

    >>> count_nodes({"--faults": 1}, 3), count_nodes({"--tick": 1, "--port": 80}, 3)
    (True, False)
    """
    return any(
        isinstance(value, int) and 1 <= value <= int(nodes) and not time_of(name, value)
        for name, value in settings.items()
    )


def own_times(plan: Plan, settings: Settings) -> list[Nanos]:
    """The times that a system goes by: its settings, and the constants in the user's own source."""
    found = {time_of(name, value) for name, value in settings.items()}
    found |= {time for source in _sources(plan) for time in times_in(source)}
    return sorted(found - {0})


def _sources(plan: Plan) -> Iterator[str]:
    """The module of a system of the user's own, and the scripts of programs."""
    options: Mapping[str, Any] = plan.system.options
    paths: list[Any] = []
    if is_own(plan.system.name):
        paths = [getattr(sys.modules.get(plan.system.name.partition(":")[0]), "__file__", "")]
    for part in () if paths else (options, *options.get("services", {}).values()):
        if isinstance(part, Mapping):
            paths += part.get("command", ())
            files = part.get("files") or {}
            yield from (text for name, text in files.items() if PurePath(name).suffix in SCRIPTS)
    for path in (Path(str(word)) for word in paths):
        with suppress(OSError, ValueError, UserError):
            if path.suffix in SCRIPTS - {".jar"}:
                yield contents(path).decode()


def span(times: Sequence[float], low: float, high: float, rng: Random) -> float:
    """A length from `low` to about `high`. Half of them are next to one of these `times`: just
    under it, just over it, or over twice as long, since a timeout is often drawn up to that."""
    near = [time for time in times if low <= 0.9 * time and time <= high]
    if not near or rng.random() < 0.5:
        return between(rng, low, high)
    return rng.choice(near) * rng.uniform(*rng.choice(((0.9, 1), (1, 1.2), (1.2, 2), (2, 2.4))))


def between(rng: Random, low: float, high: float) -> float:
    """Any order of magnitude as often as another."""
    return exp(rng.uniform(log(low), log(high)))
