"""The plans that once exposed a defect of a bundled system still pass."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.paths import ROOT
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

PLANS = sorted((ROOT / "tests/data/regressions").glob("*.yaml"))


@pytest.mark.parametrize("path", PLANS, ids=[path.stem for path in PLANS])
def test_plan_passes(path: Path) -> None:
    result = run_plan(load_plan(path), RunOptions(findings_only=True))
    assert result.exit_code == 0, result.summary
