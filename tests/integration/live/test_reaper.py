"""Tests that the reaper cleans up after a killed controller."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.support.live.leaked_processes import find_processes, wait_for_leaked_processes
from tests.support.paths import ROOT

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not Path("/proc/self/environ").exists(), reason="requires /proc"),
]

KILLED_CONTROLLER_SCRIPT = """
import os, signal, subprocess, sys, time
from weaklink.harness.drivers.live.platforms.local.hosts import RunReaper
reaper = RunReaper()
sleeper = subprocess.Popen(
    ["sleep", "60"], env=reaper.environment, start_new_session=True  # Outside pytest's session.
)
reaper.watch((sleeper.pid, ""))
for name in ("first", "second", "third"):
    reaper.register_cleanup(["sh", "-c", f"echo {name} >> {sys.argv[1]}"])
if "lost" in sys.argv:
    lost = reaper._process
    lost.kill()
    while reaper._process is lost:
        time.sleep(0.01)
reaper.register_cleanup(["/nowhere/no-such-program"])
reaper.cancel_cleanup(["sh", "-c", f"echo second >> {sys.argv[1]}"])
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.parametrize("mode", ["", "lost"], ids=["first reaper", "another after it is killed"])
def test_reaper_kills_processes_and_runs_cleanups_in_reverse_order(
    mode: str, run_token: str, tmp_path: Path
) -> None:
    undo_log = tmp_path / "undone"
    command = [sys.executable, "-c", KILLED_CONTROLLER_SCRIPT, str(undo_log), mode]
    subprocess.run(command, cwd=ROOT / "src")
    deadline = time.monotonic() + 20
    while (
        not undo_log.exists() or undo_log.read_text().count("\n") < 2
    ) and time.monotonic() < deadline:
        time.sleep(0.02)
    assert wait_for_leaked_processes(run_token, 5) == []
    assert undo_log.read_text() == "third\nfirst\n"


# The controller dies after it has created a node's process, and before it learns the pid.
KILLED_DURING_START_SCRIPT = """
import asyncio, os, signal, subprocess, sys, time
from pathlib import Path
from weaklink.harness.drivers.live.platforms.host import ProcessSpec
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHost, RunReaper

def die_after_exec(*args, **options):
    popen(*args, **options)
    os.kill(os.getpid(), signal.SIGKILL)

def die_before_setsid(*args, **options):
    def wait_for_cleanup():
        os.kill(os.getppid(), signal.SIGKILL)
        while not cleaned.exists():  # The reaper runs commands after it has killed processes.
            time.sleep(0.01)
        os.setsid()
    popen(*args, **options | {"start_new_session": False, "preexec_fn": wait_for_cleanup})

directory = Path(sys.argv[1])
cleaned = directory / "cleaned"
host = LocalHost(directory, RunReaper())
host.register_cleanup(["touch", str(cleaned)])
popen, subprocess.Popen = subprocess.Popen, globals()[sys.argv[2]]
spec = ProcessSpec(
    name="n1", argv=("sleep", "600"), directory=str(directory), log_path=str(directory / "log")
)
asyncio.run(host.start(spec))
"""


# As in simulation, the child inherits no marked file. It stops for good before it calls exec.
KILLED_BEFORE_EXEC_SCRIPT = """
import os, signal, subprocess, time
from weaklink.harness.drivers.live.platforms.local.hosts import ReaperProcess

def prepare():
    os.kill(os.getppid(), signal.SIGKILL)
    os.closerange(0, 1024)
    time.sleep(600)

with ReaperProcess().watch_until_exec(prepare) as preexec_fn:
    subprocess.Popen(["true"], preexec_fn=preexec_fn, start_new_session=True)
"""


@pytest.mark.parametrize(
    ("script", "moment"),
    [
        pytest.param(KILLED_DURING_START_SCRIPT, "die_after_exec", id="after exec"),
        pytest.param(KILLED_DURING_START_SCRIPT, "die_before_setsid", id="before setsid"),
        pytest.param(KILLED_BEFORE_EXEC_SCRIPT, "", id="before exec, without a marker"),
    ],
)
def test_reaper_kills_a_node_that_was_being_started(
    script: str, moment: str, run_token: str, tmp_path: Path
) -> None:
    command = [sys.executable, "-c", script, str(tmp_path), moment]
    try:
        # The reaper inherits standard error, so this returns only when the reaper has exited.
        controller = subprocess.run(command, cwd=ROOT / "src", stderr=subprocess.PIPE)
        assert controller.returncode == -signal.SIGKILL, controller.stderr
        assert wait_for_leaked_processes(run_token, 5) == []
    finally:
        for pid in set(find_processes(run_token)) - {os.getpid()}:
            os.kill(pid, signal.SIGKILL)
