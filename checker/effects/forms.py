"""Compare values that differ in each execution by their form, and by what they are copies of.

A trait is a fact about a value, such as a word that it contains. Traits that hold in every
execution without a fault are likely invariants (Ernst et al., "Dynamically discovering likely
program invariants to support program evolution", ICSE 1999). docs/reference/effects.md lists them.
"""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import TypeAlias, TypeVar

from msgspec.structs import replace

from weaklink.harness.contracts.effects import (
    ROW_KEY,
    ChangeKind,
    ColumnForm,
    Deviation,
    DeviationKind,
    EffectFeature,
    Effects,
    Measure,
    RowChange,
    TableChange,
    TableKey,
    ValueOrigin,
    split_words,
)

T = TypeVar("T")
KnownValues: TypeAlias = Mapping[str, Collection[str]]  # The origins of each value.
_LIFETIMES_MIN = (30, 20, 15, 10, 5)
_LIFETIME, _LENGTH, _WORD_WITH_DIGIT = "a lifetime of", "a length of", "a word with a digit"
_ROLE = " where "
_MAX_SHOWN, _MAX_TRAITS = 2, 20
_MAX_SERIAL_DIGITS = 7
_LIFETIME_UNIT_S, _LIFETIME_TOLERANCE_S = 300, 20
_PLACEHOLDER = re.compile(r"<[\w ]+>")
_SEPARATOR = re.compile(r"[\W_]+")
_DIGIT = re.compile(r"\d")


def list_new_keys(effects: Effects) -> Iterator[tuple[str, str]]:
    """Yield the table and the key of each inserted row that has a key."""
    for change in effects:
        if change.key.kind is ChangeKind.INSERT:
            yield from ((change.key.table, row.key) for row in change.rows if row.key)


def trace_origins(effects: Effects, known: KnownValues) -> Effects:
    """Return effects in which each row names the origins of its values, and has no secrets.

    Args:
        effects: What a request has done. Its new keys and texts are origins too.
        known: What the scenario has sent or created so far.
    """
    own = defaultdict[str, set[ValueOrigin]](set)
    for change in (it for it in effects if it.key.kind is not ChangeKind.CALL):
        for value, origin in _list_sources(change):
            own[value].add(origin)
    phrases = defaultdict[str, list[tuple[str, set[str]]]](list)  # By their longest word.
    for value in (*known, *own):
        words = split_words(value)
        if words != [value] and any(map(str.isalpha, value)):
            phrases[max(words, key=len)].append((value, {*words}))

    def trace_column(key: TableKey, row: RowChange, column: str) -> Iterator[ValueOrigin]:
        # A row is chosen by an ID. That its key equals some other text is a coincidence.
        measures = (Measure.ROWS,) if column == ROW_KEY else (Measure.ROWS, Measure.SET)
        parts = _list_parts(row, column)
        contained = {it for part in parts for it, words in phrases.get(part, ()) if words <= parts}
        for part in parts | contained:
            yield from (ValueOrigin(name, _is_small_number(part)) for name in known.get(part, ()))
            for it in own.get(part, ()):
                if it.source and it.source.measure in measures and it.source.key != key:
                    yield it

    def trace_row(key: TableKey, row: RowChange) -> RowChange:
        plain = replace(row, values=row.values | row.secrets)
        found = {it: {*trace_column(key, plain, it)} for it in _list_columns(key.kind, row)}
        if roles := _list_roles(row) if ROW_KEY in found else ():
            found[ROW_KEY] |= {
                replace(it, name=it.name + r) for it in found[ROW_KEY] for r in roles
            }
        ordered = {name: (*sorted(it, key=attrgetter("name")),) for name, it in found.items() if it}
        return replace(row, origins=ordered, secrets={})

    return tuple(replace(it, rows=(*(trace_row(it.key, r) for r in it.rows),)) for it in effects)


