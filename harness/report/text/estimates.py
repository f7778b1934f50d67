"""Words for figures that are only approximate."""

from __future__ import annotations

import math

_MINUTE_S = 60
_HOUR_S = 60 * _MINUTE_S
_DAY_S = 24 * _HOUR_S


def format_estimate(seconds: float) -> str:
    """Return a duration in one unit, rounded up.

    >>> [format_estimate(seconds) for seconds in (5, 130, 9000, 3996 * 780)]
    ['about 1 min', 'about 3 min', 'about 3 hours', 'about 37 days']
    """
    for unit_s, name in ((_DAY_S, "days"), (_HOUR_S, "hours")):
        if seconds >= 2 * unit_s:
            return f"about {math.ceil(seconds / unit_s):,} {name}"
    return f"about {max(1, math.ceil(seconds / _MINUTE_S))} min"


def format_confidence(chance: float) -> str:
    """Return the complement of a probability, rounded down.

    >>> format_confidence(0.00001)
    'confidence 99.9%'
    """
    return f"confidence {min(999, math.floor(1000 * (1 - chance))) / 10:g}%"
