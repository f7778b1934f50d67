"""Tests of finding all plans of a system."""

from __future__ import annotations

import shutil
from pathlib import Path

from weaklink.harness.plan.lookup import BUNDLED_PLANS_DIR, find_plans_for_system


def test_copy_of_a_bundled_plan_replaces_it(tmp_path: Path) -> None:
    shutil.copytree(BUNDLED_PLANS_DIR / "craq", tmp_path / "craq")
    bundled = find_plans_for_system("craq", [BUNDLED_PLANS_DIR])
    found = find_plans_for_system("craq", [tmp_path, BUNDLED_PLANS_DIR])
    assert sorted(path.name for path in found) == sorted(path.name for path in bundled)
    assert tmp_path / "craq/craq-kill-tail.yaml" in found
