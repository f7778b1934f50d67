"""Execute a test with episodes as a series of runs, each on a fresh cluster.

A test that passes is one run, unless it stops nodes for good. In a series, one run, the main one,
stands for all: it has the table of all of them, and `latest` points to it.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial

from msgspec.structs import replace

from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.build.build import build_plan
from weaklink.harness.build.plan_builder import BuiltPlan, as_plan
from weaklink.harness.executors.execution import as_run_result
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverStatus
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.episode_table import EpisodeTable, merge_tables
from weaklink.harness.results.logged_errors import merge_logged_errors
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.saved_report import save_test_result
from weaklink.harness.run.series import (
    choose_main_run,
    list_episode_names,
    list_later_episodes,
    plan_next_run,
    plan_one_cluster,
    spread_episodes,
)
from weaklink.harness.run.table_follower import TableCallback, TableFollower
from weaklink.harness.run.timeout import run_timeout

RunFunction = Callable[[Plan | BuiltPlan, RunOptions], RunResult]


def run_test(
    runnable: Plan | BuiltPlan,
    options: RunOptions,
    execute: RunFunction,
    *,
    fail_fast: bool = False,
    jobs: int = 1,
) -> RunResult:
    """Run a plan until each of its episodes has a verdict, and return the result of the main run.

    Args:
        runnable: The plan. Without episodes, it is run once.
        options: How to run it. `on_table` receives the table of the whole test, as it grows.
        execute: Performs one run.
        fail_fast: Whether to end with the first run that neither passes nor is accepted.
        jobs: Over how many clusters at once to spread the episodes.
    """
    if not as_plan(runnable).stops_after_failed_visit:
        return execute(runnable, options)
    built = runnable if isinstance(runnable, BuiltPlan) else build_plan(runnable)
    options = options.with_origin(built.plan)
    started_s = time.monotonic()
    results: list[RunResult] = []
    try:
        if jobs > 1:
            _run_in_parallel(built, options, execute, results, jobs, fail_fast=fail_fast)
        else:
            _run_series(built, options, execute, results.append, fail_fast=fail_fast)
    except KeyboardInterrupt:
        if results:
            _conclude(built.plan, results, time.monotonic() - started_s)
        raise
    return _conclude(built.plan, results, time.monotonic() - started_s)


def _run_series(
    built: BuiltPlan,
    options: RunOptions,
    execute: RunFunction,
    on_result: Callable[[RunResult], None],
    *,
    fail_fast: bool,
) -> None:
    """Run a plan and its continuations, and pass on each result as it arrives."""
    runnable: Plan | BuiltPlan | None = built
    table = EpisodeTable()
    while runnable:
        plan = as_plan(runnable)
        part = plan_one_cluster(plan, built.system)
        later = list_later_episodes(plan, built.system)
        result = execute(
            runnable if part is plan else part, _follow_run(part, table, later, options)
        )
        table = merge_tables([table, result.episode_table], ())
        must_stop = fail_fast and result.exit_code and not result.accepted_reason
        rest = None if must_stop else plan_next_run(plan, built.system, result, table)
        runnable = rest if rest and rest.nemesis else None

        unfinished = tuple(dict.fromkeys((*result.episode_table.unfinished, *later)))
        if rest:
            unfinished = tuple(list_episode_names(rest))
        elif result.error:
            unfinished = tuple(list_episode_names(plan))
        table = replace(table, unfinished=unfinished)
        own_table = replace(result.episode_table, unfinished=unfinished)
        on_result(replace(result, episode_table=own_table))
        if options.on_table and (table.rows or table.findings):
            options.on_table(table)
        if options.retention is Retention.ALL:  # Only a new finding needs a report.
            options = replace(options, retention=Retention.HISTORIES, started=None)


def _follow_run(
    plan: Plan, earlier: EpisodeTable, later: Sequence[str], options: RunOptions
) -> RunOptions:
    """Return the options of one run, whose callbacks publish the table of the whole test.

    `later` are the episodes that have visits on later clusters, even if the run passes.
    """
    options = replace(options, earlier_findings=earlier.findings, on_verdict=None)
    on_test_table = options.on_table
    if on_test_table is None:
        return options

    def publish(table: EpisodeTable) -> None:
        on_test_table(replace(table, unfinished=tuple(dict.fromkeys((*table.unfinished, *later)))))

    follower = TableFollower(plan, earlier, publish)

    def on_status(status: DriverStatus, ops: Sequence[Op]) -> None:
        follower.update(ops)
        if options.on_status:
            options.on_status(status, ops)

    def on_table(table: EpisodeTable) -> None:
        publish(merge_tables([earlier, table], table.unfinished))

    return replace(options, on_status=on_status, on_alarm=follower.report_alarm, on_table=on_table)


def _run_in_parallel(
    built: BuiltPlan,
    options: RunOptions,
    execute: RunFunction,
    results: list[RunResult],
    jobs: int,
    *,
    fail_fast: bool,
) -> None:
    """Run a series for each share of the episodes in a worker, and append their results."""
    from weaklink.harness.executors.process_pool import poll_unordered

    shares = spread_episodes(built.plan, built.system, jobs)
    tables = [EpisodeTable(unfinished=tuple(list_episode_names(share))) for share in shares]
    publish: TableCallback = options.on_table or (lambda table: None)
    names = list_episode_names(built.plan)

    def on_progress(share: Plan, news: EpisodeTable | RunResult) -> None:
        if isinstance(news, RunResult):
            results.append(news)
            return
        tables[shares.index(share)] = news
        unfinished = {name for table in tables for name in table.unfinished}
        publish(merge_tables(tables, sorted(unfinished, key=names.index)))

    detached = replace(options, on_status=None, on_verdict=None, on_table=None)
    run_share = partial(_run_share, detached, execute, fail_fast)
    with closing(poll_unordered(run_share, shares, jobs, run_timeout, on_progress)) as endings:
        for _, share, error in filter(None, endings):
            if error:
                results.append(as_run_result(error, share, options.command))
            if fail_fast and any(result.exit_code for result in results):
                return


def _run_share(options: RunOptions, execute: RunFunction, fail_fast: bool, plan: Plan) -> None:
    """Run a series in a worker, and send its tables and results to the parent."""
    from weaklink.harness.executors.process_pool import send_progress

    options = replace(options, on_table=send_progress)
    _run_series(build_plan(plan), options, execute, send_progress, fail_fast=fail_fast)


def _conclude(plan: Plan, results: Sequence[RunResult], duration_s: float) -> RunResult:
    """Return the result of the main run with the table of all runs, and save it that way."""
    names = list_episode_names(plan)
    in_order = sorted(results, key=lambda result: _find_position(names, result))
    main = choose_main_run(in_order)
    if len(results) == 1 and list_episode_names(plan) == _list_covered(main.episode_table):
        return main

    tables = [result.episode_table for result in in_order]
    table = merge_tables(tables, _list_unfinished(names, tables))
    rows = sorted(table.rows, key=lambda row: names.index(row.name))
    table = replace(table, rows=tuple(rows), duration_s=round(duration_s, 3))
    others = [result for result in in_order if result is not main]
    errors = [
        RunNote(NoteCode.OTHER_RUN_FAILED, f"another cluster had an error: {result.summary}")
        for result in others
        if result.error
    ]
    # It may explain a finding of a later run.
    missing_files = [
        note for result in others for note in result.notes if note.code == NoteCode.NO_STORED_FILES
    ]
    notes = tuple(dict.fromkeys((*main.notes, *missing_files, *errors)))
    logged = merge_logged_errors(error for result in in_order for error in result.logged_errors)
    main = replace(main, episode_table=table, notes=notes, logged_errors=logged)
    if not main.error:
        main = save_test_result(main, others)
    return main


def _find_position(names: Sequence[str], result: RunResult) -> int:
    """Return the position of the episode with which a run ended."""
    last = result.last_visit
    return names.index(last.header.name) if last and last.header.name in names else 0


def _list_covered(table: EpisodeTable) -> list[str]:
    return list(dict.fromkeys((*(row.name for row in table.rows), *table.unfinished)))


def _list_unfinished(names: Sequence[str], tables: Sequence[EpisodeTable]) -> list[str]:
    """Return the episodes that no run has begun, or that the last run to begin them left open."""
    is_open = dict.fromkeys(names, True)
    for table in tables:
        for row in table.rows:
            is_open[row.name] = row.name in table.unfinished
    return [name for name in names if is_open[name]]
