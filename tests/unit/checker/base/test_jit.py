"""When kernels are compiled, and how the compiled code is cached."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from weaklink.checker.base import jit
from weaklink.checker.base.budget import default_budget, set_compile_listener
from weaklink.checker.base.jit import COMPILE_COST_US, LOAD_COST_US, compile_kernel, should_compile

STEP = 1


def _add_step(n: int) -> int:
    return n + STEP


def _increment(n: int) -> int:
    return _add_step(n)


def _second_item(array: Any) -> Any:
    return array[1]


def _double_first(array: Any) -> Any:
    return array[0] + array[0]


SimulateRestart = Callable[[], None]


@pytest.fixture
def restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[SimulateRestart]:
    """Yield a function that resets the JIT state, as in a new process.

    The cache directory is `tmp_path`, which starts empty.
    """

    def reset_jit_state() -> None:
        monkeypatch.setattr(jit, "_interpreted_us", Counter())
        monkeypatch.setattr(jit, "_loaded_kernels", set())
        for name in (
            "compile_kernel",
            "_load_or_compile",
            "_is_cached",
            "_load_past_work",
            "_find_cache_root",
            "_find_dependencies",
        ):
            getattr(jit, name).cache_clear()

    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path))
    monkeypatch.setattr(jit, "COMPILE_MODE", "")
    reset_jit_state()
    yield reset_jit_state
    reset_jit_state()


@pytest.fixture
def compile_events() -> Iterator[list[bool]]:
    """Yield a list that receives True when a compilation starts and False when it ends."""
    events: list[bool] = []
    set_compile_listener(events.append)
    yield events
    set_compile_listener(bool)


def test_kernel_is_compiled_once_interpreted_time_reaches_compile_cost(
    restart: SimulateRestart,
) -> None:
    assert [should_compile(_increment, COMPILE_COST_US // 2) for _ in range(2)] == [False, True]
    assert not should_compile(_second_item, 1)


def test_work_of_earlier_processes_counts_towards_compile_threshold(
    restart: SimulateRestart,
) -> None:
    def run_process(work: int) -> bool:
        restart()
        is_compiled = should_compile(_increment, work)
        jit._save_work()
        return is_compiled

    assert not any(run_process(LOAD_COST_US) for _ in range(2 * COMPILE_COST_US // LOAD_COST_US))
    assert [run_process(COMPILE_COST_US // 2) for _ in range(3)] == [False, False, True]
    assert not run_process(1)


def test_cached_code_is_loaded_once_total_work_reaches_load_cost(
    restart: SimulateRestart, compile_events: list[bool]
) -> None:
    assert compile_kernel(_increment)(1) == 2 and should_compile(_increment, 0)
    restart()
    assert not should_compile(_increment, LOAD_COST_US // 2) and not should_compile(
        _second_item, LOAD_COST_US // 2
    )
    assert should_compile(_increment, 0) and compile_kernel(_increment)(1) == 2
    assert compile_events == [True, False]


@pytest.mark.parametrize("mode", ["always", "never"])
def test_integers_overflow_alike_interpreted_and_compiled(
    mode: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jit, "COMPILE_MODE", mode)
    assert (
        should_compile(_double_first, 0)
        == should_compile(_double_first, COMPILE_COST_US)
        == (mode == "always")
    )
    assert jit.maybe_compile(_double_first, 0)(np.array([1 << 63], np.uint64)) == 0


def test_compile_time_is_not_charged_to_budget(restart: SimulateRestart) -> None:
    compile_kernel(_second_item)(np.arange(2))  # Import Numba before measuring.
    budget, start_ns = default_budget(), time.thread_time_ns()
    assert compile_kernel(_increment)(1) == 2
    assert budget.spent < (time.thread_time_ns() - start_ns) / 2


def test_changed_helper_constant_invalidates_cache(
    restart: SimulateRestart, monkeypatch: pytest.MonkeyPatch
) -> None:
    compile_kernel(_increment)(1)
    monkeypatch.setitem(globals(), "STEP", 2)
    restart()
    assert not should_compile(_increment, LOAD_COST_US)


def test_changed_helper_in_another_file_invalidates_cache(tmp_path: Path) -> None:
    (tmp_path / "main.py").write_text("""
from weaklink.checker.base.jit import compile_kernel
from other import part

def kernel(n):
    return part(n)

