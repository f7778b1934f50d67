"""The rules for registers in which no value is written twice, as a kernel that takes linear time.

Each value has one writer, so every read says which write it saw. A plain write, and the
compare-and-sets that followed it one from the other, form a *block*: a compare-and-set comes right
after the value it compared with, so nothing comes between the operations of a block, and blocks can
be put in order as a whole. Source: Gibbons and Korach 1997 (reads and writes, zones); the chains of
compare-and-sets and unknown outcomes are ours.

1 Needed   are the operations that took effect, and the writers of every value that was read or
           compared with. No writer: *phantom*. Other unknown operations may be left out.
2 Chains   two needed compare-and-sets of one old value: *double cas*. One in no block: *cas cycle*.
3 Inside   along a block's chain, no operation may have returned before one that comes earlier in
           the chain was called: *order inside a block*.
4 Between  f is a block's least return, s its greatest call. Block A comes before block B in real
           time exactly if f(A) < s(B). A cycle of blocks exists exactly if two blocks are each
           before the other: the block with the least f on a cycle is before every other on it, also
           before its predecessor. With f < s a block is a forward zone [f, s], else a backward zone
           [s, f]: two blocks are each before the other exactly if two forward zones overlap, or a
           backward zone lies inside a forward one. If none do, order the blocks by real time.

Ranks are small numbers and all different, so zones are not sorted but put at the place of their f.
"""

from __future__ import annotations

from typing import NamedTuple

from weaklink.checker.linearizability.encode.arrays import IntColumn, upper_bound
from weaklink.checker.linearizability.encode.operations import (
    CAS,
    FAILED_CAS,
    FOREVER,
    IMPOSSIBLE_FAILURE,
    NO_OP,
    READ,
)
from weaklink.checker.linearizability.encode.register_values import (
    INITIAL_VALUE_ID,
    RegisterColumns,
)

UNWRITTEN, NEEDED, OPTIONAL = range(3)  # a value; UNNEEDED: it may have been written, or not

# What is wrong: its kind; a rank up to which there is no order either, since all that contradicts
# itself was answered by then; and two numbers, of which the comment on each kind tells.
ZoneViolation = tuple[int, int, int, int]
NO_VIOLATION = 0
IMPOSSIBLE_CAS_FAILURE = 1  # the refusal that saw what it compared with
PHANTOM = 2  # the task that needs a value without a writer
DOUBLE_CAS = 3  # both compare-and-sets
ORDER_WITHIN_BLOCK = 4  # the value of which an operation returned too early
CAS_CYCLE = 5
ORDER_BETWEEN_BLOCKS = 6  # the s of both blocks


