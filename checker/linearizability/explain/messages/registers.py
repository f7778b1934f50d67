"""Messages for registers: stale reads, lost writes, lost updates and unwritten values."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import (
    CAS,
    FAILED_CAS,
    READ,
    WRITE,
    Operation,
    select_ops,
)
from weaklink.checker.linearizability.encode.register_values import UniqueValueRegister
from weaklink.checker.linearizability.explain.counterexample import (
    CAS_CHAIN_LABEL,
    ViolationExplanation,
    find_writes_of,
    real_time_edge,
)
from weaklink.checker.linearizability.explain.messages import phrases
from weaklink.checker.linearizability.explain.messages.phrases import HeadlineContext, describe_op
from weaklink.checker.linearizability.explain.story import is_story, select_by_id
from weaklink.checker.linearizability.monitors import register
from weaklink.checker.linearizability.monitors.register import RegisterConflict
from weaklink.checker.models.base import READ_OPS, UNKNOWN, Model
from weaklink.checker.models.kv import STRING_MODEL_NAMES
from weaklink.harness.base.durations import format_duration
from weaklink.harness.contracts.checker import DependencyEdge
from weaklink.harness.contracts.findings import FindingCode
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
    """Summarize a register violation in one line, such as "stale read: ..." or "lost write: ...".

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
    observed = _observed_value(culprit)
    value_text = formatting.format_value(observed)
    subject = f"{context.serving_node() or 'a read'} returned {value_text}"
    if culprit.f not in READ_OPS:
        subject = f"a compare-and-set {'matched' if culprit.f == 'cas' else 'found'} {value_text}"

    write_count = len(_find_writers(ops, observed, culprit))
    if _is_initial(model, observed):
        write_count += 1
    if not write_count:
        if explanation.failed_op_id is not None:
            return f"{subject}, though the write of that value had failed"
        return f"{subject}, which was never written"
    rivals = (op for op in explanation.ops if op.f == "cas" and op.is_certain and op != culprit)
    if (
        culprit.f == "cas"
        and write_count == 1
        and any(values_equal(op.value[0], observed) for op in rivals)
    ):
        return f"lost update: two compare-and-sets both replaced {value_text}"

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
    new_text = formatting.format_value(_value_after(newer))
    if write and (read_count := _count_reads_missing_write(context, write, observed)):
        lost_text = formatting.format_value(write.written_value)
        return (
            f"lost write: {lost_text} was acknowledged, "
            f"but all {read_count} later reads returned {value_text}"
        )
    text = f"{subject} after {new_text} had been {'read' if newer.f in READ_OPS else 'written'}"
    return f"stale read: {text}{context.stale_suffix}" if culprit.f in READ_OPS else text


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
    source_edges = (
        edge for edge in explanation.edges if edge.kind == "wr" or edge.label == CAS_CHAIN_LABEL
    )
    edges = (
        *source_edges,
        real_time_edge(newer_op.op_id, read.op_id),
        _anti_dependency_edge(read.op_id, newer_op.op_id),
    )
    ops = explanation.ops if newer_op in explanation.ops else (newer_op, *explanation.ops)
    return replace(
        explanation,
        code=FindingCode.REAL_TIME_CONFLICT,
        ops=ops,
        sentence=sentence,
        edges=edges,
        culprit=read,
        newer_op=newer_op,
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


def _anti_dependency_edge(read_id: int, write_id: int) -> DependencyEdge:
    return DependencyEdge(read_id, write_id, "rw", "saw an older value than this")


# Registers with unique values. An explanation is a cycle of necessary orderings: "rt" is real time,
# "wr" links a write to a read of its value, "ww" orders two values (by a compare-and-set or a
# real-time pair), and "rw" links a read to the write that replaced its value.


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
    initial value. `_build_explanation` converts these indices to operation IDs.
    """

    def __init__(self, history: History, conflict: RegisterConflict, last_op: Operation) -> None:
        self._history = history
        self._conflict = conflict
        self._last_op = last_op
        self._register: UniqueValueRegister = conflict.values
        self._involved = [*conflict.witnesses, *conflict.ops]

    def _describe(self, i: int) -> formatting.CallDescription:
        return describe_op(self._history, self._register.ops[i])

    def _build_explanation(
        self, code: FindingCode, sentence: str, edges: Sequence[DependencyEdge] = ()
    ) -> ViolationExplanation:
        """Build the explanation of this violation from a message and the edges to plot.

        The explanation lists the conflicting operations. `edges` refer to operations by their index
        in the register's history. The result refers to them by operation ID instead.
        """
        ops = self._register.ops
        by_id = {op.op_id: op for op in (*(ops[i] for i in self._involved), self._last_op)}
        edges = [
            replace(edge, source=ops[edge.source].op_id, target=ops[edge.target].op_id)
            for edge in edges
        ]
        kind = self._conflict.kind
        return ViolationExplanation(
            code, tuple(by_id.values()), tuple(dict.fromkeys(edges)), sentence, kind
        )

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
            return replace(self._build_explanation(code, text), failed_op_id=failed_id)

        call_time = self._history.ops[self._register.ops[writer].op_id].time
        return_time = self._history.ops[self._history.partner[self._last_op.op_id]].time
        gap_text = format_duration(call_time - return_time) + " " if self._history.is_timed else ""
        sentence = f"{text}, {gap_text}before {self._describe(writer).request_text} was called"
        self._involved.insert(0, writer)
        wr_edge = DependencyEdge(writer, reader, "wr", formatting.format_value(wanted))
        return self._build_explanation(
            FindingCode.FUTURE_VALUE, sentence, [real_time_edge(first, writer), wr_edge]
        )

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
        if call.is_failed and phrases.writes_value(call, wanted):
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
        return self._build_explanation(code, sentence, self._reads_from_edges(self._involved))

    def explain_block_cycle(self) -> ViolationExplanation:
        """Explain a violation in which each of two values must precede the other.

        The real-time order of one pair of operations puts the first value before the second.
        Another pair of operations requires the opposite order.
        """
        first = self._conflict.first_edge
        second = self._conflict.second_edge
        edges = self._reads_from_edges(self._involved)
        for (a, b), (c, back) in ((first, second), (second, first)):
            edges += self._forced_edges(a, b) + self._overwrite_edges(a, c, back)
        return self._build_explanation(
            FindingCode.REAL_TIME_CONFLICT, self._describe_real_time_pairs(first, second), edges
        )

    def _forced_edges(self, earlier: int, later: int) -> list[DependencyEdge]:
        """Return the plot edges that show the consequences of `earlier` preceding `later`.

        Both are operation indices, and `earlier` returned before `later` was called. So the value
        that `earlier` wrote or saw must have been written before the value of `later`. One edge
        connects those two writes. A real-time edge connects the operations themselves, unless they
        are those writes.

        If `later` is the read that revealed the violation, only the real-time edge is returned.
        """
        before = self._find_value_writer(earlier)
        after = self._find_value_writer(later)
        edges = []
        if before is not None and after is not None and not self._is_failing_reader(later):
            edges.append(self._version_order_edge(before, after, (earlier, later)))
        if earlier >= 0 and ((before, after) != (earlier, later) or self._is_failing_reader(later)):
            edges.append(real_time_edge(earlier, later))
        return edges

    def _overwrite_edges(self, a: int, c: int, back: int) -> list[DependencyEdge]:
        """Return a plot edge showing that a value was in use before a write replaced it.

        The arguments are operation indices. Operations `a` and `back` use values from one chain of
        compare-and-sets. Operation `c` uses the value of a write that must follow that whole chain.

        The edge leads to that write. It starts at `back` if `back` is the read that revealed the
        violation, and otherwise at the writer of the value that `back` uses. The result is a list
        with that one edge, or an empty list if the edge is not needed.
        """
        after = self._find_value_writer(c)
        if after is None or back < 0:
            return []
        if self._is_failing_reader(back):
            return [_anti_dependency_edge(back, after)]
        before = self._find_value_writer(a)
        chained = self._find_value_writer(back)
        if chained is None or chained == before:
            return []
        label = "no write can come between chained compare-and-sets"
        return [DependencyEdge(chained, after, "rw", label)]

    def _is_failing_reader(self, i: int) -> bool:
        """Return whether operation `i` is the violating read or compare-and-set."""
        return (
            self._register.ops[i].op_id == self._last_op.op_id and self._register.kind[i] != WRITE
        )

    def explain_chain_inversion(self) -> ViolationExplanation:
        """Explain a violation in which a newer value was seen before an older one.

        A chain of successful compare-and-sets fixes the order of the two values. But an operation
        on the newer value returned before an operation on the older value was called.
        """
        later, earlier = self._conflict.first_edge
        edges = [*self._reads_from_edges(self._involved), real_time_edge(later, earlier)]
        if self._register.kind[earlier] == READ:  # Otherwise the chain itself closes the cycle.
            reg = self._register
            indices = self._conflict.ops
            replacing = (
                i for i in indices if reg.kind[i] == CAS and reg.old[i] == reg.old[earlier]
            )
            edges += [_anti_dependency_edge(earlier, i) for i in replacing]
        return self._build_explanation(
            FindingCode.REAL_TIME_CONFLICT, self._describe_real_time_pairs((later, earlier)), edges
        )

    def explain_spurious_failure(self) -> ViolationExplanation:
        """Explain a compare-and-set that failed although its expected value was always present."""
        early, failed_cas = self._conflict.first_edge
        edges = self._reads_from_edges(self._conflict.ops)
        phrase = self._describe(failed_cas)
        value = formatting.format_value(self._register.ops[failed_cas].value[0])
        sentence = f"{phrase.full_text}, though the value was {value} all that time"
        if early >= 0:
            edges.append(real_time_edge(early, failed_cas))
            sentence += (
                f": {self._describe(early)} had completed before the compare-and-set was called"
            )
        if self._conflict.second_edge:
            late = self._describe(self._conflict.second_edge[1])
            edges.append(real_time_edge(failed_cas, self._conflict.second_edge[1]))
            sentence += f", and {late} was called after the compare-and-set had returned"
        else:
            sentence += (
                ", and nothing else can have been written before the compare-and-set returned"
            )
        return self._build_explanation(FindingCode.SPURIOUS_CAS_FAILURE, sentence, edges)

    def _reads_from_edges(self, indices: Sequence[int]) -> list[DependencyEdge]:
        """Return plot edges from writers to the operations that saw their values.

        Only the operations at `indices` are considered. Each edge leads from a write to a read or a
        successful compare-and-set that saw the written value.
        """
        reg = self._register
        writer_by_value = {reg.new[i]: i for i in indices if reg.new[i] >= 0}
        edges = []
        for i in indices:
            source = writer_by_value.get(reg.old[i])
            if source is None or source == i or reg.kind[i] == FAILED_CAS:
                continue
            if reg.kind[i] == CAS:
                edges.append(DependencyEdge(source, i, "ww", CAS_CHAIN_LABEL))
            else:
                edges.append(
                    DependencyEdge(source, i, "wr", formatting.format_value(reg.ops[i].result))
                )
        return edges

    def _version_order_edge(self, before: int, after: int, pair: tuple[int, int]) -> DependencyEdge:
        """Create a plot edge stating that the write `before` preceded the write `after`.

        The label cites the evidence: `pair[0]` returned before `pair[1]` was called.
        """
        earlier, later = (self._describe_with_value(i) if i >= 0 else "the start" for i in pair)
        label = f"{earlier} returned before {later} was called"
        return DependencyEdge(
            before, after, "ww", "was written before" if (before, after) == pair else label
        )

    def _describe_with_value(self, i: int) -> str:
        """Describe operation `i`, including the returned value if it is a read."""
        text = self._describe(i).request_text
        if self._register.kind[i] != READ:
            return text
        return f"{text} → {formatting.format_value(self._register.ops[i].result)}"

    def _find_value_writer(self, i: int) -> int | None:
        """Return the index of the writer of the value that operation `i` wrote or saw."""
        if i < 0 or self._register.new[i] >= 0:
            return i if i >= 0 else None
        return self._find_writer(self._register.old[i])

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
