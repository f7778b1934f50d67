"""Run the shrinker's candidates, and decide whether each reproduces the failure."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from random import Random
from typing import Any, NoReturn

from msgspec.structs import replace

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.describe import plan_info
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.signature import FailureSignature
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.failing_run import FailingRun, make_failing_run
from weaklink.harness.search.target_failure import list_unexpected_signatures

# How often in a row a live plan must fail again, to replace a plan that was already shrunk.
MIN_LIVE_REPEATS = 2
MAX_LIVE_REPEATS = 4
# How many seeds a candidate gets with the driver `vm`, where any change may alter the schedule.
MIN_GUEST_SEEDS = 2
MAX_GUEST_SEEDS = 5
# Shrinking ends if this many trials cannot start, and none could.
MAX_FAILED_STARTS = 3


class _TrialTimeout(BaseException):
    """A trial timed out. Derived from BaseException so that a run's handlers do not catch it."""


@contextmanager
def _alarm_timeout(timeout_s: float) -> Iterator[None]:
    """Raise _TrialTimeout in the block after `timeout_s` seconds.

    A shrunk plan may never finish; for example, a client with a single node may retry forever.
    """

    def on_alarm(*_: object) -> NoReturn:
        raise _TrialTimeout

    old_handler = signal.signal(signal.SIGALRM, on_alarm)
    # Repeat every second, in case the exception is swallowed.
    old_timer = signal.setitimer(signal.ITIMER_REAL, timeout_s, 1.0)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, old_handler)
        signal.setitimer(signal.ITIMER_REAL, *old_timer)  # The caller's timer, such as a test's.


def locate_failure(
    plan: Plan,
    history: History,
    results: Mapping[str, CheckResult],
    metrics: Mapping[str, Any],
    signature: FailureSignature,
) -> FailingRun:
    """Convert a run's history and check results into the form that the shrinker works with."""
    result = results.get(signature.check)
    stop_time = metrics.get("simulated_end") if signature.check == "invariants" else None
    run = make_failing_run(plan, history, result, stop_time)
    load_codes = (FindingCode.LATENCY_TOO_HIGH, FindingCode.THROUGHPUT_TOO_LOW)
    return replace(run, depends_on_load=signature.code in load_codes)


