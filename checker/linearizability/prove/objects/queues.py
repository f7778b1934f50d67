"""Queues, stacks and priority queues: duplicated, reordered or lost values."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import product

from msgspec.structs import replace

from weaklink.checker.linearizability.decide.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.decide.monitors.collections import (
    TAKEN_TWICE,
    CollectionViolation,
)
from weaklink.checker.linearizability.decide.monitors.element_intervals import NOT_EMPTY
from weaklink.checker.linearizability.encode.operations import Operation, select_ops
from weaklink.checker.linearizability.prove.cells import (
    ANY_CELL,
    CellObservation,
    CellWrite,
    ElementCells,
)
from weaklink.checker.linearizability.prove.explanation import Explanation, build_explanation
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import describe_op
from weaklink.checker.linearizability.prove.objects.kind import ObjectKind
from weaklink.checker.models.base import UNKNOWN
from weaklink.checker.models.collections import (
    CollectionModel,
    FifoQueueModel,
    PriorityQueueModel,
    priority_key,
)
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import REMOVAL_OPS, format_value
from weaklink.harness.history.history import History
from weaklink.harness.history.values import value_key, values_equal

COLLECTION_NOUNS = {"fifo-queue": "queue", "priority-queue": "queue", "stack": "stack"}
PAST_PARTICIPLES = {"enqueue": "enqueued", "push": "pushed", "insert": "inserted"}
MAX_PERIODS = 6  # In the argument that a collection was never empty.


class QueueCells(ElementCells):
    """The cells of a queue, stack or priority queue.

    Taking an element shows that each element that would have been taken first was absent.
    """

    model: CollectionModel

    def list_writes(self, op: Operation) -> Iterator[CellWrite]:
        """Yield the element that an operation puts or takes. A copy of it may remain."""
        if op.f == self.model.put_op:
            yield CellWrite(value_key(op.value), True)
        elif op.result is UNKNOWN:
            yield CellWrite(ANY_CELL, False, is_sure=False)
        elif op.result is not None:
            yield CellWrite(value_key(op.result), False, is_sure=self._is_unique(op.result))

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield the element that an operation took, and those that it would have taken first."""
        if op.f == self.model.put_op or op.result is UNKNOWN:
            return
        taken = value_key(op.result)
        if taken is not None:
            yield self._observe(op, taken, True, f"took {format_value(taken)}")
        for element, put in self._puts.items():
            if element == taken:
                continue
            name = format_value(element)
            if taken is None:
                text = f"found the {self.model.state_noun} empty"
                yield self._observe(op, element, False, text)
                continue
            text = f"took {format_value(taken)} and not {name}"
            if type(self.model) is PriorityQueueModel:
                if priority_key(put.value) < priority_key(op.result):
                    yield self._observe(op, element, False, f"{text}, which has priority")
            elif taken in self._puts and self._is_unique(taken) and self._is_unique(element):
                if type(self.model) is FifoQueueModel:
                    yield self._observe(op, element, False, text, (put, self._puts[taken]))
                else:
                    text += ", which was pushed later"
                    yield self._observe(op, element, False, text, (self._puts[taken], put))

    @cached_property
    def _puts(self) -> dict[Hashable, Operation]:
        """A put of each element that a suspect put or took."""
        put_op = self.model.put_op
        elements = {value_key(op.value if op.f == put_op else op.result) for op in self.suspects}
        puts = select_ops(self.ops, lambda f, value: f == put_op and value_key(value) in elements)
        return {value_key(op.value): op for op in puts}


def format_headline(explanation: Explanation) -> str | None:
    """Summarize a queue or stack violation in one line, or return None if no wording fits."""
    noun = COLLECTION_NOUNS[explanation.violation.model_name]
    ops = explanation.violation.ops
    culprit = explanation.culprit
    if culprit.f not in formatting.REMOVAL_OPS or culprit.result is UNKNOWN:
        return None
    if culprit.result is None or explanation.kind == NOT_EMPTY:
        return f"the {noun} said that it was empty when it was not"
    value = formatting.format_value(culprit.result)
    puts = [op for op in ops if op.f not in formatting.REMOVAL_OPS and op.call < culprit.ret]
    put_count = sum(values_equal(op.value, culprit.result) for op in puts)
    takes = [op for op in ops if op.f in formatting.REMOVAL_OPS and op.ret <= culprit.ret]
    if not put_count and explanation.origin_id is not None:
        return f"the {noun} delivered {value}, though the attempt to put it in had failed"
    if not put_count:
        return f"the {noun} delivered {value}, which was never put in"
    if sum(values_equal(op.result, culprit.result) for op in takes) > put_count:
        return f"the {noun} delivered {value} {'twice' if put_count == 1 else 'too often'}"
    return f"the {noun} delivered {value} out of order"


