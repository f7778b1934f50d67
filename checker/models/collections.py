"""Queues, stacks and priority queues: what is put in and taken out one by one.

A take that found nothing is answered ok with None, or refused with the error `empty`: both say that
the object was empty at one point of the order. So None cannot be put in.
"""

from __future__ import annotations

from typing import Any

from weaklink.checker.models.base import (
    OBSERVER,
    UNKNOWN,
    UPDATE,
    Model,
    OpClass,
    strict_equal,
    strict_key,
)
from weaklink.harness.history import formatting


class CollectionModel(Model):
    """What the three have in common. The state is a tuple of what is inside."""

    state_noun = "queue"
    put_op = ""
    take_op = ""
    informative_errors = frozenset({"empty"})

    def initial(self) -> Any:
        """Nothing is inside."""
        return ()

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Only a take that found nothing leaves the state as it is."""
        return OBSERVER if f == self.take_op and result is None else UPDATE

    def interpret_failure(self, f: str, value: Any, observed: Any) -> OpClass | None:
        """A take that was refused because there was nothing to take says that."""
        return (f, value, None) if f == self.take_op else None

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """None cannot be put in: a take that returned it would say "empty"."""
        if f == self.put_op and value is None:
            return (
                f"{f} takes a value, not nothing: a {self.take_op} that returns nothing says empty"
            )
        return None

    def format_state(self, state: Any) -> str:
        """A list, also where it has one element."""
        return (
            formatting.format_value(state)
            if isinstance(state, tuple)
            else super().format_state(state)
        )


class _SequenceModel(CollectionModel):
    """What is put in stands in a line, oldest first, and is taken from one end of it."""

    take_index = 0  # the place of what is taken
    remainder = slice(1, None)  # what is left then

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The line after a value was put in last, or one was taken from the end."""
        if f == self.put_op:
            return (*state, value)
        if result is UNKNOWN:
            return state[self.remainder]
        if result is None:
            return None if state else state
        return (
            state[self.remainder]
            if state and strict_equal(state[self.take_index], result)
            else None
        )


class FifoQueueModel(_SequenceModel):
    """A queue, first in, first out: `enqueue` a value, `dequeue` returns the oldest."""

    name = "fifo-queue"
    operations = frozenset({"enqueue", "dequeue"})
    put_op, take_op = "enqueue", "dequeue"


class StackModel(_SequenceModel):
    """A stack, last in, first out: `push` a value, `pop` returns the newest."""

    name = state_noun = "stack"
    operations = frozenset({"push", "pop"})
    put_op, take_op = "push", "pop"
    take_index, remainder = -1, slice(None, -1)


class PriorityQueueModel(CollectionModel):
    """A priority queue: `insert` a value, `extract-min` returns one of the least priority.

    A value is a pair [priority, item], or a priority alone. Priorities are numbers, or texts, which
    come after all numbers. Of values of equal priority any may come out first.
    """

    name = "priority-queue"
    operations = frozenset({"insert", "extract-min"})
    put_op, take_op = "insert", "extract-min"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The values by priority; where an extraction that nobody saw may have taken one of
        several, a frozenset of all that may be left."""
        states: dict[Any, tuple[Any, ...]] = {}
        for contents in state if isinstance(state, frozenset) else (state,):
            for next_state in _next_contents(contents, f, value, result):
                states.setdefault(strict_key(next_state), next_state)
        if len(states) > 1:
            return frozenset(states.values())
        return next(iter(states.values()), None)

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """A priority has to be comparable with the others."""
        reason = super().validate_op(f, value, result)
        if reason is None and f == "insert" and not _is_valid_priority(get_priority(value)):
            return f"a priority is a number or a text, not {get_priority(value)!r}"
        return reason


def _next_contents(
    contents: tuple[Any, ...], f: str, value: Any, result: Any
) -> list[tuple[Any, ...]]:
    """What may be inside after an operation, from what is; nothing where it is not legal."""
    if f == "insert":
        return [tuple(sorted((*contents, value), key=_sort_key))]
    if not contents:
        return [contents] if result is None or result is UNKNOWN else []
    lowest = priority_key(contents[0])
    return [
        contents[:i] + contents[i + 1 :]
        for i, element in enumerate(contents)
        if priority_key(element) == lowest and (result is UNKNOWN or strict_equal(element, result))
    ]


def get_priority(value: Any) -> Any:
    """The priority of a value: the first of a pair, or the value itself.

    >>> get_priority((3, "x")), get_priority(3)
    (3, 3)
    """
    return value[0] if type(value) is tuple and len(value) == 2 else value


def priority_key(value: Any) -> tuple[int, Any]:
    """What values are ordered by: numbers first, then texts; last what is no priority, which may
    be taken out (wrongly) but not put in."""
    key = get_priority(value)
    if isinstance(key, str):
        return 1, key
    return (0, key) if type(key) in (int, float) else (2, repr(key))


def _sort_key(value: Any) -> tuple[int, Any, str]:
    """The order of values inside: by priority, and equal ones by their text, so that each state is
    written in one way only."""
    return (*priority_key(value), repr(value))


def _is_valid_priority(value: Any) -> bool:
    return isinstance(value, str) or (type(value) in (int, float) and value == value)


# Collections: what elements are put into.


class AppendListModel(Model):
    """A list.

    - `append` of an element, at the end;
    - `read` (or `get`), answered the list, or null for an empty one.

    Empty at first.
    """

    name = "append-list"
    state_noun = "list"
    operations = frozenset({"read", "append"})
    echo_ops = operations
    aliases = {"get": "read"}

    def initial(self) -> Any:
        """The empty list."""
        return ()

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The list after a read or an append."""
        if f == "append":
            return (*state, value)
        observed = () if result is None else result
        return state if result is UNKNOWN or strict_equal(state, observed) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Reads observe; an append needs the state."""
        return UPDATE if f == "append" else OBSERVER

    def format_state(self, state: Any) -> str:
        """A list, also where it has one element."""
        return formatting.format_value(state)


class SetModel(Model):
    """A set: `add` and `remove` an element, `read` all, `contains` one.

    Adding what is there and removing what is not changes nothing and is answered ok; a system may
    also refuse it, with the error `present` or `absent`, which says just that. A read returns a
    list in any order (None for an empty one), in which no element comes twice.
    """

    name = state_noun = "set"
    operations = frozenset({"add", "remove", "read", "contains"})
    informative_errors = frozenset({"present", "absent"})

    def initial(self) -> Any:
        """The empty set."""
        return frozenset()

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The tags of the elements after an operation."""
        if f == "add":
            return state | {strict_key(value)}
        if f == "remove":
            return state - {strict_key(value)}
        if result is UNKNOWN:
            return state
        if f == "contains":
            return state if (strict_key(value) in state) == result else None
        observed = element_keys(result)
        return state if len(observed) == len(state) and state == frozenset(observed) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Reads of the whole and of one element observe."""
        return OBSERVER if f in ("read", "contains") else UPDATE

    def interpret_failure(self, f: str, value: Any, observed: Any) -> OpClass | None:
        """An add was refused as the element was there, a remove as it was not."""
        return ("contains", value, f == "add") if f in ("add", "remove") else None

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """A read returns a list, contains yes or no."""
        if result is UNKNOWN:
            return None
        if f == "contains" and type(result) is not bool:
            return f"contains returns true or false, not {result!r}"
        if f == "read" and result is not None and type(result) not in (tuple, frozenset):
            return f"a read of a set returns a list, not {result!r}"
        return None


def element_keys(result: Any) -> list[Any]:
    """The tags of what a read of a set returned."""
    return [strict_key(element) for element in result or ()]
