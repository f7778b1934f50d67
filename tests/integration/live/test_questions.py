"""When the questions of promises are asked."""

from __future__ import annotations

import asyncio
import selectors
from types import SimpleNamespace
from typing import Any

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.properties import PropertyKind, QueryProperty
from weaklink.harness.contracts.requests import ServiceRequest
from weaklink.harness.drivers.live import clocks
from weaklink.harness.drivers.live.property_queries import Questions
from weaklink.harness.history.op import Op


class Hurried(selectors.DefaultSelector):
    """Lets time pass instead of waiting for it."""

    now = 0.0

    def select(self, timeout: float | None = None) -> Any:
        self.now += timeout or 0
        return []


@pytest.mark.parametrize("takes", [0, 3])
def test_a_long_wait_takes_few_questions_and_what_always_holds_is_asked_after_it(
    takes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    hurried, lines, questions = Hurried(), list[Op](), []
    time = SimpleNamespace(monotonic_ns=lambda: round(hurried.now * SECOND))
    monkeypatch.setattr(clocks, "time", time)

    async def ask(*_: Any) -> int:
        questions.append(hurried.now)
        assert len(questions) < 30
        await asyncio.sleep(takes)
        return 1

    query = ServiceRequest(get="/")
    promises = [
        QueryProperty("late", PropertyKind.EVENTUALLY, query, within=100 * SECOND),
        QueryProperty("ever", PropertyKind.ALWAYS, query),
    ]
    clock, loop = clocks.RunClock(), asyncio.SelectorEventLoop(hurried)
    clock.begin(0)
    monkeypatch.setattr(loop, "time", lambda: hurried.now)
    asking = Questions(promises, SimpleNamespace(run_query=ask), {}, clock, lines.append)  # type: ignore[arg-type]
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(asking.ask_in_the_end())
    assert [line.value["promise"] for line in lines] == ["late", "ever"]
    assert round(lines[0].value["asked"] / SECOND) == takes + 100  # from the first answer on
    assert len(questions) < 30 and not clock.stood
