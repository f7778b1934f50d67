"""Watch the stores and the steps of a running cluster."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Sequence
from contextlib import asynccontextmanager
from typing import Any, TypeAlias

from weaklink.checker.effects.forms import trace_origins
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.effects import Effects
from weaklink.harness.contracts.scenarios import ClientReply, RequestId, RequestObservation
from weaklink.harness.drivers.live.cluster_and_clients import LiveEnvironment
from weaklink.harness.drivers.live.external_cluster import ExternalCluster
from weaklink.harness.scenario.origins import OriginLog, list_issued_values
from weaklink.harness.scenario.ports import (
    EffectObserver,
    HeldRequest,
    ScenarioClient,
    ScriptExecution,
    StoreUnavailableError,
)
from weaklink.harness.scenario.timing import REPLY_TIMEOUT, SCRIPT_TIMEOUT
from weaklink.harness.scenario.traces import RequestNamer, RequestTrace, StepKey

# Returns what matters about the effects, and how long that must stay the same.
WatchRule: TypeAlias = Callable[[Effects], tuple[Hashable, Nanos]]
MAX_REQUESTS = 2_000  # For one execution.
_MIN_POLL_INTERVAL, _BACKOFF_DIVISOR = 25 * MS, 2
_STORE_TIMEOUT, _STORE_RETRY_INTERVAL_S = 60 * SECOND, 0.2


class ScriptRun:
    """Iterates over the requests of one execution, each with its ID."""

    def __init__(self, execution: ScriptExecution, namer: RequestNamer, origins: OriginLog) -> None:
        self._execution, self._namer, self._origins = execution, namer, origins
        self._count, self._problem = 0, ""

    @property
    def failure(self) -> str:
        """As in `ScriptExecution`."""
        return self._problem or self._execution.failure

    def __aiter__(self) -> ScriptRun:
        return self

    async def __anext__(self) -> tuple[RequestId, HeldRequest]:
        self._count += 1
        if self._count > MAX_REQUESTS:
            self._problem = f"it sent more than {MAX_REQUESTS:,} requests"
            raise StopAsyncIteration
        try:
            async with asyncio.timeout(SCRIPT_TIMEOUT / SECOND):
                request = await self._execution.next_request()
        except TimeoutError:
            self._problem = f"it neither sent a request nor ended for {SCRIPT_TIMEOUT // SECOND} s"
            raise StopAsyncIteration from None
        if request is None:
            raise StopAsyncIteration
        self._origins.add_request(request)
        return self._namer.identify(request.label), request


class ClusterWatcher:
    """The running cluster, as a session uses it.

    Attributes:
        idle_steps: The steps that also occur without requests.
        latest: The latest snapshot.
        origins: What the current execution has sent and created.
    """

    def __init__(
        self, environment: LiveEnvironment, observer: EffectObserver, client: ScenarioClient
    ) -> None:
        assert isinstance(environment.cluster, ExternalCluster)
        self.environment, self.cluster = environment, environment.cluster
        self.observer, self.client, self.now = observer, client, environment.clock.now
        self.idle_steps = set[StepKey]()
        self.latest: Any = None
        self.origins = OriginLog()
        self._variation = 0

    @asynccontextmanager
    async def run_script(
        self, script: str, labels: Sequence[str], *, has_new_inputs: bool
    ) -> AsyncIterator[ScriptRun]:
        """Start a script whose requests normally have these `labels`, and stop it on exit."""
        self._variation += has_new_inputs
        execution = await self.client.start(script, self._variation * has_new_inputs)
        try:
            yield ScriptRun(execution, RequestNamer(script, labels), self.origins)
        finally:
            self.origins = OriginLog()
            await execution.close()

    @asynccontextmanager
    async def polling_properties(self) -> AsyncIterator[None]:
        """Evaluate the `always` properties in the background."""
        poller = self.environment.property_poller
        task = asyncio.create_task(poller.poll_always()) if poller else None
        try:
            yield
        finally:
            if task and not task.cancel():
                task.result()

    async def take_snapshot(self) -> Any:
        """Wait until all stores can be read, or raise StoreUnavailableError."""
        deadline = self.now() + _STORE_TIMEOUT
        while True:
            try:
                self.latest = await self.observer.take_snapshot()
            except StoreUnavailableError:
                if self.now() > deadline or self.cluster.node_failures:
                    raise
                await asyncio.sleep(_STORE_RETRY_INTERVAL_S)
            else:
                return self.latest

    async def start_watch(self) -> EffectWatch:
        """Begin to collect effects and steps."""
        await self.take_snapshot()
        self.cluster.network.interception.take_trace()
        return EffectWatch(self)


class EffectWatch:
    """The effects and steps since one snapshot.

    Attributes:
        started: The time of that snapshot.
        changed_at: When a rule's result last changed.
    """

    def __init__(self, watcher: ClusterWatcher) -> None:
        self._watcher, self._before = watcher, watcher.latest
        self.started = self.changed_at = watcher.now()
        self.effects: Effects = ()
        self._changes: Effects = ()  # The same without origins.
        self._known = watcher.origins.list_known()
        self._first_call = len(watcher.cluster.stubs.calls)
        self.trace = RequestTrace(watcher.idle_steps)
        self._state: Hashable = object()
        self._first_wait: Nanos | None = None

    async def wait(self, rule: WatchRule, limit: Nanos, minimum: Nanos = 0) -> None:
        """Poll until `rule` is satisfied and `minimum` has passed, but at most for `limit`."""
        watcher, start = self._watcher, self._watcher.now()
        self._first_wait = self._first_wait or start
        while True:
            now = watcher.now()
            after = await watcher.take_snapshot()
            changes = watcher.observer.compare(self._before, after, keeps_secrets=True)
            if changes != self._changes:
                issued = list_issued_values(watcher.cluster.stubs.calls, self._first_call)
                self._changes = changes
                self.effects = trace_origins(changes, {**issued, **self._known})
            self.trace.extend(watcher.cluster.network.interception.take_trace())
            state, period = rule(self.effects)
            if state != self._state:
                self._state, self.changed_at = state, now
            end = min(max(self.changed_at + period, start + minimum), start + limit)
            if now >= end:
                return
            interval = max(_MIN_POLL_INTERVAL, (now - start) // _BACKOFF_DIVISOR)
            await asyncio.sleep(min(interval, end - now + MS) / SECOND)

    def summarize(
        self, name: RequestId, request: HeldRequest, reply: ClientReply
    ) -> RequestObservation:
        """Return what has been observed so far."""
        self._watcher.origins.add_effects(self.effects)
        start = self._first_wait or self.started
        return RequestObservation(
            name,
            reply,
            self.effects,
            self._watcher.now() - start,
            self.changed_at - start,
            (*self.trace.events,),
            request.is_safe,
            request.is_repeatable,
        )


async def await_reply(sending: Awaitable[ClientReply], limit: Nanos = REPLY_TIMEOUT) -> ClientReply:
    """Return the result of `send` or `retry`. A request that times out is canceled."""
    try:
        return await asyncio.wait_for(sending, limit / SECOND)
    except TimeoutError:
        return ClientReply()
