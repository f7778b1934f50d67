"""Derive the cases that inject a fault into a single request. See apps/docs/reference/sweep.md."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.intercept.steps import (
    DELIVERY_PREFIX,
    DISK,
    EMPTY_REPLY_SUFFIX,
    REPEATABLE_EFFECTS,
    Step,
    StepAnchor,
    StepEffect,
    StepEvent,
    StepFault,
    StepKind,
)
from weaklink.apps.sweep import sweep_cases
from weaklink.apps.sweep.effects.outcomes import count_repeated_rows
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.scenario.traces import StepKey, generalize_labels, get_step_key
from weaklink.apps.sweep.session_spec import CaseKind, CaseSpec, RequestId, RequestObservation
from weaklink.apps.sweep.sweep_cases import PlacedFault, SweepCase, SweepTargets
from weaklink.harness.base.durations import MS, Nanos
from weaklink.nemesis.actions import CLIENTS

MAX_CALLS = 3  # Of a step that a request repeats, these and the last get faults.
BRIEF_DURATION = 100 * MS
# No transaction can undo a call that its sender wrongly repeats.
_UNCERTAIN_CALL_COSTS = {StepEffect.LOSE_REPLY: -2, StepEffect.CRASH_AFTER: -1}
_DEFAULT_EFFECTS = (StepEffect.CRASH_AFTER, StepEffect.LOSE_REPLY, StepEffect.RESET)
_DEFAULT_ERROR = "503"  # In place of a reset, where the protocol has it.
_SENDER_CRASHES = (StepEffect.CRASH_BEFORE, StepEffect.CRASH_AFTER)
# These need a backlog, or a pool whose processes have been reused. One request has neither.
_LOAD_EFFECTS = (StepEffect.TERMINATE, StepEffect.OUTAGE, StepEffect.CRASH_PROCESS)
_STATEMENT_FAILURES = (StepEffect.LOSE_REPLY, StepEffect.ERROR, StepEffect.RESET)


class _FaultSite(Struct, frozen=True):
    """An occurrence of a step within a request.

    Attributes:
        segment: How many writes its sender has committed before.
        is_regular: Whether it occurred in every execution.
    """

    request: RequestId
    event: StepEvent
    after: StepAnchor | None = None
    segment: int = 0
    is_regular: bool = False
    is_housekeeping: bool = False


def list_request_cases(
    model: ScenarioModel,
    targets: SweepTargets,
    depth: int,
    is_selected: Callable[[SweepCase], bool],
) -> list[SweepCase]:
    """Return a case for each selected fault at each step of a target, the most promising first."""
    sites = [site for name in model.targets for site in _list_sites(model, name)]
    sites += _list_housekeeping_sites(model, sites)
    cases = _list_step_cases(model, sites, targets, depth)
    cases += _list_backlogs(model, [case for case, _ in cases])
    cases += _list_double_submits(model, sites)

    reads = set(filter(model.cannot_write, model.targets))
    commit_points = Counter(
        site.request
        for site in sites
        if _is_commit_point(site.event) and not site.event.is_reply and not site.is_housekeeping
    )

    def rank(case: SweepCase) -> tuple[bool, bool, int, bool]:
        assert case.request is not None
        is_atomic = commit_points[case.request] <= 1
        return not case.is_default, case.is_default and is_atomic, case.cost, case.request in reads

    distinct: dict[Hashable, SweepCase] = {}
    for case, key in sorted(cases, key=lambda pair: rank(pair[0])):
        if is_selected(case):
            distinct.setdefault(key, case)
    return list(distinct.values())


def _list_step_cases(
    model: ScenarioModel, sites: Sequence[_FaultSite], targets: SweepTargets, depth: int
) -> list[tuple[SweepCase, Hashable]]:
    """Return a case for each fault at each site, with a key that equivalent cases share."""
    traced: list[StepEvent] = []
    for samples in model.samples.values():
        for sample in samples:
            traced += sample.steps
    pools = sweep_cases.find_connection_pools([*traced, *model.recording.idle_steps])
    waiting = _find_polls_and_deliveries(model, traced)
    from_children = {event.step for event in model.recorded_steps if event.is_from_child}
    reads = set(filter(model.cannot_write, model.targets))
    empty_reads = _find_empty_reads(sites)

    cases: list[tuple[SweepCase, Hashable]] = []
    for site in sites:
        step = site.event.step
        event = replace(site.event, is_from_child=step in from_children)
        effects = sweep_cases.list_effects(event, targets, depth)
        if (site.request, step) in empty_reads:
            effects.append(StepEffect.RESET)
        is_between_services = step.sender != CLIENTS and step.receiver != DISK
        if depth == 1 and event.kind is StepKind.WRITE and is_between_services:
            # One request can race with its own job, as when that is enqueued before the commit.
            effects.append(StepEffect.HOLD)

        for placed in sweep_cases.place_faults(event, effects, targets):
            case = _make_case(model, site, placed)
            effect = placed.fault.effect
            key = _get_equivalence_key(site, placed, is_read=site.request in reads)
            if effect in sweep_cases.DISCONNECTIONS and step in waiting:
                case = replace(case, cost=sweep_cases.WAITING_COST)
                command = step.request.partition(" ")[0]
                key = step.sender, step.receiver, command, effect
            pool = None
            if event.protocol in sweep_cases.DATASTORES and effect is not StepEffect.OUTAGE:
                pool = pools.get(event.connection)
            cases.append((case, (key, pool)))
    return cases


def _find_polls_and_deliveries(model: ScenarioModel, traced: Sequence[StepEvent]) -> set[Step]:
    """Return the steps at which a service waits for work, given the steps of the reference runs."""
    # A query that repeatedly finds nothing in the middle of a request is not a poll.
    last_by_connection = {event.connection: event for event in traced}
    polls = sweep_cases.find_waiting_steps(model.recorded_steps)
    polls &= {event.step for event in (*model.recording.idle_steps, *last_by_connection.values())}
    deliveries = sweep_cases.find_waiting_steps(traced)
    return polls | deliveries


def _is_commit_point(event: StepEvent) -> bool:
    """Return whether a step of a service makes a change durable, or visible elsewhere."""
    step = event.step
    if step.sender == CLIENTS or step.request.endswith(EMPTY_REPLY_SUFFIX):
        return False
    return event.kind is StepKind.WRITE or step.request.startswith(DELIVERY_PREFIX)


def _is_default(model: ScenarioModel, site: _FaultSite, fault: StepFault) -> bool:
    """Return whether a fault in a single request belongs to the default sweep."""
    event = site.event
    sample = model.samples[site.request][0]
    if event.step.sender == CLIENTS:
        if fault.effect.is_repeat:
            return sample.is_repeatable
        return fault.effect is StepEffect.CRASH_AFTER_REPLY and model.has_later_work(site.request)
    if site.is_housekeeping or event.kind is StepKind.SETUP:
        return False
    if fault.effect is StepEffect.CRASH_BEFORE:
        # A commit to an embedded database is no step, so it may lie before any step.
        stores = {key.store for key in model.list_compared_tables(site.request)}
        if event.step.sender in stores:
            return True
    return _is_commit_point_fault(event, fault, sample.steps)


def _is_commit_point_fault(event: StepEvent, fault: StepFault, trace: Sequence[StepEvent]) -> bool:
    """Return whether a fault at an `event` of a `trace` is one that every commit point gets.

    Crashes between the same two commit points leave the same stores, so one of them is enough
    (Mohan et al., "Finding Crash-Consistency Bugs with Bounded Black-Box Crash Testing", OSDI 2018,
    section 4).
    """
    if not _is_commit_point(event):
        return False
    if fault.effect is StepEffect.CRASH_BEFORE:  # A crash after a step needs its reply.
        return not any(other.is_reply and other.step == event.step for other in trace)
    if _DEFAULT_ERROR in event.errors:
        return (fault.effect, fault.error) == (StepEffect.ERROR, _DEFAULT_ERROR)
    return fault.effect in _DEFAULT_EFFECTS


def _list_double_submits(
    model: ScenarioModel, sites: Sequence[_FaultSite]
) -> list[tuple[SweepCase, Hashable]]:
    """Return a case for each write that clients do not retry. Others get `repeat-concurrently`."""
    cases: list[tuple[SweepCase, Hashable]] = []
    for site in sites:
        event = site.event
        if event.step.sender != CLIENTS or event.is_reply or model.cannot_write(site.request):
            continue
        if not model.samples[site.request][0].is_repeatable:
            placed = PlacedFault(StepFault(event.step, StepEffect.REPEAT_CONCURRENTLY), "", 0)
            case = _make_case(model, site, placed)
            case = replace(case, kind=CaseKind.DOUBLE_SUBMIT, is_default=True)
            cases.append((case, (site.request, case.kind)))
    return cases


def _list_backlogs(
    model: ScenarioModel, cases: Sequence[SweepCase]
) -> list[tuple[SweepCase, Hashable]]:
    """Return a variant of each outage for the requests that add the same later work each time."""
    requests = {
        name
        for name in model.targets
        if count_repeated_rows(model.profiles[name]) and model.has_later_work(name)
    }
    backlogs: list[tuple[SweepCase, Hashable]] = []
    for case in cases:
        fault = case.faults[0].fault
        if fault.effect is StepEffect.OUTAGE and case.is_required and case.request in requests:
            key = case.request, CaseKind.BACKLOG, fault.step.receiver
            backlogs.append((replace(case, kind=CaseKind.BACKLOG), key))
    return backlogs


def _find_empty_reads(sites: Sequence[_FaultSite]) -> set[tuple[RequestId, Step]]:
    """Return the reads of services that find nothing, and so have no reply that is a step."""
    unanswered = Counter[tuple[RequestId, Step]]()
    for site in sites:
        event = site.event
        if (
            event.kind is StepKind.READ
            and event.step.sender != CLIENTS
            and not site.is_housekeeping
        ):
            unanswered[site.request, event.step] += -1 if event.is_reply else 1
    return {key for key, count in unanswered.items() if count > 0}


def _make_case(model: ScenarioModel, site: _FaultSite, placed: PlacedFault) -> SweepCase:
    event = site.event
    effect = placed.fault.effect
    cost = sweep_cases.KIND_COSTS[event.kind] + sweep_cases.EFFECT_COSTS.get(effect, 0)
    if effect in _UNCERTAIN_CALL_COSTS and _is_call_with_effects(event):
        cost = _UNCERTAIN_CALL_COSTS[effect]
    if site.is_housekeeping:
        cost += sweep_cases.BACKGROUND_COST

    return SweepCase(
        (replace(placed, fault=replace(placed.fault, after=site.after)),),
        cost,
        sweep_cases.awaits_retries(event, effect),
        site.request,
        model.titles[site.request],
        is_required=site.is_regular and event.kind is StepKind.WRITE and not site.after,
        step_timeout=model.recording.idle_time if site.is_housekeeping else 0,
        is_default=_is_default(model, site, placed.fault),
    )


def _is_call_with_effects(event: StepEvent) -> bool:
    is_call = event.step.sender != CLIENTS and event.protocol not in sweep_cases.DATASTORES
    return is_call and event.kind is StepKind.WRITE


def _get_equivalence_key(site: _FaultSite, placed: PlacedFault, *, is_read: bool) -> Hashable:
    """Return a value that is equal for the faults of which only one is tried."""
    event = site.event
    fault = placed.fault
    link = (event.step.sender, event.step.receiver)
    effect = fault.effect
    scope = site.request, site.is_housekeeping
    if is_read:  # Only the recovery is at stake.
        return link, effect, fault.error

    key = sweep_cases.get_equivalence_key(event, placed)
    if key is not placed:  # The fault has equivalents even under the whole workload.
        return key, site.request if event.kind is StepKind.WRITE else None

    is_passive = event.protocol in sweep_cases.DATASTORES or event.kind is StepKind.SETUP
    if event.kind is StepKind.WRITE or not is_passive or effect in _STATEMENT_FAILURES:
        return scope, placed
    if effect in _SENDER_CRASHES:  # The stores are the same until the next write.
        return scope, link, site.segment
    return scope, link, effect


def _list_sites(model: ScenarioModel, name: RequestId) -> Iterator[_FaultSite]:
    """Yield the steps that most executions of a request have."""
    executions = [dict(_number_calls(model, sample)) for sample in model.samples[name]]
    counts = Counter(call for sites in executions for call in sites)
    usual = {
        call: site
        for sites in executions
        for call, site in sites.items()
        if counts[call] > len(executions) / 2
    }

    for (key, number), site in usual.items():
        is_last_call = (key, number + 1) not in usual
        if number > MAX_CALLS and not is_last_call:
            continue
        is_regular = counts[key, number] == len(executions)
        if site.after and not is_regular:
            continue

        place = site.event.site
        if number > 1:
            place = f"{place}, call {number}" if place else f"call {number}"
        yield replace(site, event=replace(site.event, site=place), is_regular=is_regular)


def _number_calls(
    model: ScenarioModel, observed: RequestObservation
) -> Iterator[tuple[tuple[StepKey, int], _FaultSite]]:
    """Yield `((key, n), site)` for each step of a request, where this is the nth step with `key`.

    If an idle system polls with the same step, the number of earlier occurrences depends on timing.
    Such a step is counted from an anchor instead: its sender's last step that is not a poll.
    """
    polled = {key[:2] for key in model.idle_keys}
    label = observed.request.label
    calls = Counter[StepKey]()
    writes = Counter[str]()
    anchors: dict[str, StepAnchor] = {}  # By sender.
    since_anchor = Counter[Hashable]()

    for position, traced in enumerate(observed.steps):
        event = replace(traced, time=position)
        step = traced.step
        anchor = None
        if step.sender == CLIENTS and generalize_labels(label, step.request) == label:
            event = replace(event, step=replace(step, request=label))

        if (step, event.is_reply) not in polled:
            anchors[step.sender] = StepAnchor(step, event.is_reply, event.occurrence)
        elif anchor := anchors.get(step.sender):
            since_anchor[anchor, step, event.is_reply] += 1
            event = replace(event, occurrence=since_anchor[anchor, step, event.is_reply])
        else:
            event = replace(event, occurrence=1)

        key = get_step_key(event)
        calls[key] += 1
        yield (key, calls[key]), _FaultSite(observed.request, event, anchor, writes[step.sender])
        if event.kind is StepKind.WRITE and not event.is_reply:
            writes[step.sender] += 1


def _list_housekeeping_sites(model: ScenarioModel, sites: Sequence[_FaultSite]) -> list[_FaultSite]:
    """Return a site for each step of the idle system that `sites` lack.

    Every case needs a request, so each step is assigned to the one that uses its sender the most.
    """
    if not model.targets:
        return []

    covered = {get_step_key(site.event) for site in sites}
    usage = Counter((site.request, site.event.step.sender) for site in sites)
    return [
        _FaultSite(
            max(model.targets, key=lambda name: usage[name, event.step.sender]),
            replace(event, occurrence=1, time=len(sites) + position),
            is_housekeeping=True,
        )
        for position, event in enumerate(model.recording.idle_steps)
        if get_step_key(event) not in covered
    ]


def mark_default_load_cases(
    cases: Sequence[SweepCase], events: Sequence[StepEvent]
) -> list[SweepCase]:
    """Choose the default cases of a plan that has no single requests, only a whole workload.

    Between services, these are the faults at commit points. The clients' requests and the disk
    keep all their faults, because they may be the only steps of a store.
    """
    marked = []
    for case in cases:
        fault = case.faults[0].fault
        if fault.step.sender == CLIENTS or fault.step.receiver == DISK:
            is_default = True
        else:
            is_default = any(
                _is_commit_point_fault(event, fault, events)
                for event in events
                if event.step == fault.step and event.is_reply == fault.is_at_reply
            )
        marked.append(replace(case, is_default=is_default))
    return marked


def select_load_cases(
    cases: Sequence[SweepCase], events: Sequence[StepEvent], model: ScenarioModel, time_limit: Nanos
) -> list[SweepCase]:
    """Return the cases under the whole workload for which single requests are no substitute.

    Those are all cases at steps that only the workload reaches. Each link also gets a deploy, an
    outage and the crash of a child process.
    """
    known = {
        (event.step, event.site) for samples in model.samples.values() for event in samples[0].steps
    }
    known |= {(event.step, event.site) for event in model.recording.idle_steps}
    unreached = {
        event.step
        for event in events
        if (event.step, event.site) not in known
        and event.kind is not StepKind.SETUP
        and (event.kind is not StepKind.READ or (event.occurrence > 1 and event.time < time_limit))
    }

    selected: dict[Hashable, SweepCase] = {}
    for case in cases:
        fault = case.faults[0].fault
        if fault.step in unreached:
            selected[case] = case
        elif fault.effect in _LOAD_EFFECTS and fault.step.sender != CLIENTS:
            selected.setdefault((fault.step.sender, fault.step.receiver, fault.effect), case)
    return list(selected.values())


def make_case_spec(case: SweepCase, effect_timeout: Nanos) -> CaseSpec:
    """Return a case for a session. The step of a second fault is awaited for `effect_timeout`."""
    assert case.request is not None
    faults = tuple((placed.fault, _choose_duration(placed)) for placed in case.faults)
    if case.kind is CaseKind.DOUBLE_SUBMIT:  # The session sends both requests itself.
        faults = ()
    timeout = effect_timeout if len(faults) > 1 else case.step_timeout
    return CaseSpec(str(case), faults, case.kind, case.awaits_retries, timeout)


def _choose_duration(placed: PlacedFault) -> Nanos:
    effect = placed.fault.effect
    is_brief = effect in (*_SENDER_CRASHES, *REPEATABLE_EFFECTS)
    return BRIEF_DURATION if is_brief and effect not in sweep_cases.DURATIONS else placed.duration
