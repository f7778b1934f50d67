"""An in-memory cluster that applies nemesis actions as the drivers do."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import deepcopy
from random import Random
from typing import Any

import msgspec

from tests.support.fakes.generator_runner import run_generator
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.op import INFO, NEMESIS, Op, fail, info, ok
from weaklink.nemesis.actions import (
    CLUSTER_OPERATIONS,
    DISK_CORRUPTED,
    DISK_FULL,
    Action,
    ActionResult,
    Backup,
    BumpClock,
    ClusterView,
    ConnectionFault,
    CorruptFile,
    CorruptRecord,
    DropLinks,
    FaultReport,
    HealDisk,
    HealLinks,
    KillNode,
    PauseNode,
    PowerFailure,
    Reconfigure,
    ResetClock,
    RestoreBackup,
    ResumeNode,
    Role,
    RunAdminOp,
    ShapeLinks,
    StartNode,
    StrobeClock,
    TerminateNode,
    WipeNode,
)
from weaklink.nemesis.faults import REGISTRY
from weaklink.nemesis.runtime.actions import NodeFaults, admin_op_result, skip_reason
from weaklink.nemesis.runtime.executor import NemesisExecutor
from weaklink.nemesis.runtime.quorum_guard import QuorumGuard
from weaklink.nemesis.schedule.package import NemesisPackage, build_package, compose_packages


class FakeFaultCluster:
    """A model of node status, cluster membership and active link faults.

    `membership_outcomes` lists the outcomes of the next membership changes: "ok", "fail", "lost"
    (info, not applied) or "late" (info, but applied).
    """

    def __init__(
        self,
        nodes: int = 3,
        managers: int = 0,
        roles: Mapping[str, Role] | None = None,
        seed: int = 1,
    ) -> None:
        self.nodes = tuple(f"n{i + 1}" for i in range(nodes))
        self.managers = tuple(f"m{i + 1}" for i in range(managers))
        self.up = {*self.nodes, *self.managers}
        self.paused: set[str] = set()
        self.link_faults: dict[str, Action] = {}
        self.roles = dict(roles or {})
        self.members = self.nodes
        self.runs_programs = False
        self.wiped_members: set[str] = set()  # Wiping a current member is always a bug.
        self.guard = QuorumGuard({}, demotes_wiped_members=False)
        self.membership_outcomes: list[str] = []
        self.disks = dict.fromkeys(self.nodes, 10)
        self.unstartable: set[str] = set()  # Nodes that fail to restart.
        self.node_options: dict[str, Any] = {}  # Each node's most recent reconfiguration.
        self.rejected_options: list[Any] = []  # Options that prevent a node from starting.
        self.restored: set[str] = set()  # Nodes restored from a backup.
        self.unrestorable: set[str] = set()  # Nodes on which a restore fails.
        self.node_faults = NodeFaults()
        self.crashed_on_full_disk: set[str] = set()
        self.actions: list[Action] = []
        self.rng = Random(seed)

    def view(self) -> ClusterView:
        roles = {node: role for node, role in self.roles.items() if node in self.up}
        up = frozenset(self.up)
        paused = frozenset(self.paused)
        return ClusterView(
            self.nodes,
            self.managers,
            up,
            paused,
            roles,
            self.members,
            self.node_faults.active,
            runs_programs=self.runs_programs,
        )

    def write(self, node: str) -> None:
        """Simulate a disk write, which crashes the node if its disk is full."""
        if (node, DISK_FULL) in self.node_faults.active and node in self.up:
            self.up.discard(node)
            self.crashed_on_full_disk.add(node)

    def apply_action(self, action: Action) -> ActionResult:
        outcome = self._apply(action)
        if outcome.applied:
            self.node_faults.record(action)
        return outcome

    def _apply(self, action: Action) -> ActionResult:
        reason = skip_reason(action, self.view(), self.link_faults, CLUSTER_OPERATIONS)
        if reason:
            return ActionResult(False, reason)
        self.actions.append(action)
        match action:
            case DropLinks() | ShapeLinks() | ConnectionFault():
                self.link_faults[action.tag] = action
            case HealLinks():
                link_fault = self.link_faults.pop(action.tag)
                counter = "dropped" if isinstance(link_fault, DropLinks) else "delayed"
                return ActionResult(True, "", {counter: 3})
            case (
                KillNode()
                | PowerFailure()
                | TerminateNode()
                | StartNode()
                | PauseNode()
                | ResumeNode()
            ):
                return self._apply_to_process(action)
            case (
                Backup()
                | RestoreBackup()
                | CorruptFile()
                | CorruptRecord()
                | HealDisk()
                | WipeNode()
            ):
                return self._apply_to_disk(action)
            case Reconfigure():
                self.node_options[action.node] = dict(action.options)
            case BumpClock() | StrobeClock():
                return ActionResult(True, "", {"moved_ms": 5})
            case ResetClock():
                return ActionResult(True, "", {"off_ms": 5})
            case RunAdminOp():
                return admin_op_result(self._change_membership(action.op))
        return ActionResult(True)

    def _apply_to_process(self, action: Action) -> ActionResult:
        match action:
            case KillNode() | PowerFailure() | TerminateNode():
                self.up.discard(action.node)
                self.paused.discard(action.node)
                lost = {"lost": 2} if isinstance(action, PowerFailure) else {}
                signal = 15 if isinstance(action, TerminateNode) else 9
                return ActionResult(True, "", {"signal": signal, **lost})
            case StartNode():
                options = self.node_options.get(action.node)
                if action.node in self.unstartable or options in self.rejected_options:
                    return ActionResult(False, "it does not start")
                if (action.node, DISK_CORRUPTED) in self.node_faults.active:
                    return ActionResult(False, "a record is damaged", {"refused": 1})
                self.up.add(action.node)
            case PauseNode():
                self.paused.add(action.node)
                return ActionResult(True, "", {"state": "stopped"})
            case ResumeNode():
                self.paused.discard(action.node)
        return ActionResult(True)

    def _apply_to_disk(self, action: Action) -> ActionResult:
        match action:
            case Backup():
                return ActionResult(True, "", {"bytes": 9})
            case RestoreBackup():
                if action.node in self.unrestorable:
                    return ActionResult(False, "the backup cannot be read")
                self.restored.add(action.node)
                return ActionResult(True, "", {"restored": 1})
            case CorruptFile():
                return ActionResult(True, "", {"file": "log"})
            case CorruptRecord():
                return ActionResult(True, "", {"damaged": 1})
            case HealDisk():
                if action.fault == DISK_FULL and action.node in self.crashed_on_full_disk:
                    self.crashed_on_full_disk.discard(action.node)
                    return ActionResult(True, "", {"refused": 1, "ended": 1})
            case WipeNode():
                return self._wipe(action.node)
        return ActionResult(True)

    def _wipe(self, node: str) -> ActionResult:
        record_count = self.disks[node]
        self.disks[node] = 0
        if node in self.members:
            self.wiped_members.add(node)
        return ActionResult(True, "", {"records": record_count})

    def _change_membership(self, op: Op) -> Op:
        """Apply a membership change if a majority is running."""
        running = self.up - self.paused
        outcome = self.membership_outcomes.pop(0) if self.membership_outcomes else "ok"
        if sum(node in running for node in self.members) < len(self.members) // 2 + 1:
            outcome = "lost"
        if outcome in ("ok", "late"):
            members = [node for node in self.members if node != op.value]
            if op.f != "remove-node":
                members.append(op.value)
            self.members = tuple(sorted(members))
        if outcome == "ok":
            return ok(op, list(self.members))
        return fail(op, "refused") if outcome == "fail" else info(op, "timeout")

    @property
    def is_healed(self) -> bool:
        is_running = (
            self.up == {*self.nodes, *self.managers} and not self.paused and not self.link_faults
        )
        return is_running and self.members == self.nodes and not self.node_faults.active

    def inject_fault(
        self, nemesis: Any, f: str, targets: Any = None, package: str = "p"
    ) -> FaultReport:
        """Inject one nemesis operation, and return its report."""
        value = {"package": package} | ({"targets": targets} if targets is not None else {})
        return self.inject(nemesis, Op(0, 0, NEMESIS, INFO, f, value))[1]

    def inject(self, nemesis: Any, op: Op) -> tuple[Op, FaultReport]:
        completions: list[Op] = []
        NemesisExecutor(
            nemesis,
            self.rng,
            self.guard,
            get_view=self.view,
            get_time=lambda: op.time,
            apply=lambda action, on_result: self.apply_action(action),
            on_completion=completions.append,
        ).submit(op)
        (completion,) = completions
        assert completion.type == INFO and completion.process == NEMESIS
        return completion, msgspec.convert(completion.value, FaultReport)


REQUIRED_FAULT_OPTIONS: dict[str, dict[str, Any]] = {  # options, by fault
    "upgrade": {"to": {"version": 2}},
    "exec": {"command": ["migrate"]},
    "maintenance": {"task": "compact"},
}


def make_fault_package(fault: str, name: str = "", seed: int = 1, **options: Any) -> NemesisPackage:
    """Build a package from the options of a plan's entry."""
    entry = REQUIRED_FAULT_OPTIONS.get(fault, {}) | options
    return build_package(REGISTRY[fault], entry, Random(seed), 5 * SECOND, name or fault)


def run_fault_packages(
    cluster: FakeFaultCluster, packages: Sequence[NemesisPackage], time_limit: Nanos = 60 * SECOND
) -> list[tuple[Op, FaultReport]]:
    """Run packages through final healing, and return each invocation with its report."""
    composed = compose_packages(packages)
    # As with the process-sim driver, the generator cannot see the state of the nemesis.
    nemesis = deepcopy(composed.nemesis)
    reports: list[tuple[Op, FaultReport]] = []

    def inject_and_record(op: Op) -> Op:
        completion, report = cluster.inject(nemesis, op)
        reports.append((op, report))
        return completion

    main = gen.time_limit(time_limit, gen.nemesis(composed.generator))
    schedule = gen.phases(main, gen.nemesis(composed.final_generator))
    run_generator(schedule, 1, inject=inject_and_record)
    return reports
