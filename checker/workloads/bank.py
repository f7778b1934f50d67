"""Bank: money is transferred between accounts, so every read of all of them has the same total.

Snapshot isolation promises it: a read never sees half of a transfer.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from msgspec import Struct

from weaklink.checker.base.op_queries import Unfit, answered, by_end, grouped
from weaklink.checker.base.violation import Rule, Violation, edge, who
from weaklink.checker.workloads.independent import NO_READS, KeyByKey, OfKey, shown
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History

ACCOUNT, NULL, TOTAL, NEGATIVE = "unexpected-key", "nil-balance", "wrong-total", "negative-value"
KINDS = {  # the name of the rule, and the field in which Jepsen reports the detail
    ACCOUNT: ("unknown account", "unexpected"),
    NULL: ("account without a balance", "nils"),
    TOTAL: ("wrong total", "total"),
    NEGATIVE: ("negative balance", "negative"),
}
CODES = {
    ACCOUNT: Code.BANK_UNKNOWN_ACCOUNT,
    NULL: Code.BANK_MISSING_BALANCE,
    TOTAL: Code.BANK_WRONG_TOTAL,
    NEGATIVE: Code.BANK_NEGATIVE_BALANCE,
}
MOST_FITTING = 3  # transfers that may explain a difference


class Error(Struct, frozen=True):
    """A read that cannot be right. `detail` is what Jepsen reports, `badness` how far off it is,
    and `found` what it found, in words."""

    type: str
    detail: Any
    badness: float
    read: Call
    found: str


class Bank(KeyByKey):
    """The workload `bank`: `transfer` {from, to, amount}; `read`, answered {account: balance}.

    Invalid where a read shows an unknown account, a null, another total than `total`, or (unless
    `negative`) a negative balance. Transfers are not judged. What is not given is taken from the
    first read, as elle-cli does it. With no `accounts` at all any account may be there, and an
    account without a balance has 0: somebody's bank may make them when they are first paid in.
    """

    name = "bank"
    fs = ("transfer", "read")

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
        self._negative = negative

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` counts reads and errors of each kind, with the first, the worst and the last."""
        reads = by_end(answered(calls, "read"))
        balances = [_balances(read) for read in reads]
        first = next(filter(None, balances), {})
        total = self._total
        if total is None:
            total = sum(balance for balance in first.values() if balance is not None)
        accounts = set(first) if self._accounts is None else self._accounts
        look = partial(_error, accounts=accounts, total=total, negative=self._negative)
        errors = [e for e in map(look, reads, balances) if e is not None]
        data: dict[str, Any] = {
            "read-count": len(reads),
            "error-count": len(errors),
            "total-amount": total,
            "errors": _by_type(errors),
        }
        if self._total is None and first:
            data["assumed"] = [
                f"the total is {total:,}, as in the first read (bank:{total} says so)"
            ]
        if not errors:
            return OfKey(data, lacks=None if first else NO_READS)
        data["first-error"] = _shown(errors[0])
        return OfKey(data, _wrong(errors, total, calls))


def _balances(read: Call) -> dict[str, int | None]:
    """Balances by account; JSON has accounts as text. Raises Unfit where a read has none."""
    value = read.result
    if value is None:
        return {}
    if isinstance(value, (list, tuple)):
        value = _by_account(value)
    if not isinstance(value, dict) or not {int, type(None)}.issuperset(map(type, value.values())):
        why = f"a read returns whole numbers by account, not {formatting.value(read.result)}"
        raise Unfit(why, read.last.index)
    return {str(account): balance for account, balance in value.items()}


def _by_account(rows: Sequence[Any]) -> Any:
    """Balances in the order of their accounts, or rows of an account and its balance, as a map.

    >>> _by_account([5, 7]), _by_account([["a", 5], {"id": "b", "balance": 7}])
    ({0: 5, 1: 7}, {'a': 5, 'b': 7})
    """
    pairs = [list(row.values()) if isinstance(row, dict) else row for row in rows]
    if not all(isinstance(pair, (list, tuple)) and len(pair) == 2 for pair in pairs):
        return dict(enumerate(rows))
    return {str(account): balance for account, balance in pairs}


def _error(
    read: Call, balances: dict[str, int | None], *, accounts: set[str], total: int, negative: bool
) -> Error | None:
    """What is wrong with a read: the first that fits, as in Jepsen."""
    unknown = [account for account in balances if account not in accounts]
    if unknown and accounts:
        found = f"accounts that do not exist: {', '.join(unknown)}"
        return Error(ACCOUNT, unknown, len(unknown), read, found)
    known = {account: balance for account, balance in balances.items() if balance is not None}
    if len(known) < len(balances) and accounts:
        empty = {account: None for account in balances if account not in known}
        return Error(NULL, empty, len(empty), read, f"no balance of account {', '.join(empty)}")
    seen = sum(known.values())
    if seen != total:
        return Error(TOTAL, seen, abs(seen - total), read, f"a total of {seen}, not {total}")
    below = [balance for balance in known.values() if balance < 0]
    if below and not negative:
        return Error(NEGATIVE, below, -sum(below), read, f"a negative balance: {min(below)}")
    return None


def _by_type(errors: Sequence[Error]) -> dict[str, Any]:
    report: dict[str, Any] = {}
    for name, group in grouped(errors, lambda error: error.type).items():
        worst = max(group, key=lambda error: error.badness)
        picked = {"first": group[0], "worst": worst, "last": group[-1]}
        if name == TOTAL:
            picked["lowest"] = min(group, key=lambda error: error.detail)
            picked["highest"] = max(group, key=lambda error: error.detail)
        report[name] = {"count": len(group)} | {key: _shown(e) for key, e in picked.items()}
    return report


def _shown(error: Error) -> dict[str, Any]:
    return {"type": error.type, KINDS[error.type][1]: error.detail, "op": shown(error.read.last)}


def _wrong(errors: Sequence[Error], total: int, calls: Sequence[Call]) -> Violation:
    """The first error in words, with the transfers that it may have seen half of."""
    error, more = errors[0], len(errors) - 1
    read = error.read
    halves = _fitting(error, total, calls) if error.type == TOTAL else []
    text = f"{who(read)} read {error.found}"
    if halves:
        names = ", ".join(f"{who(half)}'s {formatting.value(half.invoke.value)}" for half in halves)
        text += f"; it may have seen half of a transfer: {names}"
    if more:
        text += f" (and {formatting.several(more, 'more read')})"
    edges = [edge(half, read, "seen", "one account after the transfer") for half in halves]
    edges += [edge(read, half, "unseen", "the other before it") for half in halves]
    rule = Rule(
        CODES[error.type], KINDS[error.type][0], f"a read of the accounts found {error.found}"
    )
    fields = {KINDS[error.type][1]: error.detail, "expected_total": total, "count": len(errors)}
    return Violation(rule, text, read, halves, edges, fields=fields)


def _fitting(error: Error, total: int, calls: Sequence[Call]) -> list[Call]:
    """The last transfers before the end of a read whose amount is the difference."""
    amount, end = abs(error.detail - total), error.read.end
    return [
        call
        for call in reversed(calls)
        if call.invoke.f == "transfer"
        and call.invoke.time <= end
        and not call.is_failed
        and isinstance(call.invoke.value, dict)
        and call.invoke.value.get("amount") == amount
    ][:MOST_FITTING]
