"""A pytest plugin that shows progress, and each failure with a command to rerun it."""

from __future__ import annotations

import shlex
import threading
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
        self.collection_ended = threading.Event()
        self.collection_reporter = threading.Thread(target=self._report_collection, daemon=True)

    def pytest_sessionstart(self, session: pytest.Session) -> None:
        self.session = session

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_setupnodes(self) -> None:
        """Report from a thread, because no hook is called here while the workers collect."""
        self.collection_reporter.start()

    def pytest_runtest_logstart(self) -> None:
        self._stop_reporting_collection()

    def pytest_sessionfinish(self) -> None:
        self._stop_reporting_collection()

    def _report_collection(self) -> None:
        while not self.collection_ended.wait(1):
            self._show_progress("collecting tests")

    def _stop_reporting_collection(self) -> None:
        self.collection_ended.set()
        if self.collection_reporter.is_alive():
            self.collection_reporter.join()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self.failed.append(report)
            self.reporter.ensure_newline()
            self._print_failure(report)
        if report.when != "teardown":
            return
        self.finished_count += 1
        total = self.session.testscollected
        self._show_progress(
            f"{self.finished_count:,} of {total:,} tests, {len(self.failed)} failed",
            is_last=self.finished_count == total,
        )

    def _show_progress(self, status: str, *, is_last: bool = False) -> None:
        elapsed_s = time.monotonic() - self.start_time
        progress = f"{status}, {elapsed_s:.0f} s"
        if self.is_terminal:
            self.reporter.rewrite(progress, erase=True)
        elif elapsed_s >= self.next_line_s or is_last:
            self.next_line_s = elapsed_s + PROGRESS_INTERVAL_S
            self.reporter.write_line(progress)
        self.reporter.flush()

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
    if "real" in report.keywords:
        command.append("--real")
    if seed is not None:
        command += ["--seed", str(seed)]
    return [f"failed: {name}", f" error: {error}", f" rerun: {' '.join(command)}"]
