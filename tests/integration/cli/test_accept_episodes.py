"""An acceptance covers a finding in its episodes, and all other episodes still run and count."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

import weaklink
from tests.support.paths import unpack_data
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.episode_stage import EpisodeStage
from weaklink.harness.check.run_checks import start_checks
from weaklink.harness.cli.main import main
from weaklink.harness.results.campaign_stats import load_tallies
from weaklink.harness.results.circumstances import list_covered_episodes
from weaklink.harness.results.triage import load_triage
from weaklink.harness.search.accepted_file import load_accepted
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.nemesis.recorded.episodes import find_episodes

EPISODES = ("first", "second", "third")
RESULTS = Path("results")

Bugs = dict[str, str]  # The code of the bug that each episode shows.


def write_plan(**keys: Any) -> None:
    slow = {"fault": "slow", "targets": "n1", "delay": "1ms", "duration": "100ms"}
    plan = {
        "system": "toy",
        "nodes": 1,
        "workload": "register",
        "nemesis": [{"episode": name, **slow} for name in EPISODES],
        "concurrency": 2,
        "time_limit": "1ms",
        "thresholds": {"min_ok_ops": 0, "min_ok_ops_during_faults": 0},
    }
    Path("a.yaml").write_text(yaml.safe_dump(plan | keys))


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("weaklink.harness.search.campaign.shrink_saved_run", lambda *_, **__: None)
    monkeypatch.setattr("weaklink.harness.run.saved_report._revise_report", lambda _, run: run)
    monkeypatch.setattr("weaklink.harness.run.series.LATER_TIME_LIMIT", 1)
    write_plan()


@pytest.fixture
def bugs(monkeypatch: pytest.MonkeyPatch) -> Bugs:
    """Return the bugs of the system. A visit that shows one ends its run, as a real one does."""
    codes = {"first": "old"}
    run_visit = EpisodeStage._run_visit

    def visit_and_fail(stage: EpisodeStage, visit: Any) -> Any:
        outcome = yield from run_visit(stage, visit)
        if visit.name in codes:
            stage.report_crash()
        return outcome

    def check(run: Any) -> Any:
        suite, results = start_checks(run)
        if code := codes.get(find_episodes(run.history)[-1].header.name):
            results["data"] = CheckResult.invalid(Finding(code, "a bug"))
        return suite, results

    monkeypatch.setattr(EpisodeStage, "_run_visit", visit_and_fail)
    monkeypatch.setattr("weaklink.harness.run.run_plan.start_checks", check)
    return codes


def search(**options: Any) -> CampaignResult:
    return weaklink.chaos("a.yaml", max_time="1ms", seed=0, jobs=1, **options)


def accept(*options: str) -> dict[str, Any]:
    """Accept the last search's failures, and return the episodes of each entry."""
    assert main(["accept", "a.yaml", "--reason", "Known", "--max-time", "0s", *options]) == EXIT_OK
    entries = load_accepted(Path("a.accepted.yaml")).campaign_failures
    return {entry.signature: list_covered_episodes(entry.seen) for entry in entries}


@pytest.mark.parametrize("code", [pytest.param("old", marks=pytest.mark.quick), "new"])
def test_failure_in_a_later_episode_is_new_until_it_is_accepted_too(code: str, bugs: Bugs) -> None:
    assert main(["chaos", "a.yaml", "--max-time=1ms", "--jobs=1", "--fail-fast"]) == EXIT_FAILED
    assert accept() == {"toy: data: old": {"first"}}  # But not that the others did not run.
    (run,) = search().runs
    assert run.accepted_reason and not run.episode_table.unfinished

    bugs["third"] = code
    result = search()
    assert (result.exit_code, list(result.failures)) == (EXIT_FAILED, [f"toy: data: {code}"])
    assert result.failures[f"toy: data: {code}"].runs[0].directory
    group = load_triage(RESULTS).groups[0]
    assert (group.state, group.differs_from_acceptance) == ("new", code == "old")
    assert "third" in accept()[f"toy: data: {code}"]
    assert search().passed


