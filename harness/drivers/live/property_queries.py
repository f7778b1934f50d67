"""Run the queries of a plan's properties, during the run and after all faults are healed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Any

from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.external_system import (
    NodeAddresses,
    SupportsQueries,
    format_client_error,
)
from weaklink.harness.contracts.properties import AcknowledgedOps, PropertyKind, QueryProperty
from weaklink.harness.drivers.live.clocks_and_timers import MonotonicClock
from weaklink.harness.history.op import INFO, OK, PROPERTY_F, Op, observation

QUERY_TIMEOUT_S = 10.0
MAX_CONCURRENT_QUERIES = 10  # For each property.
MAX_DEADLINE_FACTOR = 10  # Progress extends the deadline to at most this multiple of `within`.
MIN_POLL_INTERVAL_S = 0.5  # Between polls of an `eventually` property that does not hold yet.
# The interval grows to this fraction of the elapsed time. In simulation, waiting is free and only
# the queries take real time.
BACKOFF_FRACTION = 0.2


class PropertyPoller:
    """Polls the properties of a run.

    Args:
        addresses: Node addresses that bypass all injected faults.
        on_observation: Called with each result, as an entry for the history.
    """

    def __init__(
        self,
        properties: Sequence[QueryProperty],
        system: SupportsQueries,
        addresses: NodeAddresses,
        clock: MonotonicClock,
        on_observation: Callable[[Op], None],
    ) -> None:
        self._properties, self._system, self._addresses = properties, system, addresses
        self._clock, self._on_observation = clock, on_observation
        self._acknowledged, self._op_count = AcknowledgedOps(), 0

    def on_completion(self, op: Op) -> None:
        """Remember an `ok` or `info` client operation, so that property queries can refer to it."""
        if op.is_client and op.type in (OK, INFO):
            self._op_count += 1
            self._acknowledged.record(op.f, self._op_count, op.value, is_acknowledged=op.type == OK)

    async def poll_always(self) -> None:
        """Poll each `always` property at its interval until cancelled."""
        always = [prop for prop in self._properties if prop.kind is PropertyKind.ALWAYS]
        await asyncio.gather(*map(self._poll_forever, always))

    async def _poll_forever(self, prop: QueryProperty) -> None:
        """Query a property periodically until cancelled, recording each result in the history."""
        while True:
            self._on_observation(await self._observe_property(prop))
            await asyncio.sleep(prop.every / SECOND)

    async def poll_eventually(self) -> None:
        """Poll each `eventually` property until it holds or its deadline passes.

        Then query each `always` property once more, because a recovering system often repeats work.
        """
        eventual = [prop for prop in self._properties if prop.kind is PropertyKind.EVENTUALLY]
        clock_task = asyncio.create_task(self._keep_clock_running())
        try:
            await asyncio.gather(*map(self._poll_until_satisfied, eventual))
            for prop in self._properties:
                if prop.kind is PropertyKind.ALWAYS:
                    self._on_observation(await self._observe_property(prop))
        finally:
            clock_task.cancel()

    async def _keep_clock_running(self) -> None:
        """Read the run's clock regularly, so that it does not treat idle time as a stall."""
        while True:
            self._clock.now()
            await asyncio.sleep(MIN_POLL_INTERVAL_S)

    async def _poll_until_satisfied(self, prop: QueryProperty) -> None:
        """Query an `eventually` property until it holds or times out, and record the last result.

        The deadline is extended while the number of missing items keeps falling.
        """
        started = self._clock.now()
        deadline, fewest_missing = started + prop.within, inf
        while True:
            observation, violation = await self._observe_property(prop), None
            if "error" not in observation.value:
                violation = prop.find_violation(observation.value["answer"], self._acknowledged)
            now = self._clock.now()
            # Extend the deadline while the system makes progress.
            if violation and violation.missing_count < fewest_missing:
                deadline = min(now + prop.within, started + MAX_DEADLINE_FACTOR * prop.within)
                fewest_missing = violation.missing_count
            if not (violation or "error" in observation.value) or now >= deadline:
                self._on_observation(observation)
                return
            await asyncio.sleep(
                max(
                    MIN_POLL_INTERVAL_S,
                    min(BACKOFF_FRACTION * (now - started), deadline - now) / SECOND,
                )
            )

    async def _observe_property(self, prop: QueryProperty) -> Op:
        """Query a property once, and return a history entry with the result or the error."""
        started = self._clock.now()
        fields = {"promise": prop.name, "asked": started}
        try:
            return observation(PROPERTY_F, {**fields, "answer": await self._run_queries(prop)})
        except Exception as error:  # A client library can raise anything.
            return observation(PROPERTY_F, {**fields, "error": format_client_error(error)})

    async def _run_queries(self, prop: QueryProperty) -> Any:
        """Run a property's query, and return the result.

        With `for_each`, the query runs once per acknowledged operation, and the result is a list of
        `[bindings, result]` pairs.
        """
        semaphore = asyncio.Semaphore(MAX_CONCURRENT_QUERIES)

        async def run_query(bindings: Mapping[str, Any]) -> Any:
            async with semaphore, asyncio.timeout(QUERY_TIMEOUT_S):
                return (await self._system.run_query(prop.query, self._addresses, bindings)).value

        if not prop.for_each:
            return await run_query({})
        all_bindings = self._acknowledged.acknowledged_values(prop.for_each)
        results = await asyncio.gather(*map(run_query, all_bindings))
        return [[bindings, result] for bindings, result in zip(all_bindings, results, strict=True)]
