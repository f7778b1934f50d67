"""`weaklink verify` decides on each finding of a failed test, without any step in between."""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.exit_codes import (
    EXIT_CANNOT_TELL,
    EXIT_FAILED,
    EXIT_INTERRUPTED,
    EXIT_OK,
    EXIT_UNKNOWN,
    EXIT_USAGE,
)
from weaklink.harness.build.episode_stage import EpisodeStage
from weaklink.harness.check.run_checks import start_checks
from weaklink.harness.cli.main import main
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.visit_counts import VISIT_COUNTS_FILE
from weaklink.harness.search.failed_visits import MIN_FAILURES, WANTED_FAILURES, load_failed_test
from weaklink.nemesis.recorded.episodes import FailoverOutcome

EPISODES = ("first", "second", "third")
NEEDED_VISITS = 39  # After eight failures in eight visits.
NEEDED_CLUSTERS = 5
# Findings about answers, and one about the replicas.
STALE, DUPLICATE, DIVERGED = "element-stale", "element-duplicated", "replicas-diverged"
OTHER_STALE = "non-monotonic-read"  # It has the same symptom as STALE.
NO_FAILOVER = "no-failover"  # It is no violation, and so has no code.
LATEST = Path("results/latest")

# Returns the code that a visit shows, given its episode and its number on the cluster, or "".
Bug = Callable[[str, int], str]


def in_episodes(**codes: str) -> Bug:
    return lambda episode, number: codes.get(episode, "")


