"""Learn what a request normally does, and find how other effects deviate from that.

Effects are reduced to counted features, and a feature is compared only if its count is the same in
every execution without a fault. Sieve masks the state of a cluster in this way (Sun et al., OSDI
2022, section 3.6). apps/docs/reference/effects.md describes the result for users.

For each table and kind of change, the features count:

- the changed rows;
- for each column, the rows in which it was updated (for other kinds of change: is not null), the
  rows with non-empty text, with a number, with each value, and with each word;
- for an updated number, the rows that changed by each amount. The sum of the amounts is a feature
  too.
"""

from __future__ import annotations

import json
import math
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from typing import TypeAlias

from weaklink.apps.sweep.effects.records import (
    MAIL_TABLE,
    ChangeKind,
    ColumnValue,
    Deviation,
    DeviationKind,
    EffectFeature,
    EffectReference,
    Effects,
    Measure,
    RowChange,
    TableChange,
    TableKey,
    describe_count,
    split_words,
)
from weaklink.harness.base.text import join_truncated

FeatureCounts: TypeAlias = Mapping[EffectFeature, int]
_DELTA_DIGITS = 6  # Floating-point columns add rounding errors below this.
_MAX_SHOWN_VALUES = 3
_RECIPIENTS = "to"
_WORD_WITH_DIGIT = re.compile(r"[\w.-]*\d[\w.-]*")
_TIME_OF_DAY = re.compile(r"\d:\d\d")
_TYPE_NAMES = {str: "text", int: "number", float: "number"}


def count_features(effects: Effects) -> Counter[EffectFeature]:
    """Return the features of some effects. A change with omitted rows has only its row count."""
    counts = Counter({EffectFeature(change.key): change.count for change in effects})
    for change in effects:
        if len(change.rows) == change.count:
            counts.update(_list_column_features(change))
    return counts


def _list_uncounted_features(periods: Iterable[Effects]) -> Iterator[EffectFeature]:
    """Yield the features of the recorded rows of each change that omits other rows."""
    for effects in periods:
        for change in effects:
            if len(change.rows) < change.count:
                yield from _list_column_features(change)


def _list_column_features(change: TableChange) -> Iterator[EffectFeature]:
    key = change.key
    is_update = change.key.kind is ChangeKind.UPDATE
    sums = defaultdict[str, Decimal](Decimal)
    for row in change.rows:
        for column, value in row.values.items():
            delta = _subtract(value, row.before.get(column))
            if delta is not None:
                sums[column] += delta
            for word in _list_words(row, column):
                yield EffectFeature(key, Measure.WORD, column, word)
            for scope in ("", row.key) if is_update and row.key else ("",):
                if is_update or value is not None:
                    yield EffectFeature(key, Measure.SET, column, row=scope)
                yield EffectFeature(key, Measure.VALUE, column, json.dumps(value), scope)
                if value != "" and (name := _TYPE_NAMES.get(type(value))):
                    yield EffectFeature(key, Measure.TYPE, column, name, scope)
                if delta is not None:
                    yield EffectFeature(key, Measure.DELTA, column, _format_delta(delta), scope)
    for column, total in sums.items():
        yield EffectFeature(key, Measure.SUM, column, _format_delta(total))


def _list_words(row: RowChange, column: str) -> set[str]:
    """Return the words of a text, without the times that runs in the same minute would share."""
    value = row.values[column]
    if not isinstance(value, str):
        return set()
    words = row.words.get(column) or split_words(value)
    return {word for word in words if not _TIME_OF_DAY.search(word)}


def _subtract(after: ColumnValue, before: ColumnValue) -> Decimal | None:
    pair = after, before
    if all(type(value) is int or (type(value) is float and math.isfinite(value)) for value in pair):
        return Decimal(str(after)) - Decimal(str(before))
    return None


def _format_delta(delta: Decimal) -> str:
    return f"{delta:+z.{_DELTA_DIGITS}f}".rstrip("0").rstrip(".")


def is_structural(feature: EffectFeature) -> bool:
    """Return whether a feature is a deviation wherever the reference does not mention it."""
    is_updated_column = feature.measure is Measure.SET and feature.key.kind is ChangeKind.UPDATE
    return feature.measure is Measure.ROWS or (is_updated_column and not feature.row)


