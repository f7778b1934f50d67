"""The conformance suite notices a driver that breaks a promise: here, the simulator made worse."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.contracts.nemesis import Outcome
from weaklink.harness.drivers.sim.cluster import Client, Disk, Endpoint, Network, Node
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.drivers.sim.fault_target import SimCluster
from weaklink.harness.drivers.sim.simulator import Simulator
from weaklink.harness.testing import driver_conformance as promised
from weaklink.harness.testing.driver_conformance import Promise, keep

_disturb = Network.disturb
_mend = Network.mend
_set_clock = SimCluster.set_clock


def _deaf_disturb(self: Network, action: Any) -> None:
    """Takes note of a disturbance that then does nothing."""
    links = action.links
    _disturb(self, action)
    for link in links:
        self.rules(*link).plain = True
        self.rules(*link).cuts = []


def _both_ways(self: Network, action: Any) -> None:
    back = tuple((b, a) for a, b in action.links)
    _disturb(self, replace(action, links=action.links + back))


def _mend_all(self: Network, tag: str) -> dict[str, int]:
    proofs = {each: _mend(self, each) for each in list(self.in_force)}
    for each in proofs:
        self.in_force.setdefault(each, None)  # type: ignore[arg-type]
    return proofs[tag]


def _never_sync(self: Disk) -> None:
    self.unsynced.clear()


def _append(self: Disk, effect: Any) -> None:
    self.records.append(effect.record)


def _synced_late(self: Simulator, me: Any, first: Any, rest: Any) -> None:
    """Carries on before the disk has the record."""
    me.disk.write(first)
    self.at(self.now + 10**8, lambda node, _: node.disk.sync(), me)


def _keep_timers(self: Endpoint) -> None:
    pass


def _no_pause(self: Any, name: str) -> Outcome:
    self.nodes[name].paused = True
    return Outcome(True, "", {"state": "stopped"})


def _forget_inbox(self: Any, name: str) -> Outcome:
    node = self.nodes[name]
    node.paused = False
    node.inbox.clear()
    self._sim.unblock(node)
    return Outcome(True)


def _nothing(self: Any, *_: Any) -> None:
    pass


def _rehire(self: Any, client: Client, process: int) -> None:
    """The thread's next process gets the client whose outcome is unknown."""
    self._by_process[process + self._setup.concurrency] = self._by_process.pop(process)


def _wipe_nothing(self: Any, name: str) -> Outcome:
    return Outcome(True, "", {"records": len(self.nodes[name].disk.records)})


def _last_said(self: Any, data: Any) -> None:
    self.now = tuple(data["members"])


def _observe_all(self: Any, client: Client, op: Any) -> None:
    self._on_observed(op)


def _never_dismissed(self: Any, client: Client, op: Any) -> None:
    client.open.clear()
    self._on_administered(replace(op, type="ok"))


def _still_clock(self: Any, action: Any) -> Outcome:
    return Outcome(True, "", {"moved_ms": 100_000, "off_ms": 100_000})


def _fast_timers(self: Any, action: Any) -> Outcome:
    """A clock that is bumped takes the timers along."""
    moved, node = _set_clock(self, action), self.nodes[action.node]
    for timer in node.timers.values():
        timer.deadline = max(self._sim.now, timer.deadline - getattr(action, "by", 0))
        self._sim._queue_timer(node, timer, timer.deadline)
    return moved


def _keep_all(self: Disk, rng: Any, *, torn: bool) -> dict[str, int]:
    """As a kill leaves it."""
    lost = len(self.unsynced)
    self.sync()
    return {"lost": lost, **({"torn": 1} if torn else {})}


def _goes_on(self: Simulator, node: Node) -> bool:
    """A node that cannot write goes on as if it had."""
    node.disk.refused += node.disk.full
    return False


def _starts_anyway(self: Disk) -> tuple[Any, ...]:
    """From the records before the damaged one."""
    return tuple(self.records[: self.damaged])


def _never_refuse(*_: Any) -> str:
    return ""


