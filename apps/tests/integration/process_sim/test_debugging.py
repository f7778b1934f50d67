"""Tests of debugging a simulated program with pdb in a terminal."""

from __future__ import annotations

import json
import os
import pty
import re
import signal
import subprocess
import sys
import termios
from pathlib import Path

import pytest

import weaklink
from tests.support.paths import ROOT
from tests.test_docs import COMMANDS, save_examples
from weaklink.apps.cli.replay import add_breakpoint
from weaklink.harness.base.errors import UserError
from weaklink.harness.replay.saved_run import prepare_replay

WEAKLINK = [sys.executable, "-c", "from weaklink.harness.cli.main import main; main()"]
SHORT_RUN_OVERRIDES = ("driver=sim", "time_limit=2s", "recovery_time=0s", "rate=20", "nemesis=[]")

PROGRAM = """
import asyncio

async def work(name):
    for step in range(3):
        await asyncio.sleep(1)
    if name == "x":
        breakpoint()
    print(name, "is done")

async def main():
    await asyncio.gather(work("x"), work("y"))

asyncio.run(main())
"""
PARENT_PROGRAM = """
import multiprocessing, os, subprocess, sys, time

def work(kind):
    time.sleep(2)
    finish(kind)

def finish(kind):
    print(kind, "is done", flush=True)

if __name__ == "__main__":
    if sys.argv[1:]:
        sys.exit(work("subprocess"))
    if not os.fork():
        work("fork")
        os._exit(0)
    multiprocessing.get_context("fork").Process(target=work, args=["pool"], name="Worker").start()
    subprocess.Popen([sys.executable, "program.py", "child"])
    time.sleep(1)
    role = "parent"
    breakpoint()
    time.sleep(2)
"""
FINALIZER_PROGRAM = """
import weakref

def work():
    resource = set()
    weakref.finalize(resource, print, "finalized")
    breakpoint()
    print("working")

work()
print("returned")
"""
SIMULATION_SOURCE = """
import sys, weaklink
with weaklink.simulation() as world:
    program = world.start([sys.executable, "program.py"], host="a")
    world.run(until=program)
    print(program.output)
"""


def run_in_terminal(
    command: list[str], prompt: str | tuple[str, ...], lines: list[str], cwd: Path, code: int = 0
) -> str:
    """Run a command in a pseudo-terminal, type a line at each prompt, and return the output.

    Asserts that the command exits with `code` and restores the terminal modes.
    """
    child, terminal = pty.fork()
    if not child:
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # Background jobs inherit an ignored SIGINT.
        os.chdir(cwd)
        os.execvp(command[0], command)
    output = ""
    last_prompt_end = 0
    modes = termios.tcgetattr(terminal)
    while True:
        try:
            output += os.read(terminal, 1 << 16).decode()
        except OSError:  # The command has exited.
            break
        if output.endswith(prompt) and len(output) > last_prompt_end and lines:
            last_prompt_end = len(output)
            os.write(terminal, lines.pop(0).encode() + b"\n")
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == code, output
    assert termios.tcgetattr(terminal) == modes
    os.close(terminal)
    return output


