"""`weaklink check` and `weaklink run` print the verdict first, and stay within their limits.

Work that must be interrupted never ends by itself, so no test depends on the machine's speed.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

import pytest

from tests.support.generators.long_histories import write_forgotten_appends, write_stale_read
from tests.support.paths import ROOT
from weaklink import RegisterModel
from weaklink.checker.base import budget
from weaklink.harness.base.durations import SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.cli.main import main
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

Output = pytest.CaptureFixture[str]
WEAKLINK = [sys.executable, "-m", "weaklink.harness.cli.main"]
CHECK_STALE_READ = ["check", "stale.jsonl", "--model", "cas-register"]
SPLIT_BRAIN = ["toy-split-brain", "--set", "time_limit=3s", "--set", "nemesis.0.at=1s"]
EXPLAIN_KEY = "weaklink.checker.linearizability.prove.survey.ExplainedKey"


@pytest.fixture(autouse=True)
def stale_history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_stale_read(tmp_path / "stale.jsonl", 50)


@pytest.fixture
def hang(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a function that uses up the time of every budget, and then never returns."""

    def hang_forever(*_: object, **__: object) -> NoReturn:
        monkeypatch.setattr(budget.TimeBudget, "spent", 3600 * SECOND)
        while True:
            with suppress(Exception):
                sum(range(10_000))

    return hang_forever


def read_json(capsys: Output) -> Any:
    return json.loads(capsys.readouterr().out)


