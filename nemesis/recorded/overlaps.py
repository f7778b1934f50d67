"""Find out which kinds of fault were active at the same time."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from weaklink.nemesis.recorded.intervals import FaultInterval

FaultPair = tuple[str, str]  # Two names, in alphabetical order.


def find_overlapping_faults(
    faults: Sequence[FaultInterval], names: Mapping[str, str]
) -> frozenset[FaultPair]:
    """Return the pairs of kinds of fault that overlapped in one run. Each overlaps itself.

    Args:
        faults: The faults that were applied, sorted by start time.
        names: The kind of fault of each nemesis package.
    """
    pairs = set()
    active_until: dict[str, int] = {}
    for fault in faults:
        name = names.get(fault.package or fault.kind, fault.name)
        pairs.add((name, name))
        for other, end in active_until.items():
            if end > fault.start:
                pairs.add((min(name, other), max(name, other)))
        active_until[name] = max(fault.end, active_until.get(name, 0))
    return frozenset(pairs)
