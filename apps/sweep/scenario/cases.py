"""Reach one request of a scenario, and run a case, a control or a reference run with it.

A case injects its fault, watches the effects, and checks the properties before any further request,
because a request can resume work that the fault has stranded. Only then does it retry and probe.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Sequence
from contextlib import ExitStack, suppress

from msgspec.structs import replace

from weaklink.apps.intercept.steps import StepFault
from weaklink.apps.sweep.effects.outcomes import (
    classify_case,
    classify_request,
    find_unfinished,
    is_like,
    is_retry_answered,
)
from weaklink.apps.sweep.effects.records import ChangeKind, DeviationKind, EffectOutcome, Effects
from weaklink.apps.sweep.effects.reference import (
    find_deviations,
    has_expected_effects,
    is_comparable,
)
from weaklink.apps.sweep.scenario.ports import HeldRequest, StoreUnavailableError
from weaklink.apps.sweep.scenario.probes import ScriptProber, back_off
from weaklink.apps.sweep.scenario.step_faults import ArmedStepFault
from weaklink.apps.sweep.scenario.timing import QUIET_TIME, REPLY_TIMEOUT, WatchPeriods
from weaklink.apps.sweep.scenario.traces import generalize_labels
from weaklink.apps.sweep.scenario.watcher import ClusterWatcher, EffectWatch, ScriptRun, await_reply
from weaklink.apps.sweep.session_spec import (
    CaseKind,
    CaseRecord,
    CaseSpec,
    ClientReply,
    ControlSpec,
    RequestObservation,
    RequestProfile,
    SessionSpec,
    StartMode,
)
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.history.op import Op
from weaklink.nemesis.actions import CLIENTS, Action, ActionResult, KillNode, StartNode

BACKLOG_SIZE = 30
_REFERENCE_QUIET_TIME = 10 * SECOND  # The first job of a worker is slow on a busy machine.
_MAX_POOL_ERRORS = 12  # A pool may return one error for each dead connection.


class CaseRunner:
    """Does the work of a session that has a request.

    Args:
        record: Adds an event to the history.
        is_command: Whether the script is a command, which is stopped after the request.
    """

    def __init__(
        self,
        watcher: ClusterWatcher,
        spec: SessionSpec,
        periods: WatchPeriods,
        record: Callable[[Op], None],
        *,
        is_command: bool,
    ) -> None:
        assert spec.request is not None
        self._watcher = watcher
        self._spec = spec
        self._periods = periods
        self._record = record
        self._is_command = is_command
        self._target = spec.request
        self._window = spec.facts.window
        self._effect_timeout = max(periods.effect_timeout, self._window)
        self._prober = ScriptProber(watcher, spec.request, periods, is_command=is_command)
        self._blank = CaseRecord(spec.case.description if spec.case else "no fault")
        self._restarted: set[str] = set()

    @property
    def _profile(self) -> RequestProfile:
        assert self._spec.profile is not None
        return self._spec.profile

    async def run(self) -> CaseRecord:
        """Return what the request did. If it could not be observed, the record has a `problem`."""
        try:
            result = await self._reach_and_send()
        except StoreUnavailableError as error:
            return replace(self._blank, problem=str(error))
        return replace(result, stores=self._watcher.observer.coverage)

    async def _reach_and_send(self) -> CaseRecord:
        spec = self._spec
        scripts = spec.facts.scripts
        if not self._is_command:
            await self._prober.settle()
        for script in scripts[: scripts.index(self._target.script)]:
            await self._prober.run_other_script(script)

        async with self._watcher.run_script(self._target.script) as run:
            request: HeldRequest | None
            if spec.start is StartMode.REPLAY:
                _, request = await anext(run)
            else:
                request = await self._prober.advance(run)
            if request is None:
                reason = run.failure or "it ended first"
                problem = f"the scenario did not send {self._target.label} again: {reason}"
                return replace(self._blank, problem=problem)

            if self._is_command:
                await self._prober.settle()
            if spec.advances_sequences:
                await self._watcher.observer.advance_sequences()
            watch = await self._watcher.start_watch()

            if spec.case:
                return await self._run_case(spec.case, run, request, watch)
            if spec.control:
                return await self._run_control(spec.control, request, watch)
            return await self._run_reference(request, watch)

    async def _run_reference(self, request: HeldRequest, watch: EffectWatch) -> CaseRecord:
        """Observe the request without a fault: once, sent again, and in a new run of its script."""
        reply = await await_reply(request.send())
        quiet_time = min(self._periods.settle, _REFERENCE_QUIET_TIME)
        await watch.wait_until_quiet(max(self._window, quiet_time))
        first = watch.summarize(self._target, request, reply)

        reply = await await_reply(request.retry())
        await watch.wait_until_quiet(self._window + first.latency)
        second = replace(watch.summarize(self._target, request, reply), steps=())
        result = replace(self._blank, faulted=first, retry=second)
        if self._is_command:
            return result

        probe = await self._prober.observe_another(None, self._window + first.latency)
        return replace(result, probe=probe)

    async def _run_control(
        self, control: ControlSpec, request: HeldRequest, watch: EffectWatch
    ) -> CaseRecord:
        """Reproduce the restarts and the wait of a case without its fault, then retry and probe."""
        reply = ClientReply()
        if control.sends_first:
            reply = await await_reply(request.send())
            await self._watch_attempt(self._blank, request, reply, watch, self._window)

        for node in control.restarted:
            await self._apply([KillNode(node)])
            await self._apply([StartNode(node)])
        await asyncio.sleep(max(0, watch.started + control.wait - self._watcher.now()) / SECOND)
        await watch.wait_until_quiet(self._window)

        result = replace(self._blank, faulted=watch.summarize(self._target, request, reply))
        result = await self._retry(result, request, watch)
        return await self._prober.probe(result, self._profile)

    async def _run_case(
        self, case: CaseSpec, run: ScriptRun, request: HeldRequest, watch: EffectWatch
    ) -> CaseRecord:
        """Inject the faults, watch the request's effects, and then check the recovery."""
        watcher = self._watcher
        crashes = watcher.cluster.starter.restarter.count_crashes()
        if case.kind is CaseKind.DOUBLE_SUBMIT:
            result, reply = await self._submit_twice(request)
        else:
            result, reply = await self._inject(case, request)
        if result.problem or not result.is_reached:
            await watch.wait_until_quiet(0)
            return replace(result, faulted=watch.summarize(self._target, request, reply))

        hold = self._periods.settle if case.awaits_retries else self._window
        async with watcher.polling_properties():
            result = await self._watch_attempt(result, request, reply, watch, hold)
        if watcher.poller:  # Properties may wait longer than effects, so watch those again.
            await watcher.poller.wait_until_holding()
            result = await self._watch_attempt(result, request, reply, watch, hold)

        self._restarted.update(watcher.cluster.starter.restarter.count_crashes() - crashes)
        result = replace(result, restarted=tuple(sorted(self._restarted)))
        if not is_comparable(self._profile.reference, watch.effects):
            return replace(result, problem="too many rows changed to find those of the request")
        if case.kind is not CaseKind.SINGLE:
            return result
        return await self._follow_up(result, run, request, watch)

    async def _follow_up(
        self, result: CaseRecord, run: ScriptRun, request: HeldRequest, watch: EffectWatch
    ) -> CaseRecord:
        """After the faulted attempt, retry the request and probe whether the system recovered.

        If written checks examine the client's history, the client retries and continues on its own.
        They would not know of a retry by the harness, so they are concluded before any such retry.
        """
        assert result.faulted is not None
        difference = classify_request(self._profile, result.faulted)
        is_partial = difference is not None and difference.outcome is EffectOutcome.PARTIAL
        is_decided = difference is not None and difference.outcome is not EffectOutcome.EXTRA
        has_usual_reply = is_like(result.faulted.reply, self._profile.reply)
        client_may_retry = request.is_repeatable and not has_usual_reply
        has_checked_client = self._spec.has_checks and not self._is_command

        if has_checked_client and client_may_retry:
            result = await self._watch_own_retries(result, run, watch)
        needs_retry = is_partial or not (is_decided or has_checked_client)
        if result.retry is None and needs_retry:
            await self._watcher.conclude_properties()
            result = await self._retry(result, request, watch)
            if has_checked_client:
                return result
        elif has_checked_client:
            await self._prober.advance(run)

        result = await self._prober.probe(result, self._profile)
        if has_checked_client and result.has_recovered is not False:
            scripts = self._spec.facts.scripts
            for script in scripts[scripts.index(self._target.script) + 1 :]:
                await self._prober.run_other_script(script)
        return result

    async def _submit_twice(self, request: HeldRequest) -> tuple[CaseRecord, ClientReply]:
        self._watcher.cluster.tap.interception.hold_writes()
        first, second = await asyncio.gather(
            await_reply(request.retry()), await_reply(request.retry())
        )
        return replace(self._blank, kind=CaseKind.DOUBLE_SUBMIT, other_replies=(second,)), first

    async def _inject(self, case: CaseSpec, request: HeldRequest) -> tuple[CaseRecord, ClientReply]:
        """Send a request, and return when its faults have ended, or cannot be expected anymore."""
        backlog: list[ClientReply] = []
        with ExitStack() as cleanup:
            armed = [
                ArmedStepFault(
                    _address_fault(fault, request.label),
                    duration,
                    self._watcher.cluster,
                    self._apply,
                    self._record,
                )
                for fault, duration in case.faults
            ]
            sending = asyncio.create_task(request.send())
            cleanup.callback(sending.cancel)
            for fault in armed:
                cleanup.callback(fault.cancel)

            for fault, (spec, duration) in zip(armed, case.faults, strict=True):
                await self._await_step(fault, sending, case.step_timeout)
                if spec.effect.is_repeat and spec.step.sender == CLIENTS:
                    await asyncio.wait([sending], timeout=duration / SECOND)
                    await fault.end()
                if case.kind is CaseKind.BACKLOG and fault.is_reached.is_set():
                    backlog = await self._send_backlog(request, sending, duration)
                async with self._watcher.polling_properties():
                    await fault.wait_until_healed()
            results = []
            for fault in armed:
                results += await fault.end()
            reply = await await_reply(sending, self._effect_timeout)

        record = replace(
            self._blank,
            kind=case.kind,
            is_reached=all(fault.is_reached.is_set() for fault in armed),
            problem=next((result.reason for result in results if not result.applied), ""),
            other_replies=tuple(backlog),
        )
        return record, reply

    async def _send_backlog(
        self, request: HeldRequest, sending: asyncio.Task[ClientReply], duration: Nanos
    ) -> list[ClientReply]:
        deadline = self._watcher.now() + duration
        await asyncio.wait([sending], timeout=duration / SECOND)
        replies: list[ClientReply] = []
        while sending.done() and len(replies) < BACKLOG_SIZE and self._watcher.now() < deadline:
            if self._profile.probe:
                replies.append(await self._prober.send_another())
            else:
                replies.append(await await_reply(request.retry()))
        return replies

    async def _await_step(
        self, fault: ArmedStepFault, sending: asyncio.Task[ClientReply], limit: Nanos
    ) -> None:
        """Wait for a fault's step, at most for `limit` after the reply."""
        reached = asyncio.create_task(fault.is_reached.wait())
        try:
            await asyncio.wait(
                [reached, sending],
                timeout=REPLY_TIMEOUT / SECOND,
                return_when=asyncio.FIRST_COMPLETED,
            )
            usual = max(self._window, _REFERENCE_QUIET_TIME) + 2 * self._profile.latency
            await asyncio.wait([reached], timeout=max(limit, usual) / SECOND)
        finally:
            reached.cancel()

    async def _apply(self, actions: Sequence[Action]) -> list[ActionResult]:
        results = await self._watcher.environment.apply_actions(*actions)
        for index, action in enumerate(actions):
            if isinstance(action, StartNode):
                self._restarted.add(action.node)
                # A node that stays down is the system's failure, which the retry will show.
                results[index] = replace(results[index], applied=True)
                with suppress(InfrastructureError):
                    await self._watcher.cluster.starter.wait_until_ready(action.node)
        return results

    async def _watch_attempt(
        self,
        result: CaseRecord,
        request: HeldRequest,
        reply: ClientReply,
        watch: EffectWatch,
        hold: Nanos,
    ) -> CaseRecord:
        """Wait until the effects are an allowed outcome and stay so for `hold`, or time is up."""
        profile = self._profile

        def rule(effects: Effects) -> tuple[Hashable, Nanos]:
            attempt = RequestObservation(self._target, reply, effects)
            differences = classify_case(profile, replace(result, faulted=attempt))
            deviations = differences[0].deviations if differences else ()
            state = has_expected_effects(profile.reference, effects), deviations
            has_repeated_call = any(  # No later work can take that back.
                deviation.key.kind is ChangeKind.CALL and deviation.kind is DeviationKind.SURPLUS
                for deviation in deviations
            )
            if differences and not has_repeated_call:
                return state, max(self._effect_timeout, hold)
            return state, hold + 2 * profile.latency

        await watch.wait(rule, 2 * (self._effect_timeout + hold))
        faulted = watch.summarize(self._target, request, reply)
        return replace(
            result,
            faulted=replace(faulted, latency=watch.changed_at - watch.started),
            elapsed=self._watcher.now() - watch.started,
        )

    async def _retry(
        self, result: CaseRecord, request: HeldRequest, watch: EffectWatch
    ) -> CaseRecord:
        """Send the same bytes until they are answered or have an effect, and watch the total."""
        profile = self._profile
        before = find_deviations(profile.reference, watch.effects)
        was_applied = not find_unfinished(profile.reference, watch.effects)
        # The system has already had its time to recover while the rest was awaited.
        is_partial = not was_applied and has_expected_effects(profile.reference, watch.effects)

        start = self._watcher.now()
        attempts = 0
        while True:
            attempts += 1
            elapsed = self._watcher.now() - start
            reply = await await_reply(request.retry(), self._effect_timeout)
            if is_retry_answered(profile, reply, was_applied=was_applied):
                break
            await watch.wait_until_quiet(QUIET_TIME + profile.latency)
            if find_deviations(profile.reference, watch.effects) != before:
                break
            if is_partial and (reply.is_served or attempts == _MAX_POOL_ERRORS):
                break
            if elapsed > self._periods.recovery:
                break
            await back_off(elapsed)

        result = replace(result, probe_time=self._watcher.now() - start)
        return await self._watch_retry(result, request, reply, watch)

    async def _watch_own_retries(
        self, result: CaseRecord, run: ScriptRun, watch: EffectWatch
    ) -> CaseRecord:
        """Deliver the retries that a workload's client sends automatically, if there are any."""
        last = None
        async for name, request in run:
            if name.label != self._target.label:
                run.put_back(name, request)
                break
            reply = await await_reply(request.send(), self._effect_timeout)
            last = request, reply
            if is_like(reply, self._profile.reply):
                break
        return await self._watch_retry(result, *last, watch) if last else result

    async def _watch_retry(
        self, result: CaseRecord, request: HeldRequest, reply: ClientReply, watch: EffectWatch
    ) -> CaseRecord:
        """Wait for the effects of a retry, and add the observation to `result`."""
        profile = self._profile
        faulted = result.faulted
        assert faulted is not None
        is_unfinished = bool(find_unfinished(profile.reference, faulted.effects))
        expected = profile.retried if is_unfinished else profile.twice

        def rule(effects: Effects) -> tuple[Hashable, Nanos]:
            state = find_deviations(expected, effects)
            if is_like(reply, profile.reply) and find_unfinished(expected, effects):
                return state, self._effect_timeout
            return state, self._window + 2 * profile.latency

        await watch.wait(rule, 2 * self._effect_timeout)
        retry = watch.summarize(self._target, request, reply)
        steps = retry.steps[len(faulted.steps) :]
        watched = retry.watched - faulted.watched
        return replace(result, retry=replace(retry, steps=steps, watched=watched))


def _address_fault(fault: StepFault, label: str) -> StepFault:
    """Aim a fault at a client's request whose path has another name in each execution."""
    if fault.step.sender == CLIENTS and generalize_labels(fault.step.request, label):
        return replace(fault, step=replace(fault.step, request=label))
    return fault
