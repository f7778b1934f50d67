"""Questions that promises depend on: asked while a run goes on, and when its faults are over."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Any

from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.external_system import (
    NodeAddresses,
    SupportsQueries,
    error_text,
)
from weaklink.harness.contracts.properties import PropertyKind, QueryProperty, Told
from weaklink.harness.drivers.live.clocks import Clock
from weaklink.harness.history.op import INFO, OK, PROMISE, Op, seen

LIMIT = 10.0  # seconds for an answer
TOGETHER = 10  # questions of one promise that are open at a time
MOST = 10  # times as long as a plan says, for who catches up
AGAIN = 0.5  # seconds until a promise is asked for again that does not hold yet
SELDOM = 0.2  # or this share of the time that has passed: a simulated wait costs only its questions


class Questions:
    """Asks at these `places`, where no fault keeps it from the nodes. `observed` takes each answer
    as a line of the history."""

    def __init__(
        self,
        promises: Sequence[QueryProperty],
        database: SupportsQueries,
        places: NodeAddresses,
        clock: Clock,
        observed: Callable[[Op], None],
    ) -> None:
        self._promises, self._database, self._places = promises, database, places
        self._clock, self._observed = clock, observed
        self._told, self._count = Told(), 0

    def hear(self, op: Op) -> None:
        """Take note of what a client was told."""
        if op.is_client and op.type in (OK, INFO):
            self._count += 1
            self._told.note(op.f, self._count, op.value, sure=op.type == OK)

    async def ask_always(self) -> None:
        """Ask again and again for what always has to hold, until this is cancelled."""
        always = [promise for promise in self._promises if promise.kind is PropertyKind.ALWAYS]
        await asyncio.gather(*map(self._again_and_again, always))

    async def _again_and_again(self, promise: QueryProperty) -> None:
        while True:
            self._observed(await self._asked(promise))
            await asyncio.sleep(promise.every / SECOND)

    async def ask_in_the_end(self) -> None:
        """Ask for what has to hold in the end, until it does or its time is over. Then ask once
        more for what always has to hold: work is often done twice while a system catches up."""
        late = [promise for promise in self._promises if promise.kind is PropertyKind.EVENTUALLY]
        ticking = asyncio.create_task(self._keep_the_clock_going())
        try:
            await asyncio.gather(*map(self._until_it_holds, late))
            for promise in self._promises:
                if promise.kind is PropertyKind.ALWAYS:
                    self._observed(await self._asked(promise))
        finally:
            ticking.cancel()

    async def _keep_the_clock_going(self) -> None:
        """A run's clock stops unless it is read often, and now no client reads it."""
        while True:
            self._clock.now()
            await asyncio.sleep(AGAIN)

    async def _until_it_holds(self, promise: QueryProperty) -> None:
        begun = self._clock.now()
        until, left = begun + promise.within, inf
        while True:
            line, broken = await self._asked(promise), None
            if "error" not in line.value:
                broken = promise.broken(line.value["answer"], self._told)
            now = self._clock.now()
            if broken and broken.missing < left:  # whoever catches up is not late yet
                until = min(now + promise.within, begun + MOST * promise.within)
                left = broken.missing
            if not (broken or "error" in line.value) or now >= until:
                self._observed(line)
                return
            await asyncio.sleep(max(AGAIN, min(SELDOM * (now - begun), until - now) / SECOND))

    async def _asked(self, promise: QueryProperty) -> Op:
        """Ask once; the line that says what came of it."""
        asked = self._clock.now()
        line = {"promise": promise.name, "asked": asked}
        try:
            return seen(PROMISE, {**line, "answer": await self._answer(promise)})
        except Exception as error:  # whatever a library raises
            return seen(PROMISE, {**line, "error": error_text(error)})

    async def _answer(self, promise: QueryProperty) -> Any:
        turns = asyncio.Semaphore(TOGETHER)

        async def ask(words: Mapping[str, Any]) -> Any:
            async with turns, asyncio.timeout(LIMIT):
                return await self._database.run_query(promise.query, self._places, words)

        if not promise.for_each:
            return await ask({})
        asked = self._told.sure(promise.for_each)
        answers = await asyncio.gather(*map(ask, asked))
        return [[words, answer] for words, answer in zip(asked, answers, strict=True)]
