"""Tests of `chaos` and `fuzz` campaigns: every failure is saved and reported."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import datetime
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from xml.etree import ElementTree as xml

import pytest
from msgspec.structs import replace

from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, describe_exception
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_builder import as_plan
from weaklink.harness.cli.main import main
from weaklink.harness.executors.execution import error_result, run_catching_errors
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.triage import load_triage
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.search import campaign
from weaklink.harness.search.api import build_options
from weaklink.harness.search.events import run_search
from weaklink.harness.search.fuzz import fuzz_search

PLAN = (
    "system: toy\nworkload: {name: register, keys: 2}\ntime_limit: 8s\nconcurrency: 6\nrate: 30\n"
)
PARTITION = "nodes: 2\nnemesis: [{fault: partition, targets: [n1], at: 1s, duration: 6s}]\n"

Output = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None) -> Path:
    """Change to a temporary project, and make campaigns deterministic.

    Each clock reading advances by 100 ms, so the number of runs does not depend on the machine.
    """
    monkeypatch.chdir(tmp_path)
    clock_ticks = count()
    clock = SimpleNamespace(monotonic=lambda: next(clock_ticks) / 10)
    monkeypatch.setattr("weaklink.harness.search.campaign.time", clock)
    seeds = count(0, 1000)  # Fixed, because split.yaml passes with a few seeds.
    monkeypatch.setattr("secrets.randbelow", lambda upper_bound: next(seeds))
    Path("good.yaml").write_text(PLAN)
    Path("split.yaml").write_text(PLAN.replace("toy", "{name: toy, timeout: 300ms}") + PARTITION)
    return tmp_path


def load_known_failures() -> Any:
    return json.loads(Path("results/failures.json").read_text())


def test_failure_is_saved_once_and_shrunk(capsys: Output) -> None:
    assert main(["chaos", "split.yaml", "--max-time", "4s"]) == 1
    out = capsys.readouterr().out
    ((name, failure),) = load_known_failures().items()
    assert out.count("FAIL  split") == 1
    assert (
        "\nnew: " in out
        and name not in out
        and f"  History:   Seen in {failure['count']} run" in out
    )
    assert len(list(Path("results/split").glob("2*"))) == 2  # The original run and the shrunk one.
    (example,) = failure["examples"]
    assert (Path("results") / example["plan"]).name == "shrunk.yaml"


def test_fixed_failure_is_reported_as_resolved(
    capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_without_the_bug(runnable: Any, options: RunOptions) -> RunResult:
        return run_catching_errors(replace(as_plan(runnable), nemesis=()), options)

    assert main(["chaos", "split.yaml", "--max-time", "1s"]) == 1
    monkeypatch.setattr("weaklink.harness.search.run_task.run_catching_errors", run_without_the_bug)
    assert main(["chaos", "split.yaml", "--max-time", "4s"]) == 0
    out = capsys.readouterr().out
    assert "\nnot seen: " in out and "The plan that showed this failure passes now." in out
    assert "this session had none" not in out
    assert main(["chaos", "split.yaml", "--max-time", "20s"]) == 0
    assert "\nresolved: " in capsys.readouterr().out


def test_passes_of_an_edited_plan_are_said_not_to_count(capsys: Output) -> None:
    assert main(["chaos", "split.yaml", "--max-time", "1s"]) == 1
    (failure,) = load_known_failures().values()
    for path in (Path("split.yaml"), Path("results") / failure["examples"][0]["plan"]):
        path.write_text(PLAN.replace("toy", "{name: toy, timeout: 300ms}"))
    assert main(["chaos", "split.yaml", "--max-time", "2s"]) == 0
    assert "this session had none" in capsys.readouterr().out


def test_plan_that_the_user_has_shrunk_replaces_the_example() -> None:
    assert main(["chaos", "split.yaml", "--max-time", "1ms", "--fail-fast"]) == 1
    run_dir = Path("results/latest").resolve()
    assert main(["shrink", "latest", "--max-time", "3s"]) == 1
    (failure,) = load_known_failures().values()
    (example,) = failure["examples"]
    assert (Path("results") / example["plan"]).resolve() == run_dir / "shrunk.yaml"
    assert Path(example["base_file"]).name == "split.yaml" and failure["count"] == 1


def test_failure_of_an_earlier_command_does_not_look_like_a_recurrence(
    capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WEAKLINK_SESSION", "one")
    assert main(["chaos", "split.yaml", "--max-time", "1ms", "--fail-fast"]) == 1
    assert "not seen" not in capsys.readouterr().out
    (failure,) = load_known_failures().values()
    for path in (Path("split.yaml"), Path("results") / failure["examples"][0]["plan"]):
        path.write_text(PLAN.replace("toy", "{name: toy, timeout: 300ms}"))
    assert main(["chaos", "split.yaml", "--max-time", "1ms"]) == 0
    out = capsys.readouterr().out
    assert "not seen in this search: " in out and "Seen in 1 earlier run, last on" in out


def test_passing_runs_are_counted_but_leave_no_directory(capsys: Output) -> None:
    assert main(["chaos", "good.yaml", "split.yaml", "--max-time", "2s"]) == 1
    (session,) = load_triage(Path("results")).sessions
    message = f"{session.runs} runs: {session.passed} passed, {session.failed} failed"
    assert message in capsys.readouterr().out
    assert session.passed and not Path("results/good").exists()


def test_every_plan_runs_before_shrinking_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each run takes a second of a fake clock, and shrinking takes the rest of the time."""
    now = [0.0]
    order = []
    execute = campaign._execute_task

    def fake_execute(
        results: Path, retention: Retention, task: campaign.RunTask | campaign.ShrinkTask
    ) -> object:
        if isinstance(task, campaign.ShrinkTask):
            order.append("shrink")
            now[0] += 20
            return None
        order.append(task.plan.name)
        now[0] += 1
        return execute(results, retention, task)

    monkeypatch.setattr(campaign, "time", SimpleNamespace(monotonic=lambda: now[0]))
    monkeypatch.setattr(campaign, "_execute_task", fake_execute)
    for name in "abc":
        Path(f"{name}.yaml").write_text(PLAN.replace("8s", "1s"))
    plans = ["split.yaml", "a.yaml", "b.yaml", "c.yaml"]
    assert main(["chaos", *plans, "--max-time", "20s", "--seed", "0", "--jobs", "1"]) == 1
    assert order == ["split", "a", "b", "c", "shrink"]


