"""Derive a plan for each fault at each step of an application, the most promising first.

The steps come from a run without faults. A simulated run with the same seed is identical up to the
fault, so its step is certain to be reached. Filibuster (Meiklejohn et al., SoCC 2021) enumerates
failures of remote calls in this way, and ALICE (Pillai et al., OSDI 2014) crashes around file
operations. See apps/docs/reference/sweep.md for the rules.
"""

from __future__ import annotations

import hashlib
import sys
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from http import HTTPStatus
from typing import Any

from msgspec import Struct
from msgspec.structs import asdict, replace

from weaklink.apps.compose.container_spec import SupportsContainers
from weaklink.apps.intercept.protocols.decoder import ErrorScope
from weaklink.apps.intercept.protocols.registry import DECODERS
from weaklink.apps.intercept.steps import (
    DELIVERY_PREFIX,
    DISK,
    EMPTY_REPLY_SUFFIX,
    REPEAT_DURATION,
    Step,
    StepEffect,
    StepEvent,
    StepFault,
    StepKind,
)
from weaklink.apps.plan_sections import (
    COMPOSE,
    ApplicationSection,
    SweepSection,
    has_custom_operations,
    has_scenario,
    has_user_class,
)
from weaklink.apps.services.properties.watch_periods import SIMULATED_SETTLE
from weaklink.apps.services.stubs.calls import SupportsStubCalls
from weaklink.apps.services.workload_options import parse_declarations
from weaklink.apps.sweep.session_spec import CaseKind, RequestId
from weaklink.harness.base.durations import SECOND, Nanos, serialize_duration
from weaklink.harness.clients.response import INCOMPLETE_STATUSES
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.performance import PerformanceLimit, RunPhase
from weaklink.harness.plan.schema import ComponentSpec, Plan, Thresholds
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.catalog import KILL, STEP
from weaklink.systems.databases.redis.options import RedisOptions
from weaklink.systems.databases.server import BuiltInDatabase

DEFAULT_TIME_LIMIT = 3 * SECOND
MAX_RATE = 8.0
# The long delays outlast common timeouts and leases, which are at most 30 s.
DURATIONS = {
    StepEffect.DELAY_REPLY: 35 * SECOND,
    StepEffect.PERSISTENT_ERROR: 35 * SECOND,
    StepEffect.REPEAT: REPEAT_DURATION,
    StepEffect.REPEAT_CONCURRENTLY: REPEAT_DURATION,
    StepEffect.HOLD: 2 * SECOND,
    StepEffect.LONG_HOLD: 35 * SECOND,
    StepEffect.OUTAGE: 35 * SECOND,
    StepEffect.SILENCE: 35 * SECOND,
}
DEFAULT_DURATION = SECOND
QUIET_PERIOD = 15 * SECOND  # A step that recurs this long after the workload is background work.

# The sum of these costs orders the faults. Second faults come before SECOND_FAULT_COST.
KIND_COSTS = {
    StepKind.WRITE: 0,
    StepKind.UNCOMMITTED_WRITE: 4,
    StepKind.READ: 4,
    StepKind.SETUP: 12,
}
EFFECT_COSTS = {
    StepEffect.POWER_LOSS: 1,
    StepEffect.LOSE_REPLY: 1,
    StepEffect.REPEAT_CONCURRENTLY: 1,
    StepEffect.HOLD: 1,
    StepEffect.CRASH_PROCESS: 1,
    StepEffect.TERMINATE: 2,
    StepEffect.RESET: 2,
    StepEffect.ERROR: 2,
    StepEffect.PERSISTENT_ERROR: 3,
    StepEffect.FRAGMENT_REPLY: 4,
    StepEffect.DELAY_REPLY: 2,
    StepEffect.CRASH_RECEIVER: 3,
    StepEffect.LONG_HOLD: 3,
    StepEffect.OUTAGE: 3,
    StepEffect.SILENCE: 4,
}
BACKGROUND_COST = 8
_SINGLE_OCCURRENCE_COST = 3
SECOND_FAULT_COST = 6
_REPETITION_COST = 2
_ORDINALS = {2: "second", 3: "third"}
MIN_LABELS_WITH_IDS = 4
# A worker that misses the loss of the connection on which it waits stops for good.
DISCONNECTIONS = (StepEffect.OUTAGE, StepEffect.SILENCE)
WAITING_COST = 1
_SECOND_EFFECTS = (StepEffect.CRASH_BEFORE, StepEffect.CRASH_AFTER, StepEffect.LOSE_REPLY)
# At a database or broker, these are tried once for each kind of step.
_CONNECTION_EFFECTS = (StepEffect.FRAGMENT_REPLY, StepEffect.PERSISTENT_ERROR, *DISCONNECTIONS)
_PUT_OR_DELETE = ("PUT ", "DELETE ")
DATASTORES = {decoder.name for decoder in DECODERS if decoder.is_datastore}
_ERROR_SCOPES = {decoder.name: decoder.errors for decoder in DECODERS}


