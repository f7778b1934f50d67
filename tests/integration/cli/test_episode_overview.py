"""The reports of a test begin with its table and findings, whichever of its runs has them."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import pytest

from tests.integration.plans.test_finding_graphs import kill, make_failing_plan, run_saved
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.build.build import build_plan
from weaklink.harness.cli.main import main
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.system import plugin
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.report import write_results_index
from weaklink.harness.report.text.failure_report import render_standalone_markdown
from weaklink.harness.results.results_export import export_results
from weaklink.harness.results.results_merge import copy_job_results
from weaklink.harness.results.run_origin import make_key
from weaklink.harness.results.saved_table import load_table
from weaklink.harness.results.triage import load_triage
from weaklink.harness.run.series import select_episodes

HOSTILE_NAME = "<script>|[a](b)"
QUIET = {"episode": "quiet", "fault": "slow", "targets": "n2", "delay": "1ms", "duration": "100ms"}


@pytest.fixture(scope="module")
def saved_test(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the results of a test whose first two runs have a finding each. The third passes."""
    results_dir = tmp_path_factory.mktemp("results")
    plan = make_failing_plan("deaf", kill("n3"), kill("n1"), QUIET, recovery_time="5s")
    assert len(run_saved(plan, results_dir).episode_table.runs) == 3
    return results_dir


