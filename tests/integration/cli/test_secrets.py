"""A secret that a program prints and returns is in no output of a failed run, or is refused."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_USAGE
from weaklink.harness.cli.main import main

pytestmark = pytest.mark.live

# It logs its password, writes it to disk, and after some writes, returns it for every read.
STORE = """
import asyncio, os, sys

password = os.environ["PASSWORD"]
print(f"\\x1b[31m{password}", sys.argv, open("conf").read(), flush=True)
print(f"ERROR cannot log in with {password}", flush=True)
with open(f"{sys.argv[2]}/{password}.db", "w") as file:
    file.write(password)
values = {}
writes = []

async def serve(reader, writer):
    while words := (await reader.readline()).decode().split():
        if len(words) == 2:
            writes.append(words)
            values[words[0]] = words[1]
        is_broken = len(words) == 1 and len(writes) > 15
        writer.write(f"is {password if is_broken else values.get(words[0], 'none')}\\n".encode())

async def main():
    await (await asyncio.start_server(serve, "127.0.0.1", int(sys.argv[1]))).serve_forever()

asyncio.run(main())
"""
PLAN = """
title: Store with ${DB_PASSWORD}
system:
  command: [PYTHON, STORE, "{client}", "{data}", "-p${DB_PASSWORD}"]
  environment: {PASSWORD: "${DB_PASSWORD}"}
  files: {conf: "password = ${DB_PASSWORD}"}
  client:
    text:
      read: {send: "{key}", response: "is {value}", not_found_on: is none}
      write: {send: "{key} {value}", response: "is {value}"}
driver: live
nodes: 1
workload: register
time_limit: 1s
logs: {forbid: "log in with ${DB_PASSWORD}"}
nemesis: [{episode: migration, fault: exec, command: [echo, "${DB_PASSWORD}"]}]
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("store.py").write_text(STORE)
    plan = PLAN.replace("PYTHON", sys.executable).replace("STORE", str(tmp_path / "store.py"))
    Path("plan.yaml").write_text(plan)


@pytest.mark.usefixtures("default_plots")
def test_secret_is_in_no_output(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    secret = "quokkazebu"
    monkeypatch.setenv("DB_PASSWORD", secret)
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")

    assert main(["run", "plan.yaml", "-v", "--junit-xml", "junit.xml"]) == EXIT_FAILED
    assert main(["check", "results/latest", "--json"]) == EXIT_FAILED
    main(["report", "results/latest"])
    main(["github"])
    main(["export", "out"])

    terminal = "".join(capfd.readouterr())
    assert secret not in terminal
    assert 'DB_PASSWORD="${DB_PASSWORD?}"' in terminal and "--episode migration" in terminal
    files = [path for path in Path().rglob("*") if path.is_file()]
    leaks = [path for path in files if secret.encode() in bytes(path) + path.read_bytes()]
    assert leaks == []
    redacted = {path.name for path in files if b"${DB_PASSWORD}" in path.read_bytes()}
    assert {"node.log", "history.jsonl", "failure.md", "report.html", "junit.xml"} <= redacted
    assert "${DB_PASSWORD}" in Path("summary.md").read_text()
    assert any(Path("out").rglob("report.html"))


@pytest.mark.parametrize("command", ["run", "validate", "chaos", "fuzz"])
def test_numeric_password_is_refused_before_the_run(
    command: str, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DB_PASSWORD", "48151623")
    assert main([command, "plan.yaml"]) == EXIT_USAGE
    terminal = "".join(capfd.readouterr())
    assert "DB_PASSWORD" in terminal and "48151623" not in terminal
    assert not list(Path().rglob("node.log"))
