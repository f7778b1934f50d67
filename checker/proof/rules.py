"""The type of an entry in the table of rules, which is in `codes`."""

from __future__ import annotations

from enum import StrEnum
from typing import Any, Self

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.proof.findings import Finding


class Rule(Struct, frozen=True):
    """A rule that a history can break, or a reason why it cannot be checked.

    Attributes:
        code: The stable, kebab-case code of its findings.
        meaning: What the code means, in Markdown, for the reference.
        identifying_fields: The fields that tell different failures with this code apart.
        label: The tag of the offending operation in plots, such as "lost update".
        headline: What happened to the user's data, in one sentence without a period. It is empty,
            like `label`, if each checker words it from what it found.
        statement: The rule, for readers who do not know the workload or the system. It is empty if
            several consistency models share the code. The proof then says what was required.
        remedy: How to resolve the finding, if it never shows a violation.
        clause: The number of the guarantee, such as "Z8", if ZooKeeper's checker reports the code.
    """

    code: str
    meaning: str
    identifying_fields: tuple[str, ...] = ()
    label: str = ""
    headline: str = ""
    statement: str = ""
    remedy: str = ""
    clause: str = ""

    def reword(self, *, label: str = "", headline: str = "") -> Rule:
        """Return this rule in the words of a checker that knows more, such as what was lost."""
        return replace(self, label=label or self.label, headline=headline or self.headline)

    def finding(self, message: str, /, *, remedy: str = "", **fields: Any) -> Finding:
        """Create a finding with this code, omitting fields that are None.

        Without a `remedy`, the finding gets that of the rule.

        >>> rule = Rule("no-fault", "A fault was not applied.", ("fault",), remedy="Wait.")
        >>> finding = rule.finding("no kill", fault="kill", requested=3)
        >>> finding.code, finding.identity, finding.details, finding.remedy
        ('no-fault', {'fault': 'kill'}, {'requested': 3}, 'Wait.')
        """
        details = {name: value for name, value in fields.items() if value is not None}
        identity = {name: details.pop(name) for name in self.identifying_fields if name in details}
        return Finding(self.code, message, identity, details, remedy or self.remedy)


class BaseFindingCode(StrEnum):
    """A table of rules. Each member is defined by its `Rule`, and equals that rule's code."""

    rule: Rule

    def __new__(cls, rule: Rule) -> Self:
        """Create the member for an entry of the table."""
        member = str.__new__(cls, rule.code)
        member._value_ = rule.code
        member.rule = rule
        return member

    def finding(self, message: str, /, *, remedy: str = "", **fields: Any) -> Finding:
        """Create a finding with this code; see `Rule.finding`."""
        return self.rule.finding(message, remedy=remedy, **fields)
