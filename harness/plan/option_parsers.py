"""Options of a fault or workload as a plan words them: each mistake is a ValueError that names the
option."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from weaklink.harness.base.durations import MS, Nanos, duration
from weaklink.harness.base.errors import nearest

Options = Mapping[str, Any]
MOST = 100_000  # that a workload may have of anything


def known(options: Options, names: Collection[str]) -> None:
    """Refuse, with the nearest right spelling, an option that is none of `names`."""
    for option in options:
        if option not in names:
            raise ValueError(f"unknown option {option!r}: {nearest(str(option), set(names))}")


def time(options: Options, name: str) -> Nanos:
    """The option as a duration in ns."""
    value = options[name]
    if isinstance(value, bool) or not isinstance(value, (str, int, float)):
        raise ValueError(f"{name}: expected a duration such as 10s, got {value!r}")
    try:
        return duration(value)
    except (ValueError, OverflowError) as error:
        raise ValueError(f"{name}: {error}") from None


def positive_time(options: Options, name: str) -> Nanos:
    """The option as a duration in ns, which must not be zero."""
    duration = time(options, name)
    if duration <= 0:
        raise ValueError(f"{name}: expected more than nothing, got {options[name]!r}")
    return duration


def felt_time(options: Options, name: str) -> Nanos:
    """The option as a duration in ns that somebody can notice: of 1 ms at least."""
    duration = time(options, name)
    if duration < MS:
        raise ValueError(f"{name}: expected at least 1ms, got {options[name]!r}")
    return duration


def signed_time(options: Options, name: str) -> Nanos:
    """As felt_time, or with a minus before it ("-2s")."""
    value = options[name]
    if isinstance(value, str) and value.strip().startswith("-"):
        return -felt_time({name: value.strip()[1:]}, name)
    if isinstance(value, (int, float)) and not isinstance(value, bool) and value < 0:
        return -felt_time({name: -value}, name)
    return felt_time(options, name)


def share(options: Options, name: str, default: float | None = None) -> float:
    """The option as a probability."""
    value = options.get(name, default)
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not 0 <= value <= 1:
        raise ValueError(f"{name}: expected a share from 0 to 1, got {value!r}")
    return float(value)


def count(options: Options, name: str, default: int | None = None, most: int | None = MOST) -> int:
    """The option as a whole number from 1 to `most`; None: as many as one likes."""
    value = options.get(name, default)
    is_whole = isinstance(value, int) and not isinstance(value, bool)
    if is_whole and 1 <= value and (most is None or value <= most):
        return int(value)
    bound = "" if most is None else f" to {most}"
    raise ValueError(f"{name}: expected a whole number from 1{bound}, got {value!r}")


def keys(options: Options, default: int | None = None, most: int = MOST) -> list[int]:
    """A workload's keys, numbered from 1: as many as its option `keys` says."""
    return list(range(1, 1 + count(options, "keys", default, most)))


def flag(options: Options, name: str, default: bool) -> bool:
    """The option as true or false."""
    value = options.get(name, default)
    if not isinstance(value, bool):
        raise ValueError(f"{name}: expected true or false, got {value!r}")
    return value
