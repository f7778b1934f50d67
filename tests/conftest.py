"""The options of the tests: `--rewrite` writes the golden traces anew (see tests/golden), `--real`
runs those that take long, most with real databases or hosts in them (`make real`). Random cases are
in seeds.py, what a person sees in telling.py, pages in Chromium in browser.py.

A test marked `needs("system: etcd", "hosts: namespaces")` is skipped where `weaklink doctor` does
not say yes to each of these, with what is missing and how to get it.
"""

from __future__ import annotations

import functools
import os
import sys
from pathlib import Path
from typing import Any

import pytest

import weaklink

HERE = Path(__file__).resolve().parents[1]
if Path(weaklink.__file__).resolve().parents[2] != HERE:
    sys.exit(
        f"these tests are of {HERE}, but `import weaklink` finds {Path(weaklink.__file__).parent}; "
        f"this mends it: {sys.executable} -m pip install -e {HERE}"
    )

pytest_plugins = ["tests.browser", "tests.seeds", "tests.telling"]

LATER = [pytest.mark.real, pytest.mark.ci]  # left to CI, `make real` and the night


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--rewrite",
        action="store_true",
        help="write the golden traces anew from what the cores do now (never in CI)",
    )

    parser.addoption("--real", action="store_true", help="the tests marked `real`, too")


@functools.cache
def able() -> dict[str, Any]:
    """What this machine can do, by what the doctor calls it."""
    from weaklink.harness import doctor
    from weaklink.harness.live.hosts.probe import probe

    return {row.what: row for row in doctor.rows(probe())}


def pytest_runtest_setup(item: pytest.Item) -> None:
    config = item.config
    if item.get_closest_marker("real") and not (
        config.getoption("--real") or config.getoption("--night")
    ):
        pytest.skip("takes long: `make real` runs it, or pytest --real")
    for mark in item.iter_markers("needs"):
        for what in mark.args:
            row = able()[what]
            if not row.able:
                cures = "; ".join(row.cures)
                pytest.skip(f"this machine cannot do {what!r} ({row.seen}): {cures}")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--rewrite") and os.environ.get("CI"):
        raise pytest.UsageError("--rewrite is for people: golden traces are never written in CI")
