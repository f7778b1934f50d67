"""An unknown verdict must not hide that the system may have a bug."""

from __future__ import annotations

import pytest

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.results.headlines import format_headline
from weaklink.harness.results.outcomes import CheckOutcome

TOO_FEW = FindingCode.TOO_FEW_OPERATIONS.finding("too little observed")
NO_FAILOVER = FindingCode.TOO_FEW_OPERATIONS.finding("no write during `crash`", episodes=[3])
NO_BASELINE = FindingCode.BASELINE_FAILED.finding("the system did not work", operation="read")


@pytest.mark.parametrize(
    ("findings", "headline"),
    [
        ((TOO_FEW,), 'No verdict from the check "coverage": too little observed'),
        ((TOO_FEW, NO_FAILOVER), "No failover: no write during `crash`"),
        ((NO_BASELINE,), "The system did not work"),
    ],
)
def test_headline_leads_with_what_the_system_did_not_do(
    findings: tuple[Finding, ...], headline: str
) -> None:
    message = "; ".join(map(str, findings))
    outcome = CheckOutcome(Verdict.UNKNOWN, Verdict.VALID, message, findings=findings)
    assert format_headline({"coverage": outcome}) == headline


@pytest.mark.parametrize(
    ("code", "offers_acceptance", "warns_of_bug"),
    [
        (GapCode.LOGS_NOT_CHECKED, True, False),
        (GapCode.NODE_NOT_SERVING, True, True),
        (GapCode.RUN_NOT_FINISHED, False, False),
    ],
)
def test_acceptance_is_not_the_remedy_for_a_possible_bug(
    code: GapCode, offers_acceptance: bool, warns_of_bug: bool
) -> None:
    advice = Gap(code, "something was not checked", "Do this.").advice
    assert advice.startswith("Do this.")
    assert ("accept_gaps" in advice) == offers_acceptance
    assert ("may be a bug" in advice) == warns_of_bug
