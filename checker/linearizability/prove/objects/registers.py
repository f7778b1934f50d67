"""Messages for registers: stale reads, lost writes, lost updates and unwritten values."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.decide.monitors import register
from weaklink.checker.linearizability.decide.monitors.register import RegisterConflict
from weaklink.checker.linearizability.encode.operations import Operation, select_ops
from weaklink.checker.linearizability.encode.register_values import UniqueValueRegister
from weaklink.checker.linearizability.prove.counterexample import (
    ViolationExplanation,
    find_writes_of,
    select_by_id,
)
from weaklink.checker.linearizability.prove.cycle import OrderRule, ProofCycle
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext, describe_op
from weaklink.checker.linearizability.prove.story import is_story
from weaklink.checker.models.base import READ_OPS, UNKNOWN, Model
from weaklink.checker.models.kv import STRING_MODEL_NAMES
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import format_duration
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.values import values_equal

REGISTER_OPS = frozenset({*READ_OPS, *formatting.WRITE_OPS, "refused"})
MODEL_NAMES = ("register", "cas-register", "kv", *STRING_MODEL_NAMES)


def is_register(context: HeadlineContext) -> bool:
    """Return whether the key was used only as a register: read, write and compare-and-set."""
    return context.model_name in MODEL_NAMES and not select_ops(
        context.ops, lambda f, _: f not in REGISTER_OPS
    )


def format_headline(context: HeadlineContext) -> str | None:
    """Summarize a register violation in one line, ending in a term such as "(stale read)".

    Returns None if no specific description fits.
    """
    model = context.model
    ops = context.ops
    explanation = context.explanation
    culprit = context.culprit
    if culprit.f == "refused" and (
        culprit.result is UNKNOWN or values_equal(culprit.result, culprit.value[0])
    ):
        return "a compare-and-set was rejected, though the value matched"
    if culprit.f not in (*READ_OPS, "cas", "refused"):
        return None
    is_circular = bool(explanation.edges) and all(edge.kind == "wr" for edge in explanation.edges)
    if is_circular and all(op.f == "cas" for op in explanation.ops):
        return "compare-and-sets each needed another to come first (circular dependency)"
    observed = _observed_value(culprit)
    value_text = formatting.format_value(observed)
    subject = f"{context.serving_node() or 'a read'} returned {value_text}"
    if culprit.f not in READ_OPS:
        subject = f"a compare-and-set {'matched' if culprit.f == 'cas' else 'found'} {value_text}"

    write_count = len(_find_writers(ops, observed, culprit))
    if _is_initial(model, observed):
        write_count += 1
    if not write_count:
        if explanation.origin_id is not None:
            return f"{subject}, though the write of that value had failed"
        return f"{subject}, which was never written"
    rivals = (op for op in explanation.ops if op.f == "cas" and op.is_certain and op != culprit)
    if (
        culprit.f == "cas"
        and write_count == 1
        and any(values_equal(op.value[0], observed) for op in rivals)
    ):
        return f"two compare-and-sets both replaced {value_text} (lost update)"

    earlier_ops = (
        op
        for op in explanation.ops
        if op.f in (*READ_OPS, *formatting.WRITE_OPS) and op.ret < culprit.call
    )
    others = [op for op in earlier_ops if not values_equal(_value_after(op), observed)]
    write = _find_overwriter(model, ops, observed, culprit)
    # Prefer an operation that is plotted.
    newer = explanation.newer_op or max(others, key=_write_rank, default=write)
    if newer is None:
        return None
    if write and (read_count := _count_reads_missing_write(context, write, observed)):
        lost_text = formatting.format_value(write.written_value)
        if _is_delete(context.history, write):
            lost_text = "a delete"
        return (
            f"{lost_text} was acknowledged, "
            f"but all {read_count} later reads returned {value_text} (lost write)"
        )
    text = f"{subject} after {_describe_newer_state(context.history, newer)}"
    return f"{text}{context.stale_suffix} (stale read)" if culprit.f in READ_OPS else text


def _describe_newer_state(history: History, op: Operation) -> str:
    if _is_delete(history, op):
        return "the key had been deleted"
    verb = "read" if op.f in READ_OPS else "written"
    return f"{formatting.format_value(_value_after(op))} had been {verb}"


def _is_delete(history: History, op: Operation) -> bool:
    """Return whether a client requested a delete, which the model sees as a write of null."""
    return history.ops[op.op_id].f == "delete"


def _count_reads_missing_write(context: HeadlineContext, write: Operation, old_value: Any) -> int:
    """Return how many reads show that an acknowledged write was lost, or 0 if none do.

    The write counts as lost if all of the following hold:

    - At least two reads were called after `write` returned.
    - All those reads returned `old_value`.
    - At least one was served by the node that acknowledged the write.
    """
    reads = [op for op in context.ops if op.call > write.ret and op.f in READ_OPS and op.is_certain]
    is_lost = (
        len(reads) > 1
        and all(values_equal(read.result, old_value) for read in reads)
        and context.serving_node(write) in map(context.serving_node, reads)
    )
    return len(reads) if is_lost else 0


def blame_older_read(context: HeadlineContext, last_op: Operation) -> ViolationExplanation:
    """Rewrite a violation's explanation to blame an earlier stale read, if any.

    Suppose that two writes have completed, and two later reads return different values. Each read
    is legal alone, so the checker notices the violation only at the second read, `last_op`. But if
    `last_op` saw the newer write, the first read is the stale one.

    A read is blamed only if the other operations that are shown are linearizable without it. In any
    other case, `context.explanation` is returned unchanged.
    """
    model = context.model
    ops = context.ops
    explanation = context.explanation
    if not is_register(context) or not last_op.is_certain or last_op.f not in (*READ_OPS, "cas"):
        return explanation
    reads = [op for op in explanation.ops if op.f in READ_OPS and op.is_certain and op != last_op]
    if not reads:
        return explanation
    new_value = _observed_value(last_op)
    writers = _find_writers(ops, new_value, last_op)
    if not writers or _find_overwriter(model, ops, new_value, last_op):
        return explanation
    newest = max(writers, key=_write_rank)
    for read in reads:
        if values_equal(read.result, new_value):
            continue
        older_writes = _find_writers(ops, read.result, read)
        evidence = [
            op
            for op in (newest, *reads)
            if op.ret < read.call and values_equal(_value_after(op), new_value)
        ]
        if evidence and older_writes and max(map(_write_rank, older_writes)) < _write_rank(newest):
            blamed = _explain_stale_read(context.history, explanation, read, evidence[0], last_op)
            shown_ids = blamed.required_ids.union(op.op_id for op in blamed.ops)
            if is_story(model, select_by_id(ops, shown_ids), read):
                return blamed
    return explanation


def _explain_stale_read(
    history: History,
    explanation: ViolationExplanation,
    read: Operation,
    newer_op: Operation,
    last_op: Operation,
) -> ViolationExplanation:
    """Return a copy of `explanation` that describes `read` as a stale read.

    `newer_op` wrote or saw a newer value, and returned before `read` was called. `last_op` shows
    that the register still held the newer value afterwards.
    """
    still_text = (
        f"{formatting.format_value(_observed_value(last_op))} was still there "
        f"when {describe_op(history, last_op).full_text}"
    )
    sentence = f"{phrases.format_after(history, read, newer_op)}, and {still_text}"
    ops = explanation.ops if newer_op in explanation.ops else (newer_op, *explanation.ops)
    return replace(
        explanation,
        code=FindingCode.REAL_TIME_CONFLICT,
        ops=ops,
        sentence=sentence,
        culprit=read,
        newer_op=newer_op,
    )


def describe_opposite_orders(
    history: History, explanation: ViolationExplanation, cycle: ProofCycle
) -> ViolationExplanation:
    """Reword an explanation if its cycle shows that readers saw two writes in opposite orders."""
    pairs = [
        (step.earlier, step.observation.op)
        for step in cycle.steps
        if step.rule is OrderRule.BEFORE_SOURCE and step.observation and step.later.f == "write"
    ]
    reads = {op.op_id for pair in pairs for op in pair if op.f == "read"}
    if len(pairs) != 2 or len(reads) != 4 or len(cycle.ops) != 6:
        return explanation
    clauses = []
    for first, second in pairs:
        first_actor = describe_op(history, first).actor
        second_actor = describe_op(history, second).actor
        then = "then" if first_actor == second_actor else f"then {second_actor} read"
        first_value = formatting.format_value(first.result)
        second_value = formatting.format_value(second.result)
        clauses.append(f"{first_actor} read {first_value} and {then} {second_value}")
    return replace(
        explanation,
        headline="readers saw two writes in opposite orders",
        sentence=f"{clauses[0]}, but {clauses[1]}",
        newer_op=None,  # Neither value is the newer one.
    )


def _write_rank(write: Operation) -> int:
    """Return a write's position in time: that of its return, or of its call if it has none."""
    return write.ret if write.is_certain else write.call


