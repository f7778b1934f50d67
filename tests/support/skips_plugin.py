"""A pytest plugin that fails the session if a test is skipped for a reason that is not allowed.

Where all prerequisites should be installed, a skip means that CI has silently stopped testing
something.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--allowed-skips",
        type=Path,
        action="append",
        metavar="FILE",
        help="fail if the reason for a skip matches none of the regular expressions in any FILE",
    )


def pytest_configure(config: pytest.Config) -> None:
    paths = config.getoption("--allowed-skips")
    if paths and not hasattr(config, "workerinput"):  # The xdist controller sees every report.
        lines = [line for path in paths for line in path.read_text().splitlines()]
        patterns = [re.compile(line) for line in lines if line and not line.startswith("#")]
        config.pluginmanager.register(SkipChecker(paths, patterns))


class SkipChecker:
    """Collects the unexpected skips of tests and of whole modules."""

    def __init__(self, paths: list[Path], allowed: list[re.Pattern[str]]) -> None:
        self.paths = paths
        self.allowed = allowed
        self.unexpected: dict[str, str] = {}  # Reasons, by test.

    def pytest_runtest_logreport(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if report.skipped and not hasattr(report, "wasxfail"):
            _, _, reason = report.longrepr
            reason = reason.removeprefix("Skipped: ")
            if not any(pattern.match(reason) for pattern in self.allowed):
                self.unexpected[report.nodeid] = reason

    pytest_collectreport = pytest_runtest_logreport

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self.unexpected and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self.unexpected:
            files = " or ".join(map(str, self.paths))
            terminalreporter.section(f"skips that are not listed in {files}", red=True)
        for test, reason in self.unexpected.items():
            terminalreporter.write_line(f"{test}: {reason}")
