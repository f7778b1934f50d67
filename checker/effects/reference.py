"""Learn what a request normally does, and find how other effects deviate from that.

Effects are reduced to counted features, and a feature is compared only if its count is the same in
every execution without a fault. Sieve masks the state of a cluster in this way (Sun et al., OSDI
2022, section 3.6). docs/reference/effects.md has the rules.
"""

from __future__ import annotations

import json
import math
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from typing import TypeAlias

from msgspec.structs import replace

from weaklink.checker.effects.forms import (
    compare_form,
    describe_forms,
    intersect_forms,
    is_behind_placeholder,
    list_new_keys,
)
from weaklink.harness.contracts.effects import (
    ROW_KEY,
    ChangeKind,
    ColumnForm,
    ColumnValue,
    Deviation,
    DeviationKind,
    EffectFeature,
    EffectReference,
    Effects,
    Measure,
    TableChange,
    TableKey,
    describe_count,
)

FeatureCounts: TypeAlias = Mapping[EffectFeature, int]
_DELTA_DIGITS = 6  # Floating-point columns add rounding errors below this.
_MAX_SHOWN_VALUES = 3
_WORD_WITH_DIGIT = re.compile(r"[\w.-]*\d[\w.-]*")
_TYPE_NAMES = {str: "text", int: "number", float: "number"}


def count_features(effects: Effects) -> Counter[EffectFeature]:
    """Return the features of some effects. A change with omitted rows has only its row count."""
    counts = Counter({EffectFeature(it.key): it.count for it in effects})
    for change in effects:
        if len(change.rows) == change.count:
            counts.update(_list_column_features(change))
            counts.update(_list_new_key_features(change, effects))
    return counts


def _list_new_key_features(change: TableChange, effects: Effects) -> Iterator[EffectFeature]:
    if change.key.kind is not ChangeKind.UPDATE:
        return
    for target in effects:
        keys, table = _list_new_keys((target,)), json.dumps(target.key.table)
        for row in change.rows if keys else ():
            for column, value in row.values.items():
                if isinstance(value, int) and str(value) in keys:
                    for scope in {"", row.key}:
                        yield EffectFeature(change.key, Measure.NEW_KEY, column, table, scope)


def _list_uncounted_features(periods: Iterable[Effects]) -> Iterator[EffectFeature]:
    """Yield the features of the recorded rows of each change that omits other rows."""
    for effects in periods:
        for change in effects:
            if len(change.rows) < change.count:
                yield from _list_column_features(change)


def _list_column_features(change: TableChange) -> Iterator[EffectFeature]:
    key, is_update = change.key, change.key.kind is ChangeKind.UPDATE
    sums = defaultdict[str, Decimal](Decimal)
    for row in change.rows:
        for column, value in row.values.items():
            delta = _subtract(value, row.before.get(column))
            if delta is not None:
                sums[column] += delta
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


def _subtract(after: ColumnValue, before: ColumnValue) -> Decimal | None:
    pair = after, before
    if all(type(it) is int or (type(it) is float and math.isfinite(it)) for it in pair):
        return Decimal(str(after)) - Decimal(str(before))
    return None


def _format_delta(delta: Decimal) -> str:
    return f"{delta:+z.{_DELTA_DIGITS}f}".rstrip("0").rstrip(".")


def is_structural(feature: EffectFeature) -> bool:
    """Return whether a feature is a deviation wherever the reference does not mention it."""
    is_updated_column = feature.measure is Measure.SET and feature.key.kind is ChangeKind.UPDATE
    return feature.measure is Measure.ROWS or (is_updated_column and not feature.row)


def learn_reference(
    samples: Sequence[Effects],
    background: Sequence[Effects] = (),
    *,
    has_repeated_ids: bool = False,
) -> EffectReference:
    """Return what all executions of a request have in common.

    Args:
        samples: The effects of one or more executions without a fault.
        background: What changed in each period without requests.
        has_repeated_ids: Whether each sample is from a new cluster, whose sequences start over.
    """
    ids = _list_new_keys(samples[0]) if has_repeated_ids else ()
    busy = {_get_column(it) for effects in background for it in count_features(effects)}
    expected = (
        (feature, count)
        for feature, count in count_features(samples[0]).items()
        if (not feature.row or _get_column(feature) in busy)
        and not (feature.measure is Measure.VALUE and feature.value.strip('"') in ids)
    )
    reference = EffectReference(forms=describe_forms(samples[0], ids))
    reference = _restrict(reference, dict(expected), _list_uncounted_features(samples[:1]))
    for sample in samples[1:]:
        reference = widen_reference(reference, sample)
    return mask_background(reference, background)


def widen_reference(reference: EffectReference, sample: Effects) -> EffectReference:
    """Mask the features in which a further execution without a fault differs."""
    counts = count_features(sample)
    kept = {feature: count for feature, count in reference.expected if counts[feature] == count}
    reference = widen_forms(reference, sample)
    return _restrict(reference, kept, [*counts, *_list_uncounted_features([sample])])


def widen_forms(reference: EffectReference, sample: Effects) -> EffectReference:
    """Drop the traits that a further execution without a fault lacks."""
    return replace(reference, forms=intersect_forms(reference.forms, describe_forms(sample)))


