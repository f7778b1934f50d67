"""A kill at the moment at which a program writes a file or logs a line finds what it does wrong
there, simulated and live."""

from __future__ import annotations

import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.analysis.fault_intervals import events
from weaklink.harness.fuzz.shrinker import explicit
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import build
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.store.run_result import RunResult

# A store of one value. The broken one empties its file before it writes the new value.
STORE = """
import os, socket, sys, threading, time
port, file, is_mended, takes = int(sys.argv[1]), sys.argv[2] + "/value", *map(float, sys.argv[3:])
server, lock = socket.create_server(("", port)), threading.Lock()

def save(value):
    with open(file + ".new" if is_mended else file, "w") as out:
        print("saving", value, flush=True)
        if takes:
            time.sleep(takes)
        out.write(value)
    if is_mended:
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
LATER = [pytest.mark.real, pytest.mark.ci]


@pytest.fixture(autouse=True)
def there(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "store.py").write_text(STORE)
    monkeypatch.chdir(tmp_path)


def store(when: Any, *, is_mended: bool = False, driver: str = "sim") -> Plan:
    """Simulated, no time passes while it saves. Live that takes a while, as it would with much."""
    read = {"send": "get\n", "response": "is {value}\n", "not_found_on": "none"}
    how = str(int(is_mended)), "0.2" if driver == "live" else "0"
    plan = {
        "system": {
            "command": [sys.executable, str(Path.cwd() / "store.py"), "{client}", "{data}", *how],
            "client": {"text": {"read": read, "write": {**read, "send": "set {value}\n"}}},
        },
        "workload": {"name": "register", "keys": 1, "read_ratio": 0.8},
        "nemesis": [{"fault": "kill", "trigger": when, "duration": "50ms", "interval": "500ms"}],
        "driver": driver,
        "nodes": 1,
        "concurrency": 1,
        "rate": 30,
        "time_limit": "6s" if driver == "live" else "2500ms",
        "recovery_time": "0s",
        "thresholds": {"min_ok_ops_during_faults": 0},
    }
    return build.load_built_plan(plan).plan


def run(plan: Plan) -> tuple[RunResult, History]:
    seen: list[Any] = []
    now = datetime.now(UTC)
    came = run_plan(plan, RunOptions(started=now, on_status=lambda _, ops: seen.append(ops)))
    return came, History(seen[-1])


@pytest.mark.parametrize(
    ("driver", "when", "words"),
    [
        ("sim", {"writes": "value"}, "n1 writes value"),
        pytest.param("sim", {"logs": "^sav"}, "n1 logs 'sav'", marks=LATER),
        pytest.param("live", {"writes": "value"}, "n1 writes value", marks=LATER),
        pytest.param("live", {"logs": "^sav"}, "n1 logs 'sav'", marks=LATER),
    ],
)
def test_a_kill_at_the_moment_finds_the_file_empty(driver, when, words):
    came, history = run(store(when, driver=driver))
    assert came.results["linearizable"].verdict == "invalid"
    assert {event.moment for event in events(history) if event.f == "kill"} == {words}


@pytest.mark.parametrize(
    ("driver", "when"),
    [
        ("sim", {"writes": "*"}),
        pytest.param("sim", {"creates": "value"}, marks=LATER),
        pytest.param("live", {"creates": "value"}, marks=LATER),
    ],
)
def test_a_program_that_renames_its_file_into_place_passes(driver, when):
    came, history = run(store(when, is_mended=True, driver=driver))
    assert came.exit == 0, came.headline
    assert [event for event in events(history) if event.moment]


@pytest.mark.real
@pytest.mark.ci
def test_a_seed_gives_the_same_moments_and_so_do_the_faults_of_a_smaller_plan():
    plan = store({"writes": "value"})
    (_, first), (_, second) = run(plan), run(plan)
    assert first.ops == second.ops
    _, fixed = run(replace(plan, nemesis=explicit(plan, first)))
    # The controller wakes up at other times, and so rounds some of them to another nanosecond.
    before = ([op for op in it.ops if op.time < plan.time_limit] for it in (first, fixed))
    for one, other in zip(*before, strict=True):
        assert abs(one.time - other.time) < 10
        assert replace(one, time=0) == replace(other, time=0) or not one.is_client
