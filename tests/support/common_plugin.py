"""A pytest plugin with the options, markers and fixtures of all tests.

`--rewrite` regenerates the golden traces (see tests/golden). The quick, slow and real suites are
defined in support/suites_plugin.py, and their shards in support/shards_plugin.py. The order of live
and computing tests is in support/waiting_plugin.py, seeded random cases are in support/seeds.py,
progress output in support/reporting_plugin.py, and the Chromium fixture in support/browser.py.

A test marked `needs("system: etcd", "hosts: namespaces")` is skipped unless `weaklink doctor`
reports each of these capabilities as available. The skip reason says what is missing and how to
install it. A test marked `linux` is skipped on other systems; support/non_linux imitates one.
"""

from __future__ import annotations

import functools
import gc
import os
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

import weaklink
from tests.support.paths import ROOT
from weaklink.harness.base.kernels import are_kernels_compiled

# With the default thresholds, garbage collection takes a fifth of the time to collect the tests.
gc.set_threshold(50_000, 20, 20)

if Path(weaklink.__file__).resolve().parents[2] != ROOT:
    sys.exit(
        f"these tests belong to {ROOT}, but weaklink is imported from "
        f"{Path(weaklink.__file__).parent}; to fix this, run: {sys.executable} -m pip install -e "
        f"{ROOT}"
    )

pytest.register_assert_rewrite("tests.support.conformance.driver_conformance")
pytest_plugins = [
    "tests.support.browser",
    "tests.support.seeds",
    "tests.support.reporting_plugin",
    "tests.support.skips_plugin",
    "tests.support.suites_plugin",
    "tests.support.shards_plugin",
    "tests.support.waiting_plugin",
]

NEEDS_COMPILED_KERNELS = pytest.mark.skipif(
    not are_kernels_compiled(),
    reason="needs compiled kernels; `weaklink doctor` says why they are missing",
)
if not are_kernels_compiled():
    os.environ["WEAKLINK_NATIVE"] = "no"  # Keeps the note about that out of the commands' output.
# Few tests read the timeline, latency and rate plots. Those pass `--plot`.
os.environ["WEAKLINK_PLOT"] = "no"
# A test that would build the guest's kernel fails at once, and downloads nothing.
os.environ["WEAKLINK_VM_KERNEL_SOURCE"] = "/tests-never-build-the-kernel"
# These change what commands save or print.
for variable in ("GITHUB_ACTIONS", "GITHUB_RUN_ID", "GITHUB_RUN_ATTEMPT", "WEAKLINK_SESSION"):
    os.environ.pop(variable, None)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--rewrite",
        action="store_true",
        help="regenerate the golden traces from the current behavior (not allowed in CI)",
    )


@functools.cache
def probe_capabilities() -> dict[str, Any]:
    """Return this machine's capabilities, keyed by their names in `weaklink doctor`."""
    from weaklink.harness.drivers.live.platforms.capability_probe import probe_host
    from weaklink.harness.machine.doctor import host_capabilities, vm_probes

    rows = [*host_capabilities.evaluate_features(probe_host()), vm_probes.describe_vm_kernel()]
    return {row.name: row for row in rows}


def _forget_probe_of_unshare() -> None:
    """Discard the cached answer, which an earlier test may have got while it hid the program."""
    from weaklink.harness.drivers.live.platforms.capability_probe import unshare_error

    unshare_error.cache_clear()


def pytest_collection_finish() -> None:
    gc.freeze()  # Modules and test items are permanent, so the collector can skip them.


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("linux") and sys.platform != "linux":
        pytest.skip("needs Linux")
    for mark in item.iter_markers("needs"):
        _forget_probe_of_unshare()
        for capability in mark.args:
            row = probe_capabilities()[capability]
            if not row.available:
                remedies = "; ".join(row.install_hints)
                pytest.skip(f"missing capability {capability!r} ({row.detail}): {remedies}")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--rewrite") and os.environ.get("CI"):
        raise pytest.UsageError("--rewrite is for local use: golden traces are never written in CI")


@pytest.fixture(autouse=True, scope="session")
def require_remedies() -> Iterator[None]:
    """Fail any test in which a built-in checker gives an unknown verdict without a remedy."""
    from weaklink.checker.interface import CheckResult
    from weaklink.checker.proof.findings import Finding

    create = CheckResult.unknown

    @functools.wraps(create)
    def create_checked(finding: Finding, data: dict[str, Any] | None = None) -> CheckResult:
        caller = sys._getframe(1).f_globals["__name__"]
        is_built_in = (
            caller.startswith("weaklink.") and ".checker" in caller and ".harness." not in caller
        )
        if is_built_in and not finding.remedy:
            pytest.fail(f"no remedy for {finding!r}")
        return create(finding, data)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(CheckResult, "unknown", staticmethod(create_checked))
        yield


@pytest.fixture
def skip_plots(monkeypatch: pytest.MonkeyPatch) -> None:
    """Write reports without drawing their plots, which takes seconds for each run."""
    monkeypatch.setattr("weaklink.harness.report.run_report._plot_whole_run", lambda *_: [])
    monkeypatch.setattr(
        "weaklink.harness.report.plots.anomaly.plot_anomaly",
        lambda path, *_, **__: path.write_text('<svg viewBox="0 0 1 1"></svg>'),
    )


@pytest.fixture
def default_plots(monkeypatch: pytest.MonkeyPatch) -> None:
    """Draw the plots that a user would get, as a test that searches all saved files must."""
    monkeypatch.delenv("WEAKLINK_PLOT")


@pytest.fixture
def skip_reports(monkeypatch: pytest.MonkeyPatch) -> None:
    """Save runs without a report, for a test that reads only their verdicts."""
    monkeypatch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])


@pytest.fixture
def in_process_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Execute runs in the test's own process, and skip plotting."""

    def run_sequentially(
        fn: Any, items: Iterable[Any], workers: int, timeout_s: Any, on_progress: Any = None
    ) -> Iterator[Any]:
        return ((index, item, fn(item)) for index, item in enumerate(items))

    monkeypatch.setattr("weaklink.harness.executors.process_pool.poll_unordered", run_sequentially)
    monkeypatch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])


@pytest.fixture
def without_success_guard(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `weaklink.check` pass a history in which nothing succeeded, as an oracle does."""
    monkeypatch.setattr("weaklink.checker.api.find_no_success", lambda *_: None)
