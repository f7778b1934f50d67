"""Prove a violation of a lock or semaphore by counting, if no cycle proves it.

Take a period that ends when the offending operation returns. The acquires that lie within it can
exceed the releases that overlap it by at most the number of permits, and vice versa.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import MAX_LISTED_OPS
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.messages import generic
from weaklink.checker.linearizability.prove.messages.notes import PROOF_ONLY_NOTE
from weaklink.checker.linearizability.prove.messages.phrases import describe_op
from weaklink.checker.linearizability.prove.possible_states import list_possible_states
from weaklink.checker.linearizability.prove.story import is_valid_without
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


class _Surplus(Struct, frozen=True):
    """A period that breaks a rule.

    Attributes:
        rule: The rule.
        ops: The operations that were counted, and the offending one, sorted by call.
        certain: The number of permits that the rule's operations certainly moved.
        opposite: The most that the opposite operations can have moved.
    """

    rule: _CountingRule
    ops: list[Operation]
    certain: int
    opposite: int


def prove_by_count(claim: Explanation) -> Explanation | None:
    """Show the shortest period with too many acquires or releases, or return None."""
    violation = claim.violation
    model = violation.model
    culprit = claim.culprit
    if type(model) not in _COUNTED_MODELS or claim.code == FindingCode.TOKEN_REUSED:
        return None
    rules = _list_rules(model, violation.ops, culprit)
    surpluses = filter(None, (_find_surplus(model, rule, culprit) for rule in rules))
    surplus = min(surpluses, key=lambda found: len(found.ops) > MAX_LISTED_OPS, default=None)
    if surplus is None:
        return None

    others = [op for op in surplus.ops if op.op_id != culprit.op_id]
    shown = sorted([*others[1 - MAX_LISTED_OPS :], culprit], key=lambda op: op.call)
    result_text = describe_op(violation.history, culprit).full_text
    proof = replace(
        claim.with_only(shown),
        sentence=f"{result_text}, though {_describe_counts(model, surplus)}",
        omitted_count=len(surplus.ops) - len(shown),
    )
    notes = generic.argue_from_states(proof, list_possible_states(violation, shown))
    if not is_valid_without(model, shown, culprit):
        notes += (PROOF_ONLY_NOTE,)
    return replace(proof, notes=notes)


def _find_surplus(model: Model, rule: _CountingRule, culprit: Operation) -> _Surplus | None:
    """Extend a period backward from the offending return, until it breaks the rule."""
    certain = [op for op in rule.ops if op.f == rule.f and op.ret <= rule.deadline]
    opposite = [op for op in rule.ops if op.f != rule.f and op.call < culprit.ret]
    opposite.sort(key=lambda op: op.ret)
    counted = {culprit.op_id: culprit}
    certain_count = 0
    opposite_count = 0
    for start, slack in list(_list_periods(rule, certain)):
        while certain and certain[-1].call >= start:
            op = certain.pop()
            counted[op.op_id] = op
            certain_count += _count_permits(model, op)
        while opposite and opposite[-1].ret > start:
            op = opposite.pop()
            counted[op.op_id] = op
            opposite_count += _count_permits(model, op)
        if certain_count > opposite_count + slack:
            ops = sorted(counted.values(), key=lambda op: op.call)
            return _Surplus(rule, ops, certain_count, opposite_count)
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


def _count_permits(model: Model, op: Operation) -> int:
    return (op.value or 1) if isinstance(model, lock.SemaphoreModel) else 1


def _describe_counts(model: Model, surplus: _Surplus) -> str:
    rule = surplus.rule
    certain = surplus.certain
    opposite = surplus.opposite
    period = "in the period shown"
    if len(surplus.ops) > MAX_LISTED_OPS:
        period = f"in a period with {len(surplus.ops):,} operations"
    verb, opposite_verb = "acquired", "released"
    if rule.f == "release":
        verb, opposite_verb = opposite_verb, verb
    if isinstance(model, lock.SemaphoreModel):
        return (
            f"{period} {rule.actor} {verb} {pluralize(certain, 'permit')} and "
            f"{opposite_verb} at most {opposite}, and there are only {model.permits}"
        )
    return (
        f"{period} {rule.actor} {verb} the lock {pluralize(certain, 'time')}, and "
        f"{opposite_verb} it at most {pluralize(opposite, 'time')}"
    )
