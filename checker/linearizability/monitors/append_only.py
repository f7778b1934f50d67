"""Keys that only grow: lists with unique elements, and counters that count by one.

Every state comes once, and a read says which: the elements of the longest list that was read are
the order of their appends, and the answer of an increment is its place. So there is one chain of
states, and no search. `place` 0 is the initial state, and each change leads from place p - 1 to p.

1 Told     what was read fits together: of two lists one is the beginning of the other, no element
           or number comes twice, each element was appended by somebody.
2 Filled   the places up to the highest that was seen need a change each. For a list these are the
           appends of the elements. For a counter they are the increments with that answer, and for
           the rest increments without an answer: these are all alike, so the one that was called
           first takes the lowest free place. (Proof: what is below a place must not be called after
           something above it returned; the bound only rises with the place, so if any assignment
           is legal, the sorted one is.)
3 Last     appends that were acknowledged and are in no list that was read come after all that was
           read, in the order of their returns; those without an answer, and increments that no
           place needs, may not have happened.
4 Ordered  nothing above a place returned before something below it was called.

This is exact: 1 to 3 are forced, and where 4 holds the places are an order that real time allows.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.linearizability.monitors.bad_prefix import (
    WHOLE_HISTORY,
    Contradiction,
    PrefixSearch,
    find_first_bad_return,
    has_unique_values,
)
from weaklink.checker.models.base import UNKNOWN, Model, strict_key
from weaklink.checker.models.collections import AppendListModel
from weaklink.checker.models.counter import CounterModel

PHANTOM = "phantom"  # the task saw a value that nobody can have made
DIVERGENT_READS = "lists that part"  # two reads
# two tasks that made one value, or a read that has it twice and its append
DUPLICATE = "done twice"
# The first task comes after the second in the chain, but returned before that was called. If both
# are reads, a third is the change between them.
OUT_OF_ORDER = "out of order"


class StateChain(Struct):
    """For each place, the task that led to it and those that saw it. The start is at `start`."""

    writers: dict[int, Operation]
    readers: dict[int, list[Operation]]
    start: int = 0

    def max_position(self) -> int:
        """The highest place."""
        return max([self.start, *self.writers, *self.readers])

    def highest_op(self) -> Operation:
        """An operation at the highest place."""
        max_position = self.max_position()
        return self.writers.get(max_position) or self.readers[max_position][0]

    def deadlines(self) -> dict[int, int]:
        """For each place above the first, the rank by which it had been reached at the latest."""
        deadlines, deadline = {}, FOREVER
        for position in range(self.max_position(), self.start, -1):
            write_ret = self.writers[position].ret if position in self.writers else FOREVER
            read_rets = [op.ret for op in self.readers.get(position, ())]
            deadline = deadlines[position] = min(deadline, write_ret, *read_rets)
        return deadlines


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Whether these tasks are of a key that only grows, as this file means it."""
    if type(model) is AppendListModel:
        result_types = {type(op.result) for op in ops if op.f == "read" and op.is_certain}
        are_lists = result_types <= {tuple, type(None)}  # (a map is a tuple of another type)
        return are_lists and has_unique_values(ops, "append")
    if type(model) is not CounterModel:
        return False
    all_by_one = all(type(op.value) is int and op.value == 1 for op in ops if op.f == "increment")
    return all_by_one and all(_has_numeric_result(op) for op in ops)


def _has_numeric_result(op: Operation) -> bool:
    if op.result is UNKNOWN:
        return True
    return type(op.result) is int or (op.f == "read" and op.result is None)


def find_first_violation(model: Model, ops: Sequence[Operation], slack: int = 0) -> PrefixSearch:
    """The rank of the return that ends the shortest prefix with a violation, or None. Yields after
    every look at a prefix. With `slack` a read may be so many changes behind."""
    return find_first_bad_return(lambda end: explain_violation(model, ops, end, slack), ops)


def explain_violation(
    model: Model, ops: Sequence[Operation], end: int, slack: int = 0
) -> Contradiction | None:
    """Why the prefix up to rank `end` has no order, or None. What returned later may not have
    happened, and if it did, then with the same answer."""
    chain = build_chain(model, ops, end)
    return check_real_time_order(chain, slack) if isinstance(chain, StateChain) else chain


