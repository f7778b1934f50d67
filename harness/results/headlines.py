"""Describe a run's failure, or the outcome of a check, in one sentence."""

from __future__ import annotations

import re
from collections.abc import Mapping

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.symptoms import is_missing_failover
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.results.error_findings import find_crash_cause
from weaklink.harness.results.outcomes import CheckOutcome, primary_failures
from weaklink.harness.results.signature import MAX_SCANNED

_MAX_HEADLINE_LENGTH = 160  # In characters.


def format_headline(outcomes: Mapping[str, CheckOutcome]) -> str:
    """Describe the most important unexpected verdict in one sentence, or return "" if none."""
    for name, outcome in primary_failures(outcomes).items():
        return capitalize_sentence(describe_outcome(name, outcome))
    return ""


def format_error_headline(error: ErrorInfo) -> str:
    """Return the one-sentence summary of a run that ended in an error."""
    headline = append_cause(first_clause(error.message), find_crash_cause(error.fields))
    return f"The run could not be finished: {headline}"


def append_cause(headline: str, cause: str) -> str:
    """Append a crash's exception type or panic message to a headline that does not name it.

    >>> append_cause("n1 exited", "KeyError"), append_cause("n1 exited", "")
    ('n1 exited: KeyError', 'n1 exited')
    """
    return headline if cause in headline else f"{headline}: {_truncate_headline(cause)}"


def describe_outcome(name: str, outcome: CheckOutcome) -> str:
    """Describe a check's outcome in one short sentence.

    >>> crashed = CheckOutcome(Verdict.INVALID, Verdict.VALID, "n2 ended with code 1; ...")
    >>> describe_outcome("node-crashes", crashed)
    'n2 ended with code 1'
    >>> unknown = CheckOutcome(Verdict.UNKNOWN, Verdict.VALID, "nothing was added")
    >>> describe_outcome("lost-writes", unknown)
    'no verdict from the check "lost-writes": nothing was added'
    """
    check = describe_check(name, is_property=outcome.is_property)
    if outcome.verdict == Verdict.VALID:
        return f"{check} was expected to fail, but no violation was found"
    if outcome.verdict == Verdict.UNKNOWN:
        return _describe_unknown(check, outcome)
    if outcome.missing_findings:
        return f"{check} failed, but without the expected {', '.join(outcome.missing_findings)}"
    summary = first_clause(outcome.message or f"{check} failed")
    if name == "invariants" and not outcome.has_code(ErrorCode.NODE_CRASHED):
        summary = f"an invariant was violated: {summary}"
    return append_cause(_truncate_headline(outcome.summary) or summary, outcome.crash_cause)


def _describe_unknown(check: str, outcome: CheckOutcome) -> str:
    """Describe an unknown verdict. If the system did not work, say that instead of the verdict."""
    for finding in outcome.findings:
        if is_missing_failover(finding):
            return f"no failover: {first_clause(finding.message)}"
        if finding.code == FindingCode.BASELINE_FAILED:
            return first_clause(finding.message)
    reason = first_clause(outcome.message or "it gave no reason")
    return f"no verdict from {check}: {append_cause(reason, outcome.crash_cause)}"


def describe_check(name: str, *, is_property: bool) -> str:
    """Return 'the check "NAME"' or 'the property "NAME"', for use in a sentence."""
    return f'the {"property" if is_property else "check"} "{name}"'


def first_clause(message: str) -> str:
    """Return a message up to its first semicolon or line break, truncated to headline length."""
    return _truncate_headline(message.strip().partition("\n")[0].partition("; ")[0].rstrip(" :"))


def _truncate_headline(text: str) -> str:
    """Collapse whitespace, and truncate the text between words if it is too long for a headline."""
    line = " ".join(text[:MAX_SCANNED].split())
    return (
        line
        if len(line) <= _MAX_HEADLINE_LENGTH
        else line[: _MAX_HEADLINE_LENGTH - 3].rsplit(" ", 1)[0] + "..."
    )


def capitalize_sentence(sentence: str) -> str:
    """Capitalize a sentence, unless it starts with an identifier.

    >>> tuple(map(capitalize_sentence, ["a read was stale", "n2 crashed", "getData failed"]))
    ('A read was stale', 'n2 crashed', 'getData failed')
    """
    return re.sub(r"^[a-z](?=[a-z]*[ :,])", lambda first: first[0].upper(), sentence)
