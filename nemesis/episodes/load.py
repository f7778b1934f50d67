"""Shape the load of the clients during a visit."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import ceil

from weaklink.harness.generator.base import thread_mask
from weaklink.harness.generator.gated import WorkloadGate
from weaklink.harness.history.node_state import NodeId

IdleClients = Mapping[NodeId, slice]  # Which of the clients of each node must not send requests.
HALF = slice(1, None, 2)
ALL_BUT_ONE = slice(1, None)
ALL = slice(None)
VOLLEY_SIZE = 12  # Several requests for each node and key, but too few to overload a small server.
# At a lower rate, a fault of one second would meet too few requests, so it lasts longer.
MIN_FAULT_RATE = 10


class ClientLoad:
    """Decides which clients of a workload send requests, and how many at a time.

    Args:
        gate: The gate of the workload.
        homes: The node of each client.
        is_flexible: Whether the workload can do without any client. Otherwise a client may wait for
            another, as for a lock, so none is kept idle, and there are no volleys.

    Attributes:
        volley_size: How many requests the system can take at once.
        stretch: The factor by which faults last longer than planned, because the rate is low.
    """

    def __init__(self, gate: WorkloadGate, homes: Sequence[NodeId], *, is_flexible: bool) -> None:
        self.homes = homes
        self.is_flexible = is_flexible
        self.volley_size = VOLLEY_SIZE
        self.stretch = 1.0
        self._gate = gate
        self._client_count = len(homes)

    def use_clients(self, count: int) -> None:
        """Let only the first `count` clients send requests."""
        self._client_count = count
        self.volley_size = VOLLEY_SIZE
        if count < len(self.homes):
            self.volley_size = min(VOLLEY_SIZE, ceil(count / 2))
        self.reserve({})

    def slow_down(self, planned_rate: float, rate: float) -> None:
        """Send requests at `rate`, although the workload is paced for `planned_rate`."""
        self._gate.slowdown = planned_rate / rate
        self.stretch = max(1.0, MIN_FAULT_RATE / rate)

    def reserve(self, idle: IdleClients) -> None:
        """Keep some clients idle, until the next call."""
        threads = list(range(self._client_count, len(self.homes)))
        homes = self.homes[: self._client_count]
        if self.is_flexible:
            for node, share in idle.items():
                threads += [thread for thread, home in enumerate(homes) if home == node][share]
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
