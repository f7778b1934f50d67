"""Classify what a request did under a fault. apps/docs/reference/effects.md has the tables."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from http import HTTPStatus

from msgspec.structs import replace

from weaklink.apps.sweep.effects.records import (
    ChangeKind,
    Deviation,
    DeviationKind,
    Difference,
    EffectFeature,
    EffectOutcome,
    EffectReference,
    Effects,
    TableChange,
    TableKey,
)
from weaklink.apps.sweep.effects.reference import (
    count_features,
    count_rows,
    find_deviations,
    has_expected_effects,
)
from weaklink.apps.sweep.session_spec import (
    CaseKind,
    CaseRecord,
    ClientReply,
    RequestObservation,
    RequestProfile,
)
from weaklink.harness.base.durations import SECOND

_OUTCOMES = {  # After a success. The first that applies is reported.
    DeviationKind.SURPLUS: EffectOutcome.DOUBLED,
    DeviationKind.MISSING: EffectOutcome.LOST,
    DeviationKind.CHANGED: EffectOutcome.CHANGED,
    DeviationKind.UNEXPECTED: EffectOutcome.EXTRA,
}
_TOKEN_REFUSALS = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
_IRREVERSIBLE = (ChangeKind.CALL, ChangeKind.DELETE)


def is_like(reply: ClientReply, normal: ClientReply) -> bool:
    """Return whether a client would take a reply for the one that it normally gets."""
    if reply.has_error and not normal.has_error:
        return False
    return reply.status == normal.status or reply.status // 100 == normal.status // 100 < 4


def is_rejection(reply: ClientReply) -> bool:
    """Return whether a reply says that the request was not applied."""
    return reply.status // 100 == 4 and reply.status != HTTPStatus.REQUEST_TIMEOUT


def find_unfinished(reference: EffectReference, effects: Effects) -> tuple[Deviation, ...]:
    """Return the effects that are missing, or that have other values."""
    return tuple(
        deviation
        for deviation in find_deviations(reference, effects)
        if deviation.kind in (DeviationKind.MISSING, DeviationKind.CHANGED)
    )


def classify_request(profile: RequestProfile, observed: RequestObservation) -> Difference | None:
    """Return how one attempt differs from the allowed outcomes, before any retry."""
    deviations = find_deviations(profile.reference, observed.effects)
    outcome = _select_outcome(deviations)
    if not is_like(observed.reply, profile.reply):
        if not has_expected_effects(profile.reference, observed.effects):
            deviations = _select_kind(deviations, DeviationKind.UNEXPECTED)
            outcome = _select_outcome(deviations)
        elif outcome in (EffectOutcome.LOST, EffectOutcome.CHANGED):
            outcome = EffectOutcome.PARTIAL
        elif outcome is not EffectOutcome.DOUBLED and is_rejection(observed.reply):
            outcome = EffectOutcome.APPLIED_ALTHOUGH_REJECTED
    if outcome is None:
        return None
    return _make_difference(profile, outcome, deviations, f"the client got {observed.reply}")


def is_retry_answered(profile: RequestProfile, reply: ClientReply, *, was_applied: bool) -> bool:
    """Return whether a client would stop retrying, after an attempt that `was_applied` in full."""
    if was_applied and is_like(reply, profile.second_reply):
        return True
    return is_like(reply, profile.reply) or reply.status in _TOKEN_REFUSALS


def classify_retry(
    profile: RequestProfile, faulted: RequestObservation, retry: RequestObservation
) -> Difference | None:
    """Return the difference of a request, given the effects of both attempts together."""
    first = classify_request(profile, faulted)
    if first and first.outcome not in (EffectOutcome.PARTIAL, EffectOutcome.EXTRA):
        return first
    context = f"the client got {faulted.reply}, and its retry {retry.reply}"
    if retry.reply.status in _TOKEN_REFUSALS and not is_like(retry.reply, profile.reply):
        return first and replace(first, context=context)
    if not find_unfinished(profile.reference, faulted.effects):
        return _classify_second_request(profile, faulted, retry) or first
    if _is_refused_replay(profile, faulted, retry):
        # An attempt that has only spent its token has left nothing half done.
        work = _omit_refusal_changes(profile, faulted, attempts=1)
        if not has_expected_effects(profile.reference, work.effects):
            first = classify_request(profile, work)
        return first and replace(first, context=f"{context}, as any repetition does")
    has_succeeded = is_like(retry.reply, profile.reply)
    has_effects = has_expected_effects(profile.reference, retry.effects)
    if not (has_succeeded or has_effects or is_rejection(retry.reply)):
        return _make_difference(profile, EffectOutcome.NOT_RECOVERED, (), context)
    remaining = find_deviations(profile.retried, retry.effects)
    outcome = _select_retry_outcome(remaining, faulted, has_succeeded=has_succeeded)
    if outcome in (None, EffectOutcome.EXTRA) and first and not faulted.is_repeatable:
        has_deleted = any(deviation.key.kind is ChangeKind.DELETE for deviation in remaining)
        context = f"{first.context}, and only a retry completes it"
        return replace(first, context=context, is_completed=has_succeeded and not has_deleted)
    return _make_difference(profile, outcome, remaining, context) if outcome else None


def _is_refused_replay(
    profile: RequestProfile, faulted: RequestObservation, retry: RequestObservation
) -> bool:
    """Return whether a retry was refused as any repetition is, such as for a single-use token.

    A user would load the form again. That does not help a client that repeats the same bytes, or
    if the half-done work of the first attempt is what makes the application reject the retry.
    """
    refusal = profile.second_reply
    if faulted.is_repeatable or not refusal.is_served or is_like(refusal, profile.reply):
        return False
    if retry.reply.status != refusal.status or retry.reply.has_error:
        return False
    reference = profile.reference
    faulted = _omit_refusal_changes(profile, faulted, attempts=1)
    retry = _omit_refusal_changes(profile, retry, attempts=2)
    if is_rejection(refusal) and has_expected_effects(reference, faulted.effects):
        return False
    return find_probe_deviations(reference, retry) == find_probe_deviations(reference, faulted)


def _omit_refusal_changes(
    profile: RequestProfile, observed: RequestObservation, *, attempts: int
) -> RequestObservation:
    """Omit the changes to stored data that do not exceed those of `attempts` refusals.

    A refusal's own changes are what a second request adds to the first in the reference runs, such
    as a row in a log. If it issues a new token, that makes up for the deletion of the spent one.
    """
    once = dict(profile.retried.expected)
    refusal = Counter(dict(profile.twice.expected))
    refusal.subtract(once)

    def is_work(change: TableChange) -> bool:
        rows = EffectFeature(change.key)
        if change.key.kind is ChangeKind.CALL:
            return True
        if change.key.kind is ChangeKind.DELETE:
            # In a table without a key, the new token turns the deletion into an update.
            inserts = EffectFeature(replace(change.key, kind=ChangeKind.INSERT))
            replaced = refusal[inserts] - refusal[rows]
            if change.count <= min(replaced, once.get(rows, 0)):
                return False
        return any(
            count > attempts * refusal[feature]
            for feature, count in count_features((change,)).items()
            if feature == rows or feature in once
        )

    return replace(observed, effects=tuple(filter(is_work, observed.effects)))


def _select_retry_outcome(
    remaining: Sequence[Deviation], faulted: RequestObservation, *, has_succeeded: bool
) -> EffectOutcome | None:
    kinds = {deviation.kind for deviation in remaining}
    if DeviationKind.SURPLUS in kinds and faulted.is_repeatable:
        return EffectOutcome.DOUBLED
    if DeviationKind.MISSING in kinds or (DeviationKind.CHANGED in kinds and not has_succeeded):
        return EffectOutcome.STUCK
    if _has_only_surplus_rows(remaining):
        return EffectOutcome.LEFTOVERS
    if DeviationKind.SURPLUS in kinds:
        return EffectOutcome.DOUBLED_BY_RETRY
    return _select_outcome(remaining)


def _classify_second_request(
    profile: RequestProfile, faulted: RequestObservation, retry: RequestObservation
) -> Difference | None:
    """Compare a complete attempt and its repetition with two requests in turn."""
    context = f"the client got {faulted.reply}, and the same request then got {retry.reply}"
    if not is_retry_answered(profile, retry.reply, was_applied=True):
        return _make_difference(profile, EffectOutcome.NOT_RECOVERED, (), context)
    deviations = find_probe_deviations(profile.twice, retry)
    if outcome := _select_outcome(deviations):
        context += ", compared with two requests without a fault"
        return _make_difference(profile, outcome, deviations, context)
    return None


def _classify_double_submit(
    profile: RequestProfile, effects: Effects, replies: Sequence[ClientReply]
) -> Difference | None:
    """Compare two requests at once with two in turn. One that failed may have no effects."""
    successes = [reply for reply in replies if is_like(reply, profile.reply)]
    deviations = find_deviations(profile.twice, effects)
    has_failure = len(successes) < len(replies)
    if deviations and has_failure:
        deviations = find_deviations(profile.retried, effects)
    outcome = _select_outcome(deviations)
    if outcome is None or not (successes or has_expected_effects(profile.reference, effects)):
        return None
    if has_failure and _has_only_surplus_rows(deviations):
        outcome = EffectOutcome.LEFTOVERS
    context = (
        f"two requests at once got {' and '.join(sorted(map(str, replies)))}, and two in turn get "
        f"{profile.reply} and {profile.second_reply}"
    )
    return replace(_make_difference(profile, outcome, deviations, context), is_double_submit=True)


def count_repeated_rows(profile: RequestProfile) -> dict[TableKey, int]:
    """Return the inserts and calls that each further request adds, as the first does."""
    if profile.probe:
        counts = count_rows(profile.probe)
    else:
        twice = count_rows(profile.twice)
        once = count_rows(profile.reference)
        counts = {key: count for key, count in once.items() if twice.get(key) == 2 * count}
    kinds = (ChangeKind.INSERT, ChangeKind.CALL)
    return {key: count for key, count in counts.items() if key.kind in kinds}


def _classify_backlog(
    profile: RequestProfile, effects: Effects, replies: Sequence[ClientReply]
) -> Difference | None:
    successes = len([reply for reply in replies if is_like(reply, profile.reply)])
    actual = {change.key: change.count for change in effects}
    deviations = [
        Deviation(key, DeviationKind.MISSING, "", str(successes * count), str(actual.get(key, 0)))
        for key, count in count_repeated_rows(profile).items()
        if actual.get(key, 0) < successes * count
    ]
    if not deviations:
        return None
    context = f"{successes} of {len(replies)} requests succeeded during the outage"
    return _make_difference(profile, EffectOutcome.LOST, deviations, context)


def classify_case(profile: RequestProfile, case: CaseRecord) -> tuple[Difference, ...]:
    """Return the differences of a case, the most harmful first.

    Args:
        profile: What the case's request does without a fault.
        case: The observations. A case that was not executed as planned has no difference.
    """
    faulted = case.faulted
    if faulted is None or case.problem or not case.is_reached:
        return ()
    if case.kind is not CaseKind.SINGLE:
        classify = _classify_backlog if case.kind is CaseKind.BACKLOG else _classify_double_submit
        found = classify(profile, faulted.effects, [faulted.reply, *case.other_replies])
        return (found,) if found else ()
    if case.retry:
        own = classify_retry(profile, faulted, case.retry)
    else:
        own = classify_request(profile, faulted)
    differences = []
    if own:
        applied = tuple(
            change.key
            for change in faulted.effects
            if has_expected_effects(profile.reference, (change,))
        )
        unfinished = find_unfinished(profile.reference, faulted.effects)
        differences.append(replace(own, applied=applied, unfinished=unfinished))
    may_catch_up = bool(own or find_unfinished(profile.retried, (case.retry or faulted).effects))
    in_probes = _classify_probes(profile, case, may_catch_up=may_catch_up)
    if later := max(in_probes, key=lambda difference: difference.is_harmful, default=None):
        differences.append(replace(later, is_in_probe=True))
    return tuple(sorted(differences, key=lambda difference: difference.rank))


def _classify_probes(
    profile: RequestProfile, case: CaseRecord, *, may_catch_up: bool
) -> Iterator[Difference]:
    if profile.probe is None:
        return
    if case.has_recovered is False:
        probe = case.failed_probes[-1]
        deviations = find_probe_deviations(profile.probe, probe)
        context = f"a new request got {probe.reply} after {case.probe_time // SECOND} s"
        shown = deviations if is_like(probe.reply, profile.reply) else ()
        yield _make_difference(profile, EffectOutcome.NOT_RECOVERED, shown, context)
    for probe in case.failed_probes:
        if may_catch_up:  # The work of an earlier request can arrive with that of this one.
            deviations = find_unfinished(profile.probe, probe.effects)
        else:
            deviations = find_probe_deviations(profile.probe, probe)
        if not is_like(probe.reply, profile.reply):
            may_catch_up = True
        elif outcome := _select_outcome(deviations):
            context = f"during the next request, which got {probe.reply}"
            yield _make_difference(profile, outcome, deviations, context)


def find_probe_deviations(
    reference: EffectReference, probe: RequestObservation
) -> tuple[Deviation, ...]:
    """Return the deviations of a later request, which may do more in a restarted program."""
    return tuple(
        deviation
        for deviation in find_deviations(reference, probe.effects)
        if deviation.kind is not DeviationKind.UNEXPECTED
    )


def _select_kind(deviations: Sequence[Deviation], kind: DeviationKind) -> tuple[Deviation, ...]:
    return tuple(deviation for deviation in deviations if deviation.kind is kind)


def _has_only_surplus_rows(deviations: Sequence[Deviation]) -> bool:
    surplus = _select_kind(deviations, DeviationKind.SURPLUS)
    return {deviation.key.kind for deviation in surplus} == {ChangeKind.INSERT}


def _select_outcome(deviations: Sequence[Deviation]) -> EffectOutcome | None:
    kinds = {deviation.kind for deviation in deviations}
    return next((outcome for kind, outcome in _OUTCOMES.items() if kind in kinds), None)


def _make_difference(
    profile: RequestProfile, outcome: EffectOutcome, deviations: Sequence[Deviation], context: str
) -> Difference:
    """Rank a difference. A call or a deletion is harder to undo than an unused row."""
    order = list(EffectOutcome)
    rank = 2 * order.index(outcome)
    is_irreversible = any(deviation.key.kind in _IRREVERSIBLE for deviation in deviations)
    if is_irreversible and outcome in (EffectOutcome.LEFTOVERS, EffectOutcome.EXTRA):
        rank = 2 * order.index(EffectOutcome.CHANGED) + 1
    ordered = sorted(
        deviations,
        key=lambda item: (list(_OUTCOMES).index(item.kind), item.key.kind is not ChangeKind.CALL),
    )
    return Difference(profile.request.label, outcome, tuple(ordered), context, rank)
