"""Check that each revision of a key identifies one value.

A revision is the sequence number of a change to the database. Caches and watches that track
revisions depend on this guarantee.
"""

from __future__ import annotations

from collections.abc import Hashable

from weaklink.checker.base.op_queries import ok_calls, sort_by_completion
from weaklink.checker.base.violation import (
    Violation,
    format_process,
    name_calls,
    result_with_counts,
)
from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history.formatting import format_value, format_zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import value_key

READ_OP = "read"
WRITE_OPS = ("write", "cas", "add")


class UniqueRevisionChecker:
    """Reports two ok operations that have the same key and revision but different values.

    An operation's revision is its `position`.
    """

    name = "revisions"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that no two operations saw different values for a key at one revision.

        The verdict is unknown if no operation has a revision. The result's `data` counts the
        distinct and the reused revisions.
        """
        first_seen: dict[Hashable, Call] = {}
        violations: dict[Hashable, Violation] = {}
        for call in sort_by_completion(
            call for call in ok_calls(history.calls, READ_OP, *WRITE_OPS) if call.position
        ):
            key_revision = value_key(call.invoke.key), call.position
            other = first_seen.setdefault(key_revision, call)
            if value_key(_value_after(call)) != value_key(_value_after(other)):
                violations.setdefault(key_revision, _explain_reused_revision(other, call))
        no_revision = FindingCode.MISSING_FIELD.finding(
            "no operation records its revision", field="position"
        )
        unknown_reason = None if first_seen else no_revision
        return result_with_counts(
            history, violations.values(), {"revisions": len(first_seen)}, unknown_reason
        )


def _value_after(call: Call) -> object:
    """Return the value of the key after a read, write or compare-and-set."""
    value = call.result if call.invoke.f == READ_OP else call.invoke.value
    return value[1] if call.invoke.f == "cas" else value


def _explain_reused_revision(first: Call, second: Call) -> Violation:
    """Build the violation for two operations that saw different values at the same revision."""
    revision = format_zxid(second.position)
    key = second.invoke.key
    message = (
        f"revision {revision} of key {key} had the value {_value_after(first)} for "
        f"{format_process(first)}, but {_value_after(second)} for {format_process(second)}"
    )
    labels = [(call.invoke.index, f"revision {revision}") for call in (first, second)]
    first_name, second_name = name_calls(first, second)
    note = (
        f"A revision numbers one state of the store. {first_name} and {second_name} both report "
        f"revision {revision}, so they had to agree on the key's value. {first_name} has "
        f"{format_value(_value_after(first))}, but {second_name} has "
        f"{format_value(_value_after(second))}."
    )
    return Violation(
        FindingCode.REVISION_REUSED.rule,
        message,
        second,
        (first,),
        notes=[note],
        position_labels=labels,
    )
