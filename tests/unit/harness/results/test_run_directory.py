"""Tests for the files in a run directory after each phase, including interrupted runs."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from weaklink.harness.base.errors import HistoryError, UserError
from weaklink.harness.base.safe_paths import sanitize_file_name
from weaklink.harness.history import op
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.state_machine import make_node_state
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.harness.results.run_directory import (
    RunDirectory,
    create_run_directory,
    discard_run,
    format_directory_name,
    load_run,
)
from weaklink.harness.results.run_result import RunResult

PLAN = Plan("demo", ComponentSpec("toy"), ComponentSpec("register"), seed=7)
STARTED = datetime(2026, 2, 28, 18, 0, 0, 250_000, timezone(timedelta(hours=1)))
INVOCATION = op.Op(0, 5, 0, "invoke", "write", 3, key="a")
OPS = [INVOCATION, op.ok(op.Op(1, 9, 0, "invoke", "write", 3, key="a"), 3, node="n1")]
DUMPS = {"n1": make_node_state([["w", 3], ["w", 4]], {"a": 4}), "n2": make_node_state([], {})}


def start_run(tmp_path: Path) -> RunDirectory:
    return create_run_directory(
        tmp_path / "results", PLAN, STARTED, "weaklink run demo.yaml --seed 7"
    )


def make_result(run_dir: Path) -> RunResult:
    return RunResult(
        plan="demo",
        title="A demo",
        seed=7,
        driver=DriverKind.SIM,
        started=STARTED.isoformat(),
        directory=run_dir,
        results={
            "linearizable": CheckOutcome("invalid", "valid", "stale", {"n": 1}, ("It is stale.",))
        },
        exit_code=1,
        duration_s=1.5,
        ops=1,
        reproduce="weaklink run demo.yaml --seed 7",
        signature="toy: linearizable: stale",
    )


def test_directory_is_named_after_the_start_time_and_zone() -> None:
    assert format_directory_name(STARTED) == "20260228T180000.250+0100"


def test_opening_a_run_saves_the_plan_and_links_current(tmp_path: Path) -> None:
    path = start_run(tmp_path).path
    assert path == tmp_path / "results/demo/20260228T180000.250+0100"
    first = (path / "plan.yaml").read_text().splitlines()[0]
    assert first == "# Run again with: weaklink run demo.yaml --seed 7"
    assert read_plan(path / "plan.yaml").seed == 7
    assert (tmp_path / "results/current").resolve() == path.resolve()
    assert not (tmp_path / "results/latest").exists()


def test_runs_in_the_same_millisecond_get_separate_directories(tmp_path: Path) -> None:
    assert start_run(tmp_path).path.name == "20260228T180000.250+0100"
    assert start_run(tmp_path).path.name == "20260228T180000.251+0100"


def test_history_recorded_before_a_crash_can_be_read(tmp_path: Path) -> None:
    run_dir = start_run(tmp_path)
    for event in OPS:
        run_dir.record(event)
    run = load_run(run_dir.path)
    assert list(run.history) == OPS
    assert (run.history.node_states, run.results) == ({}, {})


@pytest.mark.slow
def test_recorded_op_survives_sigkill_of_the_controller(tmp_path: Path) -> None:
    script = f"""
