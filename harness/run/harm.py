"""Continue a simulated run past a violated rule, to see whether a client would have noticed."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from weaklink.checker.base.budget import LimitExceeded, default_budget, run_within_limits
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness import report
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import describe_exception
from weaklink.harness.build.build import build_plan
from weaklink.harness.check.finished_run import FinishedRun
from weaklink.harness.check.run_checks import start_checks
from weaklink.harness.results.headlines import describe_outcome
from weaklink.harness.results.outcomes import CheckOutcome, compare_all_with_expected
from weaklink.harness.run.driving import build_test, run_and_record
from weaklink.harness.run.timeout import run_timeout

_TIME_FRACTION = 0.1  # Of the worker's time limit.
_HOW_TO_CONTINUE = "To see that, run its plan.yaml with --set driver_options.invariants=false."


def find_harm(
    run_dir: Path, run: FinishedRun, outcomes: Mapping[str, CheckOutcome], *, imports_plugins: bool
) -> str:
    """Run a plan to its end without its rules, and say what the clients saw.

    The graph of their first anomaly is saved in `run_dir`. No problem here affects the verdict.
    """
    for name, outcome in _select_violations(outcomes).items():
        if outcome.anomalies:  # The report has its graph already.
            return (
                f"A client had noticed when the run was stopped: {describe_outcome(name, outcome)}."
            )
    try:
        return run_within_limits(default_budget(), lambda: _continue(run_dir, run, imports_plugins))
    except (Exception, SystemExit, LimitExceeded) as error:
        reason = run.secrets.redact(describe_exception(error).message)
        return f"Unknown, because the run could not be continued: {reason}"


def _continue(run_dir: Path, run: FinishedRun, imports_plugins: bool) -> str:
    plan = replace(run.plan, driver_options={**run.plan.driver_options, "invariants": False})
    deadline = time.monotonic() + _TIME_FRACTION * run_timeout(plan)

    def enforce_deadline(*_: object) -> None:
        if time.monotonic() > deadline:
            raise TimeoutError("it takes too long")

    built = build_plan(plan, imports_plugins=imports_plugins)
    test = build_test(built, run.test.driver_config.hook)
    continued = run_and_record(plan, test, None, enforce_deadline)
    ending = continued.driver_result.violation
    if ending and ending == run.driver_result.violation:  # Such as an invalid effect.
        return "Unknown, because the simulator cannot continue past this violation."
    suite, other_results = start_checks(continued)
    results: dict[str, CheckResult] = suite.explain() | other_results
    outcomes = compare_all_with_expected(results, plan)
    violations = _select_violations(outcomes)
    for name, outcome in violations.items():
        if anomalies := results[name].anomalies:
            report.write_harm_plot(run_dir, continued.history, name, anomalies[0])
            _, end = anomalies[0].window
            seen = f"a client notices by {end / SECOND:.3f} s: {describe_outcome(name, outcome)}"
            return f"If the run continues, {seen}. {_HOW_TO_CONTINUE}"
    for name, outcome in violations.items():
        failure = describe_outcome(name, outcome)
        return f"If the run continues, it fails otherwise: {failure}. {_HOW_TO_CONTINUE}"
    if continued.driver_result.stop_reason:
        return "Unknown, because the run does not finish if it continues."
    unknown = [name for name, outcome in outcomes.items() if outcome.verdict == Verdict.UNKNOWN]
    caveat = f" These checks then had no verdict: {', '.join(unknown)}." if unknown else ""
    return f"No client noticed in this run, even when it continued to its end.{caveat}"


def _select_violations(outcomes: Mapping[str, CheckOutcome]) -> dict[str, CheckOutcome]:
    """Return the violations that the plan does not expect."""
    return {
        name: outcome
        for name, outcome in outcomes.items()
        if outcome.verdict == Verdict.INVALID and outcome.expected != Verdict.INVALID
    }