print(compile_kernel(kernel)(1))
""")
    for step in (1, 20):
        (tmp_path / "other.py").write_text(f"def part(n):\n    return n + {step}\n")
        assert run_python(tmp_path, "main.py") == f"{1 + step}\n"


def test_each_argument_type_is_compiled_separately(restart: SimulateRestart) -> None:
    arrays = np.arange(6), np.arange(6)[::-1]
    for _ in range(2):
        assert [compile_kernel(_second_item)(array) for array in (*arrays, *arrays)] == [1, 4, 1, 4]
        assert [compile_kernel(_increment)(n) for n in (np.int8(1), 1 << 40)] == [2, (1 << 40) + 1]
        restart()


@pytest.mark.parametrize("name", ["*.nbc", "*.nbi"])
def test_truncated_cache_file_is_recompiled(
    restart: SimulateRestart, tmp_path: Path, name: str
) -> None:
    compile_kernel(_increment)(1)
    (cache_file,) = tmp_path.rglob(name)
    content = cache_file.read_bytes()
    cache_file.write_bytes(content[:10])
    for _ in range(2):
        restart()
        assert compile_kernel(_increment)(1) == 2
    assert len(cache_file.read_bytes()) > 10


def test_cache_uses_first_private_directory_or_none(
    restart: SimulateRestart, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Cached code is executed, so other users must not be able to write to the cache."""
    sources = tmp_path / "sources"
    sources.mkdir()
    (sources / "compiled.py").touch()
    monkeypatch.setattr(jit, "__file__", str(sources / "compiled.py"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "user"))
    for parent in (tmp_path, sources / "__pycache__", tmp_path / "user"):
        assert jit._find_cache_root() == parent / "weaklink-kernels"
        (parent / "weaklink-kernels").chmod(0o777)
        restart()
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(sources / "compiled.py"))  # Not a writable directory.
    assert compile_kernel(_increment)(1) == 2
    assert not list(tmp_path.rglob("*.nbc"))


def test_numba_cache_dir_setting_is_restored(restart: SimulateRestart) -> None:
    import numba

    config: Any = numba.config
    compile_kernel(_second_item)(np.arange(2))
    cache_dir = config.CACHE_DIR
    compile_kernel(_increment)(1)
    assert cache_dir == config.CACHE_DIR and "weaklink-kernels" not in cache_dir


def test_concurrent_compilation_is_safe_and_ignores_local_config(
    tmp_path: Path,
) -> None:
    (tmp_path / ".numba_config.yaml").write_text("cache_dir: theirs\ncache_locator_classes: evil.A")
    (tmp_path / "evil.py").write_text("print('evil')")
    (tmp_path / "main.py").write_text("""
import os
import numpy as np
from weaklink.checker.base.jit import compile_kernel

def first(n):
    return n

def second(some):
    return some[1]

compile_kernel(first)(1)  # Initialize Numba once, before forking.
for _ in range(2):
    for step in (1, 1, -1):
        if os.fork() == 0:
            os._exit(compile_kernel(second)(np.arange(6)[::step]))
    print(sorted(os.waitstatus_to_exitcode(os.wait()[1]) for _ in range(3)), flush=True)
""")
    assert run_python(tmp_path, "main.py") == 2 * "[1, 1, 4]\n"
    assert len(list((tmp_path / "weaklink-kernels").rglob("*.nbc"))) == 3


def test_easy_history_with_cold_cache_does_not_import_numba(
    tmp_path: Path,
) -> None:
    (tmp_path / "little.py").write_text("""
import sys
from weaklink import Op, check

def verdict(model, puts, values, count):
    ops = []
    for i in range(count):
        f = puts if i % 2 == 0 else {"push": "pop", "write": "read"}[puts]
        for at, type_ in enumerate(("invoke", "ok")):
            value = i // 2 % values if f == puts or at else None
            ops.append(Op(2 * i + at, 2 * i + at, i % 3, type_, f, value))
    return check(ops, model).verdict

print(verdict("stack", "push", 500, 1_000))
print(verdict("register", "write", 10_000, 20_000), verdict("register", "write", 3, 20_000))
print("numba" in sys.modules)
""")
    assert run_python(tmp_path, "little.py") == "valid\nvalid valid\nFalse\n"


def run_python(directory: Path, script: str) -> str:
    """Run `script` with `directory` as working and cache directory, and return its stdout."""
    path = os.pathsep.join(map(os.path.abspath, sys.path))
    env = {
        **os.environ,
        "PYTHONPATH": path,
        "NUMBA_CACHE_DIR": str(directory),
        "WEAKLINK_COMPILE": "",
    }
    command = [sys.executable, script]
    return subprocess.check_output(command, env=env, cwd=directory, text=True)
