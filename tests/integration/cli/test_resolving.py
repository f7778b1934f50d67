"""Every command lets only the passes of the same plan resolve a failure."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from datetime import datetime
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.findings import Finding
from weaklink.harness.build.plan_builder import as_plan
from weaklink.harness.cli.main import main
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.triage import load_triage
from weaklink.harness.run.options import RunOptions
from weaklink.harness.search.api import build_options
from weaklink.harness.search.chaos import chaos_search
from weaklink.harness.search.events import RunFinished
from weaklink.harness.search.fuzz import fuzz_search

PLAN = "system: toy\nnodes: 1\nworkload: register\ntime_limit: 1s\nrate: 60\n"
RUNS = 8  # After as many failures, as many passes show a fix.

Night = Callable[[str, bool, tuple[str, ...]], None]


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("weaklink.harness.publishing.reports.write_index", lambda *_: None)
    monkeypatch.setattr("weaklink.harness.build.libraries.prepare_kernel", lambda *_: None)


def check_nights(night: Night, text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Fail once, and then pass with other plans, and finally with the same one."""
    option = ("workload.keys=7",)
    nights = [
        ("prod", text, option, "new"),
        ("staging", text, option, "not run"),
        ("prod", text.replace("rate: 60", "rate: 61"), option, "not run"),
        ("prod", text, (), "not run"),
        ("prod", f"# A comment.\ntitle: A title\n{text}", option, "resolved"),
    ]
    for number, (directory, content, overrides, state) in enumerate(nights):
        monkeypatch.setenv("WEAKLINK_SESSION", str(number))
        Path(directory).mkdir(exist_ok=True)
        Path(directory, "store.yaml").write_text(content)
        night(f"{directory}/store.yaml", number == 0, overrides)
        assert [group.state for group in load_triage(Path("results")).groups] == [state], number


def test_run(monkeypatch: pytest.MonkeyPatch) -> None:
    def night(plan: str, fails: bool, overrides: tuple[str, ...]) -> None:
        results = {"data": CheckResult.invalid(Finding("bug", "a bug"))} if fails else {}
        monkeypatch.setattr(
            "weaklink.harness.check.run_checks._driver_check_results", lambda *_: dict(results)
        )
        options = [f"--set={override}" for override in overrides]
        assert main(["run", plan, f"--test-count={RUNS}", "--jobs=1", *options]) == int(fails)

    check_nights(night, PLAN, monkeypatch)


@pytest.mark.parametrize("driver", [DriverKind.SIM, DriverKind.LIVE, DriverKind.VM])
@pytest.mark.parametrize("search", [chaos_search, fuzz_search])
def test_search(search: Any, driver: DriverKind, monkeypatch: pytest.MonkeyPatch) -> None:
    def night(plan: str, fails: bool, overrides: tuple[str, ...]) -> None:
        def run(runnable: Any, options: RunOptions) -> RunResult:
            name = as_plan(runnable).name
            started = datetime.now().astimezone().isoformat()
            fields = (None, {}, int(fails), 0, 1, options.command, "toy: data: bug" * fails)
            return RunResult(name, "", 0, driver, started, *fields)

        monkeypatch.setattr("weaklink.harness.search.run_task.run_catching_errors", run)
        options = build_options(overrides, "1h", 0, 1, Path("results"))
        with closing(search([plan], options)) as events:
            list(islice((event for event in events if isinstance(event, RunFinished)), RUNS))

    check_nights(night, f"{PLAN}driver: {driver}\n", monkeypatch)
