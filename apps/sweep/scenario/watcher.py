"""Watch the stores and the steps of a running cluster."""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterable
from contextlib import asynccontextmanager
from typing import Any, TypeAlias

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.cluster.environment import ApplicationEnvironment
from weaklink.apps.intercept.steps import StepEvent, StepKind
from weaklink.apps.sweep.effects.records import Effects
from weaklink.apps.sweep.scenario.messages import count_messages
from weaklink.apps.sweep.scenario.ports import (
    EffectObserver,
    HeldRequest,
    ScenarioClient,
    ScriptExecution,
    StoreUnavailableError,
)
from weaklink.apps.sweep.scenario.stores.changes import merge_changes
from weaklink.apps.sweep.scenario.timing import REPLY_TIMEOUT, SCRIPT_TIMEOUT
from weaklink.apps.sweep.scenario.traces import RequestNamer, RequestTrace, StepKey, get_step_key
from weaklink.apps.sweep.session_spec import (
    ClientReply,
    CommitSample,
    RequestId,
    RequestObservation,
    ScenarioFacts,
)
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.nemesis.actions import CLIENTS

# Returns what matters about the effects, and how long that must stay the same.
WatchRule: TypeAlias = Callable[[Effects], tuple[Hashable, Nanos]]
MAX_REQUESTS = 20_000  # For one execution.
_MIN_POLL_INTERVAL = 25 * MS
_BACKOFF_DIVISOR = 2
_MAX_QUIET_PERIODS = 4  # Work that lasts longer is unlikely to end at all.
_STORE_TIMEOUT = 60 * SECOND
_STORE_RETRY_INTERVAL_S = 0.2
_MIN_FREE_MB = 20  # A database may delete a file that it could not finish, such as a log segment.


class ScriptRun:
    """Iterates over the requests of one execution, each with its ID."""

    def __init__(
        self, execution: ScriptExecution, namer: RequestNamer, timeout_s: float | None
    ) -> None:
        self._execution = execution
        self._namer = namer
        self._timeout_s = timeout_s
        self._count = 0
        self._problem = ""
        self._returned: list[tuple[RequestId, HeldRequest]] = []

    @property
    def failure(self) -> str:
        """As in `ScriptExecution`."""
        return self._problem or self._execution.failure

    def put_back(self, name: RequestId, request: HeldRequest) -> None:
        """Make a request that has not been sent the next one again."""
        self._returned.append((name, request))

    def __aiter__(self) -> ScriptRun:
        return self

    async def __anext__(self) -> tuple[RequestId, HeldRequest]:
        if self._returned:
            return self._returned.pop()
        self._count += 1
        if self._count > MAX_REQUESTS:
            self._problem = f"it sent more than {MAX_REQUESTS:,} requests"
            raise StopAsyncIteration
        try:
            async with asyncio.timeout(self._timeout_s):
                request = await self._execution.next_request()
        except TimeoutError:
            self._problem = f"it neither sent a request nor ended for {SCRIPT_TIMEOUT // SECOND} s"
            raise StopAsyncIteration from None
        if request is None:
            raise StopAsyncIteration
        return self._namer.identify(request.label), request


class ClusterWatcher:
    """The running cluster, as a session uses it.

    Attributes:
        facts: What is known of the scenario and the idle system.
        latest: The latest snapshot.
        poller: Evaluates the plan's properties, until they are concluded.
    """

    def __init__(
        self,
        environment: ApplicationEnvironment,
        observer: EffectObserver,
        client: ScenarioClient,
        facts: ScenarioFacts,
    ) -> None:
        assert isinstance(environment.cluster, ApplicationCluster)
        self.environment = environment
        self.cluster = environment.cluster
        self.observer = observer
        self.client = client
        self.now = environment.clock.now
        self.facts = facts
        self.latest: Any = None
        self.poller = environment.property_poller

    @asynccontextmanager
    async def run_script(
        self, script: str, *, has_timeout: bool = True
    ) -> AsyncIterator[ScriptRun]:
        """Start a script, and stop it on exit. Each script has other random values."""
        execution = await self.client.start(script, self.client.scripts.index(script))
        timeout_s = SCRIPT_TIMEOUT / SECOND if has_timeout else None
        try:
            yield ScriptRun(execution, RequestNamer(script, self.facts.labels), timeout_s)
        finally:
            await execution.close()

    def list_writes(self, events: Iterable[StepEvent]) -> list[StepKey]:
        """Return the writes of services that an idle system does not perform."""
        idle = set(self.facts.idle_steps)
        return [
            get_step_key(event)
            for event in events
            if event.kind is StepKind.WRITE
            and event.step.sender != CLIENTS
            and get_step_key(event) not in idle
        ]

    async def conclude_properties(self) -> None:
        """Give the properties their verdicts. They are not evaluated afterwards."""
        poller = self.poller
        self.poller = None
        if poller:
            await poller.poll_during(lambda: asyncio.sleep(0))

    @asynccontextmanager
    async def polling_properties(self) -> AsyncIterator[None]:
        """Evaluate the `always` properties in the background."""
        poller = self.poller
        task = asyncio.create_task(poller.poll_always()) if poller else None
        try:
            yield
        finally:
            if task and not task.cancel():  # It has already ended, so raise its exception.
                task.result()

    async def take_snapshot(self) -> Any:
        """Wait until all stores can be read, and return their contents.

        Raises:
            StoreUnavailableError: If a store stays unreadable.
            InfrastructureError: If a disk is full, so that any effect may be missing.
        """
        deadline = self.now() + _STORE_TIMEOUT
        while True:
            _require_free_space(tempfile.gettempdir())
            _require_free_space(str(self.cluster.run_directory))
            try:
                self.latest = await self.observer.take_snapshot()
            except StoreUnavailableError:
                if self.now() > deadline or self.cluster.failures.node_failures:
                    raise
                await asyncio.sleep(_STORE_RETRY_INTERVAL_S)
            else:
                return self.latest

    async def start_watch(self) -> EffectWatch:
        """Begin to collect effects and steps."""
        await self.take_snapshot()
        self.cluster.tap.interception.take_trace()
        return EffectWatch(self)


