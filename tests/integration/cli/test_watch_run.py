"""`report` adds messages to a passing run's page, but never runs code that the plan names."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.run_page import read_page_data
from weaklink.harness.base.durations import MS
from weaklink.harness.base.exit_codes import EXIT_USAGE
from weaklink.harness.cli.commands import report
from weaklink.harness.cli.main import main
from weaklink.harness.drivers.sim import tracer
from weaklink.harness.recording.recording import load_recording
from weaklink.harness.report.text.failure_report import SHRINK_SUMMARY_FILE, ShrinkSummary
from weaklink.harness.results.run_directory import write_json
from weaklink.harness.run import recording_hint, sim_recording

pytestmark = pytest.mark.usefixtures("skip_plots")

PLAN = {
    "system": "raft",
    "workload": "register",
    "time_limit": "2s",
    "recovery_time": "0s",
    "rate": 30,
}
PLUGIN_CHANGES: list[dict[str, Any]] = [
    {"system": "evil:make"},
    {"workload": "evil:make"},
    {"nemesis": [{"fault": "evil:make"}]},
    {"checkers": ["evil:make"]},
]


@pytest.fixture
def run_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tracer, "WATCHED_EVENTS", 100)
    Path("a.yaml").write_text(yaml.safe_dump(PLAN))
    assert main(["run", "a.yaml"]) == 0
    return Path("results/latest").resolve()


def edit_saved_plan(run_dir: Path, changes: dict[str, Any]) -> None:
    path = run_dir / "plan.yaml"
    path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | changes))


def read_hint(run_dir: Path) -> str:
    page = (run_dir / "report.html").read_text()
    return page.partition('<p id="recording-hint">')[2].partition("</p>")[0]


def test_messages_are_added_only_on_request(run_dir: Path) -> None:
    assert load_recording(run_dir) is None
    assert "weaklink report " in read_hint(run_dir)
    assert main(["report"]) == 0
    data = read_page_data(run_dir / "report.html")
    (watched,) = (op for op in data.ops if op.index == data.recording.watched_op)
    assert watched.text.startswith("write") and data.recording.messages
    assert not read_hint(run_dir)

    assert main(["report", "--at=1900ms"]) == 0
    ((start, end),) = read_page_data(run_dir / "report.html").recording.windows
    assert watched.end < start < 1900 * MS < end
    assert main(["report", "--at=1h"]) == EXIT_USAGE


def test_messages_of_another_history_are_not_shown(run_dir: Path) -> None:
    edit_saved_plan(run_dir, {"seed": 1})
    assert main(["report"]) == 0
    assert load_recording(run_dir) is None
    assert "--record" in read_hint(run_dir)
    main(["replay", "latest", "--record"])
    assert load_recording(Path("results/latest"))


@pytest.mark.parametrize(
    "changes",
    [
        *PLUGIN_CHANGES,
        {"system": {"name": "maelstrom", "command": ["evil"]}},
        {"driver": "live"},
    ],
)
def test_plan_with_code_or_processes_is_not_run(
    changes: dict[str, Any], run_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        sim_recording, "build_plan", lambda *_, **__: pytest.fail("the plan was built")
    )
    edit_saved_plan(run_dir, changes)
    assert main(["report"]) == 0
    assert "--record" in read_hint(run_dir)
    assert main(["report", "--at=1s"]) == EXIT_USAGE


@pytest.mark.parametrize("changes", PLUGIN_CHANGES)
def test_plugin_is_not_imported_even_if_the_plan_seems_safe(
    changes: dict[str, Any],
    run_dir: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    Path("evil.py").write_text("open('imported', 'w').close()")
    monkeypatch.syspath_prepend(Path.cwd())
    monkeypatch.setattr(recording_hint, "is_import_path", lambda name: False)
    monkeypatch.setattr(recording_hint, "STATE_MACHINE_SYSTEMS", {"raft", "evil:make"})
    edit_saved_plan(run_dir, changes)
    assert main(["report"]) == 0
    assert not Path("imported").exists()
    assert "the plan is not trusted" in capsys.readouterr().out


def test_shrunk_run_is_opened_if_it_exists(run_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    opened: list[str] = []
    monkeypatch.setattr(report, "start_browser", opened.append)
    shrunk_dir = shutil.copytree(run_dir, run_dir.with_name(f"2998{run_dir.name[4:]}"))
    missing = f"2999{run_dir.name[4:]}"
    for name, expected in [(shrunk_dir.name, shrunk_dir), (missing, run_dir), ("..", run_dir)]:
        write_json(run_dir / SHRINK_SUMMARY_FILE, ShrinkSummary("", (), run_dir.name, name))
        assert main(["report", "--open", str(run_dir)]) == 0
        assert opened.pop() == (expected / "report.html").as_uri()
