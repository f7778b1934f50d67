"""Shape the load of the clients during a visit."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from weaklink.harness.generator.base import thread_mask
from weaklink.harness.generator.gated import WorkloadGate
from weaklink.harness.history.node_state import NodeId

IdleClients = Mapping[NodeId, slice]  # Which of the clients of each node must not send requests.
HALF = slice(1, None, 2)
ALL_BUT_ONE = slice(1, None)
ALL = slice(None)


class ClientLoad:
    """Decides which clients of a workload send requests, and how many at a time.

    Args:
        gate: The gate of the workload.
        homes: The node of each client.
        is_flexible: Whether the workload can do without any client. Otherwise a client may wait for
            another, as for a lock, so none is kept idle, and there are no volleys.
    """

    def __init__(self, gate: WorkloadGate, homes: Sequence[NodeId], *, is_flexible: bool) -> None:
        self.homes = homes
        self.is_flexible = is_flexible
        self._gate = gate

    def reserve(self, idle: IdleClients) -> None:
        """Keep some clients idle, until the next call."""
        threads = []
        if self.is_flexible:
            for node, share in idle.items():
                threads += [thread for thread, home in enumerate(self.homes) if home == node][share]
        self._gate.reserved_threads = thread_mask(threads)

    def limit(self, max_pending: int | None) -> None:
        """Let only so many requests be pending at a time."""
        self._gate.max_pending = max_pending

    def send_volley(self, size: int) -> None:
        """Send `size` requests at once, and then none until the next volley or `end_volleys`."""
        self._gate.quota = size

    def end_volleys(self) -> None:
        """Let the clients send at the plan's rate again."""
        self._gate.quota = None
