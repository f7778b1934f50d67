"""Run a sweep's cases one after another in a cluster.

A case injects its fault, watches the effects, and checks the properties before any further request,
because a request can resume work that the fault has stranded. Only then does it retry and probe.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Sequence
from contextlib import ExitStack, suppress
from http import HTTPStatus

from msgspec.structs import replace

from weaklink.checker.effects.outcomes import (
    classify_case,
    classify_request,
    is_success,
    needs_retry,
)
from weaklink.checker.effects.reference import find_deviations, has_expected_effects, is_comparable
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.effects import ChangeKind, DeviationKind, EffectOutcome, Effects
from weaklink.harness.contracts.nemesis import Action, ActionResult, StartNode
from weaklink.harness.contracts.scenarios import (
    CaseRecord,
    CaseSpec,
    ClientReply,
    LateEffectsRecord,
    ProfileRecord,
    Repeatability,
    RequestObservation,
    ScenarioRecord,
    SessionEndRecord,
    SessionSpec,
    encode_scenario_record,
)
from weaklink.harness.contracts.steps import CLIENTS, StepFault
from weaklink.harness.history.op import Op
from weaklink.harness.scenario.ports import HeldRequest, StoreUnavailableError
from weaklink.harness.scenario.probes import CONTROL_COUNT, ScriptProber
from weaklink.harness.scenario.step_faults import ArmedStepFault
from weaklink.harness.scenario.timing import QUIET_TIME, REPLY_TIMEOUT, SHARED_WINDOWS, WatchPeriods
from weaklink.harness.scenario.traces import generalize_labels
from weaklink.harness.scenario.watcher import ClusterWatcher, EffectWatch, await_reply

_NEWS_DELAY = 120 * SECOND  # A new cluster is expensive, so only the first finding is urgent.
_EXECUTIONS_PER_CASE = 4  # More than a case needs on average, with its retry and probes.
_MAX_RETRIES = 12  # A pool may return one error for each dead connection.
_POOL_PROBES = 12  # To make a pool hand out a broken connection that it has kept.
_CONTROL_PAUSES = (1 / 64, 1 / 32, 1 / 16, 1 / 8, 1)  # Fractions of a control's longest watch.


class CaseRunner:
    """Runs the cases of a session, and records what it observes.

    Args:
        record: Adds an event to the history.
        is_command: Whether the script is a command, which has no assertions that count.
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
        self._watcher, self._spec, self._periods, self._record = watcher, spec, periods, record
        self._is_command, self._poller = is_command, watcher.environment.property_poller
        self._prober = ScriptProber(watcher, spec, lambda it: self._save(LateEffectsRecord(it)))
        self._settle = max(periods.settle, spec.final_watch)
        self._is_final = spec.is_isolated  # Whether the current case gets the full waits.
        self._has_broken_property = self._has_news = False
        # If nothing runs in the background, a further difference is unlikely to be only a delay.
        is_prompt = not spec.idle_steps and spec.effect_timeout <= SHARED_WINDOWS * spec.window
        slow = {it.request.label for it in spec.profiles if it.latency > 10 * MS}
        self._prompt_requests = {request for request, _ in spec.known if is_prompt} - slow
        watcher.idle_steps = {*spec.idle_steps}

    @property
    def _effect_timeout(self) -> Nanos:
        return self._shorten(max(self._periods.effect_timeout, self._spec.window))

    @property
    def _recovery(self) -> Nanos:
        return self._shorten(self._periods.recovery)

    def _shorten(self, period: Nanos) -> Nanos:
        return period if self._is_final else min(period, self._spec.effect_timeout)

    def _save(self, record: ScenarioRecord) -> None:
        self._record(encode_scenario_record(record))

    async def run(self, time_limit: Nanos) -> None:
        """Run cases until one needs a new cluster or `time_limit` has passed, and then watch."""
        spec, prober = self._spec, self._prober
        await self._warm_up()
        if not spec.cases:
            await self._calibrate_over_time()
        self._save(ProfileRecord((*prober.profiles.values(),)))
        for case in spec.cases if await self._run_prelude() else ():
            try:
                result = await self._run_case(case)
            except StoreUnavailableError as error:
                self._save(CaseRecord(case.key, case.description, problem=str(error)))
                await self._conclude_properties()
                return
            self._save(result)
            if not self._can_continue(result) or self._watcher.now() > time_limit:
                if self._has_news and case is spec.cases[0] and not (spec.known or self._is_final):
                    await self._conclude_properties()
                    return  # The scheduler runs a case again if its final watch is missing.
                break
        watch = await prober.start_watch()
        await self._conclude_properties()
        if spec.cases and not spec.is_isolated:
            await asyncio.sleep(max(0, watch.started + self._settle - self._watcher.now()) / SECOND)
            await watch.wait(lambda _: (None, 0), 0)
            prober.report_late(watch.effects)
        self._save(SessionEndRecord(self._watcher.observer.coverage))

    async def _warm_up(self) -> None:
        spec = self._spec
        targeted = {case.request.script for case in spec.cases}
        if any(spec.scripts[it] is Repeatability.NEVER for it in targeted):
            await asyncio.sleep(spec.window / SECOND)  # As in the survey.
            return
        for script in spec.scripts:
            is_decisive = spec.is_isolated and script in targeted
            await self._prober.calibrate(
                script, (CONTROL_COUNT + spec.extra_controls) * is_decisive
            )

    async def _calibrate_over_time(self) -> None:
        """Show what changes in pauses, and mask what only each new minute or Nth request does."""
        scripts = [it for it, mode in self._spec.scripts.items() if mode is not Repeatability.NEVER]
        for fraction in _CONTROL_PAUSES if scripts else (1,):
            await asyncio.sleep(fraction * self._settle / SECOND)
            await self._prober.start_watch()
            for script in scripts:
                await self._prober.calibrate(script, CONTROL_COUNT)

    async def _run_prelude(self) -> bool:
        """Repeat earlier cases, or return False if the scenario also wears out without faults."""
        spec = self._spec
        for case in (*spec.prelude, *spec.cases) if spec.prelude else ():
            blank, script = CaseRecord(case.key, case.description), case.request.script
            control = await self._prober.probe(
                blank, script, spec.effect_timeout, 0, _EXECUTIONS_PER_CASE
            )
            if control.failed_probes:
                return False
        self._is_final = False
        for case in spec.prelude:
            await self._run_case(case)
        self._is_final = spec.is_isolated
        return True

    def _can_continue(self, result: CaseRecord) -> bool:
        """Return False if the cluster is broken, or the sweep should learn of a difference now."""
        found = {(it.request, it.outcome) for it in classify_case(self._prober.profiles, result)}
        self._has_news |= any(
            it is not EffectOutcome.EXTRA for _, it in found - {*self._spec.known}
        )
        is_due = not self._spec.known or self._watcher.now() > self._periods.settle + _NEWS_DELAY
        is_intact = bool(result.has_recovered) and not result.has_failed_check
        return is_intact and not (self._has_news and is_due)

    async def _check_properties(self) -> None:
        if self._poller and not self._has_broken_property:
            self._has_broken_property = not await self._poller.wait_until_holding()

    async def _conclude_properties(self) -> None:
        poller, self._poller = self._poller, None
        if poller:
            await poller.poll_during(lambda: asyncio.sleep(0))

    async def _run_case(self, case: CaseSpec) -> CaseRecord:
        script, cluster = case.request.script, self._watcher.cluster
        crashes = cluster.count_crashes()
        earlier = self._prober.latest_effects.get(case.request, ())
        result, has_finished = await self._run_faulted_script(case)
        for node in () if self._is_final else cluster.count_crashes() - crashes:
            with suppress(InfrastructureError):  # A restart can outlast a shared cluster's probes.
                await cluster.wait_until_ready(node, self._periods.recovery / SECOND)
        mode = self._spec.scripts[script]
        if mode is Repeatability.SAME_AFTER_TEARDOWN:  # The teardown may not have run or worked.
            await self._prober.clean_up(script)
        if mode is Repeatability.AFTER_TEARDOWN and not has_finished:
            probed = await self._prober.probe(result, script, self._effect_timeout, 0)
            result = probed if not probed.failed_probes else result
        elif mode is not Repeatability.NEVER:
            result = await self._prober.probe(result, script, self._effect_timeout, self._recovery)
            if cluster.broken_connections and result.has_recovered:
                periods = self._effect_timeout, self._recovery
                probed = await self._prober.probe(result, script, *periods, _POOL_PROBES)
                result = probed if probed.failed_probes else result
        if result.has_recovered:
            effects = self._prober.latest_effects.get(case.request, ())
            result = replace(result, probe_effects=effects, earlier_effects=earlier)
        await self._check_properties()
        problems = cluster.node_failures, cluster.infrastructure_errors, cluster.broken_connections
        return replace(result, has_failed_check=self._has_broken_property or any(problems))

    async def _run_faulted_script(self, case: CaseSpec) -> tuple[CaseRecord, bool]:
        """Return what the case's request did, and whether its script then succeeded."""
        prober, script = self._prober, case.request.script
        result, is_normal = CaseRecord(case.key, case.description, is_reached=False), True
        needs_teardown = self._spec.scripts[script] is Repeatability.AFTER_TEARDOWN
        async with prober.run_script(script) as run:
            async for name, request in run:
                if name == case.request and is_normal:
                    result = await self._run_faulted_request(case, request)
                    if self._is_command and not (needs_teardown or self._is_final):
                        return result, False
                elif result.faulted:
                    await prober.observe(name, request, self._spec.window)
                else:
                    seen = await prober.observe(name, request, self._effect_timeout)
                    is_normal &= prober.is_normal(seen)
            return result, not run.failure

    async def _run_faulted_request(self, case: CaseSpec, request: HeldRequest) -> CaseRecord:
        watch, profile = await self._prober.start_watch(), self._prober.profiles[case.request]
        result, reply = await self._inject(case, request)
        async with self._watcher.polling_properties():
            await self._watch_outcome(case, watch, reply)
        if self._poller:  # Their wait can be longer.
            await self._check_properties()
            await self._watch_outcome(case, watch, reply)
        faulted = watch.summarize(case.request, request, reply)
        result = replace(result, faulted=replace(faulted, latency=watch.changed_at - watch.started))
        if not is_comparable(profile.reference, watch.effects):
            return replace(result, problem="too many rows changed to find those of the request")
        self._prober.report_late(self._prober.identities.add_faulted(watch.effects))
        if not (result.is_reached and needs_retry(profile, faulted)):
            return result
        if self._is_final:  # No property expects a request that its client did not send.
            await self._conclude_properties()
        retry = await self._retry(case, request, watch)
        steps, had_held = retry.steps[len(faulted.steps) :], not self._has_broken_property
        await self._check_properties()
        return replace(
            result,
            retry=replace(retry, steps=steps, watched=retry.watched - faulted.watched),
            is_spoiled=had_held and self._has_broken_property,
        )

    async def _inject(self, case: CaseSpec, request: HeldRequest) -> tuple[CaseRecord, ClientReply]:
        """Send a request, and return when its faults have ended, or cannot be expected anymore."""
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
            for fault, (spec, _) in zip(armed, case.faults, strict=True):
                await self._await_step(fault, sending, case.step_timeout)
                if spec.effect.is_repeat and spec.step.sender == CLIENTS:
                    await asyncio.wait([sending], timeout=case.faults[0][1] / SECOND)
                    await fault.end()
                async with self._watcher.polling_properties():
                    await fault.wait_until_healed()
            results = [result for fault in armed for result in await fault.end()]
            reply = await await_reply(sending, self._effect_timeout)
        problem = next((it.reason for it in results if not it.applied), "")
        is_reached = all(fault.is_reached.is_set() for fault in armed)
        return CaseRecord(case.key, case.description, None, is_reached, problem), reply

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
            await asyncio.wait([reached], timeout=max(limit, self._spec.window) / SECOND)
        finally:
            reached.cancel()

    async def _apply(self, actions: Sequence[Action]) -> list[ActionResult]:
        results = await self._watcher.environment.apply_actions(*actions)
        for index, action in enumerate(actions):
            if isinstance(action, StartNode):
                # A node that stays down is the system's failure, which the probe will show.
                results[index] = replace(results[index], applied=True)
                with suppress(InfrastructureError):
                    await self._watcher.cluster.wait_until_ready(action.node)
        return results

    async def _watch_outcome(self, case: CaseSpec, watch: EffectWatch, reply: ClientReply) -> None:
        """Wait until the effects are an allowed outcome and stay so, or the time is up."""
        profile = self._prober.profiles[case.request]
        brief = self._periods.backoff if case.awaits_retries else QUIET_TIME
        hold = max(brief, self._settle * self._is_final)

        def rule(effects: Effects) -> tuple[Hashable, Nanos]:
            found = classify_request(profile, RequestObservation(case.request, reply, effects))
            if found is None:
                has_effects = has_expected_effects(profile.reference, effects)
                return has_effects, hold + (0 if has_effects else 2 * profile.latency)
            state = frozenset((it.key, it.kind) for it in found.deviations)
            if any(
                (key.kind, kind) == (ChangeKind.CALL, DeviationKind.SURPLUS) for key, kind in state
            ):
                return state, brief + 2 * profile.latency  # A call cannot be taken back.
            is_noise = (
                found.outcome is EffectOutcome.EXTRA
                and (found.request, found.outcome) in self._spec.known
            )
            if is_noise or found.request in self._prompt_requests:
                return state, hold + 2 * profile.latency
            return state, max(self._effect_timeout, hold)

        await watch.wait(rule, 2 * (self._effect_timeout + hold))

    async def _retry(
        self, case: CaseSpec, request: HeldRequest, watch: EffectWatch
    ) -> RequestObservation:
        profile, reply = self._prober.profiles[case.request], ClientReply()
        before = find_deviations(profile.reference, watch.effects)
        has_waited = has_expected_effects(profile.reference, watch.effects)  # For a recovery.
        effect_timeout = (
            min(self._effect_timeout, self._spec.effect_timeout)
            if has_waited
            else self._effect_timeout
        )

        def rule(effects: Effects) -> tuple[Hashable, Nanos]:
            deviations = find_deviations(profile.reference, effects)
            is_pending = any(it.kind is not DeviationKind.SURPLUS for it in deviations)
            if is_pending and is_success(reply, profile):
                return (attempt, deviations), effect_timeout
            return (attempt, deviations), QUIET_TIME + profile.latency

        for attempt in range(_MAX_RETRIES):
            reply = await await_reply(request.retry(), self._effect_timeout)
            await watch.wait(rule, self._effect_timeout)
            has_changed = find_deviations(profile.reference, watch.effects) != before
            is_served = 0 < reply.status < HTTPStatus.INTERNAL_SERVER_ERROR and not reply.has_error
            if has_changed or is_served or is_success(reply, profile):
                break
            if attempt and self._watcher.now() - watch.started > 3 * self._effect_timeout:
                break
        return watch.summarize(case.request, request, reply)


def _address_fault(fault: StepFault, label: str) -> StepFault:
    """Aim a fault at a client's request whose path has another name in each execution."""
    if fault.step.sender == CLIENTS and generalize_labels(fault.step.request, label):
        return replace(fault, step=replace(fault.step, request=label))
    return fault
