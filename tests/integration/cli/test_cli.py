"""Tests of the command line: its output, saved files and exit codes."""

from __future__ import annotations

import contextlib
import io
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, NamedTuple
from xml.etree import ElementTree as xml

import pytest

from bench.bugs.__main__ import main as bugs_main
from tests.support.paths import ROOT
from weaklink.harness.base.errors import ErrorInfo, PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_builder import find_plan_errors
from weaklink.harness.build.plan_loader import load_plans
from weaklink.harness.cli.main import main
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.yaml_source import UnexpandedEnviron
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.repro_command import (
    executable_name,
    format_replay_command,
    format_repro_command,
)
from weaklink.systems import EXTERNAL_SYSTEMS

pytestmark = pytest.mark.xdist_group("cli")  # So that `sample_runs` is built only once.

# A system that raises an exception when it creates a node.
BROKEN_SYSTEM_SOURCE = """
from weaklink.systems.toy import ToySystem

class Broken(ToySystem):
    def node(self, me, rng):
        raise RuntimeError("no such luck")
"""

PLAN = """
title: A toy
system: toy
nodes: 1
workload: {name: register, keys: 2}
time_limit: 3s
recovery_time: 1s
concurrency: 3
rate: 60
"""

SPLIT_BRAIN_PLAN = """
system: toy
nodes: 2
workload: {name: register, keys: 3}
nemesis:
  - {fault: partition, targets: [n1], at: 2s, duration: 6s}
time_limit: 10s
recovery_time: 2s
concurrency: 6
rate: 60
"""


