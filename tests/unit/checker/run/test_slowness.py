"""A live system that is only slow never fails the service check, and one that hangs does."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.fakes.queueing_server import QueueingServer, make_plan, run_against
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.op import Op, fail, ok


def judge(server: QueueingServer, **keys: Any) -> tuple[str, list[str]]:
    history = run_against(server, make_plan(**{"time_limit": "2s", "rate": 50} | keys))
    result = AvailabilityChecker().check(history, UnlimitedBudget())
    return result.verdict, [finding.code for finding in result.findings]


@pytest.mark.parametrize("timeout", ["", "1s"])
def test_system_that_has_become_slower_than_its_timeout_has_recovered(timeout: str) -> None:
    server = QueueingServer(lambda now: 2 * SECOND if now > 2 * SECOND else MS, workers=100)
    assert judge(server, timeout=timeout) == ("valid", [])


@pytest.mark.parametrize(("slowest", "passes"), [(8 * SECOND, True), (3600 * SECOND, False)])
def test_system_whose_latency_varies_has_recovered_unless_requests_hang(
    slowest: int, passes: bool, seeds: Any
) -> None:
    for seed in seeds(3):
        rng = random.Random(seed)

        def choose_time(now: int, rng: random.Random = rng) -> int:
            return slowest if now > 2 * SECOND and rng.random() < 0.3 else MS

        verdict, _ = judge(QueueingServer(choose_time, workers=1000))
        assert (verdict == "valid") == passes


@pytest.mark.parametrize(
    ("timeout", "result"), [("", ("valid", [])), ("1s", ("unknown", ["baseline-failed"]))]
)
def test_baseline_waits_for_a_slow_system_unless_the_plan_has_a_timeout(
    timeout: str, result: tuple[str, list[str]]
) -> None:
    assert judge(QueueingServer(lambda now: 1500 * MS, workers=100), timeout=timeout) == result


@pytest.mark.parametrize("time_limit", ["1s", "3s", "4s", "5s", "10s"])
def test_backlog_of_the_tests_own_load_is_never_a_failure(time_limit: str) -> None:
    server = QueueingServer(lambda now: 250 * MS)
    result = judge(server, concurrency=50, time_limit=time_limit)
    assert result in [("valid", []), ("unknown", ["cluster-overloaded"])]


@pytest.mark.parametrize(
    ("cpu_shares", "result"),
    [
        ((0, 0.1), ("invalid", ["service-stopped"])),
        ((0.4, 5), ("invalid", ["service-stopped"])),
        ((0.05, 0.9), ("unknown", ["machine-saturated"])),
    ],
    ids=["asleep", "spinning", "starved"],
)
def test_hang_fails_unless_the_nodes_had_no_cpu(
    cpu_shares: tuple[float, float], result: tuple[str, list[str]]
) -> None:
    server = QueueingServer(lambda now: 15 * MS, hangs_at=3, cpu_shares=cpu_shares)
    assert judge(server, time_limit="10s") == result


def test_long_check_of_a_slow_system_survives_a_brief_error_near_its_end() -> None:
    keys = {"workload": {"name": "register", "writes_per_key": 1}, "time_limit": "150s", "rate": 1}
    end = run_against(QueueingServer(lambda now: 250 * MS), make_plan(**keys)).end_time
    server = QueueingServer(lambda now: 250 * MS)
    server.is_down = lambda now: end - 2 * SECOND < now < end - SECOND
    assert judge(server, **keys) == ("valid", [])


@pytest.mark.parametrize(
    ("hangs_old_keys", "result"),
    [(True, ("invalid", ["service-stopped"])), (False, ("unknown", ["baseline-failed"]))],
)
def test_hang_in_the_baseline_fails_unless_it_only_affects_new_keys(
    hangs_old_keys: bool, result: tuple[str, list[str]]
) -> None:
    class HangingServer(QueueingServer):
        has_hung = False

        def accept(self, op: Any, now: int, *, is_paused: bool) -> tuple[float, Any]:
            is_new_key = op.key != 1
            self.has_hung |= is_new_key and hangs_old_keys
            if is_new_key or self.has_hung:
                return float("inf"), op
            return super().accept(op, now, is_paused=is_paused)

    assert judge(HangingServer()) == result


@pytest.mark.parametrize(
    ("cpu_shares", "code"),
    [
        ((0.02, 0.01), "service-stopped"),
        ((0.6, 0.3), "service-stopped"),
        ((0.05, 0.2), "machine-saturated"),
    ],
    ids=["idle", "spinning", "delayed"],
)
def test_system_that_serves_now_and_then_fails_unless_its_nodes_were_delayed(
    cpu_shares: tuple[float, float], code: str
) -> None:
    class FlappingServer(QueueingServer):
        def accept(self, op: Any, now: int, *, is_paused: bool) -> tuple[float, Any]:
            is_served = now < 2 * SECOND or (8 * SECOND < now < 10 * SECOND and self.budget > 0)
            self.budget -= is_served and now > 2 * SECOND
            return super().accept(op, now, is_paused=False) if is_served else (float("inf"), op)

    server = FlappingServer(cpu_shares=cpu_shares)
    server.budget = 12
    assert judge(server)[1] == [code]


@pytest.mark.parametrize(
    ("says_busy", "result"),
    [(True, ("invalid", ["service-stopped"])), (False, ("unknown", ["recovery-not-observed"]))],
)
def test_lock_that_stops_answering_fails_unless_it_may_queue_abandoned_acquires(
    says_busy: bool, result: tuple[str, list[str]]
) -> None:
    class LockServer(QueueingServer):
        def accept(self, op: Op, now: int, *, is_paused: bool) -> tuple[float, Op]:
            if now > 2 * SECOND:
                return float("inf"), op
            is_busy = says_busy and op.f == "acquire" and now > SECOND
            return now + MS, fail(op, "busy") if is_busy else ok(op)

    client = {"http": {"acquire": {"post": "/lock"}, "release": {"post": "/unlock"}}}
    system = {"command": ["true", "{client}"], "client": client}
    workload = {"name": "lock", "lease": "4s"}
    assert judge(LockServer(), system=system, workload=workload, time_limit="3s") == result
