"""A system gets large values, and the history gets their numbers, unless they were damaged."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.clients.padding import PaddingClient, make_padding
from weaklink.harness.history.op import Op, fail, invoke, ok
from weaklink.harness.interfaces.state_machine import CompleteOp

PADDING = make_padding(1000)


class OneRegister:
    """A client that holds the register itself."""

    value: Any = None

    def invoke(self, op: Op, now: int) -> list[CompleteOp]:
        if op.f == "read":
            return [CompleteOp(ok(op, self.value))]
        if op.f == "cas" and op.value[0] != self.value:
            return [CompleteOp(fail(op, "precondition-failed", observed=self.value))]
        self.value = op.value[1] if op.f == "cas" else op.value
        return [CompleteOp(ok(op, op.value))]


def perform(register: Any, f: str, value: Any = None) -> Op:
    (effect,) = PaddingClient(register, 1000).invoke(invoke(f, value), 0)
    assert isinstance(effect, CompleteOp)
    return effect.op


def test_only_the_system_sees_the_padding() -> None:
    register = OneRegister()
    assert perform(register, "read").value is None
    assert perform(register, "cas", (None, 1)).value == (None, 1)
    assert perform(register, "write", 2).value == 2
    assert perform(register, "cas", (2, 3)).type == "ok"
    assert perform(register, "cas", (2, 4)).observed == 3
    assert perform(register, "read").value == 3
    assert register.value == [3, PADDING]
    assert len(PADDING) == 1000


@pytest.mark.parametrize(
    "stored", [7, [7], [7, PADDING[:-1]], [7, PADDING[:500] + "!" + PADDING[501:]], PADDING]
)
def test_damaged_value_is_not_mistaken_for_the_written_one(stored: Any) -> None:
    register = OneRegister()
    register.value = stored
    value = perform(register, "read").value
    assert value.startswith("damaged: ")
    assert len(value) < 100
