"""Values that vary are compared by their traits and origins."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from weaklink.checker.effects.forms import trace_origins
from weaklink.checker.effects.outcomes import classify_case
from weaklink.checker.effects.reference import learn_reference
from weaklink.harness.contracts.effects import (
    CURRENT_TIME,
    ChangeKind,
    Effects,
    RowChange,
    TableChange,
    TableKey,
)
from weaklink.harness.contracts.scenarios import (
    CaseRecord,
    ClientReply,
    RequestId,
    RequestObservation,
    RequestProfile,
)

REQUEST = RequestId("script", "POST /orders")


def change(table: str, row: RowChange) -> TableChange:
    kind = ChangeKind.UPDATE if row.before else ChangeKind.INSERT
    return TableChange(TableKey("db", table, kind), 1, (row,))


def list_deviations(
    samples: list[Effects], faulted: Effects, probe: Effects = (), earlier: Effects = ()
) -> list[str]:
    profile = RequestProfile(REQUEST, 201, learn_reference(samples))
    observed = RequestObservation(REQUEST, ClientReply(201), faulted)
    case = CaseRecord("key", "a fault", observed, probe_effects=probe, earlier_effects=earlier)
    return [str(it) for found in classify_case({REQUEST: profile}, case) for it in found.deviations]


def place_order(order: int, shipment: int, shipped_order: int, invoice: int) -> Effects:
    shipped = {"id": shipment, "order_id": shipped_order, "invoice": f"No. {invoice}"}
    effects = (
        change("orders", RowChange({"id": order}, key=str(order))),
        change("shipments", RowChange({**shipped}, key=str(shipment))),
    )
    return trace_origins(effects, {})


def test_stale_id_is_told_from_sequences_that_were_equal_by_coincidence() -> None:
    samples, probe = [place_order(n, n, n, n) for n in (2, 3, 4)], place_order(7, 6, 7, 6)
    assert list_deviations(samples, place_order(6, 5, 6, 5), probe) == []
    assert list_deviations(samples, place_order(6, 5, 5, 5), probe) == [
        "shipments.order_id 5, normally has the key of the new row in orders"
    ]


def debit(account: int, requested: int) -> Effects:
    effects = (change("accounts", RowChange({"balance": 5}, {"balance": 10}, str(account))),)
    return trace_origins(effects, {str(requested): ["the request's account"]})


@pytest.mark.parametrize("choose", [lambda n: n, lambda _: 9], ids=["new row", "fixed row"])
def test_update_of_another_row_is_a_deviation(choose: Callable[[int], int]) -> None:
    *samples, right, probe = (debit(choose(n), choose(n)) for n in range(2, 7))
    assert not list_deviations(samples, right, probe)
    (deviation,) = list_deviations(samples, debit(1, choose(5)), probe)
    assert deviation.startswith("accounts.(row) 1, normally has the request's account")


@pytest.mark.parametrize(("lifetime_s", "differs"), [(900, False), (1500, False), (300, True)])
def test_lifetime_may_only_grow_as_by_a_delay(lifetime_s: int, differs: bool) -> None:
    def reserve(seconds: int) -> Effects:
        return (change("holds", RowChange({"end": CURRENT_TIME}, lifetimes={"end": seconds})),)

    assert bool(list_deviations([reserve(900)] * 3, reserve(lifetime_s))) == differs
    assert not list_deviations([reserve(it) for it in (900, 897, 894)], reserve(lifetime_s))


@pytest.mark.parametrize(
    ("normal", "similar"),
    [
        ("No.7 No.8 No.9", "No.10"),
        ("X7KQAB 3QRSTU ZZ9PQR", "ABCDEF"),
        ("a1b2c c3d4e e5f6a", "+a/b="),
    ],
)
def test_token_may_change_its_length_or_its_digits_but_not_both(normal: str, similar: str) -> None:
    def store(code: str) -> Effects:
        return (change("tickets", RowChange({"code": code})),)

    samples = [*map(store, normal.split())]
    assert not list_deviations(samples, store(similar))
    assert list_deviations(samples, store("nil"))


def test_word_beyond_the_recorded_beginning_of_a_text_is_compared() -> None:
    def send(number: int, verdict: str) -> Effects:
        words = {"body": {"Dear": 1, f"t{number}": 1, verdict: 1}}
        return (change("mails", RowChange({"body": f"Dear ... #{number}"}, words=words)),)

    samples = [send(n, "approved") for n in range(3)]
    assert not list_deviations(samples, send(4, "approved"))
    assert list_deviations(samples, send(4, "declined")) == [
        'mails.body "Dear ... #4", normally has the word "approved"'
    ]


def send_token(stored: str, mailed: str, issued: str, name: str = "Ann Lee") -> Effects:
    effects = (
        change("users", RowChange({"token": "<secret>"}, secrets={"token": stored})),
        change("mails", RowChange({"text": f"Dear {name}, use {mailed}"})),
    )
    return trace_origins(effects, {issued: ["the issued token"], "Ann Lee": ["the name"]})


def test_origins_of_a_secret_are_compared_without_recording_it() -> None:
    samples = [send_token(it, it, it) for it in ("tk1", "tk2", "tk3")]
    assert list_deviations(samples, send_token("tk4", "tk4", "tk4")) == []
    stale = send_token("tk3", "tk4", "tk4")
    assert list_deviations(samples, stale) == [
        'users.token "<secret>", normally has the issued token',
        'mails.text "Dear Ann Lee, use tk4", normally has the value of users.token',
    ]
    assert "tk3" not in repr(stale)


def test_input_of_several_words_is_an_origin() -> None:
    samples = [send_token(it, it, it) for it in ("tk1", "tk2", "tk3")]
    (deviation,) = list_deviations(samples, send_token("tk4", "tk4", "tk4", "Bo Lee"))
    assert "normally has the name" in deviation


def transfer(payer: str, payee: str, amount: int) -> Effects:
    rows = tuple(
        RowChange({"balance": 100 + it}, {"balance": 100}, key)
        for key, it in ((payer, -amount), (payee, amount))
    )
    update = TableChange(TableKey("db", "accounts", ChangeKind.UPDATE), 2, rows)
    return trace_origins((update,), {payer: ["the payer"], payee: ["the payee"]})


@pytest.mark.parametrize("suffixes", ["1111", "1234"])
def test_reversed_transfer_is_a_deviation(suffixes: str) -> None:
    *samples, correct = (transfer(f"ann{it}", f"bo{it}", 5) for it in suffixes)
    assert list_deviations(samples, correct) == []
    (deviation,) = list_deviations(samples, transfer(f"ann{suffixes[3]}", f"bo{suffixes[3]}", -5))
    assert "the payer where balance falls" in deviation


def test_sequences_that_a_crash_aligns_again_are_no_copies() -> None:
    samples = [place_order(n, n, n, 500 + n) for n in (2, 3, 4)]
    earlier, probe = place_order(36, 37, 36, 505), place_order(67, 67, 67, 507)
    assert not list_deviations(samples, place_order(37, 38, 37, 506), probe, earlier)
    assert list_deviations(samples, place_order(37, 38, 37, 506), probe, samples[-1])
    assert list_deviations(samples, place_order(37, 38, 36, 506), probe, earlier)
