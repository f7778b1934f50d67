"""Check runs in which a backup was restored.

A restore deliberately discards everything after the backup, so the history branches. One branch
continues from the backup up to the restore, and the other from the backup to the operations after
the restore. Each branch is checked as a separate history.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from weaklink.checker.base.intervals import Interval
from weaklink.checker.interface import (
    CheckBudget,
    Checker,
    CheckStages,
    StagedChecker,
    Verdict,
    iter_check_stages,
    worst_verdict,
)
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, Op
from weaklink.nemesis.catalog import RESTORE
from weaklink.nemesis.recorded.intervals import nemesis_events

INCLUDED = "in"
EXCLUDED = "out"
UNCERTAIN = "maybe"
# The intervals during which a backup was taken and restored.
BackupRestoreSpans = tuple[Interval, Interval]


def find_restores(history: History) -> list[BackupRestoreSpans]:
    """Return the backup and restore intervals of each restored backup, in order."""
    rollbacks: list[BackupRestoreSpans] = []
    backup_span: Interval | None = None
    for event in nemesis_events(history):
        span = (
            event.invoked_at,
            history.end_time if event.completed_at is None else event.completed_at,
        )
        if event.f == RESTORE.start_op and event.state == "installed":
            backup_span = span
        elif event.f == RESTORE.stop_op and event.evidence.get("restored") and backup_span:
            rollbacks.append((backup_span, span))
            backup_span = None
    return rollbacks


def split_at_restores(history: History) -> Iterator[History]:
    """Yield the linear histories into which restoring backups splits a run.

    There is one that ends at each restore, and one that ends with the run. Each omits the
    operations that earlier restores undid.
    """
    rollbacks = find_restores(history)
    for i, (_, (restore_start, _)) in enumerate(rollbacks):
        yield _build_branch(history, rollbacks[:i], restore_start)
    yield _build_branch(history, rollbacks, history.end_time + 1)


def _build_branch(history: History, rollbacks: Sequence[BackupRestoreSpans], end: Nanos) -> History:
    """Return the history up to time `end`, without operations that restores undid.

    `rollbacks` has the time spans of each backup and of its later restore.

    If an operation's effect may or may not have survived, its outcome is changed to `info`. A
    failed operation of that kind is omitted instead, because the failure may depend on state that a
    restore discarded.
    """
    ops: list[Op | None] = list(history.ops)
    for invoke_index in history.invocation_indices:
        completion_index = history.partner[invoke_index]
        completion = history.ops[completion_index] if completion_index >= 0 else None
        membership = _branch_membership(history.ops[invoke_index].time, completion, rollbacks, end)
        if completion is not None and membership == UNCERTAIN:
            membership = EXCLUDED if completion.type == FAIL else membership
            ops[completion_index] = replace(completion, type=INFO)
        if membership == EXCLUDED:
            ops[invoke_index] = None
            if completion is not None:
                ops[completion_index] = None
    kept = [op for op in ops if op is not None]
    return History(kept, node_states=history.node_states, is_timed=history.is_timed)


def _branch_membership(
    invoke_time: Nanos, completion: Op | None, rollbacks: Sequence[BackupRestoreSpans], end: Nanos
) -> str:
    """Return whether an operation's effect is part of the system's state at `end`.

    The result is INCLUDED, EXCLUDED or UNCERTAIN. `invoke_time` and `completion` describe the
    operation. `rollbacks` has the time spans of each backup and of its later restore.

    A restore keeps the operations that completed before the backup. A restore undoes the operations
    that ran entirely between the backup and the restore. An operation that overlaps either one is
    UNCERTAIN.
    """
    if invoke_time >= end:
        return EXCLUDED
    membership = INCLUDED if completion is not None and completion.time < end else UNCERTAIN
    for (backup_start, backup_end), (restore_start, restore_end) in rollbacks:
        if invoke_time > restore_end or (completion is not None and completion.time < backup_start):
            continue
        is_complete = (
            completion is not None and completion.type != INFO and completion.time < restore_start
        )
        if invoke_time > backup_end and is_complete:
            return EXCLUDED
        membership = UNCERTAIN
    return membership


class RestoreAwareChecker(StagedChecker):
    """Runs a checker on each branch of a history in which backups were restored.

    Args:
        last_branch_only: Check only the final branch, for checkers that examine the final state.
    """

    def __init__(self, checker: Checker, *, last_branch_only: bool) -> None:
        self.name = checker.name
        self._checker = checker
        self._last_branch_only = last_branch_only

    def check_in_stages(self, history: History, budget: CheckBudget) -> CheckStages:
        """Run the wrapped checker on each branch that restoring a backup created in the history.

        Yields the stages of the first branch with the worst verdict, or of the last branch if all
        are valid.
        """
        if not find_restores(history):
            yield from iter_check_stages(self._checker, history, budget)
            return
        branches = list(split_at_restores(history))
        if self._last_branch_only:
            branches = branches[-1:]
        checks = []
        for branch in branches:
            stages = iter_check_stages(self._checker, branch, budget)
            result = next(stages)
            checks.append((result, stages))
            if result.verdict == Verdict.INVALID:
                break

        verdict = worst_verdict(result.verdict for result, _ in checks)
        worst = [(result, stages) for result, stages in checks if result.verdict == verdict]
        result, stages = worst[-1] if verdict == Verdict.VALID else worst[0]
        yield result
        yield from stages
