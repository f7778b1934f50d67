"""Failure signatures, which identify a failure across seeds, plans and releases.

A signature that says too little makes a new bug look known, and lets the shrinker drift to another
bug. One that says too much makes a known bug look new. A signature is made from a finding's code
and identifying fields. It never depends on text that Weaklink wrote.
"""

from __future__ import annotations

import json
import re

from msgspec import Struct

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.findings import Finding, IdentityValue

MAX_SCANNED = 2_000  # Characters. A message may end with log lines of any length.
MAX_NORMALIZED = 200  # Characters.


class FailureSignature(Struct, frozen=True):
    """The identity of one check's failure. Its string form is stored in results directories."""

    check: str
    verdict: Verdict
    code: str
    identity: tuple[tuple[str, IdentityValue], ...] = ()

    @classmethod
    def from_finding(cls, check: str, verdict: Verdict, finding: Finding) -> FailureSignature:
        """Create the signature that identifies a check's finding across seeds and plans.

        >>> finding = Finding("fault-not-applied", "kill failed", {"fault": "kill"})
        >>> print(FailureSignature.from_finding("faults-applied", Verdict.UNKNOWN, finding))
        faults-applied: unknown: fault-not-applied(fault="kill")
        """
        return cls(check, verdict, finding.code, tuple(sorted(finding.identity.items())))

    def __str__(self) -> str:
        fields = ", ".join(
            f"{name}={json.dumps(value, ensure_ascii=False, default=str)}"
            for name, value in self.identity
        )
        verdict = [self.verdict] if self.verdict == Verdict.UNKNOWN else []
        return ": ".join([self.check, *verdict, f"{self.code}({fields})" if fields else self.code])


def get_finding_code(check: str, signature: str) -> str:
    """Return the code in the signature of a violation.

    >>> get_finding_code("paid (once)", 'paid (once): property-wrong-value(found="x")')
    'property-wrong-value'
    """
    return signature.removeprefix(f"{check}: ").partition("(")[0]


_Substitutions = tuple[tuple[re.Pattern[str], str], ...]


def _compile(*rules: tuple[str, str]) -> _Substitutions:
    return tuple((re.compile(pattern), replacement) for pattern, replacement in rules)


_VALUES = _compile(
    (r"(?<!\w)'[^']*'|\"[^\"]*\"", "#"),
    (r"(?<=\w )(?:None|null|true|false)\b", "#"),
    (r"(?:\bnode )?\b[nmz]\d+\b", "node"),
    (r"(?<![\w.])-?\d(?:[\d,.]*\d)?(?:\s?(?:(?:ns|us|ms|s|m|h)\b|%)|\b(?!-))", "#"),
    (r"(?<![\w/-])(?:/[\w./+-]*|(?!G\d)[\w/-]*\d[\w/-]*)", "#"),  # Paths and IDs, but not "G1a".
    (r"[ \t]+", " "),
)
# Applied once per nesting level, innermost first. Parentheses that contain a value are replaced by
# a NUL marker, so that the enclosing parentheses are removed too.
_BRACKETS = _compile(
    (r"\[[^\[\]]*\]|\{[^{}]*\}", "#"),
    (r" ?\((?=\)|[^()]*(?:[#\0]|\bnode\b))[^()]*\)", "\0"),
)
_MAX_NESTING = 4
_ENUMERATIONS = _compile(
    (r"(#|\bnode)(?:(?:,| and| or| \|| ->)? (?:\1(?: more)?|\.\.\.))+", r"\1"),
    (r": #$", ""),
)
_COLON = re.compile(r":(?:\s|$)")
_PLACEHOLDER = re.compile(r"#|\bnode\b")


def normalize_message(text: str) -> str:
    """Remove the parts of another program's message that vary between runs.

    Only the first line is kept, up to its first semicolon. Do not use this on Weaklink's own text.

    >>> normalize_message("one vote per term: n1 voted for n2 and n3 in term 7; stopping")
    'one vote per term: node voted for node in term #'
    """
    first_line = text.strip()[:MAX_SCANNED].partition("\n")[0]
    masked = _substitute(first_line, _VALUES + _BRACKETS * _MAX_NESTING).replace("\0", "")
    first_clause = re.split(r";(?:\s|$)", masked, maxsplit=1)[0]
    return _substitute(first_clause, _ENUMERATIONS).strip(" :,")[:MAX_NORMALIZED]


def normalize_summary(text: str) -> str:
    """Reduce a message of the form "summary: details" to the part that is the same in each run.

    Details that contain numbers or node names are dropped. If the text before the colon is only a
    short label, such as "job 7", the details are kept, with their numbers masked.

    >>> normalize_summary("lost update: clients 6 and 0 both wrote 2")
    'lost update'
    >>> normalize_summary("job 7: ran 2 times")
    'job #: ran # times'
    """
    summary, *parts = _COLON.split(normalize_message(text))
    for part in parts:
        is_label = len(summary.split()) <= 2 and summary.endswith(("#", "node"))
        if _PLACEHOLDER.search(part) and not is_label:
            break
        summary += f": {part}"
    return summary


def _substitute(text: str, rules: _Substitutions) -> str:
    """Apply each `(regular expression, replacement)` rule to `text`, in order."""
    for pattern, replacement in rules:
        text = pattern.sub(replacement, text)
    return text