import os, signal
from datetime import UTC, datetime
from pathlib import Path
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.run_directory import create_run_directory
plan = Plan("demo", ComponentSpec("toy"), ComponentSpec("register"))
run_dir = create_run_directory(Path({str(tmp_path)!r}), plan, datetime.now(UTC), "again")
run_dir.record(Op(0, 5, 0, "invoke", "read"))
os.kill(os.getpid(), signal.SIGKILL)
"""
    process = subprocess.run([sys.executable, "-c", script], check=False, timeout=60)
    assert process.returncode == -9
    assert len(load_run(tmp_path / "current").history) == 1


def test_saving_the_history_writes_dumps_and_edn(tmp_path: Path) -> None:
    run_dir = start_run(tmp_path)
    for event in OPS:
        run_dir.record(event)
    run_dir.save_history(History(OPS), DUMPS)
    run = load_run(run_dir.path)
    assert (list(run.history), dict(run.history.node_states), run.results) == (OPS, DUMPS, {})
    assert (run_dir.path / "history.edn").read_text().count(":write") == 2
    assert (run_dir.path / "n1/log.jsonl").read_text() == '["w",3]\n["w",4]\n'
    assert not (tmp_path / "results/latest").exists()


def test_saving_results_writes_json_and_moves_latest(tmp_path: Path) -> None:
    run_dir = start_run(tmp_path)
    run_dir.save_history(History(OPS), DUMPS)
    run_dir.save_results(make_result(run_dir.path))
    results = json.loads((run_dir.path / "results.json").read_text())
    assert results["results"]["linearizable"] == {
        "accepted_reason": "",
        "missing_findings": [],
        "verdict": "invalid",
        "expected": "valid",
        "message": "stale",
        "data": {"n": 1},
        "anomalies": ["It is stale."],
        "partial_linearizations": [],
        "summary": "",
        "log_excerpts": [],
        "findings": [],
        "is_property": False,
        "is_disabled": False,
        "omitted": [],
        "gaps": [],
    }
    assert (results["exit_code"], results["seed"], results["ops"]) == (1, 7, 1)
    assert load_run(tmp_path / "results/latest").results == results
    assert load_run(tmp_path / "results/demo/latest").results == results
    assert "stale" in (run_dir.path / "weaklink.log").read_text()


def test_links_move_to_the_newer_run(tmp_path: Path) -> None:
    for _ in range(2):
        run_dir = start_run(tmp_path)
        run_dir.save_history(History(OPS), {})
        run_dir.save_results(make_result(run_dir.path))
    for link in ("current", "latest", "demo/latest"):
        assert (tmp_path / "results" / link).resolve() == run_dir.path.resolve()
        assert not Path(os.readlink(tmp_path / "results" / link)).is_absolute()


def test_removed_run_leaves_no_files_or_dangling_links(tmp_path: Path) -> None:
    discard_run(start_run(tmp_path))
    assert list((tmp_path / "results").iterdir()) == []


def test_unwritable_results_directory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "results").write_text("a file is in the way")
    with pytest.raises(UserError, match=r"results/demo: cannot save results: Not a directory"):
        start_run(tmp_path)


def test_directory_without_a_run_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(UserError, match=r"not a run directory: it has no plan\.yaml"):
        load_run(tmp_path)
    with pytest.raises(UserError, match="no such directory"):
        load_run(tmp_path / "nope")


def test_truncated_history_line_is_reported(tmp_path: Path) -> None:
    run_dir = start_run(tmp_path)
    run_dir.record(INVOCATION)
    path = run_dir.path / "history.jsonl"
    path.write_bytes(path.read_bytes() + b'{"index":1,"ti')
    with pytest.raises(HistoryError, match=r"history\.jsonl:2: the last line is truncated"):
        load_run(run_dir.path)


def test_non_json_metrics_are_saved_as_strings(tmp_path: Path) -> None:
    from msgspec.structs import replace

    run_dir = start_run(tmp_path)
    run_dir.save_history(History([]), {})
    run_dir.save_results(replace(make_result(run_dir.path), metrics={"at": 1 + 2j, 3: {"x"}}))
    saved = json.loads((run_dir.path / "results.json").read_text())
    assert saved["metrics"] == {"at": "(1+2j)", "3": ["x"]}


def test_directory_name_depends_on_the_time_zone() -> None:
    assert format_directory_name(STARTED.astimezone(UTC)) == "20260228T170000.250+0000"


@pytest.mark.slow
@given(st.text())
def test_file_names_are_safe_and_cannot_escape_their_directory(text: str) -> None:
    name = sanitize_file_name(text)
    assert set(name) <= set("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-")
    assert not name.startswith(".")
