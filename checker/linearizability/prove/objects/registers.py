"""Registers and strings: stale reads, lost writes, lost updates and unwritten values."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation, select_ops
from weaklink.checker.linearizability.prove.cells import (
    ANY_CELL,
    CellObservation,
    CellView,
    CellWrite,
)
from weaklink.checker.linearizability.prove.counterexample import find_writes_of, select_by_id
from weaklink.checker.linearizability.prove.cycle import OrderRule, ProofCycle
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import describe_op
from weaklink.checker.linearizability.prove.objects.kind import ObjectKind
from weaklink.checker.linearizability.prove.start_states import is_plain_register
from weaklink.checker.linearizability.prove.story import is_story
from weaklink.checker.models.base import READ_OPS, UNKNOWN, Model
from weaklink.checker.models.kv import STRING_MODEL_NAMES, KeyAccess, MultiKeyModel
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import History
from weaklink.harness.history.values import value_key, values_equal
from weaklink.harness.interfaces.service_check import STAGE_F

REGISTER_OPS = frozenset({*READ_OPS, *formatting.WRITE_OPS, "refused"})
MODEL_NAMES = ("register", "cas-register", "kv", *STRING_MODEL_NAMES)


class RegisterCells(CellView):
    """A register is one cell, and several keys with transactions are one cell each."""

    storing_verb = "written"

    @classmethod
    def is_applicable(cls, model: Model, ops: Sequence[Operation]) -> bool:
        """Return whether the operations only read, replace and compare values."""
        return model.multi_key or is_plain_register(model, ops)

    def get_initial_value(self, cell: Hashable) -> Hashable:
        """Return the register's initial value."""
        if isinstance(self.model, MultiKeyModel):
            return value_key(self.model.get_initial_state(cell)[0])
        return value_key(self.model.initial()[0])

    def list_writes(self, op: Operation) -> Iterable[CellWrite]:
        """Return the last value that an operation stores in each key."""
        writes = {}
        for key, f, value, _ in self._list_accesses(op):
            if f == "write":
                writes[key] = CellWrite(key, value_key(value))
            elif f == "cas" and not values_equal(*value):
                writes[key] = CellWrite(key, value_key(value[1]))
            elif f == "delete":
                writes[key] = CellWrite(key, None)
        return writes.values()

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield what an operation read or compared, before it wrote that key itself."""
        written = set()
        for key, f, value, result in self._list_accesses(op):
            if key in written:
                continue
            if f == "cas":
                yield self._observe(op, key, value[0], "found")
            elif f in ("read", "refused") and result is not UNKNOWN:
                yield self._observe(op, key, result, "read" if f == "read" else "found")
            elif f == "refused":
                expected = format_value(value[0])
                text = f"was rejected, so it did not find {expected}{_format_key(key)}"
                noun = f"write of another value than {expected}"
                yield CellObservation(op, key, value_key(value[0]), text, noun, is_negated=True)
            if f not in ("read", "refused"):
                written.add(key)

    def describe_write(self, op: Operation, write: CellWrite) -> str:
        """Say which value an operation wrote."""
        if op.f == "delete" or (op.f == "write" and op.value is None):
            return "deleted the value"
        return f"wrote {_format_stored(write.value)}{_format_key(write.cell)}"

    def _observe(self, op: Operation, key: Hashable, value: Any, verb: str) -> CellObservation:
        text = f"{verb} {'no value' if value is None else format_value(value)}{_format_key(key)}"
        noun = "delete" if value is None else f"write of {format_value(value)}"
        return CellObservation(op, key, value_key(value), text, noun)

    def _list_accesses(self, op: Operation) -> Sequence[KeyAccess | tuple[None, str, Any, Any]]:
        if isinstance(self.model, MultiKeyModel):
            return self.model.key_accesses(op.f, op.value, op.result)
        return [(None, op.f, op.value, op.result)]


def _format_stored(value: Any) -> str:
    return "null" if value is None else format_value(value)


def _format_key(key: Hashable) -> str:
    return "" if key is None else f" in key {format_value(key)}"


class StringCells(CellView):
    """Each piece that is appended or put is a cell, which says whether the string still has it.

    Only absence is observed, because other pieces can combine to the same text.
    """

    def list_writes(self, op: Operation) -> Iterator[CellWrite]:
        """Yield the piece that an operation adds. Replacing the string may remove any other."""
        if op.f in ("append", "put", "cas"):
            yield CellWrite(op.written_value, True)
        if op.f in ("put", "cas", "delete"):
            yield CellWrite(ANY_CELL, False, is_sure=False)

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield the pieces that are missing from the string that an operation found."""
        found = self.model.required_state(op.f, op.value, op.result)
        if not isinstance(found, str):
            return
        updates = (other for other in self.suspects if other.f in ("append", "put", "cas"))
        for piece in dict.fromkeys(update.written_value for update in updates):
            if piece not in found:
                text = f"found a string without {format_value(piece)}"
                yield CellObservation(op, piece, False, text, "replacement of the string")

    def describe_write(self, op: Operation, write: CellWrite) -> str:
        """Say which piece an operation appended or wrote."""
        return f"{'appended' if op.f == 'append' else 'wrote'} {format_value(write.cell)}"