def _observed_value(op: Operation) -> Any:
    """Return the value that a read or a successful or failed compare-and-set found."""
    return op.value[0] if op.f == "cas" else op.result


def _value_after(op: Operation) -> Any:
    return op.result if op.f in READ_OPS else op.written_value


def _find_writers(ops: Sequence[Operation], value: Any, reader: Operation) -> list[Operation]:
    return [op for op in find_writes_of(ops, value) if op.call < reader.ret and op != reader]


def _is_initial(model: Model, value: Any) -> bool:
    """Return whether `value` is the register's initial value under `model`."""
    read = "read" if "read" in (model.operations or ()) else "get"
    return model.step(model.initial(), read, None, value) is not None


def _find_overwriter(
    model: Model, ops: Sequence[Operation], value: Any, reader: Operation
) -> Operation | None:
    """Find the last write that definitely overwrote `value` before `reader` was called."""
    writers = _find_writers(ops, value, reader)
    if not writers and not _is_initial(model, value):
        return None
    last_return = max((op.ret for op in writers), default=-1)
    writes = (
        op
        for op in ops
        if last_return < op.call and op.ret < reader.call and op.f in formatting.WRITE_OPS
    )
    return max(
        (op for op in writes if not values_equal(op.written_value, value)),
        key=_write_rank,
        default=None,
    )