def _list_sources(change: TableChange) -> Iterator[tuple[str, ValueOrigin]]:
    """Yield the new keys and the other texts of a table."""
    key = change.key
    for row in change.rows:
        if key.kind is ChangeKind.INSERT and row.key:
            name = f"the key of the new row in {key.table}"
            yield row.key, ValueOrigin(name, _is_small_number(row.key), EffectFeature(key))
        for column, value in (row.values | row.secrets).items():
            if not isinstance(value, str) or _PLACEHOLDER.fullmatch(value):
                continue
            if not _is_small_number(value) and value != row.key:
                source = EffectFeature(key, Measure.SET, column)
                yield value, ValueOrigin(f"the value of {key.table}.{column}", source=source)


def _is_small_number(text: str) -> bool:
    return text.isdecimal() and len(text) <= _MAX_SERIAL_DIGITS


def _list_columns(kind: ChangeKind, row: RowChange) -> list[str]:
    return [*row.values, *[ROW_KEY] * (kind is ChangeKind.UPDATE and bool(row.key))]


def _list_roles(row: RowChange) -> list[str]:
    """Return what tells an updated row from another, such as the payer from the payee."""
    return [
        f"{_ROLE}{column} {'rises' if new > old else 'falls'}"
        for column, new in row.values.items()
        if isinstance(new, int | float) and isinstance(old := row.before.get(column), int | float)
    ]


def _count_words(row: RowChange, column: str) -> Mapping[str, int]:
    value = row.values.get(column)
    if not isinstance(value, str) or _PLACEHOLDER.fullmatch(value):
        return {}
    return row.words.get(column) or Counter(split_words(value))


def _list_parts(row: RowChange, column: str) -> set[str]:
    """Return a value, its words, and their parts, such as the number in "order-7"."""
    if column == ROW_KEY:
        return {row.key, *row.key.split(", ")}
    value = row.values[column]
    if type(value) in (int, float):
        return {str(value)}
    if not (words := _count_words(row, column)):
        return set()
    return {str(value), *words, *(part for it in words for part in _SEPARATOR.split(it) if part)}


def _list_traits(row: RowChange, column: str) -> Iterator[str]:
    """Yield the traits of a value, the most telling first."""
    value, words = row.values.get(column), _count_words(row, column)
    if column == ROW_KEY:
        yield from (f"the key {row.key}{role}" for role in ("", *_list_roles(row)))
    elif isinstance(value, int | float) and value:
        yield f"a {'positive' if value > 0 else 'negative'} number"
    lifetime_s = row.lifetimes.get(column, 0) + _LIFETIME_TOLERANCE_S
    yield from (f"{_LIFETIME} {it} min" for it in _LIFETIMES_MIN if lifetime_s >= 60 * it)
    # A random part of an ID may have only letters, but then is not the same each time.
    letters = (part for it in words for part in _SEPARATOR.split(it) if part.isalpha())
    yield from (f'the word "{it}"' for it in dict.fromkeys([*words, *letters]))
    if not words:
        return
    # Punctuation in a random token must not change the counts.
    text = " ".join(Counter(words).elements()) if column in row.words else str(value)
    yield f"a word count of {len(text.split())}"
    yield from (_WORD_WITH_DIGIT for it in text.split() if _DIGIT.search(it))
    yield f"{_LENGTH} {len(text)}"


def _describe_form(change: TableChange, column: str) -> ColumnForm:
    rows = [it for it in change.rows if column in _list_columns(change.key.kind, it)]
    traits = Counter(trait for it in rows for trait in _list_traits(it, column))
    origins = Counter(origin for it in rows for origin in it.origins.get(column, ()))
    if column == ROW_KEY and len(rows) == 1:  # Its amounts are compared directly.
        traits = Counter(it for it in traits if _ROLE not in it)
        origins = Counter(it for it in origins if _ROLE not in it.name)
    return ColumnForm(change.key, column, (*traits.items(),), (*origins.items(),))


def describe_forms(effects: Effects, ids: Collection[str] = ()) -> tuple[ColumnForm, ...]:
    """Return the form of each column in one execution, without the words that are `ids`."""
    omitted = {f'the word "{it}"' for it in ids}
    forms = (
        _describe_form(change, column)
        for change in (replace(it, rows=(*map(_drop_deadlines, it.rows),)) for it in effects)
        if len(change.rows) == change.count
        for column in sorted({c for it in change.rows for c in _list_columns(change.key.kind, it)})
    )
    return tuple(
        replace(form, traits=tuple(it for it in form.traits if it[0] not in omitted))
        for form in forms
    )


