"""Run several checkers on one history: first all the verdicts, and then the explanations."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from weaklink.checker.base.budget import (
    DEFAULT_TIME_LIMIT,
    TimeBudget,
    default_budget,
    with_limit_hint,
)
from weaklink.checker.base.limited_check import (
    describe_crash,
    describe_omissions,
    explain_verdict,
    reach_verdict,
)
from weaklink.checker.interface import Checker, CheckResult, CheckStages, iter_check_stages
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.history.history import History
from weaklink.nemesis.recorded.absent_nodes import omit_unrestored_replicas

LIMIT_HINTS = (
    "use `weaklink check RUN` with a longer --timeout",
    "use `weaklink check RUN --model MODEL` with a larger --memory-limit",
)


class CheckSuite:
    """The checks of one history. Creating a suite runs each checker up to its verdict.

    A checker that raises an exception before its verdict gives an unknown result.

    Args:
        checkers: The checkers, by name.
        history: The history to check. `omit_unrestored_replicas` is applied to it.
        shared_budget: The limits for all checkers together. None gives each its own.
        time_limit: The CPU time limit of each checker that has its own limits.

    Attributes:
        results: The result of each checker so far, by name.
    """

    def __init__(
        self,
        checkers: Mapping[str, Checker],
        history: History,
        shared_budget: TimeBudget | None = None,
        time_limit: Nanos = DEFAULT_TIME_LIMIT,
    ) -> None:
        self.results: dict[str, CheckResult] = {}
        self._shared_budget = shared_budget
        self._suspended: dict[str, tuple[CheckStages, TimeBudget, Nanos]] = {}
        history = omit_unrestored_replicas(history)
        for name, checker in checkers.items():
            budget = shared_budget or default_budget(time_limit)
            stages = iter_check_stages(checker, history, budget)
            try:
                self.results[name] = reach_verdict(stages, budget)
            except Exception as error:  # A checker's crash must not hide the other results.
                self.results[name] = CheckResult.unknown(describe_crash(error))
            self._suspended[name] = stages, budget, budget.spent

    def explain(self, *, findings_only: bool = False) -> dict[str, CheckResult]:
        """Finish the checks, and return their results by name. See `explain_verdict`."""
        for name, (stages, budget, spent) in self._suspended.items():
            if budget is not self._shared_budget:
                budget.charge(spent - budget.spent)  # The other checkers ran in the meantime.
            result = explain_verdict(
                self.results[name], stages, budget, findings_only=findings_only
            )
            self.results[name] = with_limit_hint(result, *LIMIT_HINTS)
        self._suspended = {}
        return self.results


def note_omissions(results: Mapping[str, CheckResult]) -> Iterator[RunNote]:
    """Yield a note for each check whose explanation was cut short."""
    for name, result in results.items():
        if text := describe_omissions(result, *LIMIT_HINTS):
            yield RunNote(NoteCode.DETAILS_OMITTED, f"{name}: {text}")
