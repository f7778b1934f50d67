"""`weaklink doubt` says which lies a plan missed, and what helps."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_USAGE, EXIT_WRONG
from weaklink.harness.cli.main import main

PLAN = """\
system: raft
workload: {{name: load, read_ratio: {reads}}}
nemesis: [{{fault: kill, targets: {targets}, at: 2s, duration: 1s}}]
thresholds: {{min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0}}
time_limit: 5s
rate: 60
"""


def doubted(folder: Path, **words: object) -> int:
    plan = folder / "some.yaml"
    plan.write_text(PLAN.format(**words))
    return main(["doubt", str(plan), "--seeds", "2", "--jobs", "1", "--results", str(folder)])


def test_plan_that_looks_notices_every_lie(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert doubted(tmp_path, reads=0.5, targets="all") == EXIT_OK
    said = capsys.readouterr().out
    assert said.count("  noticed") == 4 and "half of a transaction is shown       not" in said
    assert list(tmp_path.iterdir()) == [tmp_path / "some.yaml"]  # nothing is kept


def test_plan_that_does_not_look_is_told_what_helps(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert doubted(tmp_path, reads=0, targets="one") == EXIT_WRONG
    said = capsys.readouterr().out
    assert "dropped  MISSED" in said and "write `read_ratio: 0.5` under `workload`: then 2" in said
    assert "its data   MISSED" in said and "{fault: kill, targets: all, interval: 4s}" in said


def test_plan_that_expects_something_wrong_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = tmp_path / "wrong.yaml"
    plan.write_text("system: toy\nworkload: register\nexpect: {linearizable: invalid}\n")
    assert main(["doubt", str(plan)]) == EXIT_USAGE
    assert "it expects linearizable to be invalid" in capsys.readouterr().err
