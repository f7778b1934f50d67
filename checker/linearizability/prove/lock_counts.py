"""Explain a violation of a lock or semaphore by counting, if no cycle proves it.

Take a period that ends when the offending operation returns. The acquires that lie within it can
exceed the releases that overlap it by at most the number of permits, and vice versa.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    ViolationExplanation,
)
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext, describe_op
from weaklink.checker.models import lock
from weaklink.checker.models.base import Model
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.text import pluralize

_COUNTED_MODELS = (
    lock.MutexModel,
    lock.OwnerMutexModel,
    lock.ReentrantMutexModel,
    lock.FencedLockModel,
    lock.SemaphoreModel,
)


class _CountingRule(Struct, frozen=True):
    """A bound on how far one kind of operation can outnumber the other.

    Attributes:
        ops: The operations to count.
        f: The kind that must not be too frequent.
        deadline: The rank by which those must have returned.
        slack: The allowed surplus in any period, or None if only the whole history is bounded.
        actor: Who ran the operations, as the subject of a sentence.
    """

    ops: Sequence[Operation]
    f: str
    deadline: int
    slack: int | None
    actor: str


def explain_by_counting(context: HeadlineContext) -> ViolationExplanation | None:
    """Show the shortest period with too many acquires or releases, or return None."""
    model = context.model
    culprit = context.culprit
    if type(model) not in _COUNTED_MODELS or context.explanation.code == FindingCode.TOKEN_REUSED:
        return None
    for rule in _list_rules(model, context.ops, culprit):
        certain = [op for op in rule.ops if op.f == rule.f and op.ret <= rule.deadline]
        opposite = [op for op in rule.ops if op.f != rule.f and op.call < culprit.ret]
        for start, slack in _list_periods(rule, certain):
            inside = [op for op in certain if op.call >= start]
            overlapping = [op for op in opposite if op.ret > start]
            shown = {op.op_id: op for op in (*inside, *overlapping, culprit)}
            if len(shown) > MAX_LISTED_OPS:
                break
            counts = _count_permits(model, inside), _count_permits(model, overlapping)
            if counts[0] > counts[1] + slack:
                ops = sorted(shown.values(), key=lambda op: op.call)
                result_text = describe_op(context.history, culprit).full_text
                sentence = f"{result_text}, though {_describe_counts(model, rule, *counts)}"
                return replace(context.explanation.with_only(ops), sentence=sentence)
    return None


def _list_rules(
    model: Model, ops: Sequence[Operation], culprit: Operation
) -> Iterator[_CountingRule]:
    if not model.takes_process:
        permits = model.permits if isinstance(model, lock.SemaphoreModel) else 1
        yield _CountingRule(ops, culprit.f, culprit.ret, permits, "clients")
        return
    by_client = group_by(ops, lambda op: lock.get_client(op.value, op.result))
    own_ops = by_client.pop(lock.get_client(culprit.value, culprit.result))
    is_reentrant = type(model) is lock.ReentrantMutexModel
    if culprit.f == "release":
        slack = None if is_reentrant else 1
        yield _CountingRule(own_ops, "release", culprit.ret, slack, "its client")
    elif is_reentrant:
        for other_ops in by_client.values():
            yield _CountingRule(other_ops, "acquire", culprit.call, 0, "another client")
    else:
        yield _CountingRule(ops, "acquire", culprit.ret, 1, "clients")


def _list_periods(rule: _CountingRule, certain: Sequence[Operation]) -> Iterator[tuple[int, int]]:
    """Yield the start of each period and its allowed surplus, the shortest period first."""
    if rule.slack is not None:
        for op in reversed(certain):
            yield op.call, rule.slack
    if rule.f == "release":
        yield -1, 0  # Nothing is held at first.


def _count_permits(model: Model, ops: Sequence[Operation]) -> int:
    if isinstance(model, lock.SemaphoreModel):
        return sum(op.value or 1 for op in ops)
    return len(ops)


def _describe_counts(model: Model, rule: _CountingRule, certain: int, opposite: int) -> str:
    verb, opposite_verb = "acquired", "released"
    if rule.f == "release":
        verb, opposite_verb = opposite_verb, verb
    if isinstance(model, lock.SemaphoreModel):
        return (
            f"in the period shown {rule.actor} {verb} {pluralize(certain, 'permit')} and "
            f"{opposite_verb} at most {opposite}, and there are only {model.permits}"
        )
    return (
        f"in the period shown {rule.actor} {verb} the lock {pluralize(certain, 'time')}, and "
        f"{opposite_verb} it at most {pluralize(opposite, 'time')}"
    )
