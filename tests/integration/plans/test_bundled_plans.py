"""Every bundled plan gives its expected verdicts in the simulator."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.paths import ROOT, bundled_system_plans
from tests.support.seeds import Seeds
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.harness.base.errors import IS_DEFINITE_FAILURE
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan

PLANS = bundled_system_plans()
# Covers each system and kind of fault. `make real` and the nightly workflow run all plans.
SLOW_SUITE_PLANS = set(
    """
    toy-split-brain chain-storm craq-storm craq-member craq-lost-disk shard-storm raft-storm
    raft-member raft-snapshot zookeeper-moves zookeeper-multi zookeeper-sync-reads clock-raft-lease
    disk-unsynced
    """.split()
)
QUICK_PLANS = {"toy-split-brain", "chain-storm", "craq-storm", "raft-storm", "zookeeper-sync-reads"}
TOO_LITTLE_OBSERVED = "too little observed"
STARTED = datetime(2026, 1, 1, tzinfo=UTC)


def to_marked_param(path: Path) -> object:
    if path.stem in QUICK_PLANS:
        return pytest.param(path, id=path.stem, marks=pytest.mark.quick)
    return pytest.param(
        path, id=path.stem, marks=() if path.stem in SLOW_SUITE_PLANS else NIGHT_ONLY
    )


@pytest.mark.parametrize("path", [to_marked_param(path) for path in PLANS])
def test_plan_gives_its_expected_verdicts(path: Path, seeds: Seeds) -> None:
    for seed in seeds([1]):
        plan = replace(load_plan(path), seed=seed, driver=DriverMode.SIM)
        outcome = run_plan(plan, RunOptions(started=STARTED))
        unexpected = {name: result for name, result in outcome.results.items() if result.exit_code}
        # With other seeds, a run may observe too little for a verdict, or a fault may have no
        # target.
        if seed != 1:
            tolerated_causes = (TOO_LITTLE_OBSERVED, "never applied")
            unexpected = {
                name: result
                for name, result in unexpected.items()
                if not any(cause in (result.message or "") for cause in tolerated_causes)
            }
        assert not unexpected


@pytest.mark.parametrize("name", ["raft-partition", "zookeeper-kill-all", "craq-packet"])
def test_every_error_code_is_registered_with_matching_definiteness(
    name: str, tmp_path: Path
) -> None:
    plan = load_plan(find_bundled_plan(name), ["time_limit=10s", "rate=50"])
    outcome = run_plan(
        plan, RunOptions(results_dir=tmp_path, started=STARTED, retention=Retention.HISTORIES)
    )
    assert outcome.directory is not None
    completions = [c.completion for c in load_run(outcome.directory).history.calls if c.completion]
    unsuccessful = [op for op in completions if op.type in ("fail", "info")]
    assert unsuccessful
    for op in unsuccessful:
        code = op.error if isinstance(op.error, str) else op.error[0]
        assert IS_DEFINITE_FAILURE[code] == (op.type == "fail") or op.f == "read", op


def test_system_that_rejects_everything_is_unknown_not_valid() -> None:
    plan = load_plan(ROOT / "plans/demo/toy-split-brain.yaml", ["system.bug=refuse-all"])
    outcome = run_plan(plan, RunOptions(started=STARTED))
    assert outcome.results["linearizable"].verdict == "unknown"
    assert TOO_LITTLE_OBSERVED in (outcome.results["linearizable"].message or "")
    assert outcome.exit_code == 2


@pytest.mark.parametrize("schedule", [{"interval": "60s"}, {"at": "30s", "duration": "1s"}])
def test_fault_scheduled_after_the_end_makes_the_run_unknown(
    schedule: dict[str, str],
) -> None:
    plan = load_plan(ROOT / "plans/craq/craq-kill-tail.yaml", ["time_limit=5s"])
    late = ComponentSpec("kill", {"targets": "tail", **schedule})
    outcome = run_plan(replace(plan, nemesis=(late,)), RunOptions(started=STARTED))
    assert outcome.results["faults-applied"].message == (
        "the run ended before the first `kill` fault"
    )
    assert outcome.exit_code == 2


@pytest.mark.parametrize(
    ("schedule", "reason"),
    [
        ({"trigger": "member-added"}, "its trigger `member-added` never matched"),
        (
            {"trigger": "head", "not_before": "500ms"},
            "its trigger `head` never matched after 500 ms",
        ),
        ({"follows": "long.end"}, "`long.end`, which it follows, never happened"),
    ],
)
def test_fault_whose_event_never_occurs_is_not_reported_as_late(
    schedule: dict[str, str], reason: str
) -> None:
    plan = load_plan(ROOT / "plans/craq/craq-kill-tail.yaml", ["time_limit=1s"])
    faults = (
        ComponentSpec("packet", {"at": "100ms", "delay": "1ms", "label": "long"}),
        ComponentSpec("kill", {"targets": "tail", "duration": "1s", **schedule}),
    )
    outcome = run_plan(replace(plan, nemesis=faults), RunOptions(started=STARTED))
    [finding] = outcome.results["faults-applied"].findings
    assert finding.message == f"the `kill` fault did not start, because {reason}"
    assert "at: 1s" not in finding.remedy
    assert outcome.exit_code == 2