def is_register(violation: KeyViolation) -> bool:
    """Return whether the key was used only as a register: read, write and compare-and-set."""
    return violation.model_name in MODEL_NAMES and not select_ops(
        violation.ops, lambda f, _: f not in REGISTER_OPS
    )


def format_headline(explanation: Explanation) -> str | None:
    """Summarize a register violation in one line, ending in a term such as "(stale read)".

    Returns None if no specific description fits.
    """
    if not is_register(explanation.violation):
        return None
    culprit = explanation.culprit
    if culprit.f == "refused" and (
        culprit.result is UNKNOWN or values_equal(culprit.result, culprit.value[0])
    ):
        return "a compare-and-set was rejected, though the value matched"
    if culprit.f not in (*READ_OPS, "cas", "refused"):
        return None
    is_circular = bool(explanation.edges) and all(edge.kind == "wr" for edge in explanation.edges)
    if is_circular and all(op.f == "cas" for op in explanation.ops):
        return "compare-and-sets each needed another to come first (circular dependency)"
    return _describe_wrong_value(explanation)


def _describe_wrong_value(explanation: Explanation) -> str | None:
    """Say why the value that the culprit found was wrong, or return None if no wording fits."""
    model = explanation.violation.model
    ops = explanation.violation.ops
    culprit = explanation.culprit
    observed = _observed_value(culprit)
    value_text = formatting.format_value(observed)
    subject = f"{explanation.serving_node() or 'a read'} returned {value_text}"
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
    if write and (read_count := _count_reads_missing_write(explanation, write, observed)):
        lost_text = formatting.format_value(write.written_value)
        if _is_delete(explanation.violation.history, write):
            lost_text = "a delete"
        return (
            f"{lost_text} was acknowledged, "
            f"but all {read_count} later reads returned {value_text} (lost write)"
        )
    text = f"{subject} after {_describe_newer_state(explanation.violation.history, newer)}"
    return (
        f"{text}{explanation.violation.stale_suffix} (stale read)"
        if culprit.f in READ_OPS
        else text
    )


def _describe_newer_state(history: History, op: Operation) -> str:
    if _is_delete(history, op):
        return "the key had been deleted"
    value = _value_after(op)
    if op.f not in READ_OPS:
        return f"{formatting.format_value(value)} had been written"
    if value is None:
        return "another read had found the key empty"
    return f"another read had returned the newer value {formatting.format_value(value)}"


def _is_delete(history: History, op: Operation) -> bool:
    """Return whether a client requested a delete, which the model sees as a write of null."""
    return history.ops[op.op_id].f == "delete"


