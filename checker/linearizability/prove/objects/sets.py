"""Sets and lists: elements that are missing, duplicated or were never added."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from functools import cached_property
from itertools import combinations, permutations
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.decide.monitors import append_only
from weaklink.checker.linearizability.decide.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.decide.monitors.sets import (
    DIVERGENT_READS,
    DUPLICATE,
    OUT_OF_ORDER,
    WRONG_MEMBERSHIP,
    explain_element_violation,
)
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove import verify
from weaklink.checker.linearizability.prove.cells import (
    CellObservation,
    CellWrite,
    ElementCells,
    ReportedOrder,
    escape_braces,
)
from weaklink.checker.linearizability.prove.counterexample import SHORT_HISTORY_OPS
from weaklink.checker.linearizability.prove.explanation import Explanation, build_explanation
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import describe_op
from weaklink.checker.linearizability.prove.objects.kind import ObjectKind
from weaklink.checker.models.base import READ_OPS, UNKNOWN
from weaklink.checker.models.collections import AppendListModel, element_keys
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.text import join_truncated
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import History
from weaklink.harness.history.values import value_key, values_equal

MAX_COMPARED_READS = 4


class SetCells(ElementCells):
    """The cells of a set or of an append-only list."""

    def list_writes(self, op: Operation) -> Iterator[CellWrite]:
        """Yield the element that an operation adds or removes."""
        if op.f in ("add", "append", "remove"):
            yield CellWrite(value_key(op.value), op.f != "remove")

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield whether a read or a lookup found each element."""
        if op.f == "contains" and op.result is not UNKNOWN:
            found = {value_key(op.value): op.result}
        elif (elements := _list_read_elements(op)) is not None:
            present = set(elements)
            found = {element: element in present for element in self._elements}
        else:
            return
        for element, is_present in found.items():
            text = f"{'found' if is_present else 'did not find'} {format_value(element)}"
            yield self._observe(op, element, is_present, text)

    def list_reported_orders(self, ops: Sequence[Operation]) -> Iterator[ReportedOrder]:
        """Yield the order of the appends whose elements a read of a list returned."""
        appends = {value_key(op.value): op for op in ops if op.f == "append"}
        for read in ops:
            elements = dict.fromkeys(_list_read_elements(read) or ())
            shown = [item for item in elements if item in appends and self._is_unique(item)]
            for first, second in combinations(shown, 2):
                order = escape_braces(f"{format_value(first)} before {format_value(second)}")
                reason = f"{{reader}} returned a list that has {order}"
                yield ReportedOrder(appends[first], appends[second], reason, read)

    @cached_property
    def _elements(self) -> list[Hashable]:
        """The suspects' elements, one in which each two reads differ, and one not yet added."""
        elements = [value_key(op.value) for op in self.suspects if op.f != "read"]
        reads = [read for op in self.suspects if (read := _list_read_elements(op)) is not None]
        for first, second in permutations(reads[:MAX_COMPARED_READS], 2):
            others = set(second)
            elements += [element for element in first if element not in others][:1]
            if type(self.model) is AppendListModel:
                elements += [a for a, b in zip(first, second, strict=False) if a != b][:1]
        if reads:
            adds = (op for op in self.ops if op.f in ("add", "append"))
            added = {value_key(op.value) for op in adds if op.call < self.suspects[0].ret}
            elements += [element for element in reads[0] if element not in added][:1]
        return list(dict.fromkeys(elements))


def _list_read_elements(op: Operation) -> list[Hashable] | None:
    if op.f == "read" and (op.result is None or type(op.result) in (tuple, frozenset)):
        return element_keys(op.result)
    return None


def format_headline(explanation: Explanation) -> str | None:
    """Summarize a violation of a grow-only set, list or string in one line.

    Returns None if no specific description fits.
    """
    ops = explanation.violation.ops
    culprit = explanation.culprit
    if any(op.f not in (*READ_OPS, "add", "append", "contains") for op in ops):
        return None  # Elements may have been removed.
    subject = explanation.serving_node() or "a read"
    adds = [op for op in ops if op.f in ("add", "append") and op.call < culprit.ret]
    acknowledged = [op.value for op in adds if op.ret < culprit.call]
    if culprit.f == "contains":
        return _describe_wrong_lookup(subject, culprit, adds)
    if culprit.f not in READ_OPS:
        return None

    if explanation.kind == DIVERGENT_READS:
        return "two reads contradict each other"
    result = culprit.result or ()
    if isinstance(result, str):
        return _describe_missing(
            subject,
            [text for text in acknowledged if isinstance(text, str) and text not in result],
            acknowledged,
        )
    if not isinstance(result, (tuple, frozenset)):
        return None

    seen = list(map(value_key, result))
    added = [value_key(op.value) for op in adds]
    seen_keys = set(seen)
    known_keys = set(added)
    if unexpected := [value for value in result if value_key(value) not in known_keys]:
        reason = (
            "was never added" if explanation.origin_id is None else "only a failed operation added"
        )
        return f"{subject} returned {formatting.format_value(unexpected[0])}, which {reason}"
    if len(seen_keys) < len(seen) and len(known_keys) == len(added):
        return f"{subject} returned an element twice, though it was added only once"
    if missing := [value for value in acknowledged if value_key(value) not in seen_keys]:
        return _describe_missing(subject, missing, acknowledged)
    reads = (op.result for op in explanation.ops if op.f in READ_OPS and op.ret < culprit.call)
    for earlier in (read for read in reads if isinstance(read, (tuple, frozenset))):
        if vanished := [value for value in earlier if value_key(value) not in seen_keys]:
            value = formatting.format_value(vanished[0])
            return f"{subject} did not return {value}, which an earlier read had seen"
    return None