def test_shrinking_uses_at_most_a_quarter_of_campaign_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each fake run fails with a new signature, and each shrink uses its whole time limit."""
    now = [0.0]
    shrink_times_s = []
    runs = count()
    first = run_catching_errors(
        load_plan(Path("split.yaml")), RunOptions(results_dir=Path("results"), command="")
    )

    def fake_execute(
        results: Path, retention: Retention, task: campaign.RunTask | campaign.ShrinkTask
    ) -> RunResult | None:
        if isinstance(task, campaign.RunTask):
            now[0] += 6
            return replace(first, signature=f"failure {next(runs)}")
        shrink_times_s.append(task.time_limit / SECOND + 1)
        now[0] += shrink_times_s[-1]
        return None

    monkeypatch.setattr(campaign, "time", SimpleNamespace(monotonic=lambda: now[0]))
    monkeypatch.setattr(campaign, "_execute_task", fake_execute)
    assert main(["chaos", "split.yaml", "--max-time", "90s", "--jobs", "1"]) == 1
    assert len(shrink_times_s) > 1 and shrink_times_s[0] > 10 and sum(shrink_times_s) <= 90 / 4 + 1


def test_fixed_example_with_unknown_verdict_is_not_a_new_failure() -> None:
    assert main(["chaos", "split.yaml", "--max-time", "1s"]) == 1
    (failure,) = load_known_failures().values()
    Path("split.yaml").write_text(PLAN.replace("8s", "1s"))
    (Path("results") / failure["examples"][0]["plan"]).write_text(PLAN + "ops: []")
    assert main(["chaos", "split.yaml", "--max-time", "2s"]) == 0


def test_passing_campaign_writes_index_page() -> None:
    assert main(["chaos", "good.yaml", "--max-time", "0s"]) == 0
    assert "<h1>Nothing failed</h1>" in Path("results/index.html").read_text()


def test_reproducing_a_single_run_does_not_start_a_new_session() -> None:
    for budget in ("1ms", "0s"):
        assert main(["chaos", "split.yaml", "--seed", "0", "--max-time", budget]) == 1
        assert "<h1>Failures: 1 new</h1>" in Path("results/index.html").read_text()


def test_failure_is_reported_when_results_cannot_be_saved(
    capsys: Output, caplog: pytest.LogCaptureFixture
) -> None:
    Path("results").touch()
    assert main(["chaos", "split.yaml", "--max-time", "0s"]) == 1
    captured = capsys.readouterr()
    assert "\nnew: " in captured.out and "  Reproduce: weaklink run split.yaml" in captured.out
    assert "these runs are not counted" in caplog.text


@pytest.mark.parametrize("seed", [None, 4])
@pytest.mark.parametrize("has_default_time", [True, False])
def test_default_time_lets_each_simulated_plan_run_on_a_slow_machine(
    has_default_time: bool, seed: int | None
) -> None:
    names = [f"{name}.yaml" for name in "abc"]
    for name in names:
        Path(name).write_text(PLAN)
    options = replace(
        build_options((), "1ms", seed, 1, Path("results")), has_default_time=has_default_time
    )
    result = run_search(fuzz_search(names, options), lambda event: None)
    assert (GapCode.PLANS_NOT_RUN in {gap.code for gap in result.gaps}) != has_default_time


def test_fuzz_exits_2_when_its_only_run_is_unknown(capsys: Output) -> None:
    Path("slow.yaml").write_text(PLAN + "driver_options: {latency: 2s}\n")
    command = ["fuzz", "slow.yaml", "--max-time", "0s", "--seed", "0", "--junit-xml", "c.xml"]
    assert main(command) == 2
    output = capsys.readouterr().out
    assert "unknown verdict in 1 run: stats: no operation succeeded" in output
    assert "Reproduce: weaklink fuzz slow.yaml --driver sim --max-time 0s --seed 0" in output
    assert xml.parse("c.xml").getroot().get("errors") == "2"  # The run, and the campaign's gap.


def test_run_finished_out_of_order_is_reported_after_interrupt(
    monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    def interrupt(execute: Any, tasks: Any, *options: Any) -> Iterator[Any]:
        _, second = tasks
        yield 1, second, execute(second)
        raise KeyboardInterrupt

    monkeypatch.setattr("weaklink.harness.executors.process_pool.poll_unordered", interrupt)
    assert main(["run", "good.yaml", "split.yaml", "--jobs", "2", "--junit-xml", "c.xml"]) == 130
    assert "FAIL  split" in capsys.readouterr().out
    assert xml.parse("c.xml").getroot().get("failures") == "1"


def test_failure_is_reported_when_rendering_is_interrupted(
    monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    def interrupt(*_: Any, **__: Any) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("weaklink.harness.report.write_report", interrupt)
    assert main(["chaos", "split.yaml", "--max-time", "4s"]) == 130
    ((name, failure),) = load_known_failures().items()
    out = capsys.readouterr().out
    assert "\n  History:   Seen in 1 run, first on " in out and name not in out
    assert failure["count"] == 1


def test_interrupted_shrinking_is_not_reported_as_fruitless(
    monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    def interrupt(*_: Any, **__: Any) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(campaign, "shrink_saved_run", interrupt)
    assert main(["chaos", "split.yaml", "--max-time", "1h"]) == 130
    assert "not yet; run `weaklink shrink" in capsys.readouterr().out


def test_plan_of_repeatedly_erroring_run_is_saved_once(monkeypatch: pytest.MonkeyPatch) -> None:
    def raise_error(*_: Any, **__: Any) -> None:
        raise RuntimeError("no luck today")

    monkeypatch.setattr("weaklink.harness.executors.execution.run_plan", raise_error)
    assert main(["chaos", "good.yaml", "--max-time", "1s"]) == 255
    (failure,) = load_known_failures().values()
    assert failure["count"] > 1
    (example,) = failure["examples"]
    assert list(Path("results/good").glob("2*/plan.yaml")) == [Path("results", example["plan"])]


PLAN_WITH_BATCH_SETTING = """\
system:
  command: [sleep, "{client}"]
  client: {http: {read: {get: "/{key}"}, write: {put: "/{key}", text: "{value}"}}}
