"""Weaklink replaces only the files that it wrote."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from weaklink.harness import report
from weaklink.harness.cli import failure_db
from weaklink.harness.cli.main import main
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.report import junit
from weaklink.harness.store.ownership import (
    ForeignFileError,
    check_report_files,
    check_results_directory,
)
from weaklink.harness.store.run_directory import delete, open_run, point

PLAN = {"name": "p", "system": "toy", "workload": "register"}
# The beginnings of the files that commit 14927e07 wrote.
OLD_FILES = {
    "index.html": '<!doctype html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
    '<meta name="viewport" content="width=device-width, initial-scale=1">\n'
    "<title>Weaklink: Nothing failed</title>\n",
    "failures.json": '{\n  "toy: \\"x\\" is broken": {\n    "first": "2026-01-01T00:00:00+00:00",',
}


def start_run(results: Path) -> Path:
    folder = open_run(results, read_plan(PLAN), datetime.now(UTC), "weaklink run p")
    folder._close()
    return folder.path


@pytest.mark.parametrize(
    "name", ["index.html", "runs.html", "failures.json", "latest", "current", "p/latest"]
)
def test_a_run_is_refused_if_it_would_replace_a_users_file(tmp_path: Path, name: str) -> None:
    (tmp_path / "p").mkdir()
    (tmp_path / name).write_text('{"mine": {"title": "Weaklink: notes"}}')
    before = set(tmp_path.rglob("*"))
    with pytest.raises(ForeignFileError):
        start_run(tmp_path)
    assert set(tmp_path.rglob("*")) == before


def test_writers_that_run_without_a_run_directory_check_too(tmp_path: Path) -> None:
    names = ("runs.html", "failures.json", "report.xml")
    for name in names:
        (tmp_path / name).write_text("mine")
    with pytest.raises(ForeignFileError):
        report.index(tmp_path)
    with pytest.raises(ForeignFileError):
        failure_db.link(tmp_path, "name", "https://example.org")
    with pytest.raises(ForeignFileError):
        junit.write(tmp_path / "report.xml", [])
    assert [(tmp_path / name).read_text() for name in names] == ["mine"] * 3


def test_weaklink_recognizes_what_it_wrote(tmp_path: Path) -> None:
    for _ in range(2):
        start_run(tmp_path)
        report.index(tmp_path)
        failure_db.link(tmp_path, "name", "https://example.org")
        junit.write(tmp_path / "report.xml", [])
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
        point(tmp_path / "latest", f"p/{run.name}")
    delete(run)
    assert (tmp_path / "latest").readlink() == Path("unmounted/experiment")


def draw_pictures(directory: Path) -> int:
    history = directory.parent / "h.jsonl"
    history.write_text(
        '{"process": 0, "type": "invoke", "f": "read", "value": null}\n'
        '{"process": 0, "type": "ok", "f": "read", "value": 7}\n'
    )
    return main(["check", str(history), "--model", "register", "--pictures", str(directory)])


def test_check_replaces_its_own_pictures_and_no_others(tmp_path: Path) -> None:
    pictures = tmp_path / "pictures"
    assert draw_pictures(pictures) == 1
    (drawn,) = pictures.glob("*/anomalies/*.svg")
    original = drawn.read_bytes()
    users_files = {"mine.png": b"mine", "empty.html": b"", "copy.svg": original}
    for name, contents in {**users_files, drawn.name: original + b"<!-- edited -->"}.items():
        mine = drawn.with_name(name)
        mine.write_bytes(contents)
        assert draw_pictures(pictures) == 254
        assert mine.read_bytes() == contents
        mine.unlink()

    drawn.with_name("notes.txt").write_text("mine")
    assert draw_pictures(pictures) == 1
    assert drawn.read_bytes() == original
    assert drawn.with_name("notes.txt").read_text() == "mine"

    (drawn.parent.parent / ".weaklink").unlink()
    assert draw_pictures(pictures) == 254


def test_report_does_not_take_a_users_png_for_its_thumbnail(tmp_path: Path) -> None:
    draw_pictures(tmp_path / "pictures")
    (thumbnail,) = tmp_path.glob("pictures/*/anomalies/*.png")
    check_report_files(thumbnail.parent.parent)
    thumbnail.write_text("mine")
    with pytest.raises(ForeignFileError):
        check_report_files(thumbnail.parent.parent)
