"""What faults of clocks and disks uncover: bugs planted where only they look, and what no log
survives."""

from __future__ import annotations

from tests.integration.plans.test_plans import STARTED
from tests.support.seeds import Seeds
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions


def is_accused(plan: str, seed: int, *settings: str) -> bool:
    """Whether a run of it finds something that is invalid."""
    made = load_plan(bundled_plan(plan), [*settings, f"seed={seed}"])
    outcome = run_plan(made, RunOptions(started=STARTED))
    return any(judged.verdict == "invalid" for judged in outcome.results.values())


def test_node_that_answers_before_the_disk_has_it_is_found_by_power_cuts() -> None:
    bug = "system.bug=ack-before-fsync"
    assert sum(is_accused("disk-unsynced", seed, bug) for seed in range(1, 7)) >= 5


def test_no_log_survives_that_its_last_record_is_damaged_on_all_nodes() -> None:
    fault = (
        "nemesis=[{fault: corrupt, last: true, targets: all, at: 1s, duration: 300ms, every: 1s}]"
    )
    short = "time_limit=6s"
    assert sum(is_accused("disk-corrupt", seed, fault, short) for seed in range(1, 7)) >= 3


def test_clock_that_jumps_by_less_than_a_lease_allows_for_is_never_seen(seeds: Seeds) -> None:
    """A jump of a few ms is within what a lease leaves for clocks of other speeds."""
    small = ("nemesis.1.delta=-5ms", "nemesis.1.jitter=1ms", "expect={}")
    for seed in seeds(1):
        assert not is_accused("clock-raft-lease", seed, *small)
