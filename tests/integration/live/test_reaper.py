"""The reaper undoes what it was told to undo, and only when nobody else can."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.support.live.leaked_processes import left_after
from tests.support.paths import ROOT

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not Path("/proc/self/environ").exists(), reason="looks into /proc"),
]

KILLED = """
import os, signal, subprocess, sys, time
from weaklink.harness.drivers.live.hosts.local import Reaper
reaper = Reaper()
sleeper = subprocess.Popen(
    ["sleep", "60"], env=reaper.environment, start_new_session=True  # not of the session of tests
)
reaper.watch((sleeper.pid, ""))
for name in ("first", "second", "third"):
    reaper.undo(["sh", "-c", f"echo {name} >> {sys.argv[1]}"])
if "lost" in sys.argv:
    lost = reaper._process
    lost.kill()
    while reaper._process is lost:
        time.sleep(0.01)
reaper.undo(["/nowhere/no-such-program"])
reaper.undone(["sh", "-c", f"echo second >> {sys.argv[1]}"])
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.parametrize("before", ["", "lost"], ids=["first reaper", "another after it is killed"])
def test_reaper_of_killed_controller_ends_all_and_undoes_the_last_first(
    before: str, token: str, tmp_path: Path
) -> None:
    out = tmp_path / "undone"
    command = [sys.executable, "-c", KILLED, str(out), before]
    subprocess.run(command, cwd=ROOT / "src")
    end = time.monotonic() + 20
    while (not out.exists() or out.read_text().count("\n") < 2) and time.monotonic() < end:
        time.sleep(0.02)
    assert left_after(token, 5) == []
    assert out.read_text() == "third\nfirst\n"
