"""How kernels are compiled, and where that is kept."""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from numba.core.compiler import Flags

from weaklink.checker import processes
from weaklink.checker.kernels import compiled
from weaklink.checker.kernels.compiled import QuickFlags
from weaklink.checker.search import kernel_choice


@pytest.fixture
def copied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder of a copy of the kernels' sources, which is taken for that of the sources."""
    for path in (*kernel_choice.KERNELS.glob("*.py"), *kernel_choice.OUTSIDE):
        (tmp_path / path.name).write_bytes(path.read_bytes())
    monkeypatch.setattr(kernel_choice, "KERNELS", tmp_path)
    for asked in (kernel_choice.version, kernel_choice.cache_folder):
        asked.cache_clear()
    yield tmp_path
    monkeypatch.undo()
    for asked in (kernel_choice.version, kernel_choice.cache_folder):
        asked.cache_clear()


@pytest.mark.parametrize("name", ["rows.py", "task.py"])
def test_a_kernel_is_kept_elsewhere_once_any_kernel_or_constant_has_changed(
    copied: Path, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        kernel_choice, "OUTSIDE", [copied / path.name for path in kernel_choice.OUTSIDE]
    )
    before = kernel_choice.cache_folder("")
    assert before is not None and Path(before).parent == copied / "__pycache__"
    with (copied / name).open("a") as source:
        source.write("# changed\n")
    kernel_choice.version.cache_clear()
    kernel_choice.cache_folder.cache_clear()
    assert kernel_choice.cache_folder("") != before


def test_constants_of_kernels_are_of_modules_that_are_looked_at() -> None:
    root = kernel_choice.KERNELS.parents[1]
    looked_at = {
        ".".join(("weaklink", *path.relative_to(root).with_suffix("").parts))
        for path in kernel_choice.OUTSIDE
    }
    found = set()
    for path in kernel_choice.KERNELS.glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ImportFrom) and not str(node.module).startswith(
                "weaklink.checker.kernels"
            ):
                values = vars(import_module(str(node.module)))
                if any(type(values.get(alias.name)) is int for alias in node.names):
                    found.add(node.module)
    of_the_search_around = {"weaklink.checker.search.common", "weaklink.checker.decide.decide"}
    assert found <= looked_at | of_the_search_around
    loops = "weaklink.checker.transactions.precedence"  # which has kernels, not constants
    assert found >= looked_at - {loops, "weaklink.harness.op"}  # which has them as texts


