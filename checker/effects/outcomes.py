"""Classify what a request did under a fault. docs/reference/effects.md has the table."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from http import HTTPStatus

from msgspec.structs import replace

from weaklink.checker.effects.forms import confirm_numeric_origins
from weaklink.checker.effects.reference import find_deviations, has_expected_effects
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.effects import (
    ChangeKind,
    Deviation,
    DeviationKind,
    Difference,
    EffectOutcome,
    describe_count,
)
from weaklink.harness.contracts.scenarios import (
    CaseRecord,
    ClientReply,
    RequestId,
    RequestObservation,
    RequestProfile,
)

_OUTCOMES = {  # After a success. The first that applies is reported.
    DeviationKind.SURPLUS: EffectOutcome.DOUBLED,
    DeviationKind.MISSING: EffectOutcome.LOST,
    DeviationKind.CHANGED: EffectOutcome.CHANGED,
    DeviationKind.UNEXPECTED: EffectOutcome.EXTRA,
}
_TOKEN_REFUSALS = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)


def is_success(reply: ClientReply, profile: RequestProfile) -> bool:
    """Return whether a client would take a reply for the one that it normally gets."""
    if reply.has_error and not profile.has_error:
        return False
    return reply.status == profile.status or reply.status // 100 == profile.status // 100 < 4


def is_rejection(reply: ClientReply) -> bool:
    """Return whether a reply says that the request was not applied."""
    return reply.status // 100 == 4 and reply.status != HTTPStatus.REQUEST_TIMEOUT


def classify_request(profile: RequestProfile, observed: RequestObservation) -> Difference | None:
    """Return how one execution differs from the allowed outcomes, before any retry."""
    deviations = find_deviations(profile.reference, observed.effects)
    outcome = _select_outcome(deviations)
    if not is_success(observed.reply, profile):
        if not has_expected_effects(profile.reference, observed.effects):
            deviations = tuple(it for it in deviations if it.kind is DeviationKind.UNEXPECTED)
            outcome = _select_outcome(deviations)
        elif outcome in (EffectOutcome.LOST, EffectOutcome.CHANGED):
            outcome = EffectOutcome.PARTIAL
        elif outcome is not EffectOutcome.DOUBLED and is_rejection(observed.reply):
            outcome = EffectOutcome.APPLIED_ALTHOUGH_REJECTED
    context = f"the client got {observed.reply}"
    return _make_difference(profile, outcome, deviations, context) if outcome else None


def needs_retry(profile: RequestProfile, observed: RequestObservation) -> bool:
    """Return whether sending a faulted request again can change its classification."""
    first = classify_request(profile, observed)
    if first and first.outcome is not EffectOutcome.EXTRA:
        return first.outcome is EffectOutcome.PARTIAL
    has_failed = not is_success(observed.reply, profile) and not is_rejection(observed.reply)
    return has_failed and observed.is_repeatable and bool(profile.reference.expected)


def classify_retry(
    profile: RequestProfile, faulted: RequestObservation, retry: RequestObservation
) -> Difference | None:
    """Return the difference of a failed request, given the effects of both attempts together."""
    first, remaining = (
        classify_request(profile, faulted),
        find_deviations(profile.reference, retry.effects),
    )
    kinds, before = {it.kind for it in remaining}, first.deviations if first else ()
    context = f"the client got {faulted.reply}, and its retry {retry.reply}"
    if retry.reply.status in _TOKEN_REFUSALS and not is_success(retry.reply, profile):
        return first and replace(first, context=context)
    if DeviationKind.SURPLUS in kinds and faulted.is_repeatable:
        return _make_difference(profile, EffectOutcome.DOUBLED, remaining, context)
    is_refused = not is_success(retry.reply, profile)
    if DeviationKind.MISSING in kinds or (is_refused and DeviationKind.CHANGED in kinds):
        return _make_difference(profile, EffectOutcome.STUCK, remaining, context)
    if surplus := {it.key.kind for it in remaining if it.kind is DeviationKind.SURPLUS}:
        only_rows = surplus == {ChangeKind.INSERT}
        outcome = EffectOutcome.LEFTOVERS if only_rows else EffectOutcome.DOUBLED_BY_RETRY
        return _make_difference(profile, outcome, remaining, context)
    if DeviationKind.CHANGED in kinds:
        return _make_difference(profile, EffectOutcome.CHANGED, remaining, context)
    lasting = tuple(it for it in faulted.effects if it.key.kind is not ChangeKind.INSERT)
    if has_expected_effects(profile.reference, lasting) and not faulted.is_repeatable:
        done = describe_count(lasting[0].key, lasting[0].count)
        context = f"the client got {faulted.reply} after {done}, and only a retry completes it"
        return _make_difference(profile, EffectOutcome.PARTIAL, before, context)
    return _make_difference(profile, EffectOutcome.EXTRA, remaining, context) if kinds else None


def classify_case(
    profiles: Mapping[RequestId, RequestProfile], case: CaseRecord
) -> tuple[Difference, ...]:
    """Return the differences of a case, the most harmful first.

    Args:
        profiles: What each request of the scenario does without a fault.
        case: The observations. A case whose fault was not injected has no difference.
    """
    if not (case.faulted and case.is_reached):
        return ()
    profile = profiles[case.faulted.request]
    forms = confirm_numeric_origins(profile.reference.forms, case.probe_effects)
    if case.earlier_effects:  # A database's crash can align sequences that were apart before.
        forms = confirm_numeric_origins(forms, case.earlier_effects)
    profile = replace(profile, reference=replace(profile.reference, forms=forms))
    if case.retry and needs_retry(profile, case.faulted):  # Later masks can make it needless.
        own = classify_retry(profile, case.faulted, case.retry)
    else:
        own = classify_request(profile, case.faulted)
    last = case.retry or case.faulted
    is_incomplete = any(
        it.kind is DeviationKind.MISSING for it in find_deviations(profile.reference, last.effects)
    )
    later = next(_classify_probes(profiles, case, may_catch_up=is_incomplete), None)
    found = [own, later and replace(later, is_in_probe=True)]
    return (*sorted(filter(None, found), key=lambda it: it.rank),)


def _classify_probes(
    profiles: Mapping[RequestId, RequestProfile], case: CaseRecord, *, may_catch_up: bool
) -> Iterator[Difference]:
    if case.has_recovered is False:
        probe = case.failed_probes[-1]
        profile = profiles[probe.request]
        deviations = find_probe_deviations(profile, probe)
        context = f"a new request got {probe.reply} after {case.probe_time // SECOND} s"
        shown = deviations if is_success(probe.reply, profile) else ()
        yield _make_difference(profile, EffectOutcome.NOT_RECOVERED, shown, context)
    for probe in case.failed_probes:
        profile = profiles[probe.request]
        deviations = find_probe_deviations(profile, probe)
        if may_catch_up:  # The work of an earlier request can arrive with that of this one.
            deviations = tuple(it for it in deviations if it.kind is not DeviationKind.SURPLUS)
        if not is_success(probe.reply, profile):
            may_catch_up = True
        elif outcome := _select_outcome(deviations):
            context = f"during the next request, which got {probe.reply}"
            yield _make_difference(profile, outcome, deviations, context)


def find_probe_deviations(
    profile: RequestProfile, probe: RequestObservation
) -> tuple[Deviation, ...]:
    """Return the deviations of a probe, which may do more than usual in a restarted program."""
    deviations = find_deviations(profile.reference, probe.effects)
    return tuple(it for it in deviations if it.kind is not DeviationKind.UNEXPECTED)


def _select_outcome(deviations: Sequence[Deviation]) -> EffectOutcome | None:
    kinds = {it.kind for it in deviations}
    return next((outcome for kind, outcome in _OUTCOMES.items() if kind in kinds), None)


def _make_difference(
    profile: RequestProfile, outcome: EffectOutcome, deviations: Sequence[Deviation], context: str
) -> Difference:
    """Rank a difference. A call or a deletion is harder to undo than an unused row."""
    order, kinds = [*EffectOutcome], {it.key.kind for it in deviations}
    rank = 2 * order.index(outcome)
    is_irreversible = bool(kinds & {ChangeKind.CALL, ChangeKind.DELETE})
    if is_irreversible and outcome in (EffectOutcome.LEFTOVERS, EffectOutcome.EXTRA):
        rank = 2 * order.index(EffectOutcome.CHANGED) + 1
    ordered = sorted(
        deviations,
        key=lambda it: ([*_OUTCOMES].index(it.kind), it.key.kind is not ChangeKind.CALL),
    )
    return Difference(profile.request.label, outcome, (*ordered,), context, rank)
