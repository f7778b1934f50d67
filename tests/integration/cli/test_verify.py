"""`weaklink verify` says "fixed" only with evidence, and `git bisect run` understands it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.exit_codes import (
    EXIT_CANNOT_TELL,
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
    EXIT_USAGE,
)
from weaklink.harness.cli.main import main
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.replay.packing import load_run_result
from weaklink.harness.results.failure_rate import (
    RATE_FILE,
    FailureRate,
    count_earlier_runs,
    save_measured_rate,
)
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.results_export import export_results
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.triage import load_triage
from weaklink.harness.run.options import RunOptions
from weaklink.harness.search import run_task
from weaklink.harness.search.target_failure import select_target_failure
from weaklink.harness.search.verify import load_saved_failure

STORE = """
from msgspec import Struct
from weaklink import SECOND, CoroutineClient, NodeStateMachine, Persist, Send, SendAndWait
from weaklink import StateMachineSystem, info, ok

IS_DURABLE = {is_durable}
DELAY = {delay}  # Every commit has other timing.


class Entry(Struct, frozen=True, tag=True):
    id: int
    key: int
    value: int | None


class Node(NodeStateMachine):
    def start(self, records, now):
        self.values = {{entry.key: entry.value for entry in records}}
        return []

    def receive(self, source, entry, now):
        if entry.value is None:
            return [Send(source, Entry(entry.id, entry.key, self.values.get(entry.key)))]
        self.values[entry.key] = entry.value
        return [Persist(entry), Send(source, entry)] if IS_DURABLE else [Send(source, entry)]


