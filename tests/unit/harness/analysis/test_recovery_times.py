"""Failover and restart times, compared with a search through every moment."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from tests.support.seeds import Seeds
from weaklink.harness.analysis.recovery_times import RecoveryTimes, measure_recovery_times
from weaklink.harness.history.history import History
from weaklink.harness.history.op import NEMESIS, Op
from weaklink.nemesis.recorded.intervals import find_fault_intervals

END = 120
OPERATIONS = {
    "kill": ("kill", "start"),
    "partition": ("start-partition", "stop-partition"),
    "packet": ("start-packet", "stop-packet"),
}


class Request(NamedTuple):
    f: str
    start: int
    end: int
    outcome: str = "ok"


class Fault(NamedTuple):
    kind: str
    target: str
    injecting: int
    injected: int
    healing: int
    healed: int


def measure(requests: Sequence[Request], faults: Sequence[Fault]) -> RecoveryTimes:
    ops = []
    for process, request in enumerate(requests):
        ops.append(Op(0, request.start, process, "invoke", request.f))
        ops.append(Op(0, request.end, process, request.outcome, request.f))
    for number, fault in enumerate(faults):
        start, stop = OPERATIONS[fault.kind]
        value = {"package": f"{fault.kind} {number}", "targets": fault.target}
        report = {**value, "targets": ["n1"], "fault": fault.kind}
        ops += [
            Op(0, fault.injecting, NEMESIS, "info", start, value),
            Op(0, fault.injected, NEMESIS, "info", start, {**report, "state": "installed"}),
            Op(0, fault.healing, NEMESIS, "info", stop, value),
            Op(0, fault.healed, NEMESIS, "info", stop, {**report, "state": "healed"}),
        ]
    ops.sort(key=lambda op: op.time)
    history = History([replace(op, index=index) for index, op in enumerate(ops)])
    return measure_recovery_times(history, find_fault_intervals(history))


def wait_for_service(
    requests: Sequence[Request], others: Sequence[Fault], start: int, ready: int, deadline: int
) -> list[int]:
    """Let time pass from `start`. Return the time taken, unless another fault interferes."""
    successes = [request for request in requests if request.outcome == "ok"]
    counts = Counter(request.f for request in successes)
    missing = {f for f, count in counts.items() if 10 * count >= len(successes)}
    for now in range(start, deadline + 1):
        missing -= {done.f for done in successes if done.end == now and done.start >= ready}
        if not missing:
            return [now - start]
        if any(other.injecting <= now < other.healed for other in others):
            break
    return []


@pytest.mark.slow
def test_times_match_their_definition(seeds: Seeds) -> None:
    for seed in seeds(200):
        rng = Random(seed)
        requests = []
        for start in rng.choices(range(100), k=70):
            f = rng.choices(("read", "write", "cas"), (6, 4, 1))[0]
            outcome = rng.choice(("ok", "ok", "fail", "info"))
            requests.append(Request(f, start, start + rng.randint(1, 9), outcome))
        faults = []
        for start in rng.sample(range(70), 3):
            times = sorted(rng.sample(range(start, start + 40), 4))
            target = rng.choice(("leader", "db.leader", "one"))
            faults.append(Fault(rng.choice(list(OPERATIONS)), target, *times))

        failovers = []
        restarts = []
        for fault in faults:
            others = [other for other in faults if other is not fault and other.kind != "packet"]
            if fault.kind != "packet" and fault.target != "one":
                start = fault.injected
                failovers += wait_for_service(requests, others, start, start, fault.healing)
            if fault.kind == "kill":
                restarts += wait_for_service(requests, others, fault.healing, fault.healed, END)
        commands = sorted(fault.healed - fault.healing for fault in faults if fault.kind == "kill")
        if commands and not restarts:
            restarts = [commands[(len(commands) - 1) // 2]]

        measured = measure(requests, faults)
        assert sorted(measured.failovers) == sorted(failovers)
        assert sorted(measured.restarts) == sorted(restarts)


def test_reads_and_late_replies_do_not_end_a_failover() -> None:
    requests = [Request("write", 8, 11), Request("read", 12, 13), Request("write", 20, 25)]
    assert measure(requests, [Fault("partition", "leader", 9, 10, 40, 41)]).failovers == (15,)


def test_system_without_failover_has_only_a_restart_time() -> None:
    measured = measure([Request("write", 46, 47)], [Fault("kill", "leader", 9, 10, 40, 45)])
    assert measured == RecoveryTimes(restarts=(7,))


def test_start_that_outlasts_the_next_fault_still_sets_the_pace() -> None:
    faults = [Fault("kill", "one", 1, 2, 3, 16), Fault("partition", "one", 5, 6, 7, 8)]
    assert measure([Request("write", 46, 47)], faults).restarts == (13,)
