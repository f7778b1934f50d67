"""What a person sees while tests run: how far they are, and of each failure what was expected, what
was seen, and the command that runs that test alone."""

from __future__ import annotations

import shlex
import time

import pytest

PROGRESS_LINE_COUNT = 10  # lines in a pipe, from none of the tests to all


@pytest.hookimpl(trylast=True)  # the reporter comes first
def pytest_configure(config: pytest.Config) -> None:
    reporter = config.pluginmanager.getplugin("terminalreporter")
    if reporter and not hasattr(config, "workerinput"):  # the workers' reports come to one process
        config.pluginmanager.register(ProgressReporter(reporter), "telling")


def pytest_report_teststatus(report: pytest.TestReport) -> tuple[str, str, str] | None:
    """No letter for each test."""
    if report.passed and report.when != "call":
        return None
    kind = "error" if report.failed and report.when != "call" else report.outcome
    return kind, "", kind.upper()


class ProgressReporter:
    """Counts, and tells of a failure at once."""

    def __init__(self, reporter: pytest.TerminalReporter) -> None:
        self.reporter = reporter
        self.is_terminal = reporter.isatty()
        self.finished_count = 0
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
        progress = f"{self.finished_count:,} of {total:,} tests, {len(self.failed)} failed, {elapsed_s:.0f} s"
        if self.is_terminal:
            self.reporter.rewrite(progress, erase=True)
        elif (
            self.finished_count * PROGRESS_LINE_COUNT // total
            > (self.finished_count - 1) * PROGRESS_LINE_COUNT // total
        ):
            self.reporter.write_line(progress)

    def pytest_terminal_summary(self) -> None:
        """Once more, after pytest's long account of each."""
        for report in self.failed:
            self._print_failure(report)

    def _print_failure(self, report: pytest.TestReport) -> None:
        for line in format_failure(report):
            self.reporter.write_line(line)


def format_failure(report: pytest.TestReport) -> list[str]:
    """Its lines: what was expected (tests are named so), what was seen, the command."""
    crash = getattr(report.longrepr, "reprcrash", None)
    actual = crash.message.splitlines()[0] if crash else str(report.longrepr).splitlines()[-1]
    name = report.nodeid.rpartition("::")[2].removeprefix("test_").replace("_", " ")
    seed = dict(report.user_properties).get("seed")
    command = [".venv/bin/pytest", shlex.quote(report.nodeid)]
    command += ["--real"] * ("real" in report.keywords)
    command += ["--seed", str(seed)] * (seed is not None)
    return [f"expected: {name}", f"    seen: {actual}", f"   again: {' '.join(command)}"]
