"""What was made with an older version still works, or says what to change. The run is of commit
5af1fd2, when the rooms were imported as `harness`, `checker`, and so on."""

from __future__ import annotations

import shutil
from pathlib import Path
from runpy import run_path
from typing import Any

import pytest

from tests.support.paths import DATA, ROOT
from weaklink.checker.api import named
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.plugins import OLD_NAMES
from weaklink.harness.cli.main import main
from weaklink.harness.contracts.driver import SystemSpec
from weaklink.harness.runner import components

RUN = DATA / "run_of_5af1fd2"


Output = pytest.CaptureFixture[str]


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A project of somebody else, whose modules can be imported."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    return tmp_path


def test_kept_run_is_judged_reported_and_run_again(
    folder: Path, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    drawn: list[Any] = []  # which would take some seconds

    def draw(*what: Any, **_: object) -> list[str]:
        drawn.append(what)
        return []

    monkeypatch.setattr("weaklink.harness.report.draw", draw)
    shutil.copytree(RUN, folder / "run")
    assert main(["check", "run"]) == 0
    assert main(["report", "run"]) == 0
    _, plan, history, found = drawn[0]
    assert (plan.name, len(history.ops), found["linearizable"].verdict) == ("toy", 82, "invalid")
    capsys.readouterr()
    main(["replay", "run"])  # its history has lines today that it had not
    assert "toy: not linearizable, as expected" in capsys.readouterr().out


def test_import_by_an_old_top_level_name_suggests_the_package(folder: Path) -> None:
    (folder / "account_then.py").write_text("from checker.model import Model\n")
    with pytest.raises(UserError, match="import its public names from `weaklink`"):
        named("account_then:A")


def test_a_folder_of_ones_own_may_have_an_old_name(folder: Path) -> None:
    (folder / "systems").mkdir()
    (folder / "systems/__init__.py").write_text("")
    (folder / "mine_beside.py").write_text("from systems.nowhere import thing\n")
    with pytest.raises(UserError, match=r"No module named 'systems.nowhere'; PYTHONPATH says"):
        components.build_system(SystemSpec("mine_beside:thing", 1, {}))


def test_rooms_cannot_be_imported_a_second_time_from_a_checkouts_root() -> None:
    for room in sorted(OLD_NAMES):
        with pytest.raises(ModuleNotFoundError, match=f"{room} is imported as weaklink.{room}"):
            run_path(str(ROOT / room / "__init__.py"), run_name=room)
