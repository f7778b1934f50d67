"""Inputs that the seed does not determine are either replaced, or named in a note."""

from __future__ import annotations

import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import weaklink
from weaklink.apps.codes import AppNoteCode
from weaklink.apps.simulation import seccomp
from weaklink.apps.simulation.nondeterminism import uses_hardware_randomness

x86_only = pytest.mark.skipif(platform.machine() != "x86_64", reason="needs an x86-64 processor")
THREADS_SOURCE = """
#include <pthread.h>
#include <semaphore.h>
#include <time.h>
#include <unistd.h>
static sem_t done, never;
static void *idle(void *_) { sem_post(&done); sem_wait(&never); return 0; }
static void *nap(void *_) { usleep(1); return idle(0); }
static void *compute(void *_) {
    for (clock_t start = clock(); clock() - start < CLOCKS_PER_SEC / 20;) {}
    return idle(0);
}
void run(void) { pthread_t thread; pthread_create(&thread, 0, BODY, 0); sem_wait(&done); }
"""
RDRAND_SOURCE = """
#include <immintrin.h>
__attribute__((target("rdrnd,rdseed"))) unsigned draw(void) { unsigned x; BODY; return x; }
void run(void) {}
"""


def build_library(directory: Path, source: str, *flags: str, compiler: str = "cc") -> Path:
    if not shutil.which(compiler):
        pytest.skip(f"needs {compiler}")
    library = directory / "libsample.so"
    language = "c" if compiler == "cc" else "c++"
    command = [compiler, "-shared", "-fPIC", "-pthread", *flags, "-x", language, "-"]
    subprocess.run([*command, "-o", str(library)], input=source, text=True, check=True)
    return library


def simulate(code: str, seed: int = 1) -> tuple[str, dict[str, str]]:
    """Run Python code, and return its output and the simulation's notes by code."""
    with weaklink.simulation(seed) as simulation:
        program = simulation.start([sys.executable, "-c", code], host="n1")
        simulation.run(until=program)
    assert program.exit_code == 0, program.output
    return program.output, {note.code: note.message for note in simulation.notes}


def call_run(library: Path) -> str:
    return f"import ctypes; print(ctypes.CDLL({str(library)!r}).run())"


@pytest.mark.parametrize("body", ["idle", "nap", "compute"])
def test_native_thread_is_named_only_if_it_works(tmp_path: Path, body: str) -> None:
    _, notes = simulate(call_run(build_library(tmp_path, THREADS_SOURCE, f"-DBODY={body}")))
    assert ("libsample.so" in notes.get(AppNoteCode.NATIVE_THREADS, "")) == (body != "idle")


def test_python_threads_and_the_standard_library_get_no_note() -> None:
    _, notes = simulate(
        "import hashlib, sqlite3, ssl, threading\n"
        "threading.Thread(target=lambda: print(sum(range(10**6)))).start()"
    )
    assert not notes.keys() & {AppNoteCode.NATIVE_THREADS, AppNoteCode.HARDWARE_RANDOMNESS}


@x86_only
def test_loaded_library_with_rdrand_is_named(tmp_path: Path) -> None:
    library = build_library(tmp_path, RDRAND_SOURCE, "-DBODY=_rdrand32_step(&x)")
    assert "libsample.so" in simulate(call_run(library))[1][AppNoteCode.HARDWARE_RANDOMNESS]


@x86_only
@pytest.mark.parametrize("optimization", ["-O0", "-O2"])
@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("while (!_rdrand32_step(&x))", True),
        ("while (!_rdseed32_step(&x))", True),
        ('__asm__ volatile("rdrand %0" : "=r"(x))', True),
        ('__asm__ volatile(".byte 0xe8, 0x0f, 0xc7, 0xf3, 0xff, 0x72, 0" : "=r"(x))', False),
        ('static const char data[] = "\\x0f\\xc7\\xf0\\x72"; x = (long)data', False),
    ],
)
def test_scan_distinguishes_instructions_from_offsets_and_data(
    tmp_path: Path, optimization: str, body: str, expected: bool
) -> None:
    library = build_library(tmp_path, RDRAND_SOURCE.replace("BODY", body), optimization)
    assert uses_hardware_randomness(str(library)) == expected


@pytest.mark.parametrize("package", ["numpy", "uvloop", "asyncpg", "cryptography"])
def test_common_packages_have_no_hardware_randomness(package: str) -> None:
    directory = Path(pytest.importorskip(package).__path__[0])
    libraries = [*directory.rglob("*.so"), *directory.with_suffix(".libs").glob("*")]
    assert libraries and not [path for path in libraries if uses_hardware_randomness(str(path))]


@pytest.mark.parametrize(
    "body", ["x = std::random_device()()", "syscall(SYS_getrandom, &x, sizeof x, 0)"]
)
def test_randomness_of_native_code_depends_on_the_seed(tmp_path: Path, body: str) -> None:
    includes = "".join(f"#include <{name}>\n" for name in ("random", "sys/syscall.h", "unistd.h"))
    source = f'{includes}extern "C" int run() {{ int x; {body}; return x; }}'
    code = call_run(build_library(tmp_path, source, compiler="c++"))
    assert simulate(code)[0] == simulate(code)[0] != simulate(code, seed=2)[0]


def test_address_randomization_is_noted_and_logged(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(seccomp, "has_fixed_addresses", lambda: False)
    assert simulate("pass")[1][AppNoteCode.RANDOM_ADDRESSES] in caplog.text


def test_concurrent_simulations_have_private_directories_at_the_same_path() -> None:
    code = "import os, tempfile; print(os.listdir(os.environ['HOME']), tempfile.mkdtemp())"
    with weaklink.simulation() as simulation:
        program = simulation.start([sys.executable, "-c", code], host="n1")
        simulation.run(until=program)
        output, notes = simulate(code)
    assert (program.output == output) == (AppNoteCode.UNSTABLE_PATHS not in notes)
    assert output.startswith("[] ")
