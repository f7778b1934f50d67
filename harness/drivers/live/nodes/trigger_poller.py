"""Poll a program's log and files for the events that trigger faults.

Polling delays a fault by a few milliseconds, and misses files that exist only briefly. It serves
`logs` and `writes`, and `creates` only where file_watcher.py cannot hold the node.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log_patterns import PatternTimeoutError
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.nemesis.runtime.file_operations import CREATES
from weaklink.nemesis.runtime.triggers import LOGS, WRITES, TriggerSet

MIN_POLL_INTERVAL_S = 0.002
MAX_DUTY_CYCLE = 0.05  # The fraction of the controller's time that polling one node may take.

FileStats = dict[str, list[int]]  # The result of `host_files.stat_files`.


async def _stat_data_files(member: ClusterMember) -> FileStats:
    return await member.host.call(host_files.stat_files, member.data_dir)


async def poll_triggers(
    triggers: TriggerSet,
    member: ClusterMember,
    stat_files: Callable[[ClusterMember], Awaitable[FileStats]] = _stat_data_files,
    interval_s: float | None = None,
) -> None:
    """Watch a node's log and data files forever, and report changes that may trigger faults.

    Args:
        triggers: Receives the changes.
        member: The node.
        stat_files: Scans the node's data files. It is called only while the node is active.
        interval_s: The time between two scans. None adapts it to the time that a scan takes.
    """
    node = member.name
    host = member.host
    log_offset: int | None = None  # In bytes.
    previous: FileStats | None = None
    while True:
        started = time.monotonic()
        with suppress(InfrastructureError):  # A lost host is reported elsewhere.
            if triggers.has_verb(LOGS):
                log_offset, appended = await host.call(
                    host_files.read_appended, member.log_path, log_offset
                )
                try:
                    triggers.on_log_output(node, appended)
                except PatternTimeoutError as error:  # No task awaits this one, so end the run.
                    context = {"message": str(error), "exception": error}
                    asyncio.get_running_loop().call_exception_handler(context)
                    return
            if triggers.has_verb(CREATES, WRITES) and member.is_active():
                current = await stat_files(member)
                if previous is not None and previous != current:
                    _report_file_changes(triggers, node, previous, current)
                previous = current

        elapsed_s = time.monotonic() - started
        await asyncio.sleep(interval_s or max(MIN_POLL_INTERVAL_S, elapsed_s / MAX_DUTY_CYCLE))


def _report_file_changes(
    triggers: TriggerSet, node: str, previous: FileStats, current: FileStats
) -> None:
    for path, stat in current.items():
        old_stat = previous.get(path)
        if old_stat != stat:
            # The first field is the inode, which changes if the file is replaced.
            is_new = old_stat is None or old_stat[0] != stat[0]
            triggers.on_file_change(node, path, is_new=is_new)
