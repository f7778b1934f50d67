"""Execute one run of a plan: build, drive, check, replay a failure, and report.

Every command that runs a plan arrives at `run_plan`, so this is the place to start reading.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from datetime import datetime

from msgspec.structs import replace

from weaklink.checker.interface import CheckResult
from weaklink.harness.base.exit_codes import EXIT_FAILED
from weaklink.harness.build.build import RunnableTest, build_plan
from weaklink.harness.build.plan_builder import BuiltPlan, as_plan
from weaklink.harness.check.accepted_failures import put_new_finding_first, select_covering_reasons
from weaklink.harness.check.failure_circumstances import find_circumstances
from weaklink.harness.check.finished_run import FinishedRun
from weaklink.harness.check.run_checks import start_checks
from weaklink.harness.check.stored_files import find_file_kinds
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverStatus, StatusCallback
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.outcomes import compare_all_with_expected
from weaklink.harness.results.replay_result import ReplayResult, ReplayStatus
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.build_identity import identify_build
from weaklink.harness.run.driving import RunStart, build_test, enable_capture, run_and_record
from weaklink.harness.run.failure_replay import replay_failure
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.saving import RunSaver
from weaklink.harness.run.summary import build_run_result, measure_time_use, summarize_verdicts

_DEFAULT_OPTIONS = RunOptions()


def run_plan(runnable: Plan | BuiltPlan, options: RunOptions = _DEFAULT_OPTIONS) -> RunResult:
    """Run a plan once, check its history, and save the run as `options` say.

    Raises:
        InfrastructureError: If the cluster cannot be started.
        KeyboardInterrupt: After the history so far has been saved.
    """
    start = RunStart(options.started or datetime.now().astimezone(), time.monotonic())
    if isinstance(runnable, Plan) and runnable.has_standard_test:
        runnable = build_plan(runnable)  # The saved plan must list the episodes.
    plan = as_plan(runnable)
    options = options.with_origin(plan)
    saver = RunSaver(plan, options, start.date)

    with ExitStack() as cleanup:
        # 1. Build the driver, the generator of operations and faults, and the checkers.
        test = build_test(runnable, options.hook)
        build = identify_build(plan, test)
        saver.open_before_run(test.capabilities)
        if saver.directory and options.retention is not Retention.NONE:
            test = enable_capture(test, cleanup)

        # 2. Drive the system through the workload and the faults, and record the history.
        run = run_and_record(plan, test, saver.directory, _follow_run(test, options))

        # 3. Check the history, and compare the verdicts with what the plan expects.
        driven_s = start.elapsed_s()
        check_results = _check_history(run, options, start)
        result = build_run_result(run, check_results, options, start)
        result = replace(result, build=build, time_use=measure_time_use(run, start, driven_s))
        if saver.directory:
            kinds = find_file_kinds(
                plan, test.driver_config.system, run.history, saver.directory.path
            )
            result = replace(result, file_kinds=kinds)
        result = saver.locate_findings(saver.open_after_run(run, result))
        saver.save_load(result.episode_table.load)
        if options.on_table and result.episode_table:
            options.on_table(result.episode_table)

        # 4. Record the messages. If a simulated run failed, find out whether its seed reproduces
        # the failure. The replay that recorded it has usually shown that.
        notes, was_repeated = saver.record(run, check_results, result)
        if _should_replay(plan, options, result):
            replay = ReplayResult(ReplayStatus.IDENTICAL)
            if not was_repeated:
                saver.save_provisional(result)
                replay = replay_failure(run, result, start)
            result = replace(result, replay=replay, notes=(*replay.to_notes(), *result.notes))
            if replay.differs:  # That explains any problem with the recording.
                notes = []
        result = replace(result, notes=(*result.notes, *notes))

        # 5. Write the report and the results.
        return saver.finish(run, check_results, result)


def _follow_run(test: RunnableTest, options: RunOptions) -> StatusCallback | None:
    """Return the callback for the run's progress, which also passes on its first violation."""
    online = test.online_checks
    on_alarm = options.on_alarm
    if online is None or on_alarm is None:
        return options.on_status
    is_reported = False

    def on_status(status: DriverStatus, ops: Sequence[Op]) -> None:
        nonlocal is_reported
        if options.on_status:
            options.on_status(status, ops)
        online.is_checking()  # No event may come for a while, as when a node starts slowly.
        if online.alarm and not is_reported:
            is_reported = True
            on_alarm(online.alarm)

    return on_status


def _check_history(
    run: FinishedRun, options: RunOptions, start: RunStart
) -> dict[str, CheckResult]:
    """Return the result of each check by name.

    The verdicts are announced first, because explaining an anomaly can take much longer.
    """
    suite, other_results = start_checks(run)
    if run.plan.expects_findings:
        suite.explain(findings_only=options.findings_only)
    if options.on_verdict:
        options.on_verdict(summarize_verdicts(run, suite.results | other_results, start))

    explained = suite.explain(findings_only=options.findings_only) | other_results
    reasons = options.accepted_failures
    if options.accepted_episodes:
        outcomes = compare_all_with_expected(explained, run.plan)
        circumstances = find_circumstances(run.plan, run.history, explained, outcomes)
        reasons = select_covering_reasons(reasons, options.accepted_episodes, circumstances)
    check_results = {
        name: put_new_finding_first(run.plan, name, result, reasons)
        for name, result in explained.items()
    }
    if options.on_checked:
        options.on_checked(run.history, check_results)
    return check_results


def _should_replay(plan: Plan, options: RunOptions, result: RunResult) -> bool:
    if not (options.replay_failure and plan.driver.is_simulated):
        return False
    if result.episode_table.only_repeats(options.earlier_findings):
        return False
    known = options.known_accepted if result.accepted_reason else options.known_failures
    return result.exit_code == EXIT_FAILED and result.signature not in known