def test_search_finds_and_accepts_the_failures_of_all_episodes(bugs: Bugs) -> None:
    bugs |= {"second": "other", "third": "old"}
    result = search()
    assert (len(result.runs), len(result.failures)) == (1, 2)
    assert not result.failures["toy: data: other"].runs[0].episode_table.unfinished
    assert accept() == {"toy: data: old": {"first", "third"}, "toy: data: other": {"second"}}
    assert search().passed
    write_plan(rate=70)  # An edit voids nothing.
    assert search().passed


def test_acceptance_for_all_episodes_covers_only_its_own_failure(
    bugs: Bugs, capsys: pytest.CaptureFixture[str]
) -> None:
    bugs["second"] = "old"
    search()
    accept()
    assert "--all-episodes" in capsys.readouterr().out
    assert accept("--all-episodes") == {"toy: data: old": None}
    bugs["third"] = "old"
    assert search().passed
    bugs["third"] = "new"
    assert list(search().failures) == ["toy: data: new"]
    assert accept() == {"toy: data: old": None, "toy: data: new": {"third"}}
    assert "--all-episodes" not in capsys.readouterr().out


def test_all_episodes_applies_only_to_the_selected_signatures(bugs: Bugs) -> None:
    bugs["second"] = "other"
    search()
    accept()
    covered = accept("--all-episodes", "--signature", "other")
    assert covered == {"toy: data: old": {"first"}, "toy: data: other": None}


def test_other_episodes_count_next_to_an_accepted_failure(bugs: Bugs) -> None:
    search()
    accept()
    search()
    (*_, tally) = load_tallies(RESULTS).values()
    passes = {row.episode: row.passed for row in tally.counts}
    assert passes == {"": 0, "first": 0, "second": 1, "third": 1}


def test_single_run_is_accepted_in_triage_only_in_the_accepted_episodes(bugs: Bugs) -> None:
    search()
    accept()
    search()
    assert main(["run", "a.yaml"]) == EXIT_FAILED
    assert [group.state for group in load_triage(RESULTS).groups] == ["accepted"]
    bugs["second"] = "old"
    assert main(["run", "a.yaml"]) == EXIT_FAILED
    assert [group.state for group in load_triage(RESULTS).groups] != ["accepted"]


@pytest.mark.usefixtures("bugs")
def test_search_cannot_pass_if_an_accepted_failure_ends_the_test(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    search()
    accept()
    monkeypatch.setattr("weaklink.harness.executors.series.plan_next_run", lambda *_: None)
    result = search()
    assert result.exit_code == EXIT_UNKNOWN
    assert [gap.code for gap in result.gaps] == [GapCode.RUN_NOT_FINISHED]


def test_nights_of_format_2_keep_their_counts_and_their_acceptance(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Commit 8db40f7ab ran `chaos` on three nights. The second failed, and that was accepted."""
    monkeypatch.setattr("weaklink.harness.results.failure_db.prune_old_results", lambda *_: None)
    monkeypatch.setattr("weaklink.harness.results.triage._is_still_listed", lambda *_: True)
    unpack_data("nights_format_2.tar.xz", tmp_path)
    rows = [row for tally in load_tallies(RESULTS).values() for row in tally.counts]
    samples = [row for row in rows if row.origin.purpose.is_sample]
    assert {row.configuration for row in samples} == {"split --driver sim --set rate=40"}
    (group,) = load_triage(RESULTS).groups
    assert [status.state for status in group.statuses] == ["", "new", "accepted"]
    assert sum(row.passed for row in samples) == 2
    assert sum(row.count_failed(group.signature) for row in samples) == 1

    command = ["chaos", "split.yaml", "--set=rate=200", "--seed=1", "--max-time=1ms", "--jobs=1"]
    assert main(command) == EXIT_OK
    assert load_triage(RESULTS).groups[0].state == "accepted"
    plan = Path("split.yaml")
    plan.write_text(plan.read_text().replace("episode: cut", "episode: other"))
    assert main(command) == EXIT_FAILED