def mask_background(reference: EffectReference, background: Sequence[Effects]) -> EffectReference:
    """Mask the features that changes in an idle system could add to."""
    idle = {feature for effects in background for feature in count_features(effects)}
    unlisted = {it.key for effects in background for it in effects if len(it.rows) < it.count}

    def is_affected(feature: EffectFeature) -> bool:
        if feature.key.kind is ChangeKind.UPDATE and feature.column:
            feature = EffectFeature(feature.key, Measure.SET, feature.column, row=feature.row)
        return feature in idle or feature.key in unlisted

    kept = {feature: count for feature, count in reference.expected if not is_affected(feature)}
    return _restrict(reference, kept, [*idle, *_list_uncounted_features(background)])


def mask_late_changes(reference: EffectReference, late: Effects) -> EffectReference:
    """Mask changes long after a request, and the inserted rows and values that they may replace."""
    replaced = {
        (it.key.store, it.key.table, it.column)
        for it in filter(is_structural, count_features(late))
        if it.column or it.key.kind is ChangeKind.DELETE
    }
    kept = {
        it: count
        for it, count in reference.expected
        if it.key.kind is not ChangeKind.INSERT
        or replaced.isdisjoint((it.key.store, it.key.table, name) for name in ("", it.column))
    }
    return mask_background(_restrict(reference, kept, ()), [late])


def merge_references(first: EffectReference, second: EffectReference) -> EffectReference:
    """Mask what either of two references of the same request masks, and where they differ."""
    shared = dict({*first.expected} & {*second.expected})
    first = replace(first, forms=intersect_forms(first.forms, second.forms))
    return _restrict(first, shared, [*second.masked, *dict(second.expected)])


def _restrict(
    reference: EffectReference, kept: FeatureCounts, seen: Iterable[EffectFeature]
) -> EffectReference:
    others = {*reference.masked, *dict(reference.expected), *seen} - {*kept}
    masked = (*sorted(filter(is_structural, others)),)
    return EffectReference((*sorted(kept.items()),), masked, reference.forms)


def _get_column(feature: EffectFeature) -> tuple[TableKey, str]:
    return feature.key, feature.column


def _list_new_keys(effects: Effects) -> set[str]:
    return {key for _, key in list_new_keys(effects)}


def has_expected_effects(reference: EffectReference, effects: Effects) -> bool:
    """Return whether a request did any part of what it normally does."""
    counts = count_features(effects)
    return any(counts[feature] for feature, _ in reference.expected)


def is_comparable(reference: EffectReference, effects: Effects) -> bool:
    """Return False if rows are omitted from a change of which only the values are compared."""
    cut = {it.key for it in effects if len(it.rows) < it.count}
    return not any(
        it.key in cut and EffectFeature(it.key) in reference.masked for it, _ in reference.expected
    )


def find_deviations(reference: EffectReference, effects: Effects) -> tuple[Deviation, ...]:
    """Return a deviation for each wrong row count, and each wrong column of the other tables."""
    masked, changes = {*reference.masked}, {it.key: it for it in effects}
    expected = _group_by_column(dict(reference.expected))
    actual = _group_by_column(count_features(effects))
    deviations: list[Deviation] = []
    for key in sorted({*expected, *actual}):
        rows, change = EffectFeature(key), changes.get(key, TableChange(key, 0))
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
    wrong = {(it.key, it.column) for it in deviations}
    sources = {it for it, _ in reference.expected if wrong.isdisjoint(_list_scopes(it))}
    for form in _list_compared_forms(reference, expected):
        change = changes.get(form.key, TableChange(form.key, 0))
        if form.column == ROW_KEY and change.count > 1 and any(it[0] == form.key for it in wrong):
            continue  # The roles of the rows would only repeat that deviation.
        if len(change.rows) == change.count and wrong.isdisjoint(_list_scopes(form)):
            deviations += filter(None, [compare_form(form, change, sources)])
    return tuple(deviations)


def _list_scopes(it: EffectFeature | ColumnForm) -> list[tuple[TableKey, str]]:
    return [(it.key, ""), (it.key, it.column)]


def _list_compared_forms(
    reference: EffectReference, expected: Mapping[TableKey, Mapping[str, FeatureCounts]]
) -> Iterator[ColumnForm]:
    """Yield the forms of the columns that a request always sets, to values that vary."""
    for form in reference.forms:
        totals = Counter[Measure]()
        for it, count in expected[form.key]["" if form.column == ROW_KEY else form.column].items():
            totals[it.measure] += count * (not it.row)
        fixed = (
            0 if is_behind_placeholder(form) else max(totals[Measure.VALUE], totals[Measure.DELTA])
        )
        if totals[Measure.SET] + totals[Measure.ROWS] > fixed:
            yield form


def _identify_rows(
    expected: Mapping[str, FeatureCounts], actual: Mapping[str, FeatureCounts], normal: int
) -> tuple[str, ...]:
    """Return the values that tell the missing or surplus rows from the request's other rows."""
    return tuple(
        f"{column}={it.value}"
        for column, counts in sorted(expected.items())
        for it, count in sorted(counts.items())
        if it.measure is Measure.VALUE and normal > count != actual[column].get(it, 0)
    )


