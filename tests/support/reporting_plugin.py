"""A pytest plugin that shows progress, and each failure with a command to rerun it."""

from __future__ import annotations

import shlex
import time

import pytest

PROGRESS_INTERVAL_S = 10  # The time between progress lines when the output is not a terminal.


@pytest.hookimpl(trylast=True)  # The terminal reporter must be registered first.
def pytest_configure(config: pytest.Config) -> None:
    reporter = config.pluginmanager.getplugin("terminalreporter")
    if reporter and not hasattr(config, "workerinput"):  # Only the xdist controller reports.
        config.pluginmanager.register(ProgressReporter(reporter), "progress-reporter")


def pytest_report_teststatus(report: pytest.TestReport) -> tuple[str, str, str] | None:
    """Suppress the per-test status letter."""
    if report.passed and report.when != "call":
        return None
    kind = "error" if report.failed and report.when != "call" else report.outcome
    return kind, "", kind.upper()


class ProgressReporter:
    """A reporter that counts finished tests, and prints failures as they happen."""

    def __init__(self, reporter: pytest.TerminalReporter) -> None:
        self.reporter = reporter
        self.is_terminal = reporter.isatty()
        self.finished_count = 0
        self.next_line_s = 0.0
        self.failed: list[pytest.TestReport] = []
        self.start_time = time.monotonic()

    def pytest_sessionstart(self, session: pytest.Session) -> None:
        self.session = session

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self.failed.append(report)
            self.reporter.ensure_newline()
            self._print_failure(report)
        if report.when != "teardown":
            return
        total, self.finished_count = self.session.testscollected, self.finished_count + 1
        elapsed_s = time.monotonic() - self.start_time
        progress = (
            f"{self.finished_count:,} of {total:,} tests, {len(self.failed)} failed, "
            f"{elapsed_s:.0f} s"
        )
        if self.is_terminal:
            self.reporter.rewrite(progress, erase=True)
        elif elapsed_s >= self.next_line_s or self.finished_count == total:
            self.next_line_s = elapsed_s + PROGRESS_INTERVAL_S
            self.reporter.write_line(progress)

    def pytest_terminal_summary(self) -> None:
        """Repeat the failures after pytest's tracebacks."""
        for report in self.failed:
            self._print_failure(report)

    def _print_failure(self, report: pytest.TestReport) -> None:
        for line in format_failure(report):
            self.reporter.write_line(line)


def format_failure(report: pytest.TestReport) -> list[str]:
    """Return three lines: the test's name, its error, and the command that reruns it."""
    crash = getattr(report.longrepr, "reprcrash", None)
    error = crash.message.splitlines()[0] if crash else str(report.longrepr).splitlines()[-1]
    name = report.nodeid.rpartition("::")[2]
    seed = dict(report.user_properties).get("seed")
    command = [".venv/bin/pytest", shlex.quote(report.nodeid)]
    command += ["--real"] * ("real" in report.keywords)
    command += ["--seed", str(seed)] * (seed is not None)
    return [f"failed: {name}", f" error: {error}", f" rerun: {' '.join(command)}"]
