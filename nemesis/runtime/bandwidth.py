"""Share limited bandwidth among messages. The simulator and the proxy both use this model.

docs/plans.md states the semantics. In short:

- A connection is one direction between two nodes, or between a node and one client. It transmits
  one message at a time, in order, and queues the others without limit.
- A node can send at its `bandwidth`, and receive at the same rate. Clients have no such limit.
  No connection is faster than `link_bandwidth`.
- The connections that are transmitting get max-min fair rates, which is what TCP approximates
  (Bertsekas and Gallager, Data Networks, section 6.5.2).
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Collection
from math import ceil, inf
from typing import Generic, TypeVar

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.bandwidth import BandwidthOptions
from weaklink.harness.interfaces.performance import NodeActivity, NodeResource
from weaklink.nemesis.runtime.busy_periods import BusyPeriods

T = TypeVar("T")

BITS_PER_BYTE = 8


class _Connection(Generic[T]):
    """A connection that has something to transmit.

    Attributes:
        interfaces: The sending side of its source and the receiving side of its target, if they are
            nodes.
        messages: The size in bits and the content of each message. The first is being transmitted.
        bits_left: What remains of the first message.
        rate: The current share of the bandwidth, in bits per second.
    """

    __slots__ = ("bits_left", "interfaces", "messages", "rate")

    def __init__(self, interfaces: list[NodeResource], bits_left: float) -> None:
        self.interfaces = interfaces
        self.messages: deque[tuple[int, T]] = deque()
        self.bits_left = bits_left
        self.rate = 0.0

    def estimate_time_left(self) -> Nanos:
        """Return the time until the first message is transmitted, if the rate stays the same."""
        return ceil(self.bits_left * SECOND / self.rate)


class BandwidthScheduler(Generic[T]):
    """Decides when each message has been transmitted. It uses no clock and no randomness.

    The times that are passed to its methods must not decrease.

    Args:
        limits: The bandwidths, of which at least one must be set.
        nodes: The nodes, including managers. All other names are those of clients.

    Attributes:
        busy_periods: When each connection, as `(source, target)`, had something to transmit.
    """

    def __init__(self, limits: BandwidthOptions, nodes: Collection[NodeId]) -> None:
        self._node_rate = limits.bandwidth or inf
        self._link_rate = limits.link_bandwidth or inf
        self._nodes = frozenset(nodes)
        self._connections: dict[tuple[NodeId, NodeId], _Connection[T]] = {}
        self.busy_periods = BusyPeriods[tuple[NodeId, NodeId]]()
        self._transmitted: list[T] = []
        self._bits_carried: defaultdict[NodeResource, float] = defaultdict(float)
        self._now: Nanos = 0
        self._has_rates = True  # False if the set of connections has changed at `_now`.

    def send(self, source: NodeId, target: NodeId, size: int, message: T, now: Nanos) -> None:
        """Queue a message of `size` bytes on the connection from `source` to `target`."""
        self._advance(now)
        bits = size * BITS_PER_BYTE
        connection = self._connections.get((source, target))
        if connection is None:
            ends = ((source, NodeActivity.SENDING), (target, NodeActivity.RECEIVING))
            connection = _Connection([end for end in ends if end[0] in self._nodes], bits)
            self._connections[source, target] = connection
            self.busy_periods.begin((source, target), now)
            self._has_rates = False
        connection.messages.append((bits, message))

    def find_next_completion(self) -> Nanos | None:
        """Return when `pop_transmitted` will next have a message, or None if none is queued."""
        if self._transmitted:
            return self._now
        if not self._connections:
            return None
        return self._now + self._find_shortest_time_left()

    def pop_transmitted(self, now: Nanos) -> list[T]:
        """Remove and return the messages whose last bit has been transmitted, oldest first."""
        self._advance(now)
        messages = self._transmitted
        self._transmitted = []
        return messages

    def disconnect(self, node: NodeId, now: Nanos) -> list[T]:
        """Remove and return the unfinished messages from and to a node that has stopped."""
        self._advance(now)
        lost: list[T] = []
        for ends in list(self._connections):
            if node in ends:
                lost += [message for _, message in self._connections.pop(ends).messages]
                self.busy_periods.end(ends, now)
                self._has_rates = False
        return lost

    def measure_busy_time(self, interface: NodeResource, now: Nanos) -> Nanos:
        """Return the time that an interface's traffic so far takes at the node's full bandwidth."""
        self._share_bandwidth()
        # Advancing would round differently, so an observer would change the run.
        rates = [
            connection.rate
            for connection in self._connections.values()
            if interface in connection.interfaces
        ]
        bits = self._bits_carried[interface] + sum(rates) * (now - self._now) / SECOND
        return round(bits * SECOND / self._node_rate)

    def _find_shortest_time_left(self) -> Nanos:
        self._share_bandwidth()
        return min(connection.estimate_time_left() for connection in self._connections.values())

    def _advance(self, now: Nanos) -> None:
        """Transmit until `now`. The rates can change whenever a message is complete."""
        while self._connections and self._now < now:
            duration = min(now - self._now, self._find_shortest_time_left())
            self._transmit(duration)
            self._now += duration
        self._now = now

    def _transmit(self, duration: Nanos) -> None:
        """Transmit for a time in which no message is complete before the end."""
        idle = []
        for ends, connection in self._connections.items():
            bits = connection.rate * duration / SECOND
            for interface in connection.interfaces:
                self._bits_carried[interface] += bits
            if bits < connection.bits_left and duration < connection.estimate_time_left():
                connection.bits_left -= bits
                continue
            _, message = connection.messages.popleft()
            self._transmitted.append(message)
            if connection.messages:
                connection.bits_left, _ = connection.messages[0]
            else:
                idle.append(ends)
        for ends in idle:
            del self._connections[ends]
            self.busy_periods.end(ends, self._now + duration)
            self._has_rates = False

    def _share_bandwidth(self) -> None:
        """Give each connection its max-min fair rate, by progressive filling.

        The interface with the least to offer each of its connections is their bottleneck. They
        get that rate, and the other connections then divide what is left.
        """
        if self._has_rates:
            return
        self._has_rates = True
        undecided: defaultdict[NodeResource, list[_Connection[T]]] = defaultdict(list)
        for connection in self._connections.values():
            connection.rate = min(self._link_rate, self._node_rate)
            for interface in connection.interfaces:
                undecided[interface].append(connection)
        spare = dict.fromkeys(undecided, self._node_rate)

        while undecided:
            bottleneck = min(undecided, key=lambda end: spare[end] / len(undecided[end]))
            rate = spare[bottleneck] / len(undecided[bottleneck])
            if rate >= self._link_rate:
                return
            for connection in list(undecided[bottleneck]):
                connection.rate = rate
                for interface in connection.interfaces:
                    spare[interface] -= rate
                    undecided[interface].remove(connection)
                    if not undecided[interface]:
                        del undecided[interface]