class Project:
    """A simulated system whose bugs a test dictates. Each call of `edit` makes another build.

    Attributes:
        clusters: The episodes that each cluster of the latest command has visited.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
        self.clusters: list[list[str]] = []
        self.output = ""
        self._capsys = capsys
        self._bug = in_episodes()
        self._digest = 0
        self._code = ""
        run_visit = EpisodeStage._run_visit

        def identify_build(plan: Plan, test: Any) -> ProgramBuild:
            self.clusters.append([])
            self._code = ""
            return ProgramBuild(digest=f"{self._digest:064x}")

        def visit_and_fail(stage: EpisodeStage, visit: Any) -> Any:
            outcome = yield from run_visit(stage, visit)
            self.clusters[-1].append(visit.name)
            self._code = self._bug(visit.name, len(self.clusters[-1]))
            if self._code == NO_FAILOVER:
                self._code = ""
                return replace(outcome, failover=FailoverOutcome.UNSERVED)
            if self._code:
                stage.report_crash()
            return outcome

        def check(run: Any) -> Any:
            suite, results = start_checks(run)
            if self._code:
                results["data"] = CheckResult.invalid(Finding(self._code, "a bug"))
            return suite, results

        monkeypatch.setattr("weaklink.harness.search.failed_visits.MIN_REPEAT_TIME_S", 10**6)
        # The findings share the time, so a real clock would decide which is repeated next.
        clock = SimpleNamespace(monotonic=count().__next__)
        monkeypatch.setattr("weaklink.harness.search.failed_visits.time", clock)
        monkeypatch.setattr(EpisodeStage, "_run_visit", visit_and_fail)
        monkeypatch.setattr("weaklink.harness.run.run_plan.start_checks", check)
        monkeypatch.setattr("weaklink.harness.run.run_plan.identify_build", identify_build)
        monkeypatch.setattr("weaklink.harness.run.run_plan._should_replay", lambda *_: False)
        monkeypatch.setattr("weaklink.harness.run.saving.RunSaver._needs_report", lambda *_: False)
        monkeypatch.setattr("weaklink.harness.run.saved_report._revise_report", lambda _, run: run)
        monkeypatch.setattr(
            "weaklink.harness.cli.commands.verify.has_unchanged_programs",
            lambda build: int(build.digest, 16) == self._digest,
        )
        slow = {"fault": "slow", "targets": "n1", "delay": "1ms", "duration": "500ms"}
        plan = {
            "system": "toy",
            "nodes": 1,
            "workload": "register",
            "nemesis": [{"episode": name, **slow} for name in EPISODES],
            "concurrency": 1,
            "rate": 10,
            "time_limit": "1ms",
            "thresholds": {"min_ok_ops": 0, "min_ok_ops_during_faults": 0},
        }
        Path("a.yaml").write_text(yaml.safe_dump(plan))

    def edit(self, bug: Bug) -> None:
        self._bug = bug
        self._digest += 1

    def fail(self, bug: Bug, *options: str) -> None:
        self.edit(bug)
        assert self._run("run", "a.yaml", *options) == EXIT_FAILED

    def verify(self, *options: str, run: str = "latest") -> int:
        return self._run("verify", run, "--seed", "1", "--jobs", "1", *options)

    def list_verdicts(self) -> list[str]:
        labels = ("FIXED", "NOT FIXED", "CANNOT TELL")
        headings = [line.split("  ")[0] for line in self.output.splitlines()]
        return [heading for heading in headings if heading in labels]

    def _run(self, *arguments: str) -> int:
        self.clusters.clear()
        exit_code = main(list(arguments))
        self.output = self._capsys.readouterr().out
        return exit_code


@pytest.fixture
def project(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    in_process_runs: None,
) -> Project:
    monkeypatch.chdir(tmp_path)
    return Project(monkeypatch, capsys)


def count_failures() -> list[int]:
    test = load_failed_test(LATEST)
    assert test
    return test.list_failure_counts()


@pytest.mark.quick
def test_fix_is_verified_straight_after_the_failed_test(project: Project) -> None:
    project.fail(in_episodes(second=STALE))
    assert f"weaklink verify results/a/{LATEST.resolve().name}" in project.output
    assert project.clusters[-WANTED_FAILURES:] == [["second"]] * WANTED_FAILURES

    project.edit(in_episodes())
    assert project.verify() == EXIT_OK
    *repetitions, whole_test = project.clusters
    assert whole_test == list(EPISODES)
    assert {name for cluster in repetitions for name in cluster} == {"second"}
    assert NEEDED_VISITS <= sum(map(len, repetitions)) < 2 * NEEDED_VISITS
    assert NEEDED_CLUSTERS <= len(repetitions) < 2 * NEEDED_CLUSTERS


def test_missing_failover_is_verified_like_a_violation(project: Project) -> None:
    project.edit(in_episodes(second=NO_FAILOVER))
    assert main(["run", "a.yaml", "--set", "thresholds.min_ok_ops_during_faults=1"]) == EXIT_UNKNOWN
    assert count_failures() == [WANTED_FAILURES]
    project.edit(in_episodes(second=NO_FAILOVER))
    assert project.verify() == EXIT_FAILED
    project.edit(in_episodes(third=NO_FAILOVER))
    assert project.verify() == EXIT_FAILED
    project.edit(in_episodes())
    assert project.verify() == EXIT_OK
    assert sum(map(len, project.clusters)) >= NEEDED_VISITS


def test_episodes_that_the_machine_lacked_do_not_prevent_a_verdict(project: Project) -> None:
    lacking = {"second": "It lacks a preparation.", "fourth": "There is no FUSE."}
    project.fail(in_episodes(second=STALE), "--set", f"unavailable_episodes={json.dumps(lacking)}")
    project.edit(in_episodes())
    assert project.verify() == EXIT_OK


def test_bug_that_became_rarer_is_not_fixed(project: Project) -> None:
    project.fail(in_episodes(second=STALE))
    project.edit(lambda *_: STALE if sum(map(len, project.clusters)) == NEEDED_VISITS else "")
    assert project.verify() == EXIT_FAILED


def test_bug_of_a_new_cluster_gets_enough_new_clusters(project: Project) -> None:
    project.fail(lambda episode, number: STALE if number == 1 and episode == "first" else "")
    project.edit(lambda *_: STALE if len(project.clusters) == NEEDED_CLUSTERS else "")
    assert project.verify() == EXIT_FAILED
    assert project.clusters[-1] == ["first"] and len(project.clusters[-2]) > 1


def test_bug_of_an_old_cluster_is_measured_and_found_on_old_clusters(project: Project) -> None:
    def bug(episode: str, number: int) -> str:
        is_old = number >= 7 or "first" in project.clusters[-1]
        return STALE if episode == "third" and is_old else ""

    project.fail(bug)
    assert count_failures() == [WANTED_FAILURES]
    project.edit(bug)
    assert project.verify() == EXIT_FAILED
    assert project.clusters == [["third"] * 7]


def test_finding_is_verified_in_the_visit_that_shows_it_most_often(project: Project) -> None:
    def bug(episode: str, number: int) -> str:
        is_lucky = len(project.clusters) == 1 and episode == "first"
        return STALE if is_lucky or episode == "third" else ""

    project.fail(bug)
    assert count_failures() == [WANTED_FAILURES]
    assert sum(cluster[0] == "first" for cluster in project.clusters) == 2  # It was soon left.
    project.edit(in_episodes(third=STALE))
    assert project.verify() == EXIT_FAILED
    assert project.clusters == [["third"]]
    project.edit(in_episodes())
    assert project.verify() == EXIT_OK


def test_finding_may_be_measured_in_the_visit_of_another(project: Project) -> None:
    def bug(episode: str, number: int) -> str:
        cluster = len(project.clusters)
        if episode == "third" and cluster == 2:
            return DUPLICATE
        return (DUPLICATE, STALE)[cluster % 2] if episode == "first" else ""

    project.fail(bug)
    test = load_failed_test(LATEST)
    assert test and test.choose_visit(2) is test.choose_visit(1)
    assert min(test.list_failure_counts()) >= WANTED_FAILURES


def test_later_finding_alone_keeps_the_measurement_from_the_visit_of_another(
    project: Project,
) -> None:
    def bug(episode: str, number: int) -> str:
        cluster = len(project.clusters)
        if episode == "third" and cluster == 2:
            return DUPLICATE
        return (DUPLICATE, STALE)[cluster % 2] if episode == "first" else ""

    project.fail(bug)
    test = load_failed_test(LATEST)
    assert test
    later_run = LATEST.resolve().with_name(test.known[1].run)
    project.edit(in_episodes())
    assert project.verify(run=str(later_run)) == EXIT_OK
    assert project.list_verdicts() == ["FIXED"]


@pytest.mark.parametrize(("always_fails", "failures"), [(True, MIN_FAILURES), (False, 1)])
def test_only_a_finding_that_always_recurs_is_measured_after_the_time_is_up(
    project: Project, monkeypatch: pytest.MonkeyPatch, always_fails: bool, failures: int
) -> None:
    def bug(episode: str, number: int) -> str:
        is_failing = always_fails or number > 1
        return STALE if episode == "third" and is_failing else ""

    def read_clock() -> float:
        """Let the time run out during the first repetition."""
        return 0 if len(project.clusters) < 2 else math.inf

    clock = SimpleNamespace(monotonic=read_clock)
    monkeypatch.setattr("weaklink.harness.search.failed_visits.time", clock)
    project.fail(bug)
    assert count_failures() == [failures]


def test_fix_of_only_the_first_episode_is_no_fix(project: Project) -> None:
    project.fail(in_episodes(first=STALE, third=STALE))
    project.edit(in_episodes(third=STALE))
    assert project.verify() == EXIT_FAILED


@pytest.mark.parametrize("episode", ["second", "third"])
def test_new_failure_may_share_the_cause(project: Project, episode: str) -> None:
    project.fail(in_episodes(second=STALE))
    project.edit(in_episodes(**{episode: DUPLICATE}))
    assert project.verify() == EXIT_CANNOT_TELL


@pytest.mark.parametrize(
    ("is_same_build", "exit_code"), [(True, EXIT_OK), (False, EXIT_CANNOT_TELL)]
)
def test_finding_of_another_test_of_the_failed_build_is_not_new(
    project: Project, is_same_build: bool, exit_code: int
) -> None:
    def bug(episode: str, number: int) -> str:
        return DIVERGED if number == 3 else ""

    project.fail(in_episodes(first=DIVERGED, third=STALE))
    if not is_same_build:
        project.edit(in_episodes(third=STALE))
    assert main(["run", "a.yaml", "--episode", "third"]) == EXIT_FAILED
    project.edit(bug)
    assert project.verify() == exit_code


def test_finding_with_other_settings_is_new(project: Project) -> None:
    project.fail(in_episodes(first=DIVERGED, third=STALE), "--set", "workload.keys=1")
    assert main(["run", "a.yaml", "--episode", "third"]) == EXIT_FAILED
    project.edit(lambda episode, number: DIVERGED if number == 3 else "")
    assert project.verify() == EXIT_CANNOT_TELL


def test_accepted_finding_is_not_new_after_a_plain_run(project: Project) -> None:
    project.fail(in_episodes(third=STALE))
    project.edit(lambda episode, number: DIVERGED if number == 3 else "")
    assert project.verify() == EXIT_CANNOT_TELL
    entry = {"signature": f"toy: data: {DIVERGED}", "reason": "Issue 1"}
    Path("a.accepted.yaml").write_text(yaml.safe_dump({"campaign_failures": [entry]}))
    assert project.verify() == EXIT_OK


def test_symptom_with_another_signature_is_not_called_the_same_failure(project: Project) -> None:
    project.fail(in_episodes(third=STALE))
    project.edit(in_episodes(third=STALE))
    assert project.verify() == EXIT_FAILED
    assert "another form" not in project.output
    project.edit(in_episodes(third=OTHER_STALE))
    assert project.verify() == EXIT_FAILED
    assert "another form" in project.output


def test_each_finding_gets_a_verdict(project: Project) -> None:
    project.fail(in_episodes(first=STALE, third=DUPLICATE))
    project.edit(in_episodes(first=STALE))
    assert project.verify() == EXIT_FAILED
    assert project.list_verdicts() == ["NOT FIXED", "FIXED"]
    assert "now has only other findings" in project.output
    assert project.output.count("Finding 1 (stale read) is not fixed") == 1

    test = load_failed_test(LATEST)
    assert test and project.verify(run=str(test.visits[1].run_dir)) == EXIT_OK
    assert project.list_verdicts() == ["FIXED"]


@pytest.mark.parametrize(("known", "verdict"), [(STALE, "CANNOT TELL"), (DIVERGED, "FIXED")])
def test_visit_with_a_known_finding_counts_only_if_it_cannot_hide_the_other(
    project: Project, known: str, verdict: str
) -> None:
    project.fail(in_episodes(first=known, third=DUPLICATE))
    project.edit(in_episodes(first=known, third=known))
    assert project.verify() == EXIT_FAILED
    assert project.list_verdicts() == ["NOT FIXED", verdict]
    assert project.output.count("finding 2 are slow, because an older bug (") == 1


def test_interrupt_prints_the_verdicts_and_the_evidence_so_far(project: Project) -> None:
    def bug(episode: str, number: int) -> str:
        if len(project.clusters) == 4:
            raise KeyboardInterrupt
        return STALE if episode == "first" else ""

    project.fail(in_episodes(first=STALE, third=DUPLICATE))
    project.edit(bug)
    assert project.verify() == EXIT_INTERRUPTED
    assert project.list_verdicts() == ["NOT FIXED", "CANNOT TELL"]
    assert "was interrupted" in project.output and "on 2 clusters passed" in project.output
    assert "are slow" not in project.output


def test_invalid_plan_file_gets_a_warning_and_the_saved_plan_is_used(
    project: Project, caplog: pytest.LogCaptureFixture
) -> None:
    project.fail(in_episodes(second=STALE))
    project.edit(in_episodes())
    Path("a.yaml").write_text("system: [")
    assert project.verify() == EXIT_OK
    assert "the saved plan is used unchanged" in caplog.text


def test_finding_that_its_visit_alone_never_shows_is_not_called_fixed(project: Project) -> None:
    def bug(episode: str, number: int) -> str:
        if episode == "third" and "second" in project.clusters[-1]:
            return DUPLICATE
        return STALE if episode == "first" else ""

    project.fail(bug)
    assert count_failures() == [WANTED_FAILURES, 0]
    assert "too rare for `verify`" in project.output
    project.edit(in_episodes())
    assert project.verify() == EXIT_CANNOT_TELL
    assert project.list_verdicts() == ["FIXED", "CANNOT TELL"]
    assert "has now passed once" in project.output


@pytest.mark.parametrize(("failures", "advice"), [(2, "measure more"), (8, "weaklink shrink")])
def test_what_cannot_finish_does_not_start(
    project: Project, monkeypatch: pytest.MonkeyPatch, failures: int, advice: str
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("weaklink.harness.search.failed_visits.WANTED_FAILURES", failures)
        project.fail(in_episodes(second=STALE))
    path = LATEST / VISIT_COUNTS_FILE
    saved = json.loads(path.read_text())
    saved["visits"][0]["times"] |= {"visits_s": 12 * 3600, "setup_s": 0}
    path.write_text(json.dumps(saved))
    project.edit(in_episodes())
    assert project.verify() == EXIT_CANNOT_TELL
    assert not project.clusters and " days" in project.output
    assert advice in project.output


def test_verify_measures_what_a_hurried_test_has_left_out(project: Project) -> None:
    project.fail(in_episodes(second=STALE), "--fail-fast")
    assert len(project.clusters) == 1 and "weaklink verify" in project.output
    assert project.verify() == EXIT_FAILED
    assert count_failures() == [WANTED_FAILURES]
    project.edit(in_episodes())
    assert project.verify() == EXIT_OK
    assert project.clusters[-1] == ["first", "second"]


def test_fix_before_any_measurement_is_told_how_to_get_one(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    project.fail(in_episodes(second=STALE), "--fail-fast")
    project.edit(in_episodes())
    monkeypatch.setattr("weaklink.harness.search.verify._VerifySource._is_too_long", lambda _: True)
    assert project.verify() == EXIT_CANNOT_TELL
    assert "undo the fix" in project.output and "3,996" not in project.output


def test_build_that_changes_meanwhile_is_not_counted(project: Project) -> None:
    def bug(episode: str, number: int) -> str:
        if len(project.clusters) == 3:
            project.edit(bug)
        return STALE if episode == "third" else ""

    project.fail(bug)
    assert count_failures() == [2]


def test_interrupt_of_the_repetitions_keeps_the_verdict_and_the_counts(
    project: Project, capsys: pytest.CaptureFixture[str]
) -> None:
    def bug(episode: str, number: int) -> str:
        if len(project.clusters) == 4:
            raise KeyboardInterrupt
        return STALE if episode == "third" else ""

    project.edit(bug)
    assert main(["run", "a.yaml", "--junit-xml", "junit.xml"]) == EXIT_FAILED
    summary, _, rest = capsys.readouterr().out.partition("The test is over")
    assert "FAIL  a" in summary and "weaklink verify" in rest
    assert "<failure" in Path("junit.xml").read_text()
    assert count_failures() == [2]


def test_counts_of_an_edited_plan_are_void_and_damaged_ones_are_refused(project: Project) -> None:
    project.fail(in_episodes(third=STALE))
    plan_file = LATEST / "plan.yaml"
    plan_file.write_text(plan_file.read_text().replace("500ms", "50ms"))
    assert count_failures() == [0]
    (LATEST / VISIT_COUNTS_FILE).write_text('{"format_version": 1, "visits": [3]}')
    assert project.verify() == EXIT_USAGE
