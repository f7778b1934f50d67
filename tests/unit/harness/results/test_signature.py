"""Tests for failure signatures, and for the normalization of other programs' messages."""

from __future__ import annotations

import pytest

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.findings import Finding
from weaklink.harness.results.signature import FailureSignature, normalize_message


def signature(finding: Finding, check: str = "set", verdict: Verdict = Verdict.INVALID) -> str:
    return str(FailureSignature.from_finding(check, verdict, finding))


def test_signature_ignores_message_details_and_field_order() -> None:
    first = Finding("lost", "5 is lost", {"a": 1, "b": "x"}, {"count": 1})
    second = Finding("lost", "the set lacks 6", {"b": "x", "a": 1}, {"count": 2})
    assert signature(first) == signature(second) == 'set: lost(a=1, b="x")'


def test_signature_distinguishes_check_verdict_code_and_identity() -> None:
    lost = Finding("lost", "text")
    signatures = [
        signature(lost),
        signature(lost, check="queue"),
        signature(lost, verdict=Verdict.UNKNOWN),
        signature(Finding("duplicated", "text")),
        signature(Finding("lost", "text", {"a": 1})),
        signature(Finding("lost", "text", {"a": "1"})),
        signature(Finding("lost", "text", {"a": 1, "b": 2})),
        signature(Finding("lost", "text", {"a": "1, b=2"})),
    ]
    assert len(set(signatures)) == len(signatures)


# The messages of a group describe the same failure, and different groups do not.
MESSAGE_GROUPS = [
    ["one vote per term: n1 forgot its vote for n5 in term 1; stopping"],
    ["one vote per term: n1 voted for n2 and for n3 in term 7"],
    ["committed entry 3 is lost at n1", "committed entry 874 is lost at n2, n3, n4"],
    ["n1 has lost entries 498 to 498", "n4 has lost entries 1 to 1,212"],
    ["n3 has entry 3 (epoch 3; error 'x') too early", "n2 has entry 9 (epoch 1) too early"],
    [
        "two layouts: Layout(version=2, chains=(Config(epoch=2, chain=('n1', 'n2')),))",
        "two layouts: Layout(version=3, chains=(Config(epoch=2), Config(epoch=1)), out=())",
    ],
    ["panic: index 3 out of range\n  main.go:7", "panic: index 9 out of range"],
    ["cannot open /var/a1/log after 3 s", "cannot open /var/b2/log after 20 ms"],
]


def test_normalization_groups_messages_that_differ_only_in_values() -> None:
    normalized = [{normalize_message(message) for message in group} for group in MESSAGE_GROUPS]
    assert [group for group in normalized if len(group) > 1] == []
    assert len(set().union(*normalized)) == len(MESSAGE_GROUPS)


@pytest.mark.parametrize(
    "message", ["safety: two leaders in one term", "a node's commit isn't monotonic"]
)
def test_normalization_keeps_a_message_without_values(message: str) -> None:
    assert normalize_message(message) == message


@pytest.mark.parametrize("piece", ["[", "{", "'", '"', "1", "n1", " ", "a", "(", "(1", "1, ", "\n"])
def test_normalization_handles_very_long_lines(piece: str) -> None:
    assert normalize_message("out of disk; log: " + piece * 1_000_000) == "out of disk"
