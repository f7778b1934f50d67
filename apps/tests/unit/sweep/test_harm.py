"""A sweep fails for harm, and only for harm. Each rule is tested from both sides."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from apps.tests.support.sweep_findings import REQUEST, make_case, make_report, make_result, missing
from weaklink.apps.sweep.acceptance import AcceptedFindings
from weaklink.apps.sweep.effects.harm import describe_harm
from weaklink.apps.sweep.effects.outcomes import classify_case
from weaklink.apps.sweep.effects.profiles import learn_profile
from weaklink.apps.sweep.effects.records import (
    ChangeKind,
    Difference,
    RowChange,
    TableChange,
    TableKey,
)
from weaklink.apps.sweep.findings import group_findings
from weaklink.apps.sweep.report.sweep_report import format_text, list_junit_tests, render_page
from weaklink.apps.sweep.session_spec import CaseRecord, ClientReply, RequestObservation


def mail(*names: str) -> TableChange:
    rows = tuple(RowChange({"to": f'["{name}@example.com"]'}) for name in names)
    return TableChange(TableKey("smtp", "MAIL", ChangeKind.CALL), len(rows), rows)


def order(**changes: Any) -> TableChange:
    values = {"status": "paid", "sent": True, "paid_at": "<now>", "attempts": 1, "error": None}
    row = RowChange(values | changes, key="1")
    return TableChange(TableKey("db", "orders", ChangeKind.INSERT), 1, (row,))


def observe(status: int, *changes: TableChange) -> RequestObservation:
    return RequestObservation(REQUEST, ClientReply(status), changes)


MAILS = mail("user1", "shop")


def classify(
    faulted: RequestObservation,
    retry: RequestObservation | None = None,
    *,
    second_status: int = 200,
) -> tuple[Difference, ...]:
    """Classify a case of a form that normally redirects, and whose repetition does nothing."""
    normal = CaseRecord(
        "", observe(302, order(), MAILS), retry=observe(second_status, order(), MAILS)
    )
    return classify_case(learn_profile([normal]), CaseRecord("", faulted, retry=retry))


@pytest.mark.parametrize(
    ("second_status", "retry_status", "is_repeatable", "outcomes"),
    [
        (200, 200, False, []),
        (419, 419, False, []),
        (200, 500, False, ["not-recovered"]),
        (500, 500, False, ["not-recovered"]),
        (302, 200, False, ["not-recovered"]),
        (302, 302, False, ["stuck"]),
        (409, 409, True, ["stuck"]),
    ],
)
def test_retry_is_excused_only_if_it_is_refused_like_any_repetition(
    second_status: int, retry_status: int, is_repeatable: bool, outcomes: list[str]
) -> None:
    faulted = replace(observe(0), is_repeatable=is_repeatable)
    differences = classify(faulted, observe(retry_status), second_status=second_status)
    assert [difference.outcome for difference in differences] == outcomes


@pytest.mark.parametrize(("status", "outcome"), [(200, "partial"), (409, "stuck")])
def test_refused_replay_does_not_excuse_a_mail_without_its_record(
    status: int, outcome: str
) -> None:
    mails = mail("user1", "shop", "admin")
    [found] = classify(observe(500, mails), observe(status, mails), second_status=status)
    assert found.outcome == outcome and found.is_harmful
    assert describe_harm(found) == "sent mail, but never stored orders"


@pytest.mark.parametrize(
    ("faulted", "outcome", "is_harmful"),
    [
        (observe(500, mail("admin")), "extra", False),
        (observe(302, order(), mail("user1", "shop", "admin")), "extra", False),
        (observe(302, order(), mail("user1", "shop", "shop")), "doubled", True),
        (observe(302, order(), mail("user1", "admin")), "lost", True),
        (observe(302, order(), mail("user1", "user1")), "changed", True),
        (observe(302, order(attempts=2, error="timeout"), MAILS), "changed", True),
        (observe(302, order(status="pending"), MAILS), "changed", True),
        (observe(302, order(sent=False), MAILS), "changed", True),
        (observe(302, order(paid_at=None), MAILS), "changed", True),
        (observe(400, order(), MAILS), "applied-although-rejected", False),
        (observe(400, MAILS), "partial", True),
    ],
)
def test_harm_of_one_attempt(faulted: RequestObservation, outcome: str, is_harmful: bool) -> None:
    [found] = classify(faulted)
    assert (found.outcome, found.is_harmful) == (outcome, is_harmful)


@pytest.mark.parametrize(("work", "outcomes"), [((), []), ((MAILS,), ["partial"])])
def test_spent_token_alone_is_no_half_done_work(
    work: tuple[TableChange, ...], outcomes: list[str]
) -> None:
    spent = TableChange(TableKey("db", "tokens", ChangeKind.DELETE), 1)
    renewed = TableChange(TableKey("db", "tokens", ChangeKind.UPDATE), 1)
    normal = CaseRecord(
        "", observe(302, order(), spent, MAILS), retry=observe(200, order(), renewed, MAILS)
    )
    case = CaseRecord("", observe(0, spent, *work), retry=observe(200, renewed, *work))
    assert [found.outcome for found in classify_case(learn_profile([normal]), case)] == outcomes


DELETED_CART = TableChange(TableKey("db", "carts", ChangeKind.DELETE), 1)


@pytest.mark.parametrize(
    ("retry", "outcome", "is_harmful"),
    [
        (observe(302, order(), MAILS), "partial", False),
        (observe(302, order(), mail("user1", "shop", "admin")), "partial", False),
        (observe(302, order(), MAILS, DELETED_CART), "partial", True),
        (observe(500, order(), MAILS), "partial", True),
        (observe(403, order()), "partial", True),
        (observe(302, order()), "stuck", True),
        (observe(302, order(), mail("user1", "shop", "shop")), "doubled-by-retry", True),
        (observe(302, order(status="pending"), MAILS), "changed", True),
    ],
)
def test_partial_write_is_for_review_only_if_a_retry_completes_it(
    retry: RequestObservation, outcome: str, is_harmful: bool
) -> None:
    [found] = classify(observe(500, order()), retry)
    assert (found.outcome, found.is_harmful) == (outcome, is_harmful)


def test_traceback_before_a_successful_retry_is_no_second_mail() -> None:
    retry = observe(302, order(), mail("admin", "user1", "shop"))
    [found] = classify(observe(500, mail("admin")), retry)
    assert describe_harm(found) == "unexpectedly sent mail to admin@example.com"


def test_difference_for_review_is_shown_but_fails_only_on_request() -> None:
    harmless = make_result(missing("log"), outcome="extra")
    report = make_report(harmless, make_result(missing("orders")))
    assert [finding.fails_sweep for finding in report.findings] == [True, False]
    assert [test.tag for test in list_junit_tests(report)] == ["skipped", "failure"]
    assert "1 new finding; 1 difference for review" in format_text(report)
    assert "For review:" in format_text(report) and "For review:" in render_page("shop", report)

    results = {make_case(0): harmless}
    [finding] = group_findings(results, {}, AcceptedFindings(), fails_on_differences=True)
    assert finding.fails_sweep
