"""Examples of effects that the generated applications rarely or never have."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.apps.sweep.acceptance import AcceptedDeviation
from weaklink.apps.sweep.effects.profiles import learn_profile
from weaklink.apps.sweep.effects.records import (
    MAX_RECORDED_ROWS,
    ChangeKind,
    DeviationKind,
    EffectReference,
    Effects,
    RowChange,
    TableChange,
    TableKey,
)
from weaklink.apps.sweep.effects.reference import find_deviations, learn_reference
from weaklink.apps.sweep.session_spec import CaseRecord, ClientReply, RequestId, RequestObservation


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


def test_transfer_of_a_random_amount_must_keep_its_sum() -> None:
    reference = learn_reference([(update((50, 50 - n), (50, 50 + n)),) for n in (3, 8)])
    assert not find_kinds(reference, update((50, 45), (50, 55)))
    assert find_kinds(reference, update((50, 40), (50, 55))) == {DeviationKind.CHANGED}


def test_probe_may_lack_the_item_of_a_request_that_was_not_applied() -> None:
    def set_items(before: str, after: str) -> RequestObservation:
        row = RowChange({"items": after}, {"items": before}, "cart")
        change = TableChange(TableKey("db", "carts", ChangeKind.UPDATE), 1, (row,))
        return RequestObservation(RequestId("add", "POST /items"), ClientReply(201), (change,))

    first = set_items("[]", "[1]")
    profile = learn_profile([CaseRecord("", first, retry=first, probe=set_items("[1]", "[1, 2]"))])
    assert profile.probe is not None
    assert not find_deviations(profile.probe, set_items("[]", "[2]").effects)
    assert find_kinds(profile.probe) == {DeviationKind.MISSING}


def update_many(count: int) -> Effects:
    return (update(*[(0, 1)] * count),)


@pytest.mark.parametrize(
    ("samples", "background"), [([0], [300]), ([300, 0], []), ([0, 300], [])], ids=str
)
def test_column_of_a_large_update_is_not_unexpected_in_a_small_one(
    samples: list[int], background: list[int]
) -> None:
    reference = learn_reference(list(map(update_many, samples)), list(map(update_many, background)))
    assert not find_deviations(reference, update_many(5))


@pytest.mark.parametrize("kind", [ChangeKind.INSERT, ChangeKind.UPDATE])
def test_text_that_varies_must_not_become_empty(kind: ChangeKind) -> None:
    def write(code: str) -> TableChange:
        return TableChange(TableKey("db", "labels", kind), 1, (RowChange({"code": code}),))

    reference = learn_reference([(write(code),) for code in "abc"])
    assert not find_kinds(reference, write("d"))
    assert find_kinds(reference, write("")) == {DeviationKind.CHANGED}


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
        rows = tuple(RowChange({"kind": kind}) for kind in kinds)
        return (TableChange(TableKey("mail", "POST /", ChangeKind.CALL), len(rows), rows),)

    reference = learn_reference([send(normal)])
    (first,) = find_deviations(reference, send(accepted))
    (second,) = find_deviations(reference, send(new))
    assert AcceptedDeviation.from_deviation(first).covers(second) == is_covered


def send_mail(row: RowChange) -> Effects:
    return (TableChange(TableKey("mail", "mails", ChangeKind.CALL), 1, (row,)),)


def test_word_beyond_the_recorded_beginning_of_a_text_is_compared() -> None:
    def send(number: int, verdict: str) -> Effects:
        words = {"body": {"Dear": 1, f"t{number}": 1, verdict: 1}}
        return send_mail(RowChange({"body": f"Dear ... #{number}"}, words=words))

    reference = learn_reference([send(number, "approved") for number in range(3)])
    assert not find_deviations(reference, send(4, "approved"))
    (deviation,) = find_deviations(reference, send(4, "declined"))
    assert deviation.expected == 'has "approved"'


def test_time_of_day_that_all_reference_runs_share_is_not_compared() -> None:
    def send(number: int, time: str) -> Effects:
        return send_mail(RowChange({"body": f"Ticket t{number} was sold at {time}"}))

    reference = learn_reference([send(number, "9:41") for number in range(3)])
    assert not find_deviations(reference, send(4, "9:43"))


def test_key_that_a_failed_attempt_uses_up_is_masked_also_in_text() -> None:
    def order(key: int, verdict: str = "approved") -> Effects:
        return insert(key), *send_mail(RowChange({"body": f"Order {key} was {verdict}"}))

    assert find_deviations(learn_reference([order(7)]), order(8))
    retried = learn_reference([order(7)], masks_keys=True)
    assert not find_deviations(retried, order(8))
    assert find_deviations(retried, order(8, "declined"))
