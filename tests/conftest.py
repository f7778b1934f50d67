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

ROOT = Path(__file__).resolve().parents[1]
if Path(weaklink.__file__).resolve().parents[2] != ROOT:
    sys.exit(
        f"these tests are of {ROOT}, but `import weaklink` finds {Path(weaklink.__file__).parent}; "
        f"this mends it: {sys.executable} -m pip install -e {ROOT}"
    )

pytest_plugins = ["tests.support.browser", "tests.support.seeds", "tests.support.reporting_plugin"]

SLOW_MARKS = [pytest.mark.real, pytest.mark.ci]  # left to CI, `make real` and the night


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--rewrite",
        action="store_true",
        help="write the golden traces anew from what the cores do now (never in CI)",
    )

    parser.addoption("--real", action="store_true", help="the tests marked `real`, too")


@functools.cache
def probe_capabilities() -> dict[str, Any]:
    """What this machine can do, by what the doctor calls it."""
    from weaklink.harness.drivers.live.hosts.capability_probe import probe_host
    from weaklink.harness.runner import host_capabilities

    return {row.name: row for row in host_capabilities.evaluate_features(probe_host())}


def pytest_runtest_setup(item: pytest.Item) -> None:
    config = item.config
    if item.get_closest_marker("real") and not (
        config.getoption("--real") or config.getoption("--night")
    ):
        pytest.skip("takes long: `make real` runs it, or pytest --real")
    for mark in item.iter_markers("needs"):
        for capability in mark.args:
            row = probe_capabilities()[capability]
            if not row.available:
                remedies = "; ".join(row.install_hints)
                pytest.skip(f"this machine cannot do {capability!r} ({row.detail}): {remedies}")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--rewrite") and os.environ.get("CI"):
        raise pytest.UsageError("--rewrite is for people: golden traces are never written in CI")


@pytest.fixture
def in_process_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Execute runs in the test's own process, and skip plotting."""

    def run_sequentially(
        fn: Any, items: Iterable[Any], workers: int, timeout_s: Any
    ) -> Iterator[Any]:
        return ((index, item, fn(item)) for index, item in enumerate(items))

    for module in ("cli.execution", "cli.commands.shrink", "runner.isolation"):
        monkeypatch.setattr(f"weaklink.harness.{module}.imap_unordered", run_sequentially)
    monkeypatch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])
