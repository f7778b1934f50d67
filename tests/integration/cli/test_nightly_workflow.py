"""The nightly workflow names every plan for the bundled systems, and no other."""

from __future__ import annotations

import shlex
from itertools import takewhile

import pytest
import yaml

from tests.support.paths import ROOT
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.runner import plan_loader
from weaklink.systems import REGISTRY

pytestmark = pytest.mark.quick


def test_nightly_chaos_command_runs_all_plans_for_bundled_systems() -> None:
    workflow = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())
    _, command, *arguments = shlex.split(workflow["env"]["CHAOS"])
    names = takewhile(lambda argument: not argument.startswith("--"), arguments)
    selected = [path for name in names for path in plan_loader.find_plan_files(str(ROOT / name))]
    plans = plan_loader.list_plans_recursively(ROOT / "plans")
    expected = [path for path in plans if read_plan(path).system.name in REGISTRY]
    assert command == "chaos" and expected
    assert sorted(selected) == sorted(expected)
