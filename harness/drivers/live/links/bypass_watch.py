"""Notice TCP connections that local nodes make directly, and that no relay can therefore cut.

A connection is direct if its two ends belong to different nodes. The sockets are sampled from
/proc, so a connection that lasts only a few milliseconds may be missed.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from weaklink.harness.drivers.live.platforms.port_reservation import (
    INODE_COLUMN,
    LOCAL_ADDRESS_COLUMN,
    REMOTE_ADDRESS_COLUMN,
    iter_session_sockets,
    read_tcp_table,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import DirectedLink

SAMPLE_INTERVAL_S = 0.25
_ENDPOINT_LENGTH = len("0100007F:1F90")  # An IPv4-mapped IPv6 address has the same ending.


class BypassWatch:
    """Watches the links of one fault. Call `finish` or `cancel`.

    Args:
        links: The links that the fault disturbs.
        list_sessions: Returns the running nodes, by the session ID of their processes.
    """

    def __init__(
        self, links: Sequence[DirectedLink], list_sessions: Callable[[], Mapping[int, NodeId]]
    ) -> None:
        self._links = links
        self._list_sessions = list_sessions
        self._direct_links: set[DirectedLink] = set()
        self._task = asyncio.create_task(self._watch())

    async def finish(self) -> int:
        """Stop watching, and return how many of the links had a direct connection."""
        self.cancel()
        await self._sample()
        return len(self._direct_links.intersection(self._links))

    def cancel(self) -> None:
        self._task.cancel()

    async def _watch(self) -> None:
        while True:
            await self._sample()
            await asyncio.sleep(SAMPLE_INTERVAL_S)

    async def _sample(self) -> None:
        self._direct_links |= await asyncio.to_thread(find_direct_links, self._list_sessions())


def find_direct_links(node_by_session: Mapping[int, NodeId]) -> set[DirectedLink]:
    """Return both directions of each link on which two nodes have a TCP connection now."""
    if sys.platform != "linux":
        return set()
    owners = {
        inode: node_by_session[session] for session, inode in iter_session_sockets(node_by_session)
    }
    node_by_endpoints = {
        (
            row[LOCAL_ADDRESS_COLUMN][-_ENDPOINT_LENGTH:],
            row[REMOTE_ADDRESS_COLUMN][-_ENDPOINT_LENGTH:],
        ): owners[row[INODE_COLUMN]]
        for row in _read_tcp_tables(list(node_by_session))
        if row[INODE_COLUMN] in owners
    }
    links = set()
    for (local, remote), node in node_by_endpoints.items():
        peer = node_by_endpoints.get((remote, local), node)
        if peer != node:
            links.add((node, peer))
    return links


def _read_tcp_tables(pids: Sequence[int]) -> list[list[str]]:
    """Return the sockets in the network namespaces of these processes."""
    tables = {}
    for pid in pids:
        with suppress(OSError):  # The process has exited.
            namespace = os.stat(f"/proc/{pid}/net/tcp").st_ino
            if namespace not in tables:
                tables[namespace] = read_tcp_table(pid)
    return [row for table in tables.values() for row in table]
