"""Tests of the third-party job queues and applications in apps/plans/services."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.paths import ROOT
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.lookup import list_plans_in

PLANS = list_plans_in(ROOT / "apps/plans/services")


@pytest.mark.live
@pytest.mark.real
@pytest.mark.parametrize("name", [path.stem for path in PLANS])
def test_third_party_app_has_expected_verdict(name: str, tmp_path: Path) -> None:
    program = name.rpartition("-")[0]
    if shutil.which(program) is None:
        texts = [path.read_text() for path in PLANS if path.stem.startswith(program)]
        install_hint = re.search(r"From (PyPI|npm): `.+?`", " ".join(" ".join(texts).split()))
        pytest.skip(f"{program} is not installed. {install_hint[0] if install_hint else ''}")
    assert (
        run_until_conclusive(
            load_plan(ROOT / f"apps/plans/services/{name}.yaml"), tmp_path
        ).exit_code
        == 0
    )


def test_third_party_plans_are_at_most_40_lines() -> None:
    lines = {path.stem: path.read_text().splitlines() for path in PLANS}
    assert max(map(len, lines.values())) <= 40
    assert max(len(line) for plan_lines in lines.values() for line in plan_lines) <= 100
