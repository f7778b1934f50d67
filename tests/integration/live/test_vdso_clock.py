"""Tests of clock faults on programs that ignore LD_PRELOAD.

The oracle is a C program that compares each clock function with the kernel's own answer.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from weaklink.harness.base.durations import HOUR, MS, SECOND
from weaklink.harness.drivers.live.clocks import vdso_clock
from weaklink.harness.drivers.live.clocks.clocks_and_timers import write_clock_fault
from weaklink.harness.drivers.live.clocks.faketime import (
    explain_unreached_process,
    prepare_faketime,
    read_clock_stats,
)
from weaklink.harness.drivers.live.processes.process_tree import (
    kill_trees,
    resume_trees,
    stop_trees,
)

pytestmark = [
    pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler"),
    pytest.mark.skipif(bool(vdso_clock.explain_unavailable()), reason="needs ptrace on x86-64"),
]

# For each offset on its input, it prints whether each of three wall clocks has exactly that offset,
# and whether the monotonic clock has none. With an argument, a thread reads the clock meanwhile.
ORACLE_SOURCE = r"""
#include <pthread.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>
#define SECOND 1000000000L
static long ask_kernel(clockid_t id) {
    struct timespec now;
    syscall(SYS_clock_gettime, id, &now);
    return now.tv_sec * SECOND + now.tv_nsec;
}
static long ask_libc(clockid_t id) {
    struct timespec now;
    clock_gettime(id, &now);
    return now.tv_nsec < 0 || now.tv_nsec >= SECOND ? 0 : now.tv_sec * SECOND + now.tv_nsec;
}
static void *read_forever(void *unused) {
    for (;;) ask_libc(CLOCK_REALTIME);
}
int main(int argc, char **argv) {
    pthread_t thread;
    struct timeval day;
    long offset;
    if (argc > 1) pthread_create(&thread, NULL, read_forever, NULL);
    while (scanf("%ld", &offset) == 1) {
        long low = ask_kernel(CLOCK_REALTIME) + offset, start = ask_kernel(CLOCK_MONOTONIC);
        long ns = ask_libc(CLOCK_REALTIME), s = time(NULL), monotonic = ask_libc(CLOCK_MONOTONIC);
        gettimeofday(&day, NULL);
        long us = day.tv_sec * 1000000 + day.tv_usec;
        long high = ask_kernel(CLOCK_REALTIME) + offset, end = ask_kernel(CLOCK_MONOTONIC);
        printf("%d%d%d%d\n", low <= ns && ns <= high, low / 1000 <= us && us <= high / 1000,
               low / SECOND <= s && s <= high / SECOND, start <= monotonic && monotonic <= end);
        fflush(stdout);
    }
}
"""
THREADED_LAUNCHER = (
    "import subprocess, sys, threading; "
    "threading.Thread(target=subprocess.run, args=[sys.argv[1:]]).start()"
)


@pytest.fixture(scope="module")
def oracles(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with the programs `static` and `dynamic`."""
    directory = tmp_path_factory.mktemp("oracles")
    (directory / "oracle.c").write_text(ORACLE_SOURCE)
    command = ["cc", "oracle.c", "-pthread", "-o"]
    subprocess.run([*command, "dynamic"], cwd=directory, check=True)
    if subprocess.run([*command, "static", "-static"], cwd=directory).returncode:
        pytest.skip("needs a static C library")
    return directory


