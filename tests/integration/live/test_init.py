"""`weaklink new` on programs of others, with nothing but the command that starts them."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest
import yaml

from weaklink.harness.cli.main import main

TRIES = yaml.safe_load(Path(__file__).with_name("init_programs.yaml").read_text())

pytestmark = [pytest.mark.live, pytest.mark.real]


@pytest.mark.parametrize("given", TRIES, ids=lambda given: given["command"].split()[0])
def test_a_command_alone_ends_in_a_verdict_or_in_a_next_step(
    given: dict[str, str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    program, *words = given["command"].split()
    if shutil.which(program) is None:
        pytest.skip(given["install"])
    monkeypatch.chdir(tmp_path)
    main(["new", program, *words])
    said = capsys.readouterr()
    assert re.search(given["says"], said.out + said.err), said
