"""The gaps that the standard tests may leave, with which a live `fuzz` begins."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaklink.checker.proof.gaps import Gap, GapCode, mark_accepted
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.text import join_truncated
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult

_TIME_REMEDY = "Increase --max-time. Without that option, the standard test runs to its end."
_Problem = tuple[str, str]  # What a test lacks, and the remedy.


class StandardTests:
    """The results of the standard tests of a search, which have these `plans`."""

    def __init__(self, plans: Sequence[Plan]) -> None:
        self._plans = plans
        self._problems: dict[int, _Problem | None] = {}  # Of the tests that have run, by seed.

    def add(self, plan: Plan, result: RunResult) -> None:
        """Note the result of one of the tests."""
        self._problems[plan.seed] = _describe_problem(result)

    def find_gaps(self) -> Iterator[Gap]:
        """Yield a gap for each test that neither passed as a whole, nor failed."""
        for plan in self._plans:
            if problem := self._problems.get(plan.seed, ("did not run", _TIME_REMEDY)):
                text, remedy = problem
                message = f"the standard test of {plan.name} {text}"
                gap = Gap(GapCode.STANDARD_TEST_INCOMPLETE, message, remedy)
                yield from mark_accepted([gap], plan.accept_gaps)


def _describe_problem(result: RunResult) -> _Problem | None:
    """Return what a test lacks, if anything. Only a new failure may end it early."""
    if result.exit_code == EXIT_UNKNOWN:
        remedy = result.remedy or "Resolve the unknown verdict of this run:"
        return f"was unknown: {result.summary}", f"{remedy}\n{result.reproduce}"
    unfinished = result.episode_table.unfinished
    if unfinished and (result.exit_code == EXIT_OK or result.accepted_reason):
        return f"did not finish these episodes: {join_truncated(unfinished)}", _TIME_REMEDY
    return None
