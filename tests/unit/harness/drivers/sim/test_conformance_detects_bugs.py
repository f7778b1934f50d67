"""The driver conformance suite detects bugs that are seeded into the simulator."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.conformance import driver_conformance as conformance
from tests.support.conformance.driver_conformance import ConformanceCheck, run_conformance_checks
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.drivers.sim.fault_target import SimCluster
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.drivers.sim.state import SimClient, SimDisk, SimEndpoint, SimNetwork, SimNode
from weaklink.nemesis.actions import ActionResult

_original_apply_fault = SimNetwork.add
_original_heal = SimNetwork.heal
_original_set_clock = SimCluster.set_clock


def _ignore_link_fault(self: SimNetwork, action: Any) -> None:
    """Register a link fault without applying it to any message."""
    links = action.links
    _original_apply_fault(self, action)
    for link in links:
        self.rules_for(*link).is_healthy = True
        self.rules_for(*link).drop_faults = []


def _apply_in_both_directions(self: SimNetwork, action: Any) -> None:
    reverse_links = tuple((b, a) for a, b in action.links)
    _original_apply_fault(self, replace(action, links=action.links + reverse_links))


def _heal_all_tags(self: SimNetwork, tag: str) -> dict[str, int]:
    evidence = {active_tag: _original_heal(self, active_tag) for active_tag in list(self.active)}
    for active_tag in evidence:
        self.active.setdefault(active_tag, None)  # type: ignore[arg-type]
    return evidence[tag]


def _never_sync(self: SimDisk) -> None:
    self.unsynced.clear()


def _always_append(self: SimDisk, effect: Any) -> None:
    self.records.append(effect.record)


def _sync_late(self: StateMachineSimulator, endpoint: Any, first: Any, rest: Any) -> None:
    """Let the node continue before its record is durable."""
    endpoint.disk.write(first)
    self.schedule(self.now + 10**8, lambda node, _: node.disk.sync(), endpoint)


def _keep_timers(self: SimEndpoint) -> None:
    pass


def _pretend_to_pause(self: Any, name: str) -> ActionResult:
    self.nodes[name].paused = True
    return ActionResult(True, "", {"state": "stopped"})


def _drop_inbox_on_resume(self: Any, name: str) -> ActionResult:
    node = self.nodes[name]
    node.paused = False
    node.inbox.clear()
    self._sim.unblock(node)
    return ActionResult(True)


def _do_nothing(self: Any, *_: Any) -> None:
    pass


def _reuse_retired_client(self: Any, client: SimClient, process: int) -> None:
    """Reuse a client with an indeterminate operation for the thread's next process."""
    self._by_process[process + self._config.concurrency] = self._by_process.pop(process)


def _wipe_nothing(self: Any, name: str) -> ActionResult:
    return ActionResult(True, "", {"records": len(self.nodes[name].disk.records)})


def _trust_latest_report(self: Any, data: Any) -> None:
    self.current = tuple(data["members"])


def _observe_all(self: Any, client: SimClient, op: Any) -> None:
    self._on_observed(op)


def _always_report_ok(self: Any, client: SimClient, op: Any) -> None:
    client.pending_ops.clear()
    self._admin_callbacks[client.name](replace(op, type="ok"))


def _pretend_to_set_clock(self: Any, action: Any) -> ActionResult:
    return ActionResult(True, "", {"moved_ms": 100_000, "off_ms": 100_000})


def _shift_timers_with_clock(self: Any, action: Any) -> ActionResult:
    """Set the clock, and wrongly shift pending timers by the same amount."""
    outcome = _original_set_clock(self, action)
    node = self.nodes[action.node]
    for timer in node.timers.values():
        timer.deadline = max(self._sim.now, timer.deadline - getattr(action, "delta", 0))
        self._sim._queue_timer(node, timer, timer.deadline)
    return outcome


def _keep_unsynced_writes(self: SimDisk, rng: Any, *, torn: bool) -> dict[str, int]:
    """Keep unsynced writes through a power failure, but report them as lost."""
    lost = len(self.unsynced)
    self.sync()
    return {"lost": lost, **({"torn": 1} if torn else {})}


def _ignore_full_disk(self: StateMachineSimulator, node: SimNode) -> bool:
    """Let a node continue after a write that the full disk rejected."""
    node.disk.rejected_writes += node.disk.full
    return False


def _ignore_corrupt_record(self: SimDisk) -> tuple[Any, ...]:
    """Load the records before the corrupt one instead of failing."""
    return tuple(self.records[: self.damaged_index])


def _never_reject(*_: Any) -> str:
    return ""


