"""Execute scripts without a fault: as controls before the cases, and as probes after each."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from contextlib import AbstractAsyncContextManager

from msgspec.structs import replace

from weaklink.checker.effects.outcomes import find_probe_deviations, is_success
from weaklink.checker.effects.reference import find_deviations, widen_forms, widen_reference
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.effects import DeviationKind, Effects, TableKey
from weaklink.harness.contracts.scenarios import (
    CaseRecord,
    ClientReply,
    Repeatability,
    RequestId,
    RequestObservation,
    SessionSpec,
)
from weaklink.harness.scenario.late_effects import IdentityLog, drop_masked
from weaklink.harness.scenario.ports import HeldRequest
from weaklink.harness.scenario.timing import REPLY_TIMEOUT
from weaklink.harness.scenario.watcher import ClusterWatcher, EffectWatch, ScriptRun, await_reply

CONTROL_COUNT = 2  # After the warm-up, for a case that runs alone.
_MAX_CONTROLS, _CONTROL_WINDOWS = 5, 3
_SUCCESSES_AFTER_FAILURE = 3  # A pool may hand out working and dead connections in turn.
_MIN_PROBES, _MAX_RECORDED_PROBES = 2, 4
_PROBE_INTERVAL, _BACKOFF_DIVISOR = 50 * MS, 5
_UNFINISHED = (DeviationKind.MISSING, DeviationKind.CHANGED)


class ScriptProber:
    """Sends the requests that get no fault, and compares them with their `profiles`.

    Args:
        on_late_effects: Receives the changes that occur between requests.
    """

    def __init__(
        self, watcher: ClusterWatcher, spec: SessionSpec, on_late_effects: Callable[[Effects], None]
    ) -> None:
        self._watcher, self._spec, self._on_late_effects = watcher, spec, on_late_effects
        self.profiles = {it.request: it for it in spec.profiles}
        self.identities = IdentityLog()
        self.latest_effects: dict[RequestId, Effects] = {}
        self._fixtures = set[TableKey]()  # What a command changes without a request.
        self._deviated = set[Hashable]()  # In any control execution.
        self._is_calibrating = False

    def run_script(self, script: str) -> AbstractAsyncContextManager[ScriptRun]:
        """Start a script with suitable inputs."""
        labels = [it.label for it in self.profiles if it.script == script]
        has_new_inputs = self._spec.scripts[script] is Repeatability.NEW_INPUTS
        return self._watcher.run_script(script, labels, has_new_inputs=has_new_inputs)

    async def start_watch(self) -> EffectWatch:
        """Report what has changed since the previous watch, and start a new one."""
        watcher, previous = self._watcher, self._watcher.latest
        watch = await watcher.start_watch()
        changes = () if previous is None else watcher.observer.compare(previous, watcher.latest)
        if self._is_calibrating:
            self._fixtures |= {it.key for it in changes}
        self.report_late(tuple(it for it in changes if it.key not in self._fixtures))
        return watch

    def report_late(self, effects: Effects) -> None:
        """Report changes that belong to no request, unless they are masked."""
        if effects and (late := drop_masked(effects, self.profiles.values())):
            self._on_late_effects(late)

    async def calibrate(self, script: str, controls: int) -> None:
        """Warm up, and mask what differs between clusters, such as a port in a stored URL."""
        self._is_calibrating = True
        await self._watcher.take_snapshot()
        for index in range(1 + max(controls, _MAX_CONTROLS)):
            if await self._run_control(script) and index >= controls:
                break
        await self.start_watch()
        self._is_calibrating = False

    async def _run_control(self, script: str) -> bool:
        """Return whether an execution matches the profiles, after masking what has deviated twice.

        One deviation proves nothing: a program may be cold, or the machine may have stalled. A
        trait is dropped at once if nothing else deviates.
        """
        is_matching = True
        async with self.run_script(script) as run:
            async for name, request in run:
                seen = await self.observe(name, request, _CONTROL_WINDOWS * self._spec.window)
                if not (profile := self.profiles.get(name)):
                    continue
                widened = widen_forms(profile.reference, seen.effects)
                deviations = find_deviations(widened, seen.effects)
                facts = {(name, it.key, it.kind, it.column) for it in deviations}
                if not is_success(seen.reply, profile):
                    is_matching = False
                elif not facts <= self._deviated:
                    is_matching = False
                    self._deviated |= facts
                else:
                    reference = widen_reference(widened, seen.effects) if facts else widened
                    self.profiles[name] = replace(profile, reference=reference)
        return is_matching

    async def observe(
        self, name: RequestId, request: HeldRequest, effect_timeout: Nanos
    ) -> RequestObservation:
        """Send a request, and wait at most for `effect_timeout` until it has had its effects."""
        watch, profile = await self.start_watch(), self.profiles.get(name)
        timeout = REPLY_TIMEOUT if self._is_calibrating else effect_timeout + self._spec.window
        reply = await await_reply(request.send(), timeout)

        def rule(effects: Effects) -> tuple[Hashable, Nanos]:
            if not (profile and is_success(reply, profile)):
                return None, 0
            forms = () if self._is_calibrating else profile.reference.forms
            deviations = find_deviations(replace(profile.reference, forms=forms), effects)
            if any(it.kind in _UNFINISHED for it in deviations):
                return _UNFINISHED, effect_timeout
            return bool(deviations), self._spec.window * bool(deviations)  # Such as a job's row.

        await watch.wait(rule, effect_timeout, profile.latency if profile else 0)
        self.identities.add_normal(watch.effects)
        self.latest_effects[name] = watch.effects
        if profile is None and request.is_safe and not self._is_calibrating:
            self.report_late(watch.effects)
        return watch.summarize(name, request, reply)

    async def clean_up(self, script: str) -> None:
        """Execute a script only for its teardown."""
        async with self.run_script(script) as run:
            async for name, request in run:
                await self.observe(name, request, self._spec.window)

    def is_normal(self, seen: RequestObservation) -> bool:
        """Return whether a request did what it should, and report any surplus as late."""
        if not (profile := self.profiles.get(seen.request)):
            return True
        deviations = find_deviations(profile.reference, seen.effects)
        keys = {it.key for it in deviations if it.kind not in _UNFINISHED}
        self.report_late(tuple(it for it in seen.effects if it.key in keys))
        return is_success(seen.reply, profile) and not find_probe_deviations(profile, seen)

    async def probe(
        self, case: CaseRecord, script: str, effect_timeout: Nanos, limit: Nanos, successes: int = 1
    ) -> CaseRecord:
        """Repeat a script until it works, and add the result to a case.

        Args:
            case: The observations so far.
            script: The name of the script.
            effect_timeout: How long each request's effects may take.
            limit: How long probes may fail.
            successes: How many probes in a row must work, if none fails.
        """
        now = self._watcher.now
        start, failed, remaining = now(), list[RequestObservation](), successes
        while remaining:
            began = now() - start
            wait = (
                effect_timeout if began < effect_timeout else _CONTROL_WINDOWS * self._spec.window
            )
            if (problem := await self._run_probe(script, wait)) is None:
                remaining -= 1
                continue
            failed[_MAX_RECORDED_PROBES - 1 :] = [problem]
            remaining = max(successes, _SUCCESSES_AFTER_FAILURE)
            if began >= limit and len(failed) >= _MIN_PROBES:
                break
            pause = min(max(_PROBE_INTERVAL, began // _BACKOFF_DIVISOR), max(0, limit - began))
            await asyncio.sleep(pause / SECOND)
        return replace(
            case, failed_probes=(*failed,), has_recovered=not remaining, probe_time=now() - start
        )

    async def _run_probe(self, script: str, effect_timeout: Nanos) -> RequestObservation | None:
        """Return the first request that went wrong, or that a failed script did not send."""
        problem, unsent = None, {it: None for it in self.profiles if it.script == script}
        async with self.run_script(script) as run:
            async for name, request in run:
                unsent.pop(name, None)
                seen = await self.observe(
                    name, request, self._spec.window if problem else effect_timeout
                )
                if not (problem or self.is_normal(seen)):
                    problem = seen
            if run.failure and unsent and not problem:
                return RequestObservation(next(iter(unsent)), ClientReply())
        return problem
