"""Tests for the ways to a run's page: `weaklink report --open`, and the index."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from urllib.parse import quote

import pytest

import weaklink
from weaklink.harness.cli.commands import report
from weaklink.harness.cli.main import main
from weaklink.harness.search.shrink.saved_run import NoSmallerPlan

PLAN = """
name: {name}
system: raft
workload: register
driver: sim
time_limit: 2s
"""


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("a", "b"):
        Path(f"{name}.yaml").write_text(PLAN.format(name=name))


@pytest.fixture
def opened(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    addresses: list[str] = []
    monkeypatch.setattr(report, "start_browser", addresses.append)
    return addresses


def test_single_run_has_its_plots_and_only_an_incomplete_report_is_rendered_again(
    opened: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("WEAKLINK_PLOT")
    assert main(["run", "a.yaml"]) == 0
    rendered: list[Path] = []
    monkeypatch.setattr(report, "_render_run", lambda run_dir, at: rendered.append(run_dir))
    page = Path("results/latest/report.html")

    def is_rendered_again() -> bool:
        rendered.clear()
        assert main(["report", "--open"]) == 0
        return bool(rendered)

    page.unlink(missing_ok=True)
    assert is_rendered_again()
    page.write_text('<script id="run-data"></script>')
    assert is_rendered_again()
    page.with_name("recording.json").write_text("{}")
    assert not is_rendered_again()
    page.with_name("latency.svg").unlink()
    assert is_rendered_again()


@pytest.mark.usefixtures("skip_plots")
@pytest.mark.parametrize("has_links", [True, False], ids=["moved", "artifact"])
def test_latest_or_named_run_is_rendered_and_opened(
    has_links: bool, opened: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["run", "b.yaml", "a.yaml", "--test-count=2", "--jobs=1"]) == 0
    moved = Path("moved").resolve()
    if has_links:
        Path("results").rename(moved)
    else:
        shutil.copytree("results", moved, ignore=shutil.ignore_patterns("latest", "current"))
    first_a, last_a, _, last_b = sorted(moved.glob("[ab]/2*"))
    for run_dir in (first_a, last_a, last_b):
        (run_dir / "recording.json").write_text("{}")  # This saves the time for a replay.
    capsys.readouterr()

    for arguments, run_dir in [
        (["--results-dir=moved"], last_a),
        (["--results-dir=moved", "b"], last_b),
        (["moved"], last_a),
        ([str(first_a)], first_a),
    ]:
        assert main(["report", "--open", *arguments]) == 0
        page = run_dir / "report.html"
        assert page.is_file()
        assert opened.pop() == capsys.readouterr().out.strip() == page.as_uri()
        assert quote(str(page.relative_to(moved))) in (moved / "index.html").read_text()
    assert main(["report", "--open", "--results-dir=moved", "c"]) == 254
    assert opened == []


@pytest.mark.slow
@pytest.mark.usefixtures("skip_plots")
def test_matrix_is_opened_unless_a_cell_is_named_or_a_run_is_newer(opened: list[str]) -> None:
    Path("matrix.yaml").write_text(PLAN.format(name="a") + "matrix: {rate: [20, 30]}")
    assert main(["run", "matrix.yaml", "--jobs=1"]) == 0
    (page,) = Path.cwd().glob("results/matrices/*/report.html")
    cell_page = Path("results/latest/report.html").resolve()
    for name, expected in [("a", page), ("latest", page), (str(cell_page.parent), cell_page)]:
        assert main(["report", "--open", name]) == 0
        assert opened.pop() == expected.as_uri()
    assert "30)" in cell_page.read_text().partition("<nav>")[2].partition("</nav>")[0]

    assert main(["run", "a.yaml"]) == 0
    assert main(["report", "--open", "a"]) == 0
    assert opened.pop() == Path("results/latest/report.html").resolve().as_uri()


def test_browser_gets_no_terminal_and_is_not_awaited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    os.mkfifo("pipe")  # The browser blocks until the test reads this.
    browser = tmp_path / "browser"
    browser.write_text('#!/bin/sh\necho "$1" $(printenv TERM) $(cat) >pipe\n')
    browser.chmod(0o755)
    monkeypatch.setenv("BROWSER", str(browser))
    monkeypatch.setenv("TERM", "xterm")
    report.start_browser("file:///a%20b/$HOME")
    assert Path("pipe").read_text() == "file:///a%20b/$HOME\n"


def assert_index_lists_runs(count: int) -> None:
    runs = list(Path("results").glob("*/2*T*"))
    assert len(runs) == count
    for run in runs:
        assert quote(run.name) in Path("results/index.html").read_text()


def test_index_is_current_after_api_calls_and_interrupted_commands(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def interrupt(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    def save_run_instead_of_shrinking(run_dir: Path, *_: object, **__: object) -> NoSmallerPlan:
        shutil.copytree(run_dir, run_dir.with_name("20270101T020000.000+0000"))
        return NoSmallerPlan(0)

    weaklink.run("a.yaml")
    assert_index_lists_runs(1)
    monkeypatch.setattr("weaklink.harness.report.write_report", interrupt)
    assert main(["run", "a.yaml"]) == 130
    assert_index_lists_runs(2)
    assert main(["replay", "latest"]) == 130
    assert_index_lists_runs(3)
    monkeypatch.setattr(
        "weaklink.harness.search.shrink.saved_run.shrink_saved_run", save_run_instead_of_shrinking
    )
    assert main(["shrink", "latest"]) == 0
    assert_index_lists_runs(4)
