"""Keep the verdict of a checkpoint that gave up waiting for an acknowledged update.

A *checkpoint* is the reads that follow an episode. Some checkers demand that such reads be complete
only if they end the history. Later requests may repair the damage, or make it look like a lag, and
would move the anomaly out of the episode that caused it. So a checkpoint that ends with something
missing leaves a mark, and the history up to each mark is checked too.
"""

from __future__ import annotations

from weaklink.checker.interface import (
    CheckBudget,
    Checker,
    CheckStages,
    StagedChecker,
    Verdict,
    iter_check_stages,
)
from weaklink.harness.history.history import History

INCOMPLETE_CHECKPOINT_F = "incomplete-checkpoint"  # The `f` of the observation that is the mark.


class CheckpointChecker(StagedChecker):
    """Runs a checker on the history up to each incomplete checkpoint, and then on all of it."""

    def __init__(self, checker: Checker) -> None:
        self.name = checker.name
        self._checker = checker

    def check_in_stages(self, history: History, budget: CheckBudget) -> CheckStages:
        """Yield the stages of the shortest invalid part, or else those of the whole history."""
        for mark in history.observations(INCOMPLETE_CHECKPOINT_F):
            prefix = History(history.ops[: mark.index], line_numbers=history.line_numbers)
            stages = iter_check_stages(self._checker, prefix, budget)
            result = next(stages)
            if result.verdict == Verdict.INVALID:
                yield result
                yield from stages
                return
        yield from iter_check_stages(self._checker, history, budget)
