"""Choose a load that a system can carry, from how it has answered volleys of growing size.

The result is never harsher than the plan's defaults. It shapes the test, and decides no verdict.
Each node keeps two clients, unless the system leaves even that many without an answer.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from math import ceil

from msgspec import Struct

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.nemesis.recorded.episodes import Load

LOAD_SHARE = 0.5  # Of the capacity. The rest is for catching up, and for the time after a failover.
MIN_CLIENTS_PER_NODE = 2  # One is still free while the other waits for a faulty node.
TIMEOUT_MARGIN = 1.5  # Over the time in which the system answers a request of each client.
# A shorter volley is mostly the work of the clients, and shows no limit of the system.
MIN_LIMITING_TIME = 250 * MS
QUEUEING_FACTOR = 2  # A volley that takes this many times a single request has had to queue.
# At the default rate, even a server without threads works off a quicker request in time.
MIN_LIMITING_LATENCY = 25 * MS
_TIMEOUT_STEP = 100 * MS  # A timeout is printed and saved, so it should be a round number.


class Volley(Struct, frozen=True):
    """How a system answered the requests of several clients, which were all sent at once.

    Attributes:
        size: The number of clients.
        duration: The time until the last request ended.
        served: How many requests were served.
        unanswered: How many timed out, or lost their connection.
    """

    size: int
    duration: Nanos
    served: int
    unanswered: int = 0

    def keeps_up(self, timeout: Nanos) -> bool:
        """Return whether no client would have given up."""
        return not self.unanswered and self.duration <= timeout


def list_volley_sizes(node_count: int, client_count: int) -> Iterator[int]:
    """Yield the sizes of the volleys, which double from one client for each node.

    >>> list(list_volley_sizes(3, 60))
    [3, 6, 12, 24, 60]
    """
    size = node_count
    while 2 * size <= client_count:
        yield size
        size *= 2
    yield client_count


def choose_load(default: Load, latency: Nanos, volleys: Sequence[Volley], node_count: int) -> Load:
    """Return the load for a system.

    Args:
        default: The load of a system that keeps up. Its timeout allows for `latency`.
        latency: That of the slowest kind of operation, on the idle system.
        volleys: The measurements, unless the workload cannot send volleys.
        node_count: The number of nodes that clients use.
    """
    capacity = _estimate_capacity(latency, volleys)
    rate = default.rate
    if capacity and rate:
        rate = min(rate, float(f"{LOAD_SHARE * capacity:.2g}"))
    if not volleys:
        return Load(default.clients, rate, default.timeout)

    carried = max((each.size for each in volleys if each.keeps_up(default.timeout)), default=0)
    fewest = MIN_CLIENTS_PER_NODE * node_count
    if any(each.unanswered and carried < each.size <= fewest for each in volleys):
        fewest = node_count  # The server may handle only one connection at a time.
    clients = min(default.clients, max(carried, fewest))
    timeout = default.timeout
    if capacity and clients > carried:
        timeout = raise_timeout(timeout, TIMEOUT_MARGIN * clients * SECOND / capacity)
    return Load(clients, rate, timeout)


def raise_timeout(timeout: Nanos, needed: float) -> Nanos:
    """Return `timeout`, or the `needed` time rounded up if that is longer."""
    return max(timeout, ceil(needed / _TIMEOUT_STEP) * _TIMEOUT_STEP)


def _estimate_capacity(latency: Nanos, volleys: Sequence[Volley]) -> float | None:
    """Return the requests per second that a system can serve, or None if it showed no limit."""
    answered = [each for each in volleys if each.served and not each.unanswered]
    if not answered:
        return SECOND / latency if latency >= MIN_LIMITING_LATENCY else None
    largest = max(answered, key=lambda each: (each.size, -each.duration))
    if largest.duration < max(MIN_LIMITING_TIME, QUEUEING_FACTOR * latency):
        return None
    return max(each.served * SECOND / max(each.duration, MS) for each in answered)
