"""The checker `transfers`: an acknowledged transfer stays visible, and takes effect once."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from weaklink.checker.base.op_queries import (
    MalformedHistoryError,
    filter_calls,
    ok_calls,
    sort_by_completion,
)
from weaklink.checker.base.violation import Violation, format_process
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.properties.bank import read_balances_by_name
from weaklink.checker.properties.client_reads import find_replica_inspections
from weaklink.checker.properties.per_key_base import NO_READS, IndependentChecker, KeyResult
from weaklink.checker.properties.sum_changes import (
    Amount,
    UnexplainedChange,
    find_unexplained_change,
)
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import format_key_name

REMEDY = (
    "If the system may return old balances, or lose whole transfers, set `stale_reads: true` in "
    "the workload."
)


class TransfersChecker(IndependentChecker):
    """Checks that each balance changes between two reads as sum_changes.py requires.

    The operations are those of `BankChecker`. An account without a balance has 0. A read whose
    total differs from that of the first is left to that checker.
    """

    name = "transfers"
    operations = ("transfer", "read")

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Compare the reads of each account. The result's `data` has their `read-count`."""
        all_reads = sort_by_completion(ok_calls(calls, "read"))
        all_balances = read_balances_by_name(all_reads)
        total = _add_balances(next(filter(None, all_balances), {}))
        inspections = find_replica_inspections(history)
        reads = [
            (read, balances)
            for read, balances in zip(all_reads, all_balances, strict=True)
            if _add_balances(balances) == total and read.invoke.index not in inspections
        ]
        updates = _split_by_account(filter_calls(calls, "transfer"))
        changes = {}
        for account in sorted(set(updates).union(*all_balances)):
            values = [Amount(read, balances.get(account) or 0) for read, balances in reads]
            if change := find_unexplained_change(updates.get(account, ()), values):
                changes[account] = change

        data = {"read-count": len(reads)}
        if not changes:
            return KeyResult(data, unknown_reason=None if all_reads else NO_READS)
        account = min(changes, key=lambda account: changes[account].after.call.end_time)
        return KeyResult(data, _explain(account, changes[account]))


def _add_balances(balances: dict[str, int | None]) -> int:
    return sum(filter(None, balances.values()))


def _split_by_account(transfers: Sequence[Call]) -> dict[str, list[Amount]]:
    """Return what each transfer adds to each account."""
    updates = defaultdict[str, list[Amount]](list)
    for transfer in transfers:
        match transfer.invoke.value:
            case {"from": source, "to": target, "amount": int(amount)}:
                source = format_key_name(source)
                target = format_key_name(target)
            case other:
                message = (
                    "a transfer must have `from`, `to` and an integer `amount`, not "
                    f"{format_value(other)}"
                )
                raise MalformedHistoryError(message, transfer.invoke.index)
        if source != target:
            updates[source].append(Amount(transfer, -amount))
            updates[target].append(Amount(transfer, amount))
    return updates


def _explain(account: str, change: UnexplainedChange) -> Violation:
    before = change.before
    after = change.after
    expectation = change.describe_expectation("transfer")
    headline = (
        f"a transfer was lost, undone or repeated: account {account} read {after.value}, but "
        f"{expectation}"
    )
    message = (
        f"{format_process(after.call)} read {after.value} in account {account} after "
        f"{format_process(before.call)} had read {before.value}, but {expectation}"
    )
    fields = {"account": account, "value": after.value, "earlier_value": before.value}
    return Violation(
        FindingCode.BANK_UNEXPLAINED_BALANCE.rule.reword(headline=headline),
        message,
        after.call,
        change.shown_calls,
        notes=change.list_notes(f"account {account}", "transfer"),
        fields=fields | {"expected": change.expected},
        remedy=REMEDY,
    )
