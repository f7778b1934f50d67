"""When the questions of promises are asked."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from weaklink.harness.clock import SECOND
from weaklink.harness.live.clocks import STILL
from weaklink.harness.live.questions import Questions
from weaklink.harness.op import Op
from weaklink.harness.promise import ALWAYS, IN_THE_END, Promise


def test_a_long_wait_takes_few_questions_and_what_always_holds_is_asked_after_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    times, lines, questions = [0], list[Op](), []

    async def sleep(seconds: float) -> None:
        assert seconds * SECOND < STILL
        times.append(times[-1] + round(seconds * SECOND))

    async def ask(*_: Any) -> int:
        questions.append(times[-1])
        return 1

    monkeypatch.setattr(asyncio, "sleep", sleep)
    promises = [Promise("late", IN_THE_END, {}, within=100 * SECOND), Promise("ever", ALWAYS, {})]
    database, clock = SimpleNamespace(ask=ask), SimpleNamespace(now=lambda: times[-1])
    asyncio.run(Questions(promises, database, {}, clock, lines.append).ask_in_the_end())  # type: ignore[arg-type]
    asked = [(line.value["promise"], line.value["asked"]) for line in lines]
    assert asked == [("late", 100 * SECOND), ("ever", 100 * SECOND)]
    assert len(questions) < 30
