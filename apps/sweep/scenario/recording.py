"""Run a scenario once, save a checkpoint before each write, and watch the idle system."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Iterable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.checkpoints.store import CheckpointError
from weaklink.apps.intercept.steps import StepEvent
from weaklink.apps.sweep.effects.records import ChangeKind, Effects, RowChange, TableKey
from weaklink.apps.sweep.scenario.gate_queue import RequestGroup
from weaklink.apps.sweep.scenario.messages import find_outgoing_messages
from weaklink.apps.sweep.scenario.ports import HeldRequest
from weaklink.apps.sweep.scenario.saved_request import save_request
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.apps.sweep.scenario.stores.uncompared import UncomparedDataMonitor
from weaklink.apps.sweep.scenario.timing import WatchPeriods
from weaklink.apps.sweep.scenario.traces import RequestNamer, StepKey, get_step_key
from weaklink.apps.sweep.scenario.watcher import ClusterWatcher, await_reply
from weaklink.apps.sweep.session_spec import (
    FIRST_CHECKPOINT,
    ClientReply,
    CommitSample,
    RecordedRequest,
    RequestId,
    ScenarioRecording,
    SessionSpec,
    StartMode,
)
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.nemesis.actions import CLIENTS

# A test has its own timeouts, so the jobs of one write get only this long before the next write.
COMMAND_PAUSE = 300 * MS
_SAMPLES_PER_WINDOW = 3
_LONG_IDLE_FACTOR = 3
_MAX_LONG_IDLE_PERIODS = 2  # Together, they last about as long as a case waits for an effect.
_MAX_EVENTS = 100_000


class _Period(Struct):
    """The tables that changed in some time, and the first occurrence of each step."""

    tables: set[TableKey] = set()
    steps: dict[StepKey, StepEvent] = {}


class _Entry(Struct):
    """A recorded request, with the periods before and after its reply."""

    request: RequestId
    reply: ClientReply
    checkpoint: str
    during: _Period
    after: _Period


class ScenarioRecorder:
    """Records each script of a scenario once.

    Args:
        is_command: Whether the script is a command. Its reads get no faults unless they are named.
    """

    def __init__(
        self, watcher: ClusterWatcher, spec: SessionSpec, periods: WatchPeriods, *, is_command: bool
    ) -> None:
        self._watcher = watcher
        self._spec = spec
        self._periods = periods
        self._is_command = is_command
        self._lock = asyncio.Lock()  # Stores cannot be read during a checkpoint.
        self._period = _Period()
        self._entries: list[_Entry] = []
        self._events: list[StepEvent] = []
        self._new_keys: set[str] = set()
        self._written_at: Nanos = 0
        self._delays: dict[TableKey, Nanos] = {}  # The longest from a write's reply to a change.
        self._writing_reads: set[str] = set()
        self._failures: dict[str, str] = {}
        self._idle_effects: list[Effects] = []
        self._idle_commits: list[CommitSample] = []
        self._checkpoint_problem = ""

    async def run(self, monitor: UncomparedDataMonitor, rules: IgnoreRules) -> ScenarioRecording:
        """Return the recording, or raise StoreUnavailableError."""
        watcher = self._watcher
        started_s = time.time()
        await watcher.start_watch()
        initial = await self._watch_idle(self._periods.window)
        watcher.facts = replace(watcher.facts, idle_steps=tuple(initial.steps))

        has_first_checkpoint = await self._save_checkpoint(FIRST_CHECKPOINT)
        if self._spec.is_interactive and not has_first_checkpoint:  # Fail before the user clicks.
            failure = (
                "the system could not be saved, which --interactive requires: "
                f"{self._checkpoint_problem}. Give a command after `--` instead"
            )
            return ScenarioRecording(failures=dict.fromkeys(watcher.client.scripts, failure))

        uncompared = await monitor.take_checkpoint()
        for script in watcher.client.scripts:
            await self._record_script(script)
        scripts = tuple(name for name in watcher.client.scripts if name not in self._failures)
        if not scripts:
            return ScenarioRecording(stores=watcher.observer.coverage, failures=self._failures)
        await monitor.note_changes(uncompared)

        idle, idle_time = await self._watch_periodic_work(initial)
        entries = [entry for entry in self._entries if entry.request.script in scripts]
        outgoing = find_outgoing_messages(self._events, rules)
        facts = replace(
            watcher.facts,
            scripts=scripts,
            labels=tuple(dict.fromkeys(entry.request.label for entry in entries)),
            window=self._choose_window(idle.tables),
            idle_steps=tuple(sorted(idle.steps)),
            busy_tables=tuple(sorted(idle.tables)),
            outgoing=tuple(sorted(outgoing - {step for step, _, _ in idle.steps})),
            started_s=started_s,
        )
        return ScenarioRecording(
            facts,
            tuple(_summarize_entry(entry, idle) for entry in entries),
            monitor.extend_coverage(watcher.observer.coverage),
            background=tuple(
                tuple(change for change in effects if change.key in idle.tables)
                for effects in self._idle_effects
            ),
            idle_steps=tuple(idle.steps.values()),
            idle_time=idle_time,
            idle_commits=tuple(self._idle_commits),
            failures=self._failures,
            writing_reads=tuple(sorted(self._writing_reads)),
            has_first_checkpoint=has_first_checkpoint,
            checkpoint_problem=self._checkpoint_problem,
        )

    async def _watch_periodic_work(self, initial: _Period) -> tuple[_Period, Nanos]:
        """Wait for the scenario's jobs to end, and return an idle period with its duration.

        Late effects come to an end, but periodic work does not. Changes that the `initial` period
        did not have are therefore attributed to the last request, unless they continue.
        """
        short = max(2 * self._periods.window, self._periods.settle)
        duration = short
        idle = await self._watch_idle(duration)
        for _ in range(_MAX_LONG_IDLE_PERIODS):
            if idle.tables <= initial.tables:
                break
            if self._entries:
                self._entries[-1].after.tables |= idle.tables
            duration = _LONG_IDLE_FACTOR * short
            idle = await self._watch_idle(duration)
        return idle, duration

    def _choose_window(self, busy_tables: Collection[TableKey]) -> Nanos:
        """Return how long later runs wait for the effects of a request without a fault.

        If the slowest recorded effect took at least half of the default, its delay is added, up to
        the longest wait of a case. `busy_tables` change without a request, so they do not count.
        """
        window = self._periods.window
        delays = [delay for table, delay in self._delays.items() if table not in busy_tables]
        delay = max(delays, default=0)
        if delay < window // 2:
            return window
        return window + min(delay, max(self._periods.effect_timeout, self._periods.settle))

    async def _record_script(self, script: str) -> None:
        watcher = self._watcher
        namer = RequestNamer(script, ())
        has_requests = False
        self._period = _Period()
        sampler = asyncio.create_task(self._sample_forever())
        try:
            async with watcher.run_script(script, has_timeout=not self._spec.is_interactive) as run:
                async for _, request in run:
                    has_requests = True
                    if self._may_get_faults(request):
                        await self._record_request(request, namer)
                    else:
                        await self._pass_read(request)
                if run.failure or not has_requests:
                    self._failures[script] = run.failure or "it sent no HTTP request to the system"
                    return
            await asyncio.sleep(self._periods.window / SECOND)
        finally:
            if not sampler.cancel():  # It has already ended, so raise its exception.
                sampler.result()
        await self._sample()

    def _may_get_faults(self, request: HeldRequest) -> bool:
        if not (request.is_safe and self._is_command):
            return True
        return any(text.lower() in request.label.lower() for text in self._spec.named_reads)

    async def _record_request(self, request: HeldRequest, namer: RequestNamer) -> None:
        """Save a checkpoint, send a request, and note what changes before and after its reply."""
        now = self._watcher.now
        if self._written_at:
            pause = COMMAND_PAUSE if self._is_command else self._periods.window
            await asyncio.sleep(max(0, self._written_at + pause - now()) / SECOND)

        checkpoint = f"request-{len(self._entries) + 1}"
        is_saved = self._spec.start is StartMode.REPLAY and await self._save_checkpoint(checkpoint)
        await self._sample()
        name = namer.identify(_mask_keys(request.label, self._new_keys))

        during = self._period = _Period()
        if not request.is_safe:
            self._written_at = 0
        before = self._watcher.latest
        reply = await await_reply(request.send())
        await self._sample()
        # The samples during a slow request also have intermediate states, which no replay shows.
        changes = self._watcher.observer.compare(before, self._watcher.latest)
        during.tables = {change.key for change in changes}
        if not request.is_safe:
            self._written_at = now()
        self._period = _Period()

        if not (is_saved and self._save_request(request, checkpoint)):
            checkpoint = ""
        self._entries.append(_Entry(name, reply, checkpoint, during, self._period))

    async def _pass_read(self, request: HeldRequest) -> None:
        """Send a read that gets no faults, and note whether it makes its receiver write."""
        if self._spec.is_interactive:  # A person's pauses say nothing about the delay of a job.
            self._written_at = self._watcher.now()
        self._take_steps()
        start = len(self._events)
        await await_reply(request.send())
        self._take_steps()
        events = self._events[start:]
        receivers = {event.step.receiver for event in events if event.step.sender == CLIENTS}
        if any(step.sender in receivers for step, _, _ in self._watcher.list_writes(events)):
            self._writing_reads.add(request.label)

    async def _save_checkpoint(self, name: str) -> bool:
        if self._checkpoint_problem or not self._spec.checkpoint_store:
            return False
        try:
            async with self._lock:
                await self._watcher.cluster.checkpoints.save(name)
        except CheckpointError as error:
            self._checkpoint_problem = str(error)
        return not self._checkpoint_problem

    def _save_request(self, request: HeldRequest, checkpoint: str) -> bool:
        assert isinstance(request, RequestGroup)
        try:
            save_request(request, self._spec.checkpoint_store, checkpoint)
        except OSError as error:
            self._checkpoint_problem = str(error)
        return not self._checkpoint_problem

    async def _watch_idle(self, duration: Nanos) -> _Period:
        watcher = self._watcher
        before = watcher.latest
        started = watcher.now()
        self._period = _Period()
        async with watcher.polling_properties():  # A query may have side effects.
            while watcher.now() < started + duration:
                await self._sample_later()
        self._idle_effects.append(watcher.observer.compare(before, watcher.latest))
        commits = watcher.observer.count_commits(before, watcher.latest)
        self._idle_commits.append(CommitSample(commits, watcher.now() - started))
        return self._period

    async def _sample_forever(self) -> None:
        while True:
            await self._sample_later()

    async def _sample_later(self) -> None:
        await asyncio.sleep(self._periods.window / _SAMPLES_PER_WINDOW / SECOND)
        await self._sample()

    async def _sample(self) -> None:
        """Add the changes and the steps since the last call to the current period."""
        watcher = self._watcher
        async with self._lock:
            before = watcher.latest
            now = watcher.now()
            for change in watcher.observer.compare(before, await watcher.take_snapshot()):
                key = change.key
                self._period.tables.add(key)
                if self._written_at:
                    self._delays[key] = max(self._delays.get(key, 0), now - self._written_at)
                if key.kind is ChangeKind.INSERT:
                    self._new_keys.update(_list_identifiers(change.rows))
            self._take_steps()

    def _take_steps(self) -> None:
        events = self._watcher.cluster.tap.interception.take_trace()
        self._events += events[: _MAX_EVENTS - len(self._events)]
        for event in events:
            self._period.steps.setdefault(get_step_key(event), event)


def _list_identifiers(rows: Iterable[RowChange]) -> Iterator[str]:
    """Yield the keys of rows, and their texts other than the lower-case words that routes have.

    >>> list(_list_identifiers([RowChange({"code": "DURLEV", "kind": "talks"}, key="7")]))
    ['7', 'DURLEV']
    """
    for row in rows:
        if row.key:
            yield row.key
        for value in row.values.values():
            if isinstance(value, str) and value != value.lower():
                yield value


def _mask_keys(label: str, keys: Collection[str]) -> str:
    """Mask the IDs of new rows in a path, so that the next recording has the same label.

    >>> _mask_keys("PUT /users/xKqz", {"xKqz"})
    'PUT /users/*'
    """
    return "/".join("*" if segment in keys else segment for segment in label.split("/"))


def _summarize_entry(entry: _Entry, idle: _Period) -> RecordedRequest:
    def list_tables(keys: Iterable[TableKey]) -> tuple[TableKey, ...]:
        return tuple(sorted(key for key in keys if key not in idle.tables))

    steps = entry.during.steps | entry.after.steps
    return RecordedRequest(
        entry.request,
        entry.reply,
        list_tables(entry.during.tables),
        list_tables(entry.after.tables),
        tuple(event for key, event in steps.items() if key not in idle.steps),
        entry.checkpoint,
    )
