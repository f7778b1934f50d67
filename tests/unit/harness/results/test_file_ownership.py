"""Weaklink replaces only the files that it wrote."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from weaklink.harness import report
from weaklink.harness.cli.main import main
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.report.text import junit
from weaklink.harness.results import failure_db
from weaklink.harness.results.atomic_files import update_symlink
from weaklink.harness.results.file_ownership import (
    ForeignFileError,
    check_report_files,
    check_results_directory,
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
