"""Explain the conflicts that the monitor for registers with unique values finds."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.decide.monitors import register
from weaklink.checker.linearizability.decide.monitors.register import RegisterConflict
from weaklink.checker.linearizability.encode.register_values import UniqueValueRegister
from weaklink.checker.linearizability.prove.counterexample import Counterexample
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import describe_op
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import format_duration
from weaklink.harness.history import formatting
from weaklink.harness.history.values import values_equal


def explain_conflict(violation: KeyViolation, conflict: RegisterConflict) -> Explanation:
    """Describe a conflict, and verify that its operations have it in isolation."""
    explainer = _RegisterConflictExplainer(violation, conflict)
    handlers = {
        register.PHANTOM: explainer.explain_phantom,
        register.ORDER_BETWEEN_BLOCKS: explainer.explain_block_cycle,
        register.ORDER_WITHIN_BLOCK: explainer.explain_chain_inversion,
        register.SPURIOUS_CAS_FAILURE: explainer.explain_spurious_failure,
    }
    explanation = handlers.get(conflict.kind, explainer.explain_cas_conflict)()

    isolated_ops = register.standalone_ops(conflict, violation.end_rank)
    value_by_id = {op.op_id: op.value for op in explanation.ops}
    example = None
    # The values differ if a chain was truncated.
    if all(values_equal(op.value, value_by_id.get(op.op_id)) for op in isolated_ops):
        example = Counterexample(isolated_ops, [violation.model.initial()])
    return replace(
        explanation,
        verified=violation.is_confirmed_by(register, isolated_ops, conflict.kind),
        optional_ids=frozenset(op.op_id for op in isolated_ops if not op.is_certain),
        example=example,
    )


class _RegisterConflictExplainer:
    """Builds the explanation of a RegisterConflict.

    Methods identify operations by their index in `conflict.values`; a negative index stands for the
    initial value.
    """

    def __init__(self, violation: KeyViolation, conflict: RegisterConflict) -> None:
        self._violation = violation
        self._history = violation.history
        self._conflict = conflict
        self._last_op = violation.last_op
        self._register: UniqueValueRegister = conflict.values
        self._involved = [*conflict.witnesses, *conflict.ops]

    def _describe(self, i: int) -> formatting.CallDescription:
        return describe_op(self._history, self._register.ops[i])

    def _build_explanation(self, code: FindingCode, sentence: str) -> Explanation:
        ops = self._register.ops
        by_id = {op.op_id: op for op in (*(ops[i] for i in self._involved), self._last_op)}
        return Explanation(
            self._violation,
            code,
            tuple(by_id.values()),
            self._last_op,
            sentence,
            self._conflict.kind,
        )

    def explain_phantom(self) -> Explanation:
        """Explain a read of a value that had not been written."""
        first = self._conflict.ops[0]
        reader = self._conflict.ops[-1]
        op = self._register.ops[reader]
        wanted = op.value[0] if op.f == "cas" else op.result
        text = self._describe(first).full_text
        if first != reader:
            text += f", which depends on {self._describe(reader).request_text}"
        if op.f == "cas":
            text += f", though {formatting.format_value(wanted)} had not been written"

        writer = self._find_writer(self._register.old[reader])
        if writer is None:
            failed_id, reason = phrases.find_failed_write(
                self._history, self._last_op.op_id, wanted
            )
            text += f", {reason}" if reason else self._unwritten_suffix(wanted, op.f == "cas")
            code = (
                FindingCode.UNWRITTEN_VALUE
                if failed_id is None
                else FindingCode.FAILED_WRITE_VISIBLE
            )
            return replace(self._build_explanation(code, text), origin_id=failed_id)

        call_time = self._history.ops[self._register.ops[writer].op_id].time
        return_time = self._history.ops[self._history.partner[self._last_op.op_id]].time
        gap_text = format_duration(call_time - return_time) + " " if self._history.is_timed else ""
        sentence = f"{text}, {gap_text}before {self._describe(writer).request_text} was called"
        self._involved.insert(0, writer)
        return self._build_explanation(FindingCode.FUTURE_VALUE, sentence)

    def _find_writer(self, value_id: int) -> int | None:
        return next((i for i, new in enumerate(self._register.new) if new == value_id), None)

    def _unwritten_suffix(self, wanted: Any, already_stated: bool) -> str:
        """Return the end of a sentence about `wanted`, a value seen but never written.

        The text normally says that no operation wrote the value. Pass `already_stated=True` if the
        sentence says so already. The text then usually just points out a similar value, or is
        empty.
        """
        op_id = self._last_op.op_id
        call = phrases.get_call(self._history, self._last_op.op_id)
        if call.is_failed and phrases.writes_value(call.invoke, wanted):
            return ", which no other operation tried to write"
        if already_stated:
            return phrases.similar_value_hint(self._history, op_id, wanted)
        return f", {phrases.format_unknown_origin(self._history, op_id, wanted, 'written')}"

    def explain_cas_conflict(self) -> Explanation:
        """Explain a violation that consists of contradictory compare-and-set operations.

        There are three cases:

        - A compare-and-set failed, although it reported finding the value that it expected.
        - Two succeeded with the same expected value, which was written only once.
        - Several form a cycle, in which each expects a value that only another one writes.
        """
        descriptions = [self._describe(i) for i in self._conflict.ops]
        if self._conflict.kind == register.IMPOSSIBLE_CAS_FAILURE:
            code = FindingCode.SELF_CONTRADICTION
            sentence = f"{descriptions[0].full_text}, though that is the value it compared with"
        elif self._conflict.kind == register.DOUBLE_CAS:
            code = FindingCode.LOST_UPDATE
            sentence = (
                f"{descriptions[-2].full_text} and {descriptions[-1].full_text}: both took "
                "effect, though the value they compared with was written only once"
            )
        else:
            code = FindingCode.CIRCULAR_DEPENDENCY
            listing = ", ".join(map(str, descriptions))
            sentence = (
                f"none of {listing} can have come first: each expects a value that only another "
                "of them writes"
            )
        if self._conflict.witnesses:
            evidence = ", ".join(self._describe(i).full_text for i in self._conflict.witnesses)
            sentence += f"; the outcome of indeterminate operations follows from {evidence}"
        return self._build_explanation(code, sentence)

    def explain_block_cycle(self) -> Explanation:
        """Explain a violation in which each of two values must precede the other.

        The real-time order of one pair of operations puts the first value before the second.
        Another pair of operations requires the opposite order.
        """
        first = self._conflict.first_edge
        second = self._conflict.second_edge
        return self._explain_real_time_pairs(first, second)

    def explain_chain_inversion(self) -> Explanation:
        """Explain a violation in which a newer value was seen before an older one.

        A chain of successful compare-and-sets fixes the order of the two values. But an operation
        on the newer value returned before an operation on the older value was called.
        """
        later, earlier = self._conflict.first_edge
        return self._explain_real_time_pairs((later, earlier))

    def explain_spurious_failure(self) -> Explanation:
        """Explain a compare-and-set that failed although its expected value was always present."""
        early, failed_cas = self._conflict.first_edge
        phrase = self._describe(failed_cas)
        value = formatting.format_value(self._register.ops[failed_cas].value[0])
        sentence = f"{phrase.full_text}, though the value was {value} all that time"
        if early >= 0:
            sentence += (
                f": {self._describe(early)} had completed before the compare-and-set was called"
            )
        if self._conflict.second_edge:
            late = self._describe(self._conflict.second_edge[1])
            sentence += f", and {late} was called after the compare-and-set had returned"
        else:
            sentence += (
                ", and nothing else can have been written before the compare-and-set returned"
            )
        return self._build_explanation(FindingCode.SPURIOUS_CAS_FAILURE, sentence)

    def _explain_real_time_pairs(self, *pairs: tuple[int, ...]) -> Explanation:
        """Explain the violation by real-time order.

        Each pair `(a, b)` holds two operation indices, where `a` returned before `b` was called.
        Normally the sentence lists all pairs. If the `b` of one pair is the operation that revealed
        the violation, the sentence describes only that pair.
        """
        ops = self._register.ops
        last_op = self._last_op
        stated = [(a, b) for a, b in pairs if a >= 0]
        if earlier := next((ops[a] for a, b in stated if ops[b].op_id == last_op.op_id), None):
            sentence = phrases.format_after(self._history, last_op, earlier)
            named_ops = [earlier]
        else:
            facts = ", and ".join(
                f"{self._describe(a)} had completed before {self._describe(b)} was called"
                for a, b in stated
            )
            result_text = describe_op(self._history, last_op).full_text
            sentence = f"{result_text} cannot be linearized: {facts}"
            named_ops = [ops[i] for pair in stated for i in pair]
        explanation = self._build_explanation(FindingCode.REAL_TIME_CONFLICT, sentence)
        return replace(explanation, named_ops=(*named_ops, last_op))
