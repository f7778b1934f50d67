"""Bank: money is transferred between accounts, so every read of all of them has the same total.

Snapshot isolation promises it: a read never sees half of a transfer.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from msgspec import Struct

from weaklink.checker.base.op_queries import (
    MalformedHistoryError,
    group_by,
    ok_calls,
    sort_by_completion,
)
from weaklink.checker.base.violation import ConsistencyRule, Violation, format_process, make_edge
from weaklink.checker.workloads.independent import (
    NO_READS,
    IndependentChecker,
    KeyResult,
    serialize_op,
)
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History

UNKNOWN_ACCOUNT, NULL_BALANCE, WRONG_TOTAL, NEGATIVE_BALANCE = (
    "unexpected-key",
    "nil-balance",
    "wrong-total",
    "negative-value",
)
ERROR_LABELS = {  # the name of the rule, and the field in which Jepsen reports the detail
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
MAX_SUSPECT_TRANSFERS = 3  # transfers that may explain a difference


class BadBankRead(Struct, frozen=True):
    """A read that cannot be right. `detail` is what Jepsen reports, `severity` how far off it is,
    and `description` what it found, in words."""

    type: str
    detail: Any
    severity: float
    read: Call
    description: str


class BankChecker(IndependentChecker):
    """The workload `bank`: `transfer` {from, to, amount}; `read`, answered {account: balance}.

    Invalid where a read shows an unknown account, a null, another total than `total`, or (unless
    `negative`) a negative balance. Transfers are not judged. What is not given is taken from the
    first read, as elle-cli does it. With no `accounts` at all any account may be there, and an
    account without a balance has 0: somebody's bank may make them when they are first paid in.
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
            raise ValueError(f"the total is a whole number, not {total!r}")
        self._total = total
        self._accounts = None if accounts is None else set(map(str, accounts))
        self._allow_negative = negative

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """`data` counts reads and errors of each kind, with the first, the worst and the last."""
        reads = sort_by_completion(ok_calls(calls, "read"))
        balances = [_parse_balances(read) for read in reads]
        first = next(filter(None, balances), {})
        total = self._total
        if total is None:
            total = sum(balance for balance in first.values() if balance is not None)
        accounts = set(first) if self._accounts is None else self._accounts
        check_read = partial(
            _check_read, accounts=accounts, total=total, allow_negative=self._allow_negative
        )
        errors = [e for e in map(check_read, reads, balances) if e is not None]
        data: dict[str, Any] = {
            "read-count": len(reads),
            "error-count": len(errors),
            "total-amount": total,
            "errors": _summarize_errors(errors),
        }
        if self._total is None and first:
            data["assumed"] = [
                f"the total is {total:,}, as in the first read (bank:{total} says so)"
            ]
        if not errors:
            return KeyResult(data, unknown_reason=None if first else NO_READS)
        data["first-error"] = _serialize_error(errors[0])
        return KeyResult(data, _explain_first_error(errors, total, calls))


def _parse_balances(read: Call) -> dict[str, int | None]:
    """Balances by account; JSON has accounts as text. Raises Unfit where a read has none."""
    value = read.result
    if value is None:
        return {}
    if isinstance(value, (list, tuple)):
        value = _rows_to_balances(value)
    if not isinstance(value, dict) or not {int, type(None)}.issuperset(map(type, value.values())):
        message = (
            f"a read returns whole numbers by account, not {formatting.format_value(read.result)}"
        )
        raise MalformedHistoryError(message, read.last_op.index)
    return {str(account): balance for account, balance in value.items()}


def _rows_to_balances(rows: Sequence[Any]) -> Any:
    """Balances in the order of their accounts, or rows of an account and its balance, as a map.

    >>> _rows_to_balances([5, 7]), _rows_to_balances([["a", 5], {"id": "b", "balance": 7}])
    ({0: 5, 1: 7}, {'a': 5, 'b': 7})
    """
    pairs = [list(row.values()) if isinstance(row, dict) else row for row in rows]
    if not all(isinstance(pair, (list, tuple)) and len(pair) == 2 for pair in pairs):
        return dict(enumerate(rows))
    return {str(account): balance for account, balance in pairs}


def _check_read(
    read: Call,
    balances: dict[str, int | None],
    *,
    accounts: set[str],
    total: int,
    allow_negative: bool,
) -> BadBankRead | None:
    """What is wrong with a read: the first that fits, as in Jepsen."""
    unknown = [account for account in balances if account not in accounts]
    if unknown and accounts:
        description = f"accounts that do not exist: {', '.join(unknown)}"
        return BadBankRead(UNKNOWN_ACCOUNT, unknown, len(unknown), read, description)
    non_null = {account: balance for account, balance in balances.items() if balance is not None}
    if len(non_null) < len(balances) and accounts:
        nulls = {account: None for account in balances if account not in non_null}
        return BadBankRead(
            NULL_BALANCE, nulls, len(nulls), read, f"no balance of account {', '.join(nulls)}"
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
    report: dict[str, Any] = {}
    for name, group in group_by(errors, lambda error: error.type).items():
        worst = max(group, key=lambda error: error.severity)
        examples = {"first": group[0], "worst": worst, "last": group[-1]}
        if name == WRONG_TOTAL:
            examples["lowest"] = min(group, key=lambda error: error.detail)
            examples["highest"] = max(group, key=lambda error: error.detail)
        report[name] = {"count": len(group)} | {
            key: _serialize_error(e) for key, e in examples.items()
        }
    return report


def _serialize_error(error: BadBankRead) -> dict[str, Any]:
    return {
        "type": error.type,
        ERROR_LABELS[error.type][1]: error.detail,
        "op": serialize_op(error.read.last_op),
    }


def _explain_first_error(
    errors: Sequence[BadBankRead], total: int, calls: Sequence[Call]
) -> Violation:
    """The first error in words, with the transfers that it may have seen half of."""
    error, more = errors[0], len(errors) - 1
    read = error.read
    suspects = _find_suspect_transfers(error, total, calls) if error.type == WRONG_TOTAL else []
    message = f"{format_process(read)} read {error.description}"
    if suspects:
        names = ", ".join(
            f"{format_process(txn)}'s {formatting.format_value(txn.invoke.value)}"
            for txn in suspects
        )
        message += f"; it may have seen half of a transfer: {names}"
    if more:
        message += f" (and {formatting.pluralize(more, 'more read')})"
    edges = [make_edge(txn, read, "seen", "one account after the transfer") for txn in suspects]
    edges += [make_edge(read, txn, "unseen", "the other before it") for txn in suspects]
    rule = ConsistencyRule(
        ERROR_CODES[error.type],
        ERROR_LABELS[error.type][0],
        f"a read of the accounts found {error.description}",
    )
    fields = {
        ERROR_LABELS[error.type][1]: error.detail,
        "expected_total": total,
        "count": len(errors),
    }
    return Violation(rule, message, read, suspects, edges, fields=fields)


def _find_suspect_transfers(error: BadBankRead, total: int, calls: Sequence[Call]) -> list[Call]:
    """The last transfers before the end of a read whose amount is the difference."""
    amount, end = abs(error.detail - total), error.read.end_time
    return [
        call
        for call in reversed(calls)
        if call.invoke.f == "transfer"
        and call.invoke.time <= end
        and not call.is_failed
        and isinstance(call.invoke.value, dict)
        and call.invoke.value.get("amount") == amount
    ][:MAX_SUSPECT_TRANSFERS]
