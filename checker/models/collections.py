"""Models of queues, stacks, priority queues, lists and sets.

A take (dequeue, pop or extract-min) from an empty collection either returns None or fails with the
error `empty`. Both imply that the collection was empty at the linearization point. None is
therefore not a valid element of a queue or stack.
"""

from __future__ import annotations

from typing import Any

from weaklink.checker.models.base import OBSERVER, UNKNOWN, UPDATE, Model, OpClass
from weaklink.harness.history import formatting
from weaklink.harness.history.values import freeze, thaw, value_key, values_equal


class CollectionModel(Model):
    """The base class of queues and stacks. The state is a tuple of the elements."""

    state_noun = "queue"
    put_op = ""
    take_op = ""
    informative_errors = frozenset({"empty"})

    def initial(self) -> Any:
        """Return the empty collection, as a tuple."""
        return ()

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Classify a removal that found nothing as read-only (OBSERVER), and the rest as UPDATE."""
        return OBSERVER if f == self.take_op and result is None else UPDATE

    def interpret_failure(self, f: str, value: Any, observed: Any) -> OpClass | None:
        """Treat a dequeue or pop that failed with `empty` as one that returned None."""
        return (f, value, None) if f == self.take_op else None

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Return an error message if None is inserted, because None is the result for "empty"."""
        if f == self.put_op and value is None:
            return f"cannot {f} null, because {self.take_op} returns null to mean empty"
        return None

    def format_state(self, state: Any) -> str:
        """Format the state as a list, even if it has one element."""
        return (
            formatting.format_value(state)
            if isinstance(state, tuple)
            else super().format_state(state)
        )


