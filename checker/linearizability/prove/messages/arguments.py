"""State why a counterexample without a cycle is invalid: what was expected, why, and what came.

Each argument tests its own premises against the key's operations, and is left out if they fail.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import product

from weaklink.checker.linearizability.decide.monitors import append_only, sets, versioned
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.messages import generic
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext
from weaklink.checker.linearizability.prove.objects import counters_and_lists, queues
from weaklink.checker.models.base import READ_OPS, UNKNOWN
from weaklink.checker.models.register import get_version, is_pair
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.proof import name_operations
from weaklink.harness.base.text import join_truncated, join_with_conjunction, pluralize
from weaklink.harness.history.formatting import REMOVAL_OPS, format_value
from weaklink.harness.history.values import value_key, values_equal

MAX_PERIODS = 6  # In the argument that a collection was never empty.


class ArgumentWriter:
    """Writes the argument for one violation. `drawn` has the indices of its counterexample."""

    def __init__(self, context: HeadlineContext, drawn: Iterable[int]) -> None:
        self._context = context
        self._culprit = context.culprit
        self._letters = name_operations(drawn)
        self._others = [
            op
            for op in context.explanation.ops
            if op.op_id != context.culprit.op_id and op.is_certain and self._is_drawn(op)
        ]

    def list_arguments(self) -> list[str]:
        """Return the sentences that prove the violation, or none if no argument fits."""
        context = self._context
        if context.explanation.argument:
            return [context.explanation.argument]
        if not context.model_name or not self._is_drawn(self._culprit):
            return []
        if context.model_name == "versioned-register":
            return list(self._argue_about_versions())
        if bounds := counters_and_lists.counter_bounds(context):
            return list(self._argue_about_counter(*bounds))
        if context.explanation.code == FindingCode.FALSE_EMPTY:
            return self._argue_about_empty_result()
        if context.explanation.kind == sets.DIVERGENT_READS:
            return list(self._argue_about_divergent_sets())
        return [*self._argue_about_elements(), *self._argue_about_result()]

    def describe_possible_states(self, last_op: Operation) -> list[str]:
        """Return the weaker argument from the states that a search found for `last_op`, if any."""
        model = self._context.model
        states = self._context.explanation.possible_states
        states_text = generic.format_contradicted_states(model, states, last_op)
        if not states_text or not self._context.model_name or not self._is_drawn(last_op):
            return []
        name = self._name(last_op)
        return [
            f"In any valid order of the other operations, drawn or not, the {model.state_noun} "
            f"could only have been {states_text} while {name} ran. That rules out the outcome of "
            f"{name}."
        ]

    def _is_drawn(self, op: Operation) -> bool:
        return self._context.history.op_index(op.op_id) in self._letters

    def _name(self, op: Operation) -> str:
        return self._letters[self._context.history.op_index(op.op_id)]

    def _join_names(self, *ops: Operation) -> str:
        return join_with_conjunction(sorted(map(self._name, ops)), "and")

    def _find_same_result(self) -> list[Operation]:
        """Return the other drawn operations with the culprit's function and result."""
        culprit = self._culprit
        return [
            op
            for op in self._others
            if op.f == culprit.f and values_equal(op.result, culprit.result)
        ]

    def _argue_about_result(self) -> Iterator[str]:
        """Argue about a compare-and-set that contradicts itself, or a result that came twice."""
        context = self._context
        culprit = self._culprit
        name = self._name(culprit)
        value = format_value(culprit.result)
        if context.explanation.code == FindingCode.SELF_CONTRADICTION and culprit.f == "refused":
            yield (
                f"{name} expected {value}, and its own answer says that it found {value}. So it "
                "had to succeed, whatever came before it. But it failed."
            )
        twins = self._find_same_result()
        if twins and context.model_name == "unique-ids":
            names = self._join_names(twins[0], culprit)
            yield f"Whichever of {names} came second had to get a new ID. Both got {value}."
        is_take = context.model_name in queues.COLLECTION_NOUNS and culprit.f in REMOVAL_OPS
        if twins and is_take and culprit.result is not None:
            puts = (op for op in context.ops if op.f not in REMOVAL_OPS)
            count = sum(values_equal(op.value, culprit.result) for op in puts)
            if count <= len(twins):
                yield (
                    f"{self._join_names(*twins, culprit)} each removed {value}. But only "
                    f"{pluralize(count, 'operation')} can have put it in, so the last of them "
                    "cannot have found it."
                )

    def _argue_about_elements(self) -> Iterator[str]:
        """Argue about a read with a duplicate, or two reads of a list that diverge."""
        context = self._context
        read = self._culprit
        if read.f not in READ_OPS or type(read.result) is not tuple:
            return
        name = self._name(read)
        if context.explanation.code == FindingCode.ELEMENT_DUPLICATED:
            appends = Counter(value_key(op.value) for op in context.ops if op.f == "append")
            for element, count in Counter(map(value_key, read.result)).items():
                if count > 1 and appends[element] <= 1:
                    value = format_value(element)
                    reason = "A set holds each element only once"
                    if appends[element]:
                        reason = f"Only one operation can have appended {value}"
                    elif context.model_name != "set":
                        continue
                    yield (
                        f"{reason}, so a read may return {value} at most once. {name} returned "
                        f"it {count:,} times."
                    )
                    return
        if context.explanation.kind == append_only.DIVERGENT_READS:
            for other in (op for op in self._others if op.f in READ_OPS):
                pairs = zip(other.result or (), read.result, strict=False)
                for position, (left, right) in enumerate(pairs, 1):
                    if not values_equal(left, right):
                        yield (
                            "The list only grows at its end, so whichever read came second had to "
                            f"begin with the result of the first. But element number {position:,} "
                            f"is {format_value(left)} in {self._name(other)}, and "
                            f"{format_value(right)} in {name}."
                        )
                        return

    def _argue_about_divergent_sets(self) -> Iterator[str]:
        read = self._culprit
        ours = {value_key(element): element for element in read.result or ()}
        for other in (op for op in self._others if op.f in READ_OPS):
            theirs = {value_key(element): element for element in other.result or ()}
            only_ours = [ours[key] for key in ours if key not in theirs]
            only_theirs = [theirs[key] for key in theirs if key not in ours]
            if only_ours and only_theirs:
                yield (
                    "No operation had removed an element, so whichever read came second had to "
                    f"contain all of the first. But only {self._name(other)} has "
                    f"{format_value(only_theirs[0])}, and only {self._name(read)} has "
                    f"{format_value(only_ours[0])}."
                )
                return

    def _argue_about_empty_result(self) -> list[str]:
        """Show that some element was present at each moment of a take that found nothing.

        Each sentence covers a period, until the call of a take that may have ended it.
        """
        culprit = self._culprit
        name = self._name(culprit)
        if culprit.f not in REMOVAL_OPS or culprit.result is not None:
            return []
        takes = [op for op in self._context.ops if op.f in REMOVAL_OPS and op.result is not None]
        takes.sort(key=lambda op: op.call)
        ends = [op for op in takes if culprit.call < op.call < culprit.ret]
        sentences: list[str] = []
        start = culprit
        while len(sentences) < MAX_PERIODS:
            for end in (None, *(op for op in reversed(ends) if op.call > start.call)):
                until = culprit.ret if end is None else end.call
                if reason := self._describe_presence(takes, start.call, until):
                    break
            else:
                return []
            end_text = f"{name} finished" if end is None else f"{self._refer_to(end)} began"
            period = f"From when {self._refer_to(start)} began until {end_text}"
            if start is culprit and end is None:
                period = f"While {name} ran"
            sentences.append(f"{period}: {reason}")
            if end is None:
                noun = queues.COLLECTION_NOUNS[self._context.model_name or ""]
                return [
                    *sentences,
                    f"So the {noun} was never empty while {name} ran, but {name} found nothing.",
                ]
            start = end
        return []

    def _refer_to(self, take: Operation) -> str:
        if self._is_drawn(take):
            return self._name(take)
        if take.result is UNKNOWN:
            return f"an unanswered {take.f}"
        return f"the {take.f} of {format_value(take.result)}"

    def _describe_presence(self, takes: Sequence[Operation], start: int, end: int) -> str:
        """Say why an element was present between two ranks, or return "" if none need be."""
        all_puts = [op for op in self._context.ops if op.f not in REMOVAL_OPS]
        put_counts = Counter(value_key(op.value) for op in all_puts)
        answered = [op for op in takes if op.result is not UNKNOWN]
        taken = {value_key(op.result) for op in answered if op.call < end}
        puts = [
            op
            for op in all_puts
            if op.ret < start and self._is_drawn(op) and value_key(op.value) not in taken
        ]
        unanswered = [op for op in takes if op.result is UNKNOWN and op.call < end]
        f = self._culprit.f
        if len(puts) > len(unanswered):
            values = join_with_conjunction([format_value(op.value) for op in puts], "and")
            reason = (
                f"{self._join_names(*puts)} had already put in {values}, which no answered {f} "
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
                    f"{self._name(put)} had already put in {format_value(put.value)}. It was put "
                    f"in only once, and stayed until {self._refer_to(take)} removed it."
                )
        return ""

    def _argue_about_counter(self, lower: int, upper: int) -> Iterator[str]:
        """Argue about a counter that only grows, and whose total was in [lower, upper]."""
        culprit = self._culprit
        if culprit.f == "increment" and culprit.result is None:
            return
        name = self._name(culprit)
        total = culprit.result or 0
        twins = [op for op in self._find_same_result() if op.f == "increment" and op.value]
        if twins and culprit.value:
            yield (
                "An increment returns the new total, and no operation lowers this counter. So "
                f"whichever of {self._join_names(twins[0], culprit)} came second had to return "
                f"more than the first. Both returned {total:,}."
            )
        elif total > upper:
            yield (
                f"The counter starts at 0. All increments that began before {name} finished, drawn "
                f"or not, add up to {upper:,}. That includes those without an answer, but not "
                f"those that failed. So {name} could return at most {upper:,}, but it returned "
                f"{total:,}."
            )
        else:
            if total < lower:
                own = f", and {name} itself," if culprit.f == "increment" else ""
                yield (
                    f"The increments that were acknowledged before {name} began{own} add up to at "
                    f"least {lower:,}, counting those that are not drawn. No operation lowers the "
                    f"counter, so {name} had to return at least that. It returned {total:,}."
                )
            yield from self._argue_from_earlier_total(total)
            yield from self._argue_from_skipped_totals(total)

    def _argue_from_earlier_total(self, total: int) -> Iterator[str]:
        culprit = self._culprit
        name = self._name(culprit)
        increments = [op for op in self._context.ops if op.f == "increment"]
        for earlier in self._others:
            if type(earlier.result) is not int or earlier.ret > culprit.call:
                continue
            added = sum(
                op.value
                for op in increments
                if earlier.ret < op.call and (op.ret < culprit.call or op.op_id == culprit.op_id)
            )
            if earlier.result + added > total:
                since = f", and later increments added at least {added:,}" if added else ""
                yield (
                    f"{self._name(earlier)} returned {earlier.result:,} before {name} began"
                    f"{since}. No operation lowers the counter, so {name} had to return at least "
                    f"{earlier.result + added:,}. It returned {total:,}."
                )
                return

    def _argue_from_skipped_totals(self, total: int) -> Iterator[str]:
        culprit = self._culprit
        increments = [
            op for op in self._context.ops if op.f == "increment" and op.call < culprit.ret
        ]
        if any(op.value != 1 for op in increments):
            return
        results = Counter(op.result for op in increments)
        skipped = [str(value) for value in range(1, total + 1) if value not in results]
        unknown_count = results[UNKNOWN] + results[None]
        if len(skipped) > unknown_count:
            name = self._name(culprit)
            yield (
                f"Each increment adds 1 and returns the new total. {name} returned {total:,}, so "
                "each total up to that needs an increment of its own. But of those that began "
                f"before {name} finished, none returned {join_truncated(skipped)}. That leaves "
                f"{pluralize(len(skipped), 'total')} for {pluralize(unknown_count, 'increment')} "
                "with an unknown result."
            )

    def _argue_about_versions(self) -> Iterator[str]:
        """Argue about a register whose responses have version numbers."""
        kind = self._context.explanation.kind
        culprit = self._culprit
        name = self._name(culprit)
        version = get_version(culprit.result)
        if version is None:
            return
        rivals = [op for op in self._others if get_version(op.result) == version]
        if kind == versioned.INVALID_RESPONSE and culprit.f == "cas":
            expected = culprit.value[0]
            if type(expected) is int and version != expected + 1:
                yield (
                    f"{name} succeeded on the condition that the version was {expected}, and each "
                    f"update raises the version by 1. So it had to return version {expected + 1}, "
                    f"but it returned {version}."
                )
        elif kind == versioned.INVALID_RESPONSE and culprit.f == "refused":
            yield (
                f"{name} expected version {version}, and its own answer says that it found that "
                "version. So it had to succeed, but it failed."
            )
        elif kind == append_only.DUPLICATE and rivals:
            yield (
                "Each update returns the version that it created, which is 1 more than the last. "
                f"So whichever of {self._join_names(rivals[0], culprit)} came second had to "
                f"return a higher one than the first. Both returned version {version}."
            )
        elif kind == versioned.CONFLICTING_VALUES and rivals:
            claims = [self._describe_version_value(op, version) for op in (rivals[0], culprit)]
            if all(claims):
                yield (
                    f"{claims[0]}, but {claims[1]}. Every update creates a new version, so in any "
                    "order these two values had to be equal."
                )
        elif len(self._context.explanation.ops) == 1:
            yield from self._argue_about_single_version(version)

    def _argue_about_single_version(self, version: int) -> Iterator[str]:
        """Argue about a version that cannot have existed yet, or had another value at the start."""
        kind = self._context.explanation.kind
        name = self._name(self._culprit)
        initial_value, initial_version = self._context.model.initial()
        if kind == append_only.PHANTOM and version > initial_version:
            yield (
                f"The key starts at version {initial_version}, and each update creates the next. "
                f"{name} reports version {version}, so each version up to that needs an update "
                f"that began before {name} finished. The key's updates, drawn or not, cannot "
                "account for all of them."
            )
        claim = self._describe_version_value(self._culprit, version)
        if kind == versioned.CONFLICTING_VALUES and version == initial_version and claim:
            yield (
                f"Version {version} is the initial state, which holds "
                f"{format_value(initial_value)}. But {claim}."
            )

    def _describe_version_value(self, op: Operation, version: int) -> str:
        if op.f in ("write", "cas"):
            return f"{self._name(op)} wrote {format_value(op.written_value)} as version {version}"
        if is_pair(op.result):
            return f"{self._name(op)} found {format_value(op.result[0])} at version {version}"
        return ""
