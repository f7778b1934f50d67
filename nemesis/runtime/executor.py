"""Execute nemesis operations concurrently, for any driver and without I/O.

Only related work waits (see "Concurrent faults" in docs/faults.md):

- An operation is planned once the earlier ones that the nemesis calls related have completed.
- An action is applied once no other action is in progress on its node, or on the network's rules.
- Actions that hit several nodes together are applied once all those nodes are free.

In terms of faults:

- An injection waits for the previous injection of the same entry.
- A change to a node's process, clock or disk waits for another fault's work on any of its targets,
  such as a shutdown, a start or a backup.
- A change to the network, the membership or the shards waits for an earlier one of the same kind.
- The restore of a backup waits for all other work except network faults and `exec`, and conversely.

An action in progress never waits for another, so there are no deadlocks. A start that may depend on
another fault returns early. Only the completion of its operation then waits for the node.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from functools import partial
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.nemesis_pairing import find_package_name
from weaklink.harness.history.op import Op
from weaklink.nemesis.actions import (
    KILL_POINT,
    Action,
    ActionPlan,
    ActionResult,
    Backup,
    ClusterView,
    DropLinks,
    HealLinks,
    KillNode,
    Nemesis,
    PauseNode,
    PowerFailure,
    Reconfigure,
    RunAdminOp,
    ShapeLinks,
    SimultaneousAction,
    SlowDisk,
    StagedPlan,
    StallThreads,
    StartNode,
    TerminateNode,
)
from weaklink.nemesis.runtime.quorum_guard import QuorumGuard

ResultCallback = Callable[[ActionResult], None]
GroupApplier = Callable[[Sequence[Action], Sequence[ResultCallback]], None]
StartWaiter = Callable[[Sequence[StartNode], Callable[[], None]], None]

_NETWORK_RULES = "network rules"  # No node has this name.
_LifecycleAction = StartNode | KillNode | TerminateNode | PowerFailure | PauseNode | Reconfigure


class _ActionProgress(Struct, eq=False):
    action: Action
    has_started: bool = False
    result: ActionResult | None = None
    group_began_at: Nanos | None = None  # Set if the action is applied together with others.


class _PendingOperation(Struct, eq=False):
    """A nemesis operation that has not completed.

    Attributes:
        plan: None until the operation has been planned.
        steps: The actions that are known so far. A generator adds one at a time.
        waiting_since: When the current wait for another operation began, if there is one.
        delay: The total length of the earlier waits.
        delayed_by: The package that the operation last waited for.
        spread: The longest time from the start of a group of actions to the effect of one of them.
    """

    op: Op
    plan: ActionPlan | None = None
    steps: list[_ActionProgress] = []
    waiting_since: Nanos | None = None
    delay: Nanos = 0
    delayed_by: str = ""
    spread: Nanos = 0

    def list_due_steps(self) -> Sequence[_ActionProgress]:
        """Return the actions that are in progress or next. There are none after the last one."""
        results = [step.result for step in self.steps if step.result is not None]
        if len(results) == len(self.steps):
            with suppress(StopIteration):
                self._add_next_step(results)

        unfinished = [step for step in self.steps if step.result is None]
        # Nodes start together, because they may wait for each other.
        if all(isinstance(step.action, StartNode) for step in self.steps):
            return unfinished
        in_progress = [step for step in unfinished if step.has_started]
        return in_progress or _take_group(unfinished) or unfinished[:1]

    def _add_next_step(self, results: Sequence[ActionResult]) -> None:
        if isinstance(self.plan, StagedPlan):
            self.plan = self.plan.then(results)
            self.steps.append(_ActionProgress(next(self.plan)))
        elif isinstance(self.plan, Generator):
            action = self.plan.send(results[-1]) if results else next(self.plan)
            self.steps.append(_ActionProgress(action))


def _take_group(steps: Sequence[_ActionProgress]) -> list[_ActionProgress]:
    """Return the first steps, as far as they are simultaneous actions on different nodes."""
    by_node: dict[str, _ActionProgress] = {}
    for step in steps:
        if not isinstance(step.action, SimultaneousAction) or step.action.node in by_node:
            break
        by_node[step.action.node] = step
    return list(by_node.values())


class NemesisExecutor:
    """Plans nemesis operations, has a driver apply their actions, and builds their completions.

    Args:
        nemesis: Translates operations into actions.
        rng: The randomness of the nemesis.
        guard: Rejects the actions that would destroy the data of a quorum.
        get_view: Returns the current state of the cluster.
        get_time: Returns the current time.
        apply: Applies an action and returns its result. If the action takes time, it returns None
            and later passes the result to its second argument.
        on_completion: Receives the completion of each operation. It must not call `submit`.
        apply_together: Applies actions on several nodes at once, and later passes each result to
            its callback. By default, `apply` begins all of them before any has to finish.
        await_starts: Waits for starts that returned early, and then calls its second argument.
        on_action: Receives an operation and its action, when an action that takes time has begun.
    """

    def __init__(
        self,
        nemesis: Nemesis,
        rng: Random,
        guard: QuorumGuard,
        *,
        get_view: Callable[[], ClusterView],
        get_time: Callable[[], Nanos],
        apply: Callable[[Action, ResultCallback], ActionResult | None],
        on_completion: Callable[[Op], None],
        apply_together: GroupApplier | None = None,
        await_starts: StartWaiter = lambda starts, on_done: on_done(),
        on_action: Callable[[Op, Action], None] = lambda op, action: None,
    ) -> None:
        self._nemesis = nemesis
        self._rng = rng
        self._guard = guard
        self._get_view = get_view
        self._get_time = get_time
        self._apply = apply
        self._apply_together = apply_together
        self._on_completion = on_completion
        self._await_starts = await_starts
        self._on_action = on_action
        self._awaited_starts: list[StartNode] = []
        self._are_related = getattr(nemesis, "are_related", lambda first, second: False)
        self._operations: list[_PendingOperation] = []  # In order of invocation.
        self._holders: dict[str, _PendingOperation] = {}  # By the resource that an action occupies.

    def submit(self, op: Op) -> None:
        """Start the nemesis operation `op`, or queue it behind the related ones."""
        self._operations.append(_PendingOperation(op))
        self._advance(self._operations[-1])

    def _advance(self, operation: _PendingOperation) -> None:
        """Apply the actions of an operation until it has to wait, or completes."""
        if operation.plan is None:
            earlier = self._operations[: self._operations.index(operation)]
            blocker = self._find_related(operation, earlier)
            self._record_wait(operation, blocker)
            if blocker:
                return
            self._plan(operation)

        while steps := operation.list_due_steps():
            waiting = [step for step in steps if not step.has_started]
            if len(_take_group(waiting)) > 1:
                blocker = self._start_group(operation, waiting)
            else:
                blocker = self._start_each(operation, waiting)
            self._record_wait(operation, blocker)
            if any(step.result is None for step in steps):
                return
        self._complete(operation)

    def _start_each(
        self, operation: _PendingOperation, steps: Sequence[_ActionProgress]
    ) -> _PendingOperation | None:
        """Start the steps that need not wait. Return an operation that another one waits for."""
        blocker = None
        for step in steps:
            if holder := self._holders.get(_get_resource(step.action)):
                blocker = holder
            else:
                self._start_step(operation, step)
        return blocker

    def _start_group(
        self, operation: _PendingOperation, steps: Sequence[_ActionProgress]
    ) -> _PendingOperation | None:
        """Start all the steps, or else none of them and return the operation that they wait for."""
        for step in steps:
            if holder := self._holders.get(_get_resource(step.action)):
                return holder
        for step in steps:
            step.group_began_at = self._get_time()
        if self._apply_together is None:
            return self._start_each(operation, steps)

        admitted = [step for step in steps if self._admit(operation, step)]
        callbacks = [partial(self._on_result, operation, step) for step in admitted]
        self._apply_together([step.action for step in admitted], callbacks)
        for step in admitted:
            self._on_action(operation.op, step.action)
        return None

    def _find_related(
        self, operation: _PendingOperation, others: Sequence[_PendingOperation]
    ) -> _PendingOperation | None:
        related = (other for other in others if self._are_related(other.op, operation.op))
        return next((other for other in related if other is not operation), None)

    def _record_wait(self, operation: _PendingOperation, blocker: _PendingOperation | None) -> None:
        if blocker is not None:
            operation.delayed_by = find_package_name(blocker.op)
            if operation.waiting_since is None:
                operation.waiting_since = self._get_time()
        elif operation.waiting_since is not None:
            operation.delay += self._get_time() - operation.waiting_since
            operation.waiting_since = None

    def _plan(self, operation: _PendingOperation) -> None:
        """Ask the nemesis for an operation's actions, given what other operations are changing."""
        in_transition = frozenset(
            step.action.node
            for other in self._operations
            for step in other.steps
            if step.result is None and isinstance(step.action, _LifecycleAction)
        ) | {start.node for start in self._awaited_starts}
        view = replace(
            self._get_view(), in_transition=in_transition, removed=self._guard.possibly_removed
        )
        operation.plan = self._nemesis.plan_actions(operation.op, view, self._rng)
        if isinstance(operation.plan, StagedPlan):
            operation.steps = [_ActionProgress(action) for action in operation.plan.first]
        elif not isinstance(operation.plan, Generator):
            operation.steps = [_ActionProgress(action) for action in operation.plan]

    def _admit(self, operation: _PendingOperation, step: _ActionProgress) -> bool:
        """Mark a step as being in progress and return True, unless its action is rejected."""
        step.has_started = True
        step.result = self._reject(operation, step)
        if step.result is not None:
            return False
        if resource := _get_resource(step.action):
            self._holders[resource] = operation
        self._guard.record_start(step.action)
        return True

    def _start_step(self, operation: _PendingOperation, step: _ActionProgress) -> None:
        if not self._admit(operation, step):
            return
        if result := self._apply(step.action, partial(self._on_result, operation, step)):
            self._finish_step(step, result)
        else:
            self._on_action(operation.op, step.action)

    def _reject(self, operation: _PendingOperation, step: _ActionProgress) -> ActionResult | None:
        """Return the result of an action that must not be applied, or None if it may be."""
        action = step.action
        position = operation.steps.index(step)
        if isinstance(action, RunAdminOp) and position:
            # A waiting operation may be about to start the node that a retry needs.
            previous = operation.steps[position - 1]
            waiter = self._find_related(operation, self._operations)
            if waiter and previous.result and previous.action == action:
                reason = f"not retried, because {find_package_name(waiter.op)} is waiting"
                return replace(previous.result, reason=reason)

        if isinstance(action, Backup) and any(
            start.node == action.node for start in self._awaited_starts
        ):
            return ActionResult(False, f"{action.node} is still starting")

        planned = (progress.action for progress in operation.steps)
        reason = self._guard.skip_reason(action, planned, self._get_view())
        return ActionResult(False, reason) if reason else None

    def _finish_step(self, step: _ActionProgress, result: ActionResult) -> None:
        step.result = result
        self._holders.pop(_get_resource(step.action), None)
        self._guard.record_result(step.action, result, self._get_view())

    def _on_result(
        self, operation: _PendingOperation, step: _ActionProgress, result: ActionResult
    ) -> None:
        self._finish_step(step, result)
        if step.group_began_at is not None and result.applied:
            effect_at = self._get_time() if result.stopped_at is None else result.stopped_at
            operation.spread = max(operation.spread, effect_at - step.group_began_at)
        # This operation goes first, so that its consecutive actions on a node are not interrupted.
        self._advance(operation)
        waiters = [other for other in self._operations if other.waiting_since is not None]
        for waiter in waiters:
            self._advance(waiter)

    def _complete(self, operation: _PendingOperation) -> None:
        """Report an operation's completion, after waiting for the nodes that it is starting."""
        self._operations.remove(operation)
        actions = [step.action for step in operation.steps]
        results = [step.result for step in operation.steps if step.result is not None]
        completion = self._nemesis.complete_op(operation.op, actions, results)

        delay = operation.delay + max((result.delay for result in results), default=0)
        if delay and isinstance(completion.value, dict):
            cause = operation.delayed_by if operation.delay else KILL_POINT
            lateness = {"delay": delay, "delayed_by": cause}
            completion = replace(completion, value=completion.value | lateness)
        if operation.spread and isinstance(completion.value, dict):
            completion = replace(completion, value=completion.value | {"spread": operation.spread})
        holds_for = max(map(_get_hold_time, actions, results), default=0)
        if holds_for and isinstance(completion.value, dict):
            completion = replace(completion, value=completion.value | {"holds_for": holds_for})

        starts = [
            action
            for action, result in zip(actions, results, strict=True)
            if isinstance(action, StartNode) and result.is_starting
            if PauseNode(action.node) not in actions  # Only a later operation can resume it.
        ]
        if starts:
            self._awaited_starts += starts
            self._await_starts(starts, partial(self._on_started, starts, completion))
        else:
            self._on_completion(completion)

    def _on_started(self, starts: Sequence[StartNode], completion: Op) -> None:
        for start in starts:
            self._awaited_starts.remove(start)
        self._on_completion(completion)


def _get_hold_time(action: Action, result: ActionResult) -> Nanos:
    """Return the longest time by which an action delays one message, sync or thread."""
    if result.applied and isinstance(action, ShapeLinks):
        return action.delay + action.jitter
    if result.applied and isinstance(action, SlowDisk):
        return action.delay
    if result.applied and isinstance(action, StallThreads):
        return action.max_length
    return 0


def _get_resource(action: Action) -> str:
    """Return what `action` occupies while it is in progress, or "" if it occupies nothing."""
    if isinstance(action, DropLinks | ShapeLinks | HealLinks):
        return _NETWORK_RULES
    return getattr(action, "node", "")
