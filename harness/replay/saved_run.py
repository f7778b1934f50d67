"""Prepare the replay of a saved run, and compare the replay with the recording."""

from __future__ import annotations

import shlex
from pathlib import Path

from msgspec import Struct

from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN, combine_exit_codes
from weaklink.harness.base.run_notes import find_nondeterminism_codes
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.history.replay_comparison import normalize_events
from weaklink.harness.plan.migration import FORMAT_VERSION
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.lookup import find_results_directory
from weaklink.harness.results.replay_result import find_first_difference
from weaklink.harness.results.repro_command import format_replay_command
from weaklink.harness.results.run_directory import (
    HISTORY_FILE,
    load_build,
    load_results,
    read_run_format,
    require_readable_format,
    safe_read_bytes,
)
from weaklink.harness.results.run_result import RunResult


class ReplaySetup(Struct, frozen=True):
    """How to repeat the run saved in `run_dir`. `command` reproduces the replay."""

    run_dir: Path
    plan: Plan
    overrides: PlanOverrides
    command: str


def prepare_replay(run_dir: Path, results_dir: Path | None, *, record: bool = False) -> ReplaySetup:
    """Load the plan of a saved run.

    Args:
        run_dir: The run's directory.
        results_dir: Where to save the new run. None selects the original's results directory.
        record: Whether to record the new run's messages even if it has no violation.

    Raises:
        UserError: If the run cannot be read.
    """
    require_readable_format(run_dir)
    plan = load_built_plan(run_dir / "plan.yaml", ["test_count=1"], warns=False).plan
    overrides = PlanOverrides(
        results_dir=results_dir or find_results_directory(run_dir), record=record
    )
    command = format_replay_command(run_dir, plan)
    if results_dir is not None:
        command += f" --results-dir {shlex.quote(str(results_dir))}"
    return ReplaySetup(run_dir, plan, overrides, command)


class ReplayComparison(Struct, frozen=True):
    """What a replay shows about the saved run.

    Attributes:
        exit_code: The exit code of the replay as a whole.
        history: A sentence on how the histories differ, or "" if runs are never the same.
        lacks_failure: Whether the saved run failed, and the replay passed.
    """

    exit_code: int
    history: str
    lacks_failure: bool


def compare_replay(
    replay: ReplaySetup, outcome: RunResult, changed_inputs: str
) -> ReplayComparison:
    """Compare a saved run with its replay, whose result is `outcome`.

    The replay of a failure never passes. Any edit changes the timing, so one run without the
    failure shows nothing. `changed_inputs` is as for `compare_histories`.
    """
    saved = load_results(replay.run_dir)
    lacks_failure = saved.get("exit_code") == EXIT_FAILED and outcome.exit_code == EXIT_OK
    exit_code = EXIT_UNKNOWN if lacks_failure else outcome.exit_code
    if not replay.plan.driver.is_deterministic:
        return ReplayComparison(exit_code, "", lacks_failure)
    if lacks_failure and outcome.build.has_other_programs(load_build(replay.run_dir)):
        changed_inputs = changed_inputs or "the programs"
    history_code, history = compare_histories(replay.run_dir, outcome, changed_inputs)
    return ReplayComparison(combine_exit_codes([exit_code, history_code]), history, lacks_failure)


def compare_histories(
    run_dir: Path, outcome: RunResult, changed_inputs: str = ""
) -> tuple[int, str]:
    """Compare the history saved in `run_dir` with that of its replay, whose result is `outcome`.

    Return an exit code and a message. The code is EXIT_FAILED if the histories differ, and EXIT_OK
    if they match or either is missing. `changed_inputs` names what is known to have changed since
    the recording. Then a difference is expected, and the code is EXIT_OK. One is also expected if
    an earlier version saved the run. The code is then EXIT_UNKNOWN, unless that run passed.
    """
    recorded_path = run_dir / HISTORY_FILE
    if outcome.directory is None or not recorded_path.is_file():
        return (
            EXIT_OK,
            f"not compared with the recording, because one of the runs has no {HISTORY_FILE}",
        )
    recorded = safe_read_bytes(recorded_path)
    replayed = safe_read_bytes(outcome.directory / HISTORY_FILE)
    if recorded == replayed:
        line_count = recorded.count(b"\n")
        despite = f", despite changes to {changed_inputs}" if changed_inputs else ""
        return EXIT_OK, f"identical to the recording ({line_count:,} lines){despite}"
    old_events = normalize_events(recorded)
    new_events = normalize_events(replayed)
    if (difference := find_first_difference(old_events, new_events)) is None:
        return (
            EXIT_OK,
            f"identical to the recording ({len(old_events):,} lines), apart from wording",
        )
    if changed_inputs:
        return EXIT_OK, (
            f"another run, because of changes to {changed_inputs}. It differs from the recording "
            f"at line {difference.line}"
        )
    if read_run_format(run_dir) < FORMAT_VERSION:
        message = (
            "another run, because an earlier version of Weaklink saved the recording. It differs "
            f"at line {difference.line}"
        )
        if load_results(run_dir).get("exit_code") == EXIT_OK:
            return EXIT_OK, message
        return EXIT_UNKNOWN, f"{message}, so it cannot show that a failure is fixed"
    advice = "Has the code changed since it was recorded?"
    if causes := find_nondeterminism_codes(outcome.notes):
        advice = f"Likely causes, unless the code has changed: {', '.join(causes)} (see the notes)"
    return EXIT_FAILED, (
        f"differs from the recording at line {difference.line} ({recorded_path}, "
        f"{outcome.directory / HISTORY_FILE}). {advice}"
    )
