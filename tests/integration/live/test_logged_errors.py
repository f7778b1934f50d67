"""The errors that a program logs appear in every report, and decide no verdict."""

from __future__ import annotations

import html
import sys
from pathlib import Path

import pytest

from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.cli.summary import format_run_summary
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = pytest.mark.live

SECRET = "correct-horse-battery"
# A thread dies at the first two writes. With "lossy", no later write to a used key is stored.
STORE = """
import asyncio, os, sys, threading

values = {}
writes = []

def replicate(number):
    raise ValueError(f"<b>entry {number}</b> was refused for {os.environ['PASSWORD']}")

async def serve(reader, writer):
    while words := (await reader.readline()).decode().split():
        if len(words) == 2:
            writes.append(words)
            if len(writes) <= 2:
                thread = threading.Thread(target=replicate, args=[len(writes)])
                thread.start()
                thread.join()
            if sys.argv[2] != "lossy" or len(writes) < 15 or words[0] not in values:
                values[words[0]] = words[1]
        value = words[1] if len(words) == 2 else values.get(words[0], "none")
        writer.write(f"is {value}\\n".encode())

async def main():
    await (await asyncio.start_server(serve, "127.0.0.1", int(sys.argv[1]))).serve_forever()

asyncio.run(main())
"""


def run_store(mode: str, directory: Path) -> tuple[RunResult, str]:
    """Return the result of a run, and its summary."""
    (directory / "store.py").write_text(STORE)
    (directory / "plan.yaml").write_text(f"""
system:
  command: [{sys.executable}, {directory}/store.py, "{{client}}", {mode}]
  environment: {{PASSWORD: "${{STORE_PASSWORD}}"}}
  client:
    text:
      read: {{send: "{{key}}", response: "is {{value}}", not_found_on: is none}}
      write: {{send: "{{key}} {{value}}", response: "is {{value}}"}}
driver: live
nodes: 1
workload: register
time_limit: 1s
nemesis: [{{episode: calm, fault: none}}]
""")
    plan = load_plan(directory / "plan.yaml")
    result = run_plan(plan, RunOptions(results_dir=directory / "results"))
    return result, format_run_summary(result, plan)


@pytest.fixture(autouse=True)
def _set_password(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STORE_PASSWORD", SECRET)


def test_errors_are_shown_beside_the_finding_that_follows(tmp_path: Path) -> None:
    result, summary = run_store("lossy", tmp_path)
    assert result.exit_code == EXIT_FAILED and result.directory
    [error] = [each for finding in result.episode_table.findings for each in finding.logged_errors]
    assert error.headline.startswith("ValueError: <b>entry 1</b> was refused for ")
    assert (error.count, error.nodes) == (2, ("n1",))

    page = (result.directory / "report.html").read_text()
    markdown = (result.directory / "failure.md").read_text()
    for text in (summary, html.unescape(page), markdown):
        assert f"{error.headline}\n" in text
        assert SECRET not in text
    assert f"({error.place})" in markdown and f"({error.place})" in html.unescape(page)
    assert f"({result.directory / error.place})" in summary
    assert "<b>entry" not in page
    assert summary.count("Logged:") == 1
    findings = recheck_run(result.directory).episode_table.findings
    assert [each for finding in findings for each in finding.logged_errors] == [error]


def test_errors_do_not_fail_a_correct_store(tmp_path: Path) -> None:
    result, summary = run_store("correct", tmp_path)
    [error] = result.logged_errors
    assert result.exit_code == EXIT_OK
    assert error.headline in summary