@pytest.mark.parametrize(
    "model, slow_function",
    [
        ("cas-register", "weaklink.harness.results.history_loader.load"),
        ("cas-register", "weaklink.checker.linearizability.checker.encode_history"),
        ("list-append", "weaklink.checker.transactions.checker.parse_transactions"),
        ("bounded-staleness", "weaklink.checker.bounded_staleness.encode_history"),
        ("set-full", "weaklink.checker.properties.sets.SetFullChecker.check"),
    ],
)
def test_work_before_the_verdict_is_interrupted(
    model: str, slow_function: str, hang: Any, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setattr(slow_function, hang)
    assert main(["check", "stale.jsonl", "--model", model, "--json"]) == 2
    report = read_json(capsys)
    assert report["findings"][0]["code"] == "time-limit"
    assert "--timeout" in report["findings"][0]["remedy"]


def test_etcd_report_is_interrupted(
    hang: Any, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setattr("weaklink.checker.etcd.checker.check_report", hang)
    assert main(["check", str(ROOT / "docs/examples/etcd-report")]) == 2
    assert "time limit of 60 s" in capsys.readouterr().out


class EndlessModel(RegisterModel):
    """A user's model that is stuck on every read."""

    operations = frozenset({"read", "write", "cas"})

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        while f == "read":
            pass
        return state


def test_endless_user_model_is_interrupted(capsys: Output) -> None:
    model = f"{__name__}:EndlessModel"
    assert main(["check", "stale.jsonl", "--model", model, "--timeout", "50ms", "--json"]) == 2
    assert read_json(capsys)["findings"][0]["code"] == "time-limit"


STUCK_MODELS = """
import itertools, os, signal, subprocess, sys, time
from weaklink import CasRegisterModel

class BusyInDaemon(CasRegisterModel):
    def initial(self):
        script = "(while :; do :; done) & echo $! > daemon.pid"
        subprocess.run(["sh", "-c", script], start_new_session=True)
        time.sleep(3600)

class Sleeping(CasRegisterModel):
    def initial(self):
        time.sleep(3600)

class EndlessConstructor(CasRegisterModel):
    def __init__(self):
        while True:
            pass

class StuckInC(CasRegisterModel):
    def initial(self):
        sum(itertools.repeat(0))

class KilledWhileExplaining(CasRegisterModel):
    def format_state(self, state):
        os.kill(os.getpid(), signal.SIGKILL)

class Interrupted(CasRegisterModel):
    def initial(self):
        try:
            os.kill(os.getppid(), signal.SIGINT)
            while True:
                pass
        finally:
            open("cleaned-up", "w").close()

class Noisy(CasRegisterModel):
    def initial(self):
        print("from print")
        os.system("echo from a subprocess")
        return super().initial()

class Working(CasRegisterModel):
    pass
"""


def check_with_user_model(model: str, *options: str) -> subprocess.CompletedProcess[str]:
    Path("stuck.py").write_text(STUCK_MODELS)
    command = [*WEAKLINK, "check", "stale.jsonl", "--model", f"stuck:{model}", "--json", *options]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_check_that_is_stuck_in_a_c_function_is_killed() -> None:
    process = check_with_user_model("StuckInC", "--timeout", "200ms")
    assert process.returncode == 2
    assert json.loads(process.stdout)["findings"][0]["code"] == "time-limit"


@pytest.mark.parametrize("model", ["stuck:EndlessConstructor", "endless_import:Model"])
def test_loading_a_custom_model_counts_against_the_limit(model: str) -> None:
    Path("stuck.py").write_text(STUCK_MODELS)
    Path("endless_import.py").write_text("while True: pass")
    (report,) = check_after_setup("", "stale.jsonl", "--model", model, "--timeout", "300ms")
    assert report["findings"][0]["code"] == "time-limit"


def check_after_setup(setup: str, *arguments: str) -> list[Any]:
    """Execute the code `setup`, run `weaklink check` in the same process, and return its JSON."""
    script = f"{setup}\nfrom weaklink.harness.cli.main import main\nmain()"
    command = [sys.executable, "-c", script, "check", *arguments, "--json"]
    output = subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout
    return [json.loads(line) for line in output.splitlines()]


def test_small_file_that_is_stuck_in_a_c_function_does_not_affect_the_others() -> None:
    setup = (
        "import itertools, weaklink.harness.results.history_loader as loader\n"
        "load = loader.load\n"
        "loader.load = lambda path, **options: (\n"
        "    sum(itertools.repeat(0)) if path.name == 'stuck.jsonl' else load(path, **options))"
    )
    write_stale_read(Path("stuck.jsonl"), 50)
    Path("empty.jsonl").touch()
    files = ["empty.jsonl", "stuck.jsonl", "stale.jsonl"]
    reports = check_after_setup(setup, *files, "--model", "cas-register", "--timeout", "1s")
    assert [report["file"] for report in reports] == files
    assert reports[1]["findings"][0]["code"] == "time-limit" and reports[2]["verdict"] == "invalid"


@pytest.mark.linux
def test_process_that_a_model_starts_counts_against_the_limit_and_is_killed() -> None:
    try:
        process = check_with_user_model("BusyInDaemon", "--timeout", "1s")
    finally:
        with pytest.raises(ProcessLookupError):
            os.kill(int(Path("daemon.pid").read_text()), signal.SIGKILL)
    assert json.loads(process.stdout)["message"].startswith("processor time limit of 1 s")


def test_sleeping_model_is_interrupted_at_the_wall_clock_limit() -> None:
    Path("stuck.py").write_text(STUCK_MODELS)
    setup = (
        "from weaklink.checker.base import budget\n"
        "budget.WALL_CLOCK_FACTOR = budget.WALL_CLOCK_GRACE = 0\n"
        "budget.WALL_CLOCK_MARGIN = 10**9"
    )
    (report,) = check_after_setup(setup, "stale.jsonl", "--model", "stuck:Sleeping")
    assert report["message"].startswith("wall-clock time limit of 1 s")


def test_output_of_a_model_does_not_corrupt_the_json() -> None:
    process = check_with_user_model("Noisy")
    assert json.loads(process.stdout)["verdict"] == "invalid"
    assert "from print" in process.stderr and "from a subprocess" in process.stderr


def test_verdict_survives_a_kill_during_the_explanation() -> None:
    process = check_with_user_model("KilledWhileExplaining")
    report = json.loads(process.stdout)
    assert (process.returncode, report["verdict"]) == (1, "invalid")
    assert report["omitted"] == ["counterexample"] and "left out" in report["notes"][-1]


def test_interrupt_lets_the_child_process_clean_up() -> None:
    process = check_with_user_model("Interrupted")
    assert (process.returncode, process.stderr) == (130, "stopped\n")
    assert Path("cleaned-up").exists()


def test_error_in_the_child_process_reaches_the_user() -> None:
    Path("plots").mkdir()
    Path("plots/stale").symlink_to(Path.cwd())
    process = check_with_user_model("Working", "--plot-dir", "plots")
    assert process.returncode == 254 and "plots/stale" in process.stderr
    assert "Traceback" not in process.stderr


def test_interrupted_explanation_keeps_the_verdict(
    hang: Any, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setattr(EXPLAIN_KEY, hang)
    assert main([*CHECK_STALE_READ, "--json"]) == 1
    report = read_json(capsys)
    assert (report["verdict"], report["omitted"]) == ("invalid", ["counterexample"])
    assert "the counterexample had to be left out: processor time limit" in report["notes"][-1]


def test_interrupted_plot_keeps_the_verdict(
    hang: Any, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setattr("weaklink.harness.report.plots.anomaly.plot_anomaly", hang)
    assert main([*CHECK_STALE_READ, "--plot-dir", "plots"]) == 1
    assert "files may be missing from plots/stale: processor time limit" in capsys.readouterr().out


def test_verdict_reaches_a_pipe_before_the_explanation_starts() -> None:
    script = (
        "import sys, weaklink.checker.linearizability.prove.provers as explain\n"
        "explain.state_claim = lambda *_: sys.stdin.read()\n"
        "from weaklink.harness.cli.main import main\n"
        f"main({CHECK_STALE_READ})"
    )
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-c", script], stdin=pipe, stdout=pipe) as process:
        try:
            assert process.stdout and process.stdout.readline().startswith(b"FAIL  stale.jsonl")
            assert process.poll() is None
        finally:
            process.kill()


@pytest.mark.usefixtures("in_process_runs")
def test_run_and_recheck_print_their_status_before_explaining(
    hang: Any, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    real_spent = budget.TimeBudget.spent
    printed = []

    def record_output_and_hang(*_: object) -> None:
        printed.append(capsys.readouterr().out)
        hang()

    monkeypatch.setattr(EXPLAIN_KEY, record_output_and_hang)
    for command in (["run", *SPLIT_BRAIN], ["check", "results/latest"]):
        monkeypatch.setattr(budget.TimeBudget, "spent", real_spent)
        assert main(command) == 0
        (status_line,) = printed.pop().splitlines()
        rest = capsys.readouterr().out
        assert status_line.startswith("PASS  ") and "PASS" not in rest
        assert "invalid, as the plan expects" in rest
        assert "linearizable: the verdict is final, but the counterexample" in rest


@pytest.mark.parametrize(
    "plan_name, overrides",
    [
        ("toy-split-brain", ["stop_on=invalid", "nemesis.0.at=1s", "expect.linearizable=valid"]),
        ("zookeeper-guarantee", ["time_limit=2s", "expect={zookeeper: invalid}"]),
    ],
)
def test_signature_does_not_depend_on_the_details(plan_name: str, overrides: list[str]) -> None:
    plan = load_plan(find_bundled_plan(plan_name), overrides)
    full, brief = (run_plan(plan, RunOptions(findings_only=only)) for only in (False, True))
    assert full.signature and brief.signature == full.signature
    assert any(check.omitted for check in brief.results.values())
    assert not any(check.omitted for check in full.results.values())
    assert brief.notes == full.notes


def test_long_stale_read_is_explained_by_three_operations(capsys: Output) -> None:
    write_stale_read(Path("stale.jsonl"), 2000)
    assert main([*CHECK_STALE_READ, "--json"]) == 1
    report = read_json(capsys)
    assert "omitted" not in report and "read by process 0 returned 7" in report["message"]
    (anomaly,) = report["anomalies"]
    required = [(op["f"], op["value"]) for op in anomaly["counterexample"] if not op["optional"]]
    assert required == [("write", 7), ("write", 0), ("read", None)] and anomaly["verified"]


def test_stale_read_of_a_common_value_is_explained_without_rechecks(
    monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    module = "weaklink.checker.linearizability.prove.subset.required_responses"
    monkeypatch.delattr(f"{module}.ResponseMinimizer._is_sufficient")
    write_stale_read(Path("stale.jsonl"), 2000, stale_value=3)
    assert main(CHECK_STALE_READ) == 1
    out = capsys.readouterr().out
    assert "rest of the history cannot explain this" in out and "left out" not in out


# These run in a process with a bounded address space, so that a regression cannot exhaust the
# machine. The limits that they rely on are the defaults of `weaklink check`.


def check_in_bounded_process(path: Path, model: str) -> Any:
    command = ["prlimit", f"--as={3 << 30}", *WEAKLINK, "check", str(path), "--model", model]
    process = subprocess.run([*command, "--json"], capture_output=True, text=True, check=False)
    assert process.returncode == 1, process.stderr
    return json.loads(process.stdout)


@pytest.mark.parametrize("op_count", [60_000, pytest.param(1_000_000, marks=pytest.mark.real)])
def test_stale_read_in_long_history_is_explained_within_the_limits(op_count: int) -> None:
    report = check_in_bounded_process(write_stale_read(Path("h.jsonl"), op_count), "cas-register")
    assert "returned 7" in report["message"] and report["anomalies"]


@pytest.mark.parametrize("txn_count", [100, pytest.param(3000, marks=pytest.mark.real)])
def test_store_that_forgets_everything_is_invalid_within_the_limits(txn_count: int) -> None:
    path = write_forgotten_appends(Path("h.jsonl"), txn_count)
    report = check_in_bounded_process(path, "list-append")
    assert report["anomalies"] and "omitted" not in report
