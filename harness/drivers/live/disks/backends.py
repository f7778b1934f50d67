"""The disks of nodes that are somebody else's programs: a file system around each one's data, for
as long as the node is there, and only where a plan breaks disks.

The FUSE backend (fuse.py) supports all disk faults. The seccomp backend (seccomp.py) watches a
program's syncs on the machine's own disk: it needs no packages, but can only lose and tear unsynced
writes. Simulated programs get a simulated disk (simulated.py).
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Sequence

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.nemesis import Crash, FillDisk, Nemesis, SlowDisk
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.control_file import words
from weaklink.harness.drivers.live.disks import fuse, seccomp, simulated
from weaklink.harness.drivers.live.disks.wal import FILE, REFUSED
from weaklink.harness.drivers.live.hosts.host import STOP_LIMIT, Host, Running, Task
from weaklink.harness.drivers.live.hosts.simulated import SimulatedHosts
from weaklink.harness.drivers.live.member import Member
from weaklink.harness.drivers.live.options import DiskBackend
from weaklink.harness.history.node_state import NodeId

SIMULATED = SimulatedHosts.kind
MODULES = {  # the first is taken that is there
    DiskBackend.FUSE: fuse,
    DiskBackend.SYSCALLS: seccomp,
    SIMULATED: simulated,
}
IN_PLACE = (DiskBackend.SYSCALLS, SIMULATED)  # without a file system of their own
LOOKS = 1000  # times that is looked whether a file system is there: 20 s
LOOK_EVERY = 0.02  # seconds


class ProgramDisks:
    """The disks of one run's nodes. `kind` is one of MODULES, or "" for none."""

    def __init__(self, nemesis: Nemesis, asked: str) -> None:
        self.kind = ""
        self._breaks = nemesis.needs & {Crash, SlowDisk, FillDisk}
        self._asked = asked
        self._served: dict[NodeId, Running] = {}  # by whom
        self._undone: set[NodeId] = set()  # whose are taken away at the end, however that comes

    async def choose(self, hosts: Sequence[Host]) -> None:
        """Decide what it is: for power cuts alone the first that every host has. What lacks where
        another was asked for is said when a node starts."""
        if not self._breaks:
            return
        self.kind = DiskBackend.FUSE if self._asked == DiskBackend.AUTO else self._asked
        if self._asked == DiskBackend.AUTO and self._breaks == {Crash}:
            for kind, module in MODULES.items():
                if not any([await host.call(module.why_not) for host in hosts]):
                    self.kind = kind
                    break

    async def mount(self, member: Member) -> Sequence[str]:
        """Before a node starts: see to it that its data is on such a disk, if any is to be. Returns
        what its command is put behind. Raises InfrastructureError that says what is missing."""
        if not self.kind or member.name in self._served:
            return ()
        call, folder = member.host.call, member.folder
        module = MODULES[self.kind]
        try:
            command = await call(module.prepare, folder)
        except InfrastructureError as error:
            raise error.with_context(f"node {member.name}", node=member.name) from None
        log = f"{folder}/disk.log"
        name = f"{member.name}-disk"
        if member.name not in self._undone:  # who serves it may be killed while it mounts
            self._undone.add(member.name)
            litter = [f"{folder}/{name}" for name in module.LITTER]
            member.host.undo(["rm", "-r", "-f", *litter])
            if self.kind not in IN_PLACE:
                member.host.undo(["fusermount3", "-u", "-z", "-q", f"{folder}/data"])
        if self.kind in IN_PLACE:
            return tuple(command)
        disk = await member.host.start(
            Task(name=name, folder=folder, log=log, argv=tuple(command), mounts=True)
        )  # fmt: skip
        self._served[member.name] = disk
        for _ in range(LOOKS):
            if await call(fuse.is_mounted, folder):
                return ()
            if disk.ended.is_set():
                break
            await asyncio.sleep(LOOK_EVERY)
        last_lines = await call(host_files.tail, log)
        raise InfrastructureError(
            f"node {member.name}: its file system cannot be mounted: {last_lines}",
            code=ErrorCode.MOUNT_FAILED,
            node=member.name,
            output=last_lines,
        )

    async def lose(self, member: Member, *, torn: bool, share: float) -> dict[str, int]:
        """Take from a node that is down all that was not synced, or all but a part if `torn`;
        returns how many files lost something, and how many bytes."""
        if self.kind == DiskBackend.FUSE:
            await self._unmount(member)
        lose = MODULES[self.kind].lose
        lost: dict[str, int] = await member.host.call(lose, member.folder, torn, share)
        return {"lost": lost.pop("files"), **lost}

    async def has_refused(self, member: Member) -> bool:
        """Whether a node's disk is full and has refused it something."""
        control = f"{member.folder}/{FILE}"
        counters = await member.host.call(words, control, REFUSED + 1)
        return bool(counters[REFUSED])

    async def _unmount(self, member: Member) -> None:
        """Unmount the disk of a node that is down."""
        disk = self._served.pop(member.name)
        disk.signal(signal.SIGTERM)
        async with asyncio.timeout(STOP_LIMIT):
            await disk.ended.wait()
        await disk.reap()
        for _ in range(LOOKS):
            if not await member.host.call(fuse.is_mounted, member.folder):
                break
            await asyncio.sleep(LOOK_EVERY)
