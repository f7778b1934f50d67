"""Clients continue until lasting damage shows outside the fault windows, and otherwise stop."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from tests.support.seeds import Seeds
from weaklink.apps.services.checkers.attempts import ClientPlacement
from weaklink.apps.services.checkers.recovery import CustomOperationWatcher, OperationSample
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, NEMESIS, Op, fail, invoke, ok
from weaklink.nemesis.recorded.windows import FaultWindows

LAST_RESTART = 8 * SECOND


def run_with_kills(seed: int, *, is_damaged: bool, sample: OperationSample) -> History:
    """Kill a server twice. If it is damaged, every tenth read fails from a random time on."""
    rng = Random(seed)
    events = list[Op]()
    reads = 0
    watcher = CustomOperationWatcher(ClientPlacement(), 5 * SECOND, sample)
    damaged_at = rng.randrange(
        2 * SECOND, LAST_RESTART if sample is OperationSample.FULL else 4 * SECOND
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


@pytest.mark.slow
@pytest.mark.parametrize("sample", [OperationSample.SUSPECTS, OperationSample.FULL])
def test_lasting_damage_shows_outside_the_windows(sample: OperationSample, seeds: Seeds) -> None:
    for seed in seeds(3):
        history = run_with_kills(seed, is_damaged=True, sample=sample)
        windows = FaultWindows(history, None)
        assert any(op.code and not windows.overlaps(op.time, op.time) for op in history.ops)


@pytest.mark.parametrize(
    ("sample", "extension"),
    [(OperationSample.SUSPECTS, 2 * SECOND), (OperationSample.FULL, 6 * SECOND)],
)
def test_clean_run_ends_with_the_last_window(sample: OperationSample, extension: int) -> None:
    history = run_with_kills(0, is_damaged=False, sample=sample)
    assert history.end_time <= LAST_RESTART + extension


def test_clients_continue_beyond_the_window_if_a_pool_may_hide_a_broken_connection() -> None:
    history = run_with_kills(0, is_damaged=False, sample=OperationSample.AFTER_LIMIT)
    assert 10 * SECOND < history.end_time - LAST_RESTART < 16 * SECOND
