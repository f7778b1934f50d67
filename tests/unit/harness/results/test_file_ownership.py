"""Weaklink replaces only the files that it wrote."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.support.paths import unpack_data
from weaklink.harness import report
from weaklink.harness.base.file_markers import FileKind
from weaklink.harness.cli.main import main
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.report.text import junit
from weaklink.harness.results import failure_db
from weaklink.harness.results.atomic_files import update_symlink
from weaklink.harness.results.file_ownership import (
    ForeignFileError,
    check_replaceable,
    check_report_files,
    check_results_directory,
    list_outputs,
)
from weaklink.harness.results.run_directory import create_run_directory, delete_run_directory

PLAN = {"name": "p", "system": "toy", "workload": "register"}
# The beginnings of the files that commit 14927e07 wrote.
OLD_FILES = {
    "index.html": '<!doctype html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
    '<meta name="viewport" content="width=device-width, initial-scale=1">\n'
    "<title>Weaklink: Nothing failed</title>\n",
    "failures.json": '{\n  "toy: \\"x\\" is broken": {\n    "first": "2026-01-01T00:00:00+00:00",',
}


def start_run(results: Path) -> Path:
    run_dir = create_run_directory(results, read_plan(PLAN), datetime.now(UTC), "weaklink run p")
    run_dir._close()
    return run_dir.path


@pytest.mark.parametrize("name", ["index.html", "failures.json", "latest", "current", "p/latest"])
def test_run_is_rejected_if_it_would_replace_a_user_file(tmp_path: Path, name: str) -> None:
    (tmp_path / "p").mkdir()
    (tmp_path / name).write_text('{"mine": {"title": "Weaklink: notes"}}')
    before = set(tmp_path.rglob("*"))
    with pytest.raises(ForeignFileError):
        start_run(tmp_path)
    assert set(tmp_path.rglob("*")) == before


def test_writers_without_a_run_directory_also_check_ownership(tmp_path: Path) -> None:
    names = ("index.html", "failures.json", "report.xml")
    for name in names:
        (tmp_path / name).write_text("mine")
    with pytest.raises(ForeignFileError):
        report.write_results_index(tmp_path)
    with pytest.raises(ForeignFileError):
        failure_db.save_issue_link(tmp_path, "name", "https://example.org")
    with pytest.raises(ForeignFileError):
        junit.write_junit_xml(tmp_path / "report.xml", [])
    assert [(tmp_path / name).read_text() for name in names] == ["mine"] * 3


@pytest.fixture
def only_markers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Forget what the files of earlier releases look like."""
    monkeypatch.setattr("weaklink.harness.plan.migration.is_unmarked_file", lambda *_: False)


@pytest.mark.usefixtures("only_markers")
def test_weaklink_recognizes_what_it_wrote(tmp_path: Path) -> None:
    for _ in range(2):
        start_run(tmp_path)
        report.write_results_index(tmp_path)
        failure_db.save_issue_link(tmp_path, "name", "https://example.org")
        junit.write_junit_xml(tmp_path / "report.xml", [])
    check_results_directory(tmp_path)


def test_weaklink_recognizes_what_an_earlier_version_wrote(tmp_path: Path) -> None:
    for name, text in OLD_FILES.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "latest").symlink_to("p/20240229T180000.250+0100")
    check_results_directory(tmp_path)


@pytest.mark.slow
@pytest.mark.usefixtures("only_markers")
def test_every_file_of_a_report_has_a_marker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("weaklink.harness.drivers.sim.tracer.TRACED_EVENTS", 200)  # For speed.
    assert main(["run", "toy-split-brain", "--seed=1", "--set=expect={}", "--plot"]) == 1
    run = Path("results/latest")
    names = ("report.html", "failure.md", "failure.json", "rate.svg", "anomalies/index.html")
    assert all((run / name).exists() for name in (*names, "anomalies/1.svg", "anomalies/1.png"))
    check_report_files(run)


