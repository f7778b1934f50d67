"""Follow apps/docs/tutorials/sweep-your-application.md, with only a few of its cases."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK

EXAMPLE = ROOT / "apps/docs/examples/checkout"
TUTORIAL = (ROOT / "apps/docs/tutorials/sweep-your-application.md").read_text()
FEW_CASES = (
    "--step charges --step analytics --effect lose-reply --effect read-only "
    "--set settle=2s --set recovery_time=15s --jobs 2"
)


@pytest.mark.parametrize("plan", ["shop.yaml", "containers.yaml"])
def test_tutorial_shows_the_plans_of_the_example(plan: str) -> None:
    assert (EXAMPLE / plan).read_text() in TUTORIAL


@pytest.mark.real
@pytest.mark.timeout(1800)
@pytest.mark.needs("system: postgres")
def test_sweep_passes_after_fixing_one_finding_and_accepting_the_other(tmp_path: Path) -> None:
    def run(command: str) -> tuple[int, list[str]]:
        result = subprocess.run(
            command.replace(" -- ", f" {FEW_CASES} -- "),
            shell=True,
            cwd=tmp_path,
            env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
            stdout=subprocess.PIPE,
            text=True,
        )
        sys.stdout.write(result.stdout)
        return result.returncode, re.findall(r"(?m)^(DOUBLED|LOST) ", result.stdout)

    shutil.copytree(EXAMPLE, tmp_path, dirs_exist_ok=True)
    sweep, regression_test, accept, in_ci = re.findall(r"(?m)^weaklink \w+ shop.yaml.*", TUTORIAL)
    assert run(sweep.replace("--fail-fast", "")) == (EXIT_FAILED, ["DOUBLED", "LOST"])

    shop = tmp_path / "shop.py"
    headers = re.compile(r"headers = .*")
    shop.write_text(headers.sub(headers.findall(TUTORIAL)[0], shop.read_text()))
    assert run(regression_test) == (EXIT_FAILED, ["LOST"])
    assert run(accept)[0] == EXIT_OK
    assert run(in_ci)[0] == EXIT_OK
