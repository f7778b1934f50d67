"""`weaklink mutate`: inject anomalies into runs to test whether a plan detects them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing

from weaklink.harness.cli.progress import show_count_progress
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.mutation import MUTATIONS
from weaklink.harness.runner.executors.execution import ExecutorConfig
from weaklink.harness.runner.plans.plan_loader import PlanOverrides
from weaklink.harness.search.events import SearchEvent, run_search
from weaklink.harness.search.mutate import (
    TRIAL_RUNS,
    BaselinesFinished,
    MutationProgress,
    MutationTested,
    MutationTestStarted,
    mutation_search,
)

SLOW_WARNING_S = 120.0  # Warn if the estimated duration is longer.


def run_mutation_tests(
    names: Sequence[str],
    overrides: PlanOverrides,
    *,
    runs_per_mutation: int,
    executor: ExecutorConfig,
) -> int:
    """Print which injected anomalies each plan detects, and return the exit code."""
    search = mutation_search(
        names, overrides, runs_per_mutation=runs_per_mutation, executor=executor
    )
    with closing(_MutationPrinter(runs_per_mutation)) as printer:
        return run_search(search, printer.print_event)


class _MutationPrinter:
    def __init__(self, runs_per_mutation: int) -> None:
        self._runs_per_mutation = runs_per_mutation
        self._progress = show_count_progress("baseline", "runs done")

    def print_event(self, event: SearchEvent) -> None:
        if isinstance(event, MutationProgress) and event.done:
            self._progress.update(event.done, event.total)
            return
        self._progress.pause()
        match event:
            case MutationTestStarted(plan):
                echo(f"{plan.name}: does the plan detect one injected anomaly per run?")
            case MutationProgress(mutation):
                self._progress = show_count_progress(mutation or "baseline", "runs done")
            case BaselinesFinished():
                self._print_baselines(event)
            case MutationTested(mutation, text, details):
                width = max(len(kind.description) for kind in MUTATIONS.values())
                echo(f"  {MUTATIONS[mutation].description:<{width}}  {text}")
                for line in details:
                    echo(f"    {line}")

    def _print_baselines(self, event: BaselinesFinished) -> None:
        if event.skipped_seeds:
            skipped = pluralize(event.skipped_seeds, "seed")
            echo(f"  (skipped {skipped} that failed without a mutation: {event.failure})")
        if event.estimate_s > SLOW_WARNING_S:
            text = f"this will take about {event.estimate_s / 60:.0f} minutes"
            if self._runs_per_mutation > TRIAL_RUNS:
                text += f"; --runs-per-mutation {TRIAL_RUNS} is quicker"
            echo_progress(text, err=True)

    def close(self) -> None:
        self._progress.pause()
