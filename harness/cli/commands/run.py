"""`weaklink run` and `weaklink replay`: plans are run, and each run's verdict is said."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos, typed
from weaklink.harness.base.errors import UserError, nearest
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_WRONG, worst_across, worst_within
from weaklink.harness.cli import summary
from weaklink.harness.cli.execution import HERE, Hands, attempt, outcome_of
from weaklink.harness.cli.legacy_results import convert_signatures, has_same_components
from weaklink.harness.cli.progress import counted, progress
from weaklink.harness.cli.terminal import say, say_json
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.system import everyone
from weaklink.harness.history.comparison import comparable_events
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report import junit
from weaklink.harness.runner import plan_loader
from weaklink.harness.runner.build import load_saved_plan
from weaklink.harness.runner.built_plan import BuiltPlan, as_plan
from weaklink.harness.runner.isolation import patience, with_rights
from weaklink.harness.runner.plan_info import driver_kind, system_of
from weaklink.harness.runner.plan_loader import Flags
from weaklink.harness.runner.repro_command import program, replay_command, run_command
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.run_directory import HISTORY, contents
from weaklink.harness.store.run_result import Judged, RunResult


def run(
    names: Sequence[str],
    flags: Flags,
    *,
    json: bool,
    report: Path | None,
    hands: Hands = HERE,
) -> int:
    """Run every plan `test_count` times, with seeds from the plan's own upwards; the exit code.

    Of many runs of one plan only those that fail are drawn: drawing takes longer than a simulated
    run, and `weaklink report` draws any of them later.
    `report` is the file of the JUnit XML. What is done when the user stops it is still reported.
    """
    outcomes: list[RunResult] = []
    built = plan_loader.build_all(names, flags)
    plans = [it.plan for it in built]
    if report is not None:
        junit.write(report, [])  # what cannot be written is said now, not when all is over
    convert_signatures(flags.results, partial(has_same_components, others=plans))
    # The first run of each plan uses the components that were built to validate it.
    runs: list[Plan | BuiltPlan] = [
        replace(it.plan, seed=it.plan.seed + n) if n else it
        for it in built
        for n in range(it.plan.test_count)
    ]
    runs = list(hands.share(runs))
    work = [as_plan(it) for it in runs]
    if not work:
        say("no run is in this share of the work", err=True)
    jobs = min(len(work), hands.at_a_time(plans))
    try:
        if jobs > 1 or hands.cluster:
            ended: dict[int, RunResult] = {}
            with counted("all", "runs done") as shown:
                do = partial(_quietly, flags)
                try:
                    for place, plan, outcome in hands.carry_out(do, work, jobs, patience):
                        ended[place] = outcome_of(outcome, plan, run_command(plan, flags))
                        while len(outcomes) in ended:  # they are said in their order
                            shown.pause()
                            _say(ended[len(outcomes)], work[len(outcomes)], json=json)
                            outcomes.append(ended[len(outcomes)])
                        shown.update(len(ended), len(work))
                finally:  # where it was stopped, some have ended before their turn
                    for place in sorted(ended)[len(outcomes) :]:
                        _say(ended[place], work[place], json=json)
                        outcomes.append(ended[place])
        else:
            outcomes.extend(one(it, flags, json=json) for it in runs)
    finally:
        finish(outcomes, flags.results, report)
    if not json and len(outcomes) > 1:
        unseen = summary.never_seen(*(outcome.reached for outcome in outcomes))
        summary.say_all(outcomes, [*_failures(outcomes), *unseen])
    return worst_across([outcome.exit for outcome in outcomes])


def one(
    runnable: Plan | BuiltPlan, flags: Flags, *, json: bool, command: str | None = None
) -> RunResult:
    """Run a plan once and print its outcome."""
    outcome = with_rights(partial(_showing, flags, command), runnable)
    _say(outcome, as_plan(runnable), json=json)
    return outcome


def _showing(flags: Flags, command: str | None, runnable: Plan | BuiltPlan) -> RunResult:
    """Run a plan once, and show how it goes."""
    plan = as_plan(runnable)
    with progress(plan, f"{plan.name} (seed {plan.seed})") as shown:
        return _quietly(flags, runnable, command, shown.update)


def _quietly(
    flags: Flags,
    runnable: Plan | BuiltPlan,
    command: str | None = None,
    on_status: Callable[..., None] | None = None,
) -> RunResult:
    """Run a plan once, and print nothing."""
    plan = as_plan(runnable)
    return attempt(
        runnable,
        RunOptions(
            results=flags.results,
            command=command or run_command(plan, flags),
            retention=Retention.ALL if plan.test_count == 1 else Retention.HISTORIES,
            on_status=on_status,
        ),
    )


def _say(outcome: RunResult, plan: Plan, *, json: bool) -> None:
    if json:
        error = {"error": asdict(outcome.error)} if outcome.error else {}
        say_json(plain(plan, outcome.driver, outcome.folder, outcome.results, outcome.exit) | error)
    else:
        summary.say_run(outcome, plan)


def finish(
    outcomes: Sequence[RunResult],
    results: Path,
    report: Path | None,
    excused: Collection[int] = (),
) -> None:
    """Write the JUnit file, in which runs of `excused` exit codes do not fail, and
    results/index.html."""
    if report is not None:
        junit.write(report, outcomes, excused)
    if outcomes:
        write_index(results)


def write_index(results: Path) -> None:
    """Write results/index.html; a page that cannot be drawn is no reason to fail."""
    from weaklink.harness import report

    try:
        report.index(results, program())
    except Exception as error:
        say(f"{results}/index.html could not be written: {error}", err=True)


def replay(name: str, results: Path | None, node: str = "", at: str = "0s") -> int:
    """Run a kept run again, once, from its plan.yaml. In the simulator the history must be the
    same, byte for byte; where it is not, the exit code is at least 1. Where a `node` is given,
    somebody looks at its program at this moment of the run."""
    folder = plan_loader.run_folder(name, results or Path("results"))
    plan = load_saved_plan(folder / "plan.yaml", ["test_count=1"]).plan
    if node:
        plan = replace(plan, debug=_to_debug(plan, node, at))
    flags = Flags(results=results or plan_loader.results_of(folder))
    convert_signatures(flags.results, partial(has_same_components, others=[plan]))
    command = replay_command(folder, plan)
    outcome = one(plan, flags, json=False, command=command)
    finish([outcome], flags.results, None)
    same = _compare(folder, outcome) if plan.driver.deterministic else EXIT_OK
    return worst_within([outcome.exit, same])


def _to_debug(plan: Plan, node: str, at: str) -> tuple[str, Nanos]:
    """Which node is stopped, and when. Raises UserError where that cannot be done."""
    if not plan.driver.deterministic:
        raise UserError("--debug: this run is live, and only simulated ones can be stopped")
    if not driver_kind(plan).capabilities.supports_debugger:
        raise UserError(f"--debug: {plan.system.name} has no processes: only programs are stopped")
    nodes = everyone(system_of(plan))
    if node not in nodes:
        raise UserError(f"--debug: no node is called {node!r}; {nearest(node, list(nodes))}")
    if not sys.stdin.isatty():
        raise UserError("--debug: this is no terminal, so nobody could look")
    try:
        return node, typed(at)
    except ValueError as error:
        raise UserError(f"--at: {error}") from None


def _compare(folder: Path, outcome: RunResult) -> int:
    """Say whether the replayed history is the recorded one; 0 if it is, or cannot be known."""
    old = folder / HISTORY
    if outcome.folder is None or not old.is_file():
        say(f"{folder} keeps no {HISTORY}: nothing to compare with")
        return EXIT_OK
    recorded, again = contents(old), contents(outcome.folder / HISTORY)
    if recorded == again:
        lines = recorded.count(b"\n")
        say(f"the same history, byte for byte ({lines:,} lines)")
        return EXIT_OK
    old_events, new_events = comparable_events(recorded), comparable_events(again)
    if old_events == new_events:
        say(f"the same history ({len(old_events):,} lines), except for how events are described")
        return EXIT_OK
    where = _first_difference(old_events, new_events)
    say(
        f"NOT the same history: it differs from line {where} on "
        f"({old}, {outcome.folder / HISTORY}). Is this the code that recorded it?"
    )
    return EXIT_WRONG


def _first_difference(a: Sequence[bytes], b: Sequence[bytes]) -> int:
    pairs = enumerate(zip(a, b, strict=False), 1)
    return next((i for i, (x, y) in pairs if x != y), min(len(a), len(b)) + 1)


def _failures(outcomes: Sequence[RunResult]) -> list[str]:
    """A line for each run that did not come out as expected, with the command again."""
    failed = [outcome for outcome in outcomes if outcome.exit]
    return [
        f"{summary.count([run.exit])}: {run.plan}, seed {run.seed}: {run.command}" for run in failed
    ]


def plain(
    plan: Plan, driver: DriverKind, folder: Path | None, results: Mapping[str, Judged], code: int
) -> dict[str, Any]:
    """A run as `--json` prints it: each check's verdict, what was expected, and the cause."""
    return {
        "plan": plan.name,
        "seed": plan.seed,
        "driver": driver,
        "folder": str(folder) if folder else None,
        "results": {
            name: {
                "verdict": one.verdict,
                "expected": one.expected,
                "cause": one.cause,
                "findings": one.findings,
            }
            for name, one in results.items()
        },
        "exit": code,
    }
