"""Describe a difference by its harm, such as "stored orders, but never called the provider"."""

from __future__ import annotations

from collections.abc import Iterable

from weaklink.apps.sweep.effects.records import (
    MAIL_TABLE,
    ChangeKind,
    Deviation,
    DeviationKind,
    Difference,
    EffectOutcome,
    TableKey,
)

_MAX_PHRASES = 2
_MAX_CONTRAST_LENGTH = 32  # Longer values are left to the details of a finding.
_RETRY_OUTCOMES = (EffectOutcome.DOUBLED_BY_RETRY, EffectOutcome.LEFTOVERS)
_VERBS = {
    ChangeKind.INSERT: "stored",
    ChangeKind.UPDATE: "updated",
    ChangeKind.DELETE: "deleted from",
}


def describe_harm(found: Difference) -> str:
    """Return a short phrase for what the request did wrong."""
    if found.outcome is EffectOutcome.NOT_RECOVERED:
        return "the request no longer works after the fault has ended"
    if found.outcome is EffectOutcome.APPLIED_ALTHOUGH_REJECTED:
        return f"{_join(map(_describe_action, found.applied))}, but rejected the request"
    if found.is_half_done:
        incomplete = {deviation.key for deviation in found.unfinished}
        done = _join(_describe_action(key) for key in found.applied if key not in incomplete)
        undone = _join(map(_describe_deviation, found.unfinished))
        return f"{done}, but {undone}" if done else undone
    harm = _join(map(_describe_deviation, found.deviations))
    if found.is_double_submit:
        return f"a double submit {harm}"
    return f"a later request {harm}" if found.is_in_probe else harm


def describe_retry(found: Difference) -> str:
    """Return what the retry of a half-done request has repeated, if that is its outcome, or ""."""
    if not found.is_half_done or found.outcome not in _RETRY_OUTCOMES:
        return ""
    surplus = [item.key for item in found.deviations if item.kind is DeviationKind.SURPLUS]
    return f"the retry again {_join(map(_describe_action, surplus))}" if surplus else ""


def describe_difference(found: Difference) -> str:
    """Return one line with the harm, what a retry has added to it, and what the client saw."""
    parts = [describe_harm(found)]
    if found.is_half_done:
        # The harm is what the first attempt left unfinished. The retry caused the rest.
        from_retry = [str(item) for item in found.deviations if item not in found.unfinished]
        parts += from_retry[:_MAX_PHRASES]
    return "; ".join([*parts, found.context])


def _describe_action(key: TableKey) -> str:
    if key.kind is not ChangeKind.CALL:
        return f"{_VERBS[key.kind]} {key.table}"
    if key.table.startswith(MAIL_TABLE):
        return "sent mail" + key.table.removeprefix(MAIL_TABLE)
    return f"sent {key.table} to {key.store}"


def _describe_deviation(deviation: Deviation) -> str:
    action = _describe_action(deviation.key)
    if deviation.column and deviation.actual == "unchanged":
        return f"never {action}.{deviation.column}"
    if deviation.column:
        contrast = f"{deviation.actual} instead of {deviation.expected}"
        if len(contrast) > _MAX_CONTRAST_LENGTH or deviation.expected.startswith("has "):
            return f"{action} with a wrong {deviation.column}"
        return f"{action} with {deviation.column} {contrast}"
    if deviation.kind is DeviationKind.UNEXPECTED:
        return f"unexpectedly {action}"
    if deviation.actual == "0":
        return f"never {action}"
    return (
        f"{action} {_count_times(deviation.actual)} instead of {_count_times(deviation.expected)}"
    )


def _count_times(count: str) -> str:
    return {"1": "once", "2": "twice"}.get(count, f"{count} times")


def _join(phrases: Iterable[str]) -> str:
    distinct = list(dict.fromkeys(phrases))
    text = " and ".join(distinct[:_MAX_PHRASES])
    omitted = distinct[_MAX_PHRASES:]
    return f"{text} (and {len(omitted)} more)" if omitted else text