def test_file_is_not_replaced_by_another_kind(tmp_path: Path) -> None:
    start_run(tmp_path)
    report.write_results_index(tmp_path)
    with pytest.raises(ForeignFileError):
        junit.write_junit_xml(tmp_path / "index.html", [])


def test_file_that_quotes_the_marker_further_down_is_not_replaced(tmp_path: Path) -> None:
    (tmp_path / "failure.md").write_text("My notes.\n" * 200 + FileKind.FAILURE_REPORT.comment)
    with pytest.raises(ForeignFileError):
        check_report_files(tmp_path)


@pytest.mark.parametrize("archive", ["results_prerelease", "results_format_1", "pages_format_1"])
def test_stored_files_of_earlier_releases_are_recognized(archive: str, tmp_path: Path) -> None:
    unpack_data(f"{archive}.tar.xz", tmp_path)
    check_results_directory(tmp_path / "results")
    reports = list(tmp_path.glob("results/*/2*/failure.md"))
    assert reports
    for path in reports:
        assert b"generated-by-weaklink" not in path.read_bytes()
        check_report_files(path.parent)


def test_index_and_junit_report_of_an_earlier_release_are_outputs(tmp_path: Path) -> None:
    """The archive has the first 4 KiB of each report, page and plot from a run of dc507644e."""
    unpack_data("pages_format_1.tar.xz", tmp_path)
    (tmp_path / "mine.xml").write_text('<testsuites name="mine"/>')
    assert list_outputs(tmp_path) == {"junit.xml", "results"}
    check_replaceable(tmp_path / "junit.xml", FileKind.JUNIT_REPORT)


def test_a_users_link_is_neither_moved_nor_deleted(tmp_path: Path) -> None:
    run = start_run(tmp_path)
    (tmp_path / "latest").symlink_to("unmounted/experiment")
    with pytest.raises(ForeignFileError):
        update_symlink(tmp_path / "latest", f"p/{run.name}")
    delete_run_directory(run)
    assert (tmp_path / "latest").readlink() == Path("unmounted/experiment")


def check_with_plots(directory: Path) -> int:
    history = directory.parent / "h.jsonl"
    history.write_text(
        '{"process": 0, "type": "invoke", "f": "read", "value": null}\n'
        '{"process": 0, "type": "ok", "f": "read", "value": 7}\n'
    )
    return main(["check", str(history), "--model", "register", "--plot-dir", str(directory)])


@pytest.mark.slow
def test_check_replaces_only_its_own_plots(tmp_path: Path) -> None:
    plot_dir = tmp_path / "pictures"
    assert check_with_plots(plot_dir) == 1
    (plot,) = plot_dir.glob("*/anomalies/*.svg")
    original = plot.read_bytes()
    user_files = {"mine.png": b"mine", "empty.html": b"", "copy.svg": original}
    for name, contents in {**user_files, plot.name: original + b"<!-- edited -->"}.items():
        user_file = plot.with_name(name)
        user_file.write_bytes(contents)
        assert check_with_plots(plot_dir) == 254
        assert user_file.read_bytes() == contents
        user_file.unlink()

    plot.with_name("notes.txt").write_text("mine")
    assert check_with_plots(plot_dir) == 1
    assert plot.read_bytes() == original
    assert plot.with_name("notes.txt").read_text() == "mine"

    (plot.parent.parent / ".weaklink").unlink()
    assert check_with_plots(plot_dir) == 254


@pytest.mark.slow
def test_report_does_not_mistake_a_user_png_for_its_thumbnail(tmp_path: Path) -> None:
    check_with_plots(tmp_path / "pictures")
    (thumbnail,) = tmp_path.glob("pictures/*/anomalies/*.png")
    check_report_files(thumbnail.parent.parent)
    thumbnail.write_text("mine")
    with pytest.raises(ForeignFileError):
        check_report_files(thumbnail.parent.parent)
