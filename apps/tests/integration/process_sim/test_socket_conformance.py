"""Simulated sockets give the same results and errors as real sockets."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from apps.tests.support.simulated_program import run_on_simulated_host

PROGRAM = [sys.executable, str(Path(__file__).with_name("socket_scenarios.py"))]


def test_simulated_sockets_behave_like_real_sockets(tmp_path: Path) -> None:
    real = subprocess.run(PROGRAM, capture_output=True, text=True, check=True).stdout
    log = tmp_path / "log"
    run_on_simulated_host(log, PROGRAM, environment=os.environ)
    assert log.read_text().splitlines() == real.splitlines()
    assert "unix sockets" in real  # The scenarios did not stop early.