def _count_reads_missing_write(explanation: Explanation, write: Operation, old_value: Any) -> int:
    """Return how many reads show that an acknowledged write was lost, or 0 if none do.

    The write counts as lost if all of the following hold:

    - At least two reads were called after `write` returned.
    - All those reads returned `old_value`.
    - At least one was served by the node that acknowledged the write.

    This only words the headline for another tool's history. A run has better evidence, which
    lost_writes.py uses.
    """
    if explanation.violation.history.observations(STAGE_F):
        return 0
    reads = [
        op
        for op in explanation.violation.ops
        if op.call > write.ret and op.f in READ_OPS and op.is_certain
    ]
    is_lost = (
        len(reads) > 1
        and all(values_equal(read.result, old_value) for read in reads)
        and explanation.serving_node(write) in map(explanation.serving_node, reads)
    )
    return len(reads) if is_lost else 0


def blame_older_read(explanation: Explanation) -> Explanation:
    """Rewrite a violation's explanation to blame an earlier stale read, if any.

    Suppose that two writes have completed, and two later reads return different values. Each read
    is legal alone, so the checker notices the violation only at the second read, and blames that.
    But if it saw the newer write, the first read is the stale one.

    A read is blamed only if the other operations that are shown are linearizable without it. In any
    other case, the explanation is returned unchanged.
    """
    model = explanation.violation.model
    ops = explanation.violation.ops
    last_op = explanation.culprit
    reads = [op for op in explanation.ops if op.f in READ_OPS and op.is_certain and op != last_op]
    if not reads or not may_have_seen_newest(explanation.violation, last_op):
        return explanation
    new_value = _observed_value(last_op)
    newest = max(_find_writers(ops, new_value, last_op), key=_write_rank)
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
            blamed = _explain_stale_read(explanation, read, evidence[0], last_op)
            shown_ids = blamed.required_ids.union(op.op_id for op in blamed.ops)
            if is_story(model, select_by_id(ops, shown_ids), read):
                return blamed
    return explanation


def may_have_seen_newest(violation: KeyViolation, op: Operation) -> bool:
    """Return whether a register's `op` found a written value that need not have been replaced."""
    if not is_register(violation) or not op.is_certain or op.f not in (*READ_OPS, "cas"):
        return False
    value = _observed_value(op)
    if not _find_writers(violation.ops, value, op):
        return False
    return _find_overwriter(violation.model, violation.ops, value, op) is None


def _explain_stale_read(
    explanation: Explanation,
    read: Operation,
    newer_op: Operation,
    last_op: Operation,
) -> Explanation:
    """Return a copy of `explanation` that describes `read` as a stale read.

    `newer_op` wrote or saw a newer value, and returned before `read` was called. `last_op` shows
    that the register still held the newer value afterwards.
    """
    history = explanation.violation.history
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


def describe_opposite_orders(explanation: Explanation, cycle: ProofCycle) -> Explanation:
    """Reword an explanation if its cycle shows that readers saw two writes in opposite orders."""
    pairs = [
        (step.earlier, step.observation.op)
        for step in cycle.steps
        if step.rule is OrderRule.BEFORE_SOURCE and step.observation and step.later.f == "write"
    ]
    reads = {op.op_id for pair in pairs for op in pair if op.f == "read"}
    if len(pairs) != 2 or len(reads) != 4 or len(cycle.ops) != 6:
        return explanation
    history = explanation.violation.history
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


def _argue_about_refusal(explanation: Explanation) -> Iterator[str]:
    """Argue about a compare-and-set that failed, although it found what it expected."""
    culprit = explanation.culprit
    if explanation.code == FindingCode.SELF_CONTRADICTION and culprit.f == "refused":
        value = format_value(culprit.result)
        yield (
            f"{explanation.name(culprit)} expected {value}, and its own answer says that it found "
            f"{value}. So it had to succeed, whatever came before it. But it failed."
        )


KINDS = (
    ObjectKind(
        ("register", "cas-register", "kv"), RegisterCells, format_headline, _argue_about_refusal
    ),
    ObjectKind(tuple(STRING_MODEL_NAMES), StringCells, format_headline, _argue_about_refusal),
    ObjectKind(("multi-register",), RegisterCells),
)
