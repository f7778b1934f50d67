"""Describe timestamps so that the description does not depend on when a request was sent."""

from __future__ import annotations

import math
import re
from contextlib import suppress
from datetime import UTC, date, datetime
from typing import NamedTuple

from msgspec import Struct

from weaklink.apps.sweep.effects.records import CURRENT_TIME

PAST_TIME = "<past>"
ISO_TIME = re.compile(r"\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d([.,]\d+)?)?( ?[+-]\d\d(:?\d\d)?|Z)?)?")
_WHOLE_TIME = re.compile(rf"({ISO_TIME.pattern})( [A-Z]{{3,4}}( m=\S+)?)?")  # Go adds a suffix.
_MINUTE = 60
_HOUR = 3600
_DAY = 86400
# A fault delays a write by minutes, and a short timeout expires while the effects are watched.
# Smaller offsets therefore cannot be told from the current time.
_MARGIN_S = 40 * _MINUTE
_CLOCK_TICK_S = _MINUTE  # The coarsest clock that is expected.
_SHIFT_UNIT_S = 5 * _MINUTE
_DAYS_IN_YEAR = 365
_HORIZON_S = 400 * _DAY
_OFFSETS = {
    **{f"{hours}h": hours * _HOUR for hours in (1, 2, 4, 6, 12)},
    "1d": _DAY,
    **{f"{years}y": years * _DAYS_IN_YEAR * _DAY for years in (1, 2, 5, 10, 100)},
}


class StoredTime(NamedTuple):
    """A time in seconds since the epoch. One without a time zone is read as UTC."""

    seconds: float
    is_date: bool = False
    is_naive: bool = False


class TimeFrame(Struct, frozen=True):
    """When a run started and two snapshots were taken, in seconds since the epoch."""

    start: float
    before: float
    after: float
    utc_offset_s: float = 0

    def parse(self, value: object) -> StoredTime | None:
        """Return the time that a value represents, if it does."""
        if isinstance(value, date):
            value = value.isoformat()
        if isinstance(value, str) and (match := _WHOLE_TIME.fullmatch(value)):
            with suppress(ValueError):
                parsed = datetime.fromisoformat(re.sub(r" (?=[+-])", "", match[1]))
                seconds = parsed.replace(tzinfo=parsed.tzinfo or UTC).timestamp()
                return StoredTime(seconds, is_date=not match[2], is_naive=not parsed.tzinfo)
        if isinstance(value, str) and re.fullmatch(r"\d{10,19}(\.\d+)?", value):
            value = float(value)
        if isinstance(value, int | float):
            for scale in (1, 1e3, 1e6, 1e9):  # Seconds to nanoseconds since the epoch.
                if (self.start - _DAY) * scale <= value <= (self.after + _HORIZON_S) * scale:
                    return StoredTime(value / scale)
        return None

    def describe(self, time: StoredTime) -> str | None:
        """Return the placeholder for a time, or None if it is so old that it must be a constant."""
        if self._is_current(time, 0 if time.is_date else _MARGIN_S):
            return CURRENT_TIME

        origin = self.before
        if time.is_date:
            origin -= self.before % _DAY  # Midnight.
        offset = time.seconds - origin
        if offset <= 0:
            return PAST_TIME if offset > -_HORIZON_S else None
        days = round(offset / _DAY)
        if 1 < days < _DAYS_IN_YEAR:
            return f"<in about {days}d>"
        nearest = min(_OFFSETS, key=lambda name: abs(math.log(offset / _OFFSETS[name])))
        return f"<in about {nearest}>"

    def measure_shift(self, old: StoredTime, new: StoredTime) -> int | None:
        """Return the seconds that an update added to a time.

        The result is 0 if the advance of the clock explains the update, and None if the new time
        was not derived from the old one.
        """
        shift = round(new.seconds - old.seconds, 3)
        if shift % _SHIFT_UNIT_S == 0 and not self._is_current(new, _CLOCK_TICK_S):
            return _equalize_months(old, new) or int(shift)
        is_refresh = 0 <= shift <= self.after - self.start + _MARGIN_S and self.describe(new)
        is_current = self.describe(old) == self.describe(new) == CURRENT_TIME
        return 0 if is_refresh or is_current else None

    def _is_current(self, time: StoredTime, margin_s: float) -> bool:
        """Return whether a time lies within the run. A naive time may be UTC or local time."""
        earliest = self.start - margin_s
        if time.is_date:
            earliest -= _DAY
        readings = [time.seconds]
        if time.is_naive:
            readings.append(time.seconds - self.utc_offset_s)
        return any(earliest < seconds <= self.after + margin_s for seconds in readings)


def _equalize_months(old: StoredTime, new: StoredTime) -> int:
    """Return a shift by whole months as if each had 30 days and a year 365, or else 0."""
    with suppress(ValueError, OverflowError):
        first = datetime.fromtimestamp(old.seconds, UTC)
        second = datetime.fromtimestamp(new.seconds, UTC)
        if (first.day, first.time()) == (second.day, second.time()):
            months = (second.year - first.year) * 12 + second.month - first.month
            years = int(months / 12)  # Rounds toward zero, since the shift may be negative.
            return (years * _DAYS_IN_YEAR + (months - 12 * years) * 30) * _DAY
    return 0
