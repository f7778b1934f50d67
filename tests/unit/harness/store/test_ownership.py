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
from weaklink.harness.store.ownership import ForeignFileError, check_results_directory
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


def test_check_does_not_delete_a_users_pictures(tmp_path: Path) -> None:
    history = tmp_path / "h.jsonl"
    history.write_text(
        '{"process": 0, "type": "invoke", "f": "read", "value": null}\n'
        '{"process": 0, "type": "ok", "f": "read", "value": 7}\n'
    )
    command = ["check", str(history), "--model", "register", "--pictures"]
    assert [main([*command, str(tmp_path / "new")]) for _ in range(2)] == [1, 1]
    (drawn,) = (tmp_path / "new").glob("*/anomalies")

    mine = tmp_path / "old" / drawn.parent.name / "anomalies" / "mine.png"
    mine.parent.mkdir(parents=True)
    mine.write_text("mine")
    assert main([*command, str(tmp_path / "old")]) == 254
    assert mine.read_text() == "mine"
