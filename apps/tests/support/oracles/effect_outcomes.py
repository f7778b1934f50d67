"""Predict the outcomes of apps/docs/reference/effects.md from the writes that were really executed.

The model never sees a row, a snapshot or a reference, and shares no code with the checker.
"""

from __future__ import annotations

from enum import Enum, Flag, auto

from apps.tests.support.generators.effect_applications import AppliedWrite, Traffic, Verb, Write
from weaklink.apps.sweep.effects.records import EffectOutcome


class Reply(Enum):
    """The statuses with each meaning, for a request that normally gets 201."""

    SUCCESS = (201, 200)
    ERROR = (0, 500, 503, 408, 302)
    REJECTED = (400, 409, 429)
    DENIED = (401, 403)


class SecondRequest(Enum):
    """What an application without faults does when it gets the same request again."""

    APPLIED = auto()
    IGNORED = auto()
    REFUSED = auto()


class Truth(Flag):
    """What became of a request's writes."""

    STARTED = auto()
    SKIPPED = auto()
    REPEATED = auto()
    REPEATED_LASTING = auto()
    ALTERED = auto()
    FOREIGN = auto()


def is_visible(write: Write) -> bool:
    """Return whether a write can be told apart from those of the background jobs."""
    return write.traffic is not Traffic.SAME_VALUES


def summarize_writes(
    writes: list[Write], log: list[AppliedWrite], *, is_probe: bool = False
) -> Truth:
    truth = Truth.FOREIGN if any(entry.write not in writes for entry in log) else Truth(0)
    for table in {write.table for write in writes if is_visible(write)}:
        part = _summarize_table(
            [write for write in writes if write.table == table],
            [entry for entry in log if entry.write.table == table and entry.write in writes],
            is_probe=is_probe,
        )
        truth |= part
        # A repeated link inserts a second row, and only overwrites the stored ID.
        verbs = {write.verb for write in writes if write.table == table}
        if Truth.REPEATED in part and verbs - {Verb.INSERT, Verb.LINK}:
            truth |= Truth.REPEATED_LASTING
    return truth


def _summarize_table(writes: list[Write], log: list[AppliedWrite], *, is_probe: bool) -> Truth:
    truth = Truth(0)
    for write in writes:
        truth |= _summarize_write(write, [entry for entry in log if entry.write == write])
    if Truth.REPEATED not in truth or writes[0].traffic is Traffic.OTHER_ROWS:
        return truth
    if Truth.SKIPPED not in truth:  # A surplus row hides wrong values in its table.
        return truth & ~Truth.ALTERED
    if writes[0].verb is Verb.ADD:
        # A missing row hides the amount of the other one, unless rows are compared by their keys.
        has_known_keys = writes[0].has_fixed_row or not is_probe
        if has_known_keys and writes[0].traffic is Traffic.OTHER_COLUMN:
            return truth
        return truth & ~Truth.REPEATED
    # One inserted row takes the place of the other.
    return Truth.STARTED | (Truth.REPEATED if len(log) > len(writes) else Truth.ALTERED)


def _summarize_write(write: Write, log: list[AppliedWrite]) -> Truth:
    if not log:
        return Truth.SKIPPED
    if write.verb in (Verb.ASSIGN, Verb.TOUCH):  # The last write to each row wins.
        log = list({0 if write.has_fixed_row else entry.request: entry for entry in log}.values())
    truth = Truth.STARTED
    if len(log) > 1:
        truth |= Truth.REPEATED
    if all(entry.is_altered for entry in log):
        # Among the rows of a background job, a row is recognized only by its values.
        is_lost = write.traffic is Traffic.OTHER_ROWS and write.verb is not Verb.ASSIGN
        truth |= Truth.SKIPPED if is_lost else Truth.ALTERED
    return truth


def _select(*rules: tuple[object, EffectOutcome]) -> EffectOutcome | None:
    return next((outcome for applies, outcome in rules if applies), None)


