"""Run scripts without a fault: up to the request of a case, and again to probe the recovery."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable

from msgspec.structs import replace

from weaklink.apps.sweep.effects.outcomes import find_probe_deviations, find_unfinished, is_like
from weaklink.apps.sweep.effects.records import Effects
from weaklink.apps.sweep.scenario.ports import HeldRequest
from weaklink.apps.sweep.scenario.recording import COMMAND_PAUSE
from weaklink.apps.sweep.scenario.timing import WatchPeriods
from weaklink.apps.sweep.scenario.watcher import ClusterWatcher, ScriptRun, await_reply
from weaklink.apps.sweep.session_spec import (
    CaseRecord,
    ClientReply,
    RequestId,
    RequestObservation,
    RequestProfile,
)
from weaklink.harness.base.durations import MS, SECOND, Nanos

_SUCCESSES_AFTER_FAILURE = 3  # A pool may hand out working and dead connections in turn.
_POOL_PROBES = 12  # To make a pool hand out a broken connection that it has kept.
_MIN_PROBES = 2
_MAX_RECORDED_PROBES = 4


async def back_off(elapsed: Nanos) -> None:
    """Pause before another attempt, for longer the more time has `elapsed` since the first."""
    await asyncio.sleep(max(50 * MS, elapsed // 5) / SECOND)


class ScriptProber:
    """Sends the requests of a scenario that get no fault.

    Args:
        target: The request of the run's case.
        is_command: Whether the script is a command, whose timeouts allow no long pauses.
    """

    def __init__(
        self, watcher: ClusterWatcher, target: RequestId, periods: WatchPeriods, *, is_command: bool
    ) -> None:
        self._watcher = watcher
        self._target = target
        self._periods = periods
        self._is_command = is_command

    async def settle(self) -> None:
        """Wait until the work of the start-up or of earlier requests is done."""
        watch = await self._watcher.start_watch()
        await watch.wait_until_quiet(self._watcher.facts.window)

    async def advance(self, run: ScriptRun, *, waits: bool = True) -> HeldRequest | None:
        """Send a script's requests up to the target, and return that, or None at the end."""
        async for name, request in run:
            if name == self._target:
                return request
            await await_reply(request.send())
            if request.is_safe or not waits:
                continue
            if self._is_command:
                await asyncio.sleep(COMMAND_PAUSE / SECOND)
            else:
                await self.settle()
        return None

    async def run_other_script(self, script: str) -> None:
        """Execute a script that does not have the target."""
        async with self._watcher.run_script(script) as run:
            await self.advance(run)

    async def send_another(self) -> ClientReply:
        """Execute the target's script again without waits, and return the target's reply."""
        async with self._watcher.run_script(self._target.script) as run:
            request = await self.advance(run, waits=False)
            return await await_reply(request.send()) if request else ClientReply()

    async def observe_another(
        self, profile: RequestProfile | None, limit: Nanos
    ) -> RequestObservation:
        """Execute the target's script again, and return what the target did.

        With a `profile`, the effects may take as long as `limit`. Without one, the watch ends
        when the system has been quiet for that long.
        """
        async with self._watcher.run_script(self._target.script) as run:
            request = await self.advance(run)
            if request is None:
                return RequestObservation(self._target, ClientReply())

            watch = await self._watcher.start_watch()
            reply = await await_reply(request.send(), self._periods.effect_timeout)
            if profile is None:
                await watch.wait_until_quiet(limit)
            elif is_like(reply, profile.reply):

                def rule(effects: Effects) -> tuple[Hashable, Nanos]:
                    assert profile.probe is not None
                    unfinished = find_unfinished(profile.probe, effects)
                    return bool(unfinished), limit if unfinished else profile.latency

                await watch.wait(rule, limit)

            observed = watch.summarize(self._target, request, reply)
            await self.advance(run)
            return observed

    async def probe(self, case: CaseRecord, profile: RequestProfile) -> CaseRecord:
        """Repeat a workload's script until it works, and add the result to a case."""
        if profile.probe is None:
            return case

        watcher = self._watcher
        start = watcher.now()
        failed: list[RequestObservation] = []
        required = _POOL_PROBES if watcher.cluster.steps.broken_connections else 1
        successes = 0
        while successes < required:
            elapsed = watcher.now() - start
            limit = max(self._periods.effect_timeout - elapsed, 3 * watcher.facts.window)
            seen = await self.observe_another(profile, limit)
            has_usual_reply = is_like(seen.reply, profile.reply)
            if has_usual_reply and not find_probe_deviations(profile.probe, seen):
                successes += 1
                continue

            if len(failed) == _MAX_RECORDED_PROBES:  # Keep the first ones and the latest.
                failed.pop()
            failed.append(seen)
            successes = 0
            required = max(required, _SUCCESSES_AFTER_FAILURE)
            if elapsed >= self._periods.recovery and len(failed) >= _MIN_PROBES:
                break
            await back_off(elapsed)

        return replace(
            case,
            failed_probes=tuple(failed),
            has_recovered=successes >= required,
            probe_time=watcher.now() - start,
        )