class _SequenceModel(CollectionModel):
    """A sequence, oldest element first, from one end of which elements are taken."""

    take_index = 0  # The index of the element to take.
    remainder = slice(1, None)  # The elements that remain after a take.

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the elements after an insertion or removal, or None if its result is illegal."""
        if f == self.put_op:
            return (*state, value)
        if result is UNKNOWN:
            return state[self.remainder]
        if result is None:
            return None if state else state
        return (
            state[self.remainder]
            if state and values_equal(state[self.take_index], result)
            else None
        )


class FifoQueueModel(_SequenceModel):
    """A first-in, first-out queue, initially empty.

    - `enqueue` adds a value other than null.
    - `dequeue` removes and returns the oldest value. If the queue is empty, it returns null or
      fails with the error `empty`.
    """

    name = "fifo-queue"
    operations = frozenset({"enqueue", "dequeue"})
    put_op = "enqueue"
    take_op = "dequeue"


class StackModel(_SequenceModel):
    """A last-in, first-out stack, initially empty.

    - `push` adds a value other than null.
    - `pop` removes and returns the newest value. If the stack is empty, it returns null or fails
      with the error `empty`.
    """

    name = state_noun = "stack"
    operations = frozenset({"push", "pop"})
    put_op = "push"
    take_op = "pop"
    take_index = -1
    remainder = slice(None, -1)


class PriorityQueueModel(CollectionModel):
    """A priority queue, initially empty.

    - `insert` adds a value, which is a pair [priority, item] or just a priority.
    - `extract-min` removes and returns any value with the lowest priority. If the queue is empty,
      it returns null or fails with the error `empty`.

    Priorities are numbers or strings. Strings sort after all numbers.
    """

    name = "priority-queue"
    operations = frozenset({"insert", "extract-min"})
    put_op = "insert"
    take_op = "extract-min"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the priority queue's state after an operation, or None if it is illegal.

        A state is normally a tuple of the elements, sorted by priority. If an extraction with an
        unknown result may have removed one of several values, the state is a frozenset with the
        `value_key` of each possible tuple.
        """
        states: dict[Any, tuple[Any, ...]] = {}
        for contents in freeze(thaw(tuple(state))) if isinstance(state, frozenset) else (state,):
            for next_state in _next_contents(contents, f, value, result):
                states.setdefault(value_key(next_state), next_state)
        if len(states) > 1:
            return frozenset(states)
        return next(iter(states.values()), None)

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Require a priority to be a number or a string."""
        reason = super().validate_op(f, value, result)
        if reason is None and f == "insert" and not _is_valid_priority(get_priority(value)):
            return f"a priority must be a number or a string, not {get_priority(value)!r}"
        return reason


def _next_contents(
    contents: tuple[Any, ...], f: str, value: Any, result: Any
) -> list[tuple[Any, ...]]:
    """List the possible contents of a priority queue after an operation; empty if it is illegal."""
    if f == "insert":
        return [tuple(sorted((*contents, value), key=_sort_key))]
    if not contents:
        return [contents] if result is None or result is UNKNOWN else []
    lowest = priority_key(contents[0])
    return [
        contents[:i] + contents[i + 1 :]
        for i, element in enumerate(contents)
        if priority_key(element) == lowest and (result is UNKNOWN or values_equal(element, result))
    ]


def get_priority(value: Any) -> Any:
    """Return the priority of a queue element, which is `(priority, item)` or just a priority.

    >>> get_priority((3, "x")), get_priority(3)
    (3, 3)
    """
    return value[0] if type(value) is tuple and len(value) == 2 else value


def priority_key(value: Any) -> tuple[int, Any]:
    """Return the sort key of a value's priority: numbers first, then strings, then the rest.

    Invalid priorities cannot be inserted, but a faulty system may return them.
    """
    key = get_priority(value)
    if isinstance(key, str):
        return 1, key
    return (0, key) if type(key) in (int, float) else (2, repr(key))


def _sort_key(value: Any) -> tuple[int, Any, str]:
    """Order by priority and then by `repr`, so that each state has one representation."""
    return (*priority_key(value), repr(value))


def _is_valid_priority(value: Any) -> bool:
    return isinstance(value, str) or (type(value) in (int, float) and value == value)


# Lists and sets.


class AppendListModel(Model):
    """An append-only list, initially empty.

    - `append` adds an element at the end.
    - `read` (or `get`) returns the list. Null stands for an empty list.
    """

    name = "append-list"
    state_noun = "list"
    operations = frozenset({"read", "append"})
    echo_ops = operations
    aliases = {"get": "read"}

    def initial(self) -> Any:
        """Return the empty list, as a tuple."""
        return ()

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the list after a read or append, or None if the operation is illegal."""
        if f == "append":
            return (*state, value)
        observed = () if result is None else result
        return state if result is UNKNOWN or values_equal(state, observed) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Classify an append as UPDATE and a read as OBSERVER."""
        return UPDATE if f == "append" else OBSERVER

    def format_state(self, state: Any) -> str:
        """Format the state as a list, even if it has one element."""
        return formatting.format_value(state)


class SetModel(Model):
    """A set, initially empty.

    - `add` and `remove` take an element.
    - `contains` takes an element and returns true or false.
    - `read` returns the elements in any order, without duplicates. Null stands for an empty set.

    Adding a present element or removing an absent one has no effect. It may succeed, or fail with
    the error `present` or `absent`, which counts as an observation.
    """

    name = state_noun = "set"
    operations = frozenset({"add", "remove", "read", "contains"})
    informative_errors = frozenset({"present", "absent"})

    def initial(self) -> Any:
        """Return the empty set. A state holds the `value_key` of each element."""
        return frozenset()

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the set after an operation, or None if the operation is illegal."""
        if f == "add":
            return state | {value_key(value)}
        if f == "remove":
            return state - {value_key(value)}
        if result is UNKNOWN:
            return state
        if f == "contains":
            return state if (value_key(value) in state) == result else None
        observed = element_keys(result)
        return state if len(observed) == len(state) and state == frozenset(observed) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Classify `read` and `contains` as OBSERVER, and other operations as UPDATE."""
        return OBSERVER if f in ("read", "contains") else UPDATE

    def interpret_failure(self, f: str, value: Any, observed: Any) -> OpClass | None:
        """Treat a failed add as finding the element, and a failed remove as not finding it."""
        return ("contains", value, f == "add") if f in ("add", "remove") else None

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Require `read` to return a list, and `contains` to return a boolean."""
        if result is UNKNOWN:
            return None
        if f == "contains" and type(result) is not bool:
            return f"contains must return true or false, not {result!r}"
        if f == "read" and result is not None and type(result) not in (tuple, frozenset):
            return f"a read of a set must return a list, not {result!r}"
        return None


def element_keys(result: Any) -> list[Any]:
    """Return the `value_key` of each element in the result of a set read."""
    return [value_key(element) for element in result or ()]
