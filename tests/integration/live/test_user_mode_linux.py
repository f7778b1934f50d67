"""Run the netem tests in User-Mode Linux if the host kernel lacks netem."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.support.common_plugin import probe_capabilities
from tests.support.live import user_mode_linux

# This only catches a hang. The tests take two minutes, but each system call of the guest waits for
# the host's scheduler, so a busy machine slows them many times over.
TIMEOUT_S = 2400.0


@pytest.mark.timeout(TIMEOUT_S + 60)
@pytest.mark.live
@pytest.mark.real
@pytest.mark.skipif(
    not user_mode_linux.UML_EXECUTABLE.exists(), reason=user_mode_linux.INSTALL_HINT
)
def test_netem_suite_passes_in_user_mode_linux(tmp_path: Path) -> None:
    if probe_capabilities()["packet delay (netem)"].available:
        pytest.skip("this kernel has netem: test_packet_shaping.py runs here")
    tests = Path(__file__).with_name("test_packet_shaping.py")
    command = f"{sys.executable} -m pytest -q --real -rs -k netem -p no:cacheprovider {tests}"
    code, output = user_mode_linux.run_in_guest(command, tmp_path, TIMEOUT_S)
    assert code == 0 and " passed" in output, output