# Registers with unique values.


def explain_violation(
    history: History, conflict: RegisterConflict, last_op: Operation
) -> ViolationExplanation:
    """Explain a register conflict that became evident when `last_op` returned."""
    explainer = _RegisterConflictExplainer(history, conflict, last_op)
    handlers = {
        register.PHANTOM: explainer.explain_phantom,
        register.ORDER_BETWEEN_BLOCKS: explainer.explain_block_cycle,
        register.ORDER_WITHIN_BLOCK: explainer.explain_chain_inversion,
        register.SPURIOUS_CAS_FAILURE: explainer.explain_spurious_failure,
    }
    return handlers.get(conflict.kind, explainer.explain_cas_conflict)()


class _RegisterConflictExplainer:
    """Builds the explanation of a RegisterConflict.

    Methods identify operations by their index in `conflict.values`; a negative index stands for the
    initial value.
    """

    def __init__(self, history: History, conflict: RegisterConflict, last_op: Operation) -> None:
        self._history = history
        self._conflict = conflict
        self._last_op = last_op
        self._register: UniqueValueRegister = conflict.values
        self._involved = [*conflict.witnesses, *conflict.ops]

    def _describe(self, i: int) -> formatting.CallDescription:
        return describe_op(self._history, self._register.ops[i])

    def _build_explanation(self, code: FindingCode, sentence: str) -> ViolationExplanation:
        ops = self._register.ops
        by_id = {op.op_id: op for op in (*(ops[i] for i in self._involved), self._last_op)}
        return ViolationExplanation(code, tuple(by_id.values()), sentence, self._conflict.kind)

    def explain_phantom(self) -> ViolationExplanation:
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

    def explain_cas_conflict(self) -> ViolationExplanation:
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

    def explain_block_cycle(self) -> ViolationExplanation:
        """Explain a violation in which each of two values must precede the other.

        The real-time order of one pair of operations puts the first value before the second.
        Another pair of operations requires the opposite order.
        """
        first = self._conflict.first_edge
        second = self._conflict.second_edge
        return self._build_explanation(
            FindingCode.REAL_TIME_CONFLICT, self._describe_real_time_pairs(first, second)
        )

    def explain_chain_inversion(self) -> ViolationExplanation:
        """Explain a violation in which a newer value was seen before an older one.

        A chain of successful compare-and-sets fixes the order of the two values. But an operation
        on the newer value returned before an operation on the older value was called.
        """
        later, earlier = self._conflict.first_edge
        return self._build_explanation(
            FindingCode.REAL_TIME_CONFLICT, self._describe_real_time_pairs((later, earlier))
        )

    def explain_spurious_failure(self) -> ViolationExplanation:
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

    def _describe_real_time_pairs(self, *pairs: tuple[int, ...]) -> str:
        """Return a sentence that explains the violation by real-time order.

        Each pair `(a, b)` holds two operation indices, where `a` returned before `b` was called.
        Normally the sentence lists all pairs. If the `b` of one pair is the operation that revealed
        the violation, the sentence describes only that pair.
        """
        for a, b in pairs:
            if a >= 0 and self._register.ops[b].op_id == self._last_op.op_id:
                return phrases.format_after(
                    self._history, self._register.ops[b], self._register.ops[a]
                )
        facts = [
            f"{self._describe(a)} had completed before {self._describe(b)} was called"
            for a, b in pairs
            if a >= 0
        ]
        return (
            f"{describe_op(self._history, self._last_op).full_text} cannot be linearized: "
            f"{', and '.join(facts)}"
        )
