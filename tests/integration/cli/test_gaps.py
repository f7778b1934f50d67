"""Gaps and remedies in every output, and the ways to accept a gap."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from weaklink import plugin
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.checker.run.stats import StatsChecker
from weaklink.harness.build.plan_loader import load_plans
from weaklink.harness.cli.main import main
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.pytest_plugin import WeaklinkFixture

GAP = Gap(GapCode.RECOVERY_NOT_CHECKED, "the cellar was dark", "Bring a lamp.")
ACCEPT = ["--accept-gap", str(GAP.code)]
PLAN = """
system: toy
nodes: 1
workload: register
time_limit: 2s
"""
Output = pytest.CaptureFixture[str]


@plugin
class CheckerWithGap:
    name = "with-gap"

    def check(self, *_: object) -> CheckResult:
        return CheckResult(Verdict.VALID, gaps=(GAP,))


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(StatsChecker, "check", CheckerWithGap.check)
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")
    Path("plan.yaml").write_text(PLAN)


def test_gap_makes_run_unknown_and_every_output_has_its_remedy(capsys: Output) -> None:
    assert main(["run", "plan.yaml", "--junit-xml", "junit.xml"]) == 2
    terminal = capsys.readouterr().out
    assert terminal.count(GAP.message) == terminal.count(GAP.remedy) == 1
    main(["github"])
    saved = ("results.json", "report.html", "failure.md", "failure.json")
    for name in (
        "junit.xml",
        "summary.md",
        "results/index.html",
        *(f"results/latest/{file_name}" for file_name in saved),
    ):
        text = Path(name).read_text()
        assert GAP.message in text and GAP.remedy in text, name


def test_accepted_gap_passes_and_is_still_shown(capsys: Output) -> None:
    assert main(["run", "plan.yaml", "--junit-xml", "junit.xml", *ACCEPT]) == 0
    terminal = capsys.readouterr().out
    assert GAP.message in terminal and " ".join(ACCEPT) in terminal
    main(["github"])
    for name in ("junit.xml", "results/latest/report.html"):
        assert GAP.message in Path(name).read_text(), name
    for name in ("summary.md", "results/index.html"):
        assert GAP.code in Path(name).read_text(), name
    assert main(["check", "results/latest"]) == 0


def test_gap_of_saved_run_can_be_accepted_later(capsys: Output) -> None:
    assert main(["run", "plan.yaml", "--json"]) == 2
    [gap] = json.loads(capsys.readouterr().out)["evidence"]["gaps"]
    assert (gap["code"], gap["remedy"], gap["is_accepted"]) == (GAP.code, GAP.remedy, False)
    assert main(["check", "results/latest"]) == 2
    assert main(["check", "results/latest", "--accept-gap", "plans-not-run"]) == 2
    assert main(["check", "results/latest", *ACCEPT]) == 0


@pytest.mark.parametrize("command", ["chaos", "fuzz"])
def test_campaign_passes_only_if_gap_is_accepted(command: str, capsys: Output) -> None:
    arguments = [command, "plan.yaml", "--max-time", "0s", "--jobs", "1", "--seed", "0"]
    arguments += ["--set", f"checkers={__name__}:CheckerWithGap"]  # Workers are not patched.
    assert main(arguments) == 2
    assert GAP.remedy in capsys.readouterr().out
    assert main([*arguments, *ACCEPT]) == 0
    assert GAP.code in capsys.readouterr().out


def test_skipped_check_is_a_gap_of_the_run_and_of_its_recheck() -> None:
    assert main(["run", "plan.yaml", "--set", "expect.assertions=valid", *ACCEPT]) == 2
    assert main(["check", "results/latest"]) == 2
    assert main(["check", "results/latest", "--accept-gap", "check-skipped"]) == 0


def test_unfinished_run_does_not_pass() -> None:
    assert main(["run", "plan.yaml", *ACCEPT]) == 0
    Path("results/latest/results.json").unlink()
    assert main(["check", "results/latest"]) == 2
    assert main(["check", "results/latest", "--accept-gap", "run-not-finished"]) == 0


def test_pytest_failure_has_remedy(tmp_path: Path) -> None:
    with pytest.raises(pytest.fail.Exception, match=GAP.remedy):
        WeaklinkFixture(tmp_path)("plan.yaml")


@pytest.mark.parametrize("declared", ["plans-not-run", "[plans-not-run]"])
def test_flag_adds_to_gaps_that_plan_accepts(declared: str) -> None:
    Path("plan.yaml").write_text(f"{PLAN}accept_gaps: {declared}")
    [plan] = load_plans(["plan.yaml"], PlanOverrides(accept_gaps=(str(GAP.code),)))
    assert tuple(plan.accept_gaps) == (GapCode.PLANS_NOT_RUN, GAP.code)


@pytest.mark.parametrize("command", ["run", "chaos", "fuzz", "check"])
def test_misspelled_code_is_rejected(command: str, capsys: Output) -> None:
    assert main([command, "plan.yaml", "--accept-gap", "plan-not-run"]) == 254
    assert "plans-not-run" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["chaos", "fuzz"])
def test_campaign_without_time_for_a_plan_does_not_pass(
    command: str, in_process_runs: None
) -> None:
    Path("other.yaml").write_text(PLAN)
    arguments = [command, "plan.yaml", "other.yaml", "--max-time=1ns", "--seed=0", *ACCEPT]
    arguments += ["--accept-gap", "faults-not-tested"]  # The only run ends before its fault.
    assert main([*arguments, "--junit-xml", "junit.xml"]) == 2
    main(["github"])
    for name in ("junit.xml", "summary.md", "results/index.html"):
        assert GapCode.PLANS_NOT_RUN in Path(name).read_text(), name
    assert main([*arguments, "--accept-gap", "plans-not-run"]) == 0
    assert main([*arguments, "--shard", "1/2"]) == 0


@pytest.mark.parametrize(("expected", "exit_code"), [("invalid", 1), ("valid", 2)])
def test_only_a_campaign_without_a_failure_ends_with_its_gap(
    expected: str, exit_code: int, in_process_runs: None, capsys: Output
) -> None:
    for name in ("plan.yaml", "other.yaml"):
        Path(name).write_text(f"{PLAN}expect: {{linearizable: {expected}}}")
    arguments = ["chaos", "plan.yaml", "other.yaml", "--max-time=1ns", "--seed=0", *ACCEPT]
    assert main(arguments) == exit_code
    output = capsys.readouterr().out
    ends_with_gap = output.index(GapCode.PLANS_NOT_RUN) > output.index("\n1 run: ")
    assert ends_with_gap == (exit_code == 2)