def predict_attempt(truth: Truth, reply: Reply) -> EffectOutcome | None:
    is_rejected = reply in (Reply.REJECTED, Reply.DENIED)
    return _select(
        (Truth.REPEATED in truth, EffectOutcome.DOUBLED),
        (reply is Reply.SUCCESS and Truth.SKIPPED in truth, EffectOutcome.LOST),
        (reply is Reply.SUCCESS and Truth.ALTERED in truth, EffectOutcome.CHANGED),
        (Truth.STARTED in truth and truth & (Truth.SKIPPED | Truth.ALTERED), EffectOutcome.PARTIAL),
        (Truth.STARTED in truth and is_rejected, EffectOutcome.APPLIED_ALTHOUGH_REJECTED),
        (Truth.FOREIGN in truth, EffectOutcome.EXTRA),
    )


def is_complete(truth: Truth) -> bool:
    return not truth & (Truth.SKIPPED | Truth.ALTERED)


def predict_retry(
    first: EffectOutcome | None,
    both: Truth,
    reply: Reply,
    *,
    is_repeatable: bool,
    is_usual_refusal: bool,
) -> EffectOutcome | None:
    """Return the outcome of an incomplete attempt, whose own outcome is `first`, and its retry."""
    if reply is Reply.DENIED:
        return first
    if is_usual_refusal and Truth.STARTED not in both and not is_repeatable:
        return first
    return _select(
        (Truth.STARTED not in both and reply is Reply.ERROR, EffectOutcome.NOT_RECOVERED),
        (Truth.REPEATED in both and is_repeatable, EffectOutcome.DOUBLED),
        (Truth.SKIPPED in both, EffectOutcome.STUCK),
        (Truth.ALTERED in both and reply is not Reply.SUCCESS, EffectOutcome.STUCK),
        (Truth.REPEATED_LASTING in both, EffectOutcome.DOUBLED_BY_RETRY),
        (Truth.REPEATED in both, EffectOutcome.LEFTOVERS),
        (Truth.ALTERED in both, EffectOutcome.CHANGED),
        # Only a retry that the plan declares excuses partial effects.
        (first is EffectOutcome.PARTIAL and not is_repeatable, EffectOutcome.PARTIAL),
        (Truth.FOREIGN in both, EffectOutcome.EXTRA),
    )


def _count_executions(write: Write, log: list[AppliedWrite]) -> int:
    return [entry.write for entry in log].count(write)


def compare_with_two_in_turn(
    writes: list[Write], log: list[AppliedWrite], second: SecondRequest
) -> EffectOutcome | None:
    """Return the outcome of a log that has either too many or too few writes, if any."""
    normal = 2 if second is SecondRequest.APPLIED else 1
    for write in filter(is_visible, writes):
        count = _count_executions(write, log)
        is_overwritten = count > 0 and write.verb in (Verb.ASSIGN, Verb.TOUCH)
        if count != normal and not is_overwritten:
            return EffectOutcome.LOST if count < normal else EffectOutcome.DOUBLED
    return None


def predict_double_submit(
    writes: list[Write], log: list[AppliedWrite], second: SecondRequest, successes: int
) -> EffectOutcome | None:
    outcome = compare_with_two_in_turn(writes, log, second)
    if outcome is None or successes == 2:
        return outcome
    truth = summarize_writes(writes, log)
    return _select(
        (Truth.REPEATED_LASTING in truth, EffectOutcome.DOUBLED),
        (Truth.REPEATED in truth, EffectOutcome.LEFTOVERS),
        (Truth.SKIPPED in truth and (successes or Truth.STARTED in truth), EffectOutcome.LOST),
    )


def predict_backlog(
    writes: list[Write], log: list[AppliedWrite], successes: int
) -> EffectOutcome | None:
    """Return LOST if a table that only requests add to has fewer rows than their successes need."""
    verbs = (Verb.INSERT, Verb.CALL, Verb.LINK)
    counted = [write for write in writes if write.verb in verbs and write.traffic is Traffic.NONE]
    for table in {write.table for write in counted}:
        counts = [_count_executions(write, log) for write in counted if write.table == table]
        if sum(counts) < successes * len(counts):
            return EffectOutcome.LOST
    return None


def predict_probe(truth: Truth, *, may_catch_up: bool) -> EffectOutcome | None:
    allowed = Truth.FOREIGN | Truth.REPEATED if may_catch_up else Truth.FOREIGN
    return predict_attempt(truth & ~allowed, Reply.SUCCESS)
