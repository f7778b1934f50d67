"""Limit how many clients connect to a node at once.

After a fault, all clients reconnect together. On a busy machine their handshakes then slow each
other down until every one times out and starts over, and a healthy server seems to be down.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from typing import TypeVar

from weaklink.harness.history.node_state import NodeId

MAX_HANDSHAKES = 4
TURN_TIMEOUT_S = 1.0

T = TypeVar("T")


class ConnectionThrottle:
    """Lets the clients of a system take turns at connecting to each node."""

    def __init__(self, turn_timeout_s: float = TURN_TIMEOUT_S) -> None:
        self._turn_timeout_s = turn_timeout_s
        self._turns: dict[NodeId, asyncio.Semaphore] = defaultdict(_make_turns)

    async def connect(self, node: NodeId, handshake: Callable[[], Awaitable[T]]) -> T:
        """Return the result of `handshake`, or raise TimeoutError if its turn does not come."""
        turns = self._turns[node]
        async with asyncio.timeout(self._turn_timeout_s):
            await turns.acquire()
        try:
            return await handshake()
        finally:
            turns.release()


def _make_turns() -> asyncio.Semaphore:
    return asyncio.Semaphore(MAX_HANDSHAKES)
