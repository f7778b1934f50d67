"""Tests of the polling schedule of property queries."""

from __future__ import annotations

import asyncio
import selectors
from types import SimpleNamespace
from typing import Any

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.properties import PropertyKind, QueryProperty
from weaklink.harness.contracts.requests import QueryResult, ServiceRequest
from weaklink.harness.drivers.live import clocks_and_timers
from weaklink.harness.drivers.live.property_queries import PropertyPoller
from weaklink.harness.history.op import Op


class VirtualTimeSelector(selectors.DefaultSelector):
    """A selector that advances virtual time instead of blocking."""

    now = 0.0

    def select(self, timeout: float | None = None) -> Any:
        self.now += timeout or 0
        return []


@pytest.mark.parametrize("query_duration_s", [0, 3])
def test_eventually_polling_backs_off_and_always_is_checked_last(
    query_duration_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    selector, history, query_times = VirtualTimeSelector(), list[Op](), []
    time = SimpleNamespace(monotonic_ns=lambda: round(selector.now * SECOND))
    monkeypatch.setattr(clocks_and_timers, "time", time)

    async def run_query(*_: Any) -> QueryResult:
        query_times.append(selector.now)
        assert len(query_times) < 30
        await asyncio.sleep(query_duration_s)
        return QueryResult(1)

    query = ServiceRequest(get="/")
    properties = [
        QueryProperty("late", PropertyKind.EVENTUALLY, query, within=100 * SECOND),
        QueryProperty("ever", PropertyKind.ALWAYS, query),
    ]
    clock, loop = clocks_and_timers.ControllerClock(), asyncio.SelectorEventLoop(selector)
    clock.start(0)
    monkeypatch.setattr(loop, "time", lambda: selector.now)
    poller = PropertyPoller(
        properties, SimpleNamespace(run_query=run_query), {}, clock, history.append
    )  # type: ignore[arg-type]
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(poller.poll_eventually())
    assert [op.value["promise"] for op in history] == ["late", "ever"]
    # The deadline is measured from the first response.
    assert round(history[0].value["asked"] / SECOND) == query_duration_s + 100
    assert len(query_times) < 30 and not clock.stalled_time
