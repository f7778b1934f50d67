"""The bank workload: transfers between accounts must preserve the total balance.

Snapshot isolation guarantees this, because a read never sees half of a transfer.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from itertools import chain
from typing import Any

from msgspec import Struct

from weaklink.checker.base.op_queries import (
    MalformedHistoryError,
    group_by,
    ok_calls,
    sort_by_completion,
)
from weaklink.checker.base.violation import Violation, format_process, name_calls
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.properties.per_key_base import (
    NO_READS,
    IndependentChecker,
    KeyResult,
    require_distinct_names,
    serialize_op,
)
from weaklink.harness.base.text import pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import format_key_name, value_key

UNKNOWN_ACCOUNT = "unexpected-key"
NULL_BALANCE = "nil-balance"
WRONG_TOTAL = "wrong-total"
NEGATIVE_BALANCE = "negative-value"
ERROR_LABELS = {  # The rule's name, and the field in which Jepsen reports the detail.
    UNKNOWN_ACCOUNT: ("unknown account", "unexpected"),
    NULL_BALANCE: ("account without a balance", "nils"),
    WRONG_TOTAL: ("wrong total", "total"),
    NEGATIVE_BALANCE: ("negative balance", "negative"),
}
ERROR_CODES = {
    UNKNOWN_ACCOUNT: FindingCode.BANK_UNKNOWN_ACCOUNT,
    NULL_BALANCE: FindingCode.BANK_MISSING_BALANCE,
    WRONG_TOTAL: FindingCode.BANK_WRONG_TOTAL,
    NEGATIVE_BALANCE: FindingCode.BANK_NEGATIVE_BALANCE,
}
_PREMISES = {
    UNKNOWN_ACCOUNT: "No operation opens an account, so a read may list only the initial ones.",
    NULL_BALANCE: "No operation closes an account, so a read must find a balance for each.",
    WRONG_TOTAL: (
        "The balances must add up to {total}. A transfer adds to one account what it takes from "
        "another, so no order of transfers changes that."
    ),
    NEGATIVE_BALANCE: (
        "A transfer may not overdraw an account, so no order of transfers leads to a balance "
        "below 0."
    ),
}
MAX_SUSPECT_TRANSFERS = 3  # Transfers to list as possible causes of a wrong total.


class BadBankRead(Struct, frozen=True):
    """A read that violates an invariant of the bank.

    Attributes:
        detail: The value that Jepsen reports for this type of error.
        severity: The size of the error, for choosing the worst.
        description: What the read returned, as a phrase for messages.
    """

    type: str
    detail: Any
    severity: float
    read: Call
    description: str


class BankChecker(IndependentChecker):
    """Checks the `bank` workload.

    `transfer` takes `{from, to, amount}`, and `read` returns `{account: balance}`. A read is
    invalid if it has an unknown account, a null balance, a wrong total or a negative balance.
    An account that a read omits holds 0, as in stores that delete empty accounts. Transfers are not
    checked.

    Args:
        total: The expected total. None takes it from the first read, as elle-cli does.
        accounts: The accounts. None takes them from the first read. An empty sequence allows any
            account and treats null as 0, for banks that create an account on its first deposit.
        negative: Whether negative balances are allowed.
    """

    name = "bank"
    operations = ("transfer", "read")

    def __init__(
        self,
        total: int | None = None,
        accounts: Sequence[Any] | None = None,
        *,
        negative: bool = False,
    ) -> None:
        if total is not None and type(total) is not int:
            raise ValueError(f"the total must be an integer, not {total!r}")
        self._total = total
        self._accounts = None if accounts is None else set(map(format_key_name, accounts))
        self._allow_negative = negative

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that every read of the accounts shows valid balances with the expected total.

        The result's `data` counts the bad reads by type of error, with the first, worst and last of
        each.
        """
        reads = sort_by_completion(ok_calls(calls, "read"))
        balances = read_balances_by_name(reads)
        first = next(filter(None, balances), {})
        total = self._total
        if total is None:
            total = sum(balance for balance in first.values() if balance is not None)
        accounts = set(first) if self._accounts is None else self._accounts
        check_read = partial(
            _check_read, accounts=accounts, total=total, allow_negative=self._allow_negative
        )
        errors = [error for error in map(check_read, reads, balances) if error is not None]
        data: dict[str, Any] = {
            "read-count": len(reads),
            "error-count": len(errors),
            "total-amount": total,
            "errors": _summarize_errors(errors),
        }
        if self._total is None and first:
            data["assumed"] = [
                f"the total is {total:,}, as in the first read (set it explicitly with "
                f"bank:{total})"
            ]
        if not errors:
            return KeyResult(data, unknown_reason=None if first else NO_READS)
        data["first-error"] = _serialize_error(errors[0])
        by_type = group_by(errors, lambda error: error.type)
        violations = [_explain_first_error(same, total, calls) for same in by_type.values()]
        return KeyResult.from_violations(data, violations)


def read_balances_by_name(reads: Sequence[Call]) -> list[dict[str, int | None]]:
    """Return each read's balances by account name, which is a string as in JSON."""
    balances = [parse_balances(read.result, read.last_op.index) for read in reads]
    if set(map(type, chain.from_iterable(balances))) in ({int}, {str}):
        return [{str(account): balance for account, balance in row.items()} for row in balances]
    require_distinct_names(
        (account, read) for read, row in zip(reads, balances, strict=True) for account in row
    )
    return [
        {format_key_name(account): balance for account, balance in row.items()} for row in balances
    ]


