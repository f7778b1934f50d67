"""Poll a program's log and files for the events that trigger faults.

Polling delays a fault by a few milliseconds, and misses files that exist only briefly. Simulated
Python programs are not polled: they stop at the exact event (see
apps/simulation/driver.py).
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

from weaklink.apps.simulation.backend.hosts import call_simulator
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log_patterns import PatternTimeoutError
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.cluster_member import ClusterMember
from weaklink.harness.drivers.live.hosts.host import Host, HostCapabilities
from weaklink.harness.injection.triggers import CREATES, LOGS, WRITES, TriggerSet

MIN_POLL_INTERVAL_S = 0.002
MAX_DUTY_CYCLE = 0.05  # The fraction of the controller's time that polling one node may take.


async def poll_triggers(
    triggers: TriggerSet,
    member: ClusterMember,
    capabilities: HostCapabilities,
) -> None:
    """Watch a node's log and data files forever, and report changes that may trigger faults.

    Changes are reported to `triggers`. The data files are polled only while the node is active.
    """
    node = member.name
    host = member.host
    log_offset: int | None = None  # In bytes.
    previous: dict[str, list[int]] | None = None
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
                current = await _stat_files(host, member.data_dir, capabilities, previous)
                if previous is not None and previous != current:
                    _report_file_changes(triggers, node, previous, current)
                previous = current

        elapsed_s = time.monotonic() - started
        await asyncio.sleep(
            capabilities.trigger_poll_interval_s
            or max(MIN_POLL_INTERVAL_S, elapsed_s / MAX_DUTY_CYCLE)
        )


def _report_file_changes(
    triggers: TriggerSet, node: str, previous: dict[str, list[int]], current: dict[str, list[int]]
) -> None:
    for path, stat in current.items():
        old_stat = previous.get(path)
        if old_stat != stat:
            # The first field is the inode, which changes if the file is replaced.
            is_new = old_stat is None or old_stat[0] != stat[0]
            triggers.on_file_change(node, path, is_new=is_new)


async def _stat_files(
    host: Host,
    directory: str,
    capabilities: HostCapabilities,
    previous: dict[str, list[int]] | None,
) -> dict[str, list[int]]:
    """Return the result of `host_files.stat_files`, with only the sizes in a simulation.

    `previous` is the result of the last call, which spares the simulator from repeating it.
    """
    if capabilities.exposes_file_metadata:
        return await host.call(host_files.stat_files, directory)
    sizes = call_simulator("file sizes", directory, previous is not None)
    if sizes is None:
        return previous or {}
    return {path: [0, 0, size] for path, size in sizes.items()}
