"""Detect and describe the assumptions that are needed to check an imported history."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Set
from typing import Any

from msgspec import UNSET

from weaklink.harness.base.value_types import is_number
from weaklink.harness.history.failed_cas import CasFailures, classify_cas_failures
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, OK


def describe_assumptions(
    history: History,
    *,
    cas_mismatch: bool = False,
    informative_errors: Set[str | None] = frozenset(),
) -> list[str]:
    """Return a sentence for each assumption made in interpreting an imported history.

    `cas_mismatch` says whether a compare-and-set that failed for an unknown reason is taken to mean
    that the value differed. `informative_errors` are the errors that the model interprets.
    """
    assumptions = list(history.assumptions)
    if not history.is_timed:
        assumptions.append("the history has no times: using the order of the lines")
    elif not history.is_time_ordered:
        assumptions.append("the lines are not in time order: using the times")
    ties = _count_ties(history) if history.is_timed else 0
    if ties:
        subject = "an operation begins" if ties == 1 else f"{ties:,} operations begin"
        assumptions.append(
            f"{subject} at exactly the time at which an operation of another process ends: "
            "treating them as concurrent"
        )
    reused = _count_reused_processes(history)
    if reused:
        subject = "a process continues" if reused == 1 else f"{reused:,} processes continue"
        assumptions.append(
            f"{subject} after an indeterminate operation: treating that operation as still pending"
        )
    failures = classify_cas_failures(history, informative_errors)
    assumptions += _describe_cas_failures(failures, cas_mismatch)
    return assumptions


def _describe_cas_failures(failures: CasFailures, cas_mismatch: bool) -> Iterator[str]:
    """Say how the compare-and-sets that failed for an unknown reason are interpreted."""
    unchecked = "assumed to imply nothing about the value"
    if cas_mismatch:
        interpretation = "treated as a value mismatch (--failed-cas-means-mismatch)"
    else:
        interpretation = f"{unchecked} (use --failed-cas-means-mismatch to treat it as a mismatch)"
    if failures.without_error:
        subject = _format_cas_count(failures.without_error)
        yield f"{subject} failed without a reason: {interpretation}"
    if failures.unrecognized:
        if failures.is_ambiguous or not failures.candidates:
            interpretation = f"{unchecked} (record a mismatch as `precondition-failed`)"
        subject = _format_cas_count(sum(failures.unrecognized.values()))
        errors = failures.format_unrecognized()
        yield f"{subject} failed with an unrecognized error ({errors}): {interpretation}"


def _format_cas_count(count: int) -> str:
    return "a compare-and-set" if count == 1 else f"{count:,} compare-and-sets"


def _count_ties(history: History) -> int:
    """Count the invocations that have the same time as another process's ok or fail completion."""
    if history.columns is not None:
        return history.columns.count_ties()
    ops = history.ops
    partner = history.partner
    processes_by_end_time: dict[int, set[object]] = {}
    for i in history.invocation_indices:
        if partner[i] >= 0 and ops[partner[i]].type != INFO:
            processes_by_end_time.setdefault(ops[partner[i]].time, set()).add(ops[i].process)
    return sum(
        1
        for i in history.invocation_indices
        if processes_by_end_time.get(ops[i].time, set()) - {ops[i].process}
    )


def detect_echoed_increments(history: History, increment_ops: Collection[str]) -> bool | None:
    """Detect whether increments return their amount, as in Jepsen, or the new total.

    Returns:
        True if the operations in `increment_ops` return their amount. False if they do not, or if
            there are none. None if the results and the reads are consistent with both conventions.
    """
    columns = history.columns
    if not increment_ops or (
        columns is not None and not {*increment_ops, "txn"} & set(columns.f_names)
    ):
        return False

    reads: list[tuple[int, Any]] = []  # (invocation index, result)
    last_echo = 0  # The index of the last completion that repeats its amount.
    echoed: list[Any] = [0]  # The initial total, and then each repeated amount.
    indeterminate: list[Any] = []
    for i, type_, f, value, result in iter_single_key_ops(history, history.invocation_indices):
        if f not in increment_ops:
            if type_ == OK:
                reads.append((i, result))
        elif type_ == INFO or result is None:  # Consistent with both conventions.
            indeterminate.append(value)
        elif result != value:
            return False
        else:
            echoed.append(value)
            last_echo = history.partner[i]

    if len(echoed) == 1:
        return False
    numbers = [number for _, number in reads if is_number(number)]
    if len(echoed) == 2:  # With a single increment, any later read of another number decides.
        return (
            True if any(i > last_echo and (total or 0) != echoed[1] for i, total in reads) else None
        )
    if not indeterminate:
        return True if any(number not in echoed for number in numbers) else None
    lowest = min(echoed) + sum(value for value in indeterminate if is_number(value) and value < 0)
    highest = max(echoed) + sum(value for value in indeterminate if is_number(value) and value > 0)
    return True if any(not lowest <= number <= highest for number in numbers) else None


def iter_single_key_ops(
    history: History, invocations: Iterable[int]
) -> Iterator[tuple[int, str, str, Any, Any]]:
    """Split the operations at the given invocation indices into single-key operations.

    A transaction or a multi-key operation yields several. Failed operations are skipped.

    Yields:
        `(invocation index, completion type, f, argument, result)`.
    """
    ops = history.ops
    partner = history.partner
    for i in invocations:
        op = ops[i]
        completion = ops[partner[i]] if partner[i] >= 0 else None
        type_, result = (INFO, None) if completion is None else (completion.type, completion.value)
        if type_ == FAIL:
            continue
        if op.f == "txn" and op.value:
            returned = result if type_ == OK and result else [[None] * 3] * len(op.value)
            yield from (
                (i, type_, request[0], request[2], reply[2])
                for request, reply in zip(op.value, returned, strict=True)
            )
        elif op.key is UNSET and isinstance(keys := op.value or result, dict):
            arguments, returned = (
                side if isinstance(side, dict) else {} for side in (op.value, result)
            )
            yield from ((i, type_, op.f, arguments.get(key), returned.get(key)) for key in keys)
        else:
            yield i, type_, op.f, op.value, result


def _count_reused_processes(history: History) -> int:
    """Count the processes that invoke another operation after an info completion."""
    if history.columns is not None:
        return history.columns.count_reused_processes()
    ops = history.ops
    partner = history.partner
    crashed: set[object] = set()
    reused: set[object] = set()
    for i in history.invocation_indices:
        process = ops[i].process
        if process in crashed:
            reused.add(process)
        if partner[i] >= 0 and ops[partner[i]].type == INFO:
            crashed.add(process)
    return len(reused)
