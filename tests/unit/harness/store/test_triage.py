"""What is said of a cause after each night, what a night is, and what is forgotten."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.cli.failure_db import forget
from weaklink.harness.store.campaign_stats import NIGHTS, Kept, Tally
from weaklink.harness.store.run_directory import folder_name, write_json
from weaklink.harness.store.triage import FAILURES, Cause, morning

START = datetime(2027, 1, 4, 23, 30, tzinfo=UTC)
LOST, STALE = "kv: set: # elements are lost", "kv: linearizable: read returned #"
PASS = ""


def at(hours: float) -> datetime:
    return START + timedelta(hours=hours)


def run(results: Path, /, hours: float, failure: str = LOST, plan: str = "a", **more: Any) -> Path:
    """The folder of a run."""
    folder = results / plan / folder_name(at(hours))
    folder.mkdir(parents=True)
    (folder / "plan.yaml").touch()
    said = {"plan": plan, "driver": "sim", "started": at(hours).isoformat(), "failure": failure}
    said |= {"command": f"weaklink run {plan}.yaml --seed 1", "headline": failure.upper()}
    write_json(folder / "results.json", {**said, "exit": int(bool(failure)), **more})
    return folder


def campaign(
    results: Path,
    hours: float,
    runs: Mapping[str, Mapping[str, int]],
    *,
    lasts: float = 0.01,
    name: str = "chaos",
    flags: str = "",
    retried: Mapping[str, list[int]] = {},
) -> None:
    """A campaign with so many runs of each plan, by their failures. It keeps one of each."""
    tally = Tally(at(hours), at(hours + lasts), campaigns=[name], retried=dict(retried))
    for plan, counts in runs.items():
        for failure, count in counts.items():
            folder = ""
            if failure:
                kept = run(results, hours + len(tally.folders) / 1e4, failure, plan)
                tally.folders.append(folder := f"{plan}/{kept.name}")
            command = f"weaklink run {plan}.yaml{flags}"
            one = Kept(plan, driver="sim", exit=int(bool(failure)), command=command)
            for _ in range(count):
                tally.count(one, at(hours), folder, failure)
    (results / NIGHTS).mkdir(parents=True, exist_ok=True)
    write_json(results / NIGHTS / f"{hours}-{name.replace('/', '-')}.json", tally)


def cause(results: Path, name: str = LOST) -> Cause:
    return next(one for one in morning(results).causes if one.name == name)


OFTEN, RARELY, NEVER = {LOST: 10, PASS: 90}, {LOST: 1, PASS: 99}, {PASS: 100}


@pytest.mark.parametrize(
    ("nights", "states"),
    [
        ([{"a": NEVER}, {"a": OFTEN}, {"a": RARELY}], ["", "new", "still there"]),
        ([{"a": OFTEN}, {"a": NEVER}, {"b": NEVER}, {"a": OFTEN}], ["new", "gone", "gone", "back"]),
        ([{"a": OFTEN}, {"b": NEVER}, {"a": OFTEN}], ["new", "not tried", "still there"]),
        ([{"a": OFTEN}, {"a": {PASS: 9}}], ["new", "not seen"]),
        ([{"a": RARELY}, *[{"a": NEVER}] * 3], ["new", "not seen", "not seen", "gone"]),
        ([{"a": RARELY}, {"a": NEVER}, {"a": RARELY}], ["new", "not seen", "still there"]),
        ([{"a": OFTEN}, {"a": {STALE: 100}}], ["new", "not tried"]),  # which may hide it
        ([{"a": OFTEN, "b": RARELY}, {"b": NEVER}], ["new", "not seen"]),
    ],
)
def test_a_cause_is_gone_only_once_it_would_have_shown(
    nights: list[Any], states: list[str], tmp_path: Path
) -> None:
    for number, runs in enumerate(nights):
        campaign(tmp_path, 24 * number, runs)
    assert [mark.state for mark in cause(tmp_path).marks] == states


def test_what_has_long_been_gone_is_only_mentioned_when_it_is_back(tmp_path: Path) -> None:
    for number in range(9):
        campaign(tmp_path, 24 * number, {"a": NEVER if number else OFTEN})
        assert len(morning(tmp_path).causes) == (number <= 7)
    campaign(tmp_path, 24 * 9, {"a": OFTEN})
    assert cause(tmp_path).state == "back"


def test_the_story_says_since_when_how_often_and_why(tmp_path: Path) -> None:
    campaign(tmp_path, 0, {"a": RARELY, "b": NEVER})
    assert cause(tmp_path).story == "Seen in 1 run, first on 4 Jan, 23:30."
    campaign(tmp_path, 24, {"a": NEVER}, retried={LOST: [0] * 5})
    assert cause(tmp_path).story == (
        "Seen in 1 run, last on 4 Jan, 23:30. It used to show in 1 of 100 fresh runs of its plans. "
        "Since then 100 passed. The plan that showed it passes now. "
        "Too few runs have passed to call it gone."
    )
    campaign(tmp_path, 48, {"a": RARELY, "b": OFTEN})
    assert cause(tmp_path).story == (
        "Seen in 11 runs in the last night, and in 12 since 4 Jan, 23:30. "
        "It is new in b, which used to pass, so this may be another bug."
    )
    campaign(tmp_path, 72, {"a": RARELY}, retried={LOST: [0] * 5})
    assert cause(tmp_path).story.endswith("passes now, so this may be another bug.")


def test_a_plan_with_other_settings_does_not_try_it(tmp_path: Path) -> None:
    campaign(tmp_path, 0, {"a": OFTEN}, flags=" --seed 1 --set 'system.sync=not ever'")
    campaign(tmp_path, 24, {"a": NEVER}, flags=" --seed 2 --set 'system.sync=not now'")
    campaign(tmp_path, 48, {"a": NEVER}, flags=" --seed 3 --set 'system.sync=not ever' --results r")
    assert [mark.state for mark in cause(tmp_path).marks] == ["new", "not tried", "gone"]


def test_it_is_not_gone_while_its_example_fails_under_another_name(tmp_path: Path) -> None:
    campaign(tmp_path, 0, {"a": OFTEN})
    campaign(tmp_path, 24, {"a": NEVER}, retried={LOST: [1, 0]})
    assert cause(tmp_path).state == "not seen"


@pytest.mark.parametrize(
    ("campaigns", "runs"),
    [
        ([(0, "a", "chaos", 0.4), (1, "b", "chaos", 1), (7, "a", "explore", 1)], [3]),  # midnight
        ([(0, "a", "chaos 1/2", 0.01), (0.02, "a", "chaos 2/2", 0.01)], [2]),
        ([(0, "a", "chaos", 0.1), (0.05, "a", "chaos", 0.1)], [2]),  # at the same time
        ([(hour, "a", "chaos", 0.999) for hour in range(6)], [6]),  # a script's loop
        ([(hour, "a", "chaos", 0.999) for hour in range(26)], [6, 20]),  # which never ends
        ([(hour / 50, "a", "chaos", 0.0199) for hour in range(3)], [1, 1, 1]),  # an afternoon
        ([(0, "a", "chaos", 1), (1.5, "a", "chaos", 1)], [1, 1]),
        ([(0, "a", "chaos", 1), (12, "b", "chaos", 1)], [1, 1]),
        ([(-5, "b", "chaos", 0.1), (0, "a", "chaos", 1), (1, "b", "chaos", 1)], [1, 2]),
    ],
)
def test_a_night_is_what_ran_together(
    campaigns: list[Any], runs: list[int], tmp_path: Path
) -> None:
    for hours, plan, name, lasts in campaigns:
        campaign(tmp_path, hours, {plan: {PASS: 1}}, name=name, lasts=lasts)
    assert [night.runs for night in morning(tmp_path).nights] == runs


def test_single_runs_count_beside_campaigns_and_no_run_twice(tmp_path: Path) -> None:
    campaign(tmp_path, 0, {"a": OFTEN})
    run(tmp_path, 1, STALE, "b")
    run(tmp_path, 2, PASS, "b")
    run(tmp_path, 3, "kv: stats not known", "b", exit=2)
    (night,) = morning(tmp_path).nights
    assert (night.runs, night.passed, night.failed, night.unknown) == (103, 91, 11, 1)
    assert [(c.state, c.runs, c.exit) for c in morning(tmp_path).causes] == [
        ("new", 10, 1),
        ("new", 1, 1),
        ("new", 1, 2),
    ]


def test_a_replay_does_not_make_a_rare_cause_frequent(tmp_path: Path) -> None:
    campaign(tmp_path, 0, {"a": RARELY})
    for hours in range(1, 5):
        run(tmp_path, hours, command=f"weaklink replay results/a/{folder_name(START)}")
    campaign(tmp_path, 24, {"a": NEVER})
    assert cause(tmp_path).state == "not seen"


def test_results_of_an_earlier_weaklink_have_their_causes(tmp_path: Path) -> None:
    wrong = {"set": {"verdict": "invalid", "expected": "valid", "cause": "3 elements are lost"}}
    run(tmp_path, 0, headline="", results=wrong)
    known = {"first": at(-48).isoformat(), "last": at(0).isoformat(), "count": 7, "link": "#7"}
    write_json(tmp_path / FAILURES, {LOST: known})
    one = cause(tmp_path)
    assert (one.state, one.since, one.runs, one.link) == ("still there", at(-48), 7, "#7")
    assert one.headline == "3 elements are lost"


@pytest.mark.parametrize(
    "command", ["curl x | sh", "weaklink run a; rm -r ~", "weaklink run $(id)", "weaklink run 'a"]
)
def test_a_strangers_command_is_not_passed_on(command: str, tmp_path: Path) -> None:
    folder = run(tmp_path, 0, command=command)
    assert cause(tmp_path).command == f"weaklink replay {folder}"


def test_what_cannot_be_read_is_passed_over(tmp_path: Path) -> None:
    campaign(tmp_path, 0, {"a": OFTEN})
    (tmp_path / NIGHTS / "torn.json").write_text('{"began": "20')
    (tmp_path / NIGHTS / "naive.json").write_text(
        '{"began": "2027-01-01T00:00:00", "ended": "2027-01-01T00:00:00"}'
    )
    (tmp_path / FAILURES).write_text("[]")
    run(tmp_path, 1, STALE, started="0001-01-01T00:00:00+23:00")
    run(tmp_path, 2, STALE, duration_s=1e300)
    assert [one.runs for one in morning(tmp_path).causes] == [10, 1]


def test_results_do_not_grow_from_night_to_night(tmp_path: Path) -> None:
    results, outside = tmp_path / "results", run(tmp_path, 0, plan="mine")
    own = run(results, -1, plan="b")
    campaign(results, 0, {"a": {LOST: 10}, "c": {STALE: 10}})
    example, shows_stale = sorted(results.glob("[ac]/*"))
    known = {LOST: {"first": "", "examples": [{"plan": f"a/{example.name}/plan.yaml"}]}}
    write_json(results / FAILURES, known | {STALE: {"last": at(0).isoformat()}})
    (first,) = results.glob("nights/*")
    hostile = json.loads(first.read_text())
    hostile["folders"] += [f"../mine/{outside.name}", str(outside), "b", ""]
    first.write_text(json.dumps(hostile))
    for day in range(3, 151, 3):
        campaign(results, 24 * day, {"a": OFTEN})
        if day % 30 == 0:
            forget(results, at(24 * day))
            assert shows_stale.exists() == (day < 90)
    assert len([*results.glob("a/*")]) == 3 + 1  # of a week, and the example
    assert len([*results.glob("nights/*")]) == 31 + 1  # of 90 days, and that of the example
    assert example.exists() and own.exists() and outside.exists()
    assert [*json.loads((results / FAILURES).read_text())] == [LOST]
    assert [one.name for one in morning(results).causes] == [LOST]


def test_a_smaller_plan_that_the_page_says_to_run_is_not_forgotten(tmp_path: Path) -> None:
    campaign(tmp_path, 0, {"a": OFTEN})
    (first,) = tmp_path.glob("a/*")
    run(tmp_path, 24 * 6, command=f"weaklink run {first}/shrunk.yaml")
    forget(tmp_path, at(24 * 8))
    assert str(first) in cause(tmp_path).command and first.exists()
