"""A night passes only if all of its jobs and shards ran, and its page names those that did not."""

from __future__ import annotations

import errno
import os
import shutil
from itertools import combinations_with_replacement
from pathlib import Path
from typing import BinaryIO

import pytest

from tests.support.browser import Browser
from tests.unit.harness.results.test_triage import LOST, PASS, STALE, write_campaign
from weaklink.harness import report
from weaklink.harness.cli.main import main
from weaklink.harness.results.failure_db import load_failures, save_issue_link
from weaklink.harness.results.job_status import stamp_workflow_run
from weaklink.harness.results.triage import load_triage

PLAN = "system: toy\nnodes: 1\nworkload: register\ntime_limit: 2s\nrate: 20\n"
FAILING = ("--set", "expect={linearizable: invalid}")
RESULTS = Path("results")
PAGE = RESULTS / "index.html"


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GITHUB_RUN_ID", "1")
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    Path("a.yaml").write_text(PLAN)
    Path("b.yaml").write_text(PLAN)


def search(directory: str, *arguments: str, plan: str = "a.yaml") -> int:
    one_run = ["--max-time", "1ms", "--seed", "0", "--jobs", "1"]
    return main(["chaos", plan, *one_run, "--results-dir", directory, *arguments])


@pytest.mark.parametrize(
    "command",
    [pytest.param("chaos --max-time 1ms", marks=pytest.mark.quick), "run --test-count 3"],
)
def test_missing_shards_are_named(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    arguments = [*command.split(), "a.yaml", "--seed", "0", "--jobs", "1", "--shard"]
    assert main([*arguments, "3/3"]) == 0
    assert "Shards 1 and 2" in PAGE.read_text()
    assert main(["github"]) == 2
    assert "Shards 1 and 2" in capsys.readouterr().out
    for shard in ("1/3", "2/3"):
        assert main([*arguments, shard]) == 0
    assert "Shard" not in PAGE.read_text()
    assert main(["github"]) == 0


@pytest.mark.parametrize(
    "other", ["b.yaml --shard 2/2", "--shard 2/3", "--set rate=30 --shard 2/2"]
)
def test_shard_of_another_command_does_not_count(other: str) -> None:
    assert search("one", "--shard", "1/2") == 0
    assert search("two", *other.split()) == 0
    assert main(["merge", "one", "two"]) == 2


@pytest.mark.parametrize("command", ["chaos --max-time 1ms", "run --test-count 2"])
@pytest.mark.parametrize("cache", ["merged", "per job"])
def test_restored_results_do_not_count(
    command: str, cache: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_shard(number: str) -> None:
        options = f"a.yaml --seed 0 --jobs 1 --shard {number}/2 --results-dir {number}"
        assert main(f"{command} {options}".split()) == 0

    monkeypatch.delenv("GITHUB_RUN_ID")
    monkeypatch.setenv("WEAKLINK_SESSION", "night-1")
    for job in ("1", "2"):
        run_shard(job)
    assert main(["merge", "1", "2"]) == 0
    if cache == "merged":
        for job in ("1", "2"):
            shutil.rmtree(job)
            shutil.copytree(RESULTS, job)
    else:
        shutil.rmtree(RESULTS)

    monkeypatch.setenv("WEAKLINK_SESSION", "night")
    assert main(["merge", "1", "2"]) == 2
    run_shard("1")
    for jobs in (["1", "2"], ["1", "2"], ["2"], ["1"]):
        assert main(["merge", *jobs]) == 2, jobs
    assert "Shard 2" in PAGE.read_text()
    run_shard("2")
    for _ in range(2):
        assert main(["merge", "1", "2"]) == 0
        assert [session.runs for session in load_triage(RESULTS).sessions] == [2, 2]


def test_shards_do_not_pass_without_a_session_id(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("GITHUB_RUN_ID")
    for shard in ("1/2", "2/2"):
        assert search("one", "--shard", shard) == 0
    assert main(["github", "--results-dir", "one"]) == 2
    assert main(["merge", "one"]) == 254
    monkeypatch.setenv("WEAKLINK_SESSION", "1")
    assert main(["merge", "one"]) == 2


@pytest.mark.parametrize(("earlier", "current", "exit_code"), [(PASS, LOST, 1), (LOST, PASS, 0)])
def test_clocks_do_not_decide_which_night_is_current(
    earlier: str, current: str, exit_code: int
) -> None:
    write_campaign(Path("one"), 0, {"a": {current: 1}}, session_id="1")
    write_campaign(Path("one"), 24, {"a": {earlier: 1}}, session_id="0")
    stamp_workflow_run(Path("one"))
    assert main(["merge", "one"]) == exit_code


def test_failed_command_counts_even_if_no_saved_run_shows_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert main(["run", "b.yaml", *FAILING, "--results-dir", "one"]) == 1
    Path("one/b/latest/results.json").write_text("{")
    search("one")
    assert main(["merge", "one"]) == 1
    monkeypatch.setenv("GITHUB_RUN_ID", "2")
    search("one")
    assert main(["merge", "one"]) == 0


def test_verdict_on_every_pair_of_job_outcomes(monkeypatch: pytest.MonkeyPatch) -> None:
    assert search("yesterday", *FAILING) == 1
    assert main(["merge", "yesterday", "--results-dir", "cache"]) == 1

    monkeypatch.setenv("GITHUB_RUN_ID", "2")
    for job in ("failed", "passed", "skipped", "crashed", "damaged"):
        shutil.copytree("cache", job)
    assert search("failed", *FAILING) == 1
    for job in ("passed", "crashed", "damaged"):
        assert search(job) == 0
    assert search("crashed", plan="missing.yaml") == 254
    Path("damaged/sessions/torn.json").write_text('{"started": "20')

    incomplete = {"skipped", "crashed", "damaged", "absent"}
    for jobs in combinations_with_replacement(["passed", "failed", *sorted(incomplete)], 2):
        shutil.copytree("cache", RESULTS)
        missing = incomplete.intersection(jobs)
        completeness_code = 2 if missing else 0
        assert main(["merge", *jobs]) == (1 if "failed" in jobs else completeness_code), jobs
        assert main(["github"]) == completeness_code, jobs
        page = report.write_results_index(RESULTS).read_text()
        assert {job for job in jobs if f"The job {job}" in page} == missing
        assert ('failed <b class="bad">failed</b>' in page) == ("failed" in jobs)
        shutil.rmtree(RESULTS)


def test_second_attempt_completes_the_night(monkeypatch: pytest.MonkeyPatch) -> None:
    search("one", "--shard", "1/2")
    assert main(["merge", "one", "two"]) == 2
    monkeypatch.setenv("GITHUB_RUN_ATTEMPT", "2")
    shutil.copytree(RESULTS, "two")
    assert main(["merge", "one", "two"]) == 2
    search("two", "--shard", "2/2")
    assert main(["merge", "one", "two"]) == 0
    assert [session.runs for session in load_triage(RESULTS).sessions] == [2]

    monkeypatch.setenv("GITHUB_RUN_ID", "2")
    assert main(["github"]) == 2


def test_result_from_the_ci_system_counts() -> None:
    search("one")
    exit_codes = {"x=success": 0, "x=failure": 1, "x=cancelled": 2, "x=": 2, "x": 254}
    for result, exit_code in exit_codes.items():
        assert main(["merge", "one", "--job-result", result]) == exit_code


def test_gap_is_not_hidden_by_a_job_that_accepts_it() -> None:
    assert search("one", "b.yaml") == 2
    assert search("two", "b.yaml", "--accept-gap", "plans-not-run") == 0
    assert main(["merge", "one", "two"]) == 2


def test_examples_and_issue_links_of_all_jobs_are_kept() -> None:
    search("one", *FAILING)
    search("two", *FAILING, plan="b.yaml")
    (signature,) = load_failures(Path("one"))
    save_issue_link(Path("one"), signature, "#7")
    assert main(["merge", "one", "two"]) == 1
    record = load_failures(RESULTS)[signature]
    assert record.link == "#7"
    assert [(RESULTS / example.plan).is_file() for example in record.examples] == [True, True]


def test_runs_that_started_in_the_same_millisecond_stay_apart() -> None:
    for job, failure in (("one", LOST), ("two", STALE)):
        write_campaign(Path(job), 0, {"a": {failure: 1}}, name=job, session_id="1")
        stamp_workflow_run(Path(job))
        (plan,) = Path(job).glob("a/*/plan.yaml")
        plan.write_text(failure)
    for _ in range(2):
        assert main(["merge", "one", "two"]) == 1
        triage = load_triage(RESULTS)
        assert len(triage.runs) == len(triage.groups) == 2
        for group in triage.groups:
            assert group.run_dir and (group.run_dir / "plan.yaml").read_text() == group.signature


def test_plans_that_are_unknown_with_the_same_code_have_two_entries() -> None:
    Path("a.yaml").write_text(PLAN + "nemesis: [{fault: kill, at: 1s}]")
    Path("b.yaml").write_text(PLAN + "nemesis: [{fault: kill, at: 1500ms}]")
    for job, plan in (("one", "a.yaml"), ("two", "b.yaml")):
        assert search(job, "--time-limit", "900ms", plan=plan) == 2
    assert main(["merge", "one", "two"]) == 2
    assert len(load_triage(RESULTS).groups) == 2


@pytest.mark.live
def test_campaign_saves_a_simulated_example_after_a_live_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("weaklink.harness.search.chaos.count", lambda: range(2))
    monkeypatch.setattr("weaklink.harness.search.time_budget.SHRINK_TIME_FRACTION", -1)
    Path("a.yaml").write_text(PLAN + "driver: live")
    assert search("results", "b.yaml", *FAILING, "--max-time", "1h") == 1
    (group,) = load_triage(RESULTS).groups
    assert group.run_dir and group.run_dir.parent.name == "b"


def test_page_of_an_incomplete_night_is_readable(browser: Browser) -> None:
    search("one", "--shard", "1/3")
    assert main(["merge", "one", "<b>two", "--job-result", "lint=failure"]) == 1
    assert "<b>two" not in PAGE.read_text()
    assert browser.find_problems(PAGE.resolve()) == []


def raise_disk_full(*_: object) -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


def fail_writes(patch: pytest.MonkeyPatch, pattern: str) -> None:
    """Make atomic writes fail for the files that match a pattern."""
    replace_file = os.replace

    def replace_unless_matching(source: Path, target: Path) -> None:
        if Path(target).match(pattern):
            raise_disk_full()
        replace_file(source, target)

    patch.setattr(os, "replace", replace_unless_matching)


@pytest.mark.parametrize("has_inodes", [True, False])
def test_failure_on_a_full_disk_keeps_only_that_attempt_from_passing(
    has_inodes: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert search("job") == 0
    with monkeypatch.context() as patch:
        fail_writes(patch, "*")
        if not has_inodes:
            patch.setattr(Path, "touch", raise_disk_full)
        assert search("job", *FAILING) == 1
    assert search("job") == 0
    assert main(["github", "--results-dir", "job"]) == 2
    assert main(["merge", "job"]) == 2

    monkeypatch.setenv("GITHUB_RUN_ATTEMPT", "2")
    assert main(["merge", "job"]) == 2
    assert search("job") == 0
    assert main(["merge", "job"]) == 0


@pytest.mark.parametrize("lost", ["results.json", "session-id"])
def test_passing_run_that_was_not_saved_is_missing(
    lost: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert search("job") == 0
    with monkeypatch.context() as patch:
        fail_writes(patch, lost)
        main(["run", "b.yaml", "--results-dir", "job"])
    assert main(["merge", "job"]) == 2


def test_search_that_cannot_save_its_statistics_does_not_pass(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert search("job") == 0
    fail_writes(monkeypatch, "job/sessions/*.json")
    assert search("job") == 2
    assert main(["merge", "job"]) == 2


def test_truncated_exit_record_is_not_skipped() -> None:
    assert search("job") == 0
    Path("job/sessions/1.exit").touch()
    assert main(["merge", "job"]) == 2


def test_repeated_merge_has_whole_files(monkeypatch: pytest.MonkeyPatch) -> None:
    def copy_one_byte(source: BinaryIO, target: BinaryIO) -> None:
        target.write(source.read(1))
        raise_disk_full()

    assert main(["run", "a.yaml", "--results-dir", "job"]) == 0
    with monkeypatch.context() as patch:
        patch.setattr(shutil, "copyfileobj", copy_one_byte)
        assert main(["merge", "job"]) == 254
    assert not list(RESULTS.glob("a/*/*.*"))

    assert main(["merge", "job"]) == 0
    (history,) = RESULTS.glob("a/*/history.jsonl")
    os.truncate(history, 10)
    assert main(["merge", "job"]) == 0
    assert history.read_bytes() == Path("job/latest/history.jsonl").read_bytes()
