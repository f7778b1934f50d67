"""Reduce a register whose only repeated value is null to one with three values.

Deletes write null again and again, so the monitor for unique values does not apply. With thousands
of values and many clients, a search is slow too. A history is linearizable if and only if both of
these are:

1. The history in which each delete writes a value of its own, and nothing observes null. The
   monitor for unique values decides it.
2. The history in which each *block* is contracted. A block is a write or a compare-and-set from
   null, the chain of compare-and-sets that follows it, and the reads of all their values. Its
   operations are consecutive in any linearization, and the first check shows that they have a legal
   order. So it only matters when the block holds the register: at least from the first return among
   its operations to the last call, or for an instant between the two if the call comes first
   (Gibbons and Korach, "Testing Shared Memories", 1997). Holding it longer never helps another
   operation. The compiled search decides this history.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from itertools import count
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.decide.monitors import register
from weaklink.checker.linearizability.decide.monitors.bad_prefix import (
    PrefixSearch,
    find_shortest_bad_prefix,
    return_ranks,
)
from weaklink.checker.linearizability.encode.operations import (
    Operation,
    as_op_table,
    classify_ops,
    take_prefix,
)
from weaklink.checker.models.base import UNKNOWN, Model
from weaklink.checker.models.register import CasRegisterModel
from weaklink.harness.history.values import value_key, values_equal

# The values of the contracted history, besides null.
INSTANT = 1  # Written by a block that may hold the register for only an instant.
HELD = 2  # Written at the start of any other block, and read at its end.
# Ranks are multiplied by this, to make room for the operations that stand for a block.
SCALE = 4


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Return whether a register starts as null, and is written no other value twice.

    Only a write may store null, and each failed compare-and-set must report another value than it
    expected.
    """
    if not register.is_applicable(model, ops) or model.initial()[0] is not None:
        return False
    written: set[Hashable] = set()
    classes, class_ids = classify_ops(ops)  # Most histories are rejected after a few operations.
    for class_id in class_ids:
        f, value, result = classes[class_id]
        if f == "refused" and (result is UNKNOWN or values_equal(result, value[0])):
            return False
        if f == "cas" or (f == "write" and value is not None):
            stored = value[1] if f == "cas" else value
            if stored is None or value_key(stored) in written:
                return False
            written.add(value_key(stored))
    return True


def find_first_violation(
    ops: Sequence[Operation], search: Callable[[Model, Sequence[Operation]], PrefixSearch]
) -> PrefixSearch:
    """Find the first response at which the history stops being linearizable, or return None.

    `search` does the same for any history of a model.
    """
    model = CasRegisterModel()
    numbered = _number_values(ops)

    def check_prefix(end: int) -> PrefixSearch:
        prefix = take_prefix(numbered, end)
        rank = yield from register.find_first_violation(model, _hide_nulls(prefix))
        if rank is not None:
            return rank
        rank = yield from search(model, _contract_blocks(prefix))
        return None if rank is None else end

    return find_shortest_bad_prefix(check_prefix, return_ranks(ops))


def _number_values(ops: Sequence[Operation]) -> list[Operation]:
    """Replace values with positive integers, and failed compare-and-sets with reads."""
    numbers: dict[Hashable, int] = {}

    def number(value: Any) -> int | None:
        return None if value is None else numbers.setdefault(value_key(value), len(numbers) + 1)

    numbered = []
    for op in ops:
        if op.f == "write":
            numbered.append(replace(op, value=number(op.value), result=UNKNOWN))
        elif op.f == "cas":
            numbered.append(replace(op, value=tuple(map(number, op.value)), result=UNKNOWN))
        elif op.result is not UNKNOWN:
            numbered.append(replace(op, f="read", value=None, result=number(op.result)))
    return numbered


def _hide_nulls(ops: Sequence[Operation]) -> Sequence[Operation]:
    """Give each delete a negative value, and remove every observation of null."""
    tombstones = count(-1, -1)
    hidden = []
    for op in ops:
        if op.f == "write" and op.value is None:
            hidden.append(replace(op, value=next(tombstones)))
        elif op.f == "cas" and op.value[0] is None:
            hidden.append(replace(op, f="write", value=op.written_value))
        elif op.f != "read" or op.result is not None:
            hidden.append(op)
    return as_op_table(hidden)


def _contract_blocks(ops: Sequence[Operation]) -> list[Operation]:
    """Replace each block with one or two operations, and keep the deletes and reads of null."""
    contracted = []
    for op in ops:
        is_delete = op.f == "write" and op.value is None
        if is_delete or (op.f == "read" and op.result is None and op.is_certain):
            ret = SCALE * op.ret if op.is_certain else op.ret
            contracted.append(replace(op, call=SCALE * op.call, ret=ret))

    for first, *others in _list_blocks(ops):
        first_return = SCALE * min(op.ret for op in (first, *others))
        last_call = SCALE * max(op.call for op in (first, *others))
        value = INSTANT if last_call < first_return else HELD
        start = replace(first, value=(None, value) if first.f == "cas" else value, ret=first_return)
        if value == INSTANT:
            contracted.append(replace(start, call=last_call))
        else:
            contracted.append(replace(start, call=first_return - 1))
            contracted.append(Operation("read", None, HELD, last_call, last_call + 1, first.op_id))
    return sorted(contracted, key=lambda op: op.call)


def _list_blocks(ops: Sequence[Operation]) -> list[list[Operation]]:
    """Return the operations of each block that certainly took effect, its first write first."""
    writers = {op.written_value: op for op in ops if op.f != "read"}
    blocks: list[list[Operation]] = []
    block_by_value: dict[int, list[Operation]] = {}

    def find_block(value: int) -> list[Operation]:
        chain = []  # The updates that led to `value`, newest first.
        while value not in block_by_value:
            writer = writers[value]
            chain.append(writer)
            if writer.f == "write" or writer.value[0] is None:
                blocks.append([])
                block_by_value[value] = blocks[-1]
            else:
                value = writer.value[0]
        block = block_by_value[value]
        block += reversed(chain)
        block_by_value.update((writer.written_value, block) for writer in chain)
        return block

    for op in ops:
        value = op.result if op.f == "read" else op.written_value
        if op.is_certain and value is not None:
            block = find_block(value)
            if op.f == "read":
                block.append(op)
    return blocks
