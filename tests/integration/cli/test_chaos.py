"""Campaigns: what they keep, what they say, and that no failure gets lost."""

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

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, describe_exception
from weaklink.harness.cli.commands import fuzz
from weaklink.harness.cli.execution import attempt, broken
from weaklink.harness.cli.main import main
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.run_result import RunResult
from weaklink.harness.store.triage import morning

PLAN = (
    "system: toy\nworkload: {name: register, keys: 2}\ntime_limit: 8s\nconcurrency: 6\nrate: 90\n"
)
CUT = "nodes: 2\nnemesis: [{fault: partition, targets: [n1], at: 1s, duration: 6s}]\n"

Output = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, here: None) -> Path:
    """To be in; a look at the clock takes 100 ms, so that as many runs fit on every machine."""
    monkeypatch.chdir(tmp_path)
    looks = count()
    clock = SimpleNamespace(monotonic=lambda: next(looks) / 10)
    monkeypatch.setattr("weaklink.harness.cli.commands.fuzz.time", clock)
    seeds = count(0, 1000)  # with a few seeds split.yaml passes
    monkeypatch.setattr("secrets.randbelow", lambda most: next(seeds))
    Path("good.yaml").write_text(PLAN)
    Path("split.yaml").write_text(PLAN.replace("toy", "{name: toy, timeout: 300ms}") + CUT)
    return tmp_path


def known() -> Any:
    return json.loads(Path("results/failures.json").read_text())


def test_a_failure_is_kept_once_and_made_smaller(capsys: Output) -> None:
    assert main(["chaos", "split.yaml", "--budget", "4s"]) == 1
    out = capsys.readouterr().out
    ((name, failure),) = known().items()
    assert out.count("NOT as the plan expects") == 1
    assert (
        "\nnew: " in out and f"  cause    {name}\n  so far   Seen in {failure['count']} run" in out
    )
    assert len(list(Path("results/split").glob("2*"))) == 2  # as it was, and smaller
    (example,) = failure["examples"]
    assert (Path("results") / example["plan"]).name == "shrunk.yaml"


def test_what_is_mended_is_said_to_be_gone(capsys: Output) -> None:
    assert main(["chaos", "split.yaml", "--budget", "1s"]) == 1
    (failure,) = known().values()
    for path in (Path("split.yaml"), Path("results") / failure["examples"][0]["plan"]):
        path.write_text(PLAN.replace("toy", "{name: toy, timeout: 300ms}"))
    assert main(["chaos", "split.yaml", "--budget", "4s"]) == 0
    out = capsys.readouterr().out
    assert "\ngone: " in out and "The plan that showed it passes now." in out


def test_runs_that_pass_are_counted_though_they_leave_no_folder(capsys: Output) -> None:
    assert main(["chaos", "good.yaml", "split.yaml", "--budget", "2s"]) == 1
    (night,) = morning(Path("results")).nights
    said = f"{night.runs} runs: {night.passed} as expected, {night.failed} not as expected"
    assert said in capsys.readouterr().out
    assert night.passed and not Path("results/good").exists()


def test_each_plan_is_run_before_a_failure_is_made_smaller(capsys: Output) -> None:
    for name in "abc":
        Path(f"{name}.yaml").write_text(PLAN.replace("8s", "1s"))
    plans = ["split.yaml", "a.yaml", "b.yaml", "c.yaml"]
    assert main(["chaos", *plans, "--budget", "1.5s", "--junit", "c.xml"]) == 1
    assert len(xml.parse("c.xml").getroot().findall("testsuite")) == 4