def _require_free_space(directory: str) -> None:
    usage = shutil.disk_usage(directory)
    if usage.total and usage.free < _MIN_FREE_MB * 10**6:  # Some file systems report no size.
        raise InfrastructureError(
            f"the disk of {directory} has less than {_MIN_FREE_MB} MB free, so the application's "
            "writes may fail. Free some space, or choose another TMPDIR or --results-dir",
            code=ErrorCode.DISK_FULL,
        )


class EffectWatch:
    """The effects and steps since one snapshot.

    Attributes:
        started: The time of that snapshot.
        changed_at: When a rule's result last changed.
        commits: The commits to embedded stores until then.
    """

    def __init__(self, watcher: ClusterWatcher) -> None:
        self._watcher = watcher
        self._before = watcher.latest
        self.started = self.changed_at = watcher.now()
        self.effects: Effects = ()
        self.commits = CommitSample()
        self.trace = RequestTrace(set(watcher.facts.idle_steps))
        self._state: Hashable = object()
        self._first_wait: Nanos | None = None

    async def wait(self, rule: WatchRule, limit: Nanos, minimum: Nanos = 0) -> None:
        """Poll the effects until the state that `rule` derives from them is stable.

        The rule also returns how long that state must stay the same. The wait lasts at least
        `minimum`, and at most `limit`.
        """
        watcher = self._watcher
        start = self._watcher.now()
        self._first_wait = self._first_wait or start
        while True:
            now = watcher.now()
            after = await watcher.take_snapshot()
            self.trace.extend(watcher.cluster.tap.interception.take_trace())
            changes = watcher.observer.compare(self._before, after)
            messages = count_messages(self.trace.events, set(watcher.facts.outgoing))
            self.effects = merge_changes([*changes, *messages])

            state, period = rule(self.effects)
            if state != self._state:
                self._state = state
                self.changed_at = now
                counts = watcher.observer.count_commits(self._before, after)
                self.commits = CommitSample(counts, watcher.now() - self.started)

            end = min(max(self.changed_at + period, start + minimum), start + limit)
            if now >= end:
                return
            interval = max(_MIN_POLL_INTERVAL, (now - start) // _BACKOFF_DIVISOR)
            await asyncio.sleep(min(interval, end - now + MS) / SECOND)

    async def wait_until_quiet(self, period: Nanos) -> None:
        """Wait until the system has done nothing but its idle work for `period`."""
        watcher = self._watcher
        start = watcher.now()

        def rule(effects: Effects) -> tuple[Hashable, Nanos]:
            changes = [change for change in effects if change.key not in watcher.facts.busy_tables]
            writes = watcher.list_writes(self.trace.events)
            return (start, repr(changes), frozenset(writes)), period

        await self.wait(rule, _MAX_QUIET_PERIODS * period)

    def summarize(
        self, name: RequestId, request: HeldRequest, reply: ClientReply
    ) -> RequestObservation:
        """Return what has been observed so far."""
        start = self._first_wait or self.started
        return RequestObservation(
            name,
            reply,
            self.effects,
            self._watcher.now() - start,
            self.changed_at - start,
            tuple(self.trace.events),
            request.is_safe,
            request.is_repeatable,
            self.commits,
        )


async def await_reply(sending: Awaitable[ClientReply], limit: Nanos = REPLY_TIMEOUT) -> ClientReply:
    """Return the result of `send` or `retry`. A request that times out is canceled."""
    try:
        async with asyncio.timeout(limit / SECOND):
            return await sending
    except TimeoutError:
        return ClientReply()
