"""The nodes of a simulated run, and the faults that can be applied to them."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.base.durations import HOUR, MS, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.sim.message_costs import build_node_service_times
from weaklink.harness.drivers.sim.node_logs import SimNodeLogs
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.drivers.sim.random_streams import RandomStreams
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.drivers.sim.state import ServiceState, SimClock, SimEndpoint, SimNode
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.state_machine import (
    ASKED_TAIL,
    NodeStateMachine,
    ReportState,
    dump_for_comparison,
)
from weaklink.harness.interfaces.system import StateMachineSystem, StepChecker, all_node_ids
from weaklink.nemesis.actions import (
    DISK_FULL,
    ActionResult,
    BumpClock,
    ClockAction,
    ClusterView,
    CorruptRecord,
    DiskAction,
    DropLinks,
    ExternalSystemAction,
    FillDisk,
    ShapeLinks,
    SlowDisk,
    StrobeClock,
    has_clock_faults,
)
from weaklink.nemesis.runtime.actions import MembershipTracker, NodeFaults, RoleTracker
from weaklink.nemesis.runtime.triggers import STATE_MACHINE_VERBS, TriggerSet


class SimCluster:
    """The simulated nodes. Implements `FaultTarget`, the interface through which faults act."""

    def __init__(
        self,
        config: DriverConfig,
        options: SimOptions,
        sim: StateMachineSimulator,
        streams: RandomStreams,
        journal: SimNodeLogs,
        step_checker: StepChecker,
    ) -> None:
        assert isinstance(config.system, StateMachineSystem)
        self._system = config.system
        self._sim = sim
        self._streams = streams
        self._journal = journal
        self._step_checker = step_checker
        self._resume_order = options.resume_order
        self._crash_rng = streams.create("crash")
        self.roles = RoleTracker(config.trigger_filters, self.view)
        self.node_faults = NodeFaults()
        triggers = TriggerSet(config.triggers, self.roles.report_trigger)
        self.members = MembershipTracker(config.system.nodes, triggers)
        self.nodes = {
            name: SimNode(name, index) for index, name in enumerate(all_node_ids(config.system), 1)
        }
        # The state machine that each node started last, unless its disk has been wiped since.
        self.latest_machines: dict[NodeId, NodeStateMachine] = {}
        self.tail_queries: list[Nanos] = []  # The simulator's time at each ASKED_TAIL report.
        sim.endpoints.update(self.nodes)
        sim.on_report = self._on_state_report
        sim.on_disk_full = self._on_disk_full
        sim.triggers = triggers if triggers.has_verb(*STATE_MACHINE_VERBS) else None

        self._true_clock = SimClock(HOUR if has_clock_faults(config.nemesis) else 0)
        clock_rng = random_stream(config.seed, "clocks")
        if options.clock_drift or self._true_clock.offset:
            for node in self.nodes.values():
                drift = options.clock_drift * clock_rng.choice((-1, 0, 1))
                node.clock = replace(self._true_clock, drift=drift)
        if options.clock_skew:
            for node in self.nodes.values():
                clock = node.clock or self._true_clock
                skew = clock_rng.randrange(options.clock_skew)
                node.clock = replace(clock, offset=clock.offset + skew)
        self._initial_clocks = {name: node.clock for name, node in self.nodes.items()}

        service_times = build_node_service_times(config.service_times, config.system)
        for name, service_time in service_times.items():
            self.nodes[name].service = ServiceState(service_time)

    def view(self) -> ClusterView:
        """Return a snapshot of the cluster's state."""
        return ClusterView(
            self._system.nodes,
            self._system.managers,
            frozenset(name for name, node in self.nodes.items() if node.state_machine is not None),
            frozenset(name for name, node in self.nodes.items() if node.paused),
            self.roles.snapshot(),
            self.members.current,
            self.node_faults.active,
        )

    def durable_machines(self) -> dict[NodeId, NodeStateMachine]:
        """Return the state machines of the running nodes that are not waiting for a disk write.

        The new state of a waiting node may still be lost in a crash, and no other node has seen it.
        """
        return {
            name: self.latest_machines[name]
            for name, node in self.nodes.items()
            if node.state_machine is not None and node.pending_effects is None
        }

    def node_states(self, *, with_logs: bool = True) -> dict[NodeId, NodeState]:
        """Return the state of each node that is up and reports one."""
        states = {
            name: machine.dump() if with_logs else dump_for_comparison(machine)
            for name, node in self.nodes.items()
            if (machine := node.state_machine) is not None
        }
        return {name: state for name, state in states.items() if state is not None}

    def start(self, name: NodeId, *, wait_until_ready: bool = False) -> ActionResult:
        """Start a node from the records on its simulated disk, unless they are corrupt.

        `wait_until_ready` is ignored, because a state machine is ready as soon as it has started.
        """
        node = self.nodes[name]
        try:
            stored = node.disk.load()
        except InfrastructureError as error:
            self._journal.record(name, "refuses to start:", {"reason": error})
            return ActionResult(False, f"{name} cannot start: {error}", {"refused": 1})
        node.incarnation += 1
        node.exited = False
        self.roles.record_start(name)
        rng = self._streams.create(name, f"{name}/{node.incarnation}")
        self._journal.record(name, "start", {"records": len(stored)})
        machine = node.state_machine = self._system.node(name, rng)
        self.latest_machines[name] = self._system.unwrap_node(machine)
        node.monitor = self._step_checker.monitor_node(self.latest_machines[name], stored)
        self._sim.start_node(node, machine.start(stored, self._sim.local_time(node)))
        return ActionResult(True)

    def terminate(self, name: NodeId, grace: Nanos) -> ActionResult:
        """Stop a node. State machines have no shutdown procedure, so this is like `kill`."""
        return self.kill(name, signal=15)

    def crash(self, name: NodeId, *, torn: bool) -> ActionResult:
        """Kill a node and discard its unsynced writes, or only some of them if `torn`."""
        return self.kill(name, torn)

    def kill(self, name: NodeId, torn: bool | None = None, signal: int = 9) -> ActionResult:
        """Kill a node, which loses a random part of its unsynced writes and last messages.

        Args:
            name: The node to kill.
            torn: None for an ordinary kill. True or False simulates a power failure, which discards
                some (True) or all (False) of the unsynced writes.
            signal: The signal number to record in the result. It has no other effect.
        """
        node = self.nodes[name]
        unsent = self._sim.drop_last_sends(node, self._crash_rng)
        if torn is None:
            details = node.disk.crash(self._crash_rng)
            evidence = {}
        else:
            details = evidence = node.disk.lose_unsynced(self._crash_rng, torn=torn)
        node.stop()
        self._sim.abort_work(node)
        self.roles.clear(name)
        self._journal.record(
            name, "kill" if torn is None else "crash", {"unsent": unsent, **details}
        )
        return ActionResult(True, "", {"signal": signal, **evidence})

    def pause(self, name: NodeId) -> ActionResult:
        """Suspend a node, which keeps its state."""
        self._sim.pause(self.nodes[name])
        self._journal.record(name, "pause", {})
        return ActionResult(True, "", {"state": "stopped"})

    def resume(self, name: NodeId) -> ActionResult:
        """Resume a node, and deliver the input that arrived while it was paused."""
        self._journal.record(name, "resume", {"waiting": len(self.nodes[name].inbox)})
        self._sim.resume(self.nodes[name], self._resume_order)
        return ActionResult(True)

    def wipe(self, name: NodeId) -> ActionResult:
        """Erase the disk of a node that is down."""
        evidence = {"records": self.nodes[name].disk.clear()}
        self.latest_machines.pop(name, None)
        self._journal.record(name, "wipe", evidence)
        return ActionResult(True, "", evidence)

    def set_clock(self, action: ClockAction) -> ActionResult:
        """Shift or reset a node's clock."""
        node = self.nodes[action.node]
        old = node.clock or self._true_clock
        now = self._sim.now
        if isinstance(action, BumpClock):
            new = replace(old, offset=old.offset + action.delta)
            evidence = {"moved_ms": abs(new.read(now) - old.read(now)) // MS}
        elif isinstance(action, StrobeClock):
            new = replace(old, delta=action.delta, period=action.period)
            offsets = [new.read(time) - old.read(time) for time in (now, now + action.period)]
            evidence = {"moved_ms": max(map(abs, offsets)) // MS}
        else:
            new = self._initial_clocks[node.name] or self._true_clock
            evidence = {"off_ms": abs(new.read(now) - old.read(now)) // MS}
        node.clock = new
        self._journal.record(node.name, "clock", evidence)
        return ActionResult(True, "", evidence)

    def apply_disk_fault(self, action: DiskAction) -> ActionResult:
        """Slow down, fill, corrupt or heal a node's disk."""
        node = self.nodes[action.node]
        disk = node.disk
        evidence = {}
        if isinstance(action, SlowDisk):
            disk.sync_delay = action.delay
        elif isinstance(action, FillDisk):
            disk.full = True
        elif isinstance(action, CorruptRecord):
            count = len(disk.records)
            if not action.last:
                count -= 1  # The last record must stay intact.
            if count < 1:
                return ActionResult(False, f"{node.name} has too few log records to corrupt one")
            disk.damaged_index = count - 1 if action.last else int(action.position * count)
            evidence = {"damaged": 1}
        elif action.fault == DISK_FULL:
            evidence = {"refused": disk.rejected_writes, "ended": int(node.exited)}
            disk.full = False
            disk.rejected_writes = 0
        else:
            evidence = {"slowed": disk.slowed_syncs}
            disk.sync_delay = disk.slowed_syncs = 0
        self._journal.record(node.name, type(action).__name__, evidence)
        return ActionResult(True, "", {name: count for name, count in evidence.items() if count})

    def apply_link_fault(self, action: DropLinks | ShapeLinks) -> ActionResult:
        """Start dropping or degrading the messages on the network links that `action` names."""
        self._sim.network.add(action)
        return ActionResult(True)

    def heal_link_fault(self, tag: str) -> ActionResult:
        """Remove the link fault `tag`. The result counts the messages that it affected."""
        return ActionResult(True, "", self._sim.network.heal(tag))

    def run_admin_action(self, action: ExternalSystemAction) -> ActionResult:
        """Reject an administrative action. Only external programs support these."""
        raise AssertionError(f"{action!r} applies only to external programs")

    def _on_state_report(self, source: SimEndpoint, report: ReportState) -> None:
        """Handle a node's report of its role, state or membership, and write it to its log."""
        if not source.is_node:
            if report.kind == ASKED_TAIL:
                self.tail_queries.append(self._sim.now)
            return
        if report.kind == "role":
            self.roles.on_role_report(source.name, report.data)
        elif report.kind == "state":
            self.roles.report_trigger(source.name, report.data["state"])
        elif report.kind == "members":
            self.roles.record_membership(source.name, report.data)
            self.members.on_membership_report(report.data)
        self._journal.record(source.name, report.kind, report.data)

    def _on_disk_full(self, node: SimNode) -> None:
        """Stop a node that cannot write. Its earlier writes survive."""
        node.disk.sync()
        node.stop()
        self._sim.abort_work(node)
        node.exited = True
        self.roles.record_exit(node.name)
        self._journal.record(node.name, "ends: no space left on its disk", {})
