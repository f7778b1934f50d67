"""Detect a violation that depends on how a table spells null."""

from __future__ import annotations

from shlex import quote

from msgspec.structs import replace

from weaklink.checker.interface import CheckBudget, Checker, CheckResult, Verdict, iter_check_stages
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history.history import History


def find_ambiguous_null(
    checker: Checker, history: History, result: CheckResult, budget: CheckBudget
) -> CheckResult | None:
    """Check an invalid history again, with null in place of each of its `possible_nulls`.

    Returns:
        An unknown result if that removes the violation, or None if `result` stands.
    """
    if result.verdict != Verdict.INVALID:
        return None
    for word in history.possible_nulls:
        first = next((i for i, op in enumerate(history) if op.value == word), None)
        if first is None:
            continue
        ops = [replace(op, value=None) if op.value == word else op for op in history]
        stages = iter_check_stages(checker, History(ops, is_timed=history.is_timed), budget)
        other = next(stages)
        rejects_null = any(f.code == FindingCode.MALFORMED_HISTORY for f in other.findings)
        if other.verdict != Verdict.INVALID and not rejects_null:
            line = history.line_number(first)
            pair = quote(f"null={word}")
            finding = FindingCode.AMBIGUOUS_HISTORY.finding(
                f"the verdict depends on whether {word!r} on line {line} means null",
                remedy=f"Use --columns {pair} if it does, and --columns null= if it is text.",
            )
            return CheckResult.unknown(finding)
    return None
