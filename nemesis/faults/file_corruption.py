"""The `corrupt-file` fault, which damages a file of a program or a database.

It corresponds to Jepsen's `bitflip` and `truncate-file` nemeses. Unlike `corrupt` in disk.py, it
knows neither the file's format nor a repair procedure, so the damage outlasts the fault.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from random import Random
from typing import Annotated, Literal

from msgspec import UNSET, Meta, UnsetType

from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    Action,
    ActionPlan,
    ActionResult,
    ClusterView,
    CorruptFile,
    KillNode,
    StagedPlan,
    StartNode,
)
from weaklink.nemesis.faults import fault_report, target
from weaklink.nemesis.faults.base import get_action_nodes
from weaklink.nemesis.faults.disk import HEAL_DISK, check_data_glob
from weaklink.nemesis.faults.membership import ActionGenerator
from weaklink.nemesis.faults.options import FaultDefinition, FaultNeeds, TargetedOptions
from weaklink.nemesis.runtime.target_resolution import resolve_nodes
from weaklink.nemesis.targets import NameKind, Target, TargetName


class CorruptFileOptions(TargetedOptions):
    """Kill nodes, damage a file in their data directories, and restart them with the damage.

    Attributes:
        mode: `bitflip` inverts bits, and `truncate` cuts the file off within its data.
        files: A glob that matches a file's name, or its path relative to the data directory.
        bits: How many bits `bitflip` inverts, each in a different byte. The default is 1.
        allow_outage: Allow damage to more than a minority of the replicas, and allow the whole
            system to stop serving afterwards. Wrong data is still a violation.
    """

    mode: Literal["bitflip", "truncate"] = "bitflip"
    files: str = "*"
    bits: Annotated[int, Meta(ge=1, le=100)] | UnsetType = UNSET
    allow_outage: bool = False

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid option of the fault."""
        yield from super().find_errors()
        if self.mode == "truncate" and self.bits is not UNSET:
            yield OptionError(("bits",), "applies only to `mode: bitflip`", OptionCode.CONFLICT)
        yield from check_data_glob(self.files)


class FileCorruptionNemesis:
    """Kills nodes and damages one file of each. Healing tries once to restart them.

    Attributes:
        corrupted_nodes: The nodes that this fault has damaged, or is about to damage.
    """

    required_actions: frozenset[type] = frozenset({KillNode, CorruptFile, StartNode})
    required_operations: frozenset[str] = frozenset()

    def __init__(self, options: CorruptFileOptions) -> None:
        self._options = options
        self.corrupted_nodes = self._damaged = frozenset[NodeId]()
        self._killed: tuple[NodeId, ...] = ()
        self._skip_reason = ""

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Return the actions that kill and damage the targets, or that restart them."""
        if op.f == HEAL_DISK:
            return [StartNode(node) for node in self._killed]
        nodes: list[NodeId] = []

        def may_damage(node: NodeId) -> bool:
            damaged = {*view.corrupted, *nodes, node}
            return self._options.allow_outage or view.is_minority(damaged, among_peers_of=node)

        selected, self._skip_reason = target.select_nodes(
            op, view, rng, lambda node: view.is_running(node) and may_damage(node)
        )
        for node in selected:
            if may_damage(node):
                nodes.append(node)
            else:
                self._skip_reason = f"with {node}, more than a minority would be damaged"
        self.corrupted_nodes = self._damaged.union(nodes)
        seeds = {node: rng.getrandbits(32) for node in nodes}
        return StagedPlan([KillNode(node) for node in seeds], partial(self._corrupt, seeds))

    def _corrupt(
        self, seeds: Mapping[NodeId, int], kills: Sequence[ActionResult]
    ) -> ActionGenerator:
        options = self._options
        for (node, seed), kill in zip(seeds.items(), kills, strict=True):
            if kill.applied:
                truncate = options.mode == "truncate"
                yield CorruptFile(node, seed, options.files, options.bits or 1, truncate)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the restarts, or else each node's damage under its name in the evidence."""
        if op.f == HEAL_DISK:
            self._killed = ()
            return fault_report.complete_stop(
                op, "disk", results, targets=get_action_nodes(actions)
            )

        killed = []
        damage = {}
        for action, result in zip(actions, results, strict=True):
            if result.applied and isinstance(action, KillNode):
                killed.append(action.node)
            elif result.applied and isinstance(action, CorruptFile):
                damage[action.node] = result.evidence
        self._killed = (*self._killed, *killed)
        self.corrupted_nodes = self._damaged = self._damaged.union(damage)
        return fault_report.complete_start(
            op,
            "disk",
            results,
            targets=killed,
            description=", ".join(
                f"{node} {damage[node]['file'] if node in damage else 'not damaged'}"
                for node in killed
            ),
            skip_reason=self._skip_reason,
            evidence={"damaged": len(damage), **damage} if damage else {},
        )


def corrupt_file_fault(options: CorruptFileOptions) -> FaultDefinition:
    """Define the `corrupt-file` fault, which flips bits in a file or truncates it."""
    return FaultDefinition(
        FileCorruptionNemesis(options),
        catalog.CORRUPT_FILE,
        needs=FaultNeeds(allows_outage=options.allow_outage),
    )


def exceeds_minority(targets: Sequence[Target], system: System) -> bool:
    """Return whether one injection of a fault with these `targets` must hit half of a service."""
    up = frozenset(all_node_ids(system))
    view = ClusterView(system.nodes, system.managers, up, frozenset(), {}, services=system.services)

    def replace_role(name: TargetName) -> TargetName:
        if name.kind in (NameKind.NODE, NameKind.COUNT):
            return name
        return TargetName(NameKind.COUNT, "one", name.service)

    for alternative in targets:
        nodes = resolve_nodes(list(map(replace_role, alternative.names)), view, Random(0))
        if not all(view.is_minority(nodes, among_peers_of=node) for node in nodes):
            return True
    return False
