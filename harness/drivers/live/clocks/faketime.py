"""Inject clock faults into external programs.

A library (native/faketime.c) adds the offset in a control file to the time that a program reads.
It is loaded only if the plan has clock faults. LD_PRELOAD suffices for programs that get the time
from libc, such as the JVM, Python and Redis. Go programs bypass libc, and statically linked
programs load no library, so they depend on vdso_clock.py. Where that has not worked, a clock fault
on them is refused.

A second library (native/reuseport.c) lets programs share their ports with the controller; see
port_reservation.py.
"""

from __future__ import annotations

import asyncio
import struct
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.clocks import clocks_and_timers, vdso_clock
from weaklink.harness.drivers.live.native.native_build import ensure_built
from weaklink.harness.drivers.live.nodes import clock_disk_faults
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.drivers.live.processes.control_channel import ClockReading
from weaklink.harness.drivers.live.processes.process_tree import list_tree
from weaklink.harness.drivers.live.processes.shared_int_array import map_slots, read_slots
from weaklink.nemesis.actions import (
    ActionResult,
    ClockAction,
    Nemesis,
    ResetClock,
    has_clock_faults,
)

MAX_CLOCK_POLLS = 100  # How many times to check whether a program has read its clock.
CLOCK_POLL_INTERVAL_S = 0.02
# The slots that follow those in clocks_and_timers.py, and the total number of slots.
READ_COUNT_SLOT = 3
LAST_OFFSET_SLOT = 4
SLOT_COUNT = 5
CLOCK_FILE_ENV_VAR = "WEAKLINK_CLOCK"

_ELF_MAGIC = b"\x7fELF"
_PT_INTERP = 3
_GO_BUILDINFO_MAGIC = b"\xff Go buildinf:"


class ExternalClocks:
    """Injects clock faults into the external programs of one run."""

    def __init__(self, nemesis: Nemesis) -> None:
        self._needs_preload = has_clock_faults(nemesis)

    async def prepare_launch(self, member: ClusterMember) -> tuple[Sequence[str], dict[str, str]]:
        """Return the command prefix and the environment variables for clock faults, if any.

        Raises:
            InfrastructureError: If the library cannot be built.
        """
        if not self._needs_preload:
            return (), {}
        try:
            return await member.host.call(prepare_faketime, member.directory)
        except InfrastructureError as error:
            raise error.with_context(f"node {member.name}", node=member.name) from None

    async def set_clock(self, action: ClockAction, member: ClusterMember) -> ActionResult:
        """Shift, strobe or reset a program's clock, and check that the program sees the change."""
        if not isinstance(action, ResetClock) and (reason := await self._explain_refusal(member)):
            return ActionResult(False, reason)

        async def read_clock() -> ClockReading:
            return await _wait_for_clock_read(member)

        is_inactive = member.process is None or member.paused
        call = member.host.call
        wal = Path(member.wal_path)
        try:
            return await clock_disk_faults.apply_clock_fault(
                action, call, wal, None if is_inactive else read_clock
            )
        except TimeoutError:
            await call(
                clocks_and_timers.write_clock_fault,
                str(wal.with_name(clocks_and_timers.CLOCK_CONTROL_FILE)),
                0,
                0,
                0,
            )
            return ActionResult(
                False,
                f"{member.name} did not read its clock in time, so the clock fault was undone",
            )

    async def _explain_refusal(self, member: ClusterMember) -> str:
        if member.process is None:
            return ""
        return await member.host.call(explain_unreached_process, member.process.pid)


async def _wait_for_clock_read(member: ClusterMember) -> ClockReading:
    """Return the offset that the program sees at its next clock read, or raise TimeoutError."""
    initial_reads, _ = await member.host.call(read_clock_stats, member.directory)
    for _ in range(MAX_CLOCK_POLLS):
        reads, offset = await member.host.call(read_clock_stats, member.directory)
        if reads > initial_reads:
            return ClockReading(offset, 0)
        await asyncio.sleep(CLOCK_POLL_INTERVAL_S)
    raise TimeoutError


def prepare_faketime(node_dir: str) -> tuple[list[str], dict[str, str]]:
    """Return the command prefix and the variables that make a program use a node's control file.

    Creates the file, and builds the library on first use. Runs on the node's host.

    Raises:
        InfrastructureError: If the library cannot be built.
    """
    library = ensure_built("faketime.c", shared=True)
    path = Path(node_dir) / clocks_and_timers.CLOCK_CONTROL_FILE
    path.parent.mkdir(parents=True, exist_ok=True)
    map_slots(path, SLOT_COUNT).release()
    environment = {"LD_PRELOAD": str(library), CLOCK_FILE_ENV_VAR: str(path)}
    if vdso_clock.explain_unavailable():
        return [], environment
    return [sys.executable, "-I", "-S", vdso_clock.__file__, str(library), str(path)], environment


