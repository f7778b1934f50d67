"""Clock and disk faults expose a seeded bug and unrecoverable log corruption."""

from __future__ import annotations

from tests.integration.plans.test_bundled_plans import STARTED
from tests.support.seeds import Seeds
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan


def has_violation(plan: str, seed: int, *settings: str) -> bool:
    """Run a bundled plan, and return whether any check is invalid."""
    loaded = load_plan(find_bundled_plan(plan), [*settings, f"seed={seed}"])
    outcome = run_plan(loaded, RunOptions(started=STARTED))
    return any(result.verdict == "invalid" for result in outcome.results.values())


def test_ack_before_fsync_is_detected_under_power_failures() -> None:
    bug = "system.bug=ack-before-fsync"
    assert sum(has_violation("disk-unsynced", seed, bug) for seed in range(1, 7)) >= 5


def test_corrupting_last_record_on_all_nodes_causes_violation() -> None:
    fault = (
        "nemesis=[{fault: corrupt, last: true, targets: all, at: 1s, duration: 300ms, every: 1s}]"
    )
    short = "time_limit=6s"
    assert sum(has_violation("disk-corrupt", seed, fault, short) for seed in range(1, 7)) >= 3


def test_clock_jump_within_lease_margin_causes_no_violation(seeds: Seeds) -> None:
    """A jump of a few milliseconds is within the lease's allowance for clock drift."""
    small_jump = ("nemesis.1.delta=-5ms", "nemesis.1.jitter=1ms", "expect={}")
    for seed in seeds(1):
        assert not has_violation("clock-raft-lease", seed, *small_jump)
