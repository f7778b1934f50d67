"""The simulated network is lawful: a program gets the answers and errors that it gets from real
sockets."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.support.simulated_program import alone

PROGRAM = [sys.executable, str(Path(__file__).with_name("connections.py"))]


def test_sockets_answer_as_real_ones_do(tmp_path: Path) -> None:
    real = subprocess.run(PROGRAM, capture_output=True, text=True, check=True).stdout
    log = tmp_path / "log"
    alone(log, PROGRAM, environment=os.environ)
    assert log.read_text().splitlines() == real.splitlines()
    assert "on this machine" in real  # it came that far
