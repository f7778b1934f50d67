"""Tests for failure group states, the grouping of runs into sessions, and pruning."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.plan.migration import FORMAT_VERSION
from weaklink.harness.results.campaign_stats import TALLIES_DIRECTORY, RunTally, SavedRunSummary
from weaklink.harness.results.failure_db import prune_old_results
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.run_directory import format_directory_name, write_json
from weaklink.harness.results.triage import FAILURES_FILE, FailureGroup, load_triage

START = datetime(2027, 1, 4, 23, 30, tzinfo=UTC)
LOST = "kv: set: # elements are lost"
STALE = "kv: linearizable: read returned #"
PASS = ""


def hours_after_start(hours: float) -> datetime:
    return START + timedelta(hours=hours)


def write_run(
    results: Path, /, hours: float, failure: str = LOST, plan: str = "a", **fields: Any
) -> Path:
    """Create a run directory that started `hours` after START, and return its path."""
    directory = results / plan / format_directory_name(hours_after_start(hours))
    directory.mkdir(parents=True)
    (directory / "plan.yaml").touch()
    result = {
        "format_version": FORMAT_VERSION,
        "plan": plan,
        "driver": "sim",
        "started": hours_after_start(hours).isoformat(),
        "signature": failure,
    }
    result |= {"reproduce": f"weaklink run {plan}.yaml --seed 1", "summary": failure.upper()}
    write_json(directory / "results.json", {**result, "exit_code": int(bool(failure)), **fields})
    return directory


def write_campaign(
    results: Path,
    hours: float,
    runs: Mapping[str, Mapping[str, int]],
    *,
    duration_h: float = 0.01,
    name: str = "chaos",
    flags: str = "",
    retried: Mapping[str, list[int]] = {},
    session_id: str = "",
    accepted: Mapping[str, str] = {},
) -> None:
    """Write a campaign's tally, and one run directory for each plan and failure.

    `runs` maps each plan to its number of runs per failure signature, or PASS. `accepted` maps
    signatures to the reasons for which they are accepted.
    """
    tally = RunTally(
        hours_after_start(hours),
        hours_after_start(hours + duration_h),
        campaigns=[name],
        retried=dict(retried),
        session_id=session_id,
    )
    for plan, counts in runs.items():
        for failure, count in counts.items():
            directory = ""
            if failure:
                run_dir = write_run(results, hours + len(tally.directories) / 1e4, failure, plan)
                tally.directories.append(directory := f"{plan}/{run_dir.name}")
            command = f"weaklink run {plan}.yaml{flags}"
            record = SavedRunSummary(
                plan,
                driver="sim",
                exit_code=int(bool(failure)),
                reproduce=command,
                summary=failure,
                signature=failure,
                accepted_reason=accepted.get(failure, "") if failure else "",
            )
            for _ in range(count):
                tally.add_test([record])
                if failure:
                    tally.add_failure(record, hours_after_start(hours), directory)
    (results / TALLIES_DIRECTORY).mkdir(parents=True, exist_ok=True)
    write_json(results / TALLIES_DIRECTORY / f"{hours}-{name.replace('/', '-')}.json", tally)


def find_group(results: Path, name: str = LOST) -> FailureGroup:
    return next(group for group in load_triage(results).groups if group.signature == name)


def test_generated_live_run_counts_although_its_command_names_its_own_directory(
    tmp_path: Path,
) -> None:
    (tmp_path / TALLIES_DIRECTORY).mkdir()
    for night, failure in enumerate([PASS, LOST, PASS]):
        started = hours_after_start(24 * night)
        run = SavedRunSummary("fuzz-a", driver="live", exit_code=int(bool(failure)))
        run.build = ProgramBuild("abc"[night] * 40)
        tally = RunTally(started, started, campaigns=["fuzz"])
        if failure:
            run.signature = failure
            run.directory = f"fuzz-a/{format_directory_name(started)}"
            run.reproduce = f"weaklink run results/{run.directory}/plan.yaml --seed 1"
            tally.add_failure(run, started, run.directory)
        tally.add_test([run])
        write_json(tmp_path / TALLIES_DIRECTORY / f"{night}.json", tally)
    group = find_group(tmp_path)
    assert group.origin and group.origin.commit_range == ("a" * 9, "b" * 9)
    assert group.state == "not seen"


FAILS_OFTEN = {LOST: 10, PASS: 90}
FAILS_RARELY = {LOST: 1, PASS: 99}
NEVER_FAILS = {PASS: 100}


@pytest.mark.parametrize(
    ("sessions", "states"),
    [
        ([{"a": NEVER_FAILS}, {"a": FAILS_OFTEN}, {"a": FAILS_RARELY}], ["", "new", "ongoing"]),
        (
            [{"a": FAILS_OFTEN}, {"a": NEVER_FAILS}, {"b": NEVER_FAILS}, {"a": FAILS_OFTEN}],
            ["new", "resolved", "resolved", "regressed"],
        ),
        (
            [{"a": FAILS_OFTEN}, {"b": NEVER_FAILS}, {"a": FAILS_OFTEN}],
            ["new", "not run", "ongoing"],
        ),
        ([{"a": FAILS_OFTEN}, {"a": {PASS: 9}}], ["new", "not seen"]),
        (
            [{"a": FAILS_RARELY}, *[{"a": NEVER_FAILS}] * 3],
            ["new", "not seen", "not seen", "not seen"],
        ),
        (
            [{"a": FAILS_OFTEN}, {"a": {PASS: 94}}, {"a": {PASS: 1}}],
            ["new", "not seen", "resolved"],
        ),
        (
            [{"a": FAILS_RARELY}, {"a": NEVER_FAILS}, {"a": FAILS_RARELY}],
            ["new", "not seen", "ongoing"],
        ),
        ([{"a": FAILS_OFTEN}, {"a": {STALE: 100}}], ["new", "not run"]),  # STALE may mask LOST.
        ([{"a": FAILS_OFTEN, "b": FAILS_RARELY}, {"b": NEVER_FAILS}], ["new", "not seen"]),
    ],
)
def test_failure_is_resolved_only_after_enough_passing_runs(
    sessions: list[Any], states: list[str], tmp_path: Path
) -> None:
    for number, runs in enumerate(sessions):
        write_campaign(tmp_path, 24 * number, runs)
    assert [mark.state for mark in find_group(tmp_path).statuses] == states


def test_long_resolved_failure_is_hidden_until_it_regresses(tmp_path: Path) -> None:
    for number in range(9):
        write_campaign(tmp_path, 24 * number, {"a": NEVER_FAILS if number else FAILS_OFTEN})
        assert len(load_triage(tmp_path).groups) == (number <= 7)
    write_campaign(tmp_path, 24 * 9, {"a": FAILS_OFTEN})
    assert find_group(tmp_path).state == "regressed"


def test_description_gives_first_occurrence_frequency_and_reason(tmp_path: Path) -> None:
    write_campaign(tmp_path, 0, {"a": FAILS_RARELY, "b": NEVER_FAILS})
    assert find_group(tmp_path).explanation == "Seen in 1 run, first on 4 Jan, 23:30."
    write_campaign(tmp_path, 24, {"a": NEVER_FAILS}, retried={LOST: [0] * 5})
    assert find_group(tmp_path).explanation == (
        "Seen in 1 run, last on 4 Jan, 23:30. This failure used to occur in 1 of 100 "
        "runs of the affected plans. "
        "Since then, 100 runs passed. The plan that showed this failure passes now. "
        "About 99,800 more passing runs would resolve it."
    )
    write_campaign(tmp_path, 48, {"a": FAILS_RARELY, "b": FAILS_OFTEN})
    assert find_group(tmp_path).explanation == (
        "Seen in 11 runs in the latest session, and in 12 since 4 Jan, 23:30. "
        "This failure is new in b, which used to pass, so this may be a different bug."
    )
    write_campaign(tmp_path, 72, {"a": FAILS_RARELY}, retried={LOST: [0] * 5})
    assert find_group(tmp_path).explanation.endswith("now passes, so this may be a different bug.")


def test_plan_with_other_settings_does_not_count_as_a_retest(tmp_path: Path) -> None:
    write_campaign(tmp_path, 0, {"a": FAILS_OFTEN}, flags=" --seed 1 --set 'system.sync=not ever'")
    write_campaign(tmp_path, 24, {"a": NEVER_FAILS}, flags=" --seed 2 --set 'system.sync=not now'")
    write_campaign(
        tmp_path,
        48,
        {"a": NEVER_FAILS},
        flags=" --seed 3 --set 'system.sync=not ever' --results-dir r",
    )
    assert [mark.state for mark in find_group(tmp_path).statuses] == ["new", "not run", "resolved"]


def test_failure_is_unresolved_while_its_example_fails_differently(tmp_path: Path) -> None:
    write_campaign(tmp_path, 0, {"a": FAILS_OFTEN})
    write_campaign(tmp_path, 24, {"a": NEVER_FAILS}, retried={LOST: [1, 0]})
    assert find_group(tmp_path).state == "not seen"


@pytest.mark.parametrize(
    ("campaigns", "runs"),
    [
        ([(0, "a", "chaos", 0.4), (1, "b", "chaos", 1), (7, "a", "fuzz", 1)], [3]),  # Overnight.
        ([(0, "a", "chaos 1/2", 0.01), (0.02, "a", "chaos 2/2", 0.01)], [2]),
        ([(0, "a", "chaos", 0.1), (0.05, "a", "chaos", 0.1)], [2]),  # Concurrent.
        ([(0, "a", "chaos", 0.02), (0.02, "a", "fuzz", 0.02)], [2]),
        ([(0, "a", "chaos", 30), (30, "a", "fuzz", 30)], [2]),  # A search may have any length.
        ([(hour, "a", "chaos", 0.999) for hour in range(3)], [1, 1, 1]),  # A shell loop.
        ([(hour / 50, "a", "chaos", 0.0199) for hour in range(3)], [1, 1, 1]),  # Short reruns.
        ([(0, "a", "chaos", 1), (12.9, "b", "chaos", 1)], [2]),
        ([(0, "a", "chaos", 1), (13, "b", "chaos", 1)], [1, 1]),
        ([(5 * step, f"p{step}", "chaos", 1) for step in range(6)], [3, 3]),  # No long pause.
        ([(-5, "b", "chaos", 0.1), (0, "a", "chaos", 1), (1, "b", "chaos", 1)], [1, 2]),
    ],
)
def test_campaigns_that_ran_together_form_one_session(
    campaigns: list[Any], runs: list[int], tmp_path: Path
) -> None:
    for hours, plan, name, duration_h in campaigns:
        write_campaign(tmp_path, hours, {plan: {PASS: 1}}, name=name, duration_h=duration_h)
    assert [session.runs for session in load_triage(tmp_path).sessions] == runs


def test_single_runs_and_campaign_runs_are_each_counted_once(tmp_path: Path) -> None:
    write_campaign(tmp_path, 0, {"a": FAILS_OFTEN})
    write_run(tmp_path, 1, STALE, "b")
    write_run(tmp_path, 2, PASS, "b")
    write_run(tmp_path, 3, "kv: stats not known", "b", exit_code=2)
    (session,) = load_triage(tmp_path).sessions
    assert (session.runs, session.passed, session.failed, session.unknown) == (103, 91, 11, 1)
    assert [
        (group.state, group.runs, group.exit_code) for group in load_triage(tmp_path).groups
    ] == [
        ("new", 10, 1),
        ("new", 1, 1),
        ("new", 1, 2),
    ]


def test_replays_do_not_inflate_the_failure_rate(tmp_path: Path) -> None:
    write_campaign(tmp_path, 0, {"a": FAILS_RARELY})
    for hours in range(1, 5):
        write_run(
            tmp_path, hours, reproduce=f"weaklink replay results/a/{format_directory_name(START)}"
        )
    write_campaign(tmp_path, 24, {"a": NEVER_FAILS})
    assert find_group(tmp_path).state == "not seen"


def test_failure_that_predates_the_saved_sessions_is_ongoing(tmp_path: Path) -> None:
    write_run(tmp_path, 0, summary="3 elements are lost")
    known = {
        "first": hours_after_start(-48).isoformat(),
        "last": hours_after_start(0).isoformat(),
        "count": 7,
        "link": "#7",
    }
    write_json(tmp_path / FAILURES_FILE, {LOST: known})
    group = find_group(tmp_path)
    assert (group.state, group.first_seen, group.runs, group.link) == (
        "ongoing",
        hours_after_start(-48),
        7,
        "#7",
    )
    assert group.summary == "3 elements are lost"


@pytest.mark.parametrize(
    "command", ["curl x | sh", "weaklink run a; rm -r ~", "weaklink run $(id)", "weaklink run 'a"]
)
def test_untrusted_command_is_replaced_with_replay(command: str, tmp_path: Path) -> None:
    directory = write_run(tmp_path, 0, reproduce=command)
    assert find_group(tmp_path).reproduce == f"weaklink replay {directory}"


def test_unreadable_files_are_skipped(tmp_path: Path) -> None:
    write_campaign(tmp_path, 0, {"a": FAILS_OFTEN})
    (tmp_path / TALLIES_DIRECTORY / "torn.json").write_text('{"started": "20')
    (tmp_path / TALLIES_DIRECTORY / "naive.json").write_text(
        '{"started": "2027-01-01T00:00:00", "ended": "2027-01-01T00:00:00"}'
    )
    (tmp_path / FAILURES_FILE).write_text("[]")
    write_run(tmp_path, 1, STALE, started="0001-01-01T00:00:00+23:00")
    write_run(tmp_path, 2, STALE, duration_s=1e300)
    assert [group.runs for group in load_triage(tmp_path).groups] == [10, 1]


@pytest.mark.slow
def test_pruning_bounds_the_results_directory(tmp_path: Path) -> None:
    results = tmp_path / "results"
    outside = write_run(tmp_path, 0, plan="mine")
    single_run = write_run(results, -1, plan="b")
    write_campaign(results, 0, {"a": {LOST: 10}, "c": {STALE: 10}})
    example, stale_run = sorted(results.glob("[ac]/*"))
    known = {LOST: {"first": "", "examples": [{"plan": f"a/{example.name}/plan.yaml"}]}}
    write_json(results / FAILURES_FILE, known | {STALE: {"last": hours_after_start(0).isoformat()}})
    (first,) = results.glob("sessions/*")
    hostile = json.loads(first.read_text())
    hostile["directories"] += [f"../mine/{outside.name}", str(outside), "b", ""]
    first.write_text(json.dumps(hostile))
    for day in range(3, 151, 3):
        write_campaign(results, 24 * day, {"a": FAILS_OFTEN})
        if day % 30 == 0:
            prune_old_results(results, hours_after_start(24 * day))
            assert stale_run.exists() == (day < 90)
    assert len(list(results.glob("a/*"))) == 3 + 1  # The last week's runs and the example.
    assert len(list(results.glob("sessions/*"))) == 31 + 1  # The last 90 days and the example's.
    assert example.exists() and single_run.exists() and outside.exists()
    assert list(json.loads((results / FAILURES_FILE).read_text())) == [LOST]
    assert [group.signature for group in load_triage(results).groups] == [LOST]


def test_shrunk_plan_in_a_reproduce_command_is_not_pruned(tmp_path: Path) -> None:
    write_campaign(tmp_path, 0, {"a": FAILS_OFTEN})
    (first,) = tmp_path.glob("a/*")
    write_run(tmp_path, 24 * 6, reproduce=f"weaklink run {first}/shrunk.yaml")
    prune_old_results(tmp_path, hours_after_start(24 * 8))
    assert str(first) in find_group(tmp_path).reproduce and first.exists()


@pytest.mark.parametrize("hours", [1, 48])
def test_recurring_failure_is_described_by_its_newest_run(tmp_path: Path, hours: int) -> None:
    write_run(tmp_path, 0, summary="old", reproduce="weaklink run a.yaml --results r")
    command = "weaklink run a.yaml --results-dir r"
    newest = write_run(tmp_path, hours, summary="new", reproduce=command)
    group = find_group(tmp_path)
    assert (group.summary, group.reproduce, group.run_dir) == ("new", command, newest)
    assert (group.first_seen, group.runs) == (START, 2)


@pytest.mark.parametrize("drivers", [("sim", "live"), ("live", "sim"), ("process-sim", "live")])
def test_simulated_example_is_preferred(drivers: tuple[str, str], tmp_path: Path) -> None:
    for hours, driver in enumerate(drivers):
        write_run(tmp_path, hours, driver=driver, summary=driver)
    assert find_group(tmp_path).summary != "live"
