"""Faults that overlap the slow start of a simulated program."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
import yaml

from tests.integration.plans.test_concurrent_faults import (
    check_wait_for_start,
    is_during,
    make_plan,
    run_passing,
    select,
)
from tests.support.builders.quorum_store import STORE_SOURCE, make_quorum_store_plan
from weaklink.harness.base.durations import MS
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan

# A single-value store that takes two seconds to recover its file.
SLOW_STORE_SOURCE = """
import os, pathlib, socketserver, sys, time
file = pathlib.Path(sys.argv[2], "value")
time.sleep(2 * file.exists())

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for words in map(bytes.split, self.rfile):
            if words[0] == b"set":
                file.with_name("new").write_bytes(words[1])
                os.replace(file.with_name("new"), file)
            self.wfile.write(b"is %s\\n" % file.read_bytes() if file.exists() else b"none\\n")

socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""


def test_slow_start_of_a_program_delays_only_faults_on_its_node(tmp_path: Path) -> None:
    (tmp_path / "store.py").write_text(SLOW_STORE_SOURCE)
    read = {"send": "get\n", "response": "is {value}\n", "not_found_on": "none"}
    system = {
        "command": [sys.executable, str(tmp_path / "store.py"), "{client}", "{data}"],
        "client": {"text": {"read": read, "write": {**read, "send": "set {value}\n"}}},
    }
    plan = make_plan(
        "restart, targets: n1, at: 1s",
        "kill, targets: n1, at: 1500ms, duration: 100ms",
        "packet, targets: n1, at: 2s, duration: 500ms",
        system=system,
        nodes=1,
        concurrency=1,
    )
    events = run_passing(plan, tmp_path / "results")
    (kill,) = select(events, "kill")
    (packet,) = select(events, "start-packet")
    restarted = select(events, "restarted")[0]
    assert is_during(packet, restarted) and not packet.delay
    assert (kill.state, kill.delayed_by) == ("installed", "restart")
    # The network fault could keep the node from ever coming up, so the kill stops waiting.
    assert kill.delay < 1200 * MS  # Up to 500 ms of it are for a kill point.


@pytest.mark.parametrize("fault", ["kill", "lose-unsynced"])
def test_postponed_kill_has_a_delay(fault: str, tmp_path: Path) -> None:
    plan = make_quorum_store_plan(
        nemesis=[
            {"fault": fault, "targets": "n2", "at": "1s", "duration": "100ms", "every": "2s"},
            {"fault": "pause", "targets": "n1", "at": "500ms", "duration": "100ms"},
        ]
    )
    kills = select(run_passing(plan, tmp_path), fault)
    assert "kill point" in {kill.delayed_by for kill in kills}
    for kill in kills:
        assert kill.completed_at == pytest.approx(kill.invoked_at + kill.delay, abs=2 * MS)


def make_slow_restart_plan(recovery: str, *faults: str) -> Plan:
    """Return a plan that kills n1, which runs the statement `recovery` when it starts again."""
    source = f"""
import os, sys, time
marker = open(os.path.join(next(filter(os.path.isdir, sys.argv)), "started"), "ab", 0)
if marker.tell():
    {recovery}
marker.write(b"x")
"""
    faults = ("kill, targets: n1, at: 500ms, duration: 100ms", *faults)
    return make_quorum_store_plan(
        system={"files": {"store.py": source + STORE_SOURCE}, "startup_timeout": "3s"},
        nemesis=[yaml.safe_load(f"{{fault: {fault}}}") for fault in faults],
        time_limit="8s",
    )


def test_pause_does_not_count_toward_the_startup_timeout(tmp_path: Path) -> None:
    plan = make_slow_restart_plan(
        "time.sleep(2)",
        "pause, targets: n3, at: 1200ms, duration: 200ms",
        "pause, targets: n1, at: 2s, duration: 4s",
    )
    _, start, _, resume = [event for event in run_passing(plan, tmp_path) if event.nodes == ("n1",)]
    assert is_during(resume, start)


def test_slow_disk_does_not_count_toward_the_startup_timeout(tmp_path: Path) -> None:
    plan = make_slow_restart_plan(
        "for _ in range(20): marker.write(b'x'); os.fsync(marker)",
        "slow-disk, targets: n1, delay: 300ms, at: 100ms, duration: 5s",
    )
    run_passing(plan, tmp_path)


@pytest.mark.parametrize("node", ["n1", "n3"])
def test_start_that_hangs_fails_after_the_last_pause(node: str, tmp_path: Path) -> None:
    plan = make_slow_restart_plan(
        "time.sleep(999)",
        "pause, targets: n3, at: 1200ms, duration: 200ms",
        f"pause, targets: {node}, at: 2s, duration: 60s",
    )
    result = run_plan(plan, RunOptions(results_dir=tmp_path, retention=Retention.HISTORIES))
    assert [finding.code for finding in result.results["node-crashes"].findings] == [
        "node-start-timeout"
    ]


@pytest.mark.parametrize(
    ("fault", "other"),
    [
        ("kill", {"fault": "pause", "at": "2s", "duration": "100ms"}),
        ("kill", {"fault": "kill", "at": "400ms", "duration": "60s"}),
        ("restart", {"fault": "pause", "at": "2s", "duration": "100ms"}),
    ],
)
def test_unrelated_fault_does_not_end_the_wait_for_a_start(
    fault: str, other: dict[str, str], tmp_path: Path
) -> None:
    check_wait_for_start(fault, other, "sim", tmp_path)
