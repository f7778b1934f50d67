"""Any user's process may take rights to make networks, and is otherwise as it was."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile

import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has such rights")

TAKE = """
import ctypes, os, sys
from weaklink.harness.drivers.live.hosts import bootstrap
from weaklink.harness.drivers.live.hosts import unshare
if os.geteuid() == 0:
    os.setgid(12345)
    os.setuid(12345)
    ctypes.CDLL(None).prctl(4, 1, 0, 0, 0)  # PR_SET_DUMPABLE: as any process that has begun so
if sys.argv[1] == "refused":
    ctypes.CDLL(None).prctl(4, 0, 0, 0, 0)  # it may leave its user's namespace, and not go on
before = os.getuid(), os.getgid(), bootstrap.cache()
unshare.take_rights()
assert (os.getuid(), os.getgid(), bootstrap.cache()) == before
assert sys.argv[1] == "given" or not unshare.has_rights()
"""


@pytest.mark.parametrize("they_are", ["given", "refused"])
def test_process_that_asks_for_rights_keeps_its_user_and_finds_what_it_has_compiled(
    they_are: str,
) -> None:
    with tempfile.TemporaryDirectory() as folder:
        if os.geteuid() == 0:
            os.chown(folder, 12345, 12345)
        environment = {**os.environ, "XDG_CACHE_HOME": folder, "TMPDIR": folder}
        subprocess.run([sys.executable, "-c", TAKE, they_are], env=environment, check=True)
