"""The blocks of a register with unique values, which register_zones.py defines and computes."""

from __future__ import annotations

from typing import NamedTuple

from weaklink.checker.linearizability.encode.arrays import IntColumn, new_column

# states of a value; OPTIONAL may or may not have been written
UNWRITTEN, NEEDED, OPTIONAL = range(3)


class BlockTable(NamedTuple):
    """The output of `check_zones`. A block is identified by its first value, and -1 means none.

    Attributes:
        state: By value: UNWRITTEN, NEEDED or OPTIONAL.
        writer: By value, the operation that wrote it.
        witness: By value, the operation that makes its indeterminate writer needed.
        block: By value, its block.
        position: By value, its index in the block's chain.
        successor: By value, the next value in the chain.
        min_ret: By value, the earliest return of its operations. It is written by then.
        max_call: By value, the latest call of its operations. It is not replaced before then.
        prior_call: By value, the latest call among the earlier values in the chain.
        start: By block, its earliest return (f).
        end: By block, its latest call (s).
        heads: The blocks in call order, terminated by -1.
        zone: By rank + 1, the s of the last forward zone that starts before that rank.
    """

    state: IntColumn
    writer: IntColumn
    witness: IntColumn
    block: IntColumn
    position: IntColumn
    successor: IntColumn
    min_ret: IntColumn
    max_call: IntColumn
    prior_call: IntColumn
    start: IntColumn
    end: IntColumn
    heads: IntColumn
    zone: IntColumn


def allocate_block_table(value_count: int, rank_count: int) -> BlockTable:
    """Allocate a BlockTable for `value_count` values and `rank_count` calls and returns."""
    return BlockTable(*map(new_column, [*11 * [value_count], value_count + 1, rank_count + 2]))
