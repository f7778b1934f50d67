"""Nodes of a system of the user's own share nothing, as real processes would not."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import Struct

from weaklink import SECOND, Persist, Send, SetTimer, StateMachineSystem, dump_of
from weaklink.harness.base.errors import InvariantViolated
from weaklink.harness.drivers.sim.serialization import wire_of
from weaklink.systems.toy import Toy


class Said(Struct, frozen=True):
    words: list[int]


class Talk(StateMachineSystem):
    name = "talk"
    supports = frozenset({"read"})
    message = record = Said
    node = client = None  # Only the serialization is tested.


def test_what_is_changed_after_it_was_sent_stays_as_it_was() -> None:
    through, words = wire_of(Talk()), [1]
    assert through
    sent, kept = through("n1", [Send("n2", Said(words)), Persist(Said(words))])
    words.append(2)
    assert isinstance(sent, Send) and sent.message.words == [1]
    assert isinstance(kept, Persist) and kept.record.words == [1]


def test_what_no_process_could_send_is_a_mistake_with_a_name() -> None:
    through = wire_of(Talk())
    assert through
    with pytest.raises(InvariantViolated, match="n1 sends a Said that its type does not allow"):
        through("n1", [Send("n2", Said(["one"]))])  # type: ignore[list-item]


@pytest.mark.parametrize(
    ("effects", "wrong"),
    [
        (None, "n1 returned None where a list of effects is expected"),
        (Send("n2", Said([])), "n1 returned a Send where a list"),
        ([Said([])], "n1 returned a Said among its effects"),
        ([SetTimer("beat", -1)], "n1 sets the timer 'beat' to -1: expected"),
        (
            [SetTimer("beat", SECOND * 0.1)],
            "n1 sets the timer 'beat' to 100000000.0: expected whole",
        ),  # type: ignore[arg-type]
    ],
)
def test_what_is_no_list_of_effects_is_a_mistake_with_a_name(effects: Any, wrong: str) -> None:
    through = wire_of(Talk())
    assert through
    with pytest.raises(InvariantViolated, match=wrong):
        through("n1", effects)


def test_bundled_systems_need_no_such_care() -> None:
    assert wire_of(Toy()) is None


def test_a_state_may_have_numbers_for_keys() -> None:
    assert dump_of([], {2: "b", 1: "a"}).digest == dump_of([], {1: "a", 2: "b"}).digest
