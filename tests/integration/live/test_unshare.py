"""Tests that entering a user namespace preserves the user, group and cache directory."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile

import pytest

pytestmark = pytest.mark.linux

ACQUIRE_CAPABILITIES_SCRIPT = """
import ctypes, os, sys
from weaklink.harness.drivers.live.platforms.ssh import bootstrap
from weaklink.harness.drivers.live.platforms.namespaces import unshare
if os.geteuid() == 0:
    os.setgid(12345)
    os.setuid(12345)
    ctypes.CDLL(None).prctl(4, 1, 0, 0, 0)  # Restore PR_SET_DUMPABLE, which setuid clears.
if sys.argv[1] == "refused":
    ctypes.CDLL(None).prctl(4, 0, 0, 0, 0)  # unshare() succeeds, but writing the ID maps fails.
before = os.getuid(), os.getgid(), bootstrap.cache_directory()
unshare.enter_user_namespace()
assert (os.getuid(), os.getgid(), bootstrap.cache_directory()) == before
assert sys.argv[1] == "given" or not unshare.has_admin_capability()
"""


@pytest.mark.parametrize("outcome", ["given", "refused"])
def test_acquiring_capabilities_preserves_user_and_cache_directory(
    outcome: str,
) -> None:
    with tempfile.TemporaryDirectory() as directory:
        if os.geteuid() == 0:
            os.chown(directory, 12345, 12345)
        environment = {**os.environ, "XDG_CACHE_HOME": directory, "TMPDIR": directory}
        subprocess.run(
            [sys.executable, "-c", ACQUIRE_CAPABILITIES_SCRIPT, outcome],
            env=environment,
            check=True,
        )