workload: register
driver: live
nodes: 1
fuzz: {safe_settings: {environment.BATCH: [5]}}
"""
START_FAILURE = ErrorInfo(
    ErrorCode.NODE_START_FAILED, "no start", {"log_tail": "\n  no batch below 100"}
)
PANIC_AT_START = ErrorInfo(
    ErrorCode.NODE_START_FAILED,
    "no start",
    {"log_tail": "\n  panic: bad batch\n  \n  goroutine 1 [running]:\n  main.main()"},
)


@pytest.mark.parametrize(
    ("error", "ops", "code", "message"),
    [
        (START_FAILURE, 0, 2, "runs: node-crashes: no start: no batch below 100 (ra"),
        (PANIC_AT_START, 0, 2, "runs: node-crashes: no start: panic: bad batch (ra"),
        (
            ErrorInfo(ErrorCode.OPERATION_NEVER_SUCCEEDED, "no reads"),
            9,
            2,
            "no reads (random settings: environment.BATCH",
        ),
        (
            describe_exception(KeyError(3)),
            9,
            255,
            "Note: random settings of this run: environment.BATCH",
        ),
    ],
)
def test_program_rejecting_generated_settings_is_not_a_failure(
    error: ErrorInfo,
    ops: int,
    code: int,
    message: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: Output,
) -> None:
    passing_result = run_catching_errors(
        load_plan(Path("good.yaml"), ["time_limit=1s"]),
        RunOptions(results_dir=Path("r"), command=""),
    )

    def fake_execute(results: Path, retention: Retention, task: campaign.RunTask) -> RunResult:
        now = datetime.now().astimezone()
        plan = task.plan
        errored = error_result(
            plan, now, None, task.command, error.with_context(log_path=f"{plan.seed}/node.log")
        )
        if "environment" in plan.system.options:
            return replace(errored, ops=ops)
        return replace(passing_result, directory=None)

    monkeypatch.setattr(campaign, "_execute_task", fake_execute)
    Path("picky.yaml").write_text(PLAN_WITH_BATCH_SETTING)
    arguments = ["fuzz", "picky.yaml", "--max-time", "5s", "--seed", "0", "--jobs", "1"]
    assert main([*arguments, "--accept-gap", "faults-not-tested"]) == code  # The fake has none.
    assert capsys.readouterr().out.count(message) == 1


def test_progress_line_is_not_printed_just_before_the_totals(
    monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setattr(campaign, "PROGRESS_INTERVAL_S", 0)
    monkeypatch.setattr("weaklink.harness.cli.progress.LINE_INTERVAL_S", 0)
    assert main(["chaos", "good.yaml", "--max-time", "0.1s"]) == 0
    assert "runs so far" not in capsys.readouterr().err


def test_fail_fast_starts_nothing_after_a_failure(capsys: Output) -> None:
    assert main(["chaos", "split.yaml", "--max-time", "1h", "--fail-fast"]) == 1
    output = capsys.readouterr().out
    assert "1 run: 1 failed" in output
    assert "not yet; run `weaklink shrink" in output


def test_summary_ends_with_the_finding_and_asks_for_no_more_time(capsys: Output) -> None:
    Path("other.yaml").write_text(Path("split.yaml").read_text())
    command = ["chaos", "split.yaml", "other.yaml", "--max-time", "1h", "--jobs", "1"]
    assert main([*command, "--fail-fast"]) == 1
    output = capsys.readouterr().out
    assert output.splitlines()[-1].startswith("  Reproduce: ")
    assert "plans-not-run" not in output + Path("results/index.html").read_text()


def test_card_counts_the_plans_of_a_failure() -> None:
    Path("other.yaml").write_text(Path("split.yaml").read_text())
    for plan in ("split.yaml", "other.yaml"):
        assert main(["chaos", plan, "--max-time", "0s", "--jobs", "1"]) == 1
    assert " and 1 other plan." in Path("results/index.html").read_text()
