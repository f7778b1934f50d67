"""Small histories of others that once came out wrong: what `weaklink check` says of each."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import DATA
from weaklink.harness.cli import main

CASES = DATA / "histories"


def said(capsys: pytest.CaptureFixture[str], name: str, *flags: str) -> tuple[int, str]:
    code = main.main(["check", str(CASES / name), *flags])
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
def test_correct_histories_are_not_accused(
    name: str, model: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert said(capsys, name, "--model", model)[0] == 0


def test_a_failed_cas_tells_of_the_value_only_where_the_user_says_so(
    capsys: pytest.CaptureFixture[str],
) -> None:
    code, text = said(capsys, "refused-cas.edn", "--model", "cas-register", "--cas-mismatch")
    assert code == 1 and "note: a compare-and-set failed without a reason" in text


def test_the_write_whose_value_a_cas_replaced_is_told(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = said(capsys, "cas-needs-its-write.jsonl", "--model", "cas-register")
    assert code == 1 and ": read by process 1 returned 1 " in text
    assert "write 2 ok" in text and "cas 2->3" not in text


@pytest.mark.parametrize(
    ("name", "model", "parts"),
    [
        ("blames-the-fresh-read", "register", [r"n2 +read -> 15 .*saw the older value"]),
        ("two-leaders-in-a-term", "register", ["n1 and n3 both led term 3"]),
        ("token-given-twice", "fenced-lock", ["the token 34 was given out twice"]),
        ("counter-guilty-read-not-named", "counter", [r"read -> 7 .* 10 ms\n", "6  read -> 5"]),
        ("two-answers-not-named", "counter", [r"increment 1 -> 0 .* 4 us\n"]),
        ("answer-said-not-to-matter", "counter", [r"add 1 -> 0 .* 8 us\n"]),
    ],
)
def test_what_is_to_blame_is_printed(
    name: str, model: str, parts: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    code, text = said(capsys, f"{name}.jsonl", "--model", model)
    assert code == 1 and all(re.search(part, text) for part in parts), text


def test_both_transactions_of_a_circle_are_told_whole(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = said(capsys, "txn-core-text.jsonl", "--model", "multi-register")
    assert code == 1
    assert "r 1 27, w 2 15, w 3 11 ok" in text and "w 1 27, r 3 11 ok" in text


def test_a_name_of_a_node_is_shown_and_not_obeyed(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = said(capsys, "terminal-escapes.jsonl", "--model", "register")
    assert code == 1 and "n\ufffd]0;PWNED\ufffd" in text
    assert text.replace("\n", "").isprintable()


@pytest.mark.real  # compiles for half a minute
def test_compiling_is_no_time_of_a_check(
    tmp_path: Path,
) -> None:
    command = [
        sys.executable,
        "-m",
        "weaklink.harness.cli.main",
        "check",
        str(CASES / "cold-two-keys.edn"),
    ]
    flags = ["--model", "kv-append", "--time-limit", "10s"]
    done = subprocess.run([*command, *flags], env={**os.environ, "NUMBA_CACHE_DIR": str(tmp_path)})
    assert done.returncode == 0


def test_the_anomaly_that_rules_a_level_out_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    """Snapshot isolation allows a G2."""
    flags = "--model", "list-append", "--level", "snapshot-isolation"
    code, text = said(capsys, "g-single-called-g2.jsonl", *flags)
    assert code == 1 and ": not snapshot isolation, but strong prefix (" in text
    assert "G-single" in text and "G2" not in text


def test_an_answer_that_means_nothing_is_unknown(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = said(capsys, "list-for-a-txn.jsonl", "--model", "multi-register")
    assert code == 2 and "is answered the same, with what was read" in text
