"""Tests of `weaklink accept` after `chaos` and `fuzz`."""

from __future__ import annotations

import json
import shlex
import shutil
from collections.abc import Callable
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch
from xml.etree import ElementTree as xml

import pytest
from msgspec.structs import replace

import weaklink
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.findings import Finding
from weaklink.harness.cli.main import main
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.triage import load_triage
from weaklink.harness.search.accepted_file import load_accepted
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.events import RunFinished

PLAN = "system: toy\nnodes: 1\nworkload: register\ntime_limit: 2s\nrate: 20\n"
ONE_RUN = ["--max-time", "1ms", "--seed", "0", "--jobs", "1"]
OTHER_BUILD = ProgramBuild(digest="0" * 64)
ACCEPTED_FILE = Path("a.accepted.yaml")

Output = pytest.CaptureFixture[str]


def make_violation(*codes: str) -> CheckResult:
    findings = tuple(Finding(code, f"the {code} bug") for code in codes)
    return CheckResult(Verdict.INVALID, findings[0].message, findings=findings)


@pytest.fixture(autouse=True)
def checks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None
) -> dict[str, CheckResult]:
    """Change to a project with two plans, and return the results that are added to every run."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    ticks = count()
    clock = SimpleNamespace(monotonic=lambda: next(ticks) / 10)
    monkeypatch.setattr("weaklink.harness.search.campaign.time", clock)
    monkeypatch.setattr("secrets.randbelow", lambda upper_bound: 0)
    monkeypatch.setattr("weaklink.harness.report.write_report", lambda *args, **kwargs: [])
    results = {"data": make_violation("old")}
    monkeypatch.setattr(
        "weaklink.harness.check.run_checks._driver_check_results",
        lambda *_: dict(results),
    )
    Path("a.yaml").write_text(PLAN)
    Path("b.yaml").write_text(PLAN)
    return results


@pytest.fixture(autouse=True)
def no_further_runs(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `accept` continue a search only in the tests of that."""
    if "further_runs" not in request.fixturenames:
        monkeypatch.setattr(
            "weaklink.harness.cli.commands.accept.find_search_to_repeat", lambda *_: None
        )


def fail_and_accept() -> None:
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 1
    assert main(["accept", "a.yaml", "--reason", "Issue 7"]) == 0