def add_reuseport_preload(environment: Mapping[str, str]) -> dict[str, str]:
    """Return a copy of `environment` that preloads the SO_REUSEPORT library.

    The copy is unchanged if the library cannot be built.
    """
    try:
        libraries = [
            environment.get("LD_PRELOAD", ""),
            str(ensure_built("reuseport.c", shared=True)),
        ]
    except InfrastructureError:
        return dict(environment)
    return {**environment, "LD_PRELOAD": ":".join(filter(None, libraries))}


def read_clock_stats(node_dir: str) -> list[int]:
    """Return `[number of clock reads, last offset seen in ns]` for a node's program."""
    counters = read_slots(str(Path(node_dir) / clocks_and_timers.CLOCK_CONTROL_FILE), SLOT_COUNT)
    return [counters[READ_COUNT_SLOT], counters[LAST_OFFSET_SLOT]]


def explain_fixed_clock(programs: Sequence[str]) -> str:
    """Return why the clock of one of `programs` cannot be changed, or "" if no reason is known.

    The programs are only read. For a script, its interpreter is examined. Files that are missing,
    unreadable or not executable are ignored.
    """
    obstacle = vdso_clock.explain_unavailable()
    if not obstacle:
        return ""
    for program in programs:
        subject = "it"
        data = _read_executable(program)
        if data.startswith(b"#!"):
            interpreter = _parse_interpreter(data)
            subject = f"its interpreter {interpreter}"
            data = _read_executable(interpreter)
        if kind := _explain_ignored_preload(data):
            return f"the clock of {program} cannot be moved: {subject} is {kind}, and {obstacle}"
    return ""


def explain_unreached_process(root_pid: int) -> str:
    """Return why a clock fault would miss one of a node's processes, or "" if no reason is known.

    The clock reads of the node's other processes would otherwise pass as evidence of the fault.
    """
    for pid in list_tree(root_pid):
        with suppress(OSError):  # The process has exited.
            if vdso_clock.is_redirected(pid):
                continue
            program = Path(f"/proc/{pid}/exe")
            if kind := _explain_ignored_preload(program.read_bytes()):
                obstacle = vdso_clock.explain_unavailable() or (
                    "could not be traced when it started. Start it directly or from a shell "
                    "script, and look for a ptrace error in the node's log"
                )
                name = program.readlink()
                return f"the clock of {name} cannot be moved: it is {kind}, and {obstacle}"
    return ""


def _explain_ignored_preload(executable: bytes) -> str:
    """Return why LD_PRELOAD cannot change the clock of an executable, or "" if it can."""
    if not executable.startswith(_ELF_MAGIC):
        return ""
    if _GO_BUILDINFO_MAGIC in executable:
        return "written in Go"
    with suppress(struct.error):  # The file is truncated, so it will fail to start.
        if not _is_dynamically_linked(executable):
            return "statically linked"
    return ""


def _read_executable(program: str) -> bytes:
    path = which(program)
    if path is None or not Path(path).is_file():
        return b""
    try:
        return Path(path).read_bytes()
    except OSError:
        return b""


def _parse_interpreter(script: bytes) -> str:
    """Return the program that the `#!` line of a script names, or "" if it names none.

    >>> _parse_interpreter(b"#!/usr/bin/env -S DEBUG=1 yaegi run")
    'yaegi'
    """
    line, _, _ = script.removeprefix(b"#!").partition(b"\n")
    for word in line.decode(errors="replace").split():
        if Path(word).name != "env" and not word.startswith("-") and "=" not in word:
            return word
    return ""


def _is_dynamically_linked(data: bytes) -> bool:
    """Return whether `data` is a 64-bit ELF executable that uses the dynamic loader."""
    if data[:4] != _ELF_MAGIC or data[4] != 2:  # The class 2 means 64 bits.
        return False

    # The fields e_phoff, e_phentsize and e_phnum locate the table of segments.
    (table_offset,) = struct.unpack_from("<Q", data, 32)
    entry_size, count = struct.unpack_from("<HH", data, 54)
    segment_types = (
        struct.unpack_from("<I", data, table_offset + i * entry_size)[0] for i in range(count)
    )
    return _PT_INTERP in segment_types
