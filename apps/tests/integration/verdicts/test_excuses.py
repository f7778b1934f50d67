"""Each excuse of a simulated program covers only what its fault can cause."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from tests.integration.verdicts.test_excuses import run
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK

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
if os.path.exists("ended") and "for good" in ending:
    sys.exit("empty log")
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


@pytest.mark.linux
@pytest.mark.parametrize(
    ("ending", "restart", "fault", "verdict"),
    [
        (EXIT, "no", {"fault": "kill", "targets": "n3", **LONG}, "invalid"),
        (EXIT, "no", {"fault": "partition", "targets": "n3", **LONG}, "invalid"),
        (EXIT, "no", {"fault": "partition", "targets": "n1", **LONG}, "unknown"),
        (f"{EXIT}  # for good", "no", {"fault": "partition", "targets": "n1", **LONG}, "invalid"),
        (f"{EXIT}  # hang", "no", {"fault": "partition", "targets": "n1", **LONG}, "unknown"),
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
    if "for good" in ending:
        message = str(result.results["node-crashes"].message)
        assert "empty log" in message and "restart: always" not in message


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
    assert result.evidence.operations["write"].unknown
