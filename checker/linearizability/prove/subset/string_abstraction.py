"""Merge the states of a string store that a given set of operations cannot distinguish.

A string is *distinguishable* if it is a prefix of a string that some operation observes. Appending
to any other string never yields a distinguishable one, so all others are equivalent and are
*merged* into OTHER_STATE (see the proof in decide/search/native/table_kernels.py).
This leaves few states, whereas appends alone would create arbitrarily many.

An optional operation that leads only to the merged state can be dropped if only appends and blind
operations are legal in that state. Proof: take a linearization and the first such operation in it.
It is followed by appends, which are legal in any state, up to the end or to a blind operation,
after which the string is the same. So the linearization is still legal without the operation.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import (
    OTHER_STATE,
    Counterexample,
    observed_values,
)
from weaklink.checker.models.base import BLIND, Model
from weaklink.checker.models.kv import KvAppendModel


class AbstractStringModel(KvAppendModel):
    """A string store model that merges all states that the given operations cannot distinguish."""

    def __init__(self, ops: Iterable[Operation]) -> None:
        texts = (text or "" for op in ops for text in observed_values(op))  # A get may return None.
        self._observed = sorted({text for text in texts if isinstance(text, str)})

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the string after applying operation `f`, or None if `f` is illegal.

        If the new string is not a prefix of any string that the history observed, the placeholder
        OTHER_STATE is returned instead.
        """
        if f == "append" and state is OTHER_STATE:
            return OTHER_STATE
        return self._abstract(super().step(state, f, value, result))

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """Return the string after a compare-and-set, or None for other operations.

        A string that is not a prefix of any observed one is replaced by OTHER_STATE.
        """
        return self._abstract(super().resulting_state(f, value, result))

    def _abstract(self, text: Any) -> Any:
        """Return OTHER_STATE for a string that is not a prefix of an observed one, else `text`."""
        if not isinstance(text, str):
            return text
        i = bisect_left(self._observed, text)
        return (
            text if i < len(self._observed) and self._observed[i].startswith(text) else OTHER_STATE
        )


def abstract_model(model: Model, ops: Iterable[Operation]) -> Any:
    """Return a model with fewer states that treats `ops` the same, or else `model` itself.

    Only KvAppendModel is simplified: strings that `ops` cannot tell apart become one state.
    """
    return AbstractStringModel(ops) if type(model) is KvAppendModel else model


def drop_unobservable_ops(model: Model, example: Counterexample) -> Counterexample:
    """Drop the optional string operations whose effect no other operation can observe.

    Counterexamples for models other than KvAppendModel are returned unchanged.
    """
    abstracted = abstract_model(model, example.ops)
    if abstracted is model or any(_observes_merged_state(abstracted, op) for op in example.ops):
        return example
    unobservable = set(example.optional_ids)
    reached = set(example.start_states)
    pending = list(example.start_states)
    for state in pending:  # The list grows during iteration.
        for op in example.ops:
            next_state = abstracted.step(state, op.f, op.value, op.result)
            if next_state not in (None, OTHER_STATE):
                unobservable.discard(op.op_id)
                pending += {next_state} - reached
                reached.add(next_state)
    remaining = [op for op in example.ops if op.op_id not in unobservable]
    reduced = replace(example, ops=remaining, optional_ids=example.optional_ids - unobservable)
    return drop_unobservable_ops(model, reduced) if unobservable else example


def _observes_merged_state(model: AbstractStringModel, op: Operation) -> bool:
    """Return whether `op` may have succeeded on a string that was never observed.

    `model` merges all strings that no operation observed into one state, OTHER_STATE. The result is
    True if `op` is legal in that state. Appends and overwrites give False, because they do not
    depend on the current string.
    """
    op_class = op.f, op.value, op.result
    is_always_legal = op.f == "append" or model.kind(*op_class) == BLIND
    return not is_always_legal and model.step(OTHER_STATE, *op_class) is not None