def build_chain(
    model: Model, ops: Sequence[Operation], end: int = WHOLE_HISTORY
) -> StateChain | Contradiction:
    """The places of a key that only grows, or why there are none."""
    invoked = [op for op in ops if op.call <= end]
    return (
        _build_list_chain(invoked, end)
        if type(model) is AppendListModel
        else _build_counter_chain(invoked, end)
    )


def _build_list_chain(invoked: Sequence[Operation], end: int) -> StateChain | Contradiction:
    unread_appends = {strict_key(op.value): op for op in invoked if op.f == "append"}
    reads = [op for op in invoked if op.f == "read" and op.ret <= end]
    reads.sort(key=lambda read: -len(read.result or ()))
    longest = tuple(map(strict_key, reads[0].result or ())) if reads else ()
    readers: dict[int, list[Operation]] = {}
    for read in reads:
        elements = tuple(map(strict_key, read.result or ()))
        if longest[: len(elements)] != elements:
            return Contradiction(DIVERGENT_READS, (reads[0], read))
        readers.setdefault(len(elements), []).append(read)
    appends: list[Operation] = []
    for i, element in enumerate(longest):
        if element in unread_appends:
            appends.append(unread_appends.pop(element))
        elif (earlier := longest.index(element)) < i:
            return Contradiction(DUPLICATE, (reads[0], appends[earlier]), appends[earlier].value)
        else:
            return Contradiction(PHANTOM, (reads[0],), reads[0].result[i])
    appends += sorted(
        (op for op in unread_appends.values() if op.ret <= end), key=lambda op: op.ret
    )
    return StateChain(dict(enumerate(appends, 1)), readers)


def _build_counter_chain(invoked: Sequence[Operation], end: int) -> StateChain | Contradiction:
    chain = StateChain({}, {})
    for op in invoked:
        if op.ret > end or op.result is UNKNOWN:
            continue
        position = op.result or 0
        if position < (op.f == "increment"):
            return Contradiction(PHANTOM, (op,), position)
        if op.f == "read":
            chain.readers.setdefault(position, []).append(op)
        elif (first := chain.writers.setdefault(position, op)) is not op:
            return Contradiction(DUPLICATE, (first, op), position)
    pending = [op for op in invoked if op.f == "increment" and op.ret > end]
    return (
        chain
        if _fill_gaps(chain, pending)
        else Contradiction(PHANTOM, (chain.highest_op(),), chain.max_position())
    )


def _fill_gaps(chain: StateChain, pending: Sequence[Operation]) -> bool:
    """Give each free place one of the increments that had not returned; false if they are too few.
    One that will be answered later can have no other place than that answer."""
    if chain.max_position() > len(chain.writers) + len(pending):
        return False
    by_result = {op.result: op for op in reversed(pending)}
    indeterminate = (op for op in pending if op.result is UNKNOWN)
    for position, deadline in reversed(chain.deadlines().items()):
        if position not in chain.writers:
            op = by_result.get(position)
            op = op if op and op.call <= deadline else next(indeterminate, None)
            if op is None:
                return False
            chain.writers[position] = op
    return True


def check_real_time_order(chain: StateChain, slack: int = 0) -> Contradiction | None:
    """Part 4: go up, with the latest call so far. With `slack` a read's call bounds only what comes
    so many places later, since it may have seen less than there was."""
    last_called: Operation | None = None  # of all that lies below, the one that was called last
    next_write: Operation | None = None  # the one that came after it, if it is a read
    for position in range(chain.start, chain.max_position() + 1):
        writer = [chain.writers[position]] if position in chain.writers else []
        readers = chain.readers.get(position, [])
        bounding_readers = [op for op in readers if op.f != "read"]
        bounding_readers += [op for op in chain.readers.get(position - slack, ()) if op.f == "read"]
        for to_check, to_record in ((writer, writer), (readers, bounding_readers)):
            for op in to_check:
                if last_called and op.ret < last_called.call:
                    between = (
                        (next_write,) if next_write and op.f == last_called.f == "read" else ()
                    )
                    return Contradiction(OUT_OF_ORDER, (op, last_called, *between))
            for op in to_record:
                if last_called is None or op.call > last_called.call:
                    last_called, next_write = op, chain.writers.get(position - slack + 1)
    return None
