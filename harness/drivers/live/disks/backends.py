"""Select and manage the disk backend of external programs.

A backend wraps each node's data directory, and is used only if the plan has disk faults.

Both backends support all disk faults. `fuse` is a file system. `syscalls` intercepts a program's
calls on the machine's real disk: it needs no packages, but cannot undo changes to directories.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Sequence
from contextlib import suppress
from types import ModuleType
from typing import Any

from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.drivers.live.disks import disk_log, file_damage, fuse, io_errors, syscalls
from weaklink.harness.drivers.live.disks.disk_control import DISK_CONTROL_FILE, REJECTED_WRITES_SLOT
from weaklink.harness.drivers.live.nodes.clock_disk_faults import apply_disk_fault_to
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.options import DiskBackend, LiveOptions
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host import Host, ProcessHandle, ProcessSpec
from weaklink.harness.drivers.live.processes.shared_int_array import read_slots
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import (
    ActionResult,
    CorruptFile,
    DiskAction,
    FailDiskCalls,
    FillDisk,
    Nemesis,
    PowerFailure,
    SlowDisk,
)
from weaklink.nemesis.runtime.actions import NodeFaults

BACKEND_MODULES: dict[str, ModuleType] = {  # In order of preference.
    DiskBackend.FUSE: fuse,
    DiskBackend.SYSCALLS: syscalls,
}
SYNC_TIMEOUT_S = 60.0
UNMOUNT_TIMEOUT_S = 60.0  # Generous, because a node whose disk is not mounted again stays down.
MAX_MOUNT_POLLS = 1000  # 20 s in total.
MOUNT_POLL_INTERVAL_S = 0.02
MAX_NOTED_CHANGES = 5
UNDONE_CHANGES_FILE = "undone.log"
UNOBSERVED_REMEDY = (
    "Start the server directly and as one user, or try the other `disk_backend`; `weaklink doctor` "
    "says what that needs. The node's disk.log lists all causes."
)
DISK_ACTIONS = frozenset({PowerFailure, SlowDisk, FillDisk, FailDiskCalls})


class ExternalDisks:
    """The disks of one run's nodes.

    Attributes:
        backend: A key of BACKEND_MODULES, or "" for none.
        no_power_failure_reason: Why unsynced writes cannot be discarded, or "" if they can.
    """

    no_power_failure_reason = ""

    def __init__(
        self, nemesis: Nemesis, options: LiveOptions, *, needs_ordered_writes: bool = False
    ) -> None:
        self.backend = ""
        self._disk_actions = nemesis.required_actions & DISK_ACTIONS
        self._loses_data = not self._disk_actions.isdisjoint({PowerFailure, FailDiskCalls})
        self._requested_backend = options.disk_backend
        self._is_strict = options.strict_directories and PowerFailure in self._disk_actions
        self._reorders_pages = not (options.ordered_writes or needs_ordered_writes)
        self._undone_changes: dict[NodeId, list[Sequence[str]]] = {}  # Of each power failure.
        self._members: dict[NodeId, ClusterMember] = {}  # Those whose disks are prepared.
        self._records: dict[str, dict[NodeId, list[str]]] = {}  # Of their logs, by kind.
        self._fuse_processes: dict[NodeId, ProcessHandle] = {}
        # Nodes whose hosts already have commands to clean up the disk when the run ends.
        self._cleanup_registered: set[NodeId] = set()

    async def select_backend(self, hosts: Sequence[Host]) -> None:
        """Choose the disk backend, if the plan has disk faults.

        With `auto`, a plan gets the first backend that all hosts support, or with strict
        directories, FUSE. If the chosen backend is unavailable, `mount` reports why.
        """
        if not self._disk_actions:
            return
        self.backend = (
            DiskBackend.FUSE
            if self._requested_backend == DiskBackend.AUTO
            else self._requested_backend
        )
        if self._requested_backend == DiskBackend.AUTO and not self._is_strict:
            for backend, module in BACKEND_MODULES.items():
                if not any([await host.call(module.unavailable_reason) for host in hosts]):
                    self.backend = backend
                    break

    async def mount(self, member: ClusterMember) -> Sequence[str]:
        """Prepare a node's data directory for disk faults, for example by mounting FUSE on it.

        Call this before the node starts. It does nothing if the plan has no disk faults.

        Returns:
            The arguments to prepend to the node's command, if any.

        Raises:
            InfrastructureError: If the backend is unavailable or the mount fails.
        """
        if not self.backend:
            return ()
        call = member.host.call
        if member.name not in self._members:
            self._members[member.name] = member
            await call(disk_log.clear, member.directory)
        prefix: Sequence[str] = ()
        if self.backend != DiskBackend.FUSE:
            prefix = await self._prepare(member)
        elif member.name not in self._fuse_processes:
            await self._mount_fuse(member)
        if FailDiskCalls in self._disk_actions:
            await call(io_errors.forget_last_error, member.directory)
            if await call(io_errors.has_stale_cache, member.directory):
                # As a clean reboot would, drop the data that failed syncs left in the cache.
                await self.sync_mount(member)
                await self.discard_unsynced(member, torn=False, fraction=0.0)
        if self.backend == DiskBackend.FUSE and self._loses_data:
            has_slow_syncs = SlowDisk in self._disk_actions
            prefix = await call(fuse.make_node_prefix, member.directory, has_slow_syncs)
        return tuple(prefix)

    async def _prepare(self, member: ClusterMember, *arguments: object) -> Sequence[str]:
        """Return the result of the backend's `prepare_disk`, and register the disk's cleanup."""
        directory = member.directory
        module = BACKEND_MODULES[self.backend]
        try:
            command = await member.host.call(module.prepare_disk, directory, *arguments)
        except InfrastructureError as error:
            raise error.with_context(f"node {member.name}", node=member.name) from None
        # Register the cleanup first, because the FUSE process may be killed while it mounts.
        if member.name not in self._cleanup_registered:
            self._cleanup_registered.add(member.name)
            temporary_paths = [f"{directory}/{name}" for name in module.TEMPORARY_DIRECTORIES]
            member.host.register_cleanup(["rm", "-r", "-f", *temporary_paths])
            if self.backend == DiskBackend.FUSE:
                member.host.register_cleanup(fuse.unmount_command(directory))
        return tuple(command)

    async def _mount_fuse(self, member: ClusterMember) -> None:
        call = member.host.call
        directory = member.directory
        log_path = f"{directory}/{disk_log.DISK_LOG_FILE}"
        command = await self._prepare(member, self._is_strict)
        fuse_process = await member.host.start(
            ProcessSpec(
                name=f"{member.name}-disk",
                directory=directory,
                log_path=log_path,
                argv=tuple(command),
                inherits_capabilities=True,
            )
        )
        self._fuse_processes[member.name] = fuse_process
        for _ in range(MAX_MOUNT_POLLS):
            if await call(fuse.is_mounted, directory):
                return
            if fuse_process.exited.is_set():
                break
            await asyncio.sleep(MOUNT_POLL_INTERVAL_S)
        last_lines = await call(host_files.read_tail, log_path)
        raise InfrastructureError(
            f"node {member.name}: cannot mount its file system: {last_lines}",
            code=ErrorCode.MOUNT_FAILED,
            node=member.name,
            output=last_lines,
        )

    async def sync_mount(self, member: ClusterMember) -> None:
        """Sync all files and directories of a node that is down, if `mount` has prepared it."""
        if member.name in self._members:
            await member.host.call(BACKEND_MODULES[self.backend].sync_files, member.directory)

    async def sync_running_node(self, member: ClusterMember) -> None:
        """Sync all files of a running node, if the plan has faults that lose unsynced data.

        Raises:
            InfrastructureError: If the files cannot be synced.
        """
        if not self._loses_data:
            return
        call = member.host.call
        if self.backend == DiskBackend.FUSE:
            await self.sync_mount(member)
        elif self.backend == DiskBackend.SYSCALLS:
            deadline = time.monotonic() + SYNC_TIMEOUT_S
            await call(syscalls.request_sync, member.directory)
            while member.is_active() and await call(syscalls.is_sync_pending, member.directory):
                if time.monotonic() > deadline:
                    raise InfrastructureError(
                        f"node {member.name}: cannot sync its files within {SYNC_TIMEOUT_S:g} s",
                        code=ErrorCode.DISK_FAULTS_UNAVAILABLE,
                    )
                await asyncio.sleep(MOUNT_POLL_INTERVAL_S)

    async def discard_unsynced(
        self, member: ClusterMember, *, torn: bool, fraction: float
    ) -> dict[str, int]:
        """Discard the unsynced writes of a node that is down, as a power failure would.

        If `torn` is true, a part of each file's unsynced changes survives. `fraction` (0 to 1)
        selects which.

        Returns:
            The counts of `apply_power_loss`, with "lost" in place of "files". If changes to
                directories were undone, "undone" counts them.
        """
        if await member.host.call(disk_log.is_blind, member.directory):
            await self.sync_mount(member)
            await member.host.call(disk_log.end_blindness, member.directory)
        if self.backend == DiskBackend.FUSE:
            await self._unmount(member)
        discard = BACKEND_MODULES[self.backend].discard_unsynced
        lost: dict[str, Any] = await member.host.call(
            discard, member.directory, torn, fraction, self._reorders_pages
        )
        if self.backend == DiskBackend.FUSE:  # A wipe or a restore may precede the next start.
            await self._mount_fuse(member)
        if undone := lost.get("undone"):
            await self._record_undone_changes(member, undone)
            lost["undone"] = len(undone)
        return {"lost": lost.pop("files"), **lost}

    async def _record_undone_changes(self, member: ClusterMember, changes: Sequence[str]) -> None:
        failures = self._undone_changes.setdefault(member.name, [])
        failures.append(changes)
        text = "\n".join("".join(f"{change}\n" for change in failure) for failure in failures)
        await member.host.call(
            host_files.write_inside, member.log_directory, UNDONE_CHANGES_FILE, text.encode()
        )

    async def collect_records(self) -> None:
        """Read what the backend did not observe or refused, for `find_gaps` and `list_notes`."""
        for kind in (disk_log.UNOBSERVED, disk_log.REFUSED):
            records = self._records[kind] = {}
            for node, member in self._members.items():
                with suppress(InfrastructureError):  # A lost host is reported elsewhere.
                    texts = await member.host.call(disk_log.read_records, member.directory, kind)
                    if texts:
                        records[node] = texts

    def find_gaps(self) -> list[Gap]:
        """Return a gap for each node whose disk faults had to spare what was not observed."""
        return [
            Gap(
                GapCode.DISK_NOT_OBSERVED,
                f"the disk of {node} was not fully observed: {sanitize_line(cause)}",
                UNOBSERVED_REMEDY,
            )
            for node, (cause, *_) in self._records.get(disk_log.UNOBSERVED, {}).items()
        ]

    def list_notes(self) -> list[RunNote]:
        """Return notes on refused calls, and on the changes to directories that were undone."""
        notes = []
        if refusals := self._records.get(disk_log.REFUSED):
            calls = ", ".join(sorted({call for calls in refusals.values() for call in calls}))
            message = (
                f"the disk backend `{self.backend}` refused these calls of {', '.join(refusals)}: "
                f"{sanitize_line(calls)}. If the program needs them, choose another `disk_backend`"
            )
            notes.append(RunNote(NoteCode.DISK_CALLS_REFUSED, message))
        for node, failures in self._undone_changes.items():
            count = pluralize(sum(map(len, failures)), "unsynced directory change")
            latest = failures[-1][-MAX_NOTED_CHANGES:]
            message = (
                f"with `strict_directories`, {node} lost {count}, most recently: "
                f"{'; '.join(latest)}. {node}/{UNDONE_CHANGES_FILE} lists them all"
            )
            notes.append(RunNote(NoteCode.DIRECTORY_CHANGES_UNDONE, message))
        return notes

    async def wipe(self, member: ClusterMember) -> ActionResult:
        """Delete the data directory of a node that is down. The result counts the deleted files."""
        assert member.process is None
        count = await member.host.call(host_files.remove_directory, member.data_dir)
        return ActionResult(True, "", {"files": count})

    async def apply_fault(
        self, member: ClusterMember, action: DiskAction, node_faults: NodeFaults
    ) -> ActionResult:
        """Slow down, fill or heal a node's disk. `node_faults` are the cluster's active faults."""
        return await apply_disk_fault_to(member, action, node_faults)

    async def start_io_errors(self, member: ClusterMember, action: FailDiskCalls) -> None:
        """Make the writes or syncs that `action` selects fail."""
        await member.host.call(
            io_errors.start_errors, member.directory, action.call, action.files, action.count
        )

    async def stop_io_errors(self, member: ClusterMember) -> int:
        """End a node's I/O errors, and return how many calls failed."""
        return await member.host.call(io_errors.stop_errors, member.directory)

    async def measure_time_since_error(self, member: ClusterMember) -> Nanos | None:
        """Return how long ago the node's latest process received an I/O error, or None if never."""
        if FailDiskCalls not in self._disk_actions:
            return None
        return await member.host.call(io_errors.measure_time_since_error, member.directory)

    async def corrupt_file(self, member: ClusterMember, action: CorruptFile) -> dict[str, Any]:
        """Damage a file of a node that is down, and return the result of `damage_file`."""
        evidence = await member.host.call(
            file_damage.damage_file,
            member.directory,
            action.files,
            action.seed,
            action.bits,
            action.truncate,
            self.backend == DiskBackend.FUSE,
        )
        if evidence and self.backend and self.backend != DiskBackend.FUSE:
            # These track only the node's own syncs, so a power failure would undo the damage.
            await self.mount(member)
            await self.sync_mount(member)
        return evidence

    async def has_rejected_write(self, member: ClusterMember) -> bool:
        """Return whether the node's disk has rejected a write because it is full."""
        control_path = f"{member.directory}/{DISK_CONTROL_FILE}"
        counters = await member.host.call(read_slots, control_path, REJECTED_WRITES_SLOT + 1)
        return bool(counters[REJECTED_WRITES_SLOT])

    async def _unmount(self, member: ClusterMember) -> None:
        """Unmount the disk of a node that is down."""
        fuse_process = self._fuse_processes.pop(member.name)
        fuse_process.signal(signal.SIGTERM)
        async with asyncio.timeout(UNMOUNT_TIMEOUT_S):
            await fuse_process.exited.wait()
        await fuse_process.reap()
        await member.host.run(fuse.unmount_command(member.directory), timeout_s=UNMOUNT_TIMEOUT_S)
