"""Learn what a request does from runs without a fault: reference runs and controls."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from weaklink.apps.sweep.effects.outcomes import classify_case, find_unfinished, is_like
from weaklink.apps.sweep.effects.records import (
    ChangeKind,
    DeviationKind,
    Difference,
    EffectReference,
    Effects,
    Measure,
)
from weaklink.apps.sweep.effects.reference import (
    find_deviations,
    has_expected_effects,
    learn_reference,
    mask_background,
    widen_reference,
)
from weaklink.apps.sweep.session_spec import (
    CaseKind,
    CaseRecord,
    ControlSpec,
    RequestObservation,
    RequestProfile,
)


def learn_profile(runs: Sequence[CaseRecord], background: Sequence[Effects] = ()) -> RequestProfile:
    """Return what a request does in all of its reference runs.

    Args:
        runs: The reference runs, each with a first and a second request.
        background: What changed in each period without requests.
    """
    firsts = [run.faulted for run in runs if run.faulted]
    seconds = [run.retry for run in runs if run.retry]
    once = [first.effects for first in firsts]
    reply = firsts[0].reply
    probes = [run.probe.effects for run in runs if run.probe and is_like(run.probe.reply, reply)]
    return RequestProfile(
        firsts[0].request,
        reply,
        reference=learn_reference(once, background),
        retried=learn_reference(once, background, masks_keys=True),
        second_reply=seconds[0].reply,
        twice=learn_reference([second.effects for second in seconds], background, masks_keys=True),
        probe=_learn_probe([*once, *probes], background) if len(probes) == len(runs) else None,
        latency=max(first.latency for first in firsts),
    )


def _learn_probe(samples: Sequence[Effects], background: Sequence[Effects]) -> EffectReference:
    """Return what a later request does, whether or not the first one was applied.

    The first request has succeeded in every sample. An updated text, such as a list of items,
    therefore always has that request's words, which it may rightly lack after a fault.
    """
    reference = learn_reference(samples, background)
    expected = tuple(
        (feature, count)
        for feature, count in reference.expected
        if not (feature.measure is Measure.WORD and feature.key.kind is ChangeKind.UPDATE)
    )
    return replace(reference, expected=expected)


def has_worked(profile: RequestProfile, observed: RequestObservation) -> bool:
    """Return whether a request got its normal reply, and had any of its normal effects."""
    reference = profile.reference
    has_effects = not reference.expected or has_expected_effects(reference, observed.effects)
    return has_effects and is_like(observed.reply, profile.reply)


def plan_control(profile: RequestProfile, case: CaseRecord) -> ControlSpec:
    """Return the control that shows what would have happened anyway in a case.

    A control has no failed attempt, so it omits the first request if the retry had to do the work.
    """
    assert case.faulted is not None
    if case.kind is not CaseKind.SINGLE or not case.is_reached:
        return ControlSpec()
    effects = case.faulted.effects
    is_unfinished = bool(find_unfinished(profile.reference, effects))
    has_succeeded = is_like(case.faulted.reply, profile.reply)
    wait = case.elapsed
    if is_unfinished and (has_succeeded or has_expected_effects(profile.reference, effects)):
        wait = case.faulted.latency  # The wait for the missing effects cannot have caused that.
    return ControlSpec(case.restarted, has_succeeded or not is_unfinished, wait)


def classify_with_controls(
    profile: RequestProfile, case: CaseRecord, controls: Iterable[tuple[ControlSpec, CaseRecord]]
) -> tuple[Difference, ...]:
    """Return the differences of a case, without those that its controls have too."""
    for spec, control in controls:
        assert control.faulted and control.retry
        if spec.restarted and _repeats_call(profile, control.faulted):
            continue  # A call that every restart repeats is a finding, and no excuse.
        if spec.sends_first:
            profile = _widen(profile, control.faulted.effects)
            profile = replace(profile, twice=widen_reference(profile.twice, control.retry.effects))
            is_retry_valid = is_like(control.retry.reply, profile.second_reply)
        else:
            reference = mask_background(profile.reference, [control.faulted.effects])
            profile = replace(profile, reference=reference)
            is_retry_valid = has_worked(profile, control.retry)
            if is_retry_valid:
                profile = _widen(profile, control.retry.effects)
        if not is_retry_valid:  # For example, the restart has ended the client's session.
            case = replace(case, retry=None)
        if control.failed_probes:
            profile = replace(profile, probe=None)
    return classify_case(profile, case)


def _widen(profile: RequestProfile, effects: Effects) -> RequestProfile:
    return replace(
        profile,
        reference=widen_reference(profile.reference, effects),
        retried=widen_reference(profile.retried, effects),
    )


def _repeats_call(profile: RequestProfile, observed: RequestObservation) -> bool:
    return any(
        deviation.key.kind is ChangeKind.CALL and deviation.kind is DeviationKind.SURPLUS
        for deviation in find_deviations(profile.reference, observed.effects)
    )
