"""Runs in which a backup was restored: what came after the backup is lost by intention.

So time branches there. One branch goes on from the backup to the restore, the other from the backup
to what followed the restore. Each is judged as a history of its own.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from weaklink.checker.base.intervals import Interval
from weaklink.harness.analysis.fault_intervals import nemesis_events
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.checker import (
    CheckBudget,
    Checker,
    CheckResult,
    Verdict,
    worst_verdict,
)
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, Op

INCLUDED, EXCLUDED, UNCERTAIN = "in", "out", "maybe"
# when the backup was taken, and when it was restored
BackupRestoreSpans = tuple[Interval, Interval]


def find_restores(history: History) -> list[BackupRestoreSpans]:
    """The backups of a history that were restored, in order."""
    rollbacks: list[BackupRestoreSpans] = []
    backup_span: Interval | None = None
    for event in nemesis_events(history):
        span = (
            event.invoked_at,
            history.end_time if event.completed_at is None else event.completed_at,
        )
        if event.f == "backup" and event.state == "installed":
            backup_span = span
        elif event.f == "restore" and event.evidence.get("restored") and backup_span:
            rollbacks.append((backup_span, span))
            backup_span = None
    return rollbacks


def split_at_restores(history: History) -> Iterator[History]:
    """The history up to each restore, without what earlier ones have undone; and the whole of it
    without all that was undone."""
    rollbacks = find_restores(history)
    for i, (_, (restore_start, _)) in enumerate(rollbacks):
        yield _build_branch(history, rollbacks[:i], restore_start)
    yield _build_branch(history, rollbacks, history.end_time + 1)


def _build_branch(history: History, rollbacks: Sequence[BackupRestoreSpans], end: Nanos) -> History:
    """The operations of a branch that ends so. One that may be in it, or not, is of unknown
    outcome; where it certainly did nothing, it is left out: its answer may be another branch's."""
    ops: list[Op | None] = list(history.ops)
    for i in history.invocation_indices:
        j = history.partner[i]
        completion = history.ops[j] if j >= 0 else None
        membership = _branch_membership(history.ops[i].time, completion, rollbacks, end)
        if completion is not None and membership == UNCERTAIN:
            membership = EXCLUDED if completion.type == FAIL else membership
            ops[j] = replace(completion, type=INFO)
        if membership == EXCLUDED:
            ops[i] = None
            if completion is not None:
                ops[j] = None
    kept = [op for op in ops if op is not None]
    return History(kept, node_states=history.node_states, is_timed=history.is_timed)


def _branch_membership(
    invoke_time: Nanos, completion: Op | None, rollbacks: Sequence[BackupRestoreSpans], end: Nanos
) -> str:
    """Whether an operation is in a branch. A backup has all that was over before it, and nothing
    that began later; what was over before a restore was answered by those who are gone."""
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


class RestoreAwareChecker:
    """A checker of a run whose backups may be restored: valid if each branch is. Where it judges by
    what is there `at_the_end`, that is the last one alone."""

    def __init__(self, checker: Checker, *, last_branch_only: bool) -> None:
        self.name = checker.name
        self._checker, self._last_branch_only = checker, last_branch_only

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """The result of the first branch with the worst verdict."""
        if not find_restores(history):
            return self._checker.check(history, budget)
        to_check = [*split_at_restores(history)][-1 if self._last_branch_only else 0 :]
        results = [self._checker.check(branch, budget) for branch in to_check]
        verdict = worst_verdict(result.verdict for result in results)
        if verdict == Verdict.VALID:
            return results[-1]
        return next(result for result in results if result.verdict == verdict)