class PlacedFault(Struct, frozen=True):
    """A fault, with the line of code and the time at which an earlier run performed its step."""

    fault: StepFault
    site: str
    time: Nanos

    def __str__(self) -> str:
        return self.fault.describe(self.site)

    @property
    def duration(self) -> Nanos:
        """How long the fault lasts."""
        return DURATIONS.get(self.fault.effect, DEFAULT_DURATION)

    def to_spec(self) -> ComponentSpec:
        """Return the entry of a plan's `nemesis` that injects the fault."""
        options = {**asdict(self.fault.step), "effect": self.fault.effect.value}
        if self.fault.error:
            options["error"] = self.fault.error
        if self.fault.effect.is_repeat:
            options["only_repeatable"] = True
        options["occurrence"] = self.fault.occurrence
        options["duration"] = serialize_duration(self.duration)
        return ComponentSpec(STEP.name, options)


class SweepStatus(StrEnum):
    """The result of a case."""

    PASSED = "passed"
    FAILED = "failed"
    DIFFERENT = "different"
    UNKNOWN = "unknown"
    ERROR = "error"
    NOT_REACHED = "not reached"
    NOT_RUN = "not run"


class SweepCase(Struct, frozen=True):
    """A fault, or a fault and a second one during the recovery.

    Attributes:
        cost: Cases with lower costs run first.
        awaits_retries: Whether a simulation watches for late retries, even if all properties hold.
        request: The request that gets the fault, or None if the whole workload runs meanwhile.
        title: The request's label, and what tells it from others with that label.
        is_required: Whether the request writes here every time, so that a miss is a gap.
        step_timeout: As in `CaseSpec`, like `kind`.
        is_default: Whether a sweep that is not thorough has it.
    """

    faults: tuple[PlacedFault, ...]
    cost: int
    awaits_retries: bool = True
    request: RequestId | None = None
    title: str = ""
    is_required: bool = False
    step_timeout: Nanos = 0
    kind: CaseKind = CaseKind.SINGLE
    is_default: bool = False

    def __str__(self) -> str:
        text = ", then ".join(map(str, self.faults))
        if self.kind is CaseKind.DOUBLE_SUBMIT:
            text = "submit it twice at once"
        elif self.kind is CaseKind.BACKLOG:
            text += ", and send more requests meanwhile"
        return f"{self.title}: {text}" if self.title else text

    @property
    def key(self) -> str:
        """A short name that does not depend on the timing of a run."""
        return hashlib.sha256(str(self).encode()).hexdigest()[:10]


class SweepTargets(Struct, frozen=True):
    """What a sweep may do to a system.

    Attributes:
        spared: The services that must not crash, each with the reason. That is "" for a stub.
        has_disks: Whether power failures can be injected.
        repeats_put_and_delete: Whether the checks allow these to take effect twice. Those of
            built-in workloads do not: a write that recurs after a later one is not linearizable.
        can_silence: Whether the nodes run on Linux, which can drop one connection's packets.
    """

    spared: Mapping[str, str]
    has_disks: bool
    repeats_put_and_delete: bool = False
    can_silence: bool = True


def find_sweep_targets(
    system: ExternalSystem, *, is_simulated: bool, has_custom_operations: bool = False
) -> SweepTargets:
    """Return which faults a sweep may inject into a system."""
    spared = {}
    for name, nodes in (system.services or {node: (node,) for node in system.nodes}).items():
        service = system.service_of(nodes[0])
        if isinstance(service, SupportsStubCalls):
            spared[name] = ""
        elif reason := _explain_spared(service):
            spared[name] = reason
    is_on_linux = sys.platform == "linux" or isinstance(system, SupportsContainers)
    return SweepTargets(spared, is_simulated, has_custom_operations, can_silence=is_on_linux)