BROKEN: tuple[tuple[str, Callable[..., Any], Promise], ...] = (
    ("drivers.sim.cluster.Network.disturb", _deaf_disturb, promised.a_cut_link_delivers_nothing),
    ("drivers.sim.cluster.Network.disturb", _deaf_disturb, promised.clients_can_be_cut_off),
    ("drivers.sim.cluster.Network.disturb", _deaf_disturb, promised.a_delay_slows_its_link),
    ("drivers.sim.cluster.Network.disturb", _deaf_disturb, promised.loss_loses_and_counts),
    (
        "drivers.sim.cluster.Network.disturb",
        _deaf_disturb,
        promised.duplicates_come_twice_and_are_counted,
    ),
    (
        "drivers.sim.cluster.Network.disturb",
        _deaf_disturb,
        promised.reordering_reorders_and_is_counted,
    ),
    (
        "drivers.sim.cluster.Network.disturb",
        _both_ways,
        promised.a_one_way_cut_passes_the_other_way,
    ),
    ("drivers.sim.cluster.Network.mend", _mend_all, promised.mending_one_tag_leaves_the_other),
    (
        "drivers.sim.cluster.Disk.sync",
        _never_sync,
        promised.what_was_acknowledged_survives_a_kill,
    ),
    ("drivers.sim.cluster.Disk._apply", _append, promised.a_snapshot_replaces_what_was_persisted),
    ("drivers.sim.cluster.Disk._apply", _append, promised.a_compaction_loses_and_doubles_nothing),
    (
        "drivers.sim.simulator.Simulator._persist",
        _synced_late,
        promised.what_was_acknowledged_survives_a_kill,
    ),
    ("drivers.sim.cluster.Endpoint.forget_timers", _keep_timers, promised.old_timers_never_fire),
    (
        "drivers.sim.fault_target.SimCluster.pause",
        _no_pause,
        promised.a_paused_node_misses_time_and_keeps_its_state,
    ),
    (
        "drivers.sim.fault_target.SimCluster.resume",
        _forget_inbox,
        promised.a_paused_node_misses_time_and_keeps_its_state,
    ),
    (
        "drivers.sim.client_pool.ClientPool._retire",
        _rehire,
        promised.an_unknown_outcome_retires_the_process,
    ),
    ("faults.injection.Roles.clear", _nothing, promised.the_newest_role_wins),
    ("faults.injection.Members.note", _last_said, promised.the_newest_members_are_seen),
    (
        "drivers.sim.fault_target.SimCluster.wipe",
        _wipe_nothing,
        promised.a_wiped_node_starts_with_nothing,
    ),
    (
        "drivers.sim.client_pool.ClientPool.on_observe",
        _observe_all,
        promised.an_administrator_is_waited_for,
    ),
    (
        "drivers.sim.client_pool.ClientPool._finish_administration",
        _never_dismissed,
        promised.an_administrator_that_is_not_answered_gives_up,
    ),
    (
        "drivers.sim.fault_target.SimCluster.dumps",
        lambda self: {},
        promised.what_nodes_held_and_noted_is_kept,
    ),
    (
        "drivers.sim.fault_target.SimCluster.set_clock",
        _still_clock,
        promised.a_clock_that_is_bumped_shows_so_and_can_be_reset,
    ),
    (
        "drivers.sim.fault_target.SimCluster.set_clock",
        _still_clock,
        promised.a_clock_that_strobes_jumps_there_and_back,
    ),
    (
        "drivers.sim.fault_target.SimCluster.set_clock",
        _fast_timers,
        promised.timers_keep_true_time_whatever_a_clock_shows,
    ),
    (
        "drivers.sim.cluster.Disk.lose",
        _keep_all,
        promised.a_crash_loses_what_was_not_synced_and_nothing_else,
    ),
    ("drivers.sim.cluster.Disk.lose", _keep_all, promised.a_torn_write_is_no_record),
    (
        "drivers.sim.simulator.Simulator._has_no_room",
        _goes_on,
        promised.a_node_whose_disk_is_full_ends,
    ),
    (
        "drivers.sim.cluster.Disk.load",
        _starts_anyway,
        promised.a_node_with_a_damaged_record_does_not_start,
    ),
    ("faults.injection.Ills.note", _nothing, promised.faults_of_a_node_begin_and_end_once),
    (
        "drivers.sim.driver.refusal",
        _never_refuse,
        promised.actions_that_make_no_sense_are_skipped,
    ),
)


@pytest.mark.parametrize(
    ("place", "worse", "promise"),
    BROKEN,
    ids=[f"{place}-{promise.__name__}" for place, _, promise in BROKEN],
)
def test_suite_notices(
    place: str,
    worse: Callable[..., Any],
    promise: Promise,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(f"weaklink.harness.{place}", worse)
    with pytest.raises((AssertionError, KeyError)):
        keep(SimDriver, None, promise)
