"""Tests that the preloaded library shifts a program's wall clock, but not its monotonic clock."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.clocks import vdso_clock
from weaklink.harness.drivers.live.clocks.clocks_and_timers import write_clock_fault
from weaklink.harness.drivers.live.clocks.faketime import (
    explain_fixed_clock,
    prepare_faketime,
    read_clock_stats,
)
from weaklink.harness.drivers.live.native import native_build
from weaklink.harness.drivers.live.native.native_build import ensure_built

needs_cc = pytest.mark.skipif(
    shutil.which("cc") is None, reason="needs a C compiler: apt-get install gcc"
)

PRINT_CLOCKS_SOURCE = """
#include <stdio.h>
#include <sys/time.h>
#include <time.h>
int main(void) {
    struct timespec real, coarse, mono;
    struct timeval tv;
    clock_gettime(CLOCK_REALTIME, &real);
    clock_gettime(CLOCK_REALTIME_COARSE, &coarse);
    clock_gettime(CLOCK_MONOTONIC, &mono);
    gettimeofday(&tv, NULL);
    printf("%ld %ld %ld %ld %ld %ld\\n", (long)real.tv_sec, (long)coarse.tv_sec, (long)tv.tv_sec,
           (long)time(NULL), (long)mono.tv_sec, (long)real.tv_nsec);
    return 0;
}
"""


@pytest.fixture
def program(tmp_path: Path) -> Path:
    (tmp_path / "told.c").write_text(PRINT_CLOCKS_SOURCE)
    subprocess.run(["cc", "told.c", "-o", "told"], cwd=tmp_path, check=True)
    return tmp_path / "told"


def read_clocks(program: Path, environment: dict[str, str]) -> list[int]:
    out = subprocess.run(
        [str(program)], env={**os.environ, **environment}, capture_output=True, check=True
    ).stdout
    return [int(field) for field in out.split()]


@needs_cc
@pytest.mark.parametrize("offset", [-3600 * SECOND, 90 * SECOND + 300 * MS])
def test_offset_shifts_wall_clock_but_not_monotonic_clock(
    program: Path, tmp_path: Path, offset: int
) -> None:
    _, environment = prepare_faketime(str(tmp_path / "n1"))
    assert abs(read_clocks(program, environment)[0] - time.time()) < 3
    write_clock_fault(environment["WEAKLINK_CLOCK"], offset, 0, 0)
    *walls, mono, ns = read_clocks(program, environment)
    assert all(abs(wall - time.time() - offset / SECOND) < 3 for wall in walls), walls
    assert abs(mono - time.monotonic()) < 3 and 0 <= ns < SECOND
    reads, reported_offset = read_clock_stats(str(tmp_path / "n1"))
    assert reads == 8 and reported_offset == offset  # Four reads in each of two processes.


@needs_cc
def test_running_python_process_sees_its_clock_jump_and_come_back(tmp_path: Path) -> None:
    script = (
        "import sys, time, datetime\n"
        "for _ in sys.stdin:\n"
        "    print(time.time(), datetime.datetime.now().timestamp(), flush=True)\n"
    )
    _, environment = prepare_faketime(str(tmp_path))
    with subprocess.Popen(
        [sys.executable, "-c", script],
        env={**os.environ, **environment},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdin is not None and process.stdout is not None
        for offset in (0, -86_400 * SECOND, 5 * SECOND, 0):
            write_clock_fault(environment["WEAKLINK_CLOCK"], offset, 0, 0)
            process.stdin.write("\n")
            process.stdin.flush()
            timestamps = [float(field) for field in process.stdout.readline().split()]
            assert all(abs(t - time.time() - offset / SECOND) < 2 for t in timestamps), timestamps
            assert read_clock_stats(str(tmp_path))[1] == offset
        process.stdin.close()


@needs_cc
def test_strobe_shows_both_times_and_never_delays_a_sleep(tmp_path: Path) -> None:
    script = (
        "import time\nbegun = time.monotonic()\nseen = []\n"
        "for _ in range(40):\n    seen.append(time.time()); time.sleep(0.003)\n"
        "print(max(seen) - min(seen), time.monotonic() - begun)\n"
    )
    _, environment = prepare_faketime(str(tmp_path))
    write_clock_fault(environment["WEAKLINK_CLOCK"], 0, 100 * SECOND, 10 * MS)
    out = subprocess.run(
        [sys.executable, "-c", script],
        env={**os.environ, **environment},
        capture_output=True,
        check=True,
    ).stdout
    spread, elapsed_s = map(float, out.split())
    assert 99 < spread < 110 and 0.12 <= elapsed_s < 10


@needs_cc
def test_static_binary_is_rejected_without_ptrace_and_script_uses_its_interpreter(
    program: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "ptrace_scope").write_text("3\n")
    monkeypatch.setattr(vdso_clock, "YAMA_SCOPE_FILE", tmp_path / "ptrace_scope")
    compiled = subprocess.run(["cc", "-static", "told.c", "-o", "static"], cwd=tmp_path)
    if compiled.returncode == 0:
        assert "statically" in explain_fixed_clock([str(tmp_path / "static")])
    script = tmp_path / "script"
    script.write_text(f"#!{program} -x\n")
    script.chmod(0o755)
    assert explain_fixed_clock([str(script)]) == ""


@needs_cc
def test_library_is_never_loaded_from_path_writable_by_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shared = tmp_path / "shared"
    temp_dir = tmp_path / "tmp"
    for directory in (shared, temp_dir):
        directory.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(temp_dir))
    monkeypatch.setenv("XDG_CACHE_HOME", str(shared))
    first = ensure_built("reuseport.c", shared=True)
    assert first.is_relative_to(shared)
    first.write_text("another's")
    first.chmod(0o777)
    assert (
        ensure_built("reuseport.c", shared=True) == first and first.read_bytes()[:4] == b"\x7fELF"
    )

    shared.chmod(0o777)
    second = ensure_built("reuseport.c", shared=True)
    assert second.is_relative_to(temp_dir / f"weaklink-{os.geteuid()}")
    if os.geteuid() == 0:  # With sudo, HOME may belong to another user.
        shared.chmod(0o755)
        os.chown(shared, 65534, 65534)
        assert ensure_built("reuseport.c", shared=True) == second
    monkeypatch.setenv("XDG_CACHE_HOME", "nowhere")  # Relative, like "~" without a home.
    assert ensure_built("reuseport.c", shared=True) == second
    second.parent.parent.chmod(0o777)
    with pytest.raises(
        InfrastructureError, match=r"reuseport\.c cannot be built: neither .* can write to"
    ):
        ensure_built("reuseport.c", shared=True)


def test_compiler_that_hangs_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    compiler = tmp_path / "cc"
    compiler.write_text("#!/bin/sh\nexec sleep 600\n")
    compiler.chmod(0o755)
    (tmp_path / "empty.c").touch()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(native_build, "which", lambda _: str(compiler))
    monkeypatch.setattr(native_build, "BUILD_TIMEOUT_S", 0.01)
    with pytest.raises(InfrastructureError, match="`cc` did not finish") as caught:
        ensure_built(tmp_path / "empty.c")
    assert caught.value.code == ErrorCode.BUILD_FAILED


def test_missing_compiler_error_has_install_hint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(
        "weaklink.harness.drivers.live.native.native_build.which", lambda name: None
    )
    monkeypatch.setattr(
        "weaklink.harness.drivers.live.native.c_sources.find_prebuilt_shim", lambda _: None
    )
    with pytest.raises(
        InfrastructureError, match=r"faketime\.c needs a C compiler: apt-get install gcc"
    ):
        prepare_faketime(str(tmp_path / "n1"))
