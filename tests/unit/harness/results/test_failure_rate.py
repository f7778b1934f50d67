"""The rate of a failure whose plan was never measured."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec import to_builtins

from weaklink.harness.results.campaign_stats import TALLIES_DIRECTORY, RunTally, SavedRunSummary
from weaklink.harness.results.failure_rate import FailureRate, count_earlier_runs

STARTED = datetime(2030, 1, 1, tzinfo=UTC)
RESULTS = Path("results")
RUN_NAME = "store/20300101T000000.000+0000"
RUN_OF_PLAN = "weaklink run store.yaml --seed 1"
RUN_OF_EXAMPLE = "weaklink run results/store/20291231T000000.000+0000/shrunk.yaml --seed 1"


@pytest.fixture(autouse=True)
def empty_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (RESULTS / RUN_NAME).mkdir(parents=True)
    (RESULTS / TALLIES_DIRECTORY).mkdir()


def save_tally(name: str, tally: RunTally, version: int | None = None) -> None:
    fields = to_builtins(tally)
    fields["format_version"] = version or fields["format_version"]
    (RESULTS / TALLIES_DIRECTORY / f"{name}.json").write_text(json.dumps(fields))


def save_campaign(signature: str, saved_command: str, version: int | None = None) -> None:
    """Save one failed run, and its campaign, in which the plan itself failed 20 times more."""
    run = SavedRunSummary(
        "store", driver="sim", exit_code=1, reproduce=RUN_OF_PLAN, signature=signature
    )
    tally = RunTally(STARTED, STARTED, directories=[RUN_NAME])
    for _ in range(20):
        tally.add_test([run])
    run.reproduce = saved_command
    run.format_version = version or run.format_version
    tally.add_test([run])
    save_tally("first", tally, version)
    (RESULTS / RUN_NAME / "results.json").write_text(json.dumps(to_builtins(run)))


@pytest.mark.parametrize(
    ("command", "rate"), [(RUN_OF_PLAN, FailureRate(21, 21)), (RUN_OF_EXAMPLE, FailureRate(1, 1))]
)
def test_retried_example_does_not_have_the_rate_of_the_campaigns_plan(
    command: str, rate: FailureRate
) -> None:
    save_campaign("toy: set: lost", command)
    assert count_earlier_runs(RESULTS / RUN_NAME) == rate


def test_failure_of_format_1_keeps_its_rate_after_its_program_has_run_again() -> None:
    save_campaign("kv: set: lost", RUN_OF_PLAN, version=1)
    assert count_earlier_runs(RESULTS / RUN_NAME) == FailureRate(21, 21)
    save_tally("later", RunTally(STARTED, STARTED, program_names={"kv"}))
    assert count_earlier_runs(RESULTS / RUN_NAME) == FailureRate(21, 21)