def explain_contradiction(violation: KeyViolation, contradiction: Contradiction) -> Explanation:
    """Explain a contradiction that the monitor for a queue or a stack found."""
    history = violation.history
    last_op = violation.last_op
    named_ops = None
    if isinstance(contradiction, CollectionViolation):
        code = (
            FindingCode.FALSE_EMPTY
            if contradiction.kind == NOT_EMPTY
            else FindingCode.OUT_OF_ORDER_DELIVERY
        )
        culprit = _find_culprit(contradiction)
        mentioned = [contradiction.offending_op, *(pair.put for pair in contradiction.pairs)]
        sentence = _describe_disorder(history, contradiction)
        sentence += phrases.evidence_suffix(history, last_op, mentioned)
        if culprit:
            skipped = (pair.put for pair in contradiction.pairs if pair.put.value != culprit.result)
            named_ops = (culprit, last_op, *skipped)
    elif contradiction.kind == TAKEN_TWICE:
        code = FindingCode.DUPLICATE_DELIVERY
        culprit = None
        (second, first, put) = contradiction.ops
        sentence = phrases.format_conflict(
            history, second, first, f"it was {PAST_PARTICIPLES[put.f]} once"
        )
    else:
        code = (
            FindingCode.UNWRITTEN_VALUE if len(contradiction.ops) == 1 else FindingCode.FUTURE_VALUE
        )
        culprit = contradiction.ops[0]
        sentence = _describe_phantom(history, *contradiction.ops)
    explanation = build_explanation(
        violation, code, (*contradiction.ops, last_op), sentence, contradiction.kind
    )
    explanation = replace(explanation, named_ops=named_ops)
    return replace(explanation, culprit=culprit) if culprit and culprit.is_certain else explanation


def _find_culprit(contradiction: CollectionViolation) -> Operation | None:
    """Return the dequeue or pop to blame for a queue or stack violation.

    Returns None if several pops conflict, and no single pop can be blamed.
    """
    is_ambiguous = contradiction.pairs[0].put.f == "push" and len(contradiction.pairs) != 2
    return None if is_ambiguous and contradiction.kind != NOT_EMPTY else contradiction.offending_op


def _describe_phantom(history: History, take: Operation, put: Operation | None = None) -> str:
    """Describe a dequeue or pop (`take`) of a value that had not been inserted at the time."""
    if put is None:
        origin_text = phrases.format_unknown_origin(history, take.op_id, take.result, "put in")
        return f"{describe_op(history, take).full_text}, {origin_text}"
    return phrases.format_future_read(history, take, put)


def _describe_disorder(history: History, contradiction: CollectionViolation) -> str:
    """Describe a queue or stack removal that skipped values that had to be removed first."""
    culprit = _find_culprit(contradiction)
    pairs = contradiction.pairs
    values = [formatting.format_value(pair.put.value) for pair in pairs]
    f = pairs[0].put.f
    if culprit is None:
        return (
            "no order of the pushes and pops of "
            f"{join_with_conjunction(values, 'and')} is legal for a stack: at every "
            "moment one of them was present, so one must have been pushed first and popped last, "
            "but none can have been"
        ) + (
            ", whatever the pops without a response took"
            if contradiction.indeterminate_takes
            else ""
        )
    op_text = describe_op(history, culprit).full_text
    if contradiction.indeterminate_takes:
        return f"{op_text}, though {_describe_surplus(contradiction, culprit)}"
    if contradiction.kind == NOT_EMPTY:
        return f"{op_text}, though {_describe_contents(values)}"
    if f == "insert":
        return f"{op_text}, though {_describe_contents(values[1:])} and takes priority"
    relation = "pushed onto" if f == "push" else "enqueued before"
    return f"{op_text}, though {values[1]} had been {relation} it and was still there"


def _describe_surplus(contradiction: CollectionViolation, culprit: Operation) -> str:
    """Say that the takes without a response do not explain why `culprit` missed some values."""
    takes = contradiction.indeterminate_takes
    puts = (op for op in contradiction.ops if op.f not in formatting.REMOVAL_OPS)
    earlier = (op for op in puts if op.call < culprit.ret and op.value != culprit.result)
    values = [formatting.format_value(op.value) for op in earlier]
    listing = join_with_conjunction(values or ["other values"], "and")
    return (
        f"{listing} had to be removed first, which {pluralize(len(takes), takes[0].f)} "
        "without a response cannot explain"
    )


