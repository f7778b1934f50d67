"""When kernels are compiled, and where their machine code is kept."""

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
from weaklink.checker.base.budget import default_budget, tell_compiling
from weaklink.checker.base.jit import COMPILING, LOADING, machine_code, pays

STEP = 1


def _part(n: int) -> int:
    return n + STEP


def _next(n: int) -> int:
    return _part(n)


def _second(some: Any) -> Any:
    return some[1]


def _doubled(some: Any) -> Any:
    return some[0] + some[0]


Restart = Callable[[], None]


@pytest.fixture
def restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Restart]:
    """Forgets what a new process would not know. Code is kept in `tmp_path`, which has none."""

    def forget() -> None:
        monkeypatch.setattr(jit, "_work", Counter())
        monkeypatch.setattr(jit, "_in_use", set())
        for name in ("machine_code", "_code", "_is_on_disk", "_earlier_work", "_root", "_reached"):
            getattr(jit, name).cache_clear()

    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path))
    monkeypatch.setattr(jit, "MODE", "")
    forget()
    yield forget
    forget()


@pytest.fixture
def heard() -> Iterator[list[bool]]:
    """When compiling began and ended."""
    told: list[bool] = []
    tell_compiling(told.append)
    yield told
    tell_compiling(bool)


def test_a_kernel_is_compiled_once_python_has_spent_what_that_costs(restart: Restart) -> None:
    assert [pays(_next, COMPILING // 2) for _ in range(2)] == [False, True]
    assert not pays(_second, 1)


def test_what_earlier_processes_would_have_saved_counts_towards_compiling(restart: Restart) -> None:
    def process(work: int) -> bool:
        restart()
        is_compiled = pays(_next, work)
        jit._keep_work()
        return is_compiled

    assert not any(process(LOADING) for _ in range(2 * COMPILING // LOADING))
    assert [process(COMPILING // 2) for _ in range(3)] == [False, False, True]
    assert not process(1)


def test_code_on_disk_is_loaded_once_all_kernels_together_have_spent_what_that_costs(
    restart: Restart, heard: list[bool]
) -> None:
    assert machine_code(_next)(1) == 2 and pays(_next, 0)
    restart()
    assert not pays(_next, LOADING // 2) and not pays(_second, LOADING // 2)
    assert pays(_next, 0) and machine_code(_next)(1) == 2
    assert heard == [True, False]


@pytest.mark.parametrize("mode", ["always", "never"])
def test_numbers_wrap_around_at_both_speeds(mode: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jit, "MODE", mode)
    assert pays(_doubled, 0) == pays(_doubled, COMPILING) == (mode == "always")
    assert jit.compiled(_doubled, 0)(np.array([1 << 63], np.uint64)) == 0


def test_compiling_does_not_count_as_time(restart: Restart) -> None:
    machine_code(_second)(np.arange(2))  # Numba is imported
    budget, begun = default_budget(), time.thread_time_ns()
    assert machine_code(_next)(1) == 2
    assert budget.spent < (time.thread_time_ns() - begun) / 2


def test_code_is_not_used_once_a_constant_of_a_part_has_changed(
    restart: Restart, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine_code(_next)(1)
    monkeypatch.setitem(globals(), "STEP", 2)
    restart()
    assert not pays(_next, LOADING)


def test_code_is_not_used_once_a_part_in_another_file_has_changed(tmp_path: Path) -> None:
    (tmp_path / "main.py").write_text("""
from weaklink.checker.base.jit import machine_code
from other import part

def kernel(n):
    return part(n)

print(machine_code(kernel)(1))
""")
    for step in (1, 20):
        (tmp_path / "other.py").write_text(f"def part(n):\n    return n + {step}\n")
        assert python(tmp_path, "main.py") == f"{1 + step}\n"


def test_arguments_of_other_types_get_code_of_their_own(restart: Restart) -> None:
    both = np.arange(6), np.arange(6)[::-1]
    for _ in range(2):
        assert [machine_code(_second)(some) for some in (*both, *both)] == [1, 4, 1, 4]
        assert [machine_code(_next)(n) for n in (np.int8(1), 1 << 40)] == [2, (1 << 40) + 1]
        restart()


@pytest.mark.parametrize("name", ["*.nbc", "*.nbi"])
def test_a_file_that_was_cut_short_is_compiled_again(
    restart: Restart, tmp_path: Path, name: str
) -> None:
    machine_code(_next)(1)
    (kept,) = tmp_path.rglob(name)
    whole = kept.read_bytes()
    kept.write_bytes(whole[:10])
    for _ in range(2):
        restart()
        assert machine_code(_next)(1) == 2
    assert len(kept.read_bytes()) > 10


def test_code_is_kept_in_the_first_place_that_is_ours_alone_or_nowhere(
    restart: Restart, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would be run."""
    sources = tmp_path / "sources"
    sources.mkdir()
    (sources / "compiled.py").touch()
    monkeypatch.setattr(jit, "__file__", str(sources / "compiled.py"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "user"))
    for parent in (tmp_path, sources / "__pycache__", tmp_path / "user"):
        assert jit._root() == parent / "weaklink-kernels"
        (parent / "weaklink-kernels").chmod(0o777)
        restart()
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(sources / "compiled.py"))  # cannot be written to
    assert machine_code(_next)(1) == 2
    assert not list(tmp_path.rglob("*.nbc"))


def test_where_numba_keeps_the_code_of_others_is_left_as_it_was(restart: Restart) -> None:
    import numba

    config: Any = numba.config
    machine_code(_second)(np.arange(2))
    was = config.CACHE_DIR
    machine_code(_next)(1)
    assert was == config.CACHE_DIR and "weaklink-kernels" not in was


def test_processes_that_compile_at_once_do_no_harm_and_a_strangers_settings_are_ignored(
    tmp_path: Path,
) -> None:
    (tmp_path / ".numba_config.yaml").write_text("cache_dir: theirs\ncache_locator_classes: evil.A")
    (tmp_path / "evil.py").write_text("print('evil')")
    (tmp_path / "main.py").write_text("""
import os
import numpy as np
from weaklink.checker.base.jit import machine_code

def first(n):
    return n

def second(some):
    return some[1]

machine_code(first)(1)  # what all of them would spend most of the time on
for _ in range(2):
    for step in (1, 1, -1):
        if os.fork() == 0:
            os._exit(machine_code(second)(np.arange(6)[::step]))
    print(sorted(os.waitstatus_to_exitcode(os.wait()[1]) for _ in range(3)), flush=True)
""")
    assert python(tmp_path, "main.py") == 2 * "[1, 1, 4]\n"
    assert len(list((tmp_path / "weaklink-kernels").rglob("*.nbc"))) == 3


def test_an_easy_history_does_not_even_import_numba_where_nothing_was_compiled(
    tmp_path: Path,
) -> None:
    (tmp_path / "little.py").write_text("""
import sys
from weaklink import Op, check

def judge(model, puts, values, count):
    ops = []
    for i in range(count):
        f = puts if i % 2 == 0 else {"push": "pop", "write": "read"}[puts]
        for at, type_ in enumerate(("invoke", "ok")):
            value = i // 2 % values if f == puts or at else None
            ops.append(Op(2 * i + at, 2 * i + at, i % 3, type_, f, value))
    return check(ops, model).verdict

print(judge("stack", "push", 500, 1_000))
print(judge("register", "write", 10_000, 20_000), judge("register", "write", 3, 20_000))
print("numba" in sys.modules)
""")
    assert python(tmp_path, "little.py") == "valid\nvalid valid\nFalse\n"


def python(folder: Path, script: str) -> str:
    """What a script prints in a Python of its own, which works and keeps its code in a folder."""
    path = os.pathsep.join(map(os.path.abspath, sys.path))
    env = {**os.environ, "PYTHONPATH": path, "NUMBA_CACHE_DIR": str(folder), "WEAKLINK_COMPILE": ""}
    words = [sys.executable, script]
    return subprocess.check_output(words, env=env, cwd=folder, text=True)
