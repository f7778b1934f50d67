"""Each excuse covers only what its fault can cause."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.runner.building.build import load_built_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.store.run_result import RunResult

# n1 evaluates its third argument, once, after three seconds or when it is asked to shut down.
SERVER = """
import os, resource, signal, socket, sys, threading, time
node, port, ending, data = sys.argv[1:]
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
def end(*_):
    open("ended", "w").close()
    eval(ending)
if os.path.exists("ended") and "hang" in ending:
    time.sleep(999)
if node == "n1" and not os.path.exists("ended"):
    signal.signal(signal.SIGTERM, end)
    threading.Timer(3, end).start()
with open(data + "/file", "w") as file:
    file.write("data")
server = socket.create_server(("", int(port)))
while True:
    with server.accept()[0] as connection:
        if connection.recv(4096):
            connection.sendall(b"HTTP/1.0 200 OK\\r\\nContent-Length: 0\\r\\n\\r\\n")
"""
# Rejects writes for some seconds, from 3.6 s after the first one.
STALLING_STORE = """
import http.server, sys, time
values = dict()
write_times = []
class Handler(http.server.BaseHTTPRequestHandler):
    def reply(self, status, body=b"null"):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)
    def do_GET(self):
        self.reply(200, values.get(self.path, b"null"))
    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"]))
        write_times.append(time.monotonic())
        if 0 < write_times[-1] - write_times[0] - 3.6 < float(sys.argv[2]):
            return self.reply(429)
        values[self.path] = value
        self.reply(200)
http.server.HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""
EXIT = "os._exit(1)"
ABORT = "os.abort()"
SEGFAULT = "__import__('ctypes').string_at(0)"
GO_SEGFAULT = "os.write(2, b'SIGSEGV: segmentation violation\\nPC=0x4723a1 m=0\\n'), os._exit(2)"
KILL = "os.kill(os.getpid(), signal.SIGKILL)"
EXEC = {"fault": "exec", "command": [sys.executable, "-c", "pass"]}
LONG = {"at": "1s", "duration": "4s"}
BRIEF = {"at": "500ms", "duration": "100ms"}


def run(directory: Path, **plan: Any) -> RunResult:
    path = directory / "plan.yaml"
    path.write_text(json.dumps({"driver": "sim", "workload": "register", **plan}))
    return run_plan(load_built_plan(path))


@pytest.mark.linux
@pytest.mark.parametrize(
    ("ending", "restart", "fault", "verdict"),
    [
        (EXIT, "no", {"fault": "kill", "targets": "n3", **LONG}, "invalid"),
        (EXIT, "no", {"fault": "partition", "targets": "n3", **LONG}, "invalid"),
        (EXIT, "no", {"fault": "partition", "targets": "n1", **LONG}, "unknown"),
        (EXIT, "no", {"fault": "partition", "targets": "n1", **BRIEF}, "invalid"),
        (EXIT, "no", {"fault": "kill", "targets": {"together": ["n2", "n3"]}, **LONG}, "unknown"),
        (SEGFAULT, "no", {"fault": "partition", "targets": "n1", **LONG}, "invalid"),
        ("os._exit(139)", "no", {"fault": "partition", "targets": "n1", **LONG}, "invalid"),
        (EXIT, "always", {"fault": "kill", "targets": "n3", **LONG}, "valid"),
        (SEGFAULT, "always", {"fault": "kill", "targets": "n3", **LONG}, "invalid"),
        (GO_SEGFAULT, "always", {"fault": "partition", "targets": "n1", **LONG}, "invalid"),
        ("os._exit(2)", "always", {"fault": "partition", "targets": "n1", **LONG}, "valid"),
        (f"{EXIT}  # hang", "always", {"fault": "kill", "targets": "n3", **BRIEF}, "invalid"),
        (EXIT, "no", {"fault": "restart", "targets": "n1", "at": "500ms"}, "valid"),
        (SEGFAULT, "no", {"fault": "restart", "targets": "n1", "at": "500ms"}, "invalid"),
        (KILL, "always", {**EXEC, "at": "2s"}, "valid"),
        (KILL, "always", {**EXEC, "at": "100ms"}, "invalid"),
        (ABORT, "no", {"fault": "corrupt-file", "targets": "n1", **BRIEF}, "valid"),
        (ABORT, "no", {"fault": "corrupt-file", "targets": "n3", **BRIEF}, "invalid"),
        (SEGFAULT, "no", {"fault": "corrupt-file", "targets": "n1", **BRIEF}, "invalid"),
    ],
)
def test_verdict_on_the_exit_of_a_node(
    ending: str, restart: str, fault: dict[str, Any], verdict: str, tmp_path: Path
) -> None:
    system = {
        "command": [sys.executable, "server.py", "{node}", "{client}", ending, "{data}"],
        "files": {"server.py": SERVER},
        "restart": restart,
        "startup_timeout": "2s",
    }
    result = run(
        tmp_path,
        system=system,
        nodes=3,
        workload={"operations": {"look": {"get": "/"}}},
        checkers=["availability"],
        nemesis=[fault],
        rate=3,
        time_limit="8s",
    )
    assert result.results["node-crashes"].verdict == verdict, result.summary