@pytest.fixture
def runs(saved_test: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Return the runs of a copy of that test, in order."""
    monkeypatch.chdir(tmp_path)
    shutil.copytree(saved_test, "results", symlinks=True)
    return sorted(Path("results").glob("episodes/2*"))


def read_overview(run_dir: Path) -> str:
    page = (run_dir / "report.html").read_text()
    return page.partition('<section id="tab-episodes"')[2].partition("</section>")[0]


def list_links(run_dir: Path) -> set[Path]:
    """Return the files to which the page's overview and failure.md link."""
    urls = re.findall(r'(?:href|src)="([^"#]+)"', read_overview(run_dir))
    urls += re.findall(r"(?<!\\)\]\(([^)]+)\)", (run_dir / "failure.md").read_text())
    return {(run_dir / unquote(url)).resolve() for url in urls}


def edit_findings(path: Path, **fields: Any) -> None:
    saved = json.loads(path.read_text())
    for finding in saved["episode_table"]["findings"]:
        finding |= fields
    path.write_text(json.dumps(saved))


def test_main_run_has_all_episodes_and_links_to_the_other_findings(runs: list[Path]) -> None:
    first, second, _ = runs
    markdown = (first / "failure.md").read_text()
    assert re.findall(r"(?m)^\| (. [\w-]+) \|", markdown) == ["✗ kill-n3", "✗ kill-n1", "✓ quiet"]
    assert re.findall(r'<span class="mark \w+">(.)', read_overview(first)) == ["✗", "✗", "✓"]
    expected = [first / "anomalies/replica-states.svg", second / "anomalies/outage.svg"]
    assert list_links(first) >= {path.resolve() for path in (*expected, second / "report.html")}
    for run in (first, second):
        for name in ("failure.md", "report.html"):
            assert "the run stopped early" not in (run / name).read_text()


def test_later_run_points_to_the_main_run_and_has_only_its_own_episodes(runs: list[Path]) -> None:
    first, second, third = runs
    assert (first / "failure.md").resolve() in list_links(second)
    assert "quiet" not in read_overview(second)
    assert main(["report", str(third)]) == EXIT_OK
    assert "this report covers only one" in (third / "report.html").read_text()
    assert "quiet" in read_overview(third)


def test_only_the_main_run_numbers_its_findings(runs: list[Path]) -> None:
    first, second, _ = runs
    number = re.compile(r"(?m)^\*\*(\d)\\?\. ")
    assert number.findall((first / "failure.md").read_text()) == ["1", "2", "3"]
    later_report = (second / "failure.md").read_text()
    assert "Seen in: kill-n1" in later_report
    assert not number.search(later_report) and "(1)**" not in later_report


def test_report_leaves_the_faults_of_several_episodes_to_the_saved_plan(runs: list[Path]) -> None:
    plan = (runs[0] / "failure.md").read_text().partition("## The plan")[2]
    assert "plan.yaml" in plan and "kill-n3" not in plan
    assert "defect: deaf" in plan and "recovery_time: 5s" in plan
    assert "kill-n3" in json.loads((runs[0] / "failure.json").read_text())["plan"]


def test_errors_of_other_clusters_follow_the_findings(runs: list[Path]) -> None:
    first, second, _ = runs
    path = first / "failure.json"
    saved = json.loads(path.read_text())
    error = {"count": 1, "nodes": ["n1"], "time_ns": 0, "place": "n1/node.log:1"}
    saved["logged_errors"] = [
        error | {"headline": "OwnError", "run": first.name},
        error | {"headline": "LaterError", "run": second.name},
    ]
    path.write_text(json.dumps(saved))
    before, _, after = render_standalone_markdown(first).partition("## 3 findings")
    assert "OwnError" in before and "OwnError" not in after
    assert "LaterError" in after and "LaterError" not in before


def test_links_survive_export_and_merge(runs: list[Path]) -> None:
    export_results(Path("results"), Path("exported"))
    copy_job_results(Path("exported"), Path("merged"))
    shutil.rmtree("results")
    merged = Path("merged/episodes") / runs[0].name
    links = list_links(merged)
    assert len({link.parent for link in links}) > 2 and all(link.is_file() for link in links)
    assert main(["report", str(merged)]) == EXIT_OK
    assert list_links(merged) == links


def test_copy_of_the_main_run_keeps_its_own_graph_and_the_other_findings_as_text(
    runs: list[Path], capsys: pytest.CaptureFixture[str]
) -> None:
    copy = Path(shutil.copytree(runs[0], "bug"))
    assert main(["report", "bug"]) == EXIT_OK
    links = list_links(copy)
    assert (copy / "anomalies/replica-states.svg").resolve() in links
    assert all(link.is_file() and link.is_relative_to(copy.resolve()) for link in links)
    assert "No recovery" in read_overview(copy)
    assert main(["check", "bug"]) == EXIT_FAILED
    output = capsys.readouterr().out
    assert "No recovery" in output and "the run stopped early" not in output


def test_run_that_only_has_the_name_of_a_sibling_is_not_linked(runs: list[Path]) -> None:
    (runs[1] / "results.json").write_text("{}")
    assert {finding.run for finding in load_table(runs[0]).findings} == {runs[0].name, ""}


@pytest.mark.parametrize(
    "fields",
    [{"run": "../../outside"}, {"graph": "../../../outside/a.svg"}, {"graph": "anomalies/a.svg"}],
)
def test_saved_table_gives_no_command_link_or_markup(
    runs: list[Path], fields: dict[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    first = runs[0]
    Path("outside").mkdir()
    Path("outside/a.svg").touch()
    (first / "anomalies/a.svg").symlink_to(Path("outside/a.svg").resolve())
    hostile = {"command": "touch pwned", "summary": HOSTILE_NAME, "details": ["\x1b[2J"], **fields}
    for name in ("results.json", "failure.json"):
        edit_findings(first / name, **hostile)
    assert main(["check", str(first)]) == EXIT_FAILED
    texts = [capsys.readouterr().out, render_standalone_markdown(first)]
    (first / "anomalies/a.svg").unlink()
    assert main(["report", str(first)]) == EXIT_OK
    texts += [read_overview(first), (first / "failure.md").read_text()]
    for text in texts:
        assert "script" in text and not re.search("pwned|outside|/a.svg|\x1b", text)
    assert not any(re.search(r"(?<!\\)<script", text) for text in texts[1:])


def test_triage_counts_a_test_once_and_shows_each_finding_with_its_plot(runs: list[Path]) -> None:
    triage = load_triage(Path("results"))
    (session,) = triage.sessions
    assert (session.runs, session.failed, session.gaps) == (1, 1, {})
    assert {group.run_dir for group in triage.groups} == set(runs[:2])
    assert all(group.runs == 1 and group.plot for group in triage.groups)
    assert "1 run saved" in write_results_index(Path("results")).read_text()


def test_cluster_that_passed_is_no_pass_of_the_plan_even_without_its_main_run(
    runs: list[Path],
) -> None:
    shutil.rmtree(runs[0])
    (session,) = load_triage(Path("results")).sessions
    assert (session.passed, session.failed) == (0, 1)


def test_pass_of_one_episode_says_nothing_about_the_whole_plan() -> None:
    whole = build_plan(make_failing_plan("deaf", kill("n3"), QUIET))
    assert make_key(select_episodes(whole, ["quiet"]).plan) != make_key(whole.plan)


def test_github_summary_has_the_table_once(
    runs: list[Path], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    edit_findings(runs[0] / "results.json", command="touch pwned")
    main(["github"])
    tests = capsys.readouterr().out.partition("### New")[0]
    assert re.findall(r"(?m)^\| (. [\w-]+) \|", tests) == ["✗ kill-n3", "✗ kill-n1", "✓ quiet"]
    assert set(re.findall(r"weaklink replay (\S+)", tests)) == {str(runs[0]), str(runs[1])}
    assert "pwned" not in tests


@plugin
class SilentChecker:
    """A user's checker, which `weaklink report` does not import."""

    name = "silent"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        return CheckResult(Verdict.VALID)


def test_main_run_has_the_whole_table_if_the_plan_has_its_own_checker(tmp_path: Path) -> None:
    plan = make_failing_plan("deaf", kill("n3"), QUIET, checkers=[f"{__name__}:SilentChecker"])
    run_dir = run_saved(plan, tmp_path).directory
    assert "| ✓ quiet |" in (run_dir / "failure.md").read_text()


def test_several_tests_have_their_episodes_in_junit_and_no_gap_of_an_early_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    plan = make_failing_plan("deaf", kill("n3"), QUIET, test_count=2)
    Path("plan.yaml").write_text(dump_plan(plan))
    assert main(["run", "plan.yaml", "--jobs=1", "--junit-xml=junit.xml"]) == EXIT_FAILED
    report = Path("junit.xml").read_text()
    assert 'tests="6" failures="4" errors="0"' in report
    assert GapCode.RUN_NOT_FINISHED not in report + capsys.readouterr().out
