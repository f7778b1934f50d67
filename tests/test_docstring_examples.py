"""The examples in the docstrings give the results that they show."""

from __future__ import annotations

import doctest
from importlib import import_module

import pytest

from tests.support.paths import ROOT, TEST_DIRECTORIES, list_source_files


def list_modules_with_examples() -> list[str]:
    modules = []
    for path in list_source_files():
        # Importing the simulator's guest code would patch this interpreter.
        if b">>> " in path.read_bytes() and "weaklink_guest" not in path.parts:
            name = ".".join(path.relative_to(ROOT).with_suffix("").parts)
            modules.append(f"weaklink.{name.removesuffix('.__init__')}")
    for directory in TEST_DIRECTORIES:
        modules += [
            ".".join(path.relative_to(ROOT).with_suffix("").parts)
            for path in sorted((ROOT / directory).glob("support/**/*.py"))
            if b">>> " in path.read_bytes()
        ]
    return modules


@pytest.mark.parametrize("module", list_modules_with_examples())
def test_examples_give_their_results(module: str) -> None:
    assert doctest.testmod(import_module(module), verbose=False).failed == 0
