"""One short end-to-end test of each command for applications, for `make test`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.cli.test_every_command import Case, run_case
from weaklink.apps.registrations import COMMANDS

pytestmark = [pytest.mark.quick, pytest.mark.live]
SITE_PLAN = """
system:
  services:
    web: {command: [python3, -m, http.server, "{client}"]}
workload: {operations: {browse: {get: /}}}
checkers: [availability]
driver: sim
concurrency: 1
rate: 4
time_limit: 2s
"""
CASES = {
    "init": Case("./server --port {client}", "weaklink run"),
    "sweep": Case("site.yaml", "coverage.html"),
}


@pytest.mark.parametrize(
    "command",
    [
        pytest.param(command, marks=[pytest.mark.linux] if command == "sweep" else [])
        for command in COMMANDS
    ],
)
def test_command_works(command: str, tmp_path: Path) -> None:
    (tmp_path / "site.yaml").write_text(SITE_PLAN)
    run_case(command, CASES[command], tmp_path)