def learn_reference(
    samples: Sequence[Effects], background: Sequence[Effects] = (), *, masks_keys: bool = False
) -> EffectReference:
    """Return what all executions of a request have in common.

    Args:
        samples: The effects of one or more executions without a fault.
        background: What changed in each period without requests.
        masks_keys: Whether to mask the values that contain the key of an inserted row.
    """
    counts = count_features(samples[0])
    keys = _list_new_keys(samples[0]) if masks_keys else set()
    copies = {
        _get_column(feature)
        for feature in counts
        if feature.measure in (Measure.VALUE, Measure.WORD) and _contains_key(feature.value, keys)
    }
    expected = {}
    for feature, count in counts.items():
        if feature.measure is Measure.WORD:
            is_masked = _contains_key(feature.value, keys)
        else:
            is_masked = feature.measure is Measure.VALUE and _get_column(feature) in copies
        if not is_masked or _names_recipients(feature):
            expected[feature] = count
    reference = _restrict(EffectReference(), expected, _list_uncounted_features(samples[:1]))
    for sample in samples[1:]:
        reference = widen_reference(reference, sample)
    return mask_background(reference, background)


def _contains_key(text: str, keys: Collection[str]) -> bool:
    return any(number in keys for number in re.findall(r"\d+", text))


def widen_reference(reference: EffectReference, sample: Effects) -> EffectReference:
    """Mask the features in which a further execution without a fault differs."""
    counts = count_features(sample)
    kept = {feature: count for feature, count in reference.expected if counts[feature] == count}
    return _restrict(reference, kept, [*counts, *_list_uncounted_features([sample])])


def mask_background(reference: EffectReference, background: Sequence[Effects]) -> EffectReference:
    """Mask the features that changes in an idle system could add to."""
    idle = {feature for effects in background for feature in count_features(effects)}
    unlisted = {
        change.key
        for effects in background
        for change in effects
        if len(change.rows) < change.count
    }

    def is_affected(feature: EffectFeature) -> bool:
        if feature.key.kind is ChangeKind.UPDATE and feature.column:
            feature = EffectFeature(feature.key, Measure.SET, feature.column, row=feature.row)
        return feature in idle or feature.key in unlisted

    kept = {feature: count for feature, count in reference.expected if not is_affected(feature)}
    return _restrict(reference, kept, [*idle, *_list_uncounted_features(background)])


def _restrict(
    reference: EffectReference, kept: FeatureCounts, seen: Iterable[EffectFeature]
) -> EffectReference:
    others = {*reference.masked, *dict(reference.expected), *seen} - set(kept)
    masked = tuple(sorted(filter(is_structural, others)))
    return EffectReference(tuple(sorted(kept.items())), masked)


def _get_column(feature: EffectFeature) -> tuple[TableKey, str]:
    return feature.key, feature.column


def _list_new_keys(effects: Effects) -> set[str]:
    inserts = [change for change in effects if change.key.kind is ChangeKind.INSERT]
    return {row.key for change in inserts for row in change.rows if row.key}


def _names_recipients(feature: EffectFeature) -> bool:
    is_mail = feature.key.kind is ChangeKind.CALL and feature.key.table == MAIL_TABLE
    return is_mail and feature.measure is Measure.VALUE and feature.column == _RECIPIENTS


def _find_usual_recipients(reference: EffectReference, key: TableKey) -> set[str]:
    """Return the recipients of each mail that a request sends, in JSON, or none if they vary."""
    counts = {
        feature.value: count
        for feature, count in reference.expected
        if feature.key == key and _names_recipients(feature)
    }
    return set(counts) if sum(counts.values()) == count_rows(reference).get(key) else set()


def _separate_other_mails(reference: EffectReference, effects: Effects) -> Effects:
    """Move the mails that go to other recipients than usual to separate tables.

    A traceback for the administrator neither repeats nor replaces the mail for the customer.
    """
    separated = []
    for change in effects:
        has_all_mails = change.key.table == MAIL_TABLE and len(change.rows) == change.count
        usual = _find_usual_recipients(reference, change.key) if has_all_mails else set()
        if not usual:
            separated.append(change)
            continue
        tables = defaultdict[str, list[RowChange]](list)
        for row in change.rows:
            recipients = row.values.get(_RECIPIENTS)
            table = MAIL_TABLE
            if json.dumps(recipients) not in usual:
                table += " to " + ", ".join(split_words(str(recipients)))
            tables[table].append(row)
        for table, rows in tables.items():
            key = TableKey(change.key.store, table, ChangeKind.CALL)
            separated.append(TableChange(key, len(rows), tuple(rows)))
    return tuple(separated)


def has_expected_effects(reference: EffectReference, effects: Effects) -> bool:
    """Return whether a request did any part of what it normally does."""
    counts = count_features(_separate_other_mails(reference, effects))
    return any(counts[feature] for feature, _ in reference.expected)


def is_comparable(reference: EffectReference, effects: Effects) -> bool:
    """Return False if rows are omitted from a change of which only the values are compared."""
    truncated = {change.key for change in effects if len(change.rows) < change.count}
    return not any(
        feature.key in truncated and EffectFeature(feature.key) in reference.masked
        for feature, _ in reference.expected
    )


