"""The clocks of nodes that are somebody else's programs: moved by a library that they are started
with, and only where a plan asks for it.

The library (native/faketime.c) adds what a control file says to the time that a program reads. It
reaches programs that ask the C library for the time: the JVM, Python, Redis, anything in C. It does
not reach one that asks the kernel itself, as those written in Go do (etcd), nor one that is linked
statically: these are refused. Another library (native/reuseport.c) has programs share their ports
with the controller, see ports.py. All of it is files, so it runs on the node's own host. In a
simulated world all clocks are simulated, and read the same control file
(harness/drivers/process_sim/native/libc_shim.c).
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Mapping, Sequence
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.nemesis import ActionResult, ClockAction, Nemesis, has_clock_faults
from weaklink.harness.drivers.live import clock_disk_faults, clocks
from weaklink.harness.drivers.live.cluster_member import ClusterMember
from weaklink.harness.drivers.live.control_channel import ClockReading
from weaklink.harness.drivers.live.control_file import map_slots, read_slots
from weaklink.harness.drivers.live.hosts.capability_probe import which
from weaklink.harness.drivers.live.hosts.host import HostCapabilities
from weaklink.harness.drivers.live.native_build import ensure_built

MAX_CLOCK_POLLS = 100  # times that is looked whether a program has read its clock
CLOCK_POLL_INTERVAL_S = 0.02  # seconds
# places of its words behind those of every clock, and how many it has
READ_COUNT_SLOT, LAST_OFFSET_SLOT, SLOT_COUNT = (3, 4, 5)
CLOCK_FILE_ENV_VAR = "WEAKLINK_CLOCK"

_ELF_MAGIC, _PT_INTERP = b"\x7fELF", 3
_GO_BUILDINFO_MAGIC = b"\xff Go buildinf:"


class ExternalClocks:
    """Moves the clocks of one run's nodes."""

    def __init__(self, nemesis: Nemesis, capabilities: HostCapabilities) -> None:
        self._needs_preload = has_clock_faults(nemesis) and not capabilities.controls_clocks

    async def prepare_environment(
        self, member: ClusterMember, programs: Sequence[str]
    ) -> dict[str, str]:
        """The environment in which a node that consists of these programs has to start. Raises
        InfrastructureError where its clock cannot be moved."""
        environment: dict[str, str] = {}
        for program in programs if self._needs_preload else ():
            try:
                environment |= await member.host.call(prepare_faketime, member.directory, program)
            except InfrastructureError as error:
                raise error.with_context(f"node {member.name}", node=member.name) from None
        return environment

    async def set_clock(self, action: ClockAction, member: ClusterMember) -> ActionResult:
        """Move a program's clock; the proof is what it itself last read."""

        async def read_clock() -> ClockReading:
            return await _wait_for_clock_read(member)

        is_inactive = member.process is None or member.paused
        call, wal = member.host.call, Path(member.wal_path)
        try:
            return await clock_disk_faults.apply_clock_fault(
                action, call, wal, None if is_inactive else read_clock
            )
        except TimeoutError:
            await call(
                clocks.write_clock_fault, str(wal.with_name(clocks.CLOCK_CONTROL_FILE)), 0, 0, 0
            )
            return ActionResult(False, f"{member.name} does not read its clock")


async def _wait_for_clock_read(member: ClusterMember) -> ClockReading:
    """The offset that the program sees when it next reads its clock. Raises TimeoutError."""
    initial_reads, _ = await member.host.call(read_clock_stats, member.directory)
    for _ in range(MAX_CLOCK_POLLS):
        reads, offset = await member.host.call(read_clock_stats, member.directory)
        if reads > initial_reads:
            return ClockReading(offset, 0)
        await asyncio.sleep(CLOCK_POLL_INTERVAL_S)
    raise TimeoutError


def prepare_faketime(node_dir: str, program: str) -> dict[str, str]:
    """What a program is to find in its environment, so that it reads the clock of this node's
    folder. Builds the library where that was not done yet. Raises InfrastructureError where the
    program cannot be reached so, or there is no C compiler."""
    reason = preload_unsupported_reason(program)
    if reason:
        raise InfrastructureError(
            f"the clock of {program} cannot be moved: {reason}",
            code=ErrorCode.CLOCK_FAULTS_UNAVAILABLE,
            program=program,
        )
    library = ensure_built("faketime.c", shared=True)
    path = Path(node_dir) / clocks.CLOCK_CONTROL_FILE
    path.parent.mkdir(parents=True, exist_ok=True)
    map_slots(path, SLOT_COUNT).release()
    return {"LD_PRELOAD": str(library), CLOCK_FILE_ENV_VAR: str(path)}


def add_reuseport_preload(environment: Mapping[str, str]) -> dict[str, str]:
    """This environment of a program, so that the program shares its ports with other sockets of its
    user; unchanged where there is no C compiler."""
    try:
        libraries = [
            environment.get("LD_PRELOAD", ""),
            str(ensure_built("reuseport.c", shared=True)),
        ]
    except InfrastructureError:
        return dict(environment)
    return {**environment, "LD_PRELOAD": ":".join(filter(None, libraries))}


def read_clock_stats(node_dir: str) -> list[int]:
    """How often the program has read its clock, and how far (ns) the clock was off at the last
    reading."""
    counters = read_slots(str(Path(node_dir) / clocks.CLOCK_CONTROL_FILE), SLOT_COUNT)
    return [counters[READ_COUNT_SLOT], counters[LAST_OFFSET_SLOT]]


def preload_unsupported_reason(program: str) -> str:
    """Why a program's clock cannot be moved, or "" if it can. A script counts as its
    interpreter."""
    path = which(program)
    if path is None:
        return "there is no such program"
    data = Path(path).resolve().read_bytes()
    if data[:2] == b"#!":
        return preload_unsupported_reason(data[2:].split(None, 1)[0].decode(errors="replace"))
    if _GO_BUILDINFO_MAGIC in data:
        return "it is written in Go, and asks the kernel itself for the time"
    if not _is_dynamically_linked(data):
        return "it is linked statically, and loads no library"
    return ""


def _is_dynamically_linked(data: bytes) -> bool:
    """Whether a program (64 bits, ELF) is loaded by the dynamic loader, which preloads."""
    if data[:4] != _ELF_MAGIC or data[4] != 2:
        return False
    (table_offset,) = struct.unpack_from("<Q", data, 32)
    entry_size, count = struct.unpack_from("<HH", data, 54)
    segment_types = (
        struct.unpack_from("<I", data, table_offset + i * entry_size)[0] for i in range(count)
    )
    return _PT_INTERP in segment_types
