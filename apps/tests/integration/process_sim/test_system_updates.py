"""When a private part of libc or Python changes, the simulator adapts or names the problem."""

from __future__ import annotations

import re
import shutil
import sys
from pathlib import Path

import pytest

from apps.tests.support.simulated_program import run_on_simulated_host
from weaklink.apps.codes import AppErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.native import c_sources
from weaklink.harness.drivers.live.native.native_build import ensure_built

needs_cc = pytest.mark.skipif(
    shutil.which("cc") is None, reason="needs a C compiler: apt-get install gcc"
)

# Stands in for a libc whose process-shared conditions are marked by the statement MARK.
UPDATED_LIBC = """
#include <pthread.h>
#include <string.h>

int pthread_cond_init(pthread_cond_t *condition, const pthread_condattr_t *attributes) {
    unsigned char *bytes = memset(condition, 0, sizeof *condition);
    int is_shared = 0;
    if (attributes) pthread_condattr_getpshared(attributes, &is_shared);
    if (is_shared) { MARK; }
    return 0;
}
"""
SHARED_CONDITION_WAITER = """
import ctypes, mmap, os, time
libc, page = ctypes.CDLL(None), mmap.mmap(-1, 512)
condition, mutex, attributes = (
    ctypes.byref(ctypes.c_char.from_buffer(page, offset)) for offset in (0, 64, 128)
)
libc.pthread_condattr_init(attributes)
libc.pthread_condattr_setpshared(attributes, 1)
libc.pthread_cond_init(condition, attributes)
if not os.fork():
    time.sleep(0.2)
    page[-1] = 1
    libc.pthread_cond_broadcast(condition)
    os._exit(0)
libc.pthread_mutex_lock(mutex)
while not page[-1]:
    libc.pthread_cond_wait(condition, mutex)
print("woken")
"""


def run_python(directory: Path, source: str, **environment: str) -> str:
    log = directory / "log"
    run_on_simulated_host(log, [sys.executable, "-c", source], environment=environment)
    return log.read_text()


def build_updated_libc(directory: Path, mark: str) -> str:
    source = directory / "updated_libc.c"
    source.write_text(UPDATED_LIBC.replace("MARK", mark))
    return str(ensure_built(source, shared=True))


@pytest.mark.quick
@needs_cc
@pytest.mark.linux
def test_shared_condition_is_recognized_after_its_flag_has_moved(tmp_path: Path) -> None:
    libc = build_updated_libc(tmp_path, "bytes[7] = 16")
    assert run_python(tmp_path, SHARED_CONDITION_WAITER, LD_PRELOAD=libc) == "woken\n"


@needs_cc
@pytest.mark.parametrize("mark", ["", "bytes[6] = bytes[7] = 1"], ids=["missing", "ambiguous"])
def test_unrecognized_layout_is_named_before_the_program_runs(mark: str, tmp_path: Path) -> None:
    with pytest.raises(InfrastructureError, match="pthread_cond_t") as caught:
        run_python(tmp_path, "print('started')", LD_PRELOAD=build_updated_libc(tmp_path, mark))
    assert caught.value.code == AppErrorCode.SIMULATION_UNSUPPORTED
    assert (tmp_path / "log").read_text() == ""


def test_missing_private_function_of_python_is_named(tmp_path: Path) -> None:
    (tmp_path / "uuid.py").write_text("_renamed_generate_time = None")
    with pytest.raises(InfrastructureError, match=r"uuid\._generate_time_safe") as caught:
        run_python(tmp_path, "import uuid", PYTHONPATH=str(tmp_path))
    assert caught.value.code == AppErrorCode.SIMULATION_UNSUPPORTED


def test_no_shim_reads_a_private_field_from_the_headers() -> None:
    for source in c_sources.SHIM_SOURCES:
        assert not re.findall(r"(?:->|\.)__\w+", source.read_text()), source
