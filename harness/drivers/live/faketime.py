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
from weaklink.harness.contracts.nemesis import ClockFault, Nemesis, Outcome, moves_clocks
from weaklink.harness.drivers.live import clocks, node_faults
from weaklink.harness.drivers.live.control_channel import ClockShows
from weaklink.harness.drivers.live.control_file import mapped, words
from weaklink.harness.drivers.live.hosts.host import HostCapabilities
from weaklink.harness.drivers.live.hosts.probe import which
from weaklink.harness.drivers.live.member import Member
from weaklink.harness.drivers.live.native_build import built

LOOKS = 100  # times that is looked whether a program has read its clock
LOOK_EVERY = 0.02  # seconds
READS, OFF, WORDS = 3, 4, 5  # places of its words behind those of every clock, and how many it has
VARIABLE = "WEAKLINK_CLOCK"

_ELF, _INTERPRETER = b"\x7fELF", 3
_GO = b"\xff Go buildinf:"


class ProgramClocks:
    """Moves the clocks of one run's nodes."""

    def __init__(self, nemesis: Nemesis, hosts: HostCapabilities) -> None:
        self._preloads = moves_clocks(nemesis) and not hosts.controls_clocks

    async def make_ready(self, member: Member, programs: Sequence[str]) -> dict[str, str]:
        """The environment in which a node that consists of these programs has to start. Raises
        InfrastructureError where its clock cannot be moved."""
        environment: dict[str, str] = {}
        for program in programs if self._preloads else ():
            try:
                environment |= await member.host.call(prepare, member.folder, program)
            except InfrastructureError as error:
                raise error.with_context(f"node {member.name}", node=member.name) from None
        return environment

    async def set_clock(self, action: ClockFault, member: Member) -> Outcome:
        """Move a program's clock; the proof is what it itself last read."""

        async def read() -> ClockShows:
            return await _read(member)

        is_mute = member.running is None or member.paused
        call, wal = member.host.call, Path(member.wal)
        try:
            return await node_faults.set_clock(action, call, wal, None if is_mute else read)
        except TimeoutError:
            await call(clocks.set_clock, str(wal.with_name(clocks.FILE)), 0, 0, 0)
            return Outcome(False, f"{member.name} does not read its clock")


async def _read(member: Member) -> ClockShows:
    """The offset that the program sees when it next reads its clock. Raises TimeoutError."""
    count, _ = await member.host.call(shows, member.folder)
    for _ in range(LOOKS):
        reads, off = await member.host.call(shows, member.folder)
        if reads > count:
            return ClockShows(off, 0)
        await asyncio.sleep(LOOK_EVERY)
    raise TimeoutError


def prepare(folder: str, program: str) -> dict[str, str]:
    """What a program is to find in its environment, so that it reads the clock of this node's
    folder. Builds the library where that was not done yet. Raises InfrastructureError where the
    program cannot be reached so, or there is no C compiler."""
    why = unreachable(program)
    if why:
        raise InfrastructureError(
            f"the clock of {program} cannot be moved: {why}",
            code=ErrorCode.CLOCK_FAULTS_UNAVAILABLE,
            program=program,
        )
    library = built("faketime.c", shared=True)
    path = Path(folder) / clocks.FILE
    path.parent.mkdir(parents=True, exist_ok=True)
    mapped(path, WORDS).release()
    return {"LD_PRELOAD": str(library), VARIABLE: str(path)}


def sharing(environment: Mapping[str, str]) -> dict[str, str]:
    """This environment of a program, so that the program shares its ports with other sockets of its
    user; unchanged where there is no C compiler."""
    try:
        libraries = [environment.get("LD_PRELOAD", ""), str(built("reuseport.c", shared=True))]
    except InfrastructureError:
        return dict(environment)
    return {**environment, "LD_PRELOAD": ":".join(filter(None, libraries))}


def shows(folder: str) -> list[int]:
    """How often the program has read its clock, and how far (ns) the clock was off at the last
    reading."""
    counters = words(str(Path(folder) / clocks.FILE), WORDS)
    return [counters[READS], counters[OFF]]


def unreachable(program: str) -> str:
    """Why a program's clock cannot be moved, or "" if it can. A script counts as its
    interpreter."""
    path = which(program)
    if path is None:
        return "there is no such program"
    data = Path(path).resolve().read_bytes()
    if data[:2] == b"#!":
        return unreachable(data[2:].split(None, 1)[0].decode(errors="replace"))
    if _GO in data:
        return "it is written in Go, and asks the kernel itself for the time"
    if not _has_interpreter(data):
        return "it is linked statically, and loads no library"
    return ""


def _has_interpreter(data: bytes) -> bool:
    """Whether a program (64 bits, ELF) is loaded by the dynamic loader, which preloads."""
    if data[:4] != _ELF or data[4] != 2:
        return False
    (start,) = struct.unpack_from("<Q", data, 32)
    size, count = struct.unpack_from("<HH", data, 54)
    kinds = (struct.unpack_from("<I", data, start + i * size)[0] for i in range(count))
    return _INTERPRETER in kinds
