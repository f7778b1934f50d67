"""Clients continue until lasting damage shows outside the fault windows, and otherwise stop."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from tests.support.seeds import Seeds
from weaklink.harness.analysis.excused_errors import ExcusedErrorTracker
from weaklink.harness.analysis.fault_windows import FaultWindows
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, NEMESIS, Op, fail, invoke, ok

LAST_RESTART = 8 * SECOND


def run_with_kills(
    seed: int, *, is_damaged: bool, samples_all: bool, may_relapse: bool = False
) -> History:
    """Kill a server twice. If it is damaged, every tenth read fails from a random time on."""
    rng, events, reads = Random(seed), list[Op](), 0
    tracker = ExcusedErrorTracker(5 * SECOND, samples_all=samples_all, may_relapse=may_relapse)
    damaged_at = rng.randrange(2 * SECOND, LAST_RESTART if samples_all else 4 * SECOND)
    faults = {2 * SECOND: "kill", 3 * SECOND: "start", 7 * SECOND: "kill", LAST_RESTART: "start"}
    is_down, now = False, 0
    while now <= LAST_RESTART or tracker.needs_requests(now):
        if now in faults:
            is_down = faults[now] == "kill"
            op = Op(-1, now, NEMESIS, INFO, faults[now], {})
            done = replace(op, value={"state": "installed" if is_down else "healed"})
        else:
            op = invoke(rng.choice(("show", "order")), {}, process=0, time=now)
            reads += op.f == "show"
            is_hit = is_damaged and now >= damaged_at and op.f == "show" and reads % 10 == 0
            done = fail(op, "error", served=False) if is_down or is_hit else ok(op, {})
        for event in (op, done):
            events.append(replace(event, index=len(events)))
            tracker.record(event)
        now += 50 * MS
    assert not tracker.list_unresolved()
    return History(events)


@pytest.mark.parametrize("samples_all", [False, True])
def test_lasting_damage_shows_outside_the_windows(samples_all: bool, seeds: Seeds) -> None:
    for seed in seeds(10):
        history = run_with_kills(seed, is_damaged=True, samples_all=samples_all)
        windows = FaultWindows(history, None)
        assert any(op.code and not windows.overlaps(op.time, op.time) for op in history.ops)


@pytest.mark.parametrize(("samples_all", "extension"), [(False, SECOND), (True, 5100 * MS)])
def test_clean_run_ends_with_the_last_window(samples_all: bool, extension: int) -> None:
    history = run_with_kills(0, is_damaged=False, samples_all=samples_all)
    assert history.end_time <= LAST_RESTART + extension


def test_clients_continue_beyond_the_window_if_a_pool_may_hide_a_broken_connection() -> None:
    history = run_with_kills(0, is_damaged=False, samples_all=False, may_relapse=True)
    assert 10 * SECOND < history.end_time - LAST_RESTART < 16 * SECOND
