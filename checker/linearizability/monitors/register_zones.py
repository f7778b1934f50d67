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

from weaklink.checker.linearizability.encode.arrays import Ints, beyond
from weaklink.checker.linearizability.encode.operations import (
    CAS,
    FOREVER,
    NEVER,
    NOTHING,
    READ,
    REFUSED,
)
from weaklink.checker.linearizability.encode.register_values import INITIAL, Columns

UNWRITTEN, NEEDED, UNNEEDED = range(3)  # a value; UNNEEDED: it may have been written, or not

# What is wrong: its kind; a rank up to which there is no order either, since all that contradicts
# itself was answered by then; and two numbers, of which the comment on each kind tells.
Fault = tuple[int, int, int, int]
FINE = 0
IMPOSSIBLE = 1  # the refusal that saw what it compared with
PHANTOM = 2  # the task that needs a value without a writer
DOUBLE_CAS = 3  # both compare-and-sets
INSIDE = 4  # the value of which an operation returned too early
CAS_CYCLE = 5
BETWEEN = 6  # the s of both blocks


class Blocks(NamedTuple):
    """What `judge` finds out. A block is called by its first value.

    By value: its `state`, its `writer`, and the task `by` which an unanswered writer is needed. Its
    `block`, its `place` in the chain, and the value `after` it. The least return of its operations
    (it has come by then at the `latest`), their greatest call (it goes then at the `earliest`), and
    the greatest call of the chain `before` it. What is not there is -1.

    By block: `start` is its f and `end` its s. `firsts` lists the blocks by call and ends with -1.
    By rank + 1: `zone` is the s of the last forward zone that starts before that rank.
    """

    state: Ints
    writer: Ints
    by: Ints
    block: Ints
    place: Ints
    after: Ints
    latest: Ints
    earliest: Ints
    before: Ints
    start: Ints
    end: Ints
    firsts: Ints
    zone: Ints


def sizes(values: int, ranks: int) -> list[int]:
    """How long the members of Blocks are."""
    return [*11 * [values], values + 1, ranks + 2]


def judge(tasks: Columns, end: int, blocks: Blocks) -> Fault:
    """The first thing that is wrong with the prefix up to rank `end`, apart from refusals that do
    not say what they saw. What returned later may not have happened."""
    state, writer, after, block = blocks.state, blocks.writer, blocks.after, blocks.block
    latest, earliest, new = blocks.latest, blocks.earliest, tasks.new
    for value in range(len(state)):
        state[value], latest[value] = UNWRITTEN, FOREVER
        writer[value] = after[value] = block[value] = earliest[value] = -1
    state[INITIAL], latest[INITIAL] = NEEDED, -1
    known = called_by(tasks.call, end)
    for i in range(known):
        if new[i] >= 0:
            state[new[i]], writer[new[i]] = UNNEEDED, i
    fault = _need(tasks, known, end, blocks)
    if fault[0] == FINE:
        fault = _link(tasks, known, end, blocks)
    if fault[0] == FINE:
        fault = _walk(tasks, end, blocks)
    if fault[0] == FINE:
        fault = _between(tasks, end, blocks)
    return fault


def called_by(calls: Ints, rank: int) -> int:
    """How many tasks were called by this rank."""
    return beyond(calls, 0, len(calls), rank)


def _need(tasks: Columns, known: int, end: int, blocks: Blocks) -> Fault:
    """Part 1. A compare-and-set that is needed needs the writer of its old value too."""
    call, ret, kind, old, new = tasks
    state, latest, earliest = blocks.state, blocks.latest, blocks.earliest
    for i in range(known):
        if ret[i] > end or kind[i] == REFUSED or kind[i] == NOTHING:
            continue
        if kind[i] == NEVER:
            return IMPOSSIBLE, ret[i], i, -1
        value = old[i]
        if kind[i] != READ:
            value = new[i]
            state[value] = NEEDED
        if ret[i] < latest[value]:
            latest[value] = ret[i]
        earliest[value] = call[i]
        by, value = i, old[i]
        while value >= 0 and state[value] != NEEDED:
            if state[value] == UNWRITTEN:
                return PHANTOM, ret[i], i, -1
            state[value], blocks.by[value] = NEEDED, by
            by = blocks.writer[value]
            value = old[by]
    return FINE, end, -1, -1


def _link(tasks: Columns, known: int, end: int, blocks: Blocks) -> Fault:
    """Part 2: link the chains, and list the blocks."""
    call, _, kind, old, new = tasks
    state, after, earliest, firsts = blocks.state, blocks.after, blocks.earliest, blocks.firsts
    firsts[0], count = INITIAL, 1
    for i in range(known):
        value = new[i]
        if value < 0 or state[value] != NEEDED:
            continue
        if call[i] > earliest[value]:
            earliest[value] = call[i]
        if kind[i] != CAS:
            firsts[count] = value
            count += 1
        elif after[old[i]] < 0:
            after[old[i]] = value
        else:
            other = after[old[i]]
            seen = max(blocks.latest[value], blocks.latest[other])
            return DOUBLE_CAS, min(seen, end), blocks.writer[other], i
    firsts[count] = -1
    return FINE, end, -1, -1


def _walk(tasks: Columns, end: int, blocks: Blocks) -> Fault:
    """Part 3: go along each block. What is needed and is not reached so is on a cycle."""
    latest, earliest = blocks.latest, blocks.earliest
    for first in blocks.firsts:
        if first < 0:
            break
        value, place, start, before = first, 0, FOREVER, -1
        while value >= 0:
            blocks.block[value], blocks.place[value], blocks.before[value] = first, place, before
            if value != INITIAL and latest[value] < tasks.call[blocks.writer[value]]:
                return INSIDE, latest[value], value, -1
            if latest[value] < before:
                return INSIDE, _answered(tasks, before, end), value, -1
            start = latest[value] if latest[value] < start else start
            before = earliest[value] if earliest[value] > before else before
            value, place = blocks.after[value], place + 1
        blocks.start[first], blocks.end[first] = start, before
    for value in range(len(latest)):
        if blocks.block[value] < 0 and blocks.state[value] == NEEDED:
            return CAS_CYCLE, end, -1, -1
    return FINE, end, -1, -1


def _between(tasks: Columns, end: int, blocks: Blocks) -> Fault:
    """Part 4: first the forward zones among themselves, then the backward ones."""
    zone, f, s = blocks.zone, blocks.start, blocks.end
    for at in range(len(zone)):
        zone[at] = -1
    for b in blocks.firsts:
        if b < 0:
            break
        if f[b] < s[b]:
            zone[f[b] + 1] = s[b]
    last = -1
    for at in range(len(zone)):
        here, zone[at] = zone[at], last
        if here >= 0:
            if at - 1 < last:
                seen = max(_answered(tasks, last, end), _answered(tasks, here, end))
                return BETWEEN, seen, last, here
            last = here
    for b in blocks.firsts:
        if b < 0:
            break
        around = zone[s[b] + 1]
        if s[b] <= f[b] < around:
            seen = max(f[b], _answered(tasks, s[b], end), _answered(tasks, around, end))
            return BETWEEN, seen, around, s[b]
    return FINE, end, -1, -1


def _answered(tasks: Columns, call: int, end: int) -> int:
    """When the task that was called at this rank returned; `end` if it had not by then."""
    return min(tasks.ret[called_by(tasks.call, call) - 1], end)