def _describe_wrong_lookup(subject: str, lookup: Operation, adds: list[Operation]) -> str | None:
    value = formatting.format_value(lookup.value)
    added_keys = {value_key(op.value) for op in adds}
    if lookup.result is True and value_key(lookup.value) not in added_keys:
        return f"{subject} found {value}, which was never added"
    return None if lookup.result else f"{subject} did not find {value}, which had been added"


def _describe_missing(
    subject: str, missing: Sequence[Any], acknowledged: Sequence[Any]
) -> str | None:
    """State that `subject` did not return the `missing` elements, or return None if none are.

    `acknowledged` lists all elements whose addition had been acknowledged.
    """
    if len(missing) == 1:
        value = formatting.format_value(missing[0])
        return f"{subject} did not return {value}, which had been acknowledged"
    count = f"{len(missing):,} of {len(acknowledged):,} acknowledged elements"
    return f"{subject} did not return {count}" if missing else None


def explain_contradiction(violation: KeyViolation, contradiction: Contradiction) -> Explanation:
    """Explain a contradiction among a set's operations."""
    history = violation.history
    last_op = violation.last_op
    first = contradiction.ops[0]
    other = contradiction.ops[-1]
    failed_id = None
    if contradiction.kind == WRONG_MEMBERSHIP:
        code = FindingCode.ELEMENT_LOST
        sentence = _describe_lost(history, contradiction, last_op)
    elif contradiction.kind == OUT_OF_ORDER:
        code = FindingCode.REAL_TIME_CONFLICT
        sentence = _describe_late(history, first, other, last_op)
    elif contradiction.kind == DIVERGENT_READS:
        code = FindingCode.DIVERGENT_READS
        sentence = phrases.format_conflict(
            history, first, other, "neither is a subset of the other"
        )
    elif contradiction.kind == DUPLICATE:
        code = FindingCode.ELEMENT_DUPLICATED
        seen = element_keys(first.result)
        duplicate = next(element for i, element in enumerate(seen) if element in seen[:i])
        duplicate_text = formatting.format_value(duplicate)
        sentence = f"{describe_op(history, first).full_text}, with {duplicate_text} twice"
    else:
        sentence, failed_id = _describe_phantom(history, contradiction)
        if any(op.f == "add" for op in contradiction.ops):
            code = FindingCode.FUTURE_VALUE
        else:
            code = (
                FindingCode.UNWRITTEN_VALUE
                if failed_id is None
                else FindingCode.FAILED_WRITE_VISIBLE
            )
    explanation = build_explanation(
        violation, code, (*contradiction.ops, last_op), sentence, contradiction.kind
    )
    return replace(explanation, origin_id=failed_id)


def explain_projection(violation: KeyViolation) -> Explanation | None:
    """Explain a violation by the operations on one element, or else return None."""
    ops = violation.ops
    if violation.is_refuted:
        candidates = list(ops)
    elif len(ops) > SHORT_HISTORY_OPS:  # With a single read, this takes linear time.
        candidates = [op for op in ops if op.f != "read" or op.op_id == violation.last_op.op_id]
    else:
        return None
    if not (projected := explain_element_violation(candidates, violation.end_rank)):
        return None
    reads = {op.op_id: op for op in candidates if op.f == "read"}
    original = replace(projected, ops=tuple(reads.get(op.op_id, op) for op in projected.ops))
    verified = verify.is_nonlinearizable(violation.model, projected.ops)
    return replace(explain_contradiction(violation, original), verified=verified)


