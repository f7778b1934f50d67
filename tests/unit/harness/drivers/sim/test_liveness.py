"""The `liveness` check, on a system whose stalls are scripted."""

from __future__ import annotations

from collections import Counter
from itertools import pairwise
from random import Random
from typing import Any

import pytest

from tests.support.seeds import Seeds
from weaklink.checker.interface import CheckResult
from weaklink.harness.build.build import assemble_test, load_plan
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

SECONDS = 10
# Each fault, and whether two of the three nodes must make progress during it.
FAULTS: list[tuple[dict[str, Any], bool]] = [
    ({"fault": "kill", "targets": "n1"}, True),
    ({"fault": "pause", "targets": "n2"}, True),
    ({"fault": "partition", "targets": "n3", "direction": "inbound"}, True),
    ({"fault": "packet", "targets": "all", "duplicate": 1, "delay": "1ms"}, True),
    ({"fault": "kill", "targets": "majority"}, False),
    ({"fault": "pause", "targets": "all"}, False),
    ({"fault": "partition", "groups": ["n1", "n2", "n3"]}, False),
    ({"fault": "partition", "links": [["clients", "n1"]]}, False),
    ({"fault": "packet", "targets": "n1", "loss": 0.1}, False),
    ({"fault": "packet", "targets": "n1", "delay": "20ms"}, False),
    ({"fault": "slow-disk", "targets": "n1"}, False),
]


def check_liveness(options: dict[str, str], **changes: Any) -> CheckResult | None:
    # Each node gets a write and a read every 200 ms.
    ops = [
        {"at": f"{time + offset}ms", "client": client, "f": f, "key": 1}
        for time in range(10, SECONDS * 1000, 200)
        for offset, f in ((0, "write"), (100, "read"))
        for client in range(3)
    ]
    settings = {
        "system": {"name": "tests.support.fakes.stalling_system:StallingSystem", **options},
        "workload": {"name": "register", "keys": 1},
        "nodes": 3,
        "concurrency": 3,
        "time_limit": f"{SECONDS}s",
        "ops": [op | {"value": 1} if op["f"] == "write" else op for op in ops],
    }
    test = assemble_test(load_plan(settings | changes))
    interpreter = Interpreter(test.generator, 3, lambda op: None)
    return test.driver.drive(test.driver_config, interpreter, lambda status: None).liveness


@pytest.mark.slow
def test_stall_fails_exactly_if_it_outlasts_the_limit_in_one_healthy_period(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(2 * len(FAULTS)):
        rng = Random(seed)
        fault, requires_progress = FAULTS[seed % len(FAULTS)]
        fault_start = rng.randint(0, 4)
        fault_end = rng.randint(5, SECONDS - 1)
        stall = range(rng.randint(0, 4), rng.randint(5, SECONDS))
        before, during, after = pairwise((0, fault_start, fault_end, SECONDS))
        healthy = [before, during, after] if requires_progress else [before, after]
        longest = max(len(set(range(*period)).intersection(stall)) for period in healthy)

        result = check_liveness(
            {"start": f"{stall.start}s", "end": f"{stall.stop}s"},
            nemesis=[fault | {"at": f"{fault_start}s", "until": f"{fault_end}s"}],
        )

        assert result is not None
        codes = [finding.code for finding in result.findings]
        assert codes == (["cluster-stalled"] if longest >= 3 else [])
        verdicts[result.verdict] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) >= 5


@pytest.mark.parametrize(("catch_up", "codes"), [("2s", []), ("9s", ["member-not-back"])])
def test_run_waits_for_a_restarted_member_up_to_the_limit(catch_up: str, codes: list[str]) -> None:
    nemesis = [{"fault": "kill", "targets": "n2", "at": "1s"}]
    result = check_liveness({"catch_up": catch_up}, nemesis=nemesis, recovery_time="1ms")
    assert result is not None
    assert [finding.code for finding in result.findings] == codes
    assert all(finding.details["nodes"] == ["n2"] for finding in result.findings)


@pytest.mark.parametrize(
    "changes",
    [
        {"driver_options": {"latency": "6ms"}},
        {"nemesis": [{"fault": "kill", "silent_wipe": True, "at": "1s", "duration": "1s"}]},
    ],
)
def test_check_does_not_apply_outside_the_systems_limits(changes: dict[str, Any]) -> None:
    assert check_liveness({"end": "10s"}, **changes) is None


AMPLE_CAPACITIES = [
    {"driver_options": {"bandwidth": "1Gbit"}},
    {"driver_options": {"link_bandwidth": "1Gbit"}},
    {"service_times": {"default": "10us"}},
]
# Queues could exceed the rule's `max_delay`, but clients are still served in time.
SCARCE_CAPACITIES = [
    {"driver_options": {"bandwidth": "40kbit"}},
    {"driver_options": {"link_bandwidth": "40kbit"}},
    {"service_times": {"default": "10ms"}},
]


def list_codes(options: dict[str, str], **changes: Any) -> tuple[str, list[str]]:
    result = check_liveness(options, **changes)
    assert result is not None
    return result.verdict, [finding.code for finding in result.findings]


@pytest.mark.parametrize("capacity", AMPLE_CAPACITIES + SCARCE_CAPACITIES, ids=str)
def test_system_that_makes_progress_is_valid_with_any_capacity(capacity: dict[str, Any]) -> None:
    assert list_codes({}, **capacity) == ("valid", [])


@pytest.mark.parametrize("capacity", AMPLE_CAPACITIES, ids=str)
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_ample_capacity_does_not_excuse_a_stall(capacity: dict[str, Any], fault: str) -> None:
    nemesis = [{"fault": fault, "targets": "n1", "at": "1s", "duration": "8s"}]
    verdict = list_codes({"end": "10s"}, nemesis=nemesis, **capacity)
    assert verdict == ("invalid", ["cluster-stalled"])


@pytest.mark.parametrize("capacity", SCARCE_CAPACITIES, ids=str)
def test_stall_during_a_backlog_is_unknown(capacity: dict[str, Any]) -> None:
    assert list_codes({"end": "10s"}, **capacity) == ("unknown", ["cluster-overloaded"])


@pytest.mark.parametrize("capacity", SCARCE_CAPACITIES, ids=str)
def test_backlog_that_has_ended_excuses_no_member(capacity: dict[str, Any]) -> None:
    assert list_codes({"catch_up": "60s"}, **capacity) == ("invalid", ["member-not-back"])


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_node_that_is_stopped_during_its_work_is_not_busy(fault: str) -> None:
    nemesis = [{"fault": fault, "targets": "n1", "at": "1012ms", "duration": "8s"}]
    ops = [{"at": "1010ms", "client": 0, "f": "read", "key": 1}]
    write = {"client": 1, "f": "write", "key": 1, "value": 1}
    ops += [write | {"at": f"{time}ms"} for time in range(2000, 8000, 200)]
    service_times = {"default": "10us", "nodes": {"n1": 2000}}
    verdict = list_codes({"end": "10s"}, nemesis=nemesis, ops=ops, service_times=service_times)
    assert verdict == ("invalid", ["cluster-stalled"])


def test_plan_that_expects_the_check_is_unknown_without_it() -> None:
    settings = {"system": "toy", "nodes": 1, "workload": "register", "time_limit": "2s"}
    assert run_plan(load_plan(settings), RunOptions()).exit_code == 0
    plan = load_plan(settings | {"expect": {"liveness": "valid"}})
    assert run_plan(plan, RunOptions()).exit_code == 2
