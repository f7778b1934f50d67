"""Run the shrinker's candidates, and decide whether each reproduces the failure."""

from __future__ import annotations

import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NoReturn

from msgspec.json import decode
from msgspec.structs import replace

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build import build
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.outcomes import Expectations
from weaklink.harness.results.run_directory import CHOICES_FILE
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.signature import FailureSignature
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.failing_run import FailingRun, make_failing_run
from weaklink.harness.search.target_failure import list_unexpected_signatures

# Shrinking ends if this many trials cannot start, and none could. One may be a candidate's fault.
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
    """Runs plans, and looks for one failure in them.

    Args:
        signature: The failure.
        expect: The expectations under which it is one. Those of the plans are ignored.
        original: The plan of the run that is being shrunk.
        timeout_s: The limit on the wall-clock time of a simulated run that is as long as that one.
        accepted_failures: As in `RunOptions`.

    Attributes:
        run_count: The number of runs so far.
    """

    def __init__(
        self,
        signature: FailureSignature,
        expect: Expectations,
        original: Plan,
        *,
        timeout_s: float,
        accepted_failures: Mapping[str, str] = {},
    ) -> None:
        self._signature = signature
        self._expect = expect
        self._original = original
        self._timeout_s = timeout_s
        self._failed_starts = 0
        self._has_finished_run = False
        self.run_count = 0
        self.accepted_failures = accepted_failures

    def run_once(self, plan: Plan) -> FailingRun | None:
        """Run a plan without saving files. Return None unless it shows the failure being shrunk.

        Raises:
            InfrastructureError: If this machine seems unable to run any candidate, for example
                because the program under test is missing.
        """
        self.run_count += 1
        captured: list[tuple[History, Mapping[str, CheckResult]]] = []
        timeout_s = self._timeout_s * max(1, plan.time_limit / self._original.time_limit)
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
        """Return whether the run `outcome` shows the failure that is being shrunk."""
        return self._signature in list_unexpected_signatures(outcome.results, self._expect)


def record_schedule_choices(plan: Plan) -> dict[str, int]:
    """Run a simulated plan, and return the random delays and thread switches that it chose.

    The result has the format of the driver option `schedule_choices`, which replays them.
    """
    test = build.assemble_test(plan)
    with ScratchDirectory() as scratch_dir:
        interpreter = Interpreter(test.generator, plan.concurrency, lambda op: None)
        test.driver.drive(
            replace(test.driver_config, directory=scratch_dir), interpreter, lambda status: None
        )
        return decode((scratch_dir / CHOICES_FILE).read_bytes(), type=dict[str, int])
