"""Observe what a scenario and an idle system do without faults."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from http import HTTPStatus
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.effects import ChangeKind, Effects, TableChange, TableKey
from weaklink.harness.contracts.scenarios import (
    CommitSample,
    Repeatability,
    RequestId,
    RequestObservation,
    SessionSpec,
    SurveyRecord,
)
from weaklink.harness.contracts.steps import CLIENTS, StepEvent, StepKind
from weaklink.harness.scenario.ports import HeldRequest
from weaklink.harness.scenario.stores.uncompared import UncomparedDataMonitor
from weaklink.harness.scenario.timing import QUIET_TIME, WatchPeriods
from weaklink.harness.scenario.traces import (
    RequestNamer,
    RequestTrace,
    StepKey,
    generalize_labels,
    get_step_key,
)
from weaklink.harness.scenario.watcher import ClusterWatcher, EffectWatch, await_reply

SAMPLE_COUNT = 3
_IDLE_WINDOWS, _LONG_IDLE_WINDOWS, _WINDOW_GROWTH = 2, 5, 3


class _Execution(Struct):
    requests: list[RequestObservation]
    failure: str = ""
    stray_delay: Nanos = 0  # How long after a write the script's pause or poll saw more work.


class Survey:
    """Executes each script several times, between periods without requests.

    Args:
        is_command: Whether the script is a command, which chooses its inputs and may clean up.
    """

    def __init__(
        self,
        watcher: ClusterWatcher,
        spec: SessionSpec,
        periods: WatchPeriods,
        monitor: UncomparedDataMonitor,
        *,
        is_command: bool,
    ) -> None:
        self._watcher, self._monitor, self._is_command = watcher, monitor, is_command
        self._window = spec.window or periods.window
        self._idle_time = max(_IDLE_WINDOWS * self._window, periods.settle)
        self._changed_at: dict[TableKey, Nanos] = {}  # In a period without requests.
        everything = dict.fromkeys(watcher.client.scripts, Repeatability.SAME_INPUTS)
        self._scripts = dict(spec.scripts) or everything
        self._busy = set[TableKey]()  # What changes without requests.
        self._labels: dict[str, list[str]] = {script: [] for script in self._scripts}
        self._warm_ups: dict[str, _Execution] = {}
        self._samples: dict[str, list[_Execution]] = {}
        self._failures: dict[str, str] = {}
        self._idle_commits: list[CommitSample] = []

    async def run(self) -> SurveyRecord:
        """Return the observations, or raise StoreUnavailableError."""
        initial, initial_steps = await self._watch_idle(self._window)
        self._busy = {it.key for it in initial}
        self._watcher.idle_steps = {*map(get_step_key, initial_steps)}
        for script in self._scripts:
            await self._survey_script(script)
        idle_time, idle_since = self._idle_time * bool(self._samples), self._watcher.now()
        idle, steps = await self._watch_idle(idle_time)
        self._busy &= {it.key for it in idle}  # The rest belongs to the start-up.
        periods = [initial, idle]
        if self._count_rows(idle) or self._has_varying_counts() or self._list_stray_delays():
            # Late effects come to an end, but periodic work does not.
            idle_time = max(idle_time, _LONG_IDLE_WINDOWS * self._window)
            later, _ = await self._watch_idle(idle_time)
            last, steps = await self._watch_idle(idle_time)
            if self._count_rows(last):  # This may still be a backlog of the executions.
                periods.append(last)
                last, steps = await self._watch_idle(2 * idle_time)
            self._busy |= {it.key for it in last}
            self._watcher.idle_steps = {*map(get_step_key, steps)}
            periods += [later, last]
            late = [key for period in periods[1:] for key in self._count_rows(period)]
            delays = [self._changed_at[key] - idle_since for key in late]
            delays += self._list_stray_delays()
            if delays or self._has_varying_counts():
                await self._sample_again(max(delays, default=0))
        for script in self._samples if self._is_command else ():
            await self._check_teardown(script)
        return SurveyRecord(
            {script: self._scripts[script] for script in self._samples},
            tuple(self._rename(it) for samples in self._samples.values() for it in samples),
            tuple(it for warm_up in self._warm_ups.values() for it in self._rename(warm_up)),
            tuple(tuple(it for it in period if it.key in self._busy) for period in periods),
            steps,
            idle_time,
            self._window,
            self._monitor.extend_coverage(self._watcher.observer.coverage),
            self._failures,
            (*self._idle_commits,),
        )

    def _count_commits(self, before: Any, started: Nanos) -> CommitSample:
        counts = self._watcher.observer.count_commits(before, self._watcher.latest)
        return CommitSample(counts, self._watcher.now() - started)

    async def _watch_idle(self, duration: Nanos) -> tuple[Effects, tuple[StepEvent, ...]]:
        """Return the changes in a period, and the first occurrence of each step."""
        watch = await self._watcher.start_watch()
        watch.trace, before = RequestTrace(()), self._watcher.latest
        seen: dict[TableKey, TableChange] = {}

        def rule(effects: Effects) -> tuple[Hashable, Nanos]:
            for change in (it for it in effects if it != seen.get(it.key)):
                seen[change.key], self._changed_at[change.key] = change, self._watcher.now()
            return None, duration

        async with self._watcher.polling_properties():  # A query may have side effects.
            await watch.wait(rule, duration)
        self._idle_commits.append(self._count_commits(before, watch.started))
        firsts: dict[StepKey, StepEvent] = {}
        for event in watch.trace.events:
            firsts.setdefault(get_step_key(event), event)
        return watch.effects, (*firsts.values(),)

    async def _survey_script(self, script: str) -> None:
        initial = await self._monitor.take_checkpoint()
        first = await self._execute(script, None)
        if first.failure or not first.requests:
            self._failures[script] = first.failure or "it sent no HTTP request to the system"
            return
        self._warm_ups[script] = first
        warm = await self._monitor.take_checkpoint()  # A warm-up may create queues and fill caches.
        while self._scripts[script] is not Repeatability.NEVER:
            if samples := await self._sample(script, first):
                self._samples[script] = samples
                await self._monitor.note_changes(warm)
                return
            can_vary = self._scripts[script] is Repeatability.SAME_INPUTS and not self._is_command
            self._scripts[script] = Repeatability.NEW_INPUTS if can_vary else Repeatability.NEVER
        self._samples[script] = [first]
        await self._monitor.note_changes(initial)

    async def _sample(self, script: str, previous: _Execution | None) -> list[_Execution]:
        """Return further executions, or none if one of them does not repeat the warm-up."""
        samples = []
        for _ in range(SAMPLE_COUNT):
            previous = await self._execute(script, previous)
            if previous.failure or not self._is_repetition(previous, self._warm_ups[script]):
                return []
            samples.append(previous)
        return samples

    async def _sample_again(self, delay: Nanos) -> None:
        self._window = max(_WINDOW_GROWTH * self._window, self._window + delay)
        for script, earlier in self._samples.items():
            if self._scripts[script] is not Repeatability.NEVER:
                self._samples[script] = await self._sample(script, None) or earlier

    def _is_repetition(self, execution: _Execution, warm_up: _Execution) -> bool:
        """Return False if a request is now refused, or mostly skipped as a duplicate."""
        later = {it.request: it for it in self._rename(execution)}
        for first in self._rename(warm_up):
            if first.is_safe or not (again := later.get(first.request)):
                continue
            tables = {key.table for key in self._count_rows(first.effects)}
            kept = tables & {it.key.table for it in again.effects}
            if again.reply.status >= 400 > first.reply.status or 2 * len(kept) < len(tables):
                return False
        return True

    def _has_varying_counts(self) -> bool:
        counts: dict[RequestId, dict[TableKey, int]] = {}
        return any(
            counts.setdefault(it.request, rows := self._count_rows(it.effects)) != rows
            for samples in self._samples.values()
            for sample in samples
            for it in self._rename(sample)
        )

    def _list_stray_delays(self) -> list[Nanos]:
        """Return the delay of each script that always waits longer for its work than the survey."""
        delays = ([it.stray_delay for it in samples] for samples in self._samples.values())
        return [max(it) for it in delays if all(it)]

    def _count_rows(self, effects: Effects) -> dict[TableKey, int]:
        return {it.key: it.count for it in effects if it.key not in self._busy}

    async def _check_teardown(self, script: str) -> None:
        """Find out whether a command works after one that a fault has cut short."""
        if self._scripts[script] is Repeatability.NEVER:
            return
        last = self._samples[script][-1]
        writes = [i for i, it in enumerate(last.requests) if self._count_rows(it.effects)]
        deletes = (
            index
            for index in writes[1:]
            if any(it.key.kind is ChangeKind.DELETE for it in last.requests[index].effects)
        )
        cut = next(deletes, len(last.requests))
        await self._execute(script, last, stop_after=cut)
        again = await self._execute(script, last)
        if again.failure or not self._is_repetition(again, last):
            self._scripts[script] = Repeatability.AFTER_TEARDOWN
        elif cut < len(last.requests) and self._list_counts(again) != self._list_counts(last):
            self._scripts[script] = Repeatability.SAME_AFTER_TEARDOWN

    def _list_counts(self, execution: _Execution) -> list[dict[TableKey, int]]:
        return [self._count_rows(it.effects) for it in execution.requests if not it.is_safe]

    async def _execute(
        self, script: str, previous: _Execution | None, stop_after: int = 0
    ) -> _Execution:
        execution, earlier = _Execution([]), previous.requests if previous else ()
        requests, now, written_at = execution.requests, self._watcher.now, 0
        has_new_inputs = self._scripts[script] is Repeatability.NEW_INPUTS
        async with self._watcher.run_script(script, (), has_new_inputs=has_new_inputs) as run:
            async for name, request in run:
                has_stray_work = bool(written_at) and await self._has_worked_in_pause()
                model, started = _find_counterpart(request, requests, earlier), now()
                self._learn_label(name, model)
                requests.append(await self._observe(name, request, model))
                if has_stray_work or (written_at and self._is_poll_with_effects(requests)):
                    execution.stray_delay = max(execution.stray_delay, started - written_at)
                written_at = written_at if request.is_safe else started
                if len(requests) == stop_after:
                    return execution
            if written_at and await self._has_worked_in_pause(may_clean_up=True):
                execution.stray_delay = max(execution.stray_delay, now() - written_at)
            return replace(execution, failure=run.failure)

    async def _has_worked_in_pause(self, *, may_clean_up: bool = False) -> bool:
        """Return whether anything was written since the last watch, except by a teardown."""
        watch = EffectWatch(self._watcher)
        await watch.wait(lambda _: (None, 0), 0)
        kinds = {key.kind for key in self._count_rows(watch.effects)}
        kinds -= {ChangeKind.DELETE} if may_clean_up else set()
        return bool(kinds or self._list_writes(watch.trace.events))

    def _is_poll_with_effects(self, requests: Sequence[RequestObservation]) -> bool:
        """Return whether the last request is a read that had no effects at an earlier attempt."""
        last = requests[-1]
        attempts = (it for it in requests if it.request.label == last.request.label)
        tables = [self._count_rows(it.effects).keys() for it in attempts]
        return last.is_safe and any(tables[-1] - it for it in tables)

    def _learn_label(self, name: RequestId, model: RequestObservation | None) -> None:
        """Mask a name in a path if it is different in each execution."""
        labels = self._labels[name.script]
        if name.label in labels:
            return
        if model and model.request.label in labels:
            labels.remove(model.request.label)
        labels.append((model and generalize_labels(model.request.label, name.label)) or name.label)

    def _rename(self, execution: _Execution) -> tuple[RequestObservation, ...]:
        if not execution.requests:
            return ()
        script = execution.requests[0].request.script
        namer = RequestNamer(script, self._labels[script])
        return (
            *(replace(it, request=namer.identify(it.request.label)) for it in execution.requests),
        )

    async def _observe(
        self, name: RequestId, request: HeldRequest, model: RequestObservation | None
    ) -> RequestObservation:
        """Watch a request for a whole window, or until it has done what its `model` did."""
        started = self._watcher.now()
        watch = await self._watcher.start_watch()
        before, commits = self._watcher.latest, dict[Hashable, CommitSample]()
        reply = await await_reply(request.send())

        def rule(effects: Effects) -> tuple[Hashable, Nanos]:
            rows, caused = self._count_rows(effects), watch.trace.list_caused()
            writes = self._list_writes(caused)
            if model:
                has_rows = rows == self._count_rows(model.effects)
                is_done = has_rows and writes >= self._list_writes(model.steps)
            else:
                is_declined = reply.status >= HTTPStatus.TEMPORARY_REDIRECT
                is_done = (request.is_safe or is_declined) and not (rows or writes)
            state = repr([it for it in effects if it.key in rows]), frozenset(writes)
            commits.setdefault(state, self._count_commits(before, started))
            return state, QUIET_TIME if is_done else self._window

        await watch.wait(rule, _WINDOW_GROWTH * self._window, model.latency if model else 0)
        return replace(watch.summarize(name, request, reply), commits=commits.popitem()[1])

    def _list_writes(self, events: Iterable[StepEvent]) -> set[StepKey]:
        writes = (it for it in events if it.kind is StepKind.WRITE and it.step.sender != CLIENTS)
        return {*map(get_step_key, writes)} - self._watcher.idle_steps


def _find_counterpart(
    request: HeldRequest, done: Sequence[RequestObservation], earlier: Sequence[RequestObservation]
) -> RequestObservation | None:
    """Return the request at the same position of an earlier execution, if it has the same form."""
    position = sum(it.is_safe == request.is_safe for it in done)
    candidates = [it for it in earlier if it.is_safe == request.is_safe][position : position + 1]
    return next(
        (it for it in candidates if generalize_labels(it.request.label, request.label)), None
    )
