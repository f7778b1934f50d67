"""The benchmarks' measurement of whole process trees."""

import sys

import pytest

from bench.performance.process_tree import DescendantCpuCounter, measure_command

ORPHAN = """
import os, time
if os.fork():
    os._exit(3)
memory = b"x" * 100_000_000
while time.process_time() < 0.2:
    pass
print("orphan finished")
"""
NEVER_WAITED_FOR = """
import os, signal, time
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
if os.fork():
    os.waitpid(-1, 0)  # Fails when the child has exited.
while time.process_time() < 0.2:
    pass
"""


def test_usage_includes_a_descendant_that_outlives_the_command():
    usage = measure_command([sys.executable, "-c", ORPHAN])
    assert (usage.exit_code, usage.exceeded, usage.output) == (3, None, "orphan finished\n")
    assert usage.cpu_s >= 0.19
    assert 100 <= usage.peak_mb < 200


def test_usage_includes_a_descendant_that_the_kernel_reaps():
    try:
        DescendantCpuCounter().close()
    except OSError as error:
        pytest.skip(str(error))
    assert measure_command([sys.executable, "-S", "-c", NEVER_WAITED_FOR]).cpu_s >= 0.19


def test_all_processes_are_killed_at_a_limit():
    command = ["sh", "-c", "sleep 1000 & sleep 1000"]
    assert measure_command(command, timeout_s=0).exceeded == "time"
    assert measure_command(command, memory_limit_mb=0).exceeded == "memory"