def _list_new_values(expected: FeatureCounts, actual: FeatureCounts) -> tuple[str, ...]:
    """Return the values that replace a column's constants. In a text, IDs may vary."""
    normal = {it: count for it, count in expected.items() if it.measure is Measure.VALUE}
    found = {it: count for it, count in actual.items() if it.measure is Measure.VALUE}
    if sum(normal.values()) < sum(found.values()):
        return ()
    new = (it.value for it, count in found.items() if count > normal.get(it, 0))
    return (*sorted({_WORD_WITH_DIGIT.sub("*", it) if '"' in it else it for it in new}),)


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
    compared = {*expected, *(it for it in actual if is_structural(it) and it not in masked)}
    groups = defaultdict[tuple[str, str], dict[Measure, EffectFeature]](dict)
    for it in sorted(compared):
        if it.measure is not Measure.NEW_KEY and actual.get(it, 0) != expected.get(it, 0):
            groups[it.row, it.value if _identifies_rows(it, masked) else ""][it.measure] = it
    found = (_explain_features(wrong, expected, actual, masked) for wrong in groups.values())
    return {it.kind: it for it in found if it}.values()


def _identifies_rows(feature: EffectFeature, masked: Collection[EffectFeature]) -> bool:
    """Return whether a feature tells the request's rows from a varying number of others."""
    return feature.key.kind is not ChangeKind.UPDATE and EffectFeature(feature.key) in masked


def _explain_features(
    wrong: Mapping[Measure, EffectFeature],
    expected: FeatureCounts,
    actual: FeatureCounts,
    masked: Collection[EffectFeature],
) -> Deviation | None:
    feature = next(wrong[it] for it in Measure if it in wrong)
    key, is_update = feature.key, feature.key.kind is ChangeKind.UPDATE
    actual = {it: count for it, count in actual.items() if it.row == feature.row}
    expected = {it: count for it, count in expected.items() if it.row == feature.row}
    if {*wrong} <= {Measure.DELTA, Measure.SUM} and _is_pointer(expected, actual):
        return None
    count, normal = actual.get(feature, 0), expected.get(feature, 0)
    kind, size = DeviationKind.CHANGED, abs(count - normal)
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
    values = _list_new_values(expected, actual) if kind is DeviationKind.CHANGED else ()
    texts = (_describe_column(it, is_update=is_update) for it in (expected, actual))
    return Deviation(key, kind, feature.column, next(texts), next(texts), size, values)


def _is_pointer(expected: FeatureCounts, actual: FeatureCounts) -> bool:
    """Return whether a column holds the latest ID, whose sequence skips values after a fault."""
    rows = sum(count for it, count in actual.items() if it.measure is Measure.SET)
    pointers = (it for it in expected if it.measure is Measure.NEW_KEY)
    return sum(actual.get(it, 0) for it in pointers) >= rows


def _total_change(counts: FeatureCounts) -> float:
    return sum(abs(float(it.value)) * n for it, n in counts.items() if it.measure is Measure.DELTA)


def _describe_column(counts: FeatureCounts, *, is_update: bool) -> str:
    prefixes = {
        Measure.DELTA: "",
        Measure.VALUE: "",
        Measure.SUM: "in total ",
        Measure.TYPE: "some ",
    }
    for measure, prefix in prefixes.items():
        values = [
            it.value + f" ({count} rows)" * (count > 1)
            for it, count in sorted(counts.items())
            if it.measure is measure
        ]
        if values:
            rest = " and more" * (len(values) > _MAX_SHOWN_VALUES)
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


def find_varying_amounts(reference: EffectReference, samples: Sequence[Effects]) -> list[str]:
    """Return the columns that a request always raises or lowers, by an amount that is masked."""
    signs = [
        {
            (_get_column(it), it.value[0])
            for it in count_features(sample)
            if it.measure is Measure.DELTA
        }
        for sample in samples
    ]
    features = dict(reference.expected)
    updated = {_get_column(it) for it in features if it.measure is Measure.SET}
    pinned = (Measure.VALUE, Measure.DELTA, Measure.NEW_KEY)
    updated -= {_get_column(it) for it in features if it.measure in pinned}
    columns = updated & {column for column, _ in set.intersection(*signs)}
    return sorted(f"{key.table}.{column}" for key, column in columns)


def describe_masks(reference: EffectReference) -> tuple[list[str], list[str]]:
    """Return the masked row counts, and the columns with no fixed value and no origin."""
    counts = [f"{it.key.table} ({it.key.kind}s)" for it in reference.masked if not it.column]
    features = dict(reference.expected)
    fixed = {_get_column(it) for it in features if it.measure in (Measure.VALUE, Measure.DELTA)}
    fixed |= {(it.key, it.column) for it in reference.forms if it.origins}
    columns = {_get_column(it) for it in (*features, *reference.masked) if it.column} - fixed
    return counts, sorted({f"{key.table}.{column}" for key, column in columns})