def _describe_contents(values: Sequence[str]) -> str:
    if len(values) == 1:
        return f"{values[0]} was present the whole time"
    return f"at every moment one of {join_with_conjunction(values, 'and')} was present"


def _argue(explanation: Explanation) -> Iterable[str]:
    if explanation.code == FindingCode.FALSE_EMPTY:
        return _argue_about_empty_result(explanation)
    return _argue_about_duplicate(explanation)


def _argue_about_duplicate(explanation: Explanation) -> Iterator[str]:
    """Argue about an element that was removed more often than it was put in."""
    culprit = explanation.culprit
    twins = explanation.find_same_result()
    if not twins or culprit.f not in REMOVAL_OPS or culprit.result is None:
        return
    puts = (op for op in explanation.violation.ops if op.f not in REMOVAL_OPS)
    count = sum(values_equal(op.value, culprit.result) for op in puts)
    if count <= len(twins):
        yield (
            f"{explanation.join_names(*twins, culprit)} each removed "
            f"{format_value(culprit.result)}. But only {pluralize(count, 'operation')} can have "
            "put it in, so the last of them cannot have found it."
        )


def _argue_about_empty_result(explanation: Explanation) -> list[str]:
    """Show that some element was present at each moment of a take that found nothing.

    Each sentence covers a period, until the call of a take that may have ended it.
    """
    culprit = explanation.culprit
    name = explanation.name(culprit)
    if culprit.f not in REMOVAL_OPS or culprit.result is not None:
        return []
    takes = [
        op for op in explanation.violation.ops if op.f in REMOVAL_OPS and op.result is not None
    ]
    takes.sort(key=lambda op: op.call)
    ends = [op for op in takes if culprit.call < op.call < culprit.ret]
    sentences: list[str] = []
    start = culprit
    while len(sentences) < MAX_PERIODS:
        for end in (None, *(op for op in reversed(ends) if op.call > start.call)):
            until = culprit.ret if end is None else end.call
            if reason := _describe_presence(explanation, takes, start.call, until):
                break
        else:
            return []
        end_text = f"{name} finished" if end is None else f"{_refer_to(explanation, end)} began"
        period = f"From when {_refer_to(explanation, start)} began until {end_text}"
        if start is culprit and end is None:
            period = f"While {name} ran"
        sentences.append(f"{period}: {reason}")
        if end is None:
            noun = COLLECTION_NOUNS[explanation.violation.model_name]
            return [
                *sentences,
                f"So the {noun} was never empty while {name} ran, but {name} found nothing.",
            ]
        start = end
    return []


def _refer_to(explanation: Explanation, take: Operation) -> str:
    if explanation.is_shown(take):
        return explanation.name(take)
    if take.result is UNKNOWN:
        return f"an unanswered {take.f}"
    return f"the {take.f} of {format_value(take.result)}"


def _describe_presence(
    explanation: Explanation, takes: Sequence[Operation], start: int, end: int
) -> str:
    """Say why an element was present between two ranks, or return "" if none need be."""
    all_puts = [op for op in explanation.violation.ops if op.f not in REMOVAL_OPS]
    put_counts = Counter(value_key(op.value) for op in all_puts)
    answered = [op for op in takes if op.result is not UNKNOWN]
    taken = {value_key(op.result) for op in answered if op.call < end}
    shown_ids = explanation.shown_ids
    puts = [
        op
        for op in all_puts
        if op.ret < start and op.op_id in shown_ids and value_key(op.value) not in taken
    ]
    unanswered = [op for op in takes if op.result is UNKNOWN and op.call < end]
    f = explanation.culprit.f
    if len(puts) > len(unanswered):
        values = join_with_conjunction([format_value(op.value) for op in puts], "and")
        reason = (
            f"{explanation.join_names(*puts)} had already put in {values}, which no answered {f} "
            "can have removed yet."
        )
        if unanswered:
            reason += (
                f" Only {pluralize(len(unanswered), f'unanswered {f}')} had begun, which can "
                f"have removed at most {len(unanswered):,} of these {len(puts):,} elements."
            )
        return reason
    for put, take in product(puts, answered):
        if values_equal(put.value, take.result) and put_counts[value_key(put.value)] == 1:
            return (
                f"{explanation.name(put)} had already put in {format_value(put.value)}. It was put "
                f"in only once, and stayed until {_refer_to(explanation, take)} removed it."
            )
    return ""


KINDS = (ObjectKind(tuple(COLLECTION_NOUNS), QueueCells, format_headline, _argue),)
