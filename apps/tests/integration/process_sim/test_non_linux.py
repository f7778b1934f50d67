"""Without Linux, the process simulator says what it needs."""

from __future__ import annotations

import os
import subprocess
import sys

from tests.support.paths import NON_LINUX


def test_only_linux_simulates_programs() -> None:
    process = subprocess.run(
        [sys.executable, "-c", "import weaklink; weaklink.simulation()"],
        env=os.environ | {"PYTHONPATH": str(NON_LINUX)},
        capture_output=True,
        text=True,
    )
    assert "needs Linux" in process.stderr.partition("InfrastructureError: ")[2]