def parse_balances(result: Any, index: int = -1) -> dict[Any, int | None]:
    """Return a read's balances by account.

    Raises:
        MalformedHistoryError: If the result is not a collection of integer balances.
    """
    value = result
    if value is None:
        return {}
    if isinstance(value, (list, tuple)):
        value = _rows_to_balances(value)
    if not isinstance(value, dict) or not {int, type(None)}.issuperset(map(type, value.values())):
        message = (
            f"a read must return integer balances by account, not {formatting.format_value(result)}"
        )
        raise MalformedHistoryError(message, index)
    if len(value) < len(result):
        raise MalformedHistoryError("a read must list each account only once", index)
    return value


def _rows_to_balances(rows: Sequence[Any]) -> Any:
    """Convert a list of balances, or of `(account, balance)` rows, to a dictionary.

    >>> _rows_to_balances([5, 7]), _rows_to_balances([["a", 5], {"id": "b", "balance": 7}])
    ({0: 5, 1: 7}, {'a': 5, 'b': 7})
    """
    pairs = [_list_row_fields(row) if isinstance(row, dict) else row for row in rows]
    if not all(isinstance(pair, (list, tuple)) and len(pair) == 2 for pair in pairs):
        return dict(enumerate(rows))
    return {value_key(account): balance for account, balance in pairs}


def _list_row_fields(row: dict[Any, Any]) -> list[Any]:
    """Return the values of a row, with the field `balance` last."""
    return [row[name] for name in sorted(row, key=lambda name: name == "balance")]


def _check_read(
    read: Call,
    balances: dict[str, int | None],
    *,
    accounts: set[str],
    total: int,
    allow_negative: bool,
) -> BadBankRead | None:
    """Return what is wrong with a read of all account balances, or None if it is valid.

    As in Jepsen, the checks run in this order: unknown account, null balance, wrong total, negative
    balance.
    """
    unknown = [account for account in balances if account not in accounts]
    if unknown and accounts:
        description = f"accounts that do not exist: {', '.join(unknown)}"
        return BadBankRead(UNKNOWN_ACCOUNT, unknown, len(unknown), read, description)
    non_null = {account: balance for account, balance in balances.items() if balance is not None}
    if len(non_null) < len(balances) and accounts:
        nulls = {account: None for account in balances if account not in non_null}
        return BadBankRead(
            NULL_BALANCE, nulls, len(nulls), read, f"no balance for account {', '.join(nulls)}"
        )
    actual_total = sum(non_null.values())
    if actual_total != total:
        return BadBankRead(
            WRONG_TOTAL,
            actual_total,
            abs(actual_total - total),
            read,
            f"a total of {actual_total}, not {total}",
        )
    negatives = [balance for balance in non_null.values() if balance < 0]
    if negatives and not allow_negative:
        return BadBankRead(
            NEGATIVE_BALANCE,
            negatives,
            -sum(negatives),
            read,
            f"a negative balance: {min(negatives)}",
        )
    return None


def _summarize_errors(errors: Sequence[BadBankRead]) -> dict[str, Any]:
    """Map each type of bad read to its count and its first, worst and last examples."""
    report: dict[str, Any] = {}
    for name, group in group_by(errors, lambda error: error.type).items():
        worst = max(group, key=lambda error: error.severity)
        examples = {"first": group[0], "worst": worst, "last": group[-1]}
        if name == WRONG_TOTAL:
            examples["lowest"] = min(group, key=lambda error: error.detail)
            examples["highest"] = max(group, key=lambda error: error.detail)
        report[name] = {"count": len(group)} | {
            key: _serialize_error(error) for key, error in examples.items()
        }
    return report


def _serialize_error(error: BadBankRead) -> dict[str, Any]:
    """Convert an invalid read of the account balances to a JSON-compatible dictionary."""
    return {
        "type": error.type,
        ERROR_LABELS[error.type][1]: error.detail,
        "op": serialize_op(error.read.last_op),
    }


def _explain_first_error(
    errors: Sequence[BadBankRead], total: int, calls: Sequence[Call]
) -> Violation:
    """Build the violation for the first bad read of the account balances.

    If its sum differs from the expected `total`, the violation lists the transfers in `calls` of
    which the read may have seen only one side.
    """
    error = errors[0]
    more = len(errors) - 1
    read = error.read
    suspects = _find_suspect_transfers(error, total, calls) if error.type == WRONG_TOTAL else []
    message = f"{format_process(read)} read {error.description}"
    if suspects:
        names = ", ".join(
            f"{format_process(txn)}'s {formatting.format_value(txn.invoke.value)}"
            for txn in suspects
        )
        message += f"; the read may have seen only one side of a transfer: {names}"
    if more:
        message += f" (and {pluralize(more, 'more read')})"

    label, detail_field = ERROR_LABELS[error.type]
    rule = ERROR_CODES[error.type].rule.reword(
        label=label, headline=f"a read of the accounts found {error.description}"
    )
    fields = {detail_field: error.detail, "expected_total": total, "count": len(errors)}
    premise = _PREMISES[error.type].format(total=total)
    notes = [f"{premise} But {name_calls(read, *suspects)[0]} found {error.description}."]
    if suspects:
        notes.append(
            "The proof needs no transfer. Those that are drawn are the latest whose amount equals "
            "the difference: the read may have seen only one side of one of them."
        )
    return Violation(rule, message, read, suspects, notes=notes, fields=fields)


def _find_suspect_transfers(error: BadBankRead, total: int, calls: Sequence[Call]) -> list[Call]:
    """Return the latest transfers that could explain a read's wrong total.

    These started before the read returned, and their amount equals the difference from `total`.
    """
    amount = abs(error.detail - total)
    end = error.read.end_time
    return [
        call
        for call in reversed(calls)
        if call.invoke.f == "transfer"
        and call.invoke.time <= end
        and not call.is_failed
        and isinstance(call.invoke.value, dict)
        and call.invoke.value.get("amount") == amount
    ][:MAX_SUSPECT_TRANSFERS]
