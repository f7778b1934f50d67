"""Old names of the options of faults, workloads and bundled systems still load, with a warning."""

from __future__ import annotations

import pytest
import yaml

from weaklink.harness.base.errors import PlanDeprecationWarning
from weaklink.harness.runner.build import load_plan


def assert_equivalent(base: str, old: str, new: str) -> None:
    with pytest.warns(PlanDeprecationWarning):
        translated = load_plan(yaml.safe_load(f"{{{base}, {old}}}"))
    assert translated == load_plan(yaml.safe_load(f"{{{base}, {new}}}"))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("member", "membership"),
        ("{fault: move, at: 1s, for: 2s}", "{fault: move-shards, at: 1s, duration: 2s}"),
        (
            "{fault: pause, when: head, after: 1ms, from: 2s, for: 1s}",
            "{fault: pause, trigger: head, trigger_delay: 1ms, not_before: 2s, duration: 1s}",
        ),
        (
            "{fault: kill, trigger: head, duration: 1, targets: [[that-node], expendable]}",
            "{fault: kill, trigger: head, duration: 1, targets: [[trigger-node], quorum-safe]}",
        ),
        (
            "{fault: restart, each: 2s, grace: 3s}",
            "{fault: restart, node_interval: 2s, grace_period: 3s}",
        ),
        (
            "{fault: slow, duplicate: 1, late: 2s}",
            "{fault: slow, duplicate: 1, duplicate_delay: 2s}",
        ),
        ("{fault: kill, wipe: on, announced: off}", "{fault: kill, wipe: on, silent_wipe: on}"),
        ("{fault: corrupt, announced: true}", "{fault: corrupt, silent_wipe: false}"),
        ("{fault: bump-clock, by: -2s}", "{fault: bump-clock, delta: -2s}"),
    ],
)
def test_old_fault_options_are_translated(old: str, new: str) -> None:
    base = "system: {name: craq, chains: 2}, nodes: 4, workload: kv"
    assert_equivalent(base, f"nemesis: {old}", f"nemesis: {new}")


def test_run_fault_is_translated_to_exec() -> None:
    assert_equivalent(
        "system: redis, driver: live, nodes: 1, workload: register",
        "nemesis: {fault: run, command: [ls], limit: 5s}",
        "nemesis: {fault: exec, command: [ls], timeout: 5s}",
    )
