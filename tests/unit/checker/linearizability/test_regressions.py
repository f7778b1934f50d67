"""Regression tests of `weaklink check` on small external histories."""

from __future__ import annotations

import re

import pytest

from tests.support.paths import DATA
from weaklink.harness.cli import main

HISTORIES_DIR = DATA / "histories"


def run_check(capsys: pytest.CaptureFixture[str], name: str, *flags: str) -> tuple[int, str]:
    code = main.main(["check", str(HISTORIES_DIR / name), *flags])
    return code, capsys.readouterr().out


@pytest.mark.parametrize(
    ("name", "model"),
    [
        ("refused-cas.edn", "cas-register"),
        ("multi-register-start.edn", "multi-register:0"),
        ("counter-echo.jsonl", "counter"),
        ("one-answered-add.jsonl", "counter"),
        ("list-append-no-f.edn", "list-append"),
    ],
)
def test_correct_histories_are_accepted(
    name: str, model: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_check(capsys, name, "--model", model)[0] == 0


def test_failed_cas_implies_mismatch_only_with_flag(
    capsys: pytest.CaptureFixture[str],
) -> None:
    code, text = run_check(
        capsys, "refused-cas.edn", "--model", "cas-register", "--failed-cas-means-mismatch"
    )
    assert code == 1 and "Note: a compare-and-set failed without a reason" in text


def test_write_replaced_by_cas_is_in_explanation(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = run_check(capsys, "cas-needs-its-write.jsonl", "--model", "cas-register")
    assert code == 1 and ": read by process 1 returned 1 " in text
    assert "write 2 ok" in text and "cas 2->3" not in text


@pytest.mark.parametrize(
    ("name", "model", "parts"),
    [
        ("blames-the-fresh-read", "register", [r"n2 +read -> 15 .*saw the older value"]),
        ("two-leaders-in-a-term", "register", ["n1 and n3 both led term 3"]),
        ("token-given-twice", "fenced-lock", ["the token 34 was given out twice"]),
        ("counter-guilty-read-not-named", "counter", [r"read -> 7 .* 10 ms\n", "6  read -> 5"]),
        ("two-answers-not-named", "counter", [r"increment by 1 -> 0 .* 4 us\n"]),
        ("answer-said-not-to-matter", "counter", [r"add 1 -> 0 .* 8 us\n"]),
    ],
)
def test_offending_operations_are_printed(
    name: str, model: str, parts: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    code, text = run_check(capsys, f"{name}.jsonl", "--model", model)
    assert code == 1 and all(re.search(part, text) for part in parts), text


def test_both_transactions_of_a_cycle_are_printed_in_full(
    capsys: pytest.CaptureFixture[str],
) -> None:
    code, text = run_check(capsys, "txn-core-text.jsonl", "--model", "multi-register")
    assert code == 1
    assert "read key 1 -> 27, write 15 to key 2, write 11 to key 3 ok" in text
    assert "write 27 to key 1, read key 3 -> 11 ok" in text


def test_terminal_escapes_in_node_names_are_sanitized(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = run_check(capsys, "terminal-escapes.jsonl", "--model", "register")
    assert code == 1 and "n\ufffd]0;PWNED\ufffd" in text
    assert text.replace("\n", "").isprintable()


def test_the_anomaly_that_rules_a_level_out_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    """Snapshot isolation allows G2, so the report must name G-single."""
    flags = "--model", "list-append", "--consistency-models", "snapshot-isolation"
    code, text = run_check(capsys, "g-single-called-g2.jsonl", *flags)
    assert (
        code == 1 and ": does not satisfy snapshot isolation, but satisfies strong prefix\n" in text
    )
    assert "G-single" in text and "G2" not in text


def test_malformed_response_is_unknown(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = run_check(capsys, "list-for-a-txn.jsonl", "--model", "multi-register")
    assert code == 2 and "must return the same list, with the results filled in" in text
