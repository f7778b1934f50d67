"""What a system promises, and which of its settings leave those promises intact."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import parse_duration


class Guarantee(Struct, frozen=True, kw_only=True):
    """A workload that a system must pass under all the faults that it tolerates.

    `weaklink fuzz` makes one base plan from each guarantee. The faults and settings for that plan
    are those that the system declares when it is constructed with `system_options`.

    Attributes:
        workload: The name of the workload, as in a plan.
        workload_options: The options that define the promise, such as `level`, as in a plan. The
            search never changes them, so omit those that only shape the load, such as `keys`.
        system_options: The options under which the system makes the promise, including its
            topology, as in a plan. The search never changes them.
        name: Distinguishes guarantees that have the same workload. The default is the workload.
        cluster_sizes: The values of `nodes` for which it holds, if not all of the system's.
        extra_faults: The faults that the system excludes with `system_options`, but under which
            this promise holds, because its workload allows the damage that they do.
        accepted_gaps: The codes of the gaps that no run of the system can avoid.
        source: Where the promise is documented, preferably as a URL.
    """

    workload: str
    workload_options: Mapping[str, Any] = {}
    system_options: Mapping[str, Any] = {}
    name: str = ""
    cluster_sizes: tuple[int, ...] = ()
    extra_faults: tuple[str, ...] = ()
    accepted_gaps: tuple[str, ...] = ()
    source: str = ""

    @property
    def label(self) -> str:
        """The guarantee's `name`, or else that of its workload."""
        return self.name or self.workload


class SettingRange(Struct, frozen=True):
    """The safe values of a setting, between two non-negative numbers or two durations ("50ms").

    A search tries both ends, and values between them on a logarithmic scale.

    Raises:
        ValueError: If the ends are not of the same kind, or not in order.

    Attributes:
        min: The smallest value.
        max: The largest value.
    """

    min: int | float | str
    max: int | float | str

    def __post_init__(self) -> None:
        types = {type(self.min), type(self.max)}
        if types != {str} and not types <= {int, float}:
            raise ValueError("`min` and `max` must be two numbers, or two durations such as 50ms")
        low, high = self.bounds
        if not 0 <= low <= high < inf:
            raise ValueError(f"expected 0 <= min <= max, got {self.min} and {self.max}")

    @property
    def bounds(self) -> tuple[float, float]:
        """Both ends as numbers, with durations in nanoseconds."""
        if isinstance(self.min, str) or isinstance(self.max, str):
            return parse_duration(self.min), parse_duration(self.max)
        return self.min, self.max


SafeValues = Sequence[Any] | SettingRange
