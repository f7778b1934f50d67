"""Rolling faults, which restart, upgrade or roll back one node at a time."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Mapping, Sequence
from copy import copy
from functools import partial
from random import Random
from typing import Annotated, Any

from msgspec import Meta, Struct
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Duration
from weaklink.harness.generator import FOREVER
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS, Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    Action,
    ActionPlan,
    ActionResult,
    ClusterView,
    Nemesis,
    Reconfigure,
    ResumeNode,
    RunAdminOp,
    StartNode,
    TerminateNode,
)
from weaklink.nemesis.faults import fault_report, target
from weaklink.nemesis.faults.membership import ActionGenerator
from weaklink.nemesis.faults.options import FaultDefinition, FaultNeeds, TargetedOptions
from weaklink.nemesis.faults.process import ProcessNemesis

DEFAULT_DOWNTIME = 100 * MS  # Per node, unless the plan gives a `duration`.
RETRY_DELAY = 100 * MS  # Added to `node_interval`, which may be 0, after a skipped attempt.
MAX_RETRY_TIME = 60 * SECOND  # A node that has exited unprompted may never return.
NEXT_NODE = "next"  # As the target of a stop op: roll back only the next node.


class RolloutGenerator(Struct, frozen=True):
    """Repeats the steps for one node until the fault reports that no nodes remain.

    It reads the fault's reports instead of the nemesis's state, because the `process-sim` driver
    runs the generator and the nemesis in different processes.

    Attributes:
        package: The name of the fault in the history.
        current: What is left of the steps for the current node.
        next_node: The steps for each further node.
        has_remaining: Whether the fault's latest report listed remaining nodes.
        was_skipped: Whether that report was of a skipped operation.
    """

    package: str
    current: gen.Generator
    next_node: gen.Generator
    has_remaining: bool = False
    was_skipped: bool = False

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the next operation for the current node, or else move on to the next node."""
        step = self.current.op(ctx)
        if step is not None:
            result, current = step
            return result, replace(self, current=current)
        if not self.has_remaining:
            return None
        steps = self.next_node
        if self.was_skipped:
            steps = gen.sequence((gen.sleep(RETRY_DELAY), steps))
        return replace(self, current=steps, has_remaining=False).op(ctx)

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Note whether nodes remain, if `event` is a report of this fault."""
        if event.process != NEMESIS or not fault_report.is_report_of(event, self.package):
            return self
        was_skipped = event.value["state"] == "skipped"
        return replace(self, has_remaining="remaining" in event.value, was_skipped=was_skipped)


class RollingNemesis:
    """Applies a fault to its targets one at a time, in random order.

    Each start op affects the next node, `node_interval` after the previous one. The rollout stops
    if a node fails to come back. In a rollout to several nodes, those that are paused or down go
    last, and skipped attempts are repeated for up to a minute.

    Without `rollback`, each node is healed before the next is affected, and the duration applies to
    each node. With it, all nodes are affected first, and after the duration they are rolled back
    one at a time.
    """

    def __init__(
        self,
        inner: Nemesis,
        start_f: str,
        node_interval: Nanos,
        rollback: UpgradeNemesis | None = None,
    ) -> None:
        self.required_actions = inner.required_actions
        self.required_operations = inner.required_operations
        self._inner = inner
        self._start_f = start_f
        self._node_interval = node_interval
        self._rollback = rollback
        self._remaining: tuple[NodeId, ...] = ()  # The nodes that the rollout has not reached.
        self._retry_node: NodeId | None = None  # Remains if the pending start op is skipped.
        self._retry_time: Nanos = 0  # For how long all attempts have been skipped.

    def fault_cycle(self, start_op: Op, duration: Nanos, stop_op: Op) -> Iterable[Any]:
        """Return the schedule that applies the fault to all its targets, one node at a time.

        Each node is healed after `duration`. For an upgrade, `duration` instead separates the last
        node's upgrade from the first rollback.
        """
        wait = gen.sleep(self._node_interval)
        hold = gen.sleep(duration)

        def for_each_node(*steps: gen.GeneratorLike) -> RolloutGenerator:
            package = fault_report.get_package_name(start_op)
            return RolloutGenerator(package, gen.sequence(steps), gen.sequence((wait, *steps)))

        if self._rollback is None:
            return (for_each_node(start_op, hold, stop_op),)
        roll_back_next = replace(stop_op, value={**stop_op.value, "targets": NEXT_NODE})
        return for_each_node(start_op), hold, for_each_node(roll_back_next)

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Return the wrapped nemesis's actions for `op`, limiting a start op to the next node."""
        if op.f == self._start_f:
            is_first = not self._remaining
            if is_first:
                nodes = _select_rollout_nodes(op, view, rng)
                self._remaining = tuple(rng.sample(nodes, len(nodes)))
            if self._remaining:
                # Running nodes take their turn first.
                node, *remaining = sorted(
                    self._remaining, key=lambda name: not view.is_running(name)
                )
                self._remaining = tuple(remaining)
                self._retry_node = node if remaining or not is_first else None
                op = replace(op, value={**op.value, "targets": node})
        return self._inner.plan_actions(op, view, rng)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Return the completion of `op` that the wrapped nemesis builds.

        If a node could not be reconfigured or started, or the final administrative operation
        failed, the rollout stops. Otherwise the report lists the nodes that remain.
        """
        failed = [
            action for action, result in zip(actions, results, strict=True) if not result.applied
        ]
        admin_op_failed = (
            bool(failed) and failed[-1] is actions[-1] and isinstance(failed[-1], RunAdminOp)
        )
        completion = self._inner.complete_op(op, actions, results)
        retry_node = self._retry_node
        self._retry_node = None
        if admin_op_failed or any(isinstance(action, StartNode | Reconfigure) for action in failed):
            self._remaining = ()
        elif retry_node and completion.value["state"] == "skipped":
            self._retry_later(retry_node)
        elif op.f == self._start_f:
            self._retry_time = 0
        remaining = self._remaining
        if self._rollback is not None and op.f != self._start_f:
            remaining = self._rollback.rollback_nodes
        if not remaining:
            return completion
        return replace(completion, value={**completion.value, "remaining": list(remaining)})

    def _retry_later(self, node: NodeId) -> None:
        """Put a skipped node last, or give up on the rollout. An episode has no other limit."""
        self._retry_time += self._node_interval + RETRY_DELAY
        if self._retry_time <= MAX_RETRY_TIME:
            self._remaining += (node,)
        else:
            self._remaining = ()
            self._retry_time = 0


def _select_rollout_nodes(op: Op, view: ClusterView, rng: Random) -> tuple[NodeId, ...]:
    """Choose running nodes if there are enough, and otherwise also those that may come back."""
    running, _ = target.select_nodes(op, view, rng, view.is_running)
    returning = {*view.nodes, *view.managers} - view.corrupted
    healed = replace(view, up=view.up | returning, paused=frozenset())
    wanted, _ = target.select_nodes(op, healed, copy(rng), healed.is_running)
    return wanted if len(wanted) > max(len(running), 1) else running


def make_restart_nemesis(grace_period: Nanos, start_f: str = "restart") -> ProcessNemesis:
    """Return a nemesis that stops nodes with SIGTERM, restarts them, and waits until ready.

    A node that has not exited after `grace_period` is killed. `start_f` names the operation that
    starts the fault, and the fault itself in reports.
    """
    return ProcessNemesis(
        start_f,
        start_f,
        partial(TerminateNode, grace_period=grace_period),
        partial(StartNode, wait_until_ready=True),
    )


class UpgradeNemesis:
    """Restarts nodes with new options (`upgrade`), and with the original ones (`roll-back`).

    A node that fails to start gets its previous options back, and no further node is changed in
    that direction. If `is_permanent` is true, nothing is rolled back.

    A node has `grace_period` to exit on SIGTERM before it is killed.
    """

    required_actions: frozenset[type] = frozenset(
        {Reconfigure, ResumeNode, TerminateNode, StartNode}
    )
    required_operations: frozenset[str] = frozenset()

    def __init__(
        self, new_options: Mapping[str, Any], grace_period: Nanos, *, is_permanent: bool
    ) -> None:
        self._new_options = new_options
        self._grace_period = grace_period
        self._is_permanent = is_permanent
        self._upgraded: tuple[NodeId, ...] = ()
        self._down: tuple[NodeId, ...] = ()
        self._skip_reason = ""

    @property
    def rollback_nodes(self) -> tuple[NodeId, ...]:
        """The nodes that still have to be rolled back."""
        return () if self._is_permanent else self._upgraded

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionGenerator:
        """Return the actions that upgrade nodes or roll them back.

        An "upgrade" operation restarts its target nodes with the new options. Any other operation
        restarts upgraded nodes with their original options. Paused nodes are skipped, except by the
        rollback at the end of the run.
        """
        if op.f == "upgrade":
            nodes, no_target_reason = target.select_nodes(op, view, rng)
            self._skip_reason = f"{' '.join(nodes)} is paused" if nodes else no_target_reason
            return self._restart(
                [node for node in nodes if node not in view.paused], self._new_options
            )
        if op.value.get("targets") == NEXT_NODE:
            unpaused = [node for node in self.rollback_nodes if node not in view.paused]
            return self._restart(unpaused[:1], {})
        return self._restart(self.rollback_nodes, {})

    def _restart(self, nodes: Sequence[NodeId], options: Mapping[str, Any]) -> ActionGenerator:
        """Yield the actions that restart each of `nodes` with the option overrides `options`.

        If a node fails to start, it gets its previous options back, and the remaining nodes are
        skipped. A node that another fault keeps down gets the options when that fault restarts it.
        """
        for node in self._down:
            yield from self._start(node)
        for node in nodes:
            old_options = self._new_options if node in self._upgraded else {}
            if not (yield from self._reconfigure(node, options)):
                continue
            if not (yield from self._stop(node)) or (yield from self._start(node)):
                continue
            self._is_permanent = not options
            yield from self._reconfigure(node, old_options)
            yield from self._start(node)
            return

    def _reconfigure(
        self, node: NodeId, options: Mapping[str, Any]
    ) -> Generator[Action, ActionResult, bool]:
        """Yield the action that sets the node's option overrides; return whether it was applied.

        Empty `options` restore the original configuration.
        """
        is_changed = (yield Reconfigure(node, options)).applied
        if is_changed:
            others = tuple(other for other in self._upgraded if other != node)
            self._upgraded = (*others, node) if options else others
        return is_changed

    def _stop(self, node: NodeId) -> Generator[Action, ActionResult, bool]:
        """Yield the actions that stop `node`, even if it is paused; return whether it was up."""
        terminate = TerminateNode(node, self._grace_period)
        if (yield terminate).applied:
            return True
        return (yield ResumeNode(node)).applied and (yield terminate).applied

    def _start(self, node: NodeId) -> Generator[Action, ActionResult, bool]:
        """Yield the action that starts `node` and waits until it is ready; return whether it is."""
        is_up = (yield StartNode(node, wait_until_ready=True)).applied
        others = tuple(other for other in self._down if other != node)
        self._down = others if is_up else (*others, node)
        return is_up

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the nodes that were upgraded or rolled back.

        The evidence says how they exited, and gives their versions before and after.
        """
        applied = fault_report.list_applied(actions, results)
        changed = dict.fromkeys(
            action.node for action in applied if isinstance(action, Reconfigure)
        )
        if op.f != "upgrade":
            nodes = tuple(node for node in changed if node not in self._upgraded)
            reason = fault_report.NOTHING_TO_HEAL
            if self.rollback_nodes:
                reason = f"{self.rollback_nodes[0]} is paused"
            return fault_report.complete_stop(
                op, "upgrade", results, targets=nodes, skip_reason=reason
            )
        nodes = tuple(node for node in changed if node in self._upgraded)
        if not nodes:
            results = [result for result in results if not result.applied]
        description = " ".join(nodes)
        return fault_report.complete_start(
            op,
            "upgrade",
            results,
            targets=nodes,
            description=description,
            skip_reason=self._skip_reason,
        )


