"""Tests of `weaklink init` on third-party programs, given only their start commands."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest
import yaml

from weaklink.harness.cli.main import main

PROGRAM_CASES = yaml.safe_load(Path(__file__).with_name("init_programs.yaml").read_text())

pytestmark = [pytest.mark.live, pytest.mark.real]


@pytest.mark.parametrize("case", PROGRAM_CASES, ids=lambda case: case["command"].split()[0])
def test_init_from_command_gives_verdict_or_next_step(
    case: dict[str, str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    program, *args = case["command"].split()
    if shutil.which(program) is None:
        pytest.skip(case["install"])
    monkeypatch.chdir(tmp_path)
    main(["init", program, *args])
    output = capsys.readouterr()
    assert re.search(case["says"], output.out + output.err), output