SEEDED_BUGS: tuple[tuple[str, Callable[..., Any], ConformanceCheck], ...] = (
    (
        "harness.drivers.sim.state.SimNetwork.add",
        _ignore_link_fault,
        conformance.check_partition_drops_messages,
    ),
    (
        "harness.drivers.sim.state.SimNetwork.add",
        _ignore_link_fault,
        conformance.check_clients_can_be_partitioned,
    ),
    (
        "harness.drivers.sim.state.SimNetwork.add",
        _ignore_link_fault,
        conformance.check_delay_increases_latency,
    ),
    (
        "harness.drivers.sim.state.SimNetwork.add",
        _ignore_link_fault,
        conformance.check_packet_loss_is_applied_and_counted,
    ),
    (
        "harness.drivers.sim.state.SimNetwork.add",
        _ignore_link_fault,
        conformance.check_duplication_is_applied_and_counted,
    ),
    (
        "harness.drivers.sim.state.SimNetwork.add",
        _ignore_link_fault,
        conformance.check_reordering_is_applied_and_counted,
    ),
    (
        "harness.drivers.sim.state.SimNetwork.add",
        _apply_in_both_directions,
        conformance.check_one_way_partition_allows_reverse_traffic,
    ),
    (
        "harness.drivers.sim.state.SimNetwork.heal",
        _heal_all_tags,
        conformance.check_link_faults_heal_independently,
    ),
    (
        "harness.drivers.sim.state.SimDisk.sync",
        _never_sync,
        conformance.check_acknowledged_writes_survive_kill,
    ),
    (
        "harness.drivers.sim.state.SimDisk._apply",
        _always_append,
        conformance.check_snapshot_replaces_earlier_records,
    ),
    (
        "harness.drivers.sim.state.SimDisk._apply",
        _always_append,
        conformance.check_compaction_preserves_records,
    ),
    (
        "harness.drivers.sim.simulator.StateMachineSimulator._persist",
        _sync_late,
        conformance.check_acknowledged_writes_survive_kill,
    ),
    (
        "harness.drivers.sim.state.SimEndpoint.cancel_timers",
        _keep_timers,
        conformance.check_kill_cancels_timers,
    ),
    (
        "harness.drivers.sim.fault_target.SimCluster.pause",
        _pretend_to_pause,
        conformance.check_pause_defers_input_and_preserves_state,
    ),
    (
        "harness.drivers.sim.fault_target.SimCluster.resume",
        _drop_inbox_on_resume,
        conformance.check_pause_defers_input_and_preserves_state,
    ),
    (
        "harness.drivers.sim.client_pool.SimClientPool._retire",
        _reuse_retired_client,
        conformance.check_info_retires_process,
    ),
    (
        "nemesis.runtime.actions.RoleTracker.clear",
        _do_nothing,
        conformance.check_role_with_highest_epoch_wins,
    ),
    (
        "nemesis.runtime.actions.MembershipTracker.on_membership_report",
        _trust_latest_report,
        conformance.check_view_has_latest_membership,
    ),
    (
        "harness.drivers.sim.fault_target.SimCluster.wipe",
        _wipe_nothing,
        conformance.check_wiped_node_starts_empty,
    ),
    (
        "harness.drivers.sim.client_pool.SimClientPool.on_observe",
        _observe_all,
        conformance.check_admin_op_blocks_next_action,
    ),
    (
        "harness.drivers.sim.client_pool.SimClientPool._finish_admin_op",
        _always_report_ok,
        conformance.check_unanswered_admin_op_times_out,
    ),
    (
        "harness.drivers.sim.fault_target.SimCluster.node_states",
        lambda self: {},
        conformance.check_final_states_and_logs_are_saved,
    ),
    (
        "harness.drivers.sim.fault_target.SimCluster.set_clock",
        _pretend_to_set_clock,
        conformance.check_clock_bump_and_reset,
    ),
    (
        "harness.drivers.sim.fault_target.SimCluster.set_clock",
        _pretend_to_set_clock,
        conformance.check_clock_strobe_oscillates,
    ),
    (
        "harness.drivers.sim.fault_target.SimCluster.set_clock",
        _shift_timers_with_clock,
        conformance.check_timers_ignore_clock_bumps,
    ),
    (
        "harness.drivers.sim.state.SimDisk.lose_unsynced",
        _keep_unsynced_writes,
        conformance.check_power_failure_loses_only_unsynced_writes,
    ),
    (
        "harness.drivers.sim.state.SimDisk.lose_unsynced",
        _keep_unsynced_writes,
        conformance.check_torn_write_is_discarded,
    ),
    (
        "harness.drivers.sim.simulator.StateMachineSimulator._exit_if_disk_full",
        _ignore_full_disk,
        conformance.check_node_exits_on_full_disk,
    ),
    (
        "harness.drivers.sim.state.SimDisk.load",
        _ignore_corrupt_record,
        conformance.check_corrupt_record_prevents_start,
    ),
    (
        "nemesis.runtime.actions.NodeFaults.record",
        _do_nothing,
        conformance.check_redundant_node_faults_are_skipped,
    ),
    (
        "harness.drivers.sim.driver.skip_reason",
        _never_reject,
        conformance.check_inapplicable_actions_are_skipped,
    ),
)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("target", "replacement", "check"),
    SEEDED_BUGS,
    ids=[f"{target}-{check.__name__}" for target, _, check in SEEDED_BUGS],
)
def test_conformance_suite_detects_seeded_driver_bug(
    target: str,
    replacement: Callable[..., Any],
    check: ConformanceCheck,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(f"weaklink.{target}", replacement)
    with pytest.raises((AssertionError, KeyError)):
        run_conformance_checks(SimDriver, None, check)
