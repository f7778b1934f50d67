"""Looking at a program's log and files again and again, for the moments that faults wait for.

So a fault comes some milliseconds late, and a file that is gone again by then is missed. In a
simulated world, programs in Python need none of this: they stop at the very moment
(harness/drivers/process_sim/driver.py).
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from contextlib import suppress

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log_patterns import PatternTimeoutError
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.hosts.host import Host, HostCapabilities
from weaklink.harness.faults.triggers import CREATES, LOGS, WRITES, TriggerSet
from weaklink.harness.history.node_state import NodeId

MIN_POLL_INTERVAL_S = 0.002  # seconds between two looks, at least
MAX_DUTY_CYCLE = 0.05  # of the controller's time that the looks at one node may take


async def poll_triggers(
    triggers: TriggerSet,
    node: NodeId,
    host: Host,
    is_active: Callable[[], bool],
    capabilities: HostCapabilities,
) -> None:
    """Tell `triggers` what a node logs and writes from now on, while it `is_active`. Never returns."""
    log_path, data_dir = (
        os.path.join(host.node_directory(node), name) for name in ("node.log", "data")
    )
    log_offset: int | None = None  # bytes of the log
    previous: dict[str, list[int]] | None = None
    while True:
        started = time.monotonic()
        with suppress(InfrastructureError):  # its host is gone, which is news from elsewhere
            if triggers.has_verb(LOGS):
                log_offset, appended = await host.call(
                    host_files.read_appended, log_path, log_offset
                )
                try:
                    triggers.on_log_output(node, appended)
                except PatternTimeoutError as error:  # no task awaits this one: end the run
                    context = {"message": str(error), "exception": error}
                    asyncio.get_running_loop().call_exception_handler(context)
                    return
            if triggers.has_verb(CREATES, WRITES) and is_active():
                current = await host.call(
                    host_files.stat_files, data_dir, capabilities.exposes_file_metadata
                )
                for path, stat in current.items() if previous is not None else ():
                    if (old_stat := (previous or {}).get(path)) != stat:
                        triggers.on_file_change(
                            node, path, is_new=old_stat is None or old_stat[0] != stat[0]
                        )
                previous = current
        elapsed_s = time.monotonic() - started
        await asyncio.sleep(
            capabilities.trigger_poll_interval_s
            or max(MIN_POLL_INTERVAL_S, elapsed_s / MAX_DUTY_CYCLE)
        )
