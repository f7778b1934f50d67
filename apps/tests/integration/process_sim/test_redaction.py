"""Secrets never reach a run directory, even if a simulated application leaks them."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.unit.harness.plan.test_redaction import TOKEN
from weaklink.harness.cli.main import main

LEAKY_PROGRAM = """
import http.server, json, os, sys
from urllib.parse import quote

token = os.environ["KEY"]
print("starting with", sys.argv[3], repr(token), quote(token), open("app.conf").read(), flush=True)
print("x" * 235, token, "y" * 500, flush=True)
with open(sys.argv[2] + "/db", "wb") as file:
    file.write(b"\\0\\1" + token.encode() + b"\\2")
open(sys.argv[2] + "/key-" + quote(token, ""), "w").close()
if os.environ["DIES"] == "yes":
    raise SystemExit("cannot log in with " + token)

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = json.dumps([self.headers.get("Authorization")]).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

http.server.HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""
PLAN = """
system:
  command: [PYTHON, app.py, "{client}", "{data}", "--key=${TOKEN}"]
  environment: {KEY: "${TOKEN}", DIES: "${DIES}"}
  files: {app.conf: "key = ${TOKEN}"}
nodes: 1
workload:
  operations:
    look: {get: /, headers: {Authorization: "Bearer ${TOKEN}"}}
properties:
  - name: the response is empty
    always:
      {get: /, headers: {Authorization: "Bearer ${TOKEN}"}, every: "${EVERY}", expect: empty}
logs: {forbid: ["${TOKEN}"]}
nemesis: [{fault: exec, command: [sh, -c, 'echo "$0"; exit 1', "${TOKEN}"], at: 100ms}]
time_limit: 300ms
recovery_time: 100ms
"""


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(("crashes", "code"), [("no", 1), ("yes", 255)])
@pytest.mark.slow
@pytest.mark.usefixtures("default_plots")
def test_secret_leaked_by_a_program_is_redacted_everywhere(
    crashes: str, code: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("app.py").write_text(LEAKY_PROGRAM)
    Path("p.yaml").write_text(PLAN.replace("PYTHON", sys.executable))
    for name, value in {"TOKEN": TOKEN, "DIES": crashes, "EVERY": "100ms"}.items():
        monkeypatch.setenv(name, value)
    assert main(["run", "p.yaml", "--driver", "sim"]) == code
    output = "".join(capsys.readouterr())
    assert "${TOKEN}" in output and "9Xq" not in output
    files = [path for path in Path("results").rglob("*") if path.is_file()]
    assert [path for path in files if b"9Xq" in path.read_bytes() and path.suffix != ".png"] == []
    assert [path.name for path in Path("results/p").glob("2*/n1/data/key-*")] == ["key-${TOKEN}"]
    (data,) = Path("results/p").glob("2*/n1/data/db")
    assert data.read_bytes() == b"\0\1" + b"*" * len(TOKEN) + b"\2"
    if crashes == "no":
        assert main(["replay", "latest"]) == 1
        assert "identical to the recording" in capsys.readouterr().out
        monkeypatch.delenv("TOKEN")
        monkeypatch.delenv("EVERY")
        assert main(["check", "results/latest"]) == 1