def find_deviations(reference: EffectReference, effects: Effects) -> tuple[Deviation, ...]:
    """Return a deviation for each wrong row count, and each wrong column of the other tables."""
    effects = _separate_other_mails(reference, effects)
    masked = set(reference.masked)
    changes = {change.key: change for change in effects}
    expected = _group_by_column(dict(reference.expected))
    actual = _group_by_column(count_features(effects))
    deviations: list[Deviation] = []
    for key in sorted({*expected, *actual}):
        rows = EffectFeature(key)
        change = changes.get(key, TableChange(key, 0))
        normal = expected[key][""].get(rows, 0)
        if rows not in masked and change.count != normal:
            kind = _compare_amounts(change.count, normal)
            size = abs(change.count - normal)
            values = _identify_rows(expected[key], actual[key], normal)
            deviations.append(
                Deviation(key, kind, "", str(normal), str(change.count), size, values)
            )
        elif len(change.rows) == change.count:
            for column in sorted({*expected[key], *actual[key]} - {""}):
                deviations += _compare_column(expected[key][column], actual[key][column], masked)
    return tuple(deviations)


def _identify_rows(
    expected: Mapping[str, FeatureCounts], actual: Mapping[str, FeatureCounts], normal: int
) -> tuple[str, ...]:
    """Return the values that tell the missing or surplus rows from the request's other rows."""
    return tuple(
        f"{column}={feature.value}"
        for column, counts in sorted(expected.items())
        for feature, count in sorted(counts.items())
        if feature.measure is Measure.VALUE
        and not feature.row
        and normal > count != actual[column].get(feature, 0)
    )


def _list_new_values(expected: FeatureCounts, actual: FeatureCounts) -> tuple[str, ...]:
    """Return the values that replace a column's constants. In a text, IDs may vary."""
    normal = {
        feature: count for feature, count in expected.items() if feature.measure is Measure.VALUE
    }
    found = {
        feature: count for feature, count in actual.items() if feature.measure is Measure.VALUE
    }
    if sum(normal.values()) < sum(found.values()):
        return ()
    new = (feature.value for feature, count in found.items() if count > normal.get(feature, 0))
    return tuple(sorted(set(map(mask_ids, new))))


def mask_ids(value: str) -> str:
    """Mask the words with digits in a quoted text, since the next recording may have others.

    >>> mask_ids('line1="user-4f2a@example.com"'), mask_ids("amount=5")
    ('line1="*@example.com"', 'amount=5')
    """
    prefix, quote, text = value.partition('"')
    return prefix + quote + _WORD_WITH_DIGIT.sub("*", text)


def _group_by_column(counts: FeatureCounts) -> dict[TableKey, dict[str, dict[EffectFeature, int]]]:
    groups: dict[TableKey, dict[str, dict[EffectFeature, int]]]
    groups = defaultdict(lambda: defaultdict(dict))
    for feature, count in counts.items():
        groups[feature.key][feature.column][feature] = count
    return groups


def _compare_amounts(actual: float, normal: float) -> DeviationKind:
    if actual == normal:
        return DeviationKind.CHANGED
    if not normal:
        return DeviationKind.UNEXPECTED
    return DeviationKind.MISSING if actual < normal else DeviationKind.SURPLUS


def _compare_column(
    expected: FeatureCounts, actual: FeatureCounts, masked: Collection[EffectFeature]
) -> Iterable[Deviation]:
    """Return at most one deviation of each kind. One row can be missing and another doubled."""
    compared = {
        *expected,
        *(feature for feature in actual if is_structural(feature) and feature not in masked),
    }
    groups = defaultdict[tuple[str, str], dict[Measure, EffectFeature]](dict)
    for feature in sorted(compared):
        if actual.get(feature, 0) != expected.get(feature, 0):
            value = feature.value if _identifies_rows(feature, masked) else ""
            groups[feature.row, value][feature.measure] = feature
    found = (_explain_features(wrong, expected, actual, masked) for wrong in groups.values())
    by_kind: dict[DeviationKind, Deviation] = {}
    for deviation in found:
        by_kind.setdefault(deviation.kind, deviation)
    return by_kind.values()


def _identifies_rows(feature: EffectFeature, masked: Collection[EffectFeature]) -> bool:
    """Return whether a feature tells the request's rows from a varying number of others."""
    return feature.key.kind is not ChangeKind.UPDATE and EffectFeature(feature.key) in masked


