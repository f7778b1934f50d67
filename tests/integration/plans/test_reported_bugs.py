"""Each seeded bug from a public report has a witness, which fails only with the bug and faults."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.bugs import craq_reported, raft_reported, zookeeper_reported
from bench.bugs.inject import INVARIANTS
from bench.bugs.search import disable_invariants
from tests.support.paths import ROOT
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.seeded_bugs import without_bug
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

VARIANTS = craq_reported.VARIANTS | raft_reported.VARIANTS | zookeeper_reported.VARIANTS
WITNESSES = sorted((ROOT / "tests/data/reported_bugs").glob("*/*.yaml"))
OPTIONS = RunOptions(findings_only=True)


def test_every_bug_has_one_witness() -> None:
    assert sorted(path.stem for path in WITNESSES) == sorted(VARIANTS)


@pytest.mark.slow
@pytest.mark.parametrize("path", WITNESSES, ids=[path.stem for path in WITNESSES])
class TestWitness:
    def test_fails_with_bug(self, path: Path) -> None:
        plan = load_plan(path)
        assert plan.system.options["bug"] == path.stem
        check = VARIANTS[path.stem].detected_by
        result = run_plan(plan if check == INVARIANTS else disable_invariants(plan), OPTIONS)
        assert result.results[check].verdict == "invalid", result.summary

    def test_passes_without_bug(self, path: Path) -> None:
        plan = load_plan(path)
        result = run_plan(replace(plan, system=without_bug(plan.system)), OPTIONS)
        assert result.exit_code == 0, result.summary

    def test_passes_without_faults(self, path: Path) -> None:
        result = run_plan(disable_invariants(load_plan(path, ["nemesis=[]"])), OPTIONS)
        assert result.exit_code == 0, result.summary
