"""Compiled kernels agree with their sources, check bounds, and are never used when stale."""

from __future__ import annotations

import os
import runpy
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from importlib import import_module
from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.support.common_plugin import NEEDS_COMPILED_KERNELS
from tests.support.kernel_transcript import record_transcript
from tests.support.paths import ROOT
from tests.support.seeds import Seeds
from weaklink.checker.transactions.graph_kernels import build_adjacency, propagate_clocks
from weaklink.harness.base import kernels
from weaklink.harness.base.c_types import mix_hash
from weaklink.harness.cli.main import main

UNCOMPILED_TRANSCRIPT_SCRIPT = """
import sys
sys.modules["cython"] = None  # Makes the import fail, as if Cython were not installed.
from importlib import import_module
from weaklink.harness.base.kernels import KERNEL_MODULES
assert all(import_module(name).__file__.endswith(".py") for name in KERNEL_MODULES)
print(*import_module(sys.argv[1]).record_transcript(list(map(int, sys.argv[2:]))), sep="\\n")
"""


def check_kernels_agree(record: Callable[[list[int]], list[str]], chosen: list[int]) -> None:
    """Compare a module's `record_transcript` here and in a process without compiled kernels."""
    for name in kernels.KERNEL_MODULES:
        assert import_module(name).__file__ == str(kernels.extension_path(name))
    uncompiled = subprocess.run(
        [sys.executable, "-c", UNCOMPILED_TRANSCRIPT_SCRIPT, record.__module__, *map(str, chosen)],
        env=os.environ | {"WEAKLINK_NATIVE": "no"},
        cwd=ROOT,
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    assert uncompiled.stdout == "".join(f"{line}\n" for line in record(chosen))


@NEEDS_COMPILED_KERNELS
@pytest.mark.slow
def test_compiled_and_uncompiled_kernels_agree(seeds: Seeds) -> None:
    check_kernels_agree(record_transcript, list(seeds(12)))


@NEEDS_COMPILED_KERNELS
@pytest.mark.parametrize("node", [-2, 3])
def test_compiled_kernel_rejects_index_out_of_bounds(node: int) -> None:
    endpoints = np.array([node], np.int32)
    with pytest.raises(IndexError, match="Out of bounds on buffer access"):
        build_adjacency(3, endpoints, endpoints, 1)


def test_signal_handler_interrupts_a_long_kernel_call() -> None:
    """Node 0 is visited very often. Node 2 is visited last, and would flag node 3."""

    def interrupt(*_: object) -> None:
        raise TimeoutError

    order = np.array([0] * 1_000_000 + [2], np.int32)
    offsets = np.array([0, 1, 1, 2, 2], np.int32)
    clocks = np.zeros((2, 4, 10_000), np.int32)
    changed = np.zeros((2, 4), np.int8)
    clocks[0, 2] = changed[0, 0] = changed[0, 2] = 1
    old_handler = signal.signal(signal.SIGVTALRM, interrupt)
    try:
        with pytest.raises(TimeoutError):
            signal.setitimer(signal.ITIMER_VIRTUAL, 0.01)  # CPU time
            propagate_clocks(order, offsets, np.array([1, 3], np.int32), *clocks, *changed)
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, old_handler)
    assert not changed[0, 3]


def test_hash_spreads_small_values_across_many_keys() -> None:
    pairs = product(range(100), repeat=2)
    slots = {mix_hash(mix_hash(mix_hash(0, value), key), 0) & 0x7FFF for value, key in pairs}
    assert len(slots) > 8_400  # A random function gives 8,600.


@pytest.fixture
def source_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Copy the loader and the kernels' sources, and create empty files as their extensions."""
    monkeypatch.delenv("WEAKLINK_NATIVE", raising=False)
    sources = map(kernels.source_path, kernels.KERNEL_MODULES)
    registrations = ROOT.glob("*/registrations.py")
    for path in (Path(kernels.__file__), kernels.C_TYPES_PATH, *sources, *registrations):
        copy = tmp_path / path.resolve().relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy)
    loader = run_loader(tmp_path)
    loader["EXTENSION_DIR"].mkdir()
    for name in kernels.EXTENSION_MODULES:
        loader["extension_path"](name).touch()
    return tmp_path


def run_loader(root: Path) -> dict[str, Any]:
    return runpy.run_path(str(root / "harness/base/kernels.py"))


@pytest.mark.parametrize(
    "source", ["harness/base/c_types.pxd", "checker/transactions/graph_kernels.py"]
)
def test_extensions_are_not_used_after_a_source_is_edited(source_copy: Path, source: str) -> None:
    assert run_loader(source_copy)["_ExtensionFinder"].find_spec(kernels.KERNEL_MODULES[0])
    with (source_copy / source).open("a") as file:
        file.write("# edited\n")
    loader = run_loader(source_copy)
    assert not any(map(loader["_ExtensionFinder"].find_spec, kernels.EXTENSION_MODULES))
    assert "older than its sources" in loader["explain_uncompiled_kernels"]()


def test_kernels_of_an_optional_package_count_only_while_it_is_present(source_copy: Path) -> None:
    package = source_copy / "optional"
    package.mkdir()
    (package / "registrations.py").write_text('KERNEL_MODULES = ("weaklink.optional.loops",)')
    assert "weaklink.optional.loops" in run_loader(source_copy)["KERNEL_MODULES"]
    shutil.rmtree(package)
    assert run_loader(source_copy)["are_kernels_compiled"]()


def test_no_extension_is_used_if_one_is_missing(source_copy: Path) -> None:
    run_loader(source_copy)["extension_path"](kernels.SHARED_MODULE).unlink()
    loader = run_loader(source_copy)
    assert not any(map(loader["_ExtensionFinder"].find_spec, kernels.EXTENSION_MODULES))
    assert "Install a C compiler" in loader["explain_uncompiled_kernels"]()


@pytest.mark.parametrize(("setting", "note_count"), [("", 1), ("no", 0)])
def test_check_notes_uncompiled_kernels_unless_they_were_requested(
    setting: str,
    note_count: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("WEAKLINK_NATIVE", setting)
    monkeypatch.setattr(kernels, "explain_uncompiled_kernels", lambda: "of this reason")
    history = tmp_path / "history.jsonl"
    history.write_text(
        '{"time": 0, "process": 0, "type": "invoke", "f": "write", "value": 1}\n'
        '{"time": 1, "process": 0, "type": "ok", "f": "write", "value": 1}\n'
    )
    assert main(["check", str(history), "--model", "register"]) == 0
    assert capsys.readouterr().err.count("more slowly, because of this reason") == note_count