class RollingOptions(TargetedOptions):
    """Options of a fault that stops one node at a time with SIGTERM.

    Attributes:
        node_interval: The time between one node's recovery and the next node's shutdown.
        grace_period: How long a node may take to exit before it is killed.
    """

    node_interval: Duration = SECOND
    grace_period: Duration = 10 * SECOND


class RestartOptions(RollingOptions):
    """Restart nodes one at a time. `duration` (default: 100 ms) is each node's downtime."""


def restart_fault(options: RestartOptions) -> FaultDefinition:
    """Define the `restart` fault, which gracefully restarts nodes one at a time."""
    nemesis = RollingNemesis(
        make_restart_nemesis(options.grace_period), "restart", options.node_interval
    )
    return FaultDefinition(
        nemesis,
        catalog.RESTART,
        default_duration=DEFAULT_DOWNTIME,
        cycle=nemesis.fault_cycle,
    )


class UpgradeOptions(RollingOptions):
    """Restart nodes one at a time with other system options, and roll back after `duration`.

    An upgrade that has `at` or `trigger`, but no `duration` or `until`, is not rolled back.

    Attributes:
        to: The options of `system` to override, such as `{binary: ./server-v2}`.
    """

    to: Annotated[dict[str, Any], Meta(min_length=1)]


def upgrade_fault(options: UpgradeOptions) -> FaultDefinition:
    """Define the `upgrade` fault, which restarts nodes with new options one at a time."""
    has_end = options.duration or options.until or options.is_random
    inner = UpgradeNemesis(options.to, options.grace_period, is_permanent=not has_end)
    nemesis = RollingNemesis(inner, "upgrade", options.node_interval, inner)
    return FaultDefinition(
        nemesis,
        catalog.UPGRADE,
        default_duration=FOREVER,
        cycle=nemesis.fault_cycle,
        needs=FaultNeeds(new_options=options.to),
    )