@pytest.fixture(scope="module")
def saved_run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the directory of a simulated run of the example store."""
    results = tmp_path_factory.mktemp("results")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])
        run_dir = weaklink.run(
            ROOT / "docs/examples/kvd.yaml", *SHORT_RUN_OVERRIDES, results_dir=results
        ).directory
    assert run_dir
    return run_dir


def test_replay_breaks_at_given_time_and_gives_the_same_history(saved_run: Path) -> None:
    command = [*WEAKLINK, "replay", str(saved_run), "--debug", "n1", "--at", "1200ms"]
    lines = [
        "threads 1",
        "p options.id, len(store) > 0",
        "b append_to_log",
        "c",
        "p key",
        "cl 1",
        "c",
    ]
    output = run_in_terminal(command, "(n1) ", lines, ROOT)
    assert "n1 is paused" in output and "-> server.serve_forever()" in output
    assert "('n1', True)" in output and "'/kv/" in output
    assert "identical to the recording" in output


def test_program_stops_at_its_breakpoints(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "scene.py").write_text(SIMULATION_SOURCE)
    lines = ["p name, step", "threads", "threads 3", "p name, step", "c"]
    output = run_in_terminal([sys.executable, "scene.py"], "(a) ", lines, tmp_path)
    assert "('x', 2)" in output and "('y', 2)" in output and "Task-3: work (program.py:6)" in output
    assert "x is done\r\ny is done" in output


def test_stop_in_a_function_does_not_delay_the_finalizers_of_its_variables(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(FINALIZER_PROGRAM)
    (tmp_path / "scene.py").write_text(SIMULATION_SOURCE)
    output = run_in_terminal([sys.executable, "scene.py"], "(a) ", ["p resource", "c"], tmp_path)
    assert "working\r\nfinalized\r\nreturned" in output


def test_debugger_lists_and_enters_child_processes(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PARENT_PROGRAM)
    (tmp_path / "scene.py").write_text(SIMULATION_SOURCE)
    lines = ["processes", "processes 99"]
    for pid in (2, 3, 4):
        lines += [f"processes {pid}", "p (kind, os.getpid())"]
    lines += ["processes 1", "p role.upper()", "processes 3", "b finish", "c", "p kind * 2", "c"]
    prompts = ("(a) ", "(a pid 2) ", "(a pid 3) ", "(a pid 4) ")
    output = run_in_terminal([sys.executable, "scene.py"], prompts, lines, tmp_path)
    # Since Python 3.13, pdb stops on the line of breakpoint(), instead of the next one.
    line = 21 if sys.version_info >= (3, 13) else 22
    assert f"* pid 1 program.py: <module> (program.py:{line})" in output
    assert "  pid 3 Worker: work (program.py:5), child of 1" in output
    assert "expected one of the PIDs 1, 2, 3, 4" in output and "(a pid 4) " in output
    for value in ("('fork', 2)", "('pool', 3)", "('subprocess', 4)", "'PARENT'", "'poolpool'"):
        assert value in output
    assert output.count(" is done\r\n") == 3


@pytest.mark.parametrize("keys", ["q", "\x03"])
def test_quitting_the_debugger_stops_the_run(tmp_path: Path, keys: str) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "scene.py").write_text(SIMULATION_SOURCE)
    command = [sys.executable, "scene.py"]
    output = run_in_terminal(command, "(a) ", [keys], tmp_path, code=-signal.SIGINT)
    assert "KeyboardInterrupt" in output and "y is done" not in output


def test_terminal_is_released_when_simulation_is_killed(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "scene.py").write_text(SIMULATION_SOURCE)
    child, terminal = pty.fork()
    if not child:
        os.chdir(tmp_path)
        os.execvp(sys.executable, [sys.executable, "scene.py"])
    output = b""
    while not output.endswith(b"(a) "):
        output += os.read(terminal, 1 << 16)
    os.kill(child, signal.SIGKILL)
    os.waitpid(child, 0)
    with pytest.raises(OSError):  # Reading fails once no process has the terminal open.
        while True:
            os.read(terminal, 1 << 16)
    os.close(terminal)


@pytest.mark.parametrize(
    ("node", "change", "message"),
    [
        ("n1", ("driver: sim", "driver: live"), "can be debugged, and this run is live"),
        ("n9", ("", ""), "unknown node 'n9'; one of n1, n2, n3"),
        ("n1", ("", ""), "must be a terminal"),
    ],
)
def test_debug_request_that_cannot_be_served_is_rejected(
    saved_run: Path, tmp_path: Path, node: str, change: tuple[str, str], message: str
) -> None:
    plan = (saved_run / "plan.yaml").read_text()
    (tmp_path / "plan.yaml").write_text(plan.replace(*change))
    with pytest.raises(UserError, match=message):
        add_breakpoint(prepare_replay(tmp_path, tmp_path), node, "1s")


@pytest.mark.real
@pytest.mark.timeout(900)
@pytest.mark.needs("system: postgres")
def test_how_to_guide_finds_replays_and_fixes_a_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    page = ROOT / "apps/docs/tutorials/simulate-python-service.md"
    install, run, debug, fuzz = (command.line for command in COMMANDS if command.page == page)
    save_examples(page, tmp_path)
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")

    def run_shell(line: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(line, shell=True, cwd=tmp_path, capture_output=True, text=True)

    if (installed := run_shell(install)).returncode:
        pytest.skip(f"cannot install the service's dependencies: {installed.stderr[-300:]}")
    output = run_shell(run).stdout
    assert "FAIL  " in output and "acknowledged orders lost" in output
    output = run_in_terminal(debug.split(), "(api1) ", ["p order", "c"], tmp_path, code=1)
    assert "send_receipt (app.py:18)" in output and "Order(id=" in output
    assert "identical to the recording" in output
    app = tmp_path / "app.py"
    app.write_text(app.read_text().replace("tasks.add_task(send_receipt, ", "send_receipt("))
    for line in (run, fuzz.replace("1m", "10s")):
        assert not (process := run_shell(line)).returncode, process.stdout


@pytest.mark.real
@pytest.mark.timeout(900)
@pytest.mark.needs("system: postgres")
@pytest.mark.needs("system: redis")
def test_django_tutorial_finds_replays_and_fixes_a_double_charge(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    page = ROOT / "apps/docs/tutorials/django-celery-shop.md"
    create, install, smoke, run, debug = (
        command.line for command in COMMANDS if command.page == page
    )
    save_examples(page, tmp_path)
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")

    def run_shell(line: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(line, shell=True, cwd=tmp_path, capture_output=True, text=True)

    if (installed := run_shell(f"{create} && {install}")).returncode:
        pytest.skip(f"cannot install the shop's dependencies: {installed.stderr[-300:]}")
    assert "< 201 Created" in run_shell(smoke).stdout
    assert "orders duplicated" in run_shell(run).stdout
    steps = json.loads((tmp_path / "results/latest/failure.json").read_text())["sequence"]["steps"]
    kinds = [step["kind"] for step in steps if step["kind"] in ("stub-call", "fault")]
    assert kinds[-3:] == ["stub-call", "fault", "stub-call"]

    typed = ["processes 8", "b shop/tasks.py:17", "c", "p f'order {order_id}'", "clear 1", "c"]
    output = run_in_terminal(debug.split(), ("(worker1) ", "pid 8) "), typed, tmp_path, code=1)
    assert re.search(r"'order \d+'", output) and "identical to the recording" in output

    tasks = tmp_path / "shop/tasks.py"
    key = 'headers={"Idempotency-Key": f"order-{order_id}"}'
    tasks.write_text(tasks.read_text().replace("timeout=2", f"{key}, timeout=2"))
    assert not (process := run_shell(run)).returncode, process.stdout