def test_shrinking_leaves_a_campaign_most_of_its_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each run fails in a new way, and shrinking takes all the time that it is given."""
    now, taken, runs = [0.0], [], count()
    first = attempt(load_plan(Path("split.yaml")), RunOptions(results=Path("results"), command=""))

    def do(results: Path, retention: Retention, piece: fuzz.Run | fuzz.Shrink) -> RunResult | None:
        if isinstance(piece, fuzz.Run):
            now[0] += 3
            return replace(first, failure=f"failure {next(runs)}")
        taken.append(piece.limit / SECOND + 1)
        now[0] += taken[-1]
        return None

    monkeypatch.setattr(fuzz, "time", SimpleNamespace(monotonic=lambda: now[0]))
    monkeypatch.setattr(fuzz, "_do", do)
    assert main(["chaos", "split.yaml", "--budget", "90s", "--jobs", "1"]) == 1
    assert len(taken) > 1 and taken[0] > 10 and sum(taken) <= 90 / 4 + 1


def test_a_mended_example_without_a_verdict_is_no_new_failure() -> None:
    assert main(["chaos", "split.yaml", "--budget", "1s"]) == 1
    (failure,) = known().values()
    Path("split.yaml").write_text(PLAN.replace("8s", "1s"))
    (Path("results") / failure["examples"][0]["plan"]).write_text(PLAN + "ops: []")
    assert main(["chaos", "split.yaml", "--budget", "2s"]) == 0


def test_a_campaign_in_which_all_passes_has_its_page() -> None:
    assert main(["chaos", "good.yaml", "--budget", "0s"]) == 0
    assert "<h1>Nothing failed</h1>" in Path("results/index.html").read_text()


def test_one_run_that_is_repeated_by_its_command_begins_no_new_night() -> None:
    for budget in ("1ms", "0s"):
        assert main(["chaos", "split.yaml", "--seed", "0", "--budget", budget]) == 1
        assert "<h1>1 new</h1>" in Path("results/index.html").read_text()


def test_what_cannot_be_remembered_is_told_all_the_same(capsys: Output) -> None:
    Path("results").touch()
    assert main(["chaos", "split.yaml", "--budget", "0s"]) == 1
    said = capsys.readouterr()
    assert "\nnew: " in said.out and "  again    weaklink run split.yaml" in said.out
    assert "these runs are not counted" in said.err


def test_a_drawn_run_of_which_nobody_knows_fails_where_there_is_no_other(capsys: Output) -> None:
    Path("slow.yaml").write_text(PLAN + "driver_options: {latency: 2s}\n")
    command = ["explore", "slow.yaml", "--budget", "0s", "--seed", "0", "--junit", "c.xml"]
    assert main(command) == 2
    assert "unknown in 1 run: stats: no operation was answered ok" in capsys.readouterr().out
    assert xml.parse("c.xml").getroot().get("errors") == "1"


def test_what_has_ended_before_its_turn_is_told_where_the_rest_is_stopped(
    monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    def stopped(do: Any, work: Any, jobs: int, patience: Any) -> Iterator[Any]:
        yield 1, work[1], do(work[1])
        raise KeyboardInterrupt

    monkeypatch.setattr("weaklink.harness.cli.execution.carry_out", stopped)
    assert main(["run", "good.yaml", "split.yaml", "--jobs", "2", "--junit", "c.xml"]) == 130
    assert "toy: not linearizable" in capsys.readouterr().out
    assert xml.parse("c.xml").getroot().get("failures") == "1"


def test_a_failure_is_told_also_where_somebody_stops_its_drawing(
    monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    def stopped(*_: Any, **__: Any) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("weaklink.harness.report.draw", stopped)
    assert main(["chaos", "split.yaml", "--budget", "4s"]) == 130
    ((name, failure),) = known().items()
    assert f"{name}\n  so far   Seen in 1 run, first on " in capsys.readouterr().out
    assert failure["count"] == 1


def test_the_plan_of_a_run_that_broke_off_is_kept_once(monkeypatch: pytest.MonkeyPatch) -> None:
    def breaks(*_: Any, **__: Any) -> None:
        raise RuntimeError("no luck today")

    monkeypatch.setattr("weaklink.harness.cli.execution.run_plan", breaks)
    assert main(["chaos", "good.yaml", "--budget", "1s"]) == 255
    (failure,) = known().values()
    assert failure["count"] > 1
    (example,) = failure["examples"]
    assert [*Path("results/good").glob("2*/plan.yaml")] == [Path("results", example["plan"])]


PICKY = """\
system:
  command: [sleep, "{client}", --batch, 500]
  client: {http: {read: {get: "/{key}"}, write: {put: "/{key}", text: "{value}"}}}
workload: register
nodes: 1
"""
REFUSED = ErrorInfo(ErrorCode.NODE_START_FAILED, "no start", {"log_tail": "\n  no batch below 100"})


@pytest.mark.parametrize(
    ("error", "ops", "code", "said"),
    [
        (REFUSED, 0, 0, "runs: node-crashes: no start: no batch below 100 (dr"),
        (
            ErrorInfo(ErrorCode.OPERATION_NEVER_SUCCEEDED, "no reads"),
            9,
            0,
            "no reads (drawn: --batch ",
        ),
        (describe_exception(KeyError(3)), 9, 255, "note: drawn for this run: --batch "),
    ],
)
def test_a_program_that_refuses_what_was_drawn_has_not_failed(
    error: ErrorInfo,
    ops: int,
    code: int,
    said: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: Output,
) -> None:
    good = attempt(
        load_plan(Path("good.yaml"), ["time_limit=1s"]), RunOptions(results=Path("r"), command="")
    )

    def do(results: Path, retention: Retention, piece: fuzz.Run) -> RunResult:
        now, plan = datetime.now().astimezone(), piece.plan
        broke = broken(
            plan, now, None, piece.command, error.with_context(log_path=f"{plan.seed}/node.log")
        )
        return replace(broke, ops=ops) if plan.overrides else replace(good, folder=None)

    monkeypatch.setattr(fuzz, "_do", do)
    Path("picky.yaml").write_text(PICKY)
    assert main(["explore", "picky.yaml", "--budget", "5s", "--seed", "0", "--jobs", "1"]) == code
    assert capsys.readouterr().out.count(said) == 1
