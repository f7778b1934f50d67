"""A kill triggered by a file write or log line exposes a bug there, both simulated and live."""

from __future__ import annotations

import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.build import build
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.nemesis.recorded.intervals import nemesis_events

# A single-value store. The buggy version truncates its file before it writes the new value.
STORE_SOURCE = """
import os, socket, sys, threading, time
port, file, is_fixed, delay = int(sys.argv[1]), sys.argv[2] + "/value", *map(float, sys.argv[3:])
server, lock = socket.create_server(("", port)), threading.Lock()

def save(value):
    with open(file + ".new" if is_fixed else file, "w") as out:
        print("saving", value, flush=True)
        if delay:
            time.sleep(delay)
        out.write(value)
    if is_fixed:
        os.replace(file + ".new", file)

def serve(line):
    for words in map(str.split, line):
        with lock:
            if words[0] == "set":
                save(words[1])
            value = os.path.exists(file) and open(file).read()
        line.write(f"is {value}\\n" if value else "none\\n")
        line.flush()

while True:
    threading.Thread(target=serve, args=[server.accept()[0].makefile("rw")]).start()
"""


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "store.py").write_text(STORE_SOURCE)
    monkeypatch.chdir(tmp_path)


def make_store_plan(trigger: Any, *, is_fixed: bool = False, driver: str = "sim") -> Plan:
    """Build a plan that kills the store on `trigger`.

    A simulated save is instantaneous. A live save takes 0.2 s, as a large write would, if the
    trigger is polled. A kill that holds the store always interrupts a write, so it is rarer.
    """
    read = {"send": "get\n", "response": "is {value}\n", "not_found_on": "none"}
    is_held = driver == "live" and "creates" in trigger
    store_args = str(int(is_fixed)), "0.2" if driver == "live" and not is_held else "0"
    interval = "2s" if is_held else "500ms"
    plan = {
        "system": {
            "command": [
                sys.executable,
                str(Path.cwd() / "store.py"),
                "{client}",
                "{data}",
                *store_args,
            ],
            "client": {"text": {"read": read, "write": {**read, "send": "set {value}\n"}}},
        },
        "workload": {"name": "register", "keys": 1, "read_ratio": 0.8},
        "nemesis": [
            {"fault": "kill", "trigger": trigger, "duration": "50ms", "interval": interval}
        ],
        "driver": driver,
        "nodes": 1,
        "concurrency": 1,
        "rate": 30,
        "time_limit": "6s" if driver == "live" else "2500ms",
        "recovery_time": "0s",
        "thresholds": {"min_ok_ops_during_faults": 0},
    }
    return build.load_built_plan(plan).plan


def run_with_history(plan: Plan) -> tuple[RunResult, History]:
    snapshots: list[Any] = []
    now = datetime.now(UTC)
    result = run_plan(plan, RunOptions(started=now, on_status=lambda _, ops: snapshots.append(ops)))
    return result, History(snapshots[-1])


@pytest.mark.parametrize(
    ("driver", "trigger", "description"),
    [
        ("sim", {"writes": "value"}, "n1 writes value"),
        pytest.param("sim", {"logs": "^sav"}, "n1 logs 'sav'", marks=pytest.mark.real),
        pytest.param("live", {"writes": "value"}, "n1 writes value", marks=pytest.mark.real),
        ("live", {"logs": "^sav"}, "n1 logs 'sav'"),
    ],
)
def test_triggered_kill_exposes_non_atomic_file_write(driver, trigger, description):
    result, history = run_with_history(make_store_plan(trigger, driver=driver))
    assert result.results["linearizable"].verdict == "invalid"
    assert {event.trigger for event in nemesis_events(history) if event.f == "kill"} == {
        description
    }


@pytest.mark.parametrize(
    ("driver", "trigger"),
    [
        ("sim", {"writes": "*"}),
        ("sim", {"creates": "value"}),
        ("live", {"creates": "value"}),
    ],
)
def test_a_program_that_renames_its_file_into_place_passes(driver, trigger):
    result, history = run_with_history(make_store_plan(trigger, is_fixed=True, driver=driver))
    assert result.exit_code == 0, result.summary
    assert [event for event in nemesis_events(history) if event.trigger]


def test_same_seed_and_explicit_faults_reproduce_trigger_times():
    plan = make_store_plan({"writes": "value"})
    _, first = run_with_history(plan)
    _, second = run_with_history(plan)
    assert first.ops == second.ops
    _, fixed = run_with_history(replace(plan, nemesis=extract_applied_faults(plan, first)))
    # The controller wakes at different times, so rounding shifts some timestamps by nanoseconds.
    op_lists = (
        [op for op in history.ops if op.time < plan.time_limit] for history in (first, fixed)
    )
    for original, replayed in zip(*op_lists, strict=True):
        assert abs(original.time - replayed.time) < 10
        assert replace(original, time=0) == replace(replayed, time=0) or not original.is_client
