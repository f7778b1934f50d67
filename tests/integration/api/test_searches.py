"""Tests of `weaklink.chaos` and `weaklink.fuzz`, and of how a search ends."""

from __future__ import annotations

import multiprocessing
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

import weaklink
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_UNKNOWN
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.results.failure_db import load_failures
from weaklink.harness.results.triage import load_triage
from weaklink.harness.search import campaign, chaos
from weaklink.harness.search.events import run_search

PLAN = """\
system: {name: toy, timeout: 300ms}
workload: {name: register, keys: 2}
time_limit: 8s
concurrency: 6
rate: 30
"""
PARTITION = "nodes: 2\nnemesis: [{fault: partition, targets: [n1], at: 1s, duration: 6s}]\n"
OPTIONS = campaign.CampaignOptions(
    PlanOverrides(seed=0), 3600 * SECOND, ExecutorConfig(jobs=2), Path("junit.xml")
)


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("good.yaml").write_text(PLAN)
    Path("split.yaml").write_text(PLAN + PARTITION)


def test_campaign_runs_although_no_event_is_consumed(in_process_runs: None) -> None:
    result = weaklink.chaos(Path("good.yaml"), max_time="0s", seed=3)
    assert result and result.passed and [run.seed for run in result.runs] == [3]


@pytest.mark.parametrize("name", ["chaos", "fuzz"])
def test_failure_is_returned_and_not_printed(
    name: str, in_process_runs: None, capfd: pytest.CaptureFixture[str]
) -> None:
    events: list[Any] = []
    result = getattr(weaklink, name)("split.yaml", max_time="0s", seed=0, on_event=events.append)

    assert not result and not result.passed and result.exit_code == EXIT_FAILED
    assert result.failures.keys() == load_failures(Path("results")).keys()
    assert result.runs[0].reproduce in result.summary
    assert [type(event) for event in events if not isinstance(event, weaklink.SearchNotice)] == [
        weaklink.CampaignStarted,
        weaklink.RunFinished,
        weaklink.FailureFound,
        weaklink.SearchFinished,
    ]
    assert events[-1].result is result and capfd.readouterr() == ("", "")


@pytest.mark.parametrize("name", ["chaos", "fuzz"])
def test_saved_failure_is_retried_although_preparation_used_up_the_time(
    name: str, in_process_runs: None
) -> None:
    search = getattr(weaklink, name)
    (signature,) = search("split.yaml", max_time="0s", seed=0).failures
    assert signature in search("split.yaml", max_time="1ms").retried


def test_campaign_without_a_verdict_does_not_pass(in_process_runs: None) -> None:
    result = weaklink.fuzz("good.yaml", "driver_options.latency=2s", max_time="0s", seed=0)
    assert not result.passed and result.unknown_reasons[0].message in result.summary


def test_campaign_without_runs_does_not_pass() -> None:
    class EmptySource(chaos._ChaosSource):
        def generate_batches(self) -> Iterator[Any]:
            return iter(())

    search = campaign.Campaign(EmptySource(["good.yaml"], OPTIONS), OPTIONS).run()
    assert run_search(search, lambda event: None).exit_code == EXIT_UNKNOWN


@pytest.mark.parametrize(
    ("name", "arguments", "keywords", "culprit"),
    [
        ("chaos", ["missing.yaml"], {}, "missing.yaml"),
        ("chaos", ["good.yaml"], {"jobs": -1}, "jobs"),
        ("chaos", ["good.yaml", "seed=3"], {}, "seed"),
        ("fuzz", ["good.yaml"], {"max_time": "soon"}, "max_time"),
        ("chaos", [{"system": "raft"}], {}, "name or path"),
    ],
)
def test_invalid_argument_is_rejected_before_the_first_event(
    name: str, arguments: list[str], keywords: dict[str, Any], culprit: str
) -> None:
    events: list[Any] = []
    with pytest.raises(UserError, match=culprit):
        getattr(weaklink, name)(*arguments, **keywords, on_event=events.append)
    assert not events and not Path("results").exists()


def test_closing_a_search_stops_its_workers_and_saves_its_results() -> None:
    other_processes = set(multiprocessing.active_children())
    search = chaos.chaos_search(["good.yaml"], OPTIONS)
    next(event for event in search if isinstance(event, weaklink.RunFinished))
    assert len(set(multiprocessing.active_children()) - other_processes) == 2
    search.close()

    assert set(multiprocessing.active_children()) <= other_processes
    assert load_triage(Path("results")).sessions[0].passed == 1
    assert ElementTree.parse("junit.xml").getroot().get("tests") == "1"


@pytest.mark.parametrize(
    ("error", "last_event"),
    [(KeyboardInterrupt, weaklink.SearchFinished), (ValueError, weaklink.ShrinkStarted)],
)
def test_exception_from_the_callback_ends_the_search_and_keeps_the_failure(
    error: type[BaseException], last_event: type, in_process_runs: None
) -> None:
    events = []

    def stop_before_shrinking(event: weaklink.SearchEvent) -> None:
        events.append(event)
        if isinstance(event, weaklink.ShrinkStarted):
            raise error

    with pytest.raises(error):
        weaklink.chaos("split.yaml", max_time="1h", seed=0, on_event=stop_before_shrinking)

    assert isinstance(events[-1], last_event)
    (record,) = load_failures(Path("results")).values()
    assert record.count == 1 and Path(record.examples[0].plan).name == "plan.yaml"
    assert Path("results/index.html").is_file()