def _explain_spared(service: ExternalSystem) -> str:
    """Return why a service must not crash, or "" if it may.

    Redis is often only a cache. If another built-in database is configured to lose commits, that
    is a defect of the application, although the database keeps its own promises.
    """
    if isinstance(service, BuiltInDatabase):
        options = service.options
        if not isinstance(options, RedisOptions) or options.syncs_each_write:
            return ""
    return service.capabilities.excluded_faults.get(KILL.name, "").removesuffix(".")


def make_recording_plan(
    plan: Plan, *, keeps_time_limit: bool = False, keeps_rate: bool = False
) -> Plan:
    """Return a short run of `plan` without faults, which records its steps.

    Programs that exit are restarted, as they are after a crash, unless the plan says otherwise.
    """
    options = dict(plan.system.options)
    if plan.system.name == COMPOSE:
        options.setdefault("restart", "always")
    elif "services" in options:
        options["services"] = {
            name: _with_restart(service) for name, service in options["services"].items()
        }
    thresholds = Thresholds() if has_scenario(plan) else Thresholds(1, 0, 0)
    if plan.thresholds.min_ok_ops == 0:
        thresholds = replace(thresholds, min_ok_ops=0)
    time_limit = plan.time_limit if keeps_time_limit else min(plan.time_limit, DEFAULT_TIME_LIMIT)
    limits = tuple(  # The other bounds depend on the plan's load and faults.
        PerformanceLimit(operation=limit.operation, max_outage=limit.max_outage)
        for limit in plan.limits
        if limit.max_outage and limit.phase is RunPhase.ALL
    )
    return replace(
        plan.with_section(SweepSection, record_steps=True),
        name=f"sweep-{plan.name}",
        title="no faults",
        description="",
        system=ComponentSpec(plan.system.name, _with_restart(options)),
        nemesis=(),
        time_limit=time_limit,
        rate=plan.rate if keeps_rate else min(plan.rate or MAX_RATE, MAX_RATE),
        thresholds=thresholds,
        limits=limits,
        expect={},
        test_count=1,
    )


def accept_open_statuses(plan: Plan) -> Plan:
    """Let statuses such as 202 confirm the custom operations of a plan without properties.

    No verdict then rests on the acknowledgment, because the sweep observes the effects.
    """
    if not has_custom_operations(plan):
        return plan
    statuses = {*INCOMPLETE_STATUSES, HTTPStatus.SEE_OTHER}
    if has_user_class(plan):  # Python code sees the response, and raises if it is an error.
        statuses.add(HTTPStatus.FOUND)
    options = plan.workload.options
    ok_on = sorted(map(int, statuses.union(parse_declarations(options).ok_on)))
    return replace(plan, workload=ComponentSpec(plan.workload.name, {**options, "ok_on": ok_on}))


def _with_restart(service: Any) -> Any:
    is_program = isinstance(service, Mapping) and "command" in service
    if is_program and not service.get("oneshot") and "restart" not in service:
        return {**service, "restart": "always"}
    return service