@contextmanager
def start_node(directory: Path, *command: str | Path) -> Iterator[subprocess.Popen[str]]:
    prefix, environment = prepare_faketime(str(directory))
    with subprocess.Popen(
        [*prefix, *command],
        env={**os.environ, **environment},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            kill_trees([(process.pid, "")])


def has_offset(process: subprocess.Popen[str], offset: int) -> bool:
    assert process.stdin is not None and process.stdout is not None
    process.stdin.write(f"{offset}\n")
    process.stdin.flush()
    answer = process.stdout.readline()
    assert answer, "the program has exited"
    return bool(answer == "1111\n")


def shift_clock(directory: Path, offset: int) -> None:
    write_clock_fault(str(directory / "clock"), offset, 0, 0)


@pytest.mark.parametrize("linking", ["static", "dynamic"])
@pytest.mark.parametrize("script", ['exec "$0"', '/bin/true; "$0"; exit', 'env -i "$0" | cat'])
def test_wrapped_program_starts_with_the_shifted_clock(
    oracles: Path, tmp_path: Path, linking: str, script: str
) -> None:
    shift_clock(tmp_path, -HOUR - 1)
    with start_node(tmp_path, "sh", "-c", script, oracles / linking) as node:
        assert has_offset(node, -HOUR - 1)
        assert not has_offset(node, 0)
        assert read_clock_stats(str(tmp_path))[1] == -HOUR - 1
        assert explain_unreached_process(node.pid) == ""


def test_busy_server_follows_200_jumps_without_being_traced(oracles: Path, tmp_path: Path) -> None:
    rng = Random(0)
    with start_node(tmp_path, oracles / "static", "threaded") as node:
        for _ in range(200):
            offset = rng.randint(-262 * SECOND, 262 * SECOND)
            shift_clock(tmp_path, offset)
            assert has_offset(node, offset)
        assert "TracerPid:\t0\n" in Path(f"/proc/{node.pid}/status").read_text()


def test_strobe_alternates_between_both_times(oracles: Path, tmp_path: Path) -> None:
    write_clock_fault(str(tmp_path / "clock"), 0, HOUR, MS)
    with start_node(tmp_path, oracles / "static") as node:
        for offset in (HOUR, 0, HOUR):
            assert any(has_offset(node, offset) for _ in range(100_000))


def test_node_can_be_paused_while_it_starts(oracles: Path, tmp_path: Path) -> None:
    shift_clock(tmp_path, HOUR)
    with start_node(tmp_path, *["env"] * 20, oracles / "static") as node:
        for _ in range(20):
            stop_trees([(node.pid, "")])
            resume_trees([(node.pid, "")])
        assert has_offset(node, HOUR)
        stop_trees([(node.pid, "")])
        resume_trees([(node.pid, "")])
        assert has_offset(node, HOUR)
        node.terminate()
        assert node.wait() == -15


@pytest.mark.parametrize(("linking", "is_reached"), [("static", False), ("dynamic", True)])
def test_fault_is_refused_exactly_if_it_would_miss_the_child_of_a_threaded_launcher(
    oracles: Path, tmp_path: Path, linking: str, is_reached: bool
) -> None:
    shift_clock(tmp_path, HOUR)
    with start_node(tmp_path, sys.executable, "-c", THREADED_LAUNCHER, oracles / linking) as node:
        assert has_offset(node, HOUR) == is_reached
        assert (explain_unreached_process(node.pid) == "") == is_reached


def test_program_inherits_the_same_state_and_keeps_its_exit_code(tmp_path: Path) -> None:
    prefix, _ = prepare_faketime(str(tmp_path))
    script = "env; grep -E 'Sig(Ign|Blk)' /proc/self/status; ls /proc/self/fd; exit 7"
    plain = subprocess.run(["sh", "-c", script], env={}, capture_output=True)
    traced = subprocess.run([*prefix, "sh", "-c", script], env={}, capture_output=True)
    assert (traced.returncode, traced.stdout, traced.stderr) == (7, plain.stdout, b"")


def test_program_still_runs_if_it_cannot_be_traced(tmp_path: Path) -> None:
    prefix, _ = prepare_faketime(str(tmp_path))
    # A process can have only one tracer, so the second one fails.
    result = subprocess.run([*prefix, *prefix, "echo", "ran"], capture_output=True, text=True)
    assert result.stdout == "ran\n" and "ptrace" in result.stderr
