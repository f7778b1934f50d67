"""A follow-up fault is coordinated with a recurring first fault."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, parse_duration
from weaklink.harness.fuzz.fault_schedules import FaultSampler
from weaklink.harness.runner.build import is_runnable, load_plan


@pytest.mark.parametrize("system", ["raft", "zookeeper", "craq"])
def test_second_fault_is_triggered_or_overlaps_or_holds_messages(system: str) -> None:
    plan, kinds = load_plan({"system": system, "workload": "register"}), set()
    for seed in range(20):
        faults = FaultSampler(plan, [plan], Random(seed)).sample_follow_up()
        assert is_runnable(replace(plan, nemesis=tuple(faults))), faults
        first, second = faults[0].options, faults[1].options
        if "trigger" in second:
            kinds.add("event")
            continue
        assert second["every"] == first["every"]
        start, length = parse_duration(first["at"]), parse_duration(first["duration"])
        if "duplicate" in second:
            kinds.add("held")
            assert parse_duration(second["at"]) < start
            assert parse_duration(second["duplicate_delay"]) > length
        else:
            kinds.add("return")
            assert start - MS <= parse_duration(second["at"]) < start + length
    assert kinds == {"event", "held", "return"}