def make_case_plan(recording: Plan, case: SweepCase) -> Plan:
    """Return the plan that injects the faults of a case. It lasts until they have ended."""
    end = max(placed.time + placed.duration for placed in case.faults)
    settle = recording.get_section(ApplicationSection).settle
    if settle is None and recording.driver.is_simulated and not case.awaits_retries:
        settle = SIMULATED_SETTLE
    return replace(
        recording.with_section(ApplicationSection, settle=settle),
        title=str(case),
        nemesis=tuple(placed.to_spec() for placed in case.faults),
        time_limit=max(recording.time_limit, (end // SECOND + 2) * SECOND),
    )


def list_cases(
    events: Sequence[StepEvent],
    targets: SweepTargets,
    time_limit: Nanos,
    depth: int,
    is_selected: Callable[[SweepCase], bool] = lambda case: True,
) -> list[SweepCase]:
    """Return a case for each selected fault at each step, in the order in which to run them."""
    cases: list[tuple[SweepCase, Hashable]] = []
    pools = find_connection_pools(events)
    waiting = find_waiting_steps(events)
    for event, cost in _select_events(events, time_limit):
        for placed in place_faults(event, list_effects(event, targets, depth), targets):
            effect = placed.fault.effect
            # A crash inside a transaction is like one before its COMMIT, but a race is not.
            is_race = effect is StepEffect.HOLD and event.kind is StepKind.UNCOMMITTED_WRITE
            discount = KIND_COSTS[event.kind] if is_race else 0
            case_cost = cost - discount + EFFECT_COSTS.get(effect, 0)
            key = get_equivalence_key(event, placed)
            if effect in DISCONNECTIONS and event.step in waiting:
                step = event.step
                case_cost = WAITING_COST
                if event.protocol in DATASTORES:
                    key = step.sender, step.receiver, step.request.partition(" ")[0], effect
            if effect is not StepEffect.OUTAGE:  # That one hits all pools at once.
                key = key, pools.get(event.connection)
            timed = _postpone_until_warm(placed, event, events, time_limit)
            case = SweepCase((timed,), case_cost, awaits_retries(event, effect))
            cases.append((case, key))

    def rank(case: SweepCase) -> tuple[int, Nanos]:
        return case.cost, case.faults[0].time

    distinct: dict[Hashable, SweepCase] = {}
    for case, key in sorted(cases, key=lambda pair: rank(pair[0])):
        if is_selected(case):
            distinct.setdefault(key, case)
    return list(distinct.values())


def find_waiting_steps(events: Iterable[StepEvent]) -> set[Step]:
    """Return the steps at which a service waits for work."""
    return {
        event.step
        for event in events
        if event.is_waiting or event.step.request.startswith(DELIVERY_PREFIX)
    }


def find_connection_pools(events: Sequence[StepEvent]) -> dict[int, Hashable]:
    """Group the connections on which the same steps occur. Each group may have its own settings."""
    from networkx.utils import UnionFind

    pools: Any = UnionFind()
    work = [event for event in events if event.connection and event.kind is not StepKind.SETUP]
    for event in work:
        pools.union(event.connection, (event.step, event.site))
    return {event.connection: pools[event.connection] for event in work}


def _postpone_until_warm(
    placed: PlacedFault, event: StepEvent, events: Sequence[StepEvent], time_limit: Nanos
) -> PlacedFault:
    """Move a fault that tests a pool or a recovery to the last occurrence in the workload.

    Connections and child processes have been reused by then. The availability check also needs
    requests that were served before the fault, to attribute later errors to it.
    """
    fault = placed.fault
    scope = _ERROR_SCOPES[event.protocol][fault.error] if fault.effect.is_error else None
    tests_pool = fault.effect is StepEffect.CRASH_PROCESS or scope is ErrorScope.CONNECTION
    if not (tests_pool or fault.effect.is_lasting):
        return placed

    later = [
        other
        for other in events
        if event.time < other.time < time_limit + QUIET_PERIOD
        and replace(
            other, occurrence=event.occurrence, time=event.time, connection=event.connection
        )
        == event
    ]
    candidates = [other for other in later if other.time < time_limit]
    if event.occurrence == 1 and not candidates:
        candidates = later[:1]  # A slow program may repeat the step only after the workload.
    last = candidates[-1] if candidates else event
    return PlacedFault(replace(fault, occurrence=last.occurrence), placed.site, last.time)


def get_equivalence_key(event: StepEvent, placed: PlacedFault) -> Hashable:
    """Return a value that is equal for the faults of which only one is tried."""
    fault = placed.fault
    step = event.step
    if event.protocol not in DATASTORES:  # Timeouts and retries are usually set for each call.
        is_sampled = fault.effect is StepEffect.FRAGMENT_REPLY
    elif fault.effect is StepEffect.ERROR:
        is_sampled = _ERROR_SCOPES[event.protocol][fault.error] is ErrorScope.CONNECTION
    else:
        is_sampled = fault.effect in _CONNECTION_EFFECTS
    if is_sampled:
        return step.sender, step.receiver, event.kind, fault.effect, fault.error
    return placed


def awaits_retries(event: StepEvent, effect: StepEffect) -> bool:
    """Return whether a case needs the long watch for a repeated write.

    Clients do not retry after the workload. A failed read can make a service repeat a whole job, so
    one of its cases watches too. A crash at a read leaves the same state as one at the next write.
    """
    if effect.is_repeat:
        return True
    if event.step.sender == CLIENTS or effect is StepEffect.HOLD:
        return False
    return event.kind is StepKind.WRITE or effect is StepEffect.LOSE_REPLY


def _choose_occurrence(occurrences: Sequence[StepEvent], time_limit: Nanos) -> StepEvent:
    """Prefer a step's second occurrence, since the first may find a cold cache or no rows."""
    if len(occurrences) == 1:
        return occurrences[0]
    first, second = occurrences[:2]
    # However, a fault during the workload has more to disturb than a fault after it.
    return first if first.time < time_limit <= second.time else second


def _select_events(
    events: Sequence[StepEvent], time_limit: Nanos
) -> Iterator[tuple[StepEvent, int]]:
    """Yield the occurrences of steps at which to inject faults, each with its cost."""
    singles: dict[tuple[object, ...], list[StepEvent]] = {}
    for (step, site, is_reply), group in _group_events(events).items():
        if len(group) == 1:
            verb = step.request.partition(" ")[0]
            singles.setdefault((step.sender, step.receiver, verb, site, is_reply), []).extend(group)
            continue

        firsts = [event for event in group if event.repetition == 1] or group
        is_background = group[-1].time > time_limit + QUIET_PERIOD
        cost = KIND_COSTS[group[0].kind]
        if is_background:
            cost += BACKGROUND_COST
        is_repeatable = any(event.is_repeatable for event in group)  # Operations can share a label.
        yield replace(_choose_occurrence(firsts, time_limit), is_repeatable=is_repeatable), cost
        if group[0].kind is StepKind.SETUP or is_background:
            continue

        for repetition, ordinal in _ORDINALS.items():
            repeats = [event for event in group if event.repetition == repetition]
            # Only powers of two are recorded, so this requires about half as many repeats as first
            # calls. Rarer repeats come from overlapping operations.
            if repeats and len(repeats) >= len(firsts) - 1 and firsts is not group:
                repeat_site = ", ".join(filter(None, (site, f"{ordinal} call")))
                repeat = _choose_occurrence(repeats, time_limit)
                yield replace(repeat, site=repeat_site), cost + _REPETITION_COST

    for similar in singles.values():
        # Many labels that each occur once probably contain an ID. A few are initialization.
        has_ids = len(similar) >= MIN_LABELS_WITH_IDS
        for index, event in enumerate(similar):
            if not has_ids:
                extra = _SINGLE_OCCURRENCE_COST
            elif index == 1:  # The second one represents them all.
                extra = 0
            else:
                extra = BACKGROUND_COST
            yield event, KIND_COSTS[event.kind] + extra


def list_second_faults(
    case: SweepCase,
    events: Sequence[StepEvent],
    recorded: Sequence[StepEvent],
    targets: SweepTargets,
) -> list[SweepCase]:
    """Return the cases that add a fault to the recovery from the only fault of `case`.

    The second fault hits a write that `events`, the steps of that case's run, have and the
    `recorded` ones lack. Or it repeats the first fault at the next occurrence, such as a retry.
    """
    (first,) = case.faults
    known = _group_events(recorded)
    second_faults: list[PlacedFault] = []
    for key, (event, *_) in _group_events(events).items():
        if key not in known and event.kind is StepKind.WRITE and event.time > first.time:
            effects = [
                effect for effect in list_effects(event, targets, 1) if effect in _SECOND_EFFECTS
            ]
            second_faults += place_faults(event, effects, targets)

    again = replace(first.fault, occurrence=first.fault.occurrence + 1)
    is_promising = again.effect in (*_SECOND_EFFECTS, StepEffect.ERROR) and case.cost <= 2
    if is_promising and all(second.fault != again for second in second_faults):
        second_faults.insert(0, PlacedFault(again, "", first.time + 3 * first.duration))
    common = replace(
        case, cost=SECOND_FAULT_COST, awaits_retries=True, is_required=False, is_default=False
    )
    return [replace(common, faults=(first, second)) for second in second_faults]


def _group_events(events: Iterable[StepEvent]) -> dict[tuple[Step, str, bool], list[StepEvent]]:
    """Group events by `(step, site, is_reply)`, omitting those that only wait for work."""
    groups: dict[tuple[Step, str, bool], list[StepEvent]] = {}
    for event in events:
        if not event.is_waiting:
            groups.setdefault((event.step, event.site, event.is_reply), []).append(event)
    return groups


def list_effects(event: StepEvent, targets: SweepTargets, depth: int) -> list[StepEffect]:
    """Return the effects that make sense for a kind of step."""
    is_from_client = event.step.sender == CLIENTS
    if event.kind is not StepKind.WRITE and event.repetition > 1:
        # A crash leaves the same state as at the first call. After an error, a program continues.
        return [] if is_from_client else [StepEffect.ERROR, StepEffect.RESET]
    if event.step.request.endswith(EMPTY_REPLY_SUFFIX):
        return [] if is_from_client else [StepEffect.CRASH_AFTER, StepEffect.LOSE_REPLY]
    if event.step.receiver == DISK:
        if targets.has_disks:
            return [StepEffect.CRASH_BEFORE, StepEffect.POWER_LOSS]
        return [StepEffect.CRASH_BEFORE]

    effects = _list_process_effects(event, targets)
    if _should_repeat(event, targets):
        effects += [StepEffect.REPEAT, StepEffect.REPEAT_CONCURRENTLY]
    if not is_from_client:
        effects += _list_call_effects(event, targets, depth)
    elif event.kind is StepKind.WRITE:
        effects.append(StepEffect.LOSE_REPLY)
    return effects


def _list_process_effects(event: StepEvent, targets: SweepTargets) -> list[StepEffect]:
    """Return the ways to stop a process that apply to requests of both clients and services."""
    effects = [StepEffect.CRASH_RECEIVER]
    if event.kind is not StepKind.SETUP:
        effects.append(StepEffect.TERMINATE)
        if event.is_from_child:
            effects.append(StepEffect.CRASH_PROCESS)

    # A datastore behind a service is trusted to keep the writes that it has acknowledged.
    is_trusted = event.protocol in DATASTORES and event.step.sender != CLIENTS
    if event.kind is StepKind.WRITE and not is_trusted:
        effects.append(StepEffect.CRASH_AFTER_REPLY)
        if targets.has_disks:
            effects.append(StepEffect.POWER_LOSS)
    return effects


def _list_call_effects(event: StepEvent, targets: SweepTargets, depth: int) -> list[StepEffect]:
    """Return the effects that test how a service copes with a call that it makes."""
    effects = [
        StepEffect.CRASH_BEFORE,
        StepEffect.CRASH_AFTER,
        StepEffect.LOSE_REPLY,
        StepEffect.DELAY_REPLY,
        StepEffect.ERROR,
        StepEffect.PERSISTENT_ERROR,
        StepEffect.FRAGMENT_REPLY,
    ]
    if event.kind is StepKind.WRITE:
        effects.append(StepEffect.RESET)
    effects.append(StepEffect.OUTAGE)
    if targets.can_silence:
        effects.append(StepEffect.SILENCE)
    if depth > 1 and event.kind is not StepKind.SETUP:
        effects.append(StepEffect.HOLD)
    if depth > 1 and event.kind is StepKind.WRITE:
        effects.append(StepEffect.LONG_HOLD)
    return effects


def _should_repeat(event: StepEvent, targets: SweepTargets) -> bool:
    is_allowed = targets.repeats_put_and_delete or not event.step.request.startswith(_PUT_OR_DELETE)
    is_stub = targets.spared.get(event.step.receiver) == ""  # A copy would test only the stub.
    return event.is_repeatable and is_allowed and not is_stub


def place_faults(
    event: StepEvent, effects: Collection[StepEffect], targets: SweepTargets
) -> Iterator[PlacedFault]:
    """Yield the faults that start at `event`, except for crashes of spared services."""
    for effect in effects:
        fault = StepFault(event.step, effect, event.occurrence)
        victim = event.step.sender if fault.hits_sender else event.step.receiver
        stops_victim = effect.is_crash or effect is StepEffect.TERMINATE
        if fault.is_at_reply != event.is_reply or (stops_victim and victim in targets.spared):
            continue
        errors = _list_errors(event, effect) if effect.is_error else [""]
        for error in errors:
            yield PlacedFault(replace(fault, error=error), event.site, event.time)


def _list_errors(event: StepEvent, effect: StepEffect) -> Sequence[str]:
    if effect is StepEffect.ERROR:
        return event.errors
    return [
        error for error in event.errors if _ERROR_SCOPES[event.protocol][error] is ErrorScope.PERIOD
    ]