class TrialRunner:
    """The shrinker's test function: runs candidate plans and looks for the original failure.

    A run that is larger than the original is rejected. This can happen because clients complete
    more operations when a fault is removed.

    `original` is the failing run that is being shrunk. `timeout_s` limits the wall-clock time of
    a trial of its length. A live trial is repeated only while `has_time_left` returns True.
    `saved_expect` is the `expect` with which the shrunk plan will be saved.

    Attributes:
        best: The smallest failing run so far.
        run_count: The number of runs so far.
        accepted_failures: As in `RunOptions`.
    """

    def __init__(
        self,
        signature: FailureSignature,
        original: FailingRun,
        *,
        timeout_s: float,
        saved_expect: Mapping[str, Any] = {},
        accepted_failures: Mapping[str, str] = {},
        has_time_left: Callable[[], bool] = lambda: True,
    ) -> None:
        self._has_time_left = has_time_left
        self._signature = signature
        self._timeout_s = timeout_s
        self._saved_expect = saved_expect
        self._original = self.best = original
        self._required_repeats = MIN_LIVE_REPEATS
        self._failed_starts = 0
        self._has_finished_run = False
        self.run_count = 0
        self.accepted_failures = accepted_failures

    def __call__(self, plan: Plan) -> FailingRun | None:
        """Run a candidate plan, and return the run if it reproduces the failure being shrunk.

        Return None otherwise, or if the run is larger than the original. A live plan must also
        improve on the best one, and fail again.
        """
        run = (
            self._run_skipping_recovery(plan)
            if self._fails_before_recovery()
            else self.run_once(plan)
        )
        if run is None or not self._original.can_shrink_to(run.fault_count, run.op_count):
            return None
        is_live = not plan.driver.is_simulated
        if is_live and (run.size > self.best.size or not self._fails_again(plan)):
            return None
        self.best = min(run, self.best, key=lambda run: run.size)
        return run

    def _fails_again(self, plan: Plan) -> bool:
        """Return whether a live plan that has just failed does so often enough to be kept.

        The original may fail rarely itself, so the first reduction needs only one more failure in
        two runs, if there is time for them. Later ones must fail every time, and more often after
        each fluke. Otherwise, one of many attempts would yield a tiny plan that rarely fails.
        """
        if self.best is self._original:
            return any(not self._has_time_left() or self.run_once(plan) for _ in range(2))
        for _ in range(self._required_repeats):
            if not self._has_time_left():
                return False
            if self.run_once(plan) is None:
                self._required_repeats = min(MAX_LIVE_REPEATS, self._required_repeats + 1)
                return False
        return True

    def _fails_before_recovery(self) -> bool:
        """Return whether the smallest failing run so far fails before its recovery phase.

        The recovery phase follows the plan's time limit, and heals all faults. The result is always
        False for a run that is not simulated.
        """
        best = self.best
        is_early = best.failure_time is not None and best.failure_time <= best.plan.time_limit
        return is_early and plan_info.driver_kind(best.plan) is DriverKind.SIM

    def _run_skipping_recovery(self, plan: Plan) -> FailingRun | None:
        """Run a candidate plan, and return the run if it shows the failure being shrunk.

        Return None if it does not. To save time, the plan first runs without its final recovery
        phase. If the failure appears, the plan runs again in full, because the final reads may have
        caused it only by starting early.
        """
        run = self.run_once(
            replace(plan, recovery_time=0, driver_options={**plan.driver_options, "cooldown": 0})
        )
        return run and self.run_once(plan)

    def run_once(self, plan: Plan) -> FailingRun | None:
        """Run a plan without saving files. Return None unless it shows the failure being shrunk.

        Raises:
            InfrastructureError: If this machine seems unable to run any candidate, for example
                because the program under test is missing.
        """
        self.run_count += 1
        captured: list[tuple[History, Mapping[str, CheckResult]]] = []
        timeout_s = self._timeout_s * max(1, plan.time_limit / self._original.plan.time_limit)
        try:
            is_live = not plan.driver.is_simulated
            with ScratchDirectory() if is_live else _alarm_timeout(timeout_s) as scratch_dir:
                outcome = run_plan(
                    plan,
                    RunOptions(
                        results_dir=scratch_dir,
                        retention=Retention.NONE,
                        findings_only=True,
                        accepted_failures=self.accepted_failures,
                        on_checked=lambda history, results: captured.append((history, results)),
                    ),
                )
        except InfrastructureError:
            self._failed_starts += 1
            if self._failed_starts >= MAX_FAILED_STARTS and not self._has_finished_run:
                raise
            return None
        except (Exception, SystemExit, _TrialTimeout):  # The candidate is discarded.
            return None  # The candidate is invalid, or the system cannot run it.
        self._has_finished_run = True
        if not self.reproduces_failure(outcome):
            return None
        return locate_failure(plan, *captured[0], outcome.metrics, self._signature)

    def reproduces_failure(self, outcome: RunResult) -> bool:
        """Return whether the run `outcome` shows the failure that is being shrunk.

        Verdicts are compared with the expectations of the original plan. The expectations of the
        run's own plan are ignored.
        """
        return self._signature in list_unexpected_signatures(
            outcome.results, self._original.plan.expect
        )


class EpisodeTrialRunner(TrialRunner):
    """The shrinker's test function for live episodes, whose candidates get ever fewer of them."""

    def __call__(self, plan: Plan) -> FailingRun | None:
        """Run a candidate once, and keep it as the best if it fails."""
        run = self.run_once(plan)
        self.best = run or self.best
        return run


class GuestTrialRunner(TrialRunner):
    """The shrinker's test function for the driver `vm`.

    A plan that has failed once always does, so no trial is repeated. But a candidate may have
    another schedule than the run that it was derived from, so it gets several seeds.
    """

    _seed_count = MIN_GUEST_SEEDS

    def __call__(self, plan: Plan) -> FailingRun | None:
        """Run a candidate with its own seed and then with others, and return the first failure."""
        # The guest reads the whole plan, so the trial must have the very text that is saved.
        plan = replace(plan, expect=self._saved_expect)
        rng = Random(self.run_count)
        for attempt in range(1, self._seed_count + 1):
            run = self.run_once(plan)
            if run and self._original.can_shrink_to(run.fault_count, run.op_count):
                if attempt == self._seed_count:  # This failure may be too rare for so few seeds.
                    self._seed_count = min(MAX_GUEST_SEEDS, self._seed_count + 1)
                self.best = min(run, self.best, key=lambda run: run.size)
                return run
            if not self._has_time_left():
                break
            plan = replace(plan, seed=plan.seed + rng.randrange(1, 1000))
        return None