class BlockTable(NamedTuple):
    """What `check_zones` finds out. A block is called by its first value.

    By value: its `state`, its `writer`, and the task `witness` which an unanswered writer is needed. Its
    `block`, its `position` in the chain, and the value `successor` it. The least return of its operations
    (it has come by then at the `min_ret`), their greatest call (it goes then at the `max_call`), and
    the greatest call of the chain `prior_call` it. What is not there is -1.

    By block: `start` is its f and `end` its s. `heads` lists the blocks by call and ends with -1.
    By rank + 1: `zone` is the s of the last forward zone that starts before that rank.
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


def block_table_sizes(value_count: int, rank_count: int) -> list[int]:
    """How long the members of Blocks are."""
    return [*11 * [value_count], value_count + 1, rank_count + 2]


def check_zones(ops: RegisterColumns, end: int, blocks: BlockTable) -> ZoneViolation:
    """The first thing that is wrong with the prefix up to rank `end`, apart from refusals that do
    not say what they saw. What returned later may not have happened."""
    state, writer, successor, block = blocks.state, blocks.writer, blocks.successor, blocks.block
    min_ret, max_call, new = blocks.min_ret, blocks.max_call, ops.new
    for value in range(len(state)):
        state[value], min_ret[value] = UNWRITTEN, FOREVER
        writer[value] = successor[value] = block[value] = max_call[value] = -1
    state[INITIAL_VALUE_ID], min_ret[INITIAL_VALUE_ID] = NEEDED, -1
    call_count = count_called_by(ops.call, end)
    for i in range(call_count):
        if new[i] >= 0:
            state[new[i]], writer[new[i]] = OPTIONAL, i
    violation = _mark_needed(ops, call_count, end, blocks)
    if violation[0] == NO_VIOLATION:
        violation = _link_chains(ops, call_count, end, blocks)
    if violation[0] == NO_VIOLATION:
        violation = _check_within_blocks(ops, end, blocks)
    if violation[0] == NO_VIOLATION:
        violation = _check_between_blocks(ops, end, blocks)
    return violation


def count_called_by(calls: IntColumn, rank: int) -> int:
    """How many tasks were called by this rank."""
    return upper_bound(calls, 0, len(calls), rank)


def _mark_needed(
    ops: RegisterColumns, call_count: int, end: int, blocks: BlockTable
) -> ZoneViolation:
    """Part 1. A compare-and-set that is needed needs the writer of its old value too."""
    call, ret, kind, old, new = ops
    state, min_ret, max_call = blocks.state, blocks.min_ret, blocks.max_call
    for i in range(call_count):
        if ret[i] > end or kind[i] == FAILED_CAS or kind[i] == NO_OP:
            continue
        if kind[i] == IMPOSSIBLE_FAILURE:
            return IMPOSSIBLE_CAS_FAILURE, ret[i], i, -1
        value = old[i]
        if kind[i] != READ:
            value = new[i]
            state[value] = NEEDED
        if ret[i] < min_ret[value]:
            min_ret[value] = ret[i]
        max_call[value] = call[i]
        witness, value = i, old[i]
        while value >= 0 and state[value] != NEEDED:
            if state[value] == UNWRITTEN:
                return PHANTOM, ret[i], i, -1
            state[value], blocks.witness[value] = NEEDED, witness
            witness = blocks.writer[value]
            value = old[witness]
    return NO_VIOLATION, end, -1, -1


def _link_chains(
    ops: RegisterColumns, call_count: int, end: int, blocks: BlockTable
) -> ZoneViolation:
    """Part 2: link the chains, and list the blocks."""
    call, _, kind, old, new = ops
    state, successor, max_call, heads = (
        blocks.state,
        blocks.successor,
        blocks.max_call,
        blocks.heads,
    )
    heads[0], count = INITIAL_VALUE_ID, 1
    for i in range(call_count):
        value = new[i]
        if value < 0 or state[value] != NEEDED:
            continue
        if call[i] > max_call[value]:
            max_call[value] = call[i]
        if kind[i] != CAS:
            heads[count] = value
            count += 1
        elif successor[old[i]] < 0:
            successor[old[i]] = value
        else:
            other = successor[old[i]]
            rank = max(blocks.min_ret[value], blocks.min_ret[other])
            return DOUBLE_CAS, min(rank, end), blocks.writer[other], i
    heads[count] = -1
    return NO_VIOLATION, end, -1, -1


def _check_within_blocks(ops: RegisterColumns, end: int, blocks: BlockTable) -> ZoneViolation:
    """Part 3: go along each block. What is needed and is not reached so is on a cycle."""
    min_ret, max_call = blocks.min_ret, blocks.max_call
    for head in blocks.heads:
        if head < 0:
            break
        value, position, start, prior_call = head, 0, FOREVER, -1
        while value >= 0:
            blocks.block[value], blocks.position[value], blocks.prior_call[value] = (
                head,
                position,
                prior_call,
            )
            if value != INITIAL_VALUE_ID and min_ret[value] < ops.call[blocks.writer[value]]:
                return ORDER_WITHIN_BLOCK, min_ret[value], value, -1
            if min_ret[value] < prior_call:
                return ORDER_WITHIN_BLOCK, _return_rank(ops, prior_call, end), value, -1
            start = min_ret[value] if min_ret[value] < start else start
            prior_call = max_call[value] if max_call[value] > prior_call else prior_call
            value, position = blocks.successor[value], position + 1
        blocks.start[head], blocks.end[head] = start, prior_call
    for value in range(len(min_ret)):
        if blocks.block[value] < 0 and blocks.state[value] == NEEDED:
            return CAS_CYCLE, end, -1, -1
    return NO_VIOLATION, end, -1, -1


def _check_between_blocks(ops: RegisterColumns, end: int, blocks: BlockTable) -> ZoneViolation:
    """Part 4: first the forward zones among themselves, then the backward ones."""
    zone, f, s = blocks.zone, blocks.start, blocks.end
    for i in range(len(zone)):
        zone[i] = -1
    for b in blocks.heads:
        if b < 0:
            break
        if f[b] < s[b]:
            zone[f[b] + 1] = s[b]
    last_end = -1
    for i in range(len(zone)):
        zone_end, zone[i] = zone[i], last_end
        if zone_end >= 0:
            if i - 1 < last_end:
                rank = max(_return_rank(ops, last_end, end), _return_rank(ops, zone_end, end))
                return ORDER_BETWEEN_BLOCKS, rank, last_end, zone_end
            last_end = zone_end
    for b in blocks.heads:
        if b < 0:
            break
        outer_end = zone[s[b] + 1]
        if s[b] <= f[b] < outer_end:
            rank = max(f[b], _return_rank(ops, s[b], end), _return_rank(ops, outer_end, end))
            return ORDER_BETWEEN_BLOCKS, rank, outer_end, s[b]
    return NO_VIOLATION, end, -1, -1


def _return_rank(ops: RegisterColumns, call: int, end: int) -> int:
    """When the task that was called at this rank returned; `end` if it had not by then."""
    return min(ops.ret[count_called_by(ops.call, call) - 1], end)