@pytest.mark.parametrize("search", [pytest.param("chaos", marks=pytest.mark.quick), "fuzz"])
def test_accepted_failure_passes_in_a_fresh_checkout_and_stays_visible(
    search: str, capsys: Output
) -> None:
    command = [search, "a.yaml", *ONE_RUN, "--junit-xml", "junit.xml"]
    assert main(command) == 1
    hint = capsys.readouterr().out.partition("Accept: weaklink ")[2].partition(" [")[0]
    assert main(["accept", "a.yaml"]) == 254
    assert main(shlex.split(hint.replace("TEXT", "'Issue 7'"))) == 0
    shutil.rmtree("results")
    command.insert(1, "a.accepted.yaml")  # The shell's `*.yaml` now matches it.

    assert main(command) == 0
    assert "Issue 7" in capsys.readouterr().out
    assert "Issue 7" in Path("results/index.html").read_text()
    assert (
        json.loads(Path("results/latest/results.json").read_text())["accepted_reason"] == "Issue 7"
    )
    report = xml.parse("junit.xml").getroot()
    assert [report.get(name) for name in ("failures", "errors", "skipped")] == ["0", "0", "1"]
    assert "Issue 7" in Path("junit.xml").read_text()
    assert main(["github"]) == 0
    assert "Issue 7" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("old_check", "new_check"), [("data", "data"), ("data", "other"), ("invariants", "other")]
)
def test_new_violation_next_to_an_accepted_one_is_saved_and_shrunk(
    old_check: str, new_check: str, checks: dict[str, CheckResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    def map_in_process(function: Callable[[Any], Any], items: list[Any], *_: Any) -> list[Any]:
        return [(0, items[0], function(items[0]))]

    def add_bug_after_first_run(event: object) -> None:
        if isinstance(event, RunFinished):
            codes = ["old", "new"] if new_check == old_check else ["new"]
            checks[new_check] = make_violation(*codes)

    monkeypatch.setattr("weaklink.harness.search.shrink.saved_run.imap_unordered", map_in_process)
    monkeypatch.setattr(
        "weaklink.harness.search.shrink.saved_run._start_stopwatch", lambda *_: lambda: 0.0
    )
    checks[old_check] = checks.pop("data")
    fail_and_accept()
    result = weaklink.chaos(
        "a.yaml", max_time="3s", seed=0, jobs=1, on_event=add_bug_after_first_run
    )
    assert result.exit_code == 1
    assert list(result.accepted) == [f"toy: {old_check}: old"]
    failure = result.failures[f"toy: {new_check}: new"]
    assert failure.runs[0].directory
    assert failure.shrink_result
    assert failure.shrink_result.outcome.summary == "The new bug"


def list_states() -> list[str]:
    return [group.state for group in load_triage(Path("results")).groups]


@pytest.mark.parametrize("search", ["chaos", "fuzz"])
@pytest.mark.parametrize("session", ["night", "morning"])
def test_reproducing_an_accepted_failure_leaves_it_accepted(
    search: str, session: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_and_accept()
    shutil.rmtree("results")
    monkeypatch.setenv("WEAKLINK_SESSION", "night")
    assert main([search, "a.yaml", *ONE_RUN]) == 0
    (group,) = load_triage(Path("results")).groups

    monkeypatch.setenv("WEAKLINK_SESSION", session)
    for command in (["run", "a.yaml"], ["replay", str(group.run_dir)]):
        assert main(command) == 1
        assert list_states() == ["accepted"]
    assert main([search, "a.yaml", *ONE_RUN]) == 0
    assert list_states() == ["accepted"]


@pytest.mark.parametrize(("plan", "codes"), [("b.yaml", ["old"]), ("a.yaml", ["old", "new"])])
def test_single_run_of_another_plan_or_with_another_finding_is_not_accepted(
    plan: str, codes: list[str], checks: dict[str, CheckResult]
) -> None:
    fail_and_accept()
    shutil.rmtree("results")
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 0
    checks["data"] = make_violation(*codes)
    assert main(["run", plan]) == 1
    assert list_states() == ["new"]


def test_accepted_failure_does_not_hide_an_unknown_verdict(checks: dict[str, CheckResult]) -> None:
    fail_and_accept()
    checks["other"] = CheckResult.unknown(Finding("checker-crashed", "it crashed"))
    assert main(["fuzz", "a.yaml", *ONE_RUN]) == 2
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 2
    assert main(["accept", "a.yaml", "--reason", "A consequence"]) == 0
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 0
    del checks["data"]
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 2


def test_same_signature_in_another_plan_is_new(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weaklink.harness.search.campaign.shrink_saved_run", lambda *_, **__: None)
    fail_and_accept()
    result = weaklink.chaos(".", max_time="2s", seed=0, jobs=1)
    assert result.exit_code == 1
    assert result.failed_plan_files == [Path("b.yaml")]
    assert result.triage
    (group,) = result.triage.groups
    assert group.state != "accepted"
    assert group.run_dir and group.run_dir.parent.name == "b"


def test_accepted_failure_is_retried_last_with_the_reason_from_its_own_plan(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    fail_and_accept()
    results = iter([{}, {"data": make_violation("old")}])
    monkeypatch.setattr(
        "weaklink.harness.check.run_checks._driver_check_results",
        lambda *_: next(results, {}),
    )
    result = weaklink.chaos("b.yaml", max_time="1ms", jobs=1)
    assert [(run.plan, run.accepted_reason) for run in result.runs] == [("b", ""), ("a", "Issue 7")]


def test_signatures_are_selected_from_all_shards_of_the_last_campaign(
    checks: dict[str, CheckResult],
) -> None:
    for shard, code in [("1/2", "fixed"), ("2/2", "fixed"), ("1/2", "lost"), ("2/2", "stale")]:
        checks["data"] = make_violation(code)
        assert main(["chaos", "a.yaml", *ONE_RUN, "--shard", shard]) == 1
    assert main(["accept", "a.yaml", "--signature", "fixed", "--reason", "0"]) == 254
    assert main(["accept", "a.yaml", "--signature", "lost", "--reason", "1"]) == 0
    assert main(["accept", "a.yaml", "--reason", "2"]) == 0
    reasons = {
        entry.signature: entry.reason for entry in load_accepted(ACCEPTED_FILE).campaign_failures
    }
    assert reasons == {"toy: data: lost": "1", "toy: data: stale": "2"}


def run_night() -> CampaignResult:
    return weaklink.chaos("a.yaml", max_time="3s", seed=0, jobs=1)


def list_accepted_runs() -> list[str]:
    runs = load_triage(Path("results")).runs
    return [run.directory for run in runs if run.accepted_reason]


@pytest.fixture
def reports(monkeypatch: pytest.MonkeyPatch) -> None:
    """Write a stand-in for each run's failure report."""

    def write_report(run: CheckedRun, **_: Any) -> list[Any]:
        (run.directory / "failure.md").touch()
        return []

    monkeypatch.setattr("weaklink.harness.report.write_report", write_report)


@pytest.mark.usefixtures("reports")
def test_only_the_newest_run_of_an_accepted_failure_is_kept() -> None:
    fail_and_accept()
    (original,) = Path("results/a").glob("2*")
    for _ in range(3):
        ((run,),) = weaklink.chaos("a.yaml", max_time="1ms", seed=0, jobs=1).accepted.values()
        assert run.directory
        assert sorted(Path("results/a").glob("2*")) == [original, run.directory]
    (group,) = load_triage(Path("results")).groups
    assert (group.runs, group.run_dir) == (4, run.directory)


@pytest.mark.usefixtures("reports")
def test_accepted_run_is_kept_while_no_newer_one_shows_all_its_findings(
    checks: dict[str, CheckResult],
) -> None:
    checks["data"] = make_violation("old", "rare")
    fail_and_accept()
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 0
    (with_rare,) = list_accepted_runs()

    checks["data"] = make_violation("old")
    for _ in range(2):
        assert main(["chaos", "a.yaml", *ONE_RUN]) == 0
    assert list_accepted_runs()[:-1] == [with_rare]

    checks["data"] = make_violation("old", "rare")
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 0
    assert len(list_accepted_runs()) == 1


@pytest.mark.usefixtures("reports")
def test_each_plan_keeps_a_run_of_its_accepted_failure() -> None:
    fail_and_accept()
    shutil.copy(ACCEPTED_FILE, "b.accepted.yaml")
    for _ in range(2):
        assert weaklink.chaos(".", max_time="2s", seed=0, jobs=1).passed
    assert [Path(run).parent.name for run in list_accepted_runs()] == ["a", "b"]


def test_accepted_run_is_not_replaced_by_one_without_a_report() -> None:
    fail_and_accept()
    for _ in range(2):
        assert main(["chaos", "a.yaml", *ONE_RUN]) == 0
    assert len(list_accepted_runs()) == 2


@pytest.mark.live
def test_repeated_live_failure_is_saved_once_if_it_is_accepted() -> None:
    Path("a.yaml").write_text(PLAN.replace("2s", "300ms").replace("20", "200") + "driver: live\n")
    fail_and_accept()
    (runs,) = weaklink.chaos("a.yaml", max_time="1s", seed=0, jobs=1).accepted.values()
    assert len(runs) > 1
    assert len(list_accepted_runs()) == 1


def test_failure_that_returns_after_its_acceptance_became_obsolete_fails(
    checks: dict[str, CheckResult], capsys: Output
) -> None:
    fail_and_accept()
    assert run_night().passed

    bug = checks.pop("data")
    fixed = run_night()
    assert fixed.passed and fixed.triage
    assert [entry.reason for entry in fixed.triage.obsolete_acceptances] == ["Issue 7"]
    page = Path("results/index.html").read_text()
    sections = ("obsolete-acceptances", "plan-verdicts", "resolved")
    positions = [page.index(f'id="{section}"') for section in sections]
    assert positions == sorted(positions)
    capsys.readouterr()
    assert main(["github"]) == 0
    assert "accepted.yaml" in capsys.readouterr().out

    checks["data"] = bug
    for state in ("regressed", "ongoing"):
        assert main(["chaos", "a.yaml", *ONE_RUN]) == 1
        assert [group.state for group in load_triage(Path("results")).groups] == [state]
    assert main(["accept", "a.yaml", "--reason", "Issue 7"]) == 254
    assert main(["accept", "a.yaml", "--reason", "Issue 7, reopened"]) == 0
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 0


def test_accept_removes_only_the_obsolete_entry(checks: dict[str, CheckResult]) -> None:
    checks["data"] = make_violation("old", "rare")
    fail_and_accept()
    checks["data"] = make_violation("old")
    assert run_night().passed
    del checks["data"]
    assert run_night().passed
    assert main(["accept", "a.yaml"]) == 0
    assert list(load_accepted(ACCEPTED_FILE).select_entries()) == ["toy: data: rare"]


def test_rare_failure_stays_accepted_after_a_quiet_night(checks: dict[str, CheckResult]) -> None:
    fail_and_accept()
    bug = checks.pop("data")
    quiet = run_night()
    assert quiet.triage and not quiet.triage.obsolete_acceptances
    assert [group.state for group in quiet.triage.groups] == ["not seen"]
    checks["data"] = bug
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 0


def test_merge_says_when_an_unseen_failure_stops_being_accepted(
    checks: dict[str, CheckResult],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    fail_and_accept()
    del checks["data"]
    monkeypatch.setenv("WEAKLINK_SESSION", "2")
    run_night()
    assert main(["merge", "results", "--results-dir", "merged"]) == 0
    assert "still applies. About" in capsys.readouterr().out


def test_failure_of_a_bundled_plan_is_accepted_in_the_users_project() -> None:
    command = ["chaos", "toy-split-brain", "--set", "rate=10", *ONE_RUN]
    assert main(command) == 1
    assert main(["accept", "toy-split-brain", "--reason", "Issue 7"]) == 0
    assert Path("plans/demo/toy-split-brain.accepted.yaml").is_file()
    assert main(command) == 0


MATRIX = "matrix: {size: {small: {workload.keys: 1}, large: {workload.keys: 2}}}\n"


@pytest.mark.parametrize("search", ["chaos", "fuzz"])
def test_acceptance_covers_only_its_cell(search: str) -> None:
    command = [search, "a.yaml", *ONE_RUN]
    fail_and_accept()
    Path("a.yaml").write_text(PLAN + MATRIX)
    assert main([*command, "--set", "size=small"]) == 1
    assert main(["accept", "a.yaml", "--reason", "Issue 8"]) == 0
    assert main([*command, "--set", "size=small"]) == 0
    assert main([*command, "--set", "size=large"]) == 1


def test_cells_of_a_whole_matrix_are_accepted_and_resolved_separately(
    checks: dict[str, CheckResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.search.campaign.shrink_saved_run", lambda *_, **__: None)
    monkeypatch.setattr("weaklink.harness.report.matrix.files.plot_matrix", lambda *_: None)
    Path("a.yaml").write_text(PLAN + MATRIX)
    assert not run_night().passed
    assert main(["accept", "a.yaml", "--signature", "size=small", "--reason", "Issue 7"]) == 0
    reasons = {(run.cell["size"], run.accepted_reason) for run in run_night().runs}
    assert reasons == {("small", "Issue 7"), ("large", "")}

    assert main(["accept", "a.yaml", "--reason", "Issue 8"]) == 0
    assert run_night().passed

    del checks["data"]
    assert main(["chaos", "a.yaml", "--max-time", "5s", "--jobs", "1", "--set", "size=small"]) == 0
    assert main(["accept", "a.yaml"]) == 0
    assert [entry.cell for entry in load_accepted(ACCEPTED_FILE).campaign_failures] == [
        "size=large"
    ]


def violate_at(node: str) -> CheckResult:
    finding = Finding("old", "the old bug", details={"time_ns": 0, "node": node})
    return CheckResult(Verdict.INVALID, finding.message, findings=(finding,))


@pytest.fixture
def accepted_at_cache(checks: dict[str, CheckResult], monkeypatch: pytest.MonkeyPatch) -> None:
    """Accept a failure that occurs in every run, at a node of the service `cache`."""
    monkeypatch.setattr("weaklink.harness.search.campaign.shrink_saved_run", lambda *_, **__: None)
    checks["data"] = violate_at("cache1")
    assert len(run_night().runs) > 3
    assert main(["accept", "a.yaml", "--reason", "Issue 7"]) == 0


@pytest.mark.usefixtures("accepted_at_cache")
def test_same_symptom_in_other_circumstances_is_new_until_it_is_accepted_again(
    checks: dict[str, CheckResult],
) -> None:
    assert run_night().passed
    checks["data"] = violate_at("db1")
    command = ["chaos", "a.yaml", "--max-time=3s", "--jobs=1", "--junit-xml=junit.xml"]
    for state in ("new", "ongoing"):
        assert main(command) == 1
        (group,) = load_triage(Path("results")).groups
        assert (group.state, group.differs_from_acceptance) == (state, True)
    assert xml.parse("junit.xml").find(".//skipped") is None
    assert group.run_dir
    assert not json.loads((group.run_dir / "results.json").read_text())["accepted_reason"]

    for _ in range(2):  # The second time, nothing is new.
        assert main(["accept", "a.yaml", "--reason", "Issue 8"]) == 0
        (entry,) = load_accepted(ACCEPTED_FILE).campaign_failures
        assert (entry.reason, list(entry.seen[0].nodes)) == ("Issue 8", ["at a node of db"])
    assert main(["accept", "a.yaml"]) == 0
    assert run_night().passed
    assert list_states() == ["accepted"]


@pytest.mark.usefixtures("accepted_at_cache")
def test_accepting_a_new_finding_keeps_the_entry_of_the_one_beside_it(
    checks: dict[str, CheckResult],
) -> None:
    (old,) = load_accepted(ACCEPTED_FILE).campaign_failures
    findings = (*checks["data"].findings, Finding("new", "the new bug"))
    checks["data"] = replace(checks["data"], findings=findings)
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 1
    assert main(["accept", "a.yaml", "--reason", "Issue 8"]) == 0
    kept, added = load_accepted(ACCEPTED_FILE).campaign_failures
    assert (kept, added.signature) == (old, "toy: data: new")


@pytest.mark.usefixtures("accepted_at_cache")
def test_one_run_in_other_circumstances_is_saved_but_stays_accepted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    nodes = iter(["cache1", "cache1", "db1"])
    monkeypatch.setattr(
        "weaklink.harness.check.run_checks._driver_check_results",
        lambda *_: {"data": violate_at(next(nodes, "cache1"))},
    )
    result = run_night()
    assert result.passed and result.triage
    assert [index for index, run in enumerate(result.runs) if run.directory] == [0, 2]
    assert "at a node of db" in result.triage.groups[0].explanation


@pytest.mark.usefixtures("accepted_at_cache")
def test_entry_without_circumstances_covers_every_failure_with_its_signature(
    checks: dict[str, CheckResult],
) -> None:
    ACCEPTED_FILE.write_text("campaign_failures: [{signature: 'toy: data: old', reason: Old}]")
    checks["data"] = violate_at("db1")
    assert run_night().passed


@pytest.mark.usefixtures("accepted_at_cache")
def test_accepted_failure_does_not_hide_a_later_one_in_the_same_runs(
    checks: dict[str, CheckResult],
) -> None:
    later = Finding("old", "the old bug", details={"time_ns": 1, "node": "db1"})
    checks["data"] = replace(checks["data"], findings=(*checks["data"].findings, later))
    with patch("weaklink.harness.run.run_plan.identify_build", return_value=OTHER_BUILD):
        assert not run_night().passed


@pytest.fixture
def further_runs(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, CheckResult]]:
    """Return the results of the next runs. Any others have only the old bug."""
    queue: list[dict[str, CheckResult]] = []
    monkeypatch.setattr("weaklink.harness.search.accept_sampling.SAMPLE_FACTOR", 5)
    monkeypatch.setattr(
        "weaklink.harness.check.run_checks._driver_check_results",
        lambda *_: queue.pop(0) if queue else {"data": make_violation("old")},
    )
    return queue


def count_accepted_runs() -> dict[str, tuple[int, int]]:
    entries = load_accepted(ACCEPTED_FILE).select_entries().items()
    return {name: (entry.seen[0].failed, entry.seen[0].runs) for name, entry in entries}


@pytest.mark.parametrize("search", ["chaos", "fuzz"])
def test_short_search_is_continued_and_only_its_own_checks_other_signatures_are_added(
    search: str, further_runs: list[dict[str, CheckResult]], capsys: Output
) -> None:
    assert main([search, "a.yaml", *ONE_RUN]) == 1
    triage = load_triage(Path("results"))
    further_runs += [
        {"data": make_violation("old", "rare")},
        {"data": make_violation("alone")},
        {"data": make_violation("old"), "other": make_violation("beside")},
    ]
    assert main(["accept", "a.yaml", "--reason", "Issue 7"]) == 0
    assert count_accepted_runs() == {"toy: data: old": (5, 6), "toy: data: rare": (1, 6)}
    output = capsys.readouterr().out
    assert "still new  toy: data: alone" in output and "still new  toy: other: beside" in output
    assert load_triage(Path("results")) == triage


def test_failure_that_was_accepted_again_with_further_runs_is_no_longer_new(
    further_runs: list[dict[str, CheckResult]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.search.campaign.shrink_saved_run", lambda *_, **__: None)
    for node in ("cache1", "db1"):
        further_runs[:] = [{"data": violate_at(node)}] * 100
        assert not run_night().passed
        assert main(["accept", "a.yaml", "--reason", node]) == 0
    assert main(["accept", "a.yaml"]) == 0


def test_runs_of_other_programs_are_not_accepted(
    further_runs: list[dict[str, CheckResult]],
) -> None:
    assert main(["chaos", "a.yaml", *ONE_RUN]) == 1
    further_runs.append({"data": make_violation("old", "introduced")})
    with patch("weaklink.harness.run.run_plan.identify_build", return_value=OTHER_BUILD):
        assert main(["accept", "a.yaml", "--reason", "Issue 7"]) == 0
    assert count_accepted_runs() == {"toy: data: old": (1, 1)}


@pytest.mark.parametrize(
    ("search_options", "accept_options"), [(["--set", "rate=10"], []), ([], ["--max-time", "0s"])]
)
def test_accept_runs_nothing_with_saved_options_or_without_time(
    search_options: list[str], accept_options: list[str], further_runs: list[dict[str, CheckResult]]
) -> None:
    assert main(["chaos", "a.yaml", *ONE_RUN, *search_options]) == 1
    further_runs.append({})
    assert main(["accept", "a.yaml", "--reason", "Issue 7", *accept_options]) == 0
    assert further_runs


def test_reports_name_the_commits_between_which_a_failure_began(
    checks: dict[str, CheckResult], monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setattr("weaklink.harness.search.campaign.shrink_saved_run", lambda *_, **__: None)
    monkeypatch.setenv("GIT_CEILING_DIRECTORIES", str(Path.cwd().parent))
    monkeypatch.setenv("GITHUB_REPOSITORY", "team/store")
    bug = checks.pop("data")
    for commit in "abcd":
        monkeypatch.setenv("GITHUB_SHA", commit * 40)
        if commit == "c":
            checks["data"] = bug
        run_night()
    assert "git log bbbbbbbbb..ccccccccc" in Path("results/index.html").read_text()
    capsys.readouterr()
    main(["github"])
    assert "team/store/compare/bbbbbbbbb...ccccccccc" in capsys.readouterr().out
