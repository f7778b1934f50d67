"""A monitor for append-only keys: lists of unique elements, and counters that increment by one.

No state occurs twice, and each read identifies the state that it saw. The longest list that was
read gives the order of the appends, and the result of an increment gives its position. The states
therefore form a single chain, and no search is needed. Position 0 is the initial state, and each
update leads from position p - 1 to p.

1. Consistency. Of any two lists that were read, one is a prefix of the other. No element or counter
   value occurs twice, and every element was appended by some operation.
2. Gaps. Each position up to the highest one observed needs an update. For a list, these are the
   appends of its elements. For a counter, they are the increments with that result, and
   indeterminate increments for the remaining positions. Indeterminate increments are
   interchangeable, so the earliest call takes the lowest free position. (Proof: an operation must
   not be called after one at a higher position has returned. This bound only rises with the
   position, so if any assignment is legal, the sorted one is.)
3. Tail. Acknowledged appends that no read saw come after everything that was read, in return order.
   Indeterminate appends that no read saw, and increments that no position needs, may not have
   happened.
4. Real-time order. No operation returned before one at a lower position was called.

The check is exact: steps 1 to 3 are forced, and if step 4 holds, the chain is a linearization.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from weaklink.checker.linearizability.decide.monitors.bad_prefix import (
    WHOLE_HISTORY,
    Contradiction,
    PrefixSearch,
    find_first_bad_return,
    has_unique_values,
)
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.models.base import UNKNOWN, Model
from weaklink.checker.models.collections import AppendListModel
from weaklink.checker.models.counter import CounterModel
from weaklink.harness.history.values import value_key

PHANTOM = "phantom"  # ops: the operation that saw a value that no operation can have produced
DIVERGENT_READS = "divergent lists"  # two reads
# ops: two operations that produced the same value, or a read that contains it twice and its append
DUPLICATE = "applied twice"
# The first operation follows the second in the chain, but returned before the second was called. If
# both are reads, a third operation is the update between them.
OUT_OF_ORDER = "out of order"


class StateChain(Struct):
    """The successive states of a key, numbered by position.

    Attributes:
        writers: The operation that produced each position.
        readers: The operations that observed each position.
        start: The position of the initial state.
    """

    writers: dict[int, Operation]
    readers: dict[int, list[Operation]]
    start: int = 0

    def max_position(self) -> int:
        """Return the position of the latest state that any operation wrote or read.

        A state's position is the length of the list, or the value of the counter.
        """
        return max([self.start, *self.writers, *self.readers])

    def highest_op(self) -> Operation:
        """Return an operation that wrote or read the latest state in the chain."""
        max_position = self.max_position()
        return self.writers.get(max_position) or self.readers[max_position][0]

    def deadlines(self) -> dict[int, int]:
        """Return the latest moment by which each state in the chain must have existed.

        The keys are the positions of the states, excluding the initial state. Each value is an
        event number: that of the earliest return of any operation that wrote or read this state or
        a later one.
        """
        deadlines = {}
        deadline = FOREVER
        for position in range(self.max_position(), self.start, -1):
            write_ret = self.writers[position].ret if position in self.writers else FOREVER
            read_rets = [op.ret for op in self.readers.get(position, ())]
            deadline = deadlines[position] = min(deadline, write_ret, *read_rets)
        return deadlines


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Return whether this module's fast linearizability check can be used for `ops`.

    The check supports append-only lists whose elements are unique, and counters whose increments
    are all 1.
    """
    if type(model) is AppendListModel:
        result_types = {type(op.result) for op in ops if op.f == "read" and op.is_certain}
        are_lists = result_types <= {tuple, type(None)}  # Maps are a subclass of tuple.
        return are_lists and has_unique_values(ops, "append")
    if type(model) is not CounterModel:
        return False
    all_by_one = all(type(op.value) is int and op.value == 1 for op in ops if op.f == "increment")
    return all_by_one and all(_has_numeric_result(op) for op in ops)


def _has_numeric_result(op: Operation) -> bool:
    """Return whether a counter operation's result is an integer, unknown, or a null read."""
    if op.result is UNKNOWN:
        return True
    return type(op.result) is int or (op.f == "read" and op.result is None)


def find_first_violation(model: Model, ops: Sequence[Operation], slack: int = 0) -> PrefixSearch:
    """Search for the first return event at which `ops` stop being linearizable.

    Calls and returns are numbered in time order. The search is a generator that yields after each
    prefix that it checks. Its return value is the number of the event, or None if `ops` are
    linearizable. `slack` is the number of updates by which a read may be stale.
    """
    return find_first_bad_return(lambda end: explain_violation(model, ops, end, slack), ops)


def explain_violation(
    model: Model, ops: Sequence[Operation], end: int, slack: int = 0
) -> Contradiction | None:
    """Return why a prefix of `ops` is not linearizable, or None if it is linearizable.

    Calls and returns are numbered in time order, and the prefix ends with number `end`. An
    operation that returns after `end` either has not taken effect, or has its recorded result.
    `slack` is the number of updates by which a read may be stale.
    """
    chain = build_chain(model, ops, end)
    return check_real_time_order(chain, slack) if isinstance(chain, StateChain) else chain


def build_chain(
    model: Model, ops: Sequence[Operation], end: int = WHOLE_HISTORY
) -> StateChain | Contradiction:
    """Reconstruct the sequence of states of an append-only list or a counter.

    The calls and returns in `ops` are numbered in time order, and only those up to number `end` are
    used. The result has the operations that wrote and read each state. If no single sequence
    explains the results, a Contradiction is returned instead.
    """
    invoked = [op for op in ops if op.call <= end]
    return (
        _build_list_chain(invoked, end)
        if type(model) is AppendListModel
        else _build_counter_chain(invoked, end)
    )


def _build_list_chain(invoked: Sequence[Operation], end: int) -> StateChain | Contradiction:
    """Derive the order of the appends to a list from the longest read of the list.

    `invoked` are the operations on the list. Calls and returns are numbered in time order, and
    returns after number `end` are ignored. Returns a Contradiction if no order explains all reads.
    """
    unread_appends = {value_key(op.value): op for op in invoked if op.f == "append"}
    reads = [op for op in invoked if op.f == "read" and op.ret <= end]
    reads.sort(key=lambda read: -len(read.result or ()))
    longest = tuple(map(value_key, reads[0].result or ())) if reads else ()
    readers: dict[int, list[Operation]] = {}
    for read in reads:
        elements = tuple(map(value_key, read.result or ()))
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
    """Order a counter's increments and reads by their results, or return a contradiction.

    Only responses up to event number `end` are used.
    """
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
    """Attribute each unexplained counter value to one of the `pending` increments.

    A value is unexplained if no completed increment produced it. The attributions are added to
    `chain.writers`. If a pending increment's eventual result is known, the increment can explain
    only that value.

    Returns False if there are too few suitable increments.
    """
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
    """Return a contradiction if the order of states in `chain` violates real time.

    Real time is violated if an operation on a later state returned before an operation on an
    earlier state was called. Returns None if there is no such pair. `slack` is the number of
    updates by which a read may be stale.
    """
    last_called: Operation | None = None  # the latest call among the lower positions
    next_write: Operation | None = None  # the update that follows `last_called`, if that is a read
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
                    last_called = op
                    next_write = chain.writers.get(position - slack + 1)
    return None
