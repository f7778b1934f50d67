"""The sharing of bandwidth, compared with known answers and with a simulation in small steps."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.interfaces.bandwidth import BandwidthOptions
from weaklink.harness.interfaces.performance import NodeActivity
from weaklink.nemesis.runtime.bandwidth import BandwidthScheduler

NODES = ("n1", "n2", "n3", "n4")
BYTE_PER_MS = 8_000  # In bits per second.
Sent = tuple[int, str, str, int]  # The time in ms, the source, the target and the size in bytes.


def transmit(messages: list[Sent], bandwidth: int, link_bandwidth: int = 0) -> list[float]:
    """Return when each message has been transmitted, in ms. Rates are in bytes per ms."""
    limits = BandwidthOptions(
        bandwidth=bandwidth * BYTE_PER_MS, link_bandwidth=link_bandwidth * BYTE_PER_MS
    )
    scheduler: BandwidthScheduler[int] = BandwidthScheduler(limits, NODES)
    times = {}

    def run_until(end: float) -> None:
        while (due := scheduler.find_next_completion()) is not None and due <= end:
            for number in scheduler.pop_transmitted(due):
                times[number] = due / MS

    for number, (time, source, target, size) in enumerate(messages):
        run_until(time * MS)
        scheduler.send(source, target, size, number, time * MS)
    run_until(float("inf"))
    return [times[number] for number in range(len(messages))]


def find_fair_rates(
    links: set[tuple[str, str]], bandwidth: int, link_bandwidth: int
) -> dict[tuple[str, str], int]:
    """Raise all rates by 1 in turn, for as long as that exceeds no limit."""
    rates = dict.fromkeys(links, 0)
    sending: Counter[str] = Counter()
    receiving: Counter[str] = Counter()
    for _ in range(link_bandwidth):
        for source, target in sorted(links):
            if source in NODES and sending[source] == bandwidth:
                continue
            if target in NODES and receiving[target] == bandwidth:
                continue
            rates[source, target] += 1
            sending[source] += 1
            receiving[target] += 1
    return rates


def transmit_in_steps(messages: list[Sent], bandwidth: int, link_bandwidth: int) -> list[int]:
    """Do what `transmit` does, one millisecond at a time."""
    left = {number: message[3] for number, message in enumerate(messages)}
    times = {}
    rates: dict[tuple[str, str], int] = {}
    now = 0
    while left:
        first: dict[tuple[str, str], int] = {}
        for number in left:
            time, source, target, _ = messages[number]
            if time <= now:
                first.setdefault((source, target), number)
        if first.keys() != rates.keys():
            rates = find_fair_rates(set(first), bandwidth, link_bandwidth)
        now += 1
        for link, number in first.items():
            left[number] -= rates[link]
            if left[number] <= 0:
                del left[number]
                times[number] = now
    return [times[number] for number in range(len(messages))]


@pytest.mark.parametrize(
    ("links", "expected"),
    [
        ("n1>n2", [100]),
        ("n1>n2 n1>n2", [100, 200]),  # One connection keeps the order.
        ("n1>n2 n1>n3", [200, 200]),
        ("n2>n1 n3>n1", [200, 200]),
        ("n1>n2 n2>n1", [100, 100]),  # Full duplex.
        ("c1>n1 c1>n2", [100, 100]),  # A client has no limit.
        ("c1>n1 c2>n1", [200, 200]),
        ("c1>n1 c2>n1 c3>n1 n2>n1 n2>n3", [400, 400, 400, 400, 133.333]),  # n2 has 75% left.
    ],
)
def test_connections_share_each_side_of_a_node(links: str, expected: list[float]) -> None:
    messages = [(0, link[:2], link[3:], 100) for link in links.split()]
    assert transmit(messages, bandwidth=1) == pytest.approx(expected, abs=0.001)


def test_link_bandwidth_limits_each_connection_separately() -> None:
    messages = [(0, "n1", "n2", 100), (0, "n1", "n3", 100), (0, "c1", "n2", 100)]
    assert transmit(messages, bandwidth=0, link_bandwidth=2) == [50, 50, 50]


def test_small_message_waits_only_on_its_own_connection() -> None:
    messages = [(0, "n1", "n2", 1000), (0, "n1", "n2", 1), (10, "n1", "n3", 1)]
    assert transmit(messages, bandwidth=1) == pytest.approx([1001, 1002, 12])


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 30))]
)
def test_times_agree_with_a_simulation_in_steps(seed: int) -> None:
    rng = Random(seed)
    messages = []
    for _ in range(14):
        source, target = rng.sample([*NODES, "c1"], 2)
        messages.append((rng.randrange(500), source, target, rng.randrange(100_000, 400_000)))
    messages.sort()
    link_bandwidth = rng.choice([250, 400, 600])
    expected = transmit_in_steps(messages, 600, link_bandwidth)
    assert transmit(messages, 600, link_bandwidth) == pytest.approx(expected, rel=0.015)


def make_scheduler() -> BandwidthScheduler[str]:
    return BandwidthScheduler(BandwidthOptions(bandwidth=BYTE_PER_MS), NODES)


def test_late_caller_wastes_no_bandwidth() -> None:
    scheduler = make_scheduler()
    for name in "abc":
        scheduler.send("n1", "n2", 100, name, 0)
    assert scheduler.pop_transmitted(250 * MS) == ["a", "b"]
    assert scheduler.find_next_completion() == 300 * MS


def test_stopped_node_loses_its_messages_and_frees_their_bandwidth() -> None:
    scheduler = make_scheduler()
    scheduler.send("n1", "n2", 100, "to", 0)
    scheduler.send("n2", "n4", 100, "from", 0)
    scheduler.send("n1", "n3", 100, "other", 0)
    assert scheduler.disconnect("n2", 20 * MS) == ["to", "from"]
    assert scheduler.find_next_completion() == 110 * MS


def test_busy_time_counts_a_share_of_the_bandwidth_in_proportion() -> None:
    scheduler = make_scheduler()
    scheduler.send("n1", "n2", 1000, "a", 0)
    scheduler.send("n1", "n3", 1000, "b", 0)
    assert scheduler.measure_busy_time(("n1", NodeActivity.SENDING), SECOND) == SECOND
    assert scheduler.measure_busy_time(("n2", NodeActivity.RECEIVING), SECOND) == SECOND // 2
    assert scheduler.measure_busy_time(("n1", NodeActivity.RECEIVING), SECOND) == 0
