"""Spread times along an axis, so that short operations stay visible next to long ones."""

from __future__ import annotations

import itertools
from bisect import bisect_right
from collections.abc import Iterable

from msgspec import Struct

from weaklink.harness.base.durations import Nanos

_SCALE_EXPONENTS = (1.0, 0.7, 0.5, 0.35, 0.25, 0.15, 0.0)  # See build_time_scale.


class PiecewiseTimeScale(Struct, frozen=True):
    """A monotonic, piecewise linear map from `times` to the x coordinates `xs`, in points.

    `is_linear` is true if all pieces have the same slope.
    """

    times: tuple[Nanos, ...]
    xs: tuple[float, ...]
    is_linear: bool

    def __call__(self, time: Nanos) -> float:
        """Convert a time to an x coordinate, clamped to the ends of the scale."""
        times = self.times
        xs = self.xs
        if time <= times[0]:
            return xs[0]
        if time >= times[-1]:
            return xs[-1]
        i = bisect_right(times, time) - 1
        fraction = (time - times[i]) / (times[i + 1] - times[i])
        return xs[i] + fraction * (xs[i + 1] - xs[i])


def build_time_scale(timestamps: Iterable[Nanos], left: float, right: float) -> PiecewiseTimeScale:
    """Build a scale that spreads `timestamps` from `left` to `right`, and keeps them legible.

    If a linear scale would put two neighbors too close together, each gap's width is proportional
    to a power of its duration. The exponent is the largest that gives each gap 3.5% of the width. A
    read of 2 ms thus stays visible next to a partition of 10 s.
    """
    times = sorted(set(timestamps))
    if len(times) < 2:
        start = times[0] if times else 0
        times = [start - 1, start + 1]
    gaps = [later - earlier for earlier, later in itertools.pairwise(times)]
    fractions: list[float] = []
    exponent = 1.0
    for exponent in _SCALE_EXPONENTS:
        # Prefer a linear scale, even if it is barely legible.
        min_fraction = min(0.012 if exponent == 1.0 else 0.035, 0.6 / len(gaps))
        weights = [(gap / max(gaps)) ** exponent for gap in gaps]
        fractions = [weight / sum(weights) for weight in weights]
        if min(fractions) >= min_fraction:
            break

    xs = [left]
    x = left
    for fraction in fractions:
        x += fraction * (right - left)
        xs.append(x)
    return PiecewiseTimeScale(tuple(times), tuple(xs), exponent == 1.0)
