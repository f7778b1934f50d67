"""`weaklink mutate` reports the mutations that survive a plan, and suggests improvements."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_USAGE
from weaklink.harness.cli.main import main

PLAN = """\
system: raft
workload: {{name: load, read_ratio: {reads}}}
nemesis: [{{fault: kill, targets: {targets}, at: 2s, duration: 1s}}]
thresholds: {{min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0}}
time_limit: 5s
rate: 60
"""


def run_mutate(directory: Path, **fields: object) -> int:
    plan = directory / "some.yaml"
    plan.write_text(PLAN.format(**fields))
    return main(
        [
            "mutate",
            str(plan),
            "--runs-per-mutation",
            "2",
            "--jobs",
            "1",
            "--results-dir",
            str(directory),
        ]
    )


def test_thorough_plan_detects_every_mutation(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_mutate(tmp_path, reads=0.5, targets="all") == EXIT_OK
    output = capsys.readouterr().out
    assert output.count("  detected") == 4 and "a read sees half a transaction       not" in output
    assert list(tmp_path.iterdir()) == [tmp_path / "some.yaml"]  # No runs are saved.


def test_weak_plan_gets_suggestions_for_surviving_mutations(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_mutate(tmp_path, reads=0, targets="one") == EXIT_FAILED
    output = capsys.readouterr().out
    assert (
        "dropped  SURVIVED" in output
        and "write `read_ratio: 0.5` under `workload`: with that change" in output
        and "the anomaly is detected in 2 of 2 runs" in output
    )
    assert "its data     SURVIVED" in output
    assert "{fault: kill, targets: all, interval: 4s}" in output


def test_plan_that_expects_a_violation_is_rejected(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = tmp_path / "wrong.yaml"
    plan.write_text("system: toy\nworkload: register\nexpect: {linearizable: invalid}\n")
    assert main(["mutate", str(plan)]) == EXIT_USAGE
    assert "this one expects linearizable to be invalid" in capsys.readouterr().err
