"""What was assumed about a history that does not say all that a verdict needs, in sentences."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Any

from msgspec import UNSET

from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, OK


def notes(history: History, *, cas_mismatch: bool = False) -> list[str]:
    """What was assumed when the history was read, a sentence each; none for a history of our own.
    `cas_mismatch` is that of Linearizable."""
    sentences = list(history.taken)
    if not history.timed:
        sentences.append("it has no times: what stands first in the file came first")
    elif not history.in_order:
        sentences.append("its lines are not in the order of their times: the times count")
    ties = _ties(history) if history.timed else 0
    if ties:
        subject = "an operation begins" if ties == 1 else f"{ties:,} operations begin"
        sentences.append(
            f"{subject} at the very time at which another process's ends: they count as concurrent"
        )
    gone_on = _gone_on(history)
    if gone_on:
        subject = "a process goes" if gone_on == 1 else f"{gone_on:,} processes go"
        sentences.append(f"{subject} on after an operation without an answer: that one stays open")
    silent = _silent(history)
    if silent:
        subject = "a compare-and-set" if silent == 1 else f"{silent:,} compare-and-sets"
        taken = (
            "taken as a mismatch (--cas-mismatch)"
            if cas_mismatch
            else "taken to say nothing about the value (--cas-mismatch takes it as a mismatch)"
        )
        sentences.append(f"{subject} failed without a reason: {taken}")
    return sentences


def _ties(history: History) -> int:
    """The operations that are called at a time at which one of another process returns."""
    if history.columns is not None:
        return history.columns.ties()
    ops, partner = history.ops, history.partner
    ends: dict[int, set[object]] = {}
    for i in history.invoked:
        if partner[i] >= 0 and ops[partner[i]].type != INFO:
            ends.setdefault(ops[partner[i]].time, set()).add(ops[i].process)
    return sum(1 for i in history.invoked if ends.get(ops[i].time, set()) - {ops[i].process})


def repeats_amounts(history: History, amounts: Collection[str]) -> bool | None:
    """Whether operations of these names, which add, are answered with the amount that was added, as
    Jepsen's are, and not with the new number. None where nothing tells: all may be both, as in 1
    and 1, and nobody read a number that only one of them can come to."""
    columns = history.columns
    if not amounts or (columns is not None and not {*amounts, "txn"} & {*columns.fs}):
        return False
    seen: list[tuple[int, Any]] = []  # with the line of the call
    ended = 0  # the line of the last answer that repeats its amount
    answers: list[Any] = [0]
    unsure: list[Any] = []
    for i, type_, f, value, answer in parts(history, history.invoked):
        if f not in amounts:
            seen += [(i, answer)] if type_ == OK else []
        elif type_ == INFO or answer is None:  # which says nothing either way
            unsure.append(value)
        elif answer != value:
            return False
        else:
            answers.append(value)
            ended = history.partner[i]
    if len(answers) == 1:
        return False
    numbers = [number for _, number in seen if _is_number(number)]
    if len(answers) == 2:  # one answer: no two can clash, so any later read of another number tells
        return True if any(i > ended and (n or 0) != answers[1] for i, n in seen) else None
    if not unsure:
        return True if any(number not in answers for number in numbers) else None
    least = min(answers) + sum(value for value in unsure if _is_number(value) and value < 0)
    most = max(answers) + sum(value for value in unsure if _is_number(value) and value > 0)
    return True if any(not least <= number <= most for number in numbers) else None


def parts(history: History, calls: Iterable[int]) -> Iterator[tuple[int, str, str, Any, Any]]:
    """What the operations called on these lines did to one key each: that line, the outcome, f,
    value and answer. A transaction, or a map of keys, has several such parts."""
    ops, partner = history.ops, history.partner
    for i in calls:
        op = ops[i]
        done = ops[partner[i]] if partner[i] >= 0 else None
        type_, answer = (INFO, None) if done is None else (done.type, done.value)
        if type_ == FAIL:
            continue
        if op.f == "txn" and op.value:
            told = answer if type_ == OK and answer else [[None] * 3] * len(op.value)
            yield from ((i, type_, a[0], a[2], b[2]) for a, b in zip(op.value, told, strict=True))
        elif op.key is UNSET and isinstance(keys := op.value or answer, dict):
            asked, told = (each if isinstance(each, dict) else {} for each in (op.value, answer))
            yield from ((i, type_, op.f, asked.get(key), told.get(key)) for key in keys)
        else:
            yield i, type_, op.f, op.value, answer


def _is_number(value: Any) -> bool:
    return isinstance(value, (int, float)) and not isinstance(value, bool)


def _silent(history: History) -> int:
    """The compare-and-sets that failed and do not say why."""
    if history.columns is not None:
        return history.columns.silent()
    ops, partner = history.ops, history.partner
    ends = (ops[partner[i]] for i in history.invoked if partner[i] >= 0)
    return sum(
        1
        for op in ends
        if op.type == FAIL and op.f == "cas" and op.error in (UNSET, None) and op.observed is UNSET
    )


def _gone_on(history: History) -> int:
    """The processes that invoke again after an answer of info."""
    if history.columns is not None:
        return history.columns.gone_on()
    ops, partner = history.ops, history.partner
    lost: set[object] = set()
    gone_on: set[object] = set()
    for i in history.invoked:
        process = ops[i].process
        if process in lost:
            gone_on.add(process)
        if partner[i] >= 0 and ops[partner[i]].type == INFO:
            lost.add(process)
    return len(gone_on)
