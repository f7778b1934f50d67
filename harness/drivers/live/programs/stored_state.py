"""Find out where the nodes of a user's store keep their state, if disk faults cannot reach it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from weaklink.harness.analysis.antithesis_assertions import ASSERTION_FILE_GLOB
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.file_names import DISK_DIRECTORIES
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.base.text import join_truncated, sanitize_line
from weaklink.harness.drivers.live.clocks.clocks_and_timers import CLOCK_CONTROL_FILE
from weaklink.harness.drivers.live.disks import fuse, syscalls
from weaklink.harness.drivers.live.disks.backends import UNDONE_CHANGES_FILE
from weaklink.harness.drivers.live.disks.disk_control import DISK_CONTROL_FILE
from weaklink.harness.drivers.live.disks.disk_log import DISK_LOG_FILE
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem

_CACHES = ("__pycache__",)  # Python creates it when it imports one of the plan's `files`.
# The entries of a node's directory that are not the state of its program.
_OTHER_ENTRIES = (
    *DISK_DIRECTORIES,
    *fuse.TEMPORARY_DIRECTORIES,
    *syscalls.TEMPORARY_DIRECTORIES,
    ASSERTION_FILE_GLOB,
    CLOCK_CONTROL_FILE,
    DISK_CONTROL_FILE,
    DISK_LOG_FILE,
    UNDONE_CHANGES_FILE,
    *_CACHES,
    "backup",
    "command",
    "node.log",
)
_NOT_DURABLE_HINT = "If the system is not meant to be durable, set `durable: false` under `system`"


async def has_data(member: ClusterMember, min_size: int = 1) -> bool:
    """Return whether a node has a file of at least `min_size` bytes in its data directory."""
    path = await member.host.call(host_files.find_stored_file, member.data_dir, _CACHES, min_size)
    return bool(path)


async def describe_stored_state(
    system: ExternalSystem,
    members: Sequence[ClusterMember],
    plan_files: Mapping[NodeId, Collection[str]],
    *,
    has_disk_faults: bool,
) -> list[RunNote]:
    """Return a note if nodes have files that disk faults missed, or restarted without any.

    Args:
        system: The system. There is no note unless the plan describes its clients.
        members: Its nodes, at the end of the run.
        plan_files: The files that the plan has written for each node.
        has_disk_faults: Whether the data directories were prepared for such faults.
    """
    has_restarts = any(member.incarnation > 1 for member in members)
    if not (system.client_settings.user_defined_operations and (has_restarts or has_disk_faults)):
        return []
    replicas = [member for member in members if member.name in system.nodes]
    try:
        outside = await _find_files_outside_data(replicas, plan_files)
        if outside:
            return [_describe_outside_files(outside)] if has_disk_faults else []
        min_size = 0 if has_disk_faults else 1  # A power failure empties a file without a sync.
        if not has_restarts or any([await has_data(member, min_size) for member in members]):
            return []
    except InfrastructureError:  # A lost host is reported elsewhere.
        return []
    return [_describe_missing_files(system.service_of(system.nodes[0]).node_settings.cwd)]


async def _find_files_outside_data(
    members: Sequence[ClusterMember], plan_files: Mapping[NodeId, Collection[str]]
) -> list[str]:
    """Return the path of one such file for each node that has any, such as "n1/raft.log"."""
    paths = []
    for member in members:
        ignored = [*_OTHER_ENTRIES, *plan_files.get(member.name, ())]
        if name := await member.host.call(host_files.find_stored_file, member.directory, ignored):
            paths.append(sanitize_line(f"{member.name}/{name}"))
    return paths


def _describe_outside_files(paths: Sequence[str]) -> RunNote:
    message = (
        f"disk faults did not reach files outside `{{data}}`, such as {join_truncated(paths)}. If "
        "they hold state, move them there. A program that is not given `{data}` has its whole "
        "working directory covered"
    )
    return RunNote(NoteCode.FILES_OUTSIDE_DATA, message)


def _describe_missing_files(cwd: str) -> RunNote:
    if cwd:
        message = (
            "the nodes wrote no file in `{data}`, and disk faults do not reach the `cwd` that they "
            f"share. If they store files there, remove `cwd` or give them `{{data}}`. "
            f"{_NOT_DURABLE_HINT}"
        )
    else:
        message = (
            "the nodes seem to keep nothing on disk: they wrote no file in their working "
            f"directories or in `{{data}}`. {_NOT_DURABLE_HINT}. If it stores files elsewhere, "
            "give it `{data}`"
        )
    return RunNote(NoteCode.NO_STORED_FILES, message)
