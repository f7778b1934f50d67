"""The standard tests with which a live `fuzz` begins, and the gaps that they may leave."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from weaklink.checker.proof.gaps import Gap, GapCode, mark_accepted
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.text import join_truncated
from weaklink.harness.build.plan_loader import may_declare_guarantees
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.search.random_plans import generate_standard_plan

_TIME_REMEDY = "Increase --max-time, or omit it: the default time begins after the standard test."
_Problem = tuple[str, str]  # What a test lacks, and the remedy.


class StandardTests:
    """The standard tests of a search.

    Each live base plan gets one. The guarantees of an adapter share one for each workload, because
    a workload decides what the test can see. Those of a built-in database share a single one, on
    the most nodes: a released database rarely has ordinary bugs, and five tests would take longer
    than the search. The seeds decide which workload it has.

    Args:
        base_plans: The base plans of the search.
        seeds: A seed for each base plan that must run, by its index.

    Attributes:
        plans: The plans of the tests, by their seeds.
    """

    def __init__(self, base_plans: Sequence[Plan], seeds: Mapping[int, int]) -> None:
        self.plans: dict[int, Plan] = {}
        self._problems: dict[int, _Problem | None] = {}  # Of the tests that have run.
        covered = set()
        for index in sorted(seeds, key=lambda index: _rank(base_plans[index])):
            base = base_plans[index]
            seed = seeds[index]
            is_adapter = is_import_path(base.system.name)
            subject = (base.path, base.workload.name if is_adapter else "")
            if subject in covered and may_declare_guarantees(str(base.path)):
                continue
            if plan := generate_standard_plan(base_plans, seed):
                self.plans[seed] = plan
                covered.add(subject)

    def add(self, plan: Plan, result: RunResult) -> None:
        """Note the result of one of the tests."""
        self._problems[plan.seed] = _describe_problem(result)

    def find_gaps(self) -> Iterator[Gap]:
        """Yield a gap for each test that neither passed as a whole, nor failed."""
        for seed, plan in self.plans.items():
            if problem := self._problems.get(seed, ("did not run", _TIME_REMEDY)):
                text, remedy = problem
                message = f"the standard test of {plan.name} {text}"
                gap = Gap(GapCode.STANDARD_TEST_INCOMPLETE, message, remedy)
                yield from mark_accepted([gap], plan.accept_gaps)


def _rank(base: Plan) -> tuple[int, bool]:
    """Prefer many nodes, and then a workload whose episodes wait for no lease or quiet period."""
    return -base.nodes, ResolvedPlan(base).workload.needs_final_reads


def _describe_problem(result: RunResult) -> _Problem | None:
    """Return what a test lacks, if anything. Only a new failure may end it early."""
    if result.exit_code == EXIT_UNKNOWN:
        remedy = result.remedy or "Resolve the unknown verdict of this run:"
        return f"was unknown: {result.summary}", f"{remedy}\n{result.reproduce}"
    unfinished = result.episode_table.unfinished
    if unfinished and (result.exit_code == EXIT_OK or result.accepted_reason):
        return f"did not finish these episodes: {join_truncated(unfinished)}", _TIME_REMEDY
    return None
