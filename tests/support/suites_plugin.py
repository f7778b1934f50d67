"""A pytest plugin that assigns each test to one of three suites, which `--suite` selects.

- `quick` (`make test`): the unit tests, and the end-to-end tests that are marked `quick`.
- `slow` (`make test-slow`): the other end-to-end tests, and whatever is marked `slow`.
- `real` (`make real`): the tests that are marked `real`. They are skipped without `--real`.

A new end-to-end test is slow by default, so that `make test` grows only by a decision.

Every worker collects the tests, which takes long. `--suite quick` and `--suite slow` therefore do
not import a file of the other suite unless its text contains their own name.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Generator
from pathlib import Path

import pytest

# If a test has several of these markers, the first applies. Thus `slow` puts one test of a module
# that is marked `real` in the slow suite.
SUITES = ("slow", "real", "quick")
END_TO_END_DIRECTORIES = ("tests/integration/", "tests/conformance/", "apps/tests/integration/")
# The marks of a case that is left to `make night` and `make real`.
NIGHT_ONLY = (pytest.mark.real, pytest.mark.nightly)


def list_variant_params(variants: Collection[object], *, slow: Collection[object]) -> list[object]:
    """Return the variants of a test as parameters. Only `make real` runs those not in `slow`."""
    assert all(variant in variants for variant in slow), f"not all of {slow} are variants"
    return [
        pytest.param(variant, marks=() if variant in slow else pytest.mark.real)
        for variant in variants
    ]


def list_seed_params(count: int, *, quick: int, slow: int, nightly: int) -> list[object]:
    """Return `count` seeds as parameters of an end-to-end test. `make real` runs all of them.

    Args:
        count: The number of seeds.
        quick: `make test` runs the seeds below this one.
        slow: `make test-slow` runs the remaining seeds below this one.
        nightly: `make night` runs the remaining seeds below this one.
    """
    return [
        *(pytest.param(seed, marks=pytest.mark.quick) for seed in range(quick)),
        *range(quick, slow),
        *(pytest.param(seed, marks=NIGHT_ONLY) for seed in range(slow, nightly)),
        *(pytest.param(seed, marks=pytest.mark.real) for seed in range(nightly, count)),
    ]


def _find_default_suite(node_id: str) -> str:
    return "slow" if node_id.startswith(END_TO_END_DIRECTORIES) else "quick"


def _is_collected_for(suite: str | None, file: Path, config: pytest.Config) -> bool:
    default = _find_default_suite(os.path.relpath(file, config.rootpath))
    return suite in (None, "real", default) or suite in file.read_text(encoding="utf-8")


def find_suite(item: pytest.Item) -> str:
    default = _find_default_suite(item.nodeid)
    return next((suite for suite in SUITES if item.get_closest_marker(suite)), default)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=SUITES, help="run only the tests of this suite")
    parser.addoption("--real", action="store_true", help="also run the tests marked `real`")


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> Generator[None, int, int]:
    """Give the slow suite two workers for each core, because its live runs mostly wait."""
    cores = yield
    return 2 * cores if config.getoption("--suite") == "slow" else cores


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if not collection_path.match("test_*.py"):
        return None
    if not _is_collected_for(config.option.suite, collection_path, config):
        return True
    return None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    # A marker may come from another module. No suite would then run the test.
    for file, suite in {(item.path, find_suite(item)) for item in items}:
        if not _is_collected_for(suite, file, config):
            raise pytest.UsageError(f"{file} has {suite} tests, so it must contain that word")
    if config.option.suite:
        config.hook.pytest_deselected(items=[item for item in items if not _is_selected(item)])
        items[:] = filter(_is_selected, items)


def _is_selected(item: pytest.Item) -> bool:
    return find_suite(item) == item.config.option.suite


def pytest_runtest_setup(item: pytest.Item) -> None:
    options = item.config.option
    if find_suite(item) == "real" and not (options.real or options.night or options.suite):
        pytest.skip("long test: run it with `make real` or `pytest --real`")
