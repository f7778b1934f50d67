"""Predict the outcomes of docs/reference/effects.md from the writes that were really executed.

The model never sees a row, a snapshot or a reference, and shares no code with the checker.
"""

from __future__ import annotations

from enum import Enum, Flag, auto

from tests.support.generators.effect_applications import AppliedWrite, Traffic, Verb, Write
from weaklink.harness.contracts.effects import EffectOutcome


class Reply(Enum):
    """The statuses with each meaning, for a request that normally gets 201."""

    SUCCESS = (201, 200)
    ERROR = (0, 500, 503, 408, 302)
    REJECTED = (400, 409, 429)
    DENIED = (401, 403)


class Truth(Flag):
    """What became of a request's writes."""

    STARTED = auto()
    LASTING = auto()  # More than an insert.
    SKIPPED = auto()
    REPEATED = auto()
    REPEATED_LASTING = auto()
    ALTERED = auto()
    FOREIGN = auto()


def is_visible(write: Write) -> bool:
    """Return whether a write can be told apart from those of the background jobs."""
    if write.traffic is Traffic.OTHER_ROWS and write.verb in (Verb.ADD, Verb.ASSIGN, Verb.TOUCH):
        return write.has_fixed_row
    return write.traffic is not Traffic.SAME_VALUES


def summarize_writes(writes: list[Write], log: list[AppliedWrite]) -> Truth:
    truth = Truth.FOREIGN if any(entry.write not in writes for entry in log) else Truth(0)
    for table in {write.table for write in writes if is_visible(write)}:
        part = _summarize_table(
            [write for write in writes if write.table == table],
            [entry for entry in log if entry.write.table == table and entry.write in writes],
        )
        truth |= part
        # A repeated link inserts a second row, and only overwrites the stored ID.
        verbs = {write.verb for write in writes if write.table == table}
        if Truth.REPEATED in part and verbs - {Verb.INSERT, Verb.LINK}:
            truth |= Truth.REPEATED_LASTING
    return truth


def _summarize_table(writes: list[Write], log: list[AppliedWrite]) -> Truth:
    truth = Truth(0)
    for write in writes:
        truth |= _summarize_write(write, [entry for entry in log if entry.write == write])
    if Truth.REPEATED not in truth or writes[0].traffic is Traffic.OTHER_ROWS:
        return truth
    if Truth.SKIPPED not in truth:  # A surplus row hides wrong values in its table.
        return truth & ~Truth.ALTERED
    if writes[0].verb is Verb.ADD:  # A missing row hides the amount of the other one.
        return truth & ~Truth.REPEATED
    # One inserted row takes the place of the other.
    return Truth.STARTED | (Truth.REPEATED if len(log) > len(writes) else Truth.ALTERED)


def _summarize_write(write: Write, log: list[AppliedWrite]) -> Truth:
    if not log:
        return Truth.SKIPPED
    if write.verb in (Verb.ASSIGN, Verb.TOUCH):  # The last write to each row wins.
        log = list({0 if write.has_fixed_row else entry.request: entry for entry in log}.values())
    truth = Truth.STARTED if write.verb is Verb.INSERT else Truth.STARTED | Truth.LASTING
    if len(log) > 1:
        truth |= Truth.REPEATED
    if all(entry.is_altered for entry in log):
        # Among the rows of a background job, a row is recognized only by its values.
        truth |= Truth.SKIPPED if write.traffic is Traffic.OTHER_ROWS else Truth.ALTERED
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


def is_retried(truth: Truth, reply: Reply, *, is_repeatable: bool) -> bool:
    if is_repeatable and reply is Reply.ERROR:
        return Truth.REPEATED not in truth
    return predict_attempt(truth, reply) is EffectOutcome.PARTIAL


def predict_retry(
    first: Truth, both: Truth, reply: Reply, *, is_repeatable: bool
) -> EffectOutcome | None:
    return _select(
        (Truth.REPEATED in both and is_repeatable, EffectOutcome.DOUBLED),
        (Truth.SKIPPED in both, EffectOutcome.STUCK),
        (Truth.ALTERED in both and reply is not Reply.SUCCESS, EffectOutcome.STUCK),
        (Truth.REPEATED_LASTING in both, EffectOutcome.DOUBLED_BY_RETRY),
        (Truth.REPEATED in both, EffectOutcome.LEFTOVERS),
        (Truth.ALTERED in both, EffectOutcome.CHANGED),
        (Truth.LASTING in first and not is_repeatable, EffectOutcome.PARTIAL),
        (Truth.FOREIGN in both, EffectOutcome.EXTRA),
    )


def predict_probe(truth: Truth, *, may_catch_up: bool) -> EffectOutcome | None:
    allowed = Truth.FOREIGN | Truth.REPEATED if may_catch_up else Truth.FOREIGN
    return predict_attempt(truth & ~allowed, Reply.SUCCESS)
