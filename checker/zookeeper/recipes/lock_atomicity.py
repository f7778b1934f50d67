"""Check that the holder of a lock never sees half of an update."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.checker.base.op_queries import (
    as_int,
    filter_calls,
    invocation_order,
    ok_calls,
    result_int_field,
    result_list,
)
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import (
    Violation,
    format_process,
    result_from_violations,
    total_suffix,
)
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper.recipes.tenures import parse_tenures
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import values_equal


class LockAtomicityChecker:
    """Checks that every successful read under the lock finds the same value in all parts.

    A lock alone does not guarantee this, because a holder that crashes releases the lock with its
    update half done. The next holder must detect and repair the partial update.
    """

    name = "atomicity"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that every read under the lock found the same value in all znodes.

        The verdict is unknown if no read saw a write. The result's `data` counts the reads, those
        with mixed values (`torn`), and the znodes that were repaired.
        """
        reads = [
            (tenure.acquire, call)
            for tenure in parse_tenures(history)
            for call in tenure.reads
            if result_list(call)
        ]
        reads.sort(key=lambda pair: pair[1].invoke.time)
        torn = [
            (acquire, read)
            for acquire, read in reads
            if any(value != read.result[0] for value in read.result)
        ]
        repaired = sum(as_int(call.result) or 0 for call in ok_calls(history.calls, "repair"))
        data = {"reads": len(reads), "torn": len(torn), "repaired": repaired}
        if torn:
            first = _explain_partial_update(history, *torn[0])
            cause = first.full_message + total_suffix(len(torn), "in all")
            return result_from_violations(history, [first], data, cause=cause)
        if all(value is None for _, read in reads for value in read.result):
            message = "no client read what was written under the lock"
            return CheckResult.unknown(
                FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message, operation="read"), data
            )
        return CheckResult(Verdict.VALID, None, data)


def _explain_partial_update(history: History, acquire: Call, read: Call) -> Violation:
    """Build the violation for a lock holder that saw a partial update.

    The lock protects several znodes that must all have the same value. `read` is the call that
    found different values in them, and `acquire` is the call by which the reader took the lock.
    """
    values = read.result
    token = format_zxid(result_int_field(acquire, "token"))
    writes = filter_calls(history.calls, "write")
    writers = [
        call
        for call in writes
        if values_equal(call.invoke.key, read.invoke.key) and call.invoke.value in values
    ]
    seen = formatting.format_value(values)
    message = f"{format_process(read)}, which held the lock with token {token}, read {seen}"
    if interrupted := next((call for call in writers if not call.is_ok), None):
        message += (
            f": {format_process(interrupted)} crashed after it had written "
            f"{interrupted.invoke.value} to {values.count(interrupted.invoke.value)} of "
            f"{len(values)} znodes, and no client repaired the partial update"
        )
    rule = FindingCode.PARTIAL_UPDATE_VISIBLE.rule
    return _prove_partial_update(read, writers).build(rule, message).with_rule_name


def _prove_partial_update(read: Call, writers: Sequence[Call]) -> ProofBuilder:
    """Prove that `read` saw only a part of the last of `writers`, which wrote its values."""
    if not writers:
        return _prove_unequal_parts(read, writers)
    newer = max(writers, key=invocation_order)
    new_value = newer.invoke.value
    older = next(
        (
            call
            for call in writers
            if call.is_ok and call.end_time < newer.invoke.time and call.invoke.value != new_value
        ),
        None,
    )
    if None in read.result:
        proof = ProofBuilder(read, newer)
        label = f"{proof.name(read)} found another znode still empty."
        evidence = []
    elif older:
        proof = ProofBuilder(read, newer, older)
        label = (
            f"In another znode, {proof.name(read)} still found {older.invoke.value} from "
            f"{proof.name(older)}, which finished before {proof.name(newer)} began."
        )
        evidence = [older]
    else:
        return _prove_unequal_parts(read, writers)
    proof.add_edge(
        newer,
        read,
        "wr",
        f"{proof.name(newer)} must write {new_value} to all znodes, and {proof.name(read)} found "
        f"{new_value} in one.",
    )
    proof.add_edge(read, newer, "rw", label, evidence)
    return proof


def _prove_unequal_parts(read: Call, writers: Sequence[Call]) -> ProofBuilder:
    """Prove that `read` saw a partial update, without telling which of `writers` came last."""
    proof = ProofBuilder(read, *writers)
    proof.notes.append(
        "Each write gives all znodes the same value. So after any order of whole writes, "
        f"{proof.name(read)} must find one value in all of them. It found different values."
    )
    return proof
