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
from weaklink.harness.base.log_patterns import PatternTimeout
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.hosts.host import Host, HostCapabilities
from weaklink.harness.faults.triggers import CREATES, LOGS, WRITES, Awaited
from weaklink.harness.history.node_state import NodeId

EVERY = 0.002  # seconds between two looks, at least
SHARE = 0.05  # of the controller's time that the looks at one node may take


async def look_out(
    awaited: Awaited,
    node: NodeId,
    host: Host,
    runs: Callable[[], bool],
    capabilities: HostCapabilities,
) -> None:
    """Tell `awaited` what a node logs and writes from now on, while it `runs`. Never returns."""
    log, data = (os.path.join(host.folder(node), name) for name in ("node.log", "data"))
    read: int | None = None  # bytes of the log
    before: dict[str, list[int]] | None = None
    while True:
        begun = time.monotonic()
        with suppress(InfrastructureError):  # its host is gone, which is news from elsewhere
            if awaited.has(LOGS):
                read, more = await host.call(host_files.grown, log, read)
                try:
                    awaited.log(node, more)
                except PatternTimeout as error:  # no task awaits this one: end the run
                    context = {"message": str(error), "exception": error}
                    asyncio.get_running_loop().call_exception_handler(context)
                    return
            if awaited.has(CREATES, WRITES) and runs():
                now = await host.call(host_files.marks, data, capabilities.exposes_file_metadata)
                for path, mark in now.items() if before is not None else ():
                    if (old := (before or {}).get(path)) != mark:
                        awaited.file(node, path, is_new=old is None or old[0] != mark[0])
                before = now
        took = time.monotonic() - begun
        await asyncio.sleep(capabilities.trigger_poll_interval_s or max(EVERY, took / SHARE))
