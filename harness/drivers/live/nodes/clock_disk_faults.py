"""Inject clock and disk faults through a live node's control files, and collect evidence.

A `HostCall` runs a function on the node's host (`Host.call`). A `ClockReader` returns a reading of
the node's clock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.clocks import clocks_and_timers
from weaklink.harness.drivers.live.disks import wal
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.processes.control_channel import ClockReading
from weaklink.nemesis.actions import (
    DISK_FULL,
    ActionResult,
    BumpClock,
    ClockAction,
    CorruptRecord,
    DiskAction,
    FillDisk,
    ResetClock,
    SlowDisk,
    StrobeClock,
)
from weaklink.nemesis.runtime.actions import NodeFaults

HostCall = Callable[..., Awaitable[Any]]
ClockReader = Callable[[], Awaitable[ClockReading]]

MAX_STROBE_SAMPLES = 12  # Readings of a strobing clock, to catch it in its shifted phase.
RESET_TOLERANCE = 20 * MS  # The largest offset that a clock may have after a reset.


async def reset_faults(call: HostCall, wal_path: Path) -> None:
    """Clear any clock and disk faults that an earlier run left in a node's directory.

    `call` runs a function on the node's host. `wal_path` is the node's write-ahead log.
    """
    await call(
        clocks_and_timers.write_clock_fault,
        str(wal_path.with_name(clocks_and_timers.CLOCK_CONTROL_FILE)),
        0,
        0,
        0,
    )
    await call(wal.set_sync_delay, str(wal_path), 0)
    await call(wal.set_disk_full, str(wal_path), False)


async def apply_clock_fault(
    action: ClockAction, call: HostCall, wal_path: Path, read_clock: ClockReader | None
) -> ActionResult:
    """Bump, strobe or reset a node's clock, and measure by how much it moved.

    `read_clock` asks the node for its time before and after the change. It is None for a node that
    is down or paused, whose clock can only be reset, without a measurement. `call` runs a function
    on the node's host. The clock is controlled through a file in the same directory as `wal_path`,
    the node's write-ahead log.
    """
    before = await read_clock() if read_clock else None
    path = str(wal_path.with_name(clocks_and_timers.CLOCK_CONTROL_FILE))
    offset = action.delta if isinstance(action, BumpClock) else 0
    delta, period = (action.delta, action.period) if isinstance(action, StrobeClock) else (0, 0)
    await call(clocks_and_timers.write_clock_fault, path, offset, delta, period)

    if read_clock is None or before is None:
        return ActionResult(True)
    if isinstance(action, StrobeClock):
        shift = await _sample_max_offset(read_clock, period)
    else:
        shift = _compute_offset(await read_clock()) - _compute_offset(before)
    if isinstance(action, ResetClock):
        residual = abs(_compute_offset(before) + shift)
        evidence = _make_offset_evidence("off_ms", _compute_offset(before))
        if residual > RESET_TOLERANCE:
            reason = f"the node's clock is still {residual // MS} ms off after the reset"
            return ActionResult(False, reason, evidence)
        return ActionResult(True, "", evidence)

    if abs(shift) < MS:
        await call(clocks_and_timers.write_clock_fault, path, 0, 0, 0)
        return ActionResult(False, "the node's clock did not change")
    return ActionResult(True, "", _make_offset_evidence("moved_ms", shift))


def _compute_offset(reading: ClockReading) -> Nanos:
    """Return how far clock faults have moved a clock ahead, in nanoseconds (negative: behind)."""
    return reading.observed - reading.unskewed


def _make_offset_evidence(key: str, offset: Nanos) -> dict[str, int]:
    return {key: abs(offset) // MS} if abs(offset) >= MS else {}


async def _sample_max_offset(read_clock: ClockReader, period: Nanos) -> Nanos:
    """Return the largest offset, in nanoseconds, seen on a clock that is strobing.

    A strobing clock jumps back and forth every `period`. Sampling stops at the first offset of at
    least 1 ms, or after about two periods.
    """
    offsets = []
    for _ in range(MAX_STROBE_SAMPLES):
        offsets.append(_compute_offset(await read_clock()))
        if abs(offsets[-1]) >= MS:
            break
        await asyncio.sleep(min(period / 5, SECOND) / SECOND)
    return max(offsets, key=abs)


async def apply_disk_fault(action: DiskAction, call: HostCall, wal_path: Path) -> ActionResult:
    """Slow down, fill, corrupt or heal a node's disk.

    After a heal, the result counts the syncs that were delayed or the writes that were rejected.
    `call` runs a function on the node's host. `wal_path` is the node's write-ahead log.
    """
    if isinstance(action, SlowDisk):
        await call(wal.set_sync_delay, str(wal_path), action.delay)
    elif isinstance(action, FillDisk):
        await call(wal.set_disk_full, str(wal_path), True)
    elif isinstance(action, CorruptRecord):
        try:
            return ActionResult(
                True,
                "",
                await call(wal.corrupt_record, str(wal_path), action.position, action.last),
            )
        except InfrastructureError as error:
            return ActionResult(False, f"{action.node}: {error}")
    elif action.fault == DISK_FULL:
        return ActionResult(True, "", await call(wal.set_disk_full, str(wal_path), False))
    else:
        return ActionResult(True, "", await call(wal.set_sync_delay, str(wal_path), 0))
    return ActionResult(True)


async def discard_unsynced_records(
    call: HostCall, wal_path: Path, rng: Random, *, torn: bool
) -> dict[str, int]:
    """Simulate a power failure by discarding the unsynced records of a killed node's log.

    If `torn`, a random prefix of the unsynced bytes survives. `call` runs a function on the node's
    host. `wal_path` is the node's write-ahead log.

    Returns:
        The number of records "lost", and `"torn": 1` if unsynced bytes remain.
    """
    fraction = rng.random() if torn else 0.0
    lost: dict[str, int] = await call(wal.discard_unsynced, str(wal_path), torn, fraction)
    return lost


async def apply_disk_fault_to(
    member: ClusterMember, action: DiskAction, node_faults: NodeFaults
) -> ActionResult:
    """Apply or heal a node's disk fault. The result says whether a full disk made it exit."""
    if isinstance(action, FillDisk):
        node_faults.record(action)  # The node may exit before its host confirms the fault.
    outcome = await apply_disk_fault(action, member.host.call, Path(member.wal_path))
    if outcome.evidence.get("refused"):
        member.write_rejected = True
        if await member.wait_for_disk_fault_exit():
            return ActionResult(True, "", {**outcome.evidence, "ended": 1})
    return outcome