@pytest.fixture(autouse=True)
def run_in_process(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run plans in this process, because workers start slowly and do not see monkeypatches."""
    monkeypatch.setattr("weaklink.harness.executors.execution.available_cpus", lambda: 1)


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change to a temporary project that contains two plans."""
    monkeypatch.chdir(tmp_path)
    write_plans()
    return tmp_path


def write_plans() -> None:
    Path("plans").mkdir()
    Path("plans/toy.yaml").write_text(PLAN)
    Path("plans/split.yaml").write_text(SPLIT_BRAIN_PLAN)


Output = pytest.CaptureFixture[str]


class CompletedCommand(NamedTuple):
    """The exit code, output and working directory of a CLI command."""

    exit_code: int
    stdout: str
    cwd: Path


@pytest.fixture(scope="module")
def sample_runs(tmp_path_factory: pytest.TempPathFactory) -> CompletedCommand:
    """Produce a failing and a passing run once per module, because rendering them is slow."""
    cwd = tmp_path_factory.mktemp("made")
    out = io.StringIO()
    args = ["run", "plans/split.yaml", "toy", "--seed", "1", "--set", "system.timeout=500ms"]
    with contextlib.chdir(cwd), contextlib.redirect_stdout(out):
        write_plans()
        code = main(args)
    return CompletedCommand(code, out.getvalue(), cwd)


@pytest.fixture
def passing_run(sample_runs: CompletedCommand, project_dir: Path) -> Path:
    """Return a private copy of the directory of the passing run."""
    return copy_sample_run(sample_runs, project_dir, "toy")


@pytest.fixture
def failing_run(sample_runs: CompletedCommand, project_dir: Path) -> Path:
    """Return a private copy of the directory of the run that is not linearizable."""
    return copy_sample_run(sample_runs, project_dir, "split")


def copy_sample_run(sample_runs: CompletedCommand, project_dir: Path, name: str) -> Path:
    (run,) = (sample_runs.cwd / "results" / name).glob("2*")
    destination = project_dir / "results" / name / run.name
    shutil.copytree(run, destination)
    (project_dir / "results/latest").symlink_to(Path(name, run.name))
    (project_dir / f"results/{name}/latest").symlink_to(run.name)
    return destination.relative_to(project_dir)


@pytest.fixture
def skip_rendering(monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Disable slow report rendering, and collect the run directories that it would render."""
    run_dirs: list[Path] = []

    def fake_render(run: CheckedRun, **_: object) -> list[str]:
        run_dirs.append(run.directory)
        return []

    monkeypatch.setattr("weaklink.harness.report.write_report", fake_render)
    return run_dirs


def read_json_lines(output: Output) -> list[Any]:
    return [json.loads(line) for line in output.readouterr().out.splitlines()]


def read_output(output: Output) -> str:
    captured = output.readouterr()
    return captured.out + captured.err


USAGE_ERRORS = {
    "no command": ([], "Usage: weaklink"),
    "unknown command": (["rn"], "No such command 'rn'"),
    "no plan": (["run"], "Missing argument 'PLAN...'"),
    "synonym of a command": (["analyze"], "did you mean 'check'?"),
    "synonym of an option": (["run", "toy", "--duration", "1s"], "did you mean '--time-limit'?"),
    "synonym in a search": (["fuzz", "toy", "--duration=1s"], "did you mean '--max-time'?"),
    "plan key as an option": (["run", "toy", "--nodes", "5"], "--set nodes=5"),
    "unknown option": (["run", "toy", "--sed", "1"], "No such option"),
    "seed that is no number": (["run", "toy", "--seed", "x"], "Invalid value for '--seed'"),
    "missing plan": (
        ["run", "plans/toi.yaml"],
        "plans/toi.yaml: no such file or plan; did you mean 'plans/toy.yaml'",
    ),
    "unknown name": (["run", "splt"], "splt: no such file or plan; did you mean 'split'?"),
    "directory without plans": (["run", "."], "no plans (*.yaml) in this directory"),
    "unknown driver": (
        ["run", "toy", "--driver", "simm"],
        "--driver simm: driver: ",
    ),
    "bad duration": (
        ["run", "toy", "--time-limit", "5 parsecs"],
        "--time-limit 5 parsecs: time_limit: not a duration: '5 parsecs'",
    ),
    "no runs at all": (["run", "toy", "--test-count", "0"], "test_count: expected 1 or more"),
    "bad override": (["run", "toy", "--set", "rate=fast"], "--set rate=fast: rate: expected a num"),
    "bad option": (["run", "toy", "--set", "system.bgu=x"], "--set system.bgu=x: system.bgu: "),
    "JUnit file": (
        ["run", "toy", "--junit-xml", "plans/toy.yaml/x"],
        "plans/toy.yaml/x: cannot be",
    ),
    "JUnit file of a campaign": (
        ["chaos", "toy", "--junit-xml", "/proc/x/y"],
        "/proc/x/y: cannot be writt",
    ),
    "bad maximum time": (["chaos", "toy", "--max-time", "5 parsecs"], "--max-time: not a duration"),
    "no model": (["check", "plans/toy.yaml"], "For plain reads and writes, `--model register`"),
    "unknown model": (["check", "x", "--model", "registr"], "did you mean 'register'?"),
    "bad size": (
        ["check", "x", "--model", "register", "--memory-limit", "1 parsec"],
        "--memory-limit: expected a size such as 1GB, got '1 parsec'",
    ),
    "bad split": (
        ["check", "x", "--model", "register", "--partition-by", "kee"],
        "--partition-by: expected key",
    ),
    "bound of another model": (
        ["check", "x", "--model", "kv", "--max-staleness", "1s"],
        "--max-staleness: requires --model bounded-staleness",
    ),
    "bad bound": (
        ["check", "x", "--model", "bounded-staleness", "--max-staleness", "1 parsec"],
        "--max-staleness: not a duration",
    ),
    "bad number of versions": (
        ["check", "x", "--model", "bounded-staleness", "--max-staleness-versions", "-1"],
        "--max-staleness-versions: expected an integer of at least 0",
    ),
    "missing history": (["check", "x.jsonl", "--model", "register"], "x.jsonl: No such file"),
    "no run": (["report", "nope"], "nope: no such run in the current directory or in results/"),
    "directory that is not a run": (
        ["replay", "plans"],
        "plans: not a run directory: it has no plan.yaml",
    ),
}


@pytest.mark.parametrize("case", USAGE_ERRORS)
def test_bad_argument_is_named_and_exits_254(case: str, capsys: Output) -> None:
    arguments, expected = USAGE_ERRORS[case]
    assert main(arguments) == 254
    captured = capsys.readouterr()
    assert expected in captured.err + (captured.out if case == "no command" else "")
    assert not Path("results").exists()


# The start of a plan, and its only issue as "line path code".
INVALID_COMPONENTS = {
    "system: toi": "1 system unknown-name",
    "system:\n  timeout: 1s\n  name: toi": "3 system.name unknown-name",
    "system: '../x:y'": "1 system unknown-name",
    "system: {name: toy, bugg: x}": "1 system.bugg unknown-key",
    "system:\n  name: craq\n  apportioned: maybe": "3 system.apportioned wrong-type",
    "system: {name: craq, drift: true}": "1 system.drift wrong-type",
    "system: {name: craq, lease: [1s]}": "1 system.lease wrong-type",
    "system: {name: toy, bug: refuse-al}": "1 system.bug invalid-value",
    "workload: registr": "1 workload unknown-name",
    "workload: {name: register, kees: 1}": "1 workload.kees unknown-key",
    f"workload: {{name: register, keys: {10**30}}}": "1 workload.keys out-of-range",
    "nemesis:\n  - kill\n  - partitio": "3 nemesis.1 unknown-name",
    "nemesis: partitio": "1 nemesis unknown-name",
    "nemesis:\n  fault: kill\n  targts: one": "3 nemesis.targts unknown-key",
    "nemesis: [{fault: kill, targts: one}]": "1 nemesis.0.targts unknown-key",
    "nemesis: [{fault: kill, targets: [n1, n9]}]": "1 nemesis.0.targets.1 unknown-name",
    "checkers: [stat]": "1 checkers.0 unknown-name",
    "checkers: stat": "1 checkers unknown-name",
    "driver_options: {latencyy: 1ms}": "1 driver_options.latencyy unknown-key",
    "driver_options: {latency: 1 parsec}": "1 driver_options.latency invalid-value",
    "expect:\n  linearizabl: valid": "2 expect.linearizabl unknown-name",
    "system: {name: raft, bugg: x}": "1 system.bugg unknown-key",
    "system: {name: raft, bug: ''}": "1 system.bug unknown-name",
    "system: {name: raft, bug: [x]}": "1 system.bug unknown-name",
    "workload: {name: zookeeper-lock, bug: queue-takes-any}": "1 workload.bug unsupported",
    "workload: {name: zookeeper-counter, bug: no-fencing-token}": "1 workload.bug unsupported",
    "expect: {faults-applied: invalid}": "1 expect.faults-applied invalid-value",
}


@pytest.mark.parametrize("text", INVALID_COMPONENTS)
def test_invalid_component_is_reported_with_line_and_path(text: str, capsys: Output) -> None:
    base = {"system": "toy", "workload": "register"}
    rest = "\n".join(f"{key}: {name}" for key, name in base.items() if not text.startswith(key))
    Path("p.yaml").write_text(f"{text}\n{rest}\n")
    with pytest.raises(PlanError) as raised:
        load_plan(Path("p.yaml"))
    (issue,) = raised.value.issues
    assert f"{issue.location.line} {issue.path} {issue.code}" == INVALID_COMPONENTS[text]
    assert main(["validate", "p.yaml"]) == 254
    assert capsys.readouterr().err == f"{issue}\n"


def test_validate_reports_all_issues_of_all_plans(capsys: Output) -> None:
    Path("plans/a.yaml").write_text("system: toi\nworkload: register\nrate: fast\n")
    Path("plans/b.yaml").write_text("seed: [1]\n")
    assert main(["validate", "plans"]) == 254
    locations = [line.split(" ")[0] for line in capsys.readouterr().err.splitlines()]
    assert locations == [
        "plans/a.yaml:1:",
        "plans/a.yaml:3:",
        "plans/b.yaml:1:",
        "plans/b.yaml:1:",
        "plans/b.yaml:1:",
    ]


def test_validate_confirms_valid_plans_beside_an_invalid_one(capsys: Output) -> None:
    Path("wrong.yaml").write_text("system: toi\nworkload: register\n")
    assert main(["validate", "wrong.yaml", "toy"]) == 254
    output = capsys.readouterr()
    assert output.out.startswith("plans/toy.yaml: ok: ")
    assert output.err.startswith("wrong.yaml:1: ")


def test_validate_confirms_valid_plan(capsys: Output) -> None:
    assert main(["validate", "toy"]) == 0
    assert capsys.readouterr().out == "plans/toy.yaml: ok: A toy\n"


def test_run_prints_one_json_object_per_run(capsys: Output) -> None:
    assert main(["run", "toy", "--seed", "5", "--test-count", "2", "--json"]) == 0
    first, second = read_json_lines(capsys)
    assert list(first) == [
        "plan",
        "seed",
        "driver",
        "directory",
        "results",
        "evidence",
        "exit_code",
    ]
    assert (first["plan"], first["seed"], first["driver"], first["exit_code"]) == (
        "toy",
        5,
        "sim",
        0,
    )
    assert first["results"]["linearizable"] == {
        "verdict": "valid",
        "expected": "valid",
        "message": None,
        "findings": [],
        "is_disabled": False,
    }
    assert second["seed"] == 6
    assert Path("results/latest").resolve() == Path(second["directory"]).resolve()
    assert Path("results/index.html").is_file()


SAVED_FILES = {"history.edn", "history.jsonl", "n1", "plan.yaml", "results.json", "weaklink.log"}
PLOT_FILES = {"latency.svg", "rate.svg", "timeline.svg"}


def test_run_without_plots_says_how_to_plot_it(
    sample_runs: CompletedCommand, passing_run: Path
) -> None:
    assert {path.name for path in passing_run.iterdir()} == SAVED_FILES | {"report.html"}
    command = f"weaklink report {passing_run}"
    page = passing_run / "report.html"
    assert f"Report:    {page}" in sample_runs.stdout
    assert f"<code>{command}</code>" in page.read_text()
    assert "<img" not in page.read_text() and "<figure" not in page.read_text()

    assert main(command.split()[1:]) == 0
    assert {path.name for path in passing_run.glob("*.svg")} == PLOT_FILES
    assert page.read_text().count("<figure") == len(PLOT_FILES)
    assert f"<code>{command}</code>" not in page.read_text()  # A hidden copy remains, for --at.


def test_run_without_plots_does_not_import_matplotlib(
    monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    for name in {"matplotlib", *(name for name in sys.modules if name.startswith("matplotlib."))}:
        monkeypatch.setitem(sys.modules, name, None)  # Importing it now raises an error.
    assert main(["run", "toy"]) == 0
    assert "could not be rendered" not in capsys.readouterr().out
    assert Path("results/latest/report.html").is_file()


@pytest.mark.parametrize(
    "arguments",
    [["toy", "--plot"], ["plans/split.yaml", "--set", "expect={linearizable: invalid}"]],
    ids=["on request", "expected anomaly"],
)
def test_every_passing_run_is_plotted(
    arguments: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("WEAKLINK_PLOT")
    reports: list[dict[str, Any]] = []
    monkeypatch.setattr(
        "weaklink.harness.report.write_report", lambda *_, **kwargs: reports.append(kwargs) or []
    )
    assert main(["run", *arguments, "--seed", "1", "--test-count", "2", "--jobs", "1"]) == 0
    assert [report["plot_command"] for report in reports] == ["", ""]


def test_repeated_runs_are_saved_but_not_rendered(
    capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("WEAKLINK_PLOT")
    assert main(["run", "toy", "--test-count", "2"]) == 0
    out = capsys.readouterr().out
    assert out.count("PASS  toy  (") == out.count(" s)  results/toy/2") == 2
    assert {path.name for path in Path("results/latest").iterdir()} == SAVED_FILES


def test_failing_run_prints_cause_and_reproduce_command(sample_runs: CompletedCommand) -> None:
    code, out, cwd = sample_runs
    assert code == 1
    assert out.startswith("FAIL  split  (sim, seed 1, ")
    assert "\n  linearizable  invalid" in out and out.count(" (stale read") == 1
    assert "\n\nPASS  toy  (" in out and "\n  linearizable  valid\n" in out
    assert "Reproduce: weaklink run plans/split.yaml --driver sim --seed 1 " in out
    assert "--set system.timeout=500ms" in out
    page = next(line.split()[1] for line in out.splitlines() if "  Report:  " in line)
    assert (cwd / page).is_file()
    assert out.splitlines()[-2:] == [
        "2 runs: 1 passed, 1 failed",
        "Anomaly graphs: results/index.html",
    ]


def test_expected_anomaly_exits_0(capsys: Output, skip_rendering: list[Path]) -> None:
    assert main(["run", "split", "--seed", "1", "--set", "expect.linearizable=invalid"]) == 0
    out = capsys.readouterr().out
    assert out.startswith("PASS  split") and "linearizable  invalid, as the plan expects" in out


def test_missing_expected_anomaly_exits_1(capsys: Output, skip_rendering: list[Path]) -> None:
    assert main(["run", "toy", "--set", "expect.linearizable=invalid"]) == 1
    out = capsys.readouterr().out
    assert out.startswith("FAIL  toy") and "the anomaly did not occur" in out


def test_run_without_evidence_is_unknown_and_exits_2(
    capsys: Output, skip_rendering: list[Path]
) -> None:
    assert main(["run", "toy", "--set", "system.bug=refuse-all", "--json"]) == 2
    (result,) = read_json_lines(capsys)
    assert result["results"]["linearizable"]["verdict"] == "unknown"
    assert "too little observed" in result["results"]["linearizable"]["message"]


def test_run_error_exits_255_and_next_plan_still_runs(
    capsys: Output, project_dir: Path, skip_rendering: list[Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    (project_dir / "luckless.py").write_text(BROKEN_SYSTEM_SOURCE)
    monkeypatch.syspath_prepend(project_dir)
    Path("plans/bad.yaml").write_text(PLAN.replace("toy\n", "luckless:Broken\n", 2))
    assert main(["run", "bad", "toy", "--json"]) == 255
    bad, good = read_json_lines(capsys)
    assert (bad["exit_code"], bad["results"], good["exit_code"]) == (255, {}, 0)
    assert bad["error"]["code"] == "user-code-error"
    assert bad["error"]["fields"]["exception"] == "RuntimeError"
    assert json.loads(Path(bad["directory"], "results.json").read_text())["error"] == bad["error"]
    log = Path(bad["directory"]) / "weaklink.log"
    assert "Traceback" in log.read_text()
    assert 'raise RuntimeError("no such luck")' in log.read_text()
    assert json.loads(log.with_name("results.json").read_text())["exit_code"] == 255
    assert "no such luck" in Path("results/index.html").read_text()
    assert Path("results/latest").resolve() != log.parent.resolve()

    errors: list[ErrorInfo] = []
    monkeypatch.setattr(
        "weaklink.harness.report.write_report", lambda run: errors.append(run.error) or []
    )
    assert main(["report", bad["directory"]]) == 0
    assert [error.code for error in errors] == ["user-code-error"]


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (["run", "no-such-plan"], "invalid-plan"),
        (["run", "toy", "--shard", "9/2"], "invalid-argument"),
        (["check", "torn.jsonl", "--model", "register"], "invalid-history"),
    ],
)
def test_json_output_has_the_code_of_an_error(
    arguments: list[str], code: str, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("torn.jsonl").write_text('{"process": 0, "type": "inv')
    assert main([*arguments, "--json"]) == 254
    assert json.loads(capsys.readouterr().out)["error"]["code"] == code


def test_json_output_lists_the_issues_of_a_plan(capsys: Output) -> None:
    assert main(["run", "toy", "--set", "nodez=3", "--json"]) == 254
    (issue,) = json.loads(capsys.readouterr().out)["issues"]
    assert (issue["code"], issue["path"]) == ("unknown-key", "nodez")


def test_internal_error_prints_one_line_and_saves_traceback(
    capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.cli.commands.list_plans.list_all", lambda *_: 1 / 0)
    assert main(["list"]) == 255
    stderr = capsys.readouterr().err
    assert stderr.startswith("internal error in Weaklink: ZeroDivisionError: division by zero (")
    assert stderr.endswith(" (traceback: results/weaklink.log)\n")
    assert "Traceback" in Path("results/weaklink.log").read_text()


@pytest.mark.parametrize(
    ("shell_command", "code", "message"),
    [
        ("exec $WEAKLINK list >&-", 254, "standard output is closed: "),
        (
            "mkdir gone; cd gone; rmdir ../gone; exec $WEAKLINK list",
            254,
            "the working directory no longer exists",
        ),
        ("exec $WEAKLINK list >/dev/full", 255, "No space left on device\n"),
        ("ulimit -n 10; exec $WEAKLINK run toy --driver live", 255, "[open-file-limit]"),
    ],
    ids=["closed stdout", "deleted working directory", "full disk", "open file limit"],
)
def test_unusable_environment_gives_one_error_without_traceback(
    shell_command: str, code: int, message: str
) -> None:
    if "/dev/full" in shell_command and not Path("/dev/full").exists():
        pytest.skip("only Linux has /dev/full")
    paths = str(ROOT / "src")
    env = {"WEAKLINK": f"{sys.executable} -P -m weaklink.harness.cli.main", "PYTHONPATH": paths}
    process = subprocess.run(
        ["sh", "-c", shell_command], env={**os.environ, **env}, capture_output=True, text=True
    )
    assert process.returncode == code
    assert (process.stdout + process.stderr).count(message) == 1
    assert "Traceback" not in process.stderr and "internal error" not in process.stderr


def test_unwritable_results_directory_exits_254(capsys: Output) -> None:
    Path("results").write_text("in the way")
    assert main(["run", "toy"]) == 254
    err = capsys.readouterr().err
    assert err == "results/toy: cannot save results: Not a directory\n"


@pytest.mark.skipif(os.geteuid() == 0, reason="root ignores directory permissions")
def test_results_directory_without_permission_exits_254(capsys: Output) -> None:
    Path("closed").mkdir(mode=0)
    assert main(["run", "toy", "--results-dir", "closed/results"]) == 254
    assert capsys.readouterr().err.endswith(": cannot save results: Permission denied\n")


def test_reproduce_command_uses_an_executable_the_shell_can_find(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    script = Path("some/bin/weaklink")
    script.parent.mkdir(parents=True)
    script.touch(mode=0o755)
    monkeypatch.setattr("sys.argv", [str(script.absolute())])
    monkeypatch.setenv("PATH", "/nowhere")
    assert executable_name() == "some/bin/weaklink"
    monkeypatch.setenv("PATH", str(script.parent.absolute()))
    assert executable_name() == "weaklink"


def test_reproduce_command_shows_variables_but_hides_secrets(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    command = '[./kvd, "{client}", "--bug=${BUG:-}", "${PASSWORD}", "${UNSET:-3}"]'
    client = "{http: {read: {get: '/{key}'}, write: {post: '/{key}', text: '{value}'}}}"
    text = f"system: {{command: {command}, client: {client}}}\ndriver: live\nworkload: register\n"
    Path("kvd.yaml").write_text(text)
    monkeypatch.setenv("BUG", "split")
    monkeypatch.setenv("PASSWORD", "hunter2")
    (plan,) = load_plans(["kvd.yaml"], PlanOverrides())
    prefix = 'PASSWORD="${PASSWORD?}" weaklink'
    assert (
        format_repro_command(plan, PlanOverrides())
        == f"BUG=split {prefix} run kvd.yaml --driver live --seed 0"
    )
    assert format_replay_command(Path("there"), plan) == f"{prefix} replay there"
    # Saved runs are checked without these variables, which must not be mistaken for placeholders.
    assert find_plan_errors(read_plan(Path("kvd.yaml"), environ=UnexpandedEnviron())) == []


def test_junit_distinguishes_failure_from_unknown_verdict(
    capsys: Output, skip_rendering: list[Path]
) -> None:
    Path("plans/unknown.yaml").write_text(PLAN + "thresholds: {min_ok_ops: 100000}\n")
    assert main(["run", "toy", "split", "unknown", "--seed", "1", "--junit-xml", "out/ci.xml"]) == 1
    root = xml.parse("out/ci.xml").getroot()
    problems = [
        [
            problem.tag + ": " + problem.get("type", "")
            for problem in case
            if problem.tag != "system-out"
        ]
        for case in root.iter("testcase")
    ]
    assert problems == [[], ["failure: failed"], ["error: unknown"]]
    assert (root.get("tests"), root.get("failures"), root.get("errors")) == ("3", "1", "1")


@pytest.mark.usefixtures("in_process_runs")
def test_chaos_saves_failures_under_a_stable_signature(capsys: Output) -> None:
    def campaign(seed: int) -> tuple[int, str]:
        code = main(
            ["chaos", "split", "--max-time", "0.01s", "--seed", str(seed), "--junit-xml", "c.xml"]
        )
        return code, capsys.readouterr().out

    code, first = campaign(1)
    _, second = campaign(2)
    assert code == 1
    (signature,) = json.loads(Path("results/failures.json").read_text())
    assert signature not in first + second + Path("results/index.html").read_text()
    assert "Reproduce: weaklink run plans/split.yaml" in first.partition("\nnew: ")[2]
    assert "Reproduce: weaklink run plans/split.yaml" in second.partition("\nongoing: ")[2]
    assert "\n  History:   Seen in 1 run in the latest session, and in 2 since " in second
    assert "Reproduce: weaklink run plans/split.yaml --driver sim --seed 1" in first
    assert len(list(Path("results/split").glob("2*/history.jsonl"))) == 2


def test_chaos_discards_passing_runs(capsys: Output) -> None:
    assert main(["chaos", "toy", "--max-time", "2s", "--seed", "3", "--junit-xml", "c.xml"]) == 0
    runs = [case.get("name") for case in xml.parse("c.xml").getroot().iter("testcase")]
    assert runs[0] == "seed 3 (sim)"
    assert runs == [f"seed {3 + i} (sim)" for i in range(len(runs))]
    assert not list(Path().glob("results/toy/*"))
    assert capsys.readouterr().out.splitlines()[-1].endswith(" passed")


def test_replay_gives_the_same_history(
    capsys: Output, passing_run: Path, skip_rendering: list[Path]
) -> None:
    assert main(["replay", "latest"]) == 0
    assert "identical to the recording" in capsys.readouterr().out


def test_replay_of_copied_run_is_saved_in_results_directory(
    capsys: Output, passing_run: Path, skip_rendering: list[Path]
) -> None:
    Path("here").mkdir()
    passing_run.rename("here/copy")
    shutil.rmtree("results")
    assert main(["replay", "here/copy"]) == 0
    assert "identical to the recording" in capsys.readouterr().out
    assert Path("results/latest").is_symlink()
    assert not Path("latest").exists()


def test_latest_resolves_in_the_given_results_directory(
    passing_run: Path, skip_rendering: list[Path]
) -> None:
    passing_run.parent.parent.rename("others")
    assert main(["replay", "latest"]) == 254
    assert main(["replay", "latest", "--results-dir", "others"]) == 0
    replayed = json.loads(Path("others/latest/results.json").read_text())
    assert replayed["reproduce"].endswith(" --results-dir others")
    assert not Path("results").exists()


def test_replay_detects_a_different_history(
    capsys: Output, passing_run: Path, skip_rendering: list[Path]
) -> None:
    path = passing_run / "history.jsonl"
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join([*lines[:4], lines[4].replace(b'"time":', b'"time":1'), *lines[5:]]))
    assert main(["replay", str(passing_run)]) == 1
    out = capsys.readouterr().out
    assert out.startswith("FAIL  ") and "differs from the recording at line 5 " in out
    assert out.splitlines()[-1].startswith("  Reproduce: ")


@pytest.mark.parametrize(
    ("old", "new", "exit_code"),
    [
        (b'"description":"', b'"description":"reworded ', 0),
        (b'"state":"installed"', b'"state":"skipped"', 1),
    ],
)
def test_replay_compares_the_effects_of_faults_but_not_their_descriptions(
    skip_rendering: list[Path], old: bytes, new: bytes, exit_code: int
) -> None:
    assert main(["run", "toy-split-brain"]) == 0
    path = Path("results/latest/history.jsonl")
    assert old in path.read_bytes()
    path.write_bytes(path.read_bytes().replace(old, new))
    assert main(["replay", "latest"]) == exit_code


def test_unreadable_or_unwritable_run_file_exits_254(capsys: Output, passing_run: Path) -> None:
    (passing_run / "report.html").unlink()
    (passing_run / "report.html").mkdir()
    assert main(["report", str(passing_run)]) == 254
    assert f"{passing_run}: the report cannot be written: Is a dir" in capsys.readouterr().err
    (passing_run / "report.html").rmdir()
    (passing_run / "history.jsonl").unlink()
    # Reading this file fails even for root.
    (passing_run / "history.jsonl").symlink_to("/proc/self/mem")
    for command in (["check"], ["report"], ["check", "--model", "register"]):
        assert main([*command, str(passing_run)]) == 254
        assert capsys.readouterr().err == f"{passing_run}/history.jsonl: Input/output error\n"
    assert not (passing_run / "report.html").exists()


def test_run_is_found_by_plan_name_with_or_without_model(
    capsys: Output, passing_run: Path, skip_rendering: list[Path]
) -> None:
    for name in ("toy", "results/toy"):
        assert main(["report", name]) == 0
        assert capsys.readouterr().out == f"{passing_run}/report.html\n"
    for name in ("latest", "toy/latest", "toy"):
        assert main(["check", name, "--model", "register", "--partition-by", "key"]) == 0
        assert capsys.readouterr().out.startswith(f"PASS  {name}  (register, ")
    assert main(["check", "lates", "--model", "register"]) == 254
    assert capsys.readouterr().err == "lates: No such file or directory\n"


LOST_VOTE_PLAN = """
system: {name: raft, bug: vote-not-persisted}
workload: register
nemesis: {fault: kill, targets: all, at: 1s, duration: 100ms}
time_limit: 2s
rate: 20
driver_options: {check_every: 1}
"""


def test_recheck_of_run_stopped_by_invariant_gives_same_verdict(
    capsys: Output, skip_rendering: list[Path]
) -> None:
    Path("lost-vote.yaml").write_text(LOST_VOTE_PLAN)
    assert main(["run", "lost-vote.yaml"]) == 1
    assert main(["check", "latest"]) == 1
    out = capsys.readouterr().out
    assert "before it had synced" in out and "convergence" not in out


def test_invalid_workload_causes_no_spurious_expect_error(capsys: Output) -> None:
    Path("p.yaml").write_text(f"{PLAN}expect: {{linearizable: invalid}}\n")
    assert main(["validate", "p.yaml", "--set", "workload.readmode=sync"]) == 254
    stderr = capsys.readouterr().err
    assert "readmode" in stderr
    assert "linearizable" not in stderr


def test_duration_flag_without_unit_means_seconds(capsys: Output) -> None:
    assert main(["chaos", "toy", "--max-time", "0.5", "--seed", "3"]) == 0
    assert "for 500 ms\n" in capsys.readouterr().out


def test_report_and_check_work_on_unfinished_run(capsys: Output, failing_run: Path) -> None:
    before = json.loads((failing_run / "results.json").read_text())["results"]["linearizable"]
    for path in failing_run.rglob("*"):
        if path.is_file() and path.name not in ("plan.yaml", "history.jsonl"):
            path.unlink()
    assert main(["check", str(failing_run), "--json"]) == 1
    (rechecked,) = read_json_lines(capsys)
    actual = rechecked["results"]["linearizable"]
    assert actual == {key: before[key] for key in actual} and actual["verdict"] == "invalid"
    assert main(["report", str(failing_run)]) == 0
    assert (failing_run / "report.html").is_file()
    assert list(failing_run.glob("anomalies/*.svg"))
    actual = "this run did not finish: only its history up to 12"
    assert f"Note: {actual}" in capsys.readouterr().out
    assert actual in (failing_run / "report.html").read_text()


INVALID_HISTORIES = {
    "cut short": (
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read"}\n{"index":1,"ti',
        "h.jsonl:2: the last line is truncated",
    ),
    "garbled": ('{"index":0,"time":1,"proc%%\n{}\n', "h.jsonl:1: "),
    "empty": ("", "h.jsonl:1: the file is empty"),
    "returns before it is called": (
        '{"index":0,"time":9,"process":0,"type":"invoke","f":"read"}\n'
        '{"index":1,"time":5,"process":0,"type":"ok","f":"read","value":1}\n',
        "h.jsonl:2: 'read' of process 0 returns at 5, before it is called at 9 (line 1)",
    ),
    "two open": (
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read"}\n'
        '{"index":1,"time":2,"process":0,"type":"invoke","f":"read"}\n',
        "h.jsonl:2: process 0 invokes 'read' while its 'read' of line 1 is pending",
    ),
    "unknown type": (
        '{"index":0,"time":1,"process":0,"type":"ask","f":"read"}\n',
        "h.jsonl:1: unknown type 'ask'",
    ),
}


@pytest.mark.parametrize("case", INVALID_HISTORIES)
def test_invalid_history_is_reported_with_its_line(case: str, capsys: Output) -> None:
    text, expected = INVALID_HISTORIES[case]
    Path("h.jsonl").write_text(text)
    assert main(["check", "h.jsonl", "--model", "register"]) == 254
    assert expected in capsys.readouterr().err


VALID_HISTORY = (
    '{"index":0,"time":1,"process":0,"type":"invoke","f":"write","value":1}\n'
    '{"index":1,"time":2,"process":0,"type":"ok","f":"write","value":1}\n'
)
STALE_HISTORY = VALID_HISTORY + (
    '{"index":2,"time":3,"process":1,"type":"invoke","f":"read"}\n'
    '{"index":3,"time":4,"process":1,"type":"ok","f":"read","value":null}\n'
)


def test_check_continues_after_an_unreadable_file(capsys: Output) -> None:
    Path("good.jsonl").write_text(VALID_HISTORY)
    Path("stale.jsonl").write_text(STALE_HISTORY)
    files = ["good.jsonl", "nope.jsonl", "stale.jsonl"]
    assert main(["check", *files, "--model", "register", "--json"]) == 254
    results = read_json_lines(capsys)
    assert [(line["file"], line["verdict"], line["ops"]) for line in results] == [
        ("good.jsonl", "valid", 1),
        ("nope.jsonl", "unknown", 0),
        ("stale.jsonl", "invalid", 2),
    ]
    assert list(results[0]) == [
        "file",
        "model",
        "verdict",
        "ops",
        "check_ms",
        "total_ms",
        "message",
    ]
    assert main(["check", "good.jsonl", "stale.jsonl", "--model", "register"]) == 1


def test_check_prints_and_plots_counterexample(capsys: Output) -> None:
    Path("stale.jsonl").write_text(STALE_HISTORY)
    assert main(["check", "stale.jsonl", "--model", "register", "--plot-dir", "pics"]) == 1
    out = capsys.readouterr().out
    assert (
        "that cannot be put in any valid order (checked in isolation):" in out
        and "cannot be linearized" in out
    )
    assert Path("pics/stale/anomalies/1.svg").read_text().startswith("<svg ")
    assert main(["check", "stale.jsonl", "--model", "register", "--json"]) == 1
    (anomaly,) = json.loads(capsys.readouterr().out)["anomalies"]
    assert anomaly["verified"] and anomaly["kind"] and len(anomaly["counterexample"]) <= 6


def test_check_as_json_adds_the_minimal_proof(capsys: Output) -> None:
    """The cycle needs only the last write of 1. The minimal proof needs the responses of both."""
    steps = [("write", 1), ("write", 1), ("write", 2), ("read", 1)]
    events = [
        json.dumps({"process": 0, "type": type_, "f": f, "value": value})
        for f, value in steps
        for type_ in ("invoke", "ok")
    ]
    Path("stale.jsonl").write_text("\n".join(events) + "\n")
    assert main(["check", "stale.jsonl", "--model", "register", "--json"]) == 1
    (anomaly,) = json.loads(capsys.readouterr().out)["anomalies"]
    assert [op["index"] for op in anomaly["counterexample"]] == [2, 4, 6]
    assert [op["index"] for op in anomaly["minimal_proof"]["counterexample"]] == [0, 2, 4, 6]


def test_check_rejects_plot_path_that_is_not_a_directory(capsys: Output) -> None:
    Path("stale.jsonl").write_text(STALE_HISTORY)
    command = ["check", "stale.jsonl", "--model", "register", "--plot-dir"]
    assert main([*command, "stale.jsonl"]) == 254
    assert capsys.readouterr() == ("", "--plot-dir: stale.jsonl is not a directory\n")
    assert main([*command, "stale.jsonl/pics"]) == 254
    assert "--plot-dir: stale.jsonl/pics/stale: Not a directory" in capsys.readouterr().err


def test_check_reports_read_staleness(capsys: Output) -> None:
    keyed = STALE_HISTORY.replace('"f":', '"key":1,"position":1,"f":')
    Path("stale.jsonl").write_text(keyed)
    command = ["check", "stale.jsonl", "--model", "bounded-staleness"]
    assert main(command) == 0
    assert "1 of 1 reads were stale, by 1 versions and 0.0 ms at most" in capsys.readouterr().out
    assert main([*command, "--max-staleness-versions", "1", "--max-staleness", "1ms"]) == 0
    assert main([*command, "--max-staleness-versions", "0"]) == 1
    assert main([*command, "--max-staleness", "0ms"]) == 1


def test_check_reads_the_standard_input() -> None:
    command = [
        sys.executable,
        "-m",
        "weaklink.harness.cli.main",
        "check",
        "-",
        "--model",
        "register",
    ]
    process = subprocess.run(
        command, input=STALE_HISTORY, capture_output=True, text=True, check=False, timeout=60
    )
    assert (process.returncode, process.stderr) == (1, "")
    assert process.stdout.startswith("FAIL  standard input  (register, 2 operations,")


def test_check_partitions_keyed_values_on_request(capsys: Output) -> None:
    Path("h.edn").write_text(
        "{:process 0 :type :invoke :f :write :value [1 5]}\n"
        "{:process 0 :type :ok :f :write :value [1 5]}\n"
        "{:process 0 :type :invoke :f :read :value [2 nil]}\n"
        "{:process 0 :type :ok :f :read :value [2 nil]}\n"
    )
    assert main(["check", "h.edn", "--model", "register", "--partition-by", "key"]) == 0


ZNODE_HISTORY = (
    '{"process":0,"type":"invoke","f":"create","value":["/a",1]}\n'
    '{"process":0,"type":"ok","f":"create","value":["/a",{}],"position":5,"session":"x","seq":1}\n'
    '{"process":1,"type":"invoke","f":"getData","value":"/a"}\n'
    '{"process":1,"type":"ok","f":"getData","value":[%s,{}],"position":5,"session":"y","seq":1}\n'
)


def test_check_verifies_zookeeper_guarantees(capsys: Output) -> None:
    Path("good.jsonl").write_text(ZNODE_HISTORY % 1)
    Path("bad.jsonl").write_text(ZNODE_HISTORY % 2)
    command = ["check", "good.jsonl", "--model", "zookeeper"]
    assert main(command) == 2
    assert "accept_gaps: [logs-not-checked]" in capsys.readouterr().out
    assert main([*command, "--accept-gap", "logs-not-checked"]) == 0
    out = capsys.readouterr().out
    assert out.startswith("PASS  good.jsonl  (zookeeper, ")
    assert "valid: as consistent as ZooKeeper guarantees; whether it is linearizable is " in out
    assert "not checked: Z7, Z8, Z9: no node reported its log at the end" in out
    assert main(["check", "bad.jsonl", "--model", "zookeeper", "--json"]) == 1
    (result,) = read_json_lines(capsys)
    assert result["message"].startswith(
        "reply differs from the state: getData /a by process 1 saw 2"
    )
    assert result["data"]["names"] == {"reply differs from the state": 1}


def test_zookeeper_check_reports_line_with_missing_field(capsys: Output) -> None:
    Path("h.jsonl").write_text('{"process":0,"type":"invoke","f":"setData","value":["/a",1]}\n')
    assert main(["check", "h.jsonl", "--model", "zookeeper"]) == 254
    assert "h.jsonl:1: setData takes [path, data, version]" in capsys.readouterr().err


TXN_HISTORY = (
    "{:process 0 :type :invoke :f :txn :value [[:append :x 1]] :time 0}\n"
    "{:process 0 :type :ok :f :txn :value [[:append :x 1]] :time 1000000}\n"
    "{:process 1 :type :invoke :f :txn :value [[:r :x nil]] :time 3000000}\n"
    "{:process 1 :type :ok :f :txn :value [[:r :x %s]] :time 4000000}\n"
)


def test_check_verifies_strict_serializability_of_list_append(capsys: Output) -> None:
    Path("good.edn").write_text(TXN_HISTORY % "[1]")
    Path("bad.edn").write_text(TXN_HISTORY % "nil")
    assert main(["check", "good.edn", "--model", "list-append"]) == 0
    out = capsys.readouterr().out
    assert out.startswith("PASS  good.edn  (list-append, 2 operations")
    assert "  valid: strict serializable" in out
    assert main(["check", "bad.edn", "--model", "list-append", "--json"]) == 1
    (result,) = read_json_lines(capsys)
    assert result["data"]["statement"] == (
        "does not satisfy strict serializable, but satisfies strong session serializable"
    )
    assert "T1 had returned 2 ms before T2 was called" in result["message"]


@pytest.mark.parametrize(("key", "exit_code"), [(1, 0), (2, 1)])
@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("h.jsonl", '{"process": 0, "type": "ok", "f": "%s", "value": [%d, 7]}\n'),
        ("h.edn", "{:process 0, :type :ok, :f :%s, :value [%d 7]}\n"),
    ],
    ids=["json", "edn"],
)
def test_history_with_only_completions_is_checked_by_key(
    name: str, line: str, key: int, exit_code: int
) -> None:
    Path(name).write_text(line % ("write", 1) + line % ("read", key))
    assert main(["check", name, "--model", "register", "--partition-by", "key"]) == exit_code


def test_list_append_check_reports_line_of_malformed_transaction(capsys: Output) -> None:
    Path("h.edn").write_text(TXN_HISTORY % "7")
    assert main(["check", "h.edn", "--model", "list-append"]) == 2
    assert "line 4: a read must return a list, not 7" in capsys.readouterr().out
    assert main(["check", "h.edn", "--model", "list-append", "--partition-by", "key"]) == 254
    assert "--partition-by: list-append checks all keys together" in capsys.readouterr().err


def test_check_uses_the_requested_consistency_model(capsys: Output) -> None:
    Path("h.edn").write_text(TXN_HISTORY % "nil")  # a stale read
    level = ["--consistency-models", "Strong-Session-Serializable"]
    assert main(["check", "h.edn", "--model", "list-append", *level]) == 0
    out = capsys.readouterr().out
    assert out.startswith("PASS  h.edn  (list-append:")
    assert "  valid: strong session serializable" in out
    assert (
        main(["check", "h.edn", "--model", "list-append", "--consistency-models", "snapshots"])
        == 254
    )
    assert "unknown level 'snapshots': did you mean" in capsys.readouterr().err
    assert main(["check", "h.edn", "--model", "counter", *level]) == 254
    assert (
        "--consistency-models: requires --model list-append or rw-register"
        in capsys.readouterr().err
    )


def test_list_shows_plans_and_components(capsys: Output) -> None:
    Path("plans/wrong.yaml").write_text("rate: fast")
    assert main(["list", "-v"]) == 0
    out = capsys.readouterr().out
    assert "  toy    A toy\n" in out
    assert "  wrong  invalid: plans/wrong.yaml:1: " in out
    for name in ("zookeeper", "cas-register", "partition", "linearizable", "kv-append"):
        assert name in out
    assert f"databases: {', '.join(EXTERNAL_SYSTEMS)} " in " ".join(out.split())


def test_plans_in_subdirectories_are_listed_and_found_by_name(capsys: Output) -> None:
    Path("plans/recipes").mkdir()
    tiny = Path("plans/toy.yaml").read_text().replace("A toy", "Tiny")
    Path("plans/recipes/tiny.yaml").write_text(tiny)
    assert main(["list", "recipes"]) == 0
    assert "plans in plans/recipes/:\n  tiny  Tiny\n" in capsys.readouterr().out
    for name in ("tiny", "recipes/tiny", "plans/recipes/tiny.yaml"):
        assert main(["validate", name]) == 0
        assert "plans/recipes/tiny.yaml: ok: Tiny" in capsys.readouterr().out
    assert main(["validate", "tiney"]) == 254
    assert "did you mean 'tiny'?" in capsys.readouterr().err


@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGTERM])
def test_interrupted_run_reports_where_its_history_is_saved(
    signum: signal.Signals, project_dir: Path
) -> None:
    command = [
        sys.executable,
        "-m",
        "weaklink.harness.cli.main",
        "run",
        "toy",
        "--time-limit",
        "100h",
    ]
    history = project_dir / "results/current/history.jsonl"
    process = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    try:
        deadline = time.monotonic() + 30
        while time.monotonic() < deadline and not (
            history.exists() and history.stat().st_size > 10_000
        ):
            time.sleep(0.02)
        process.send_signal(signum)
        _, err = process.communicate(timeout=30)
    finally:
        process.kill()
    assert process.returncode == 130
    assert "stopped; the partial history is saved in results/toy/" in err
    lines = history.read_bytes().splitlines()
    assert json.loads(lines[-1])["index"] == len(lines) - 1
    assert main(
        ["check", "latest" if (project_dir / "results/latest").exists() else "current"]
    ) in (
        0,
        2,
    )


def test_check_of_history_without_ok_operations_is_unknown(tmp_path: Path, capsys: Output) -> None:
    line = '{{"index":{},"time":{},"process":0,"type":"{}","f":"write","value":1}}\n'
    history_path = tmp_path / "refused.jsonl"
    history_path.write_text(line.format(0, 1, "invoke") + line.format(1, 2, "fail"))
    assert main(["check", str(history_path), "--model", "register"]) == 2
    assert "no operation succeeded" in capsys.readouterr().out


def test_bugs_are_listed_by_kind(capsys: Output) -> None:
    assert bugs_main(["zookeeper", "--list"]) == 0
    out = capsys.readouterr().out
    assert "  sync-local " in out.split("liveness bugs:")[0]
    assert "  asks-twice " in out.split("harmless variants:")[1]


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--jobs", "0"], "--jobs: expected at least 1, got 0"),
        (["--seeds", "0"], "nothing to run"),
        (["--seeds", "-1"], "--seeds: expected at least 0, got -1"),
    ],
)
def test_bugs_command_rejects_invalid_counts(
    flags: list[str], message: str, capsys: Output
) -> None:
    assert bugs_main(["zookeeper", *flags]) == 254
    assert message in capsys.readouterr().err


@pytest.mark.parametrize("arguments", [["toy", "--seed", "x"], ["toy", "--no-such-option"]])
def test_json_output_reports_a_usage_error(arguments: list[str], capsys: Output) -> None:
    assert main(["run", "--json", *arguments]) == 254
    assert json.loads(capsys.readouterr().out)["error"]["code"] == "invalid-argument"


@pytest.mark.parametrize("name", ["index.html", "failures.json", "latest", "current"])
def test_dangling_link_in_the_results_directory_is_refused(name: str, capsys: Output) -> None:
    Path("out").mkdir()
    Path("out", name).symlink_to("missing")
    assert main(["run", "toy", "--results-dir", "out", "--json"]) == 254
    assert json.loads(capsys.readouterr().out)["error"]["code"] == "foreign-file"
    assert not Path("out/toy").exists()


def test_maelstrom_group_help_has_an_example(capsys: Output) -> None:
    assert main(["maelstrom", "--help"]) == 0
    assert "Examples:\n  weaklink maelstrom test " in capsys.readouterr().out
