"""Tests of plans that expect violations by name."""

from __future__ import annotations

import pytest

from tests.unit.checker.transactions.test_anomalies import check_history
from tests.unit.checker.transactions.test_cycle_survey import EXAMPLES, make_concurrent
from weaklink.harness.base.errors import UserError
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.report.text.verdicts import build_verdict_rows
from weaklink.harness.results.headlines import format_headline
from weaklink.harness.results.outcomes import compare_all_with_expected


def load_expecting(expected: str):
    return load_plan(find_bundled_plan("raft-txn"), [f"expect.transactions={expected}"])


@pytest.mark.parametrize(
    ("expected", "missing"),
    [
        ("invalid", ""),
        ("[transaction-anomaly]", ""),
        ("[lost-update]", ""),
        ("[G-single, non-monotonic-view, lost-update]", ""),
        ("[lost-update, G2-item]", "G2-item"),
        ("[element-lost]", "element-lost"),
    ],
)
def test_run_passes_only_with_every_listed_finding(expected: str, missing: str) -> None:
    history = make_concurrent(*EXAMPLES["lost-update"], *EXAMPLES["non-monotonic-view"])
    plan = load_expecting(expected)
    outcomes = compare_all_with_expected({"transactions": check_history(history)}, plan)
    assert plan.expects_violation
    assert outcomes["transactions"].exit_code == (1 if missing else 0)
    assert build_verdict_rows(outcomes)[0].css_class == ("bad" if missing else "good")
    assert format_headline(outcomes).partition("without the expected ")[2] == missing


def test_valid_history_does_not_meet_a_list() -> None:
    results = {"transactions": check_history(make_concurrent("ax1", "rx1"))}
    assert compare_all_with_expected(results, load_expecting("[G0]"))["transactions"].exit_code == 1


def test_misspelled_finding_is_rejected() -> None:
    with pytest.raises(UserError, match="did you mean 'G2-item'"):
        load_expecting("[G2-itme]")
