"""A pytest plugin that keeps CI's second `make test` from repeating the first.

The first run, in the system of .ci/minimal, lists the tests that passed. The second leaves those
out, so it runs whatever the first one skipped or could not collect. It also repeats the tests of
the kernels, which the minimal system cannot compile.
"""

from __future__ import annotations

from pathlib import Path

import pytest

KERNEL_TESTS = (
    "tests/unit/checker/",
    "tests/unit/harness/base/test_kernels.py",
    "tests/unit/harness/history/",
    "apps/tests/unit/intercept/protocols/",
)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--save-passed", type=Path, metavar="FILE", help="list the tests that passed in FILE"
    )
    parser.addoption(
        "--omit-passed",
        type=Path,
        metavar="FILE",
        help="deselect the tests that FILE lists, except those of the compiled kernels",
    )


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    path = config.getoption("--save-passed")
    if path and not hasattr(config, "workerinput"):  # The xdist controller sees every report.
        path.write_text(
            "".join(f"{test.nodeid}\n" for test in terminalreporter.getreports("passed"))
        )


@pytest.hookimpl(trylast=True)  # xdist must first add each test's group to its ID.
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if path := config.getoption("--omit-passed"):
        passed = path.read_text().splitlines()
        omitted = {test for test in passed if not test.startswith(KERNEL_TESTS)}
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in omitted])
        items[:] = [item for item in items if item.nodeid not in omitted]
