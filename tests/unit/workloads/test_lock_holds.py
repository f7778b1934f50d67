"""The holds of the `lock` workload, which span faults and outlast the lease."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.fakes.workload_runner import run_workload
from tests.support.seeds import Seeds
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.generator import FOREVER
from weaklink.harness.history.op import CLIENT_DIED, Op, fail, info, ok


class FakeLock:
    """A lock that may have a defect. From second 4, it fails over for one second in every five."""

    def __init__(self, lease_s: int = 1000, defect: str = "", *, fails_over: bool = True) -> None:
        self.lease = lease_s * SECOND
        self.defect = defect
        self.fails_over = fails_over
        self.holder: Any = None
        self.expiry: Nanos = 0

    def __call__(self, op: Op, rng: Random) -> Op:
        if op.f == "work":
            return ok(op)
        is_down = self.fails_over and op.time // SECOND % 5 == 4
        if is_down and self.defect == "forgets":
            self.holder = None
        if is_down and self.defect == "stops-expiring":
            self.expiry = FOREVER
        if op.f == "abandon":
            return info(op, CLIENT_DIED)
        if op.f == "release":  # The workload's client repeats it until it arrives.
            if self.holder != op.process and self.defect != "releases-any":
                return fail(op, "status-409")
            self.holder = None
            return ok(op)
        if is_down:
            return fail(op, "unavailable")
        if self.holder is not None and op.time < self.expiry:
            return fail(op, "busy")
        self.holder = op.process
        self.expiry = op.time + self.lease
        return ok(op, rng.randrange(1000))


def list_codes(lock: FakeLock, seed: int, **options: Any) -> list[Any]:
    result, _ = run_workload("lock", lock, seed, seconds=16, **options)
    assert result.findings or result.verdict == "valid"
    return [finding.code for finding in result.findings]


@pytest.mark.parametrize("options", [{}, {"lease": "2s"}, {"lease": "10s"}])
def test_hold_spans_a_failover(options: dict[str, str], seeds: Seeds) -> None:
    lease_s = int(options.get("lease", "1000s").removesuffix("s"))
    for seed in seeds(1):
        assert list_codes(FakeLock(lease_s), seed, **options) == []
        forgetful = FakeLock(lease_s, "forgets")
        assert list_codes(forgetful, seed, **options) == [FindingCode.TWO_LOCK_HOLDERS]


@pytest.mark.parametrize("fails_over", [False, True])
def test_late_release_must_not_free_the_next_holders_lock(fails_over: bool, seeds: Seeds) -> None:
    for seed in seeds(1):
        lock = FakeLock(2, "releases-any", fails_over=fails_over)
        assert list_codes(lock, seed, lease="2s") == [FindingCode.TWO_LOCK_HOLDERS]


@pytest.mark.parametrize(("defect", "is_stuck"), [("", False), ("stops-expiring", True)])
def test_no_release_hides_a_lease_that_a_failover_made_endless(defect: str, is_stuck: bool) -> None:
    _, history = run_workload("lock", FakeLock(2, defect), 0, 30, lease="2s")
    grants = [call for call in history.calls if call.invoke.f == "acquire" and call.is_ok]
    assert (grants[-1].end_time < 20 * SECOND) == is_stuck


@pytest.mark.parametrize("options", [{"hold_time": "20ms", "lease": "2s"}, {"lease": "session"}])
def test_holds_are_brief_with_a_fixed_time_or_a_session(options: dict[str, str]) -> None:
    _, history = run_workload("lock", FakeLock(2), 0, 10, **options)
    acquired_at = {}
    durations = []
    for call in history.calls:
        if call.invoke.f == "acquire":
            acquired_at[call.invoke.process] = call.end_time
        elif call.invoke.f == "release":
            durations.append(call.invoke.time - acquired_at[call.invoke.process])
    assert len(durations) > 100 and max(durations) < SECOND // 10
