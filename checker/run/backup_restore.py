"""Runs in which a backup was restored: what came after the backup is lost by intention.

So time branches there. One branch goes on from the backup to the restore, the other from the backup
to what followed the restore. Each is judged as a history of its own.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from weaklink.checker.base.intervals import Span
from weaklink.harness.analysis.fault_intervals import events
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.checker import Budget, Checker, Result, Verdict, worst
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, Op

IN, OUT, MAYBE = "in", "out", "maybe"
Restored = tuple[Span, Span]  # when the backup was taken, and when it was restored


def restores(history: History) -> list[Restored]:
    """The backups of a history that were restored, in order."""
    found: list[Restored] = []
    taken: Span | None = None
    for event in events(history):
        span = event.asked, history.end if event.done is None else event.done
        if event.f == "backup" and event.state == "installed":
            taken = span
        elif event.f == "restore" and event.proof.get("restored") and taken:
            found.append((taken, span))
            taken = None
    return found


def branches(history: History) -> Iterator[History]:
    """The history up to each restore, without what earlier ones have undone; and the whole of it
    without all that was undone."""
    undone = restores(history)
    for i, (_, (stops, _)) in enumerate(undone):
        yield _branch(history, undone[:i], stops)
    yield _branch(history, undone, history.end + 1)


def _branch(history: History, undone: Sequence[Restored], end: Nanos) -> History:
    """The operations of a branch that ends so. One that may be in it, or not, is of unknown
    outcome; where it certainly did nothing, it is left out: its answer may be another branch's."""
    ops: list[Op | None] = list(history.ops)
    for i in history.invoked:
        j = history.partner[i]
        done = history.ops[j] if j >= 0 else None
        where = _where(history.ops[i].time, done, undone, end)
        if done is not None and where == MAYBE:
            where = OUT if done.type == FAIL else where
            ops[j] = replace(done, type=INFO)
        if where == OUT:
            ops[i] = None
            if done is not None:
                ops[j] = None
    kept = [op for op in ops if op is not None]
    return History(kept, dumps=history.dumps, timed=history.timed)


def _where(begun: Nanos, done: Op | None, undone: Sequence[Restored], end: Nanos) -> str:
    """Whether an operation is in a branch. A backup has all that was over before it, and nothing
    that began later; what was over before a restore was answered by those who are gone."""
    if begun >= end:
        return OUT
    where = IN if done is not None and done.time < end else MAYBE
    for (saves, saved), (stops, starts) in undone:
        if begun > starts or (done is not None and done.time < saves):
            continue
        is_over = done is not None and done.type != INFO and done.time < stops
        if begun > saved and is_over:
            return OUT
        where = MAYBE
    return where


class Branched:
    """A checker of a run whose backups may be restored: valid if each branch is. Where it judges by
    what is there `at_the_end`, that is the last one alone."""

    def __init__(self, checker: Checker, *, at_the_end: bool) -> None:
        self.name = checker.name
        self._checker, self._at_the_end = checker, at_the_end

    def check(self, history: History, budget: Budget) -> Result:
        """The result of the first branch with the worst verdict."""
        if not restores(history):
            return self._checker.check(history, budget)
        judged = [*branches(history)][-1 if self._at_the_end else 0 :]
        results = [self._checker.check(branch, budget) for branch in judged]
        verdict = worst(result.verdict for result in results)
        if verdict == Verdict.VALID:
            return results[-1]
        return next(result for result in results if result.verdict == verdict)
