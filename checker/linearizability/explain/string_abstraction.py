"""A store's texts as far as a few operations tell them apart: all others are *dark*, and one state.

A text is *live* if one that some operation looks for begins with it. Appends make no such text of
any other, so those are all alike (checker/linearizability/search/native/string_states.py has the
proof). That leaves few states, where appends alone would make any number.

What may not have happened, and leads only into the dark, can be left out where nothing is legal
there but appends and what is blind. Proof: take an order, and the first such operation in it. What
comes next are appends, which are legal anywhere, up to one that is blind, after which the text is
the same, or to the end. So it is still an order without the operation.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.explain.counterexample import (
    OTHER_STATE,
    Counterexample,
    observed_values,
)
from weaklink.checker.models.base import BLIND, Model
from weaklink.checker.models.kv import KvAppendModel


class AbstractStringModel(KvAppendModel):
    """The model of a store of strings, for these tasks only."""

    def __init__(self, ops: Iterable[Operation]) -> None:
        texts = (text or "" for op in ops for text in observed_values(op))  # a get may return None
        self._observed = sorted({text for text in texts if isinstance(text, str)})

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The text after an operation."""
        if f == "append" and state is OTHER_STATE:
            return OTHER_STATE
        return self._abstract(super().step(state, f, value, result))

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """The text that an operation always leads to."""
        return self._abstract(super().resulting_state(f, value, result))

    def _abstract(self, text: Any) -> Any:
        """OTHER in place of a dark text."""
        if not isinstance(text, str):
            return text
        i = bisect_left(self._observed, text)
        return (
            text if i < len(self._observed) and self._observed[i].startswith(text) else OTHER_STATE
        )


def abstract_model(model: Model, ops: Iterable[Operation]) -> Any:
    """The model, for these tasks only: of a store of strings one with few states."""
    return AbstractStringModel(ops) if type(model) is KvAppendModel else model


def drop_unobservable_ops(model: Model, example: Counterexample) -> Counterexample:
    """A core of a store of strings without the optional tasks that lead only into the dark. Any
    other core stays as it is."""
    abstracted = abstract_model(model, example.ops)
    if abstracted is model or any(_observes_merged_state(abstracted, op) for op in example.ops):
        return example
    unobservable, reached, pending = (
        set(example.optional_ids),
        set(example.start_states),
        list(example.start_states),
    )
    for state in pending:  # it grows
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
    """Whether a task is legal in the dark, and might not be elsewhere."""
    op_class = op.f, op.value, op.result
    is_always_legal = op.f == "append" or model.kind(*op_class) == BLIND
    return not is_always_legal and model.step(OTHER_STATE, *op_class) is not None