def _drop_deadlines(row: RowChange) -> RowChange:
    """Keep the lifetimes that start with the request. A copied one shrinks over time."""
    lifetimes = row.lifetimes.items()
    fresh = {name: it for name, it in lifetimes if it % _LIFETIME_UNIT_S < _LIFETIME_TOLERANCE_S}
    return replace(row, lifetimes=fresh)


def is_behind_placeholder(form: ColumnForm) -> bool:
    """Return whether a column only looks constant: it has a lifetime, or a secret's origins."""
    is_copied_secret = not form.traits and any(not it.is_numeric for it, _ in form.origins)
    return is_copied_secret or any(trait.startswith(_LIFETIME) for trait, _ in form.traits)


def intersect_forms(
    first: Iterable[ColumnForm], second: Iterable[ColumnForm]
) -> tuple[ColumnForm, ...]:
    """Return the traits that both have, each with its smaller count."""
    others = {(it.key, it.column): it for it in second}
    shared = (
        ColumnForm(
            it.key,
            it.column,
            _intersect(it.traits, other.traits),
            _intersect(it.origins, other.origins),
        )
        for it in first
        if (other := others.get((it.key, it.column)))
    )
    return tuple(it for it in shared if it.traits or it.origins)


def _intersect(
    first: Iterable[tuple[T, int]], second: Iterable[tuple[T, int]]
) -> tuple[tuple[T, int], ...]:
    return (*(Counter(dict(first)) & Counter(dict(second))).items(),)


def confirm_numeric_origins(forms: Sequence[ColumnForm], probe: Effects) -> tuple[ColumnForm, ...]:
    """Make the numeric origins count that still hold in a `probe` after a fault.

    Two sequences that start together look like copies, until a rollback makes one of them skip a
    value. They then stay apart, whereas a real copy is right again in the next request.
    """
    later = {(it.key, it.column): it.origins for it in describe_forms(probe)}
    return tuple(
        replace(
            form,
            origins=tuple(
                (origin, count)
                for origin, count in form.origins
                if not origin.is_numeric
                or dict(later.get((form.key, form.column), ())).get(origin, 0) >= count
            ),
            has_confirmed_numbers=True,
        )
        for form in forms
    )


def compare_form(
    form: ColumnForm, change: TableChange, sources: Container[EffectFeature]
) -> Deviation | None:
    """Return a deviation if a column lacks an origin or a trait of its `form`.

    Args:
        form: What the column normally has.
        change: The rows.
        sources: The other effects that are as they always are, and so can be origins.
    """
    own = _describe_form(change, form.column)
    traits, origins = dict(own.traits), {it.name: count for it, count in own.origins}
    lacking = [
        it.name
        for it, count in form.origins
        if origins.get(it.name, 0) < count
        and (it.source is None or it.source in sources)
        and (form.has_confirmed_numbers or not it.is_numeric)
    ]
    held = {trait: traits.get(trait, 0) >= count for trait, count in form.traits}
    # A serial number grows but keeps its digits. A random token keeps at least its length.
    shapes = [it for it in held if it.startswith((_LENGTH, _WORD_WITH_DIGIT))]
    held |= dict.fromkeys(shapes * any(map(held.get, shapes)), True)
    lacking += (trait for trait, holds in held.items() if not holds)
    if not lacking:
        return None
    values = [
        it.key if form.column == ROW_KEY else json.dumps(it.values[form.column], ensure_ascii=False)
        for it in change.rows
        if form.column in _list_columns(change.key.kind, it)
    ]
    expected, found = "has " + _join(lacking), _join(values) or "absent"
    return Deviation(
        form.key, DeviationKind.CHANGED, form.column, expected, found, 1, (*lacking[:_MAX_TRAITS],)
    )


def _join(texts: Sequence[str]) -> str:
    return " and ".join(texts[:_MAX_SHOWN]) + " and more" * (len(texts) > _MAX_SHOWN)
