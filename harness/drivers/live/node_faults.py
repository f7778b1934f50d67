"""Faults of a live node's clock and disk: what is written into its control files, and the proof.

`Call` calls a function on the node's host (Host.call); `Read` asks the node what its clock shows.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.nemesis import (
    FULL,
    BumpClock,
    ClockFault,
    Corrupt,
    DiskFault,
    FillDisk,
    Outcome,
    ResetClock,
    SlowDisk,
    StrobeClock,
)
from weaklink.harness.drivers.live import clocks
from weaklink.harness.drivers.live.control_channel import ClockShows
from weaklink.harness.drivers.live.disks import wal as log

Call = Callable[..., Awaitable[Any]]
Read = Callable[[], Awaitable[ClockShows]]

LOOKS = 12  # times that a strobing clock is read, to see it here and there
EXACT = 20 * MS  # a clock that was reset is no further off than this


async def start_afresh(call: Call, wal: Path) -> None:
    """Reset a node's clock and disk, whatever faults an older run left in its folder."""
    await call(clocks.set_clock, str(wal.with_name(clocks.FILE)), 0, 0, 0)
    await call(log.slow, str(wal), 0)
    await call(log.fill, str(wal), False)


async def set_clock(action: ClockFault, call: Call, wal: Path, read: Read | None) -> Outcome:
    """Move a node's clock. The proof is what it says itself, before and after; that of a node which
    is down or paused (`read` is None) can only be reset, and what it showed is not known."""
    before = await read() if read else None
    path = str(wal.with_name(clocks.FILE))
    offset = action.by if isinstance(action, BumpClock) else 0
    delta, period = (action.delta, action.period) if isinstance(action, StrobeClock) else (0, 0)
    await call(clocks.set_clock, path, offset, delta, period)
    if read is None or before is None:
        return Outcome(True)
    if isinstance(action, StrobeClock):
        moved = await _furthest(read, period)
    else:
        moved = _offset(await read()) - _offset(before)
    if isinstance(action, ResetClock):
        left = abs(_offset(before) + moved)
        why = f"its clock is still {left // MS} ms off" if left > EXACT else ""
        return Outcome(not why, why, _proof("off_ms", _offset(before)))
    if abs(moved) < MS:
        await call(clocks.set_clock, path, 0, 0, 0)
        return Outcome(False, "its clock shows no difference")
    return Outcome(True, "", _proof("moved_ms", moved))


def _offset(clock: ClockShows) -> Nanos:
    return clock.shown - clock.true


def _proof(name: str, off: Nanos) -> dict[str, int]:
    return {name: abs(off) // MS} if abs(off) >= MS else {}


async def _furthest(read: Read, period: Nanos) -> Nanos:
    """The largest offset of a strobing clock, from several readings during two periods."""
    offsets = []
    for _ in range(LOOKS):
        offsets.append(_offset(await read()))
        if abs(offsets[-1]) >= MS:
            break
        await asyncio.sleep(min(period / 5, SECOND) / SECOND)
    return max(offsets, key=abs)


async def touch_disk(action: DiskFault, call: Call, wal: Path) -> Outcome:
    """Do this to a node's disk; the proof is what its disk layer counted."""
    if isinstance(action, SlowDisk):
        await call(log.slow, str(wal), action.delay)
    elif isinstance(action, FillDisk):
        await call(log.fill, str(wal), True)
    elif isinstance(action, Corrupt):
        try:
            return Outcome(True, "", await call(log.corrupt, str(wal), action.place, action.last))
        except InfrastructureError as error:
            return Outcome(False, f"{action.node}: {error}")
    elif action.what == FULL:
        return Outcome(True, "", await call(log.fill, str(wal), False))
    else:
        return Outcome(True, "", await call(log.slow, str(wal), 0))
    return Outcome(True)


async def lose(call: Call, wal: Path, rng: Random, *, torn: bool) -> dict[str, int]:
    """Take from a killed node all that it had not synced, or a part of that."""
    share = rng.random() if torn else 0.0
    lost: dict[str, int] = await call(log.lose_unsynced, str(wal), torn, share)
    return lost
