"""Give the values of registers a size, without letting that size into the history.

A system receives the value 7 as `[7, padding]`, and really stores and sends all of it. The padding
is one shared string, so a simulation needs no memory for it. The client removes it from results.
"""

from __future__ import annotations

import reprlib
from base64 import b64encode
from collections.abc import Iterable, Mapping
from functools import cache
from hashlib import shake_128
from random import Random
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.state_machine import (
    ClientStateMachine,
    CompleteOp,
    Effect,
    Message,
)


@cache
def make_padding(size: int) -> str:
    """Return `size` ASCII characters without repetition, so that any damage changes them."""
    return b64encode(shake_128().digest(size))[:size].decode()


def measure_value(value: Any) -> int:
    """Return the length of a string, or of a padded value's padding. Other values count as 0.

    >>> measure_value("abc"), measure_value([7, "abcd"]), measure_value([1, 2, 3])
    (3, 4, 0)
    """
    if isinstance(value, list | tuple) and len(value) == 2:
        value = value[1]
    return len(value) if isinstance(value, str) else 0


class PaddingClient:
    """A client that adds `size` bytes to the values of `write` and `cas`, and checks what returns.

    A result without the exact padding is recorded as a short description. No client has written
    that, so the checker reports it.
    """

    def __init__(self, inner: ClientStateMachine, size: int) -> None:
        self._inner = inner
        self._padding = make_padding(size)

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Start the operation with padded values."""
        if op.f == "cas":
            op = replace(op, value=tuple(map(self._pad, op.value)))
        elif op.f == "write":
            op = replace(op, value=self._pad(op.value))
        return self._restore_completions(self._inner.invoke(op, now))

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Pass a message to the system's client."""
        return self._restore_completions(self._inner.receive(source, message, now))

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Pass a timer to the system's client."""
        return self._restore_completions(self._inner.on_timer(name, now))

    def _pad(self, value: Any) -> Any:
        return None if value is None else [value, self._padding]

    def _unpad(self, value: Any) -> Any:
        if value is None or value is UNSET:
            return value
        if _is_padded(value, self._padding):
            return value[0]
        return f"damaged: {reprlib.repr(value)}"

    def _restore_completions(self, effects: Iterable[Effect]) -> list[Effect]:
        return [
            CompleteOp(self._restore(effect.op)) if type(effect) is CompleteOp else effect
            for effect in effects
        ]

    def _restore(self, op: Op) -> Op:
        if op.f == "cas" and op.value is not None:
            value = tuple(map(self._unpad, op.value))
        else:
            value = self._unpad(op.value)
        return replace(op, value=value, observed=self._unpad(op.observed))


def pad_values(size: int, client: ClientStateMachine, name: NodeId, rng: Random) -> PaddingClient:
    """Wrap a client in a `PaddingClient`. With `size` bound, this is a `ClientWrapper`."""
    return PaddingClient(client, size)


def strip_padding(states: Mapping[NodeId, NodeState], size: int) -> dict[NodeId, NodeState]:
    """Return the nodes' final states with the values as in the history. The digests are kept."""
    padding = make_padding(size)

    def strip(data: Any) -> Any:
        if _is_padded(data, padding):
            return data[0]
        if isinstance(data, list | tuple):
            return [strip(item) for item in data]
        if isinstance(data, dict):
            return {key: strip(item) for key, item in data.items()}
        return data

    return {
        node: replace(state, log=strip(state.log), state=strip(state.state))
        for node, state in states.items()
    }


def _is_padded(value: Any, padding: str) -> bool:
    return isinstance(value, list | tuple) and len(value) == 2 and value[1] == padding