def test_where_nothing_can_be_kept_beside_the_sources_it_is_kept_for_the_user(
    copied: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (copied / "__pycache__").touch()  # no folder can be made there
    monkeypatch.setenv("XDG_CACHE_HOME", str(copied / "user"))
    folder = kernel_choice.cache_folder(str(copied / "rows.py"))
    assert folder == str(copied / "user/numba" / kernel_choice.version()) and Path(folder).is_dir()


def test_where_nothing_can_be_kept_at_all_a_kernel_is_compiled_all_the_same(
    copied: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (copied / "__pycache__").touch()
    monkeypatch.setenv("XDG_CACHE_HOME", str(copied / "rows.py"))
    monkeypatch.setattr(compiled.NUMBA.config, "CACHE_DIR", "")
    assert kernel_choice.cache_folder("") is None
    assert compiled.kernel(_next)(1) == 2


@pytest.mark.parametrize("name", ["*.nbc", "*.nbi"])
def test_what_is_kept_and_was_cut_short_is_compiled_once_more(
    copied: Path, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compiled.NUMBA.config, "CACHE_DIR", "")
    assert compiled.kernel(_next)(1) == 2
    (kept,) = copied.glob(f"__pycache__/*/*/{name}")
    kept.write_bytes(kept.read_bytes()[:10])
    for hits in (0, 1):
        again = compiled.kernel(_next)
        assert again(1) == 2
        assert sum(again.stats.cache_hits.values()) == hits


def test_code_for_arguments_of_another_kind_is_not_used(
    copied: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compiled.NUMBA.config, "CACHE_DIR", "")
    kept = compiled.kernel(_first)
    both = np.arange(6, dtype=np.int64), np.arange(6, dtype=np.int64)[::-1]
    assert [kept(some) for some in both] == [3, 6]
    one, other = sorted(copied.glob("__pycache__/*/*/*.nbc"))
    other.write_bytes(one.read_bytes())
    again = compiled.kernel(_first)
    assert [again(some) for some in both] == [3, 6]
    assert sum(again.stats.cache_hits.values()) == 1


def test_of_processes_that_need_a_kernel_at_once_one_compiles_it(tmp_path: Path) -> None:
    script = tmp_path / "three.py"
    script.write_text("""
import os
from weaklink.checker.kernels.compiled import kernel

@kernel
def first(n):
    return n

@kernel
def after(n):
    return n + 1

first(1)  # what all of them would spend most of the time on
for _ in range(3):
    if os.fork() == 0:
        os._exit(after(9) + sum(after.stats.cache_hits.values()))
print(sorted(os.waitstatus_to_exitcode(os.wait()[1]) for _ in range(3)))
""")
    env = {"NUMBA_CACHE_DIR": str(tmp_path), "WEAKLINK_SPAWNED": "1"}
    assert python(str(script), **env) == "[10, 11, 11]\n"


def python(*words: str, **env: str) -> str:
    """What a Python of its own prints."""
    path = os.pathsep.join(map(os.path.abspath, sys.path))
    done = subprocess.run(
        [sys.executable, *words],
        env={**os.environ, "PYTHONPATH": path, **env},
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    return done.stdout


def test_for_little_to_do_no_kernel_is_compiled_nor_even_loaded(tmp_path: Path) -> None:
    script = tmp_path / "little.py"
    script.write_text("""
import sys
from weaklink import Op, check

def judge(model, puts):
    ops = []
    for i in range(1_000):
        f = puts if i % 2 == 0 else {"push": "pop", "write": "read"}[puts]
        for at, type_ in enumerate(("invoke", "ok")):
            value = i // 2 if f == puts or at else None
            ops.append(Op(2 * i + at, 2 * i + at, i % 3, type_, f, value))
    return check(ops, model).verdict

print(judge("stack", "push"), judge("register", "write"), "numba" in sys.modules)
""")
    assert python(str(script), NUMBA_CACHE_DIR=str(tmp_path)) == "valid valid False\n"


def test_code_is_not_taken_from_where_others_can_put_it(
    copied: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would be run."""
    given = copied / "given"
    given.mkdir()
    assert kernel_choice.cache_folder(str(given)) == str(given / kernel_choice.version())
    (given / kernel_choice.version()).chmod(0o777)
    kernel_choice.cache_folder.cache_clear()
    assert kernel_choice.cache_folder(str(given)) == str(
        copied / "__pycache__" / kernel_choice.version()
    )


def test_no_file_where_we_are_says_from_where_code_is_taken(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / ".numba_config.yaml").write_text(f"cache_dir: {tmp_path}")
    monkeypatch.chdir(tmp_path)
    compiled.NUMBA.config.reload_config()
    assert compiled.NUMBA.config.CACHE_DIR != str(tmp_path)


def test_a_process_that_does_not_go_on_compiling_is_not_waited_for_for_ever(
    copied: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may have been stopped, or interrupted and still be there."""
    monkeypatch.setattr(compiled.NUMBA.config, "CACHE_DIR", "")
    monkeypatch.setattr(processes, "LONGEST", 0.2)
    assert compiled.kernel(_next)(1) == 2
    (lock,) = copied.glob("__pycache__/*/*/*.lock")
    for kept in lock.parent.glob("*.nb*"):
        kept.unlink()
    its = processes.locked(lock)
    assert its is not None
    with its:
        assert compiled.kernel(_next)(1) == 2
        assert list(lock.parent.glob("*.nbc"))


def test_the_first_kernel_that_is_not_kept_has_others_compiled_ahead_of_their_use(
    copied: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    started = []

    def spawn(module: str) -> None:
        started.append(module)
        raise OSError  # what it does, the next test asks

    monkeypatch.delenv("WEAKLINK_SPAWNED", raising=False)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1}, raising=False)
    monkeypatch.setattr(processes, "spawn", spawn)
    monkeypatch.setattr(compiled.NUMBA.config, "CACHE_DIR", "")
    processes.compile_ahead.cache_clear()
    for _ in range(2):
        assert compiled.kernel(_next)(1) == 2
        assert started == ["weaklink.checker.kernels.ahead"]


def test_what_is_compiled_ahead_is_what_checks_need() -> None:
    """Those that take longest, for arguments of the same kinds."""
    code = """
from weaklink import Op, check
from weaklink.checker.kernels import ahead, dive, steps, unique, walk
kernels = dive.dive, steps._lay_out, unique.judge, walk.walk
ahead.main()
print([len(kernel.overloads) for kernel in kernels])
for values in (4000, 3):
    check(
        [Op(i, i, 0, ("invoke", "ok")[i % 2], "write", i // 2 % values) for i in range(8000)],
        "register",
    )
print([len(kernel.overloads) for kernel in kernels])
"""
    assert python("-c", code) == 2 * "[1, 1, 1, 1]\n"


def _next(n: int) -> int:
    return n + 1


def _first(some: Any) -> Any:
    return some[0] + some[1] + some[2] - (0 if some[0] < some[1] else 6)


def test_where_numba_keeps_what_others_compile_is_left_as_it_was() -> None:
    was = compiled.NUMBA.config.CACHE_DIR
    compiled.kernel(lambda n: n)
    assert was == compiled.NUMBA.config.CACHE_DIR


@pytest.mark.parametrize("one", [{}, {"nrt": True}, {"nrt": False}, {"boundscheck": True}])
@pytest.mark.parametrize("other", [{}, {"nrt": True}, {"nrt": False}, {"boundscheck": True}])
def test_settings_are_equal_where_numba_says_so(
    one: dict[str, bool], other: dict[str, bool]
) -> None:
    a, b = _flags(one), _flags(other)
    assert (
        (QuickFlags(a) == QuickFlags(b)) == (QuickFlags(a) == b) == (b == QuickFlags(a)) == (a == b)
    )
    assert hash(QuickFlags(a)) == hash(a)


def _flags(options: dict[str, bool]) -> Flags:
    made = Flags()
    for name, value in options.items():
        setattr(made, name, value)
    return made
