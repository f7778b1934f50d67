"""The options of the tests: `--rewrite` writes the golden traces anew (see tests/golden), `--real`
runs those that take long, most with real databases or hosts in them (`make real`). Random cases are
in support/seeds.py, progress output in support/reporting_plugin.py, and the Chromium fixture in
support/browser.py.

A test marked `needs("system: etcd", "hosts: namespaces")` is skipped where `weaklink doctor` does
not say yes to each of these, with what is missing and how to get it.
"""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Iterable, Iterator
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

pytest_plugins = ["tests.support.browser", "tests.support.seeds", "tests.support.reporting_plugin"]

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
    from weaklink.harness.drivers.live.hosts.probe import probe
    from weaklink.harness.runner import host_capabilities

    return {row.what: row for row in host_capabilities.rows(probe())}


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


@pytest.fixture
def here(monkeypatch: pytest.MonkeyPatch) -> None:
    """Execute runs in the test's own process, and skip plotting."""

    def carry_out(do: Any, work: Iterable[Any], jobs: int, patience: Any) -> Iterator[Any]:
        return ((place, piece, do(piece)) for place, piece in enumerate(work))

    for module in ("cli.execution", "cli.commands.shrink", "runner.isolation"):
        monkeypatch.setattr(f"weaklink.harness.{module}.carry_out", carry_out)
    monkeypatch.setattr("weaklink.harness.report.draw", lambda *_, **__: [])