def _explain_features(
    wrong: Mapping[Measure, EffectFeature],
    expected: FeatureCounts,
    actual: FeatureCounts,
    masked: Collection[EffectFeature],
) -> Deviation:
    """Describe the features of a column that have a `wrong` count as a single deviation."""
    feature = next(wrong[measure] for measure in Measure if measure in wrong)
    key = feature.key
    is_update = feature.key.kind is ChangeKind.UPDATE
    actual = {other: count for other, count in actual.items() if other.row == feature.row}
    expected = {other: count for other, count in expected.items() if other.row == feature.row}
    count = actual.get(feature, 0)
    normal = expected.get(feature, 0)
    kind = DeviationKind.CHANGED
    size = abs(count - normal)
    if is_structural(feature) or (is_update and feature.measure is Measure.SET):
        kind = _compare_amounts(count, normal)
    elif Measure.DELTA in wrong and (usual := _total_change(expected)):
        kind = _compare_amounts(_total_change(actual), usual)
        size = max(1, math.ceil(_total_change(actual) / usual) - 1)
    elif _identifies_rows(feature, masked):
        kind = _compare_amounts(count, normal)
        value = feature.value or "set"
        text = f"{value} in {count} rows"
        return Deviation(key, kind, feature.column, str(normal), text, size, (value,))
    elif feature.measure is Measure.WORD:
        return _explain_words(feature, expected, actual)
    values = _list_new_values(expected, actual) if kind is DeviationKind.CHANGED else ()
    expected_text = _describe_column(expected, is_update=is_update)
    actual_text = _describe_column(actual, is_update=is_update)
    return Deviation(key, kind, feature.column, expected_text, actual_text, size, values)


def _explain_words(
    feature: EffectFeature, expected: FeatureCounts, actual: FeatureCounts
) -> Deviation:
    """Describe a text that varies, and that lacks some of its constant words."""
    words = sorted(
        word.value
        for word, count in expected.items()
        if word.measure is Measure.WORD and actual.get(word, 0) != count
    )
    normal = "has " + join_truncated([f'"{word}"' for word in words], _MAX_SHOWN_VALUES)
    found = _describe_column(actual, is_update=False)
    return Deviation(feature.key, DeviationKind.CHANGED, feature.column, normal, found)


def _total_change(counts: FeatureCounts) -> float:
    return sum(
        abs(float(feature.value)) * count
        for feature, count in counts.items()
        if feature.measure is Measure.DELTA
    )


def _describe_column(counts: FeatureCounts, *, is_update: bool) -> str:
    if any(not feature.row for feature in counts):  # These include the counts of single rows.
        counts = {feature: count for feature, count in counts.items() if not feature.row}
    prefixes = {
        Measure.DELTA: "",
        Measure.VALUE: "",
        Measure.SUM: "in total ",
        Measure.TYPE: "some ",
    }
    for measure, prefix in prefixes.items():
        values = [
            f"{feature.value} ({count} rows)" if count > 1 else feature.value
            for feature, count in sorted(counts.items())
            if feature.measure is measure
        ]
        if values:
            rest = " and more" if len(values) > _MAX_SHOWN_VALUES else ""
            return prefix + " and ".join(values[:_MAX_SHOWN_VALUES]) + rest
    if is_update:
        return "changed" if counts else "unchanged"
    return "set" if counts else "absent"


def describe_reference(reference: EffectReference) -> list[str]:
    """Return a phrase for each table, such as "+1 orders" or "stock.count -1"."""
    phrases = []
    for key, columns in _group_by_column(dict(reference.expected)).items():
        count = columns[""].get(EffectFeature(key))
        deltas = [
            f"{key.table}.{column} {_describe_column(counts, is_update=True)}"
            for column, counts in columns.items()
            if _total_change(counts)
        ]
        if deltas or count is None:
            phrases += deltas or [f"{key.kind}s in {key.table}"]
        elif sign := {ChangeKind.INSERT: "+", ChangeKind.DELETE: "-"}.get(key.kind):
            phrases.append(f"{sign}{count} {key.table}")
        else:
            phrases.append(describe_count(key, count))
    return phrases


def count_rows(reference: EffectReference) -> dict[TableKey, int]:
    """Return the number of changed rows in each table for which it is constant."""
    return {
        feature.key: count
        for feature, count in reference.expected
        if feature.measure is Measure.ROWS
    }


def describe_masks(reference: EffectReference) -> tuple[list[str], list[str]]:
    """Return the masked row counts, and the columns with no fixed value."""
    counts = [
        f"{feature.key.table} ({feature.key.kind}s)"
        for feature in reference.masked
        if not feature.column
    ]
    features = dict(reference.expected)
    fixed = {
        _get_column(feature)
        for feature in features
        if feature.measure in (Measure.VALUE, Measure.DELTA)
    }
    columns = {
        _get_column(feature) for feature in (*features, *reference.masked) if feature.column
    } - fixed
    return counts, sorted({f"{key.table}.{column}" for key, column in columns})
