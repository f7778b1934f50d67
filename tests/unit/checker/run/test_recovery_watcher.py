"""Clients continue until lasting damage shows outside the fault windows, and otherwise stop."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from tests.support.fakes.model_server import DEFECTS, run_model
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.attempts import ClientPlacement
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.checker.run.recovery import RecoveryWatcher, SampleDepth
from weaklink.harness.analysis.fault_windows import FaultWindows
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, NEMESIS, Op, fail, invoke, ok

LAST_RESTART = 8 * SECOND


def run_with_kills(seed: int, *, is_damaged: bool, depth: SampleDepth) -> History:
    """Kill a server twice. If it is damaged, every tenth read fails from a random time on."""
    rng = Random(seed)
    events = list[Op]()
    reads = 0
    watcher = RecoveryWatcher(ClientPlacement(), 5 * SECOND, depth)
    damaged_at = rng.randrange(
        2 * SECOND, LAST_RESTART if depth is SampleDepth.FULL else 4 * SECOND
    )
    faults = {2 * SECOND: "kill", 3 * SECOND: "start", 7 * SECOND: "kill", LAST_RESTART: "start"}
    is_down = False
    now = 0
    while now <= LAST_RESTART or (now < 40 * SECOND and watcher.needs_requests(now)):
        if now in faults:
            is_down = faults[now] == "kill"
            op = Op(-1, now, NEMESIS, INFO, faults[now], {})
            done = replace(op, value={"state": "installed" if is_down else "healed"})
        else:
            op = invoke(rng.choice(("show", "order")), {}, process=0, time=now)
            if op.f == "show":
                reads += 1
            is_hit = is_damaged and now >= damaged_at and op.f == "show" and reads % 10 == 0
            done = fail(op, "error", served=False) if is_down or is_hit else ok(op, {})
        for event in (op, done):
            events.append(replace(event, index=len(events)))
            watcher.record(event)
        now += 50 * MS
    return History(events)


@pytest.mark.parametrize("depth", [SampleDepth.SUSPECTS, SampleDepth.FULL])
def test_lasting_damage_shows_outside_the_windows(depth: SampleDepth, seeds: Seeds) -> None:
    for seed in seeds(3):
        history = run_with_kills(seed, is_damaged=True, depth=depth)
        windows = FaultWindows(history, None)
        assert any(op.code and not windows.overlaps(op.time, op.time) for op in history.ops)


@pytest.mark.parametrize(
    ("depth", "extension"), [(SampleDepth.SUSPECTS, 2 * SECOND), (SampleDepth.FULL, 6 * SECOND)]
)
def test_clean_run_ends_with_the_last_window(depth: SampleDepth, extension: int) -> None:
    history = run_with_kills(0, is_damaged=False, depth=depth)
    assert history.end_time <= LAST_RESTART + extension


def test_clients_continue_beyond_the_window_if_a_pool_may_hide_a_broken_connection() -> None:
    history = run_with_kills(0, is_damaged=False, depth=SampleDepth.AFTER_LIMIT)
    assert 10 * SECOND < history.end_time - LAST_RESTART < 16 * SECOND


def judge_model(seed: int, defect: str) -> set[str]:
    """Return the verdict and the gaps of a run with built-in operations."""
    history, placement = run_model(seed, defect, is_custom=False)
    result = AvailabilityChecker(placement=placement).check(history, UnlimitedBudget())
    return {result.verdict, *(gap.code for gap in result.gaps)}


def test_correct_model_server_passes(seeds: Seeds) -> None:
    for seed in seeds(6):
        assert judge_model(seed, "") == {"valid"}


@pytest.mark.parametrize("defect", DEFECTS)
@pytest.mark.slow
def test_broken_model_server_never_passes(defect: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        assert "invalid" in judge_model(seed, defect)
