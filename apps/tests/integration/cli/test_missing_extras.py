"""Exactly the plans and commands for applications ask for the extra `apps`."""

from __future__ import annotations

import re
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml
from packaging.requirements import Requirement

from tests.support.paths import ROOT
from weaklink.apps.requirements import APPS_PACKAGES
from weaklink.harness.base.exit_codes import EXIT_ERROR
from weaklink.harness.build.plan_loader import build_plans
from weaklink.harness.cli.main import main
from weaklink.harness.plan.overrides import PlanOverrides

pytestmark = pytest.mark.quick

SERVER = {"command": ["server", "{client}"]}
REQUESTS = {"read": {"get": "/{key}"}, "write": {"put": "/{key}", "json": "{value}"}}
STORE = {**SERVER, "client": {"http": REQUESTS}}
CORE_PLAN = {"system": STORE, "workload": "register"}


@pytest.fixture(autouse=True)
def remove_part_of_the_extra(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(sys.modules, "hpack", None)
    monkeypatch.setitem(sys.modules, "trustme", None)


def test_required_packages_are_those_of_the_extra() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    requirements = map(Requirement, project["optional-dependencies"]["apps"])
    assert set(APPS_PACKAGES) == {requirement.name for requirement in requirements}


@pytest.mark.parametrize(
    ("command", "keys"),
    [
        ("sweep", {}),
        ("run", {"nemesis": [{"fault": "http"}]}),
        ("fuzz", {"system": SERVER, "workload": {"operations": {"order": {"post": "/"}}}}),
        ("chaos", {"system": {"services": {"store": STORE, "mail": {"stub": "smtp"}}}}),
    ],
)
def test_application_needs_the_extra(
    command: str, keys: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> None:
    Path("shop.yaml").write_text(yaml.safe_dump(CORE_PLAN | keys))
    assert main([command, "shop.yaml"]) == EXIT_ERROR
    assert re.fullmatch(r".*weaklink\[apps\].* hpack trustme\n", capsys.readouterr().err)


def test_program_with_a_bundled_workload_needs_no_extra() -> None:
    Path("store.yaml").write_text(yaml.safe_dump(CORE_PLAN))
    assert build_plans(["store.yaml"], PlanOverrides())