class Client:
    id = 0

    def run(self, op, now):
        self.id += 1
        request = Entry(self.id, op.key, op.value if op.f == "write" else None)
        reply = yield SendAndWait("n1", request, SECOND // 10 + DELAY * SECOND // 100)
        if reply is None:
            return info(op, "timeout")
        return ok(op, reply.message.value, node="n1")


class Store(StateMachineSystem):
    name = "store"
    supports = frozenset({{"read", "write"}})
    message = Entry
    record = Entry

    def node(self, node_id, rng):
        return Node()

    def client(self, client_id, home, rng):
        return CoroutineClient(Client().run, timeout=SECOND)
"""
PLAN = """
system: "store:Store"
nodes: 1
workload: {name: register, keys: 3}
nemesis: {fault: kill, at: 1s, duration: 50ms}
thresholds: {min_ok_ops_during_faults: 0}
time_limit: 2s
rate: 50
"""
SPLIT_PLAN = """
system: {name: toy, timeout: 300ms}
nodes: 2
workload: {name: register, keys: 2}
nemesis: [{fault: partition, targets: [n1], at: 500ms, duration: 2s}]
time_limit: 3s
rate: 30
"""
PASSES_NEEDED = 29  # For a plan that failed in 20 of 20 runs.
ALL_RUNS = 2 + PASSES_NEEDED + 30  # With the saved seeds, and the runs of the original plan.

Script = Callable[[Plan, int], str]


class FakeBuild:
    """A saved failure with a shrunk plan, and a build whose results a test dictates."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        Path("split.yaml").write_text(SPLIT_PLAN)
        assert main(["run", "split.yaml"]) == EXIT_FAILED
        self.run_dir = Path("results/latest").resolve()
        self.shrunk = self.run_dir / "shrunk.yaml"
        self.shrunk.write_bytes((self.run_dir / "plan.yaml").read_bytes())
        signature, _ = select_target_failure(self.run_dir, {})
        save_measured_rate(self.shrunk, str(signature), FailureRate(20, 20))

        failed = replace(load_run_result(self.run_dir), directory=None)
        crash = CheckOutcome(Verdict.INVALID, Verdict.VALID, "crashed")
        self._results = {
            "fails": failed,
            "passes": replace(failed, exit_code=EXIT_OK, results={}, signature=""),
            "unknown": replace(failed, exit_code=EXIT_UNKNOWN, results={}, signature="unknown"),
            "error": replace(failed, exit_code=EXIT_ERROR, results={}, signature="error"),
            "other": replace(failed, results={"logs": crash}, signature="other"),
            "accepted": replace(failed, accepted_reason="known"),
            "accepted other": replace(failed, results={}, signature="other", accepted_reason="x"),
        }
        missing = InfrastructureError("no such version", code=ErrorCode.INSTALL_FAILED)
        self._results["not installed"] = replace(self._results["error"], error=missing.info)
        image = InfrastructureError("no image", code=ErrorCode.BUILD_FAILED, log_tail="a typo")
        self._results["no image"] = replace(self._results["error"], error=image.info)
        helper = InfrastructureError("no helper", code=ErrorCode.BUILD_FAILED)
        self._results["no helper"] = replace(self._results["error"], error=helper.info)
        self._script: Script = lambda plan, number: "passes"
        self.runs: list[Plan] = []
        monkeypatch.setattr(run_task, "run_catching_errors", self._run)

    def _run(self, plan: Plan, options: RunOptions) -> RunResult:
        self.runs.append(plan)
        return self._results[self._script(plan, len(self.runs))]

    def verify(self, script: Script, *arguments: str) -> int:
        self._script = script
        self.runs.clear()
        return main(["verify", "latest", "--seed", "0", *arguments])


@pytest.fixture
def build(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None) -> FakeBuild:
    monkeypatch.chdir(tmp_path)
    return FakeBuild(monkeypatch)


def always(result: str) -> Script:
    return lambda plan, number: result


def once(result: str, run_number: int) -> Script:
    return lambda plan, number: result if number == run_number else "passes"


@pytest.mark.quick
def test_fix_needs_enough_passes_with_new_seeds(build: FakeBuild) -> None:
    assert build.verify(always("passes")) == EXIT_OK
    new_seeds = {plan.seed for plan in build.runs} - {0}
    assert len(new_seeds) + 2 == len(build.runs) == ALL_RUNS


@pytest.mark.parametrize(
    ("result", "exit_code"),
    [
        ("fails", EXIT_FAILED),
        ("accepted", EXIT_FAILED),
        ("other", EXIT_CANNOT_TELL),
    ],
)
def test_failure_in_the_last_run_still_counts(
    build: FakeBuild, result: str, exit_code: int
) -> None:
    if result == "accepted":
        signature = json.loads(Path("results/latest/results.json").read_text())["signature"]
        entry = {"signature": signature, "reason": "known"}
        Path("split.accepted.yaml").write_text(json.dumps({"campaign_failures": [entry]}))
    assert build.verify(once(result, ALL_RUNS)) == exit_code


@pytest.mark.parametrize("result", ["unknown", "error", "accepted other"])
def test_run_without_a_pass_is_no_evidence(build: FakeBuild, result: str) -> None:
    assert build.verify(once(result, 10)) == EXIT_OK
    assert len(build.runs) == ALL_RUNS + 1
    assert build.verify(always(result)) == EXIT_CANNOT_TELL
    assert len(build.runs) < 10


@pytest.mark.parametrize(
    ("result", "exit_code"), [("fails", EXIT_FAILED), ("unknown", EXIT_CANNOT_TELL)]
)
def test_original_plan_must_pass_too(build: FakeBuild, result: str, exit_code: int) -> None:
    def script(plan: Plan, number: int) -> str:
        return "passes" if plan.path and plan.path.name == "shrunk.yaml" else result

    assert build.verify(script) == exit_code


def test_running_out_of_time_is_no_fix(build: FakeBuild) -> None:
    assert build.verify(always("passes"), "--max-time", "0s") == EXIT_CANNOT_TELL


def test_live_plan_that_would_take_days_does_not_start(
    build: FakeBuild, capsys: pytest.CaptureFixture[str]
) -> None:
    build.shrunk.unlink()
    plan_file = build.run_dir / "plan.yaml"
    plan_file.write_text(plan_file.read_text().replace("driver: sim", "driver: live"))
    results = build.run_dir / "results.json"
    results.write_text(json.dumps(json.loads(results.read_text()) | {"duration_s": 13 * 60}))
    assert build.verify(always("passes")) == EXIT_CANNOT_TELL
    assert not build.runs and "about 37 days" in capsys.readouterr().out


@pytest.mark.parametrize(("run_s", "exit_code"), [(20, EXIT_OK), (200, EXIT_CANNOT_TELL)])
def test_simulated_plan_stops_once_its_pace_shows_that_it_cannot_finish(
    build: FakeBuild, monkeypatch: pytest.MonkeyPatch, run_s: int, exit_code: int
) -> None:
    clock = SimpleNamespace(monotonic=lambda: run_s * len(build.runs))
    monkeypatch.setattr("weaklink.harness.search.verify.time", clock)
    assert build.verify(always("passes"), "--jobs", "1") == exit_code
    assert len(build.runs) == (ALL_RUNS if exit_code == EXIT_OK else 3)


def test_edited_plan_loses_its_measured_rate(build: FakeBuild) -> None:
    build.shrunk.write_text(build.shrunk.read_text().replace("time_limit: 3s", "time_limit: 1s"))
    assert build.verify(once("fails", 100)) == EXIT_FAILED
    assert build.runs[-1].path and build.runs[-1].path.name == "plan.yaml"


def test_build_that_cannot_be_tested_is_skipped(build: FakeBuild) -> None:
    assert build.verify(always("passes"), "--build", "exit 1") == EXIT_CANNOT_TELL
    build.shrunk.unlink()
    plan_file = build.run_dir / "plan.yaml"
    plan_file.write_text(plan_file.read_text().replace("name: toy", "name: gone:Store"))
    for options in ([], ["--set", "system.timeout=1s"]):
        assert build.verify(always("passes"), *options) == EXIT_CANNOT_TELL
    assert not build.runs


@pytest.mark.parametrize(
    "options",
    [
        ["--set", "nemesis=[]"],
        ["--set", "system.timeout=soon"],
        ["--set", "system.timeuot=1s"],
        ["--set", "system.name=gone:Store"],
        ["--set", "system.timeout=${WEAKLINK_TEST_UNSET}"],
        ["--accept-gap", "no-such-gap"],
        ["--max-time", "soon"],
        ["--build", "no-such-command-for-weaklink"],
        ["--no-such-option"],
    ],
)
def test_mistake_on_the_command_line_aborts_a_bisection(
    build: FakeBuild, options: list[str]
) -> None:
    assert build.verify(always("passes"), *options) == EXIT_USAGE


@pytest.mark.parametrize("result", ["not installed", "no helper"])
def test_problem_of_the_machine_aborts_a_bisection(build: FakeBuild, result: str) -> None:
    assert build.verify(always(result)) == EXIT_ERROR
    assert len(build.runs) == 1


def test_commit_whose_container_image_does_not_build_is_skipped(build: FakeBuild) -> None:
    assert build.verify(always("no image")) == EXIT_CANNOT_TELL


def test_missing_or_damaged_run_aborts_a_bisection(build: FakeBuild) -> None:
    assert main(["verify", "no-such-run"]) == EXIT_USAGE
    saved = json.loads((build.run_dir / RATE_FILE).read_text())
    for change in ({"plan": "../other.yaml"}, {"rate": {"failed": 3, "runs": 2}}):
        (build.run_dir / RATE_FILE).write_text(json.dumps(saved | change))
        assert build.verify(always("passes")) == EXIT_USAGE


def test_verifying_changes_neither_the_triage_nor_the_export(build: FakeBuild) -> None:
    triage = load_triage(Path("results"))
    file_count = export_results(Path("results"), Path("before"))
    assert build.verify(once("fails", 5)) == EXIT_FAILED
    assert load_triage(Path("results")) == triage
    assert export_results(Path("results"), Path("after")) == file_count


@pytest.mark.usefixtures("in_process_runs")
def test_passes_before_an_unmeasured_failure_lower_its_rate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    plan = Path("split.yaml")
    plan.write_text("{system: toy, workload: register, time_limit: 2s}")
    assert main(["run", "split.yaml", "--test-count", "2"]) == EXIT_OK
    plan.write_text(SPLIT_PLAN)
    assert main(["run", "split.yaml"]) == main(["run", "split.yaml"]) == EXIT_FAILED
    assert count_earlier_runs(Path("results/latest").resolve()) == FailureRate(1, 3)


def load_rate() -> tuple[Path, FailureRate]:
    failure = load_saved_failure(Path("results/latest").resolve(), PlanOverrides())
    return failure.plan_file, failure.rate


@pytest.mark.usefixtures("in_process_runs")
def test_later_runs_of_the_same_programs_add_to_the_rate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    Path("lossy.py").write_text(STORE.format(is_durable=False, delay=0))
    Path("store.yaml").write_text(PLAN.replace("store:", "lossy:").replace("keys: 3", "keys: 30"))
    assert main(["run", "store.yaml"]) == EXIT_FAILED
    plan_file, rate = load_rate()
    assert rate == FailureRate(1, 1)

    assert main(["verify", "latest", "--seed", "1", "--jobs", "1"]) == EXIT_FAILED
    assert load_rate() == (plan_file, rate)  # Its saved seed has failed, which says nothing.

    assert main(["chaos", str(plan_file), "--seed", "1", "--max-time", "1ms"]) == EXIT_FAILED
    assert load_rate() == (plan_file, FailureRate(2, 2))
    changed = ["--set", "rate=40", "--seed", "2", "--max-time", "1ms"]
    assert main(["chaos", str(plan_file), *changed]) == EXIT_FAILED
    assert load_rate()[0] != plan_file
    assert load_saved_failure(plan_file.parent, PlanOverrides()).rate == FailureRate(2, 2)


@pytest.mark.parametrize(("is_same_build", "rate"), [(True, (21, 23)), (False, (20, 20))])
def test_verifying_the_programs_that_failed_adds_to_the_rate(
    build: FakeBuild, monkeypatch: pytest.MonkeyPatch, is_same_build: bool, rate: tuple[int, int]
) -> None:
    monkeypatch.setattr(ProgramBuild, "has_same_programs", lambda *_: is_same_build)
    assert build.verify(always("passes")) == EXIT_OK
    assert build.verify(once("fails", 5), "--jobs", "1") == EXIT_FAILED  # Two are saved seeds.
    assert load_rate() == (build.shrunk, FailureRate(*rate))


class Repository:
    """A Git repository with a store whose source must be built."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.run("git init -q && git config user.name test && git config user.email t@example.org")
        (directory / "store.yaml").write_text(PLAN)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        environment = {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "HOME": str(self.directory),
            "PYTHONPATH": ".",
            "PYTHONDONTWRITEBYTECODE": "1",  # Two commits may have the same size and time.
            "WEAKLINK_PLOT": "no",
        }
        return subprocess.run(
            command, shell=True, cwd=self.directory, env=environment, capture_output=True, text=True
        )

    def commit(self, source: str) -> str:
        (self.directory / "store.src").write_text(source)
        return self.run("git add store.src && git commit -qm edit && git rev-parse HEAD").stdout


@pytest.mark.live
@pytest.mark.timeout(900)
def test_bisection_finds_the_commit_that_added_the_bug(tmp_path: Path) -> None:
    """Commit 7, which Git tries first, does not build. Its stale program has the bug."""
    build = f"{sys.executable} store.src && cp store.src store.py"
    repository = Repository(tmp_path)
    commits = []
    for number in range(16):
        source = STORE.format(is_durable=number < 11, delay=number)
        commits.append(repository.commit("syntax error" if number == 7 else source).strip())
    assert repository.run(f"{build} && weaklink run store.yaml").returncode == EXIT_FAILED
    assert repository.run("weaklink shrink latest").returncode == EXIT_FAILED
    (shrunk,) = tmp_path.glob("results/store/2*/shrunk.yaml")
    assert "# It failed in" in shrunk.read_text()

    repository.run(f"git bisect start {commits[-1]} {commits[0]}")
    bisection = repository.run(f"git bisect run weaklink verify latest --seed 1 --build '{build}'")
    assert f"{commits[11]} is the first bad commit" in bisection.stdout, bisection.stderr
    assert f"git bisect skip {commits[7]}" in repository.run("git bisect log").stdout

    replay = repository.run(f"git checkout -q {commits[0]} && {build} && weaklink replay latest")
    assert replay.returncode == EXIT_UNKNOWN and "weaklink verify" in replay.stdout