@pytest.mark.quick
@pytest.mark.parametrize("system", ["craq", "raft", {"name": "zookeeper", "read_mode": "sync"}])
def test_delay_that_outlasts_its_healing_is_unknown(system: Any, tmp_path: Path) -> None:
    fault = {"fault": "slow", "targets": "n2", "delay": "60s", "at": "2s", "duration": "2s"}
    plan = {"system": system, "nemesis": [fault], "time_limit": "8s", "rate": 20}

    hasty = run(tmp_path, recovery_time="3s", **plan)
    assert hasty.exit_code == EXIT_UNKNOWN
    assert hasty.results["availability"].has_code("recovery-not-observed")
    assert "recovery_time: 65s" in hasty.remedy and not hasty.evidence.recovery
    assert run(tmp_path, recovery_time="65s", **plan).exit_code == EXIT_OK


@pytest.mark.quick
def test_start_up_does_not_excuse_an_outage_that_an_early_fault_causes(tmp_path: Path) -> None:
    fault = {"fault": "pause", "targets": "all", "at": "0s", "duration": "2s"}
    result = run(tmp_path, system="raft", nemesis=[fault], time_limit="4s", max_outage="1s")
    assert result.exit_code == EXIT_FAILED
    assert result.results["availability"].has_code("outage-too-long")


@pytest.mark.quick
def test_safe_but_unavailable_system_gets_advice_that_works(tmp_path: Path) -> None:
    plan = {
        "system": {"name": "craq", "managers": 1, "ensemble": 0},
        "nemesis": [
            {"fault": "kill", "targets": "manager", "at": "2s"},
            {"fault": "partition", "links": [["head", "middle"]], "at": "3s", "duration": "5s"},
        ],
        "time_limit": "12s",
    }
    result = run(tmp_path, **plan)
    assert result.exit_code == EXIT_UNKNOWN
    assert "min_ok_ops_during_faults: 0" in result.remedy and "duration" not in result.remedy
    assert run(tmp_path, thresholds={"min_ok_ops_during_faults": 0}, **plan).exit_code == EXIT_OK


@pytest.mark.quick
def test_lock_holder_that_oversleeps_is_no_outage(tmp_path: Path) -> None:
    workload = {"name": "lock", "pause_probability": 0.5}
    result = run(tmp_path, system="zookeeper", workload=workload, time_limit="20s")
    operations = result.evidence.operations
    assert operations["write"].failed and operations["release"].failed
    assert result.results["availability"].data["unserved"] == {}


@pytest.mark.linux
@pytest.mark.parametrize(("outage_s", "exit_code"), [(1, EXIT_OK), (999, EXIT_FAILED)])
def test_run_without_faults_continues_while_its_last_writes_fail(
    outage_s: int, exit_code: int, tmp_path: Path
) -> None:
    system = {
        "command": [sys.executable, "server.py", "{client}", str(outage_s)],
        "files": {"server.py": STALLING_STORE},
        "client": {
            "http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}", "text": "{value}"}}
        },
    }
    result = run(tmp_path, system=system, nodes=1, rate=20, time_limit="4s")
    assert result.exit_code == exit_code, result.summary
    assert result.evidence.operations["write"].failed
