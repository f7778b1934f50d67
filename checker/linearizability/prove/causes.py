"""Say which other violation of a register may be behind a result that merely looks out of order.

A lost write, a failed write that took effect, and a compare-and-set that is not atomic all make
some later read look stale. A cause keeps one defect from being shown as two. It changes neither a
verdict nor a signature.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.decide.portfolio import decide_bounded
from weaklink.checker.linearizability.encode.operations import Operation, take_prefix
from weaklink.checker.linearizability.prove.claims import RECHECK_SLICES
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.lost_writes import LossFinder, replaces_value
from weaklink.checker.linearizability.prove.register_index import (
    BEFORE_HISTORY,
    RegisterIndex,
    get_found_value,
)
from weaklink.checker.models.base import UNKNOWN
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history.history import History
from weaklink.harness.history.values import value_key, values_equal


class CauseFinder:
    """Finds the causes of the violations in one run.

    Args:
        history: The run's history.
        registers: Its invalid registers.
        losses: The finder of its lost writes.
        has_loss: Whether that has found any.
    """

    def __init__(
        self,
        history: History,
        registers: Sequence[RegisterIndex],
        losses: LossFinder,
        *,
        has_loss: bool,
    ) -> None:
        self._history = history
        self._losses = losses
        self._has_loss = has_loss
        self._failed_writes = {
            (value_key(op.key), value_key(op.value[1] if op.f == "cas" else op.value))
            for op in (call.invoke for call in history.calls if call.is_failed)
            if op.f in ("write", "put", "cas")
        }
        self._shows_failed_write = any(
            self._has_found_failed_write(index, op) for index in registers for op in index.ops
        )

    def find_cause(self, violation: KeyViolation, index: RegisterIndex) -> FindingCode | None:
        """Return the code of what may explain a violation of the register `index`, if anything.

        A loss or a failed delete is supposed only if the run proves another of its kind.
        """
        culprit = violation.last_op
        value = get_found_value(culprit)
        if value is UNKNOWN:
            return None
        if self._has_found_failed_write(index, culprit):
            return FindingCode.FAILED_WRITE_VISIBLE
        if not index.has_source(value, culprit.ret):
            return FindingCode.UNWRITTEN_VALUE
        may_be_deleted = (
            value is None
            and self._shows_failed_write
            and self._losses.follows_failed_delete(culprit)
        )
        if (may_be_deleted or self._has_loss) and _misses_vanished_updates(index, culprit):
            return FindingCode.FAILED_WRITE_VISIBLE if may_be_deleted else FindingCode.LOST_WRITE
        if culprit.f == "read" and _depends_on_comparisons(violation):
            return FindingCode.LOST_UPDATE
        return None

    def _has_found_failed_write(self, index: RegisterIndex, op: Operation) -> bool:
        value = get_found_value(op)
        if value is UNKNOWN or index.has_source(value, op.ret):
            return False
        key = self._history.ops[op.op_id].key
        return (value_key(key), value_key(value)) in self._failed_writes


def _depends_on_comparisons(violation: KeyViolation) -> bool:
    """Return whether a violation disappears if each compare-and-set is taken for a plain write."""
    if "cas" not in violation.ops.op_names():
        return False
    relaxed = [
        replace(op, f="write", value=op.written_value) if op.f == "cas" else op
        for op in take_prefix(violation.ops, violation.end_rank)
    ]
    verdict, _ = decide_bounded(violation.model, relaxed, RECHECK_SLICES)
    return verdict is not None and verdict.valid


def _misses_vanished_updates(index: RegisterIndex, culprit: Operation) -> bool:
    """Return whether `culprit` missed some updates, none of which was ever found again.

    A stale read usually misses a value that a later operation finds.
    """
    value = get_found_value(culprit)
    missed = list(_iter_missed_updates(index, culprit, value))
    return bool(missed) and not any(_is_found_again(index, op, culprit) for op in missed)


def _iter_missed_updates(
    index: RegisterIndex, culprit: Operation, value: Any
) -> Iterator[Operation]:
    """Yield the updates whose values the register had between getting `value` and `culprit`."""
    written_rank = settled_rank = BEFORE_HISTORY
    if not index.is_initial(value):
        source = index.list_writers(value)[0]
        written_rank = source.call
        settled_rank = min(op.ret for op in (source, *index.list_finders(value)))
    for update in index.updates:
        stored = update.written_value
        if update.ret < written_rank or update.call > culprit.call or values_equal(stored, value):
            continue
        signs = [update]
        if index.has_single_source(stored, culprit.call):
            signs += index.list_finders(stored)
        is_newer = replaces_value(update, value)
        if any(op.ret < culprit.call and (is_newer or op.call > settled_rank) for op in signs):
            yield update


def _is_found_again(index: RegisterIndex, update: Operation, culprit: Operation) -> bool:
    """Return whether an operation after `culprit` found a value that only `update` explains."""
    value = update.written_value
    for op in index.list_finders(value):
        if op.call < culprit.ret:
            continue
        rivals = (writer for writer in index.list_writers(value, op.ret) if writer is not update)
        if not any(writer.ret > culprit.call for writer in rivals):
            return True
    return False
