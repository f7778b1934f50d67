"""The benchmark of sweeps counts the CPU time of every process."""

import io
import math
import os
import sys

import pytest

from apps.bench.published.measurement import (
    CgroupUnavailableError,
    CommandMeasurement,
    enter_new_cgroup,
    measure_command,
)

pytestmark = pytest.mark.real

KILLED_ORPHAN = """
import os, sys, time
reader, writer = os.pipe()
if os.fork() == 0:
    if os.fork() == 0:
        os.setsid()
        while time.process_time() < 0.3:
            pass
    os.kill(os.getpid(), 9)
os.close(writer)
os.read(reader, 1)
sys.exit("found in POST /orders")
"""


def measure(program: str, cpu_limit_s: float) -> CommandMeasurement:
    command = [sys.executable, "-Sc", program]
    try:
        with enter_new_cgroup() as cgroup:
            return measure_command(command, os.environ, [cgroup], io.StringIO(), cpu_limit_s)
    except CgroupUnavailableError as error:
        pytest.skip(str(error))


def test_killed_orphan_is_counted() -> None:
    measured = measure(KILLED_ORPHAN, math.inf)
    assert measured.exit_code == 1
    assert not measured.is_stopped
    assert measured.first_finding
    assert measured.total.cpu_s >= 0.3


def test_command_is_stopped_at_the_cpu_limit() -> None:
    measured = measure("import signal; signal.signal(2, signal.SIG_DFL)\nwhile True: pass", 0.2)
    assert measured.is_stopped
    assert measured.first_finding is None
