"""Simulated nodes of a user-defined system share no objects, like real processes."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import Struct

from weaklink import SECOND, Persist, Send, SetTimer, StateMachineSystem, make_node_state
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.drivers.sim.serialization import make_effect_round_trip
from weaklink.systems.toy import ToySystem


class NumbersMessage(Struct, frozen=True):
    numbers: list[int]


class SerializationOnlySystem(StateMachineSystem):
    name = "talk"
    supports = frozenset({"read"})
    message = record = NumbersMessage
    node = client = None  # Only the serialization is tested.


def test_mutation_after_send_or_persist_has_no_effect() -> None:
    round_trip = make_effect_round_trip(SerializationOnlySystem())
    numbers = [1]
    assert round_trip
    sent, persisted = round_trip(
        "n1", [Send("n2", NumbersMessage(numbers)), Persist(NumbersMessage(numbers))]
    )
    numbers.append(2)
    assert isinstance(sent, Send) and sent.message.numbers == [1]
    assert isinstance(persisted, Persist) and persisted.record.numbers == [1]


def test_message_that_violates_its_type_is_reported() -> None:
    round_trip = make_effect_round_trip(SerializationOnlySystem())
    assert round_trip
    with pytest.raises(
        InvariantViolationError,
        match="n1 sends a NumbersMessage that does not match the system's declared type",
    ):
        round_trip("n1", [Send("n2", NumbersMessage(["one"]))])  # type: ignore[list-item]


@pytest.mark.parametrize(
    ("effects", "message"),
    [
        (None, "n1 returned None where a list of effects is expected"),
        (Send("n2", NumbersMessage([])), "n1 returned a Send where a list"),
        ([NumbersMessage([])], "n1 returned a NumbersMessage among its effects"),
        ([SetTimer("beat", -1)], "n1 sets the timer 'beat' to -1: expected"),
        (
            [SetTimer("beat", SECOND * 0.1)],
            "n1 sets the timer 'beat' to 100000000.0: expected a non-negative integer",
        ),  # type: ignore[arg-type]
    ],
)
def test_malformed_effects_are_reported(effects: Any, message: str) -> None:
    round_trip = make_effect_round_trip(SerializationOnlySystem())
    assert round_trip
    with pytest.raises(InvariantViolationError, match=message):
        round_trip("n1", effects)


def test_bundled_systems_skip_serialization() -> None:
    assert make_effect_round_trip(ToySystem()) is None


def test_state_digest_supports_integer_keys() -> None:
    assert (
        make_node_state([], {2: "b", 1: "a"}).digest == make_node_state([], {1: "a", 2: "b"}).digest
    )
