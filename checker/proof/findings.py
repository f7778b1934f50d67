"""Findings: the machine-readable reasons for `invalid` and `unknown` verdicts.

Programs read a finding's code and fields, never its message. Codes and identifying fields are
stored in failure signatures, so changing one makes known failures appear as new.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode

IdentityValue = str | int | bool | None


class Finding(Struct, frozen=True, omit_defaults=True):
    """A violation, or the reason why a checker reached no verdict.

    Two findings are the same failure if their `code` and `identity` are equal.

    Attributes:
        code: A stable, kebab-case identifier. Weaklink's checkers use the members of `FindingCode`.
        message: A description for people. Its wording may change in any release.
        identity: The fields that distinguish different failures with the same code. They must not
            depend on the seed, so they exclude times, node names, keys and values.
        details: JSON-compatible fields that describe this occurrence.
        remedy: How to resolve an unknown verdict, or to allow a behavior that may be intended.
    """

    code: str
    message: str
    identity: dict[str, IdentityValue] = {}
    details: dict[str, Any] = {}
    remedy: str = ""

    def __post_init__(self) -> None:
        """Raise TypeError unless every identifying field is a str, int, bool or None."""
        for name, value in self.identity.items():
            if not isinstance(value, IdentityValue):
                raise TypeError(f"identifying field {name!r} must be a str, int or bool: {value!r}")

    def __str__(self) -> str:
        return self.message

    @property
    def kind(self) -> Hashable:
        """What is equal for two findings exactly if they are the same failure."""
        return self.code, frozenset(self.identity.items())

    def has_name(self, name: str) -> bool:
        """Return whether `name` is this finding's code, or its transaction anomaly or pattern."""
        return name in (self.code, self.identity.get("anomaly"), self.identity.get("pattern"))


def list_remedies(findings: Iterable[Finding], message: str | None) -> list[str]:
    """Return the lines that follow a check's `message`, and say how to resolve its findings.

    Each distinct remedy appears once. After the first, it follows the message of its finding,
    unless `message` already contains that.

    >>> findings = [Finding("a", "no reads", remedy="Read."), Finding("b", "late", remedy="Wait.")]
    >>> list_remedies(findings * 2, "no reads")
    ['Read.', 'late', 'Wait.']
    """
    lines: list[str] = []
    seen = {""}
    for index, finding in enumerate(findings):
        if finding.remedy not in seen:
            seen.add(finding.remedy)
            if index and finding.message not in (message or ""):
                lines += finding.message.splitlines()[:1]
            lines += finding.remedy.splitlines()
    return lines


def find_crash_time(findings: Iterable[Finding]) -> Nanos | None:
    """Return the time of the last crash of a node that `findings` report, or None."""
    times = [
        finding.details["time_ns"]
        for finding in findings
        if finding.code == ErrorCode.NODE_CRASHED and "time_ns" in finding.details
    ]
    return max(times, default=None)
