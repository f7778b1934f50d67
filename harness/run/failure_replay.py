"""Repeat a failed simulated run at once, to tell the user whether its seed reproduces it."""

from __future__ import annotations

from weaklink.harness.base.errors import describe_exception
from weaklink.harness.base.run_notes import find_nondeterminism_codes
from weaklink.harness.build.driver_providers import DRIVER_PROVIDERS
from weaklink.harness.check.finished_run import FinishedRun
from weaklink.harness.check.run_checks import start_checks
from weaklink.harness.history.history import encode_jsonl_line
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.results.outcomes import compare_all_with_expected, failure_signatures
from weaklink.harness.results.replay_result import (
    HistoryDifference,
    ReplayResult,
    ReplayStatus,
    find_first_difference,
)
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.driving import RunStart, build_test, run_and_record
from weaklink.harness.run.timeout import run_timeout

# A replay is abandoned at this fraction of the worker's time limit, to leave time for the report.
_REPLAY_DEADLINE_FRACTION = 0.75


def replay_failure(run: FinishedRun, outcome: RunResult, start: RunStart) -> ReplayResult:
    """Repeat a failed simulated run without saving it, and compare the two.

    The replay is abandoned before the worker's time limit, which counts from `start`. No problem
    with the replay affects the verdict.
    """
    time_limit_s = _REPLAY_DEADLINE_FRACTION * run_timeout(run.plan)

    def enforce_deadline(*_: object) -> None:
        if start.elapsed_s() > time_limit_s:
            raise TimeoutError("the time limit for the run and its replay was reached")

    causes = find_nondeterminism_codes(outcome.notes)
    if provider := DRIVER_PROVIDERS.get(run.test.driver.kind):
        provider.prepare_replay(causes)
    try:
        enforce_deadline()
        test = build_test(run.plan, run.test.driver_config.hook)
        replay = run_and_record(run.plan, test, None, enforce_deadline)
    except (Exception, SystemExit) as error:  # A user-defined system may call sys.exit().
        message = SecretRedactor(run.plan).redact(describe_exception(error).message)
        return ReplayResult(ReplayStatus.INCOMPLETE, likely_causes=causes, error=message)

    if is_identical(run, replay):
        return ReplayResult(ReplayStatus.IDENTICAL)

    difference = _find_difference(run, replay)
    suite, other_results = start_checks(replay)
    results = compare_all_with_expected(suite.explain(findings_only=True) | other_results, run.plan)
    if failure_signatures(outcome.results)[0] not in failure_signatures(results):
        return ReplayResult(ReplayStatus.NOT_REPRODUCED, difference, causes)
    if difference is None:
        return ReplayResult(ReplayStatus.IDENTICAL)
    return ReplayResult(ReplayStatus.SAME_FAILURE, difference, causes)


def is_identical(run: FinishedRun, replay: FinishedRun) -> bool:
    """Return whether the checkers would have the same input from a replay as from its run."""
    has_same_ending = _summarize_ending(run) == _summarize_ending(replay)
    return has_same_ending and _find_difference(run, replay) is None


def _find_difference(run: FinishedRun, replay: FinishedRun) -> HistoryDifference | None:
    return find_first_difference(
        map(encode_jsonl_line, run.history.ops), map(encode_jsonl_line, replay.history.ops)
    )


def _summarize_ending(run: FinishedRun) -> tuple[object, ...]:
    """Return a tuple that describes how a run ended, for comparison with its replay.

    The tuple has whether the run was complete, the nodes' final states, and the driver's errors.
    Verdicts depend on these as well as on the history.
    """
    result = run.driver_result
    errors = result.violation, result.node_failures, result.infrastructure_errors
    return run.is_complete, result.node_states, errors
