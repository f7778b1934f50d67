"""A live test with episodes fits its load to the program, and the plan's own values win."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from tests.support.fakes.queueing_server import (
    MANY_CLIENTS,
    ONE_CLIENT,
    QueueingServer,
    make_plan,
    run_against,
)
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.run.series import keep_load
from weaklink.nemesis.recorded.episodes import EpisodeEnd, FailoverOutcome, Load, find_episodes

DEFAULT_LOAD = Load(60, 100, SECOND)
EPISODES = {"nemesis": [ONE_CLIENT, MANY_CLIENTS], "time_limit": "1ms"}


def serve(per_second: float) -> QueueingServer:
    return QueueingServer(lambda now: round(SECOND / per_second))


def calibrate(server: QueueingServer, **keys: Any) -> tuple[Load, History]:
    history = run_against(server, make_plan(**EPISODES | keys))
    (load,) = filter(None, (visit.outcome.load for visit in find_episodes(history)))
    return load, history


@pytest.mark.parametrize(
    "server",
    [serve(3000), QueueingServer(lambda now: 300 * MS, workers=100)],
    ids=["quick", "late but parallel"],
)
def test_system_that_keeps_up_gets_the_default_load(server: QueueingServer) -> None:
    assert calibrate(server)[0] == DEFAULT_LOAD


@pytest.mark.parametrize("capacity", [0.8, 3, 10, 30, 90])
def test_slow_system_stays_well_below_its_capacity(capacity: float) -> None:
    load, history = calibrate(serve(capacity))
    assert 0.4 * capacity <= load.rate <= 0.55 * capacity
    assert load.clients / capacity * SECOND <= load.timeout
    assert load.clients >= 6
    first_visit = find_episodes(history)[0]
    assert all(call.is_ok for call in history.calls if call.invoke.time > first_visit.start)


@pytest.mark.parametrize("capacity", [3, 30, 3000])
def test_calibration_takes_under_ten_seconds(capacity: int) -> None:
    load, measured = calibrate(serve(capacity))
    saved = {"clients": load.clients, "rate": load.rate, "timeout": f"{load.timeout // MS}ms"}
    _, replayed = calibrate(serve(capacity), calibration=saved)
    assert measured.end_time - replayed.end_time < 10 * SECOND


def test_only_the_chosen_clients_send_requests_at_the_chosen_rate() -> None:
    calibration = {"clients": 9, "rate": 5, "timeout": "2s"}
    steady = {"episode": "steady", "fault": "none", "duration": "20s", "concurrency": 60}
    load, history = calibrate(serve(3000), calibration=calibration, nemesis=[steady])
    assert load == Load(9, 5, 2 * SECOND)
    assert {call.invoke.process for call in history.calls} == set(range(9))
    during = [call for call in history.calls if SECOND < call.invoke.time < 21 * SECOND]
    assert len(during) == pytest.approx(100, abs=20)


@pytest.mark.parametrize(
    ("keys", "field", "value"),
    [
        ({"concurrency": 60}, "clients", 60),
        ({"concurrency": 30, "calibration": {"clients": 6}}, "clients", 30),
        ({"rate": 100}, "rate", 100),
        ({"rate": 8, "calibration": {"rate": 2}}, "rate", 8),
        ({"timeout": "1s"}, "timeout", SECOND),
        ({"timeout": "500ms", "calibration": {"timeout": "3s"}}, "timeout", 500 * MS),
    ],
)
def test_value_of_the_plan_wins(keys: dict[str, Any], field: str, value: int) -> None:
    load, _ = calibrate(serve(5), nemesis=[MANY_CLIENTS | {"duration": "10ms"}], **keys)
    assert getattr(load, field) == value


def test_deadlock_during_the_calibration_fails_its_visit() -> None:
    history = run_against(QueueingServer(hangs_at=10), make_plan(**EPISODES))
    alone, together = find_episodes(history)
    assert alone.outcome.recovery_time is not None
    assert together.outcome.expired_failure.error == "timeout"


@pytest.mark.parametrize("keys", [{}, {"concurrency": 60}, {"concurrency": 30}])
@pytest.mark.parametrize("load", [None, Load(30, 2.5, 2300 * MS)])
def test_saved_plan_keeps_the_load_and_who_chose_it(keys: dict[str, Any], load: Load) -> None:
    plan = keep_load(load_plan(make_plan(**EPISODES | keys)), load)
    saved = load_plan(yaml.safe_load(dump_plan(plan)))
    assert (saved.concurrency, saved.calibration) == (plan.concurrency, plan.calibration)


def pause_twice(delay: float, timeout: str = "") -> list[EpisodeEnd]:
    pauses = [{"episode": name, "fault": "pause", "targets": "n1"} for name in ("first", "second")]
    plan = make_plan(timeout, nemesis=pauses, time_limit="1ms", concurrency=6, rate=10)
    history = run_against(QueueingServer(delay_while_paused=delay), plan)
    return [visit.outcome for visit in find_episodes(history)]


def test_nodes_that_are_only_slow_without_a_peer_have_a_failover() -> None:
    first, second = pause_twice(2 * SECOND)
    assert first.failover is second.failover is FailoverOutcome.SERVED
    assert 6 * SECOND <= first.load.timeout < 7 * SECOND
    assert second.load is None
    assert max(first.failover_time, second.failover_time) < 4 * SECOND


@pytest.mark.parametrize(("delay", "timeout"), [(float("inf"), ""), (2 * SECOND, "1s")])
def test_patience_excuses_no_hang_and_overrides_no_timeout(delay: float, timeout: str) -> None:
    (visit,) = pause_twice(delay, timeout)
    assert visit.failover is FailoverOutcome.UNSERVED
    assert visit.load.timeout == SECOND


def test_failover_that_is_late_but_then_quick_gets_no_extra_time() -> None:
    class LateServer(QueueingServer):
        def accept(self, op: Op, now: int, *, is_paused: bool) -> tuple[float, Op]:
            return super().accept(op, now, is_paused=is_paused and now < 35 * SECOND)

    pause = {"episode": "pause", "fault": "pause", "targets": "n1"}
    plan = make_plan(nemesis=[pause], time_limit="1ms", concurrency=6, rate=10)
    (visit,) = find_episodes(run_against(LateServer(delay_while_paused=float("inf")), plan))
    assert visit.outcome.failover is FailoverOutcome.UNSERVED
