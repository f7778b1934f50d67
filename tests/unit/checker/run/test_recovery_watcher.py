"""Clients continue until lasting damage shows outside the fault windows, and otherwise stop."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from tests.support.seeds import Seeds
from weaklink.apps.services.checkers.operation_assertions import OperationAssertionChecker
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
    for seed in seeds(10):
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


NODES = ("n1", "n2", "n3")
DEFECTS = ("down", "operation", "node", "operation at node", "key", "trickle")
CUSTOM_DEFECTS = ("rare errors", "jam")


class ModelServer:
    """A server that is killed once. Whether it recovers is known: it does unless it has a defect.

    A correct server may start slowly, restart slowly, serve only at its leader, lose some requests
    all the time, and reject some writes.
    """

    def __init__(self, rng: Random, defect: str, *, is_custom: bool) -> None:
        self._rng = rng
        self._defect = defect
        self._started = rng.choice((0, SECOND))
        self.killed = rng.randint(6, 8) * SECOND
        self.restarted = self.killed + rng.randint(1, 3) * SECOND
        self._ready = self.restarted + rng.choice((0, 1, 3, 12)) * SECOND
        self._jammed = rng.randrange(3 * SECOND, self.restarted)
        self._loss = 0 if is_custom else rng.choice((0, 0.03))
        self._conflicts = rng.choice((0, 0.3)) if is_custom else 0
        self._has_leader = (
            not is_custom and defect in ("", "down", "operation") and rng.random() < 0.4
        )
        self._requests = 0

    def respond(self, op: Op, node: str) -> Op:
        self._requests += 1
        is_hit = {
            "down": True,
            "operation": op.f == "write",
            "node": node == "n2",
            "operation at node": (op.f, node) == ("write", "n2"),
            "key": op.key == 1,
            "trickle": self._rng.random() < 0.85,
            "rare errors": self._requests % 10 == 0,
        }.get(self._defect, False)
        if op.time < self._started or self.killed <= op.time < self._ready:
            return fail(op, "unavailable", served=False)
        if (is_hit and op.time >= self._ready) or self._rng.random() < self._loss:
            return fail(op, "status-500", served=False)
        if self._has_leader and node != ("n1" if op.time < self.killed else "n3"):
            return fail(op, "not-leader", served=False)
        is_jammed = self._defect == "jam" and op.time >= self._jammed
        if op.f == "write" and (is_jammed or self._rng.random() < self._conflicts):
            return fail(op, "status-409", served=True)
        return ok(op, op.value)


def judge_model(seed: int, defect: str) -> set[str]:
    """Run clients for as long as the watcher asks, and return the verdicts and the gaps."""
    rng = Random(seed)
    is_custom = defect in CUSTOM_DEFECTS or rng.random() < 0.5
    server = ModelServer(rng, defect, is_custom=is_custom)
    placement = ClientPlacement(NODES, rng.randint(3, 5))
    depth = SampleDepth.FULL if is_custom else SampleDepth.NODES
    watcher = RecoveryWatcher(placement, 5 * SECOND, depth)
    faults = {server.killed: ("kill", "installed"), server.restarted: ("start", "healed")}
    time_limit = server.restarted + rng.choice((0, 2, 10)) * SECOND
    events: list[Op] = []
    for now in range(0, time_limit + 30 * SECOND, rng.choice((25, 40)) * MS):
        if now > time_limit and not watcher.needs_requests(now):
            break
        if now in faults:
            op = Op(-1, now, NEMESIS, INFO, faults[now][0], {})
            done = replace(op, value={"state": faults[now][1]})
        else:
            process = rng.randrange(placement.threads)
            f = rng.choice(("read", "write"))
            op = invoke(f, {} if is_custom else 1, process=process, time=now, key=rng.randrange(3))
            done = server.respond(op, NODES[process % 3])
        for event in (op, done):
            events.append(replace(event, index=len(events)))
            watcher.record(events[-1])
    history = History(events)
    checker = AvailabilityChecker(placement=placement, has_custom_operations=is_custom)
    results = [checker.check(history, UnlimitedBudget())]
    if defect in ("", "rare errors") and is_custom:
        results.append(OperationAssertionChecker({}).check(history, UnlimitedBudget()))
    return {result.verdict for result in results} | {gap.code for gap in results[0].gaps}


def test_correct_model_server_passes(seeds: Seeds) -> None:
    for seed in seeds(12):
        assert judge_model(seed, "") == {"valid"}


@pytest.mark.parametrize("defect", [*DEFECTS, *CUSTOM_DEFECTS])
def test_broken_model_server_never_passes(defect: str, seeds: Seeds) -> None:
    for seed in seeds(2):
        assert ("invalid" if defect in DEFECTS else "unknown") in judge_model(seed, defect)
