"""Tests of when queued packets are released."""

from __future__ import annotations

from random import Random

from weaklink.harness.base.durations import MS, SECOND, US
from weaklink.harness.drivers.live.links.packet_schedule import PacketSchedule
from weaklink.nemesis.actions import ShapeLinks
from weaklink.nemesis.runtime.link_rules import LinkFaults

LINKS = (("n1", "n2"),)


def make_schedule(*shapes: ShapeLinks) -> tuple[PacketSchedule, LinkFaults]:
    faults = LinkFaults()
    for shape in shapes:
        faults.add(shape)
    return PacketSchedule(faults.rules_for(*LINKS[0]), Random(1).random), faults


def test_packet_is_released_after_the_sum_of_the_delays() -> None:
    schedule, _ = make_schedule(
        ShapeLinks("a", LINKS, delay=60 * MS), ShapeLinks("b", LINKS, delay=40 * MS)
    )
    assert schedule.admit(7, 5 * MS)
    assert schedule.next_release == 105 * MS
    assert schedule.pop_due(105 * MS - 1) == []
    assert schedule.pop_due(105 * MS) == [7]
    assert schedule.next_release is None


def test_jitter_preserves_order_even_when_packet_ids_wrap_around() -> None:
    schedule, _ = make_schedule(ShapeLinks("a", LINKS, delay=10 * MS, jitter=10 * MS))
    packet_ids = [number % 2**32 for number in range(2**32 - 50, 2**32 + 50)]
    for index, packet_id in enumerate(packet_ids):
        schedule.admit(packet_id, index * US)
    assert schedule.pop_due(SECOND) == packet_ids


def test_waiting_packet_keeps_its_release_time_after_a_heal() -> None:
    schedule, faults = make_schedule(
        ShapeLinks("a", LINKS, delay=60 * MS), ShapeLinks("b", LINKS, delay=40 * MS)
    )
    schedule.admit(1, 0)
    assert faults.heal("a") == {"delayed": 1}
    schedule.admit(2, MS)  # It must not overtake the first packet.
    schedule.admit(3, 70 * MS)
    assert faults.heal("b") == {"delayed": 3}
    assert schedule.pop_due(99 * MS) == []
    assert schedule.pop_due(100 * MS) == [1, 2]
    assert schedule.next_release == 110 * MS


def test_lost_packets_are_counted_and_never_released() -> None:
    schedule, faults = make_schedule(ShapeLinks("a", LINKS, delay=MS, loss=0.3))
    kept = [packet_id for packet_id in range(200) if schedule.admit(packet_id, 0)]
    assert 110 < len(kept) < 170
    assert schedule.pop_due(SECOND) == kept
    assert faults.heal("a") == {"delayed": len(kept), "lost": 200 - len(kept)}


def test_reordering_changes_the_order_without_losing_packets() -> None:
    schedule, faults = make_schedule(ShapeLinks("a", LINKS, reorder=0.3))
    for packet_id in range(100):
        schedule.admit(packet_id, packet_id * US)
    released = schedule.pop_due(SECOND)
    assert sorted(released) == list(range(100)) != released
    assert 15 < faults.heal("a")["reordered"] < 45
