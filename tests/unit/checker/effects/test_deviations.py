"""Examples of effects that the generated applications rarely or never have."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.checker.effects.reference import (
    find_deviations,
    find_varying_amounts,
    learn_reference,
    merge_references,
)
from weaklink.harness.contracts.effects import (
    MAX_RECORDED_ROWS,
    ChangeKind,
    DeviationKind,
    EffectReference,
    Effects,
    RowChange,
    TableChange,
    TableKey,
)
from weaklink.harness.search.acceptance import AcceptedDeviation


def update(*numbers: tuple[int, int]) -> TableChange:
    rows = [RowChange({"n": new}, {"n": old}, str(key)) for key, (old, new) in enumerate(numbers)]
    key = TableKey("db", "totals", ChangeKind.UPDATE)
    return TableChange(key, len(rows), tuple(rows[:MAX_RECORDED_ROWS]))


def insert(*ids: int) -> TableChange:
    rows = tuple(RowChange({"id": key}, key=str(key)) for key in ids)
    return TableChange(TableKey("db", "orders", ChangeKind.INSERT), len(rows), rows)


def find_kinds(reference: EffectReference, *changes: TableChange) -> set[DeviationKind]:
    return {deviation.kind for deviation in find_deviations(reference, changes)}


def test_doubled_counter_that_happens_to_equal_a_new_key_is_a_surplus() -> None:
    reference = learn_reference([(insert(n + 2), update((n, n + 1))) for n in range(3)])
    assert find_kinds(reference, insert(5), update((3, 5))) == {DeviationKind.SURPLUS}


def test_number_that_always_equaled_the_new_key_may_be_a_counter_or_a_pointer() -> None:
    reference = learn_reference([(insert(n + 1), update((n, n + 1))) for n in range(3)])
    assert not find_kinds(reference, insert(36), update((3, 4)))
    assert not find_kinds(reference, insert(36), update((3, 36)))
    assert find_kinds(reference, insert(36), update((3, 5))) == {DeviationKind.SURPLUS}


def test_transfer_of_a_random_amount_must_keep_its_sum() -> None:
    reference = learn_reference([(update((50, 50 - n), (50, 50 + n)),) for n in (3, 8)])
    assert not find_kinds(reference, update((50, 45), (50, 55)))
    assert find_kinds(reference, update((50, 40), (50, 55))) == {DeviationKind.CHANGED}


def update_many(count: int) -> Effects:
    return (update(*[(0, 1)] * count),)


@pytest.mark.parametrize(
    ("samples", "background"), [([0], [300]), ([300, 0], []), ([0, 300], [])], ids=str
)
def test_column_of_a_large_update_is_not_unexpected_in_a_small_one(
    samples: list[int], background: list[int]
) -> None:
    reference = learn_reference([*map(update_many, samples)], [*map(update_many, background)])
    assert not find_deviations(reference, update_many(5))


def test_merging_masks_a_table_that_only_one_reference_has() -> None:
    first, second = learn_reference([()]), learn_reference([(insert(1),)])
    assert merge_references(first, second) == merge_references(second, first)
    assert not find_kinds(merge_references(first, second), insert(2))


@pytest.mark.parametrize("kind", [ChangeKind.INSERT, ChangeKind.UPDATE])
def test_text_that_varies_must_not_become_empty(kind: ChangeKind) -> None:
    def write(code: str) -> TableChange:
        return TableChange(TableKey("db", "labels", kind), 1, (RowChange({"code": code}),))

    reference = learn_reference([(write(code),) for code in "abc"])
    assert not find_kinds(reference, write("d"))
    assert find_kinds(reference, write("")) == {DeviationKind.CHANGED}


@pytest.mark.parametrize(("amounts", "masked"), [((5, 5, 5), []), ((5, 7, 2), ["totals.n"])])
def test_debit_of_a_random_amount_is_named(amounts: tuple[int, ...], masked: list[str]) -> None:
    samples = [(update((100 * i, 100 * i - amount)),) for i, amount in enumerate(amounts)]
    assert find_varying_amounts(learn_reference(samples), samples) == masked


@pytest.mark.parametrize(
    ("normal", "accepted", "new", "is_covered"),
    [
        (["blocked"], ["review"], ["approved"], False),
        ([100], [99], [0], False),
        (["sent"], ["timeout 31"], ["timeout 35"], True),
        (["license", "news"], ["license"], ["news"], False),
        (["license", "news"], [], ["news"], True),
    ],
)
def test_accepted_deviation_covers_no_other_value_or_row(
    normal: list[Any], accepted: list[Any], new: list[Any], is_covered: bool
) -> None:
    def send(kinds: list[Any]) -> Effects:
        rows = tuple(RowChange({"kind": it}) for it in kinds)
        return (TableChange(TableKey("mail", "POST /", ChangeKind.CALL), len(rows), rows),)

    reference = learn_reference([send(normal)])
    (first,), (second,) = (find_deviations(reference, send(it)) for it in (accepted, new))
    assert AcceptedDeviation.from_deviation(first).covers(second) == is_covered
