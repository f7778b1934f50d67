"""The `stall` fault in a real guest."""

from __future__ import annotations

import sys
from pathlib import Path
from statistics import median

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.build import load_plan
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.recorded.intervals import nemesis_events

pytestmark = [pytest.mark.slow, pytest.mark.needs("driver: vm")]

SERVER = [sys.executable, "-I", "-S", str(ROOT / "docs/examples/kvd.py")]
SERVER_ARGUMENTS = ["--id", "{node}", "--listen", "{address}:{client}", "--data", "{data}"]
SYSTEM = {
    # The shell stays, so the server is a child of the process that Weaklink starts.
    "command": ["sh", "-c", '"$@" & wait', "sh", *SERVER, *SERVER_ARGUMENTS],
    "healthcheck": {"get": "/health"},
    "client": {
        "http": {
            "read": {"get": "/kv/{key}", "value_path": "value", "not_found_on": 404},
            "write": {"put": "/kv/{key}", "json": {"value": "{value}"}},
        }
    },
}


def test_stalls_cover_a_child_process_across_a_restart_until_they_heal(tmp_path: Path) -> None:
    stall = {"fault": "stall", "targets": "n1", "one_in": 1, "max_length": "200ms"}
    plan = {
        # With these stalls, the first request on a new connection can take several seconds.
        "system": {**SYSTEM, "timeout": "15s"},
        "driver": "vm",
        "nodes": 1,
        "workload": {"name": "register", "keys": 1},
        "nemesis": [
            {**stall, "at": "1s", "duration": "19s"},
            {"fault": "kill", "targets": "n1", "at": "2s", "duration": "100ms"},
            {**stall, "at": "21s", "duration": "500ms"},
        ],
        "time_limit": "22s",
        "concurrency": 1,
        "rate": 30,
    }
    options = RunOptions(results_dir=tmp_path, retention=Retention.HISTORIES)
    result = run_plan(load_plan(plan), options)
    assert result.exit_code == 0, result.summary
    assert result.directory
    history = load_run(result.directory).history

    def measure_latency(start_s: float, end_s: float) -> float:
        return median(
            call.end_time - call.invoke.time
            for call in history.calls
            if call.last_op.type == "ok" and start_s <= call.invoke.time / SECOND < end_s
        )

    slow = measure_latency(0, 0.9) + 20 * MS
    assert measure_latency(1.1, 1.9) > slow
    assert measure_latency(4, 19.9) > slow
    assert measure_latency(20.4, 20.9) < slow

    heals = [event for event in nemesis_events(history) if event.f == "stop-stall"]
    first, second = (event.evidence["stalls"] for event in heals if event.state == "healed")
    assert first > second > 0  # Each fault counts only its own stalls.


@pytest.mark.parametrize(
    ("crashes", "has_stalls", "exit_code", "gaps"),
    [
        (0, True, EXIT_OK, []),
        (3, True, EXIT_UNKNOWN, ["exits-during-stalls"]),
        (3, False, EXIT_FAILED, []),
    ],
)
def test_stalls_neither_excuse_nor_confirm_a_crash_loop(
    crashes: int, has_stalls: bool, exit_code: int, gaps: list[str], tmp_path: Path
) -> None:
    script = (
        f'echo >> starts; [ $(wc -l < starts) -gt {crashes} ] && exec "$@"; '
        '"$@" & sleep 2; kill $!; exit 1'
    )
    plan = {
        "system": {
            **SYSTEM,
            "command": ["sh", "-c", script, "sh", *SERVER, *SERVER_ARGUMENTS],
            "restart": "always",
        },
        "driver": "vm",
        "nodes": 1,
        "workload": {"name": "register", "keys": 1},
        "nemesis": [{"fault": "stall", "targets": "n1", "at": "0s"}] if has_stalls else [],
        "time_limit": "15s",
        "concurrency": 1,
        "rate": 30,
    }
    options = RunOptions(results_dir=tmp_path, retention=Retention.HISTORIES)
    result = run_plan(load_plan(plan), options)
    assert result.exit_code == exit_code, result.summary
    assert [gap.code for gap in result.gaps] == gaps
    assert ("Crash loop" in result.summary) == (exit_code == EXIT_FAILED)
