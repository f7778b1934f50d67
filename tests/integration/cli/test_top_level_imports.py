"""Weaklink's subpackages cannot be imported under their top-level names."""

from __future__ import annotations

from pathlib import Path
from runpy import run_path

import pytest

from tests.support.paths import ROOT
from weaklink.checker.lookup import resolve_model
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.plugins import SUBPACKAGE_NAMES
from weaklink.harness.build import components
from weaklink.harness.interfaces.driver import SystemSpec


@pytest.fixture
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change to a temporary project whose modules can be imported."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    return tmp_path


def test_import_by_a_top_level_name_suggests_the_package(project_dir: Path) -> None:
    (project_dir / "account_then.py").write_text("from checker.model import Model\n")
    with pytest.raises(UserError, match="import its public names from `weaklink`"):
        resolve_model("account_then:A")


def test_user_package_may_have_a_top_level_name(project_dir: Path) -> None:
    (project_dir / "systems").mkdir()
    (project_dir / "systems/__init__.py").write_text("")
    (project_dir / "mine_beside.py").write_text("from systems.nowhere import thing\n")
    with pytest.raises(UserError, match=r"No module named 'systems.nowhere'; add its directory to"):
        components.build_system(SystemSpec("mine_beside:thing", 1, {}))


def test_packages_cannot_be_imported_by_top_level_name_from_checkout() -> None:
    for package in sorted(SUBPACKAGE_NAMES):
        with pytest.raises(
            ModuleNotFoundError, match=f"{package} is imported as weaklink.{package}"
        ):
            run_path(str(ROOT / package / "__init__.py"), run_name=package)
