"""The symptoms of findings."""

import pytest

from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.symptoms import Promise, Symptom, classify_finding
from weaklink.harness.base.error_codes import ErrorCode


def classify(code: FindingCode, **fields: str) -> Symptom:
    return classify_finding("check", code.finding("", **fields))


def test_different_defects_of_a_register_have_different_symptoms() -> None:
    symptoms = [
        classify(FindingCode.REAL_TIME_CONFLICT, operation="read"),
        classify(FindingCode.ACKNOWLEDGED_WRITE_LOST),
        classify(FindingCode.FAILED_WRITE_VISIBLE, operation="read"),
        classify(FindingCode.ELEMENT_DUPLICATED),
        classify(FindingCode.LOST_UPDATE, operation="cas"),
    ]
    assert len(set(symptoms)) == len(symptoms)


def test_proofs_of_one_race_of_compare_and_sets_have_one_symptom() -> None:
    codes = FindingCode.LOST_UPDATE, FindingCode.REAL_TIME_CONFLICT, FindingCode.NOT_LINEARIZABLE
    assert {classify(code, operation="cas").name for code in codes} == {"wrong cas"}


@pytest.mark.parametrize(
    ("check", "finding", "promise", "name"),
    [
        ("node-crashes", Finding("crash-loop", ""), Promise.RECOVERY, "node crashed"),
        ("node-crashes", Finding("wal-damaged", ""), Promise.RECOVERY, "wal damaged"),
        ("invariants", Finding("node-crashed", ""), Promise.RECOVERY, "node crashed"),
        ("invariants", Finding("log-matching", ""), Promise.ANSWERS, "log matching"),
        (
            "invariants",
            Finding("invariant-violated", "", {"output": "one vote: node voted twice"}),
            Promise.ANSWERS,
            "one vote",
        ),
        ("paid once", Finding("custom", "", {"message": "job #"}), Promise.ANSWERS, "paid once"),
        ("set", Finding("element-lost", ""), Promise.WRITES_KEPT, "lost writes"),
        (
            "transactions",
            Finding("transaction-anomaly", "", {"anomaly": "G-single", "pattern": "lost-write"}),
            Promise.WRITES_KEPT,
            "lost writes",
        ),
    ],
)
def test_symptom(check: str, finding: Finding, promise: Promise, name: str) -> None:
    assert classify_finding(check, finding) == Symptom(promise, name)


def test_every_code_has_a_name_that_fits_a_cell() -> None:
    for code in (*FindingCode, *ErrorCode):
        assert 0 < len(classify_finding("check", Finding(code, "")).name) <= 40, code