def _describe_phantom(history: History, contradiction: Contradiction) -> tuple[str, int | None]:
    """Describe an element that was observed before, or without, being added.

    Returns the sentence, and the ID of a failed add of the element or None.
    """
    readers = (op for op in contradiction.ops if op.f == "read" or op.result is True)
    reader = min((op for op in readers if op.f != "add"), key=lambda op: op.ret)
    op_text = describe_op(history, reader).full_text
    if add := next((op for op in contradiction.ops if op.f == "add"), None):
        return phrases.format_future_read(history, reader, add), None
    if reader.f != "read":
        origin_text = phrases.format_unknown_origin(history, reader.op_id, reader.value, "added")
        return f"{op_text}, {origin_text}", None
    calls = (
        call for _, call in phrases.other_calls_on_key(history, reader.op_id) if not call.is_failed
    )
    added = {value_key(call.invoke.value) for call in calls if call.invoke.f == "add"}
    unexpected = [element for element in reader.result if value_key(element) not in added]
    failed_id = None
    reason = ""
    if len(unexpected) == 1:
        failed_id, reason = phrases.find_failed_write(history, reader.op_id, unexpected[0])
    listing = join_truncated([formatting.format_value(element) for element in unexpected])
    hint = phrases.similar_value_hint(history, reader.op_id, unexpected[0])
    return f"{op_text}, with {listing}, {reason or 'which was never added'}{hint}", failed_id


def _describe_late(history: History, high: Operation, low: Operation, last_op: Operation) -> str:
    """Return a sentence about two set operations whose order contradicts real time.

    The responses require `low` to take effect before `high`. However, `high` returned before `low`
    was called. `last_op` is the operation whose response revealed the violation.
    """
    if low.op_id == last_op.op_id:
        return phrases.format_after(history, low, high)
    return (
        f"{describe_op(history, last_op).full_text} cannot be linearized: "
        f"{phrases.format_past_outcome(describe_op(history, high))} before "
        f"{describe_op(history, low)} was called, but the latter must be ordered first"
    )


def _describe_lost(history: History, contradiction: Contradiction, last_op: Operation) -> str:
    """Return a sentence about a response that contradicts a set's adds and removes.

    `last_op` is the operation with that response. `contradiction` holds the conflicting operations,
    which all concern the same element.
    """
    removes = [op for op in contradiction.ops if op.f == "remove"]
    phrase = describe_op(history, last_op)
    value_text = formatting.format_value(contradiction.value)
    if last_op.f == "contains" and last_op.result is False and not removes:
        return (
            f"{phrase.full_text}, though {value_text} had been added and no client had tried to "
            "remove it"
        )
    if last_op.f == "read":
        is_present = value_key(contradiction.value) in element_keys(last_op.result)
        return (
            f"{phrase.full_text}, {'with' if is_present else 'without'} {value_text}, which no "
            "order of the operations on that element allows"
        )
    ops_text = f"{len(contradiction.ops)} operations on {value_text}"
    return f"{phrase.full_text}, which no order of the {ops_text} allows"


def _argue(explanation: Explanation) -> Iterator[str]:
    if explanation.kind == DIVERGENT_READS:
        return _argue_about_divergent_sets(explanation)
    return _argue_about_elements(explanation)


def _argue_about_elements(explanation: Explanation) -> Iterator[str]:
    """Argue about a read with a duplicate, or two reads of a list that diverge."""
    read = explanation.culprit
    if read.f not in READ_OPS or type(read.result) is not tuple:
        return
    name = explanation.name(read)
    if explanation.code == FindingCode.ELEMENT_DUPLICATED:
        appends = Counter(
            value_key(op.value) for op in explanation.violation.ops if op.f == "append"
        )
        for element, count in Counter(map(value_key, read.result)).items():
            if count > 1 and appends[element] <= 1:
                value = format_value(element)
                reason = "A set holds each element only once"
                if appends[element]:
                    reason = f"Only one operation can have appended {value}"
                elif explanation.violation.model_name != "set":
                    continue
                yield (
                    f"{reason}, so a read may return {value} at most once. {name} returned "
                    f"it {count:,} times."
                )
                return
    if explanation.kind == append_only.DIVERGENT_READS:
        for other in (op for op in explanation.other_ops if op.f in READ_OPS):
            pairs = zip(other.result or (), read.result, strict=False)
            for position, (left, right) in enumerate(pairs, 1):
                if not values_equal(left, right):
                    yield (
                        "The list only grows at its end, so whichever read came second had to "
                        f"begin with the result of the first. But element number {position:,} "
                        f"is {format_value(left)} in {explanation.name(other)}, and "
                        f"{format_value(right)} in {name}."
                    )
                    return


def _argue_about_divergent_sets(explanation: Explanation) -> Iterator[str]:
    read = explanation.culprit
    ours = {value_key(element): element for element in read.result or ()}
    for other in (op for op in explanation.other_ops if op.f in READ_OPS):
        theirs = {value_key(element): element for element in other.result or ()}
        only_ours = [ours[key] for key in ours if key not in theirs]
        only_theirs = [theirs[key] for key in theirs if key not in ours]
        if only_ours and only_theirs:
            yield (
                "No operation had removed an element, so whichever read came second had to "
                f"contain all of the first. But only {explanation.name(other)} has "
                f"{format_value(only_theirs[0])}, and only {explanation.name(read)} has "
                f"{format_value(only_ours[0])}."
            )
            return


KINDS = (
    ObjectKind(("set", "append-list"), SetCells, format_headline, _argue),
    ObjectKind(("kv", "kv-append"), None, format_headline, _argue),
)
